//! A store in a bucket of S3, GCS or Azure.

mod access;
mod classes;
mod client;
mod failure;
mod retry;
mod transport;
mod variables;

use std::fmt;
use std::io::Read as _;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use cairn_tls::Authorities;
use hyper::Request;
use object_store::list::PaginatedListOptions;
use object_store::{ObjectStoreExt as _, PutPayload, path::Path};
use parking_lot::Mutex;

use crate::location::Bucket;
use crate::{Error, ErrorKind, Object, StorageClass, Store, StoreFuture, limits};
use access::Access;
use classes::Classes;
use client::Client;
use failure::of_library;
use transport::{PART_BYTES_MAX, Transport};

const FILE_BYTES_MAX: u64 = 4 << 20;

/// The sources of a bucket's credentials and trusted certificates. A folder ignores them.
#[derive(Clone, Default)]
pub struct Settings {
    /// A file with the provider's variables. It replaces the credentials in the environment.
    pub credentials_file: Option<PathBuf>,
    /// PEM certificates to trust instead of the system's.
    pub ca_file: Option<PathBuf>,
    /// The environment variables.
    pub environment: Vec<(String, String)>,
}

/// The contents of the files that [`Settings`] names.
#[derive(PartialEq)]
struct Files {
    credentials: Option<Vec<u8>>,
    ca: Option<Vec<u8>>,
}

impl Settings {
    fn read_files(&self) -> Result<Files, String> {
        Ok(Files {
            credentials: read(self.credentials_file.as_ref())
                .map_err(|error| format!("cannot read the credentials file: {error}"))?,
            ca: read(self.ca_file.as_ref()).map_err(|error| format!("cannot read the CA file: {error}"))?,
        })
    }

    fn client(&self, bucket: &Bucket, files: &Files) -> Result<Arc<Client>, String> {
        let authorities = files.ca.as_deref().map_or_else(Authorities::system, Authorities::parse);
        let transport = Transport::new(&authorities.map_err(|error| in_file(self.ca_file.as_ref(), error))?)?;
        let client = files.credentials.as_deref().map(variables::from_file).transpose().and_then(|file| {
            let access =
                Access::decide(bucket, file.as_ref(), &variables::from_environment(&self.environment))?;
            Client::new(bucket, &access, transport)
        });
        client.map(Arc::new).map_err(|problem| in_file(self.credentials_file.as_ref(), problem))
    }
}

/// The error omits the path, because a user may have given a key in its place.
#[expect(clippy::disallowed_methods, reason = "a configured file is not broker data")]
fn read(path: Option<&PathBuf>) -> std::io::Result<Option<Vec<u8>>> {
    let Some(path) = path else { return Ok(None) };
    let mut bytes = Vec::new();
    let length = std::fs::File::open(path)?.take(FILE_BYTES_MAX).read_to_end(&mut bytes)?;
    if length as u64 == FILE_BYTES_MAX {
        Err(std::io::ErrorKind::FileTooLarge.into())
    } else {
        Ok(Some(bytes))
    }
}

fn in_file(path: Option<&PathBuf>, problem: impl fmt::Display) -> String {
    path.map_or_else(|| problem.to_string(), |path| format!("{}: {problem}", path.display()))
}

pub(crate) struct Cloud {
    bucket: Bucket,
    settings: Settings,
    /// The client for new requests, and the files that it was built from.
    current: Mutex<(Arc<Client>, Files)>,
}

impl fmt::Debug for Cloud {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.bucket.fmt(formatter)
    }
}

impl Cloud {
    pub(crate) fn open(bucket: Bucket, settings: Settings) -> Result<Self, String> {
        let files = settings.read_files()?;
        let client = settings.client(&bucket, &files)?;
        Ok(Self { bucket, settings, current: Mutex::new((client, files)) })
    }

    pub(crate) fn container_url(&self) -> Option<String> {
        self.current.lock().0.container_url()
    }

    pub(crate) async fn sign(
        &self,
        request: &mut Request<Bytes>,
        service: &str,
        region: Option<&str>,
    ) -> Result<(), Error> {
        let client = Arc::clone(&self.current.lock().0);
        client.sign(request, service, region).await.map_err(|error| client.redact(&error))
    }

    pub(crate) fn reload(&self) -> Result<bool, String> {
        let files = self.settings.read_files()?;
        if self.current.lock().1 == files {
            return Ok(false);
        }
        let client = self.settings.client(&self.bucket, &files)?;
        *self.current.lock() = (client, files);
        Ok(true)
    }

    /// Calls `send` with the current client and the name's path in the bucket.
    fn request<'a, T, F: Future<Output = Result<T, Error>> + Send>(
        &'a self,
        operation: &'static str,
        name: &'a str,
        send: impl FnOnce(Arc<Client>, Path) -> F + Send + 'a,
    ) -> StoreFuture<'a, T> {
        Box::pin(async move {
            let client = Arc::clone(&self.current.lock().0);
            let describe = |error: Error| client.redact(&error).during(operation, name);
            let path = limits::checked(&format!("{}{name}", self.bucket.prefix)).map_err(describe)?;
            send(Arc::clone(&client), path).await.map_err(describe)
        })
    }

    /// Lists all pages below `path`. A server may ignore `offset`, the path after which the listing should start.
    async fn list_pages(
        &self,
        client: &Client,
        path: &Path,
        offset: Option<String>,
    ) -> Result<Vec<Object>, Error> {
        let prefix = Some(format!("{path}/")).filter(|prefix| prefix != "/");
        let mut options = PaginatedListOptions { offset, ..PaginatedListOptions::default() };
        let mut objects = Vec::new();
        loop {
            let mut page =
                client.library.list_paginated(prefix.as_deref(), options).await.map_err(of_listing)?;
            let classes = page.result.extensions.remove::<Classes>().unwrap_or_default();
            objects.extend(page.result.objects.iter().filter_map(|listed| {
                let name = listed.location.as_ref().strip_prefix(&self.bucket.prefix)?.to_owned();
                Some(Object { name, size: listed.size, class: classes.of(listed.location.as_ref()) })
            }));
            let page_token = page.page_token.filter(|token| !token.is_empty());
            if page_token.is_none() {
                return Ok(objects);
            }
            options = PaginatedListOptions { page_token, ..PaginatedListOptions::default() };
        }
    }
}

fn payload(parts: &[Bytes]) -> PutPayload {
    parts.iter().flat_map(|part| part.chunks(PART_BYTES_MAX).map(|chunk| part.slice_ref(chunk))).collect()
}

/// A listing names no object. A server that misses one has taken the bucket's name for an object's.
fn of_listing(error: object_store::Error) -> Error {
    match of_library(error) {
        error if error.kind() == ErrorKind::NotFound => Error::rejected(
            "the server took the listing for a download: remove the bucket's name from the URL's endpoint",
        ),
        error => error,
    }
}

impl Store for Cloud {
    fn put<'a>(&'a self, name: &'a str, parts: Vec<Bytes>) -> StoreFuture<'a, ()> {
        let payload = payload(&parts);
        self.request("write", name, |client, path| async move { client.put(&path, payload).await })
    }

    fn create<'a>(&'a self, name: &'a str, parts: Vec<Bytes>) -> StoreFuture<'a, ()> {
        let payload = payload(&parts);
        self.request("write", name, |client, path| async move { client.create(&path, payload).await })
    }

    fn create_atomically<'a>(&'a self, name: &'a str, parts: Vec<Bytes>) -> StoreFuture<'a, ()> {
        let payload = payload(&parts);
        self.request(
            "write",
            name,
            |client, path| async move { client.create_atomically(&path, payload).await },
        )
    }

    fn get<'a>(&'a self, name: &'a str) -> StoreFuture<'a, Bytes> {
        self.request("read", name, |client, path| async move {
            client.library.get(&path).await.map_err(of_library)?.bytes().await.map_err(of_library)
        })
    }

    fn get_range<'a>(&'a self, name: &'a str, range: Range<u64>) -> StoreFuture<'a, Bytes> {
        self.request("read", name, |client, path| async move {
            if range.is_empty() {
                return Ok(Bytes::new());
            }
            let bytes = client.library.get_range(&path, range.clone()).await.map_err(of_library)?;
            if bytes.len() as u64 == range.end - range.start {
                Ok(bytes)
            } else {
                Err(Error::too_short(&range))
            }
        })
    }

    fn list<'a>(&'a self, prefix: &'a str) -> StoreFuture<'a, Vec<Object>> {
        self.request("list", prefix, move |client, path| async move {
            self.list_pages(&client, &path, None).await
        })
    }

    fn list_after<'a>(&'a self, prefix: &'a str, after: &'a str) -> StoreFuture<'a, Vec<Object>> {
        self.request("list", prefix, move |client, path| async move {
            let offset = format!("{}{after}", self.bucket.prefix);
            let mut objects = match self.list_pages(&client, &path, Some(offset)).await {
                // Some servers reject the parameter, and others ignore it.
                Err(error) if error.kind() == ErrorKind::Rejected => {
                    self.list_pages(&client, &path, None).await?
                }
                result => result?,
            };
            objects.retain(|object| object.name.as_str() > after);
            Ok(objects)
        })
    }

    fn is_archived<'a>(&'a self, object: &'a Object) -> StoreFuture<'a, bool> {
        self.request("read", &object.name, move |client, path| async move {
            let result = match object.class {
                StorageClass::Online => Ok(()),
                StorageClass::Archive => client.library.get_range(&path, 0..1).await.map(drop),
                // A download would move the object back to the most expensive access tier.
                StorageClass::Automatic => client.library.head(&path).await.map(drop),
            };
            match result.map_err(of_library) {
                Err(error) if error.kind() == ErrorKind::Archived => Ok(true),
                result => result.map(|()| false),
            }
        })
    }

    fn list_prefixes<'a>(&'a self, prefix: &'a str) -> StoreFuture<'a, Vec<String>> {
        self.request("list", prefix, |client, path| async move {
            let listing = client.library.list_with_delimiter(Some(&path)).await.map_err(of_listing)?;
            Ok(listing.common_prefixes.iter().filter_map(Path::filename).map(str::to_owned).collect())
        })
    }

    fn delete<'a>(&'a self, name: &'a str) -> StoreFuture<'a, ()> {
        self.request("delete", name, |client, path| async move {
            client
                .delete(&path)
                .await
                .or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) })
        })
    }
}

#[cfg(test)]
mod tests;
