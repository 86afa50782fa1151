//! An S3 server on loopback whose faults can be switched while brokers use it. It has one bucket, and only the requests that
//! brokers send. It checks a request's access key but not its signature, and syncs nothing.

mod bucket;

use axum::{
    Router,
    body::Bytes,
    extract::{DefaultBodyLimit, State},
    http::{Method, StatusCode, header::AUTHORIZATION, request::Parts},
    response::Response,
    serve::ListenerExt as _,
};
use bucket::{BUCKET, Bucket, error};
use parking_lot::Mutex;
use std::{
    fs::OpenOptions,
    io::{self, Write as _},
    net::{Ipv4Addr, TcpListener},
    os::unix::fs::OpenOptionsExt as _,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tokio::task::{JoinSet, spawn_blocking};

/// Above the size of any object that a broker writes.
const OBJECT_BYTES_MAX: usize = 256 << 20;

/// A fault of an [`ObjectServer`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoreFault {
    /// Every request takes this much longer.
    Slow(Duration),
    /// Every request fails with status 503.
    Down,
    /// Every upload fails with status 507.
    Full,
    /// Every request fails with status 403.
    Denied,
    /// Every download of records has one inverted byte. The stored objects stay intact.
    Corrupt,
    /// Every upload without a signed `x-amz-server-side-encryption` header fails with status 403.
    EncryptionRequired,
    /// Every upload and download fails with `KMS.DisabledException`. Listings and deletions need no key.
    KeyDisabled,
}

/// A running server. After it is dropped, it closes its port and fails the requests of open connections.
#[derive(Debug)]
pub struct ObjectServer {
    shared: Arc<Shared>,
    url: String,
    credentials: PathBuf,
    _task: JoinSet<io::Result<()>>,
}

#[derive(Debug)]
struct Shared {
    bucket: Bucket,
    access_key: String,
    fault: Mutex<Option<StoreFault>>,
}

impl ObjectServer {
    /// Starts a server on a free port, in the current Tokio runtime. It creates `bucket/` and `bucket.env` in `directory`.
    ///
    /// # Errors
    /// The port or the files cannot be created.
    pub fn start(directory: &Path) -> io::Result<Self> {
        let [access_key, secret] = rand::random::<[u128; 2]>().map(|number| format!("{number:032x}"));
        let credentials = directory.join("bucket.env");
        let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&credentials)?;
        writeln!(file, "AWS_ACCESS_KEY_ID={access_key}\nAWS_SECRET_ACCESS_KEY={secret}")?;
        let bucket = Bucket::new(directory.join(BUCKET));
        let shared = Arc::new(Shared { bucket, access_key, fault: Mutex::default() });

        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        listener.set_nonblocking(true)?;
        let url = format!("s3://{BUCKET}?endpoint=http://{}", listener.local_addr()?);
        let listener =
            tokio::net::TcpListener::from_std(listener)?.tap_io(|stream| drop(stream.set_nodelay(true)));
        let router = Router::new().fallback(respond).layer(DefaultBodyLimit::max(OBJECT_BYTES_MAX));
        let mut task = JoinSet::new();
        task.spawn(axum::serve(listener, router.with_state(Arc::clone(&shared))).into_future());
        Ok(Self { shared, url, credentials, _task: task })
    }

    /// The value of a broker's `remote-store`.
    pub fn url(&self) -> &str {
        &self.url
    }

    /// The value of a broker's `remote-store-credentials`.
    pub fn credentials(&self) -> &Path {
        &self.credentials
    }

    /// Replaces the fault of the requests that arrive from now on.
    pub fn set_fault(&self, fault: Option<StoreFault>) {
        *self.shared.fault.lock() = fault;
    }
}

impl Drop for ObjectServer {
    fn drop(&mut self) {
        self.set_fault(Some(StoreFault::Down));
    }
}

async fn respond(State(shared): State<Arc<Shared>>, request: Parts, body: Bytes) -> Response {
    let authorization = request.headers.get(AUTHORIZATION).and_then(|value| value.to_str().ok());
    if !authorization.is_some_and(|value| value.contains(&shared.access_key)) {
        return error(StatusCode::FORBIDDEN, "InvalidAccessKeyId");
    }
    let names_encryption = authorization.is_some_and(|value| value.contains("x-amz-server-side-encryption"));
    let fault = *shared.fault.lock();
    match fault {
        Some(StoreFault::Slow(delay)) => tokio::time::sleep(delay).await,
        Some(StoreFault::Down) => return error(StatusCode::SERVICE_UNAVAILABLE, "ServiceUnavailable"),
        Some(StoreFault::Denied) => return error(StatusCode::FORBIDDEN, "AccessDenied"),
        Some(StoreFault::Full) if request.method == Method::PUT => {
            return error(StatusCode::INSUFFICIENT_STORAGE, "InsufficientStorage");
        }
        Some(StoreFault::EncryptionRequired) if request.method == Method::PUT && !names_encryption => {
            return error(StatusCode::FORBIDDEN, "AccessDenied");
        }
        Some(StoreFault::KeyDisabled)
            if request.method != Method::DELETE && request.uri.query().is_none() =>
        {
            return error(StatusCode::BAD_REQUEST, "KMS.DisabledException");
        }
        _ => {}
    }
    let corrupts = fault == Some(StoreFault::Corrupt);
    match spawn_blocking(move || shared.bucket.respond(&request, &body, corrupts)).await {
        Ok(Ok(response)) => response,
        Ok(Err(cause)) if cause.kind() == io::ErrorKind::NotFound => {
            error(StatusCode::NOT_FOUND, "NoSuchKey")
        }
        _ => error(StatusCode::INTERNAL_SERVER_ERROR, "InternalError"),
    }
}
