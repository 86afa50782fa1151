//! A provider's client with one set of credentials, and the requests that differ between providers.
//!
//! Each upload carries the CRC that its provider verifies, which is much cheaper to compute than MD5 or SHA-256.

use std::str::FromStr;
use std::sync::atomic::{AtomicU32, Ordering};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use bytes::Bytes;
use crc_fast::CrcAlgorithm;
use futures_util::TryStreamExt as _;
use hyper::header::{CONTENT_LENGTH, HeaderMap};
use hyper::{Request, http::request};
use object_store::aws::{AmazonS3Builder, AwsAuthorizer, AwsCredentialProvider, Checksum};
use object_store::azure::{AzureAuthorizer, AzureCredentialProvider, MicrosoftAzureBuilder};
use object_store::gcp::GoogleCloudStorageBuilder;
use object_store::list::PaginatedListStore;
use object_store::{ObjectStore, ObjectStoreExt as _, PutMode, PutOptions, PutPayload, path::Path};
use url::Url;

use super::{access::Access, failure::of_library, transport::Transport};
use crate::error::Recourse;
use crate::location::{Bucket, Encryption, Provider};
use crate::{Error, ErrorKind};

/// After a server has rejected a conditional write, this many writes omit the condition before one tries it again.
const UNCONDITIONAL_WRITES: u32 = 100;

/// The interfaces of `object_store` that all three providers have.
pub(super) trait Library: ObjectStore + PaginatedListStore {}

impl<T: ObjectStore + PaginatedListStore> Library for T {}

pub(super) struct Client {
    pub(super) library: Box<dyn Library>,
    dialect: Dialect,
    secrets: Vec<String>,
    reads_back: bool,
    /// How many further calls of `create` omit the condition.
    unconditional_left: AtomicU32,
}

enum Dialect {
    S3 { credentials: AwsCredentialProvider, region: String },
    Gcs,
    Azure(Box<Container>),
}

/// Sends Azure's writes directly. `object_store` sends no checksum, and deletes only through batch requests.
struct Container {
    url: String,
    account: String,
    credentials: AzureCredentialProvider,
    transport: Transport,
}

impl Client {
    pub(super) fn new(bucket: &Bucket, access: &Access, transport: Transport) -> Result<Self, String> {
        // The library's message may quote a part of the value.
        let (library, dialect) = build(bucket, access, transport).map_err(|_quoting| {
            let name = access.credentials.first().map_or("a credential", |(name, _)| name);
            format!("{name} does not hold or name a valid key: copy it again from the provider")
        })?;
        let secrets = access.credentials.iter().filter(|(name, _)| !name.ends_with("_FILE"));
        let reads_back = bucket.reads_back(&access.endpoint);
        let secrets = secrets.map(|(_, value)| value.clone()).collect();
        Ok(Self { library, dialect, secrets, reads_back, unconditional_left: AtomicU32::new(0) })
    }

    pub(super) fn container_url(&self) -> Option<String> {
        if let Dialect::Azure(container) = &self.dialect { Some(container.url.clone()) } else { None }
    }

    /// See [`Backend::sign`](crate::Backend::sign).
    pub(super) async fn sign(
        &self,
        request: &mut Request<Bytes>,
        service: &str,
        region: Option<&str>,
    ) -> Result<(), Error> {
        let Dialect::S3 { credentials, region: own_region } = &self.dialect else {
            return Err(Error::rejected("the store has no credentials for AWS"));
        };
        let credential = credentials.get_credential().await.map_err(of_library)?;
        let mut signed = request.clone().map(Into::into);
        AwsAuthorizer::new(&credential, service, region.unwrap_or(own_region))
            .try_authorize(&mut signed, None)
            .map_err(of_library)?;
        *request.headers_mut() = signed.into_parts().0.headers;
        Ok(())
    }

    pub(super) async fn put(&self, path: &Path, payload: PutPayload) -> Result<(), Error> {
        self.upload(path, payload, PutMode::Overwrite).await
    }

    /// See [`Store::create`](crate::Store::create).
    pub(super) async fn create(&self, path: &Path, payload: PutPayload) -> Result<(), Error> {
        let count_down = |left: u32| left.checked_sub(1);
        if self.unconditional_left.try_update(Ordering::Relaxed, Ordering::Relaxed, count_down).is_ok() {
            match self.put_if_free(path, payload.clone()).await {
                // The bucket's policy may require the condition.
                Err(error) if error.kind() == ErrorKind::Denied => {
                    self.unconditional_left.store(0, Ordering::Relaxed)
                }
                result => return result,
            }
        }
        match self.create_atomically(path, payload.clone()).await {
            Err(error) if error.recourse() == Recourse::OmitCondition => {
                self.put_if_free(path, payload).await?;
                // The condition was the only difference between the two uploads.
                self.unconditional_left.store(UNCONDITIONAL_WRITES, Ordering::Relaxed);
                Ok(())
            }
            result => result,
        }
    }

    /// See [`Store::create_atomically`](crate::Store::create_atomically).
    pub(super) async fn create_atomically(&self, path: &Path, payload: PutPayload) -> Result<(), Error> {
        let Err(error) = self.upload(path, payload.clone(), PutMode::Create).await else { return Ok(()) };
        match error.recourse() {
            Recourse::Compare if self.holds(path, &payload).await? => Ok(()),
            _ => Err(error),
        }
    }

    /// Checks the name with a GET, because the response to a HEAD does not tell a missing object from a missing bucket.
    async fn put_if_free(&self, path: &Path, payload: PutPayload) -> Result<(), Error> {
        match self.library.get(path).await.map_err(of_library).err() {
            None => Err(Error::exists()),
            Some(error) if error.kind() == ErrorKind::NotFound => self.put(path, payload).await,
            Some(error) => Err(error),
        }
    }

    async fn upload(&self, path: &Path, payload: PutPayload, mode: PutMode) -> Result<(), Error> {
        let mut options = PutOptions::from(mode);
        match &self.dialect {
            Dialect::S3 { .. } => {}
            Dialect::Gcs => {
                let [_, _, _, _, checksum @ ..] = crc(CrcAlgorithm::Crc32Iscsi, &payload).to_be_bytes();
                let value = format!("crc32c={}", BASE64_STANDARD.encode(checksum));
                let mut headers = HeaderMap::new();
                headers.insert("x-goog-hash", value.parse().map_err(Error::rejected)?);
                options.extensions.insert(headers);
            }
            Dialect::Azure(container) => {
                let checksum = BASE64_STANDARD.encode(crc(CrcAlgorithm::Crc64Nvme, &payload).to_le_bytes());
                let mut request = Request::put(container.url_of(path)?)
                    .header(CONTENT_LENGTH, payload.content_length())
                    .header("x-ms-blob-type", "BlockBlob")
                    .header("x-ms-content-crc64", checksum);
                if options.mode == PutMode::Create {
                    request = request.header("if-none-match", "*");
                }
                return container.send(request, payload).await;
            }
        }
        self.library.put_opts(path, payload.clone(), options).await.map_err(of_library)?;
        if self.reads_back && !self.holds(path, &payload).await? {
            return Err(Error::rejected(
                "the stored object differs from the upload: check the network and the server",
            ));
        }
        Ok(())
    }

    /// Whether the stored object equals `payload`.
    async fn holds(&self, path: &Path, payload: &PutPayload) -> Result<bool, Error> {
        let mut parts = self.library.get(path).await.map_err(of_library)?.into_stream();
        let mut digest = crc_fast::Digest::new(CrcAlgorithm::Crc64Nvme);
        while let Some(part) = parts.try_next().await.map_err(of_library)? {
            digest.update(&part);
        }
        Ok(digest.finalize() == crc(CrcAlgorithm::Crc64Nvme, payload))
    }

    pub(super) async fn delete(&self, path: &Path) -> Result<(), Error> {
        match &self.dialect {
            Dialect::Azure(container) => {
                container.send(Request::delete(container.url_of(path)?), PutPayload::new()).await
            }
            Dialect::S3 { .. } | Dialect::Gcs => self.library.delete(path).await.map_err(of_library),
        }
    }

    /// Removes credentials that a server or the library has repeated. Very short ones would match ordinary words.
    pub(super) fn redact(&self, error: &Error) -> Error {
        let secrets = self.secrets.iter().filter(|secret| secret.len() >= 8);
        Error::new(
            error.kind(),
            secrets.fold(error.to_string(), |message, secret| message.replace(secret, "[redacted]")),
        )
    }
}

fn build(
    bucket: &Bucket,
    access: &Access,
    transport: Transport,
) -> object_store::Result<(Box<dyn Library>, Dialect)> {
    Ok(match bucket.provider {
        Provider::S3 => {
            let mut builder = with_credentials(AmazonS3Builder::with_config, access)?
                .with_http_connector(transport)
                .with_endpoint(&access.endpoint)
                .with_region(&access.scope)
                .with_bucket_name(&bucket.name)
                .with_disable_bulk_delete(true);
            if !bucket.uses_sha256 {
                builder = builder.with_unsigned_payload(true).with_checksum_algorithm(Checksum::CRC64NVME);
            }
            if let Some(encryption) = bucket.encryption {
                let algorithm = match encryption {
                    Encryption::Aes256 => "AES256",
                    Encryption::Kms => "aws:kms",
                };
                builder = builder.with_config("aws_server_side_encryption".parse()?, algorithm);
            }
            if let Some(key) = &bucket.kms_key {
                builder = builder.with_sse_kms_encryption(key);
            }
            let library = builder.build()?;
            let dialect =
                Dialect::S3 { credentials: library.credentials().clone(), region: access.scope.clone() };
            (Box::new(library), dialect)
        }
        Provider::Gcs => {
            let builder = with_credentials(GoogleCloudStorageBuilder::with_config, access)?
                .with_http_connector(transport)
                .with_base_url(&access.endpoint)
                .with_bucket_name(&bucket.name)
                .with_disable_bulk_delete(true);
            (Box::new(builder.build()?), Dialect::Gcs)
        }
        Provider::Azure => {
            let library = with_credentials(MicrosoftAzureBuilder::with_config, access)?
                .with_http_connector(transport.clone())
                .with_endpoint(access.endpoint.clone())
                .with_account(&access.scope)
                .with_container_name(&bucket.name)
                .build()?;
            let container = Container {
                url: format!("{}/{}", access.endpoint, bucket.name),
                account: access.scope.clone(),
                credentials: library.credentials().clone(),
                transport,
            };
            (Box::new(library), Dialect::Azure(Box::new(container)))
        }
    })
}

fn with_credentials<Builder: Default, Key: FromStr>(
    set: fn(Builder, Key, String) -> Builder,
    access: &Access,
) -> Result<Builder, Key::Err> {
    access.credentials.iter().try_fold(Builder::default(), |builder, (name, value)| {
        // The library's other keys are the variables in lower case.
        let key = if *name == "AZURE_STORAGE_KEY" { "access_key" } else { name };
        Ok(set(builder, key.to_ascii_lowercase().parse()?, value.clone()))
    })
}

fn crc(algorithm: CrcAlgorithm, payload: &PutPayload) -> u64 {
    let mut digest = crc_fast::Digest::new(algorithm);
    payload.iter().for_each(|part| digest.update(part));
    digest.finalize()
}

impl Container {
    fn url_of(&self, path: &Path) -> Result<String, Error> {
        let mut url = Url::parse(&self.url).map_err(Error::rejected)?;
        url.path_segments_mut()
            .map_err(|()| Error::rejected("the endpoint has no path"))?
            .extend(path.parts());
        Ok(url.into())
    }

    async fn send(&self, request: request::Builder, payload: PutPayload) -> Result<(), Error> {
        let credential = self.credentials.get_credential().await.map_err(of_library)?;
        let mut request = request.body(payload.into()).map_err(Error::rejected)?;
        AzureAuthorizer::new(&credential, &self.account).try_authorize(&mut request).map_err(of_library)?;
        self.transport.exchange(request).await.map(drop)
    }
}
