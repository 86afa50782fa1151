//! Serves S3 requests from a directory that has one file per object. Every call blocks.

#![expect(clippy::disallowed_methods, reason = "these files are not a broker's data")]

use axum::{
    extract::Query,
    http::{
        Method, StatusCode,
        header::{CONTENT_RANGE, ETAG, IF_NONE_MATCH, RANGE},
        request::Parts,
    },
    response::{IntoResponse as _, Response},
};
use parking_lot::Mutex;
use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File},
    io,
    os::unix::fs::FileExt as _,
    path::PathBuf,
};

pub(super) const BUCKET: &str = "bucket";

#[derive(Debug)]
pub(super) struct Bucket {
    directory: PathBuf,
    /// The size of each object.
    objects: Mutex<BTreeMap<String, usize>>,
}

pub(super) fn error(status: StatusCode, code: &str) -> Response {
    (status, format!("<Error><Code>{code}</Code></Error>")).into_response()
}

/// Whether a name stays inside the directory, and needs no escaping in a URL or in XML.
fn is_plain(name: &str) -> bool {
    name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_./".contains(&byte))
        && name.split('/').all(|segment| !segment.is_empty() && !segment.starts_with('.'))
}

/// The first and last position in a `Range` header.
fn requested_range(request: &Parts) -> Option<(u64, u64)> {
    let (first, last) = request.headers.get(RANGE)?.to_str().ok()?.strip_prefix("bytes=")?.split_once('-')?;
    first.parse().ok().zip(last.parse().ok())
}

impl Bucket {
    pub(super) fn new(directory: PathBuf) -> Self {
        Self { directory, objects: Mutex::default() }
    }

    pub(super) fn respond(&self, request: &Parts, body: &[u8], corrupts: bool) -> io::Result<Response> {
        let path = request.uri.path().trim_start_matches('/');
        let (bucket, name) = path.split_once('/').unwrap_or((path, ""));
        match (&request.method, name) {
            _ if bucket != BUCKET => Ok(error(StatusCode::NOT_FOUND, "NoSuchBucket")),
            (&Method::GET, "") => self.list(request),
            _ if !is_plain(name) => Ok(error(StatusCode::BAD_REQUEST, "InvalidArgument")),
            (&Method::GET, _) => self.get(name, requested_range(request), corrupts && name.ends_with(".log")),
            (&Method::PUT, _) => self.put(name, body, request.headers.contains_key(IF_NONE_MATCH)),
            (&Method::DELETE, _) => self.delete(name).map(|()| StatusCode::NO_CONTENT.into_response()),
            _ => Ok(error(StatusCode::NOT_IMPLEMENTED, "NotImplemented")),
        }
    }

    fn put(&self, name: &str, body: &[u8], is_conditional: bool) -> io::Result<Response> {
        let path = self.directory.join(name);
        let version = rand::random::<u64>();
        let staged = self.directory.join(format!(".{version}"));
        path.parent().map_or(Ok(()), fs::create_dir_all)?;
        fs::write(&staged, body)?;
        let mut objects = self.objects.lock();
        if is_conditional && path.exists() {
            fs::remove_file(staged)?;
            return Ok(error(StatusCode::PRECONDITION_FAILED, "PreconditionFailed"));
        }
        fs::rename(staged, path)?;
        objects.insert(name.into(), body.len());
        Ok([(ETAG, format!("\"{version}\""))].into_response())
    }

    fn get(&self, name: &str, range: Option<(u64, u64)>, corrupts: bool) -> io::Result<Response> {
        let file = File::open(self.directory.join(name))?;
        let size = file.metadata()?.len();
        let (start, end) = range.map_or((0, size), |(first, last)| (first, size.min(last.saturating_add(1))));
        if range.is_some() && start >= end {
            return Ok(error(StatusCode::RANGE_NOT_SATISFIABLE, "InvalidRange"));
        }
        let mut bytes = vec![0; usize::try_from(end - start).map_err(io::Error::other)?];
        file.read_exact_at(&mut bytes, start)?;
        if corrupts && let Some(byte) = bytes.last_mut() {
            *byte = !*byte;
        }
        if range.is_none() {
            return Ok(bytes.into_response());
        }
        let header = [(CONTENT_RANGE, format!("bytes {start}-{}/{size}", end - 1))];
        Ok((StatusCode::PARTIAL_CONTENT, header, bytes).into_response())
    }

    fn list(&self, request: &Parts) -> io::Result<Response> {
        let Query(query) =
            Query::<BTreeMap<String, String>>::try_from_uri(&request.uri).map_err(io::Error::other)?;
        let prefix = query.get("prefix").map_or("", String::as_str);
        let objects = self.objects.lock();
        let entries = objects.range(prefix.to_owned()..).map_while(|(name, size)| {
            Some(match name.strip_prefix(prefix)?.split_once('/').filter(|_| query.contains_key("delimiter")) {
                Some((segment, _)) => format!("<CommonPrefixes><Prefix>{prefix}{segment}/</Prefix></CommonPrefixes>"),
                None => format!(
                    "<Contents><Key>{name}</Key><Size>{size}</Size><LastModified>1970-01-01T00:00:00Z</LastModified></Contents>"
                ),
            })
        });
        let entries: String = entries.collect::<BTreeSet<_>>().into_iter().collect();
        Ok(format!("<ListBucketResult>{entries}</ListBucketResult>").into_response())
    }

    fn delete(&self, name: &str) -> io::Result<()> {
        self.objects.lock().remove(name).map_or(Ok(()), |_| fs::remove_file(self.directory.join(name)))
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn names_cannot_leave_the_directory() {
        assert!(super::is_plain("a/0/1-2.log"));
        assert!(!["/etc/x", "a/../../x", "a//b", "%2e%2e/x", "a<b"].into_iter().any(super::is_plain));
    }
}
