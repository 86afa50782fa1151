//! Sends the HTTP requests of `object_store` with hyper.
//!
//! A request times out when it stops making progress, so a large upload survives a slow link. A rejection becomes an [`Error`]
//! here, so that its body, which may quote credentials, goes no further.

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cairn_https::{Client, TcpConnector};
use cairn_tls::Authorities;
use futures_util::future::{Either, select};
use http_body_util::{BodyExt as _, combinators::BoxBody};
use hyper::body::{Body as _, Incoming};
use hyper::header::{HeaderMap, HeaderValue, USER_AGENT};
use hyper::{Method, Response};
use hyper_util::client::legacy;
use hyper_util::rt::TokioTimer;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use tokio::sync::Notify;

use super::classes::{self, Classes};
use super::failure::{self, Sent};
use super::retry::retry;
use crate::limits::{self, Limit, within};
use crate::{Error, ErrorKind};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const IDLE_TIMEOUT: Duration = Duration::from_secs(15);
/// An upload reports progress after each part, so parts must be small.
pub(super) const PART_BYTES_MAX: usize = 256 << 10;
/// Above the size of any object that Cairn writes.
const RESPONSE_BYTES_MAX: usize = 2 << 30;

#[derive(Clone, Debug)]
pub(super) struct Transport {
    client: Client<BoxBody<Bytes, HttpError>>,
    pub(super) reads: Limit,
    writes: Limit,
}

impl Transport {
    pub(super) fn new(authorities: &Authorities) -> Result<Self, String> {
        let tls = authorities.client_builder().map_err(|error| error.to_string())?.with_no_client_auth();
        let mut tcp = TcpConnector::new();
        tcp.set_nodelay(true);
        tcp.set_connect_timeout(Some(CONNECT_TIMEOUT));
        let client = cairn_https::client_builder()
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(IDLE_TIMEOUT)
            .pool_max_idle_per_host(limits::READ_CONNECTIONS)
            .http1_max_buf_size(128 << 10)
            .build(cairn_https::connector_with(tls, tcp));
        Ok(Self {
            client,
            reads: Limit::reads(limits::READ_CONNECTIONS),
            writes: Limit::writes(limits::WRITE_CONNECTIONS),
        })
    }

    /// Returns a successful response with its whole body. Adds the headers in the request's extensions, after any signature.
    pub(super) async fn exchange(&self, mut request: HttpRequest) -> Result<HttpResponse, Error> {
        let unsigned = request.extensions_mut().remove::<HeaderMap>().unwrap_or_default();
        request.headers_mut().extend(unsigned);
        request
            .headers_mut()
            .insert(USER_AGENT, HeaderValue::from_static(concat!("cairn/", env!("CARGO_PKG_VERSION"))));
        retry(|| self.attempt(request.clone())).await
    }

    async fn attempt(&self, request: HttpRequest) -> Result<HttpResponse, Error> {
        let limit = if request.method().is_safe() { &self.reads } else { &self.writes };
        let _slot = limit.admit().await?;
        let server = request.uri().authority().map(ToString::to_string).unwrap_or_default();
        let sent = Sent::of(&request);
        let is_listing = classes::is_listing(request.uri());
        let response = self.send(request, limit.timeout).await?;
        let (mut head, body) =
            response.map_err(|error| failure::of_connection(&server, &error))?.into_parts();
        let body = receive(&server, body, limit.timeout).await;
        match body {
            // S3 sends this header in the response to a HEAD, which succeeds for an archived object.
            Ok(body) if body.is_empty() && head.headers.contains_key("x-amz-archive-status") => {
                Err(Error::new(ErrorKind::Archived, "the object is archived"))
            }
            Ok(body) if head.status.is_success() => {
                if is_listing {
                    head.extensions.insert(Classes::parse(&body));
                }
                Ok(Response::from_parts(head, body.into()))
            }
            Err(error) if head.status.is_success() => Err(error),
            body => Err(failure::of_response(&server, sent, &head, &body.unwrap_or_default())),
        }
    }

    /// Waits for the head of the response. The outer error is a timeout.
    async fn send(
        &self,
        request: HttpRequest,
        timeout: Duration,
    ) -> Result<Result<Response<Incoming>, legacy::Error>, Error> {
        let progress = Arc::new(Notify::new());
        let reporter = Arc::clone(&progress);
        let report = move |frame| {
            reporter.notify_one();
            frame
        };
        // The wrapper hides the body's length, and only uploads are sure to have it in a header.
        let is_upload = request.method() == Method::PUT;
        let request =
            request.map(|body| if is_upload { body.map_frame(report).boxed() } else { body.boxed() });
        let mut response = self.client.request(request);
        loop {
            let progressed = pin!(progress.notified());
            if let Either::Left((response, _)) = within(timeout, select(&mut response, progressed)).await? {
                return Ok(response);
            }
        }
    }
}

/// Reads a body into an allocation of its own size, so that a cache can account for it.
async fn receive(server: &str, mut body: Incoming, timeout: Duration) -> Result<Bytes, Error> {
    let announced = usize::try_from(body.size_hint().lower()).unwrap_or(usize::MAX);
    let mut bytes = Vec::new();
    bytes.try_reserve_exact(announced.min(RESPONSE_BYTES_MAX)).map_err(Error::unavailable)?;
    while let Some(frame) = within(timeout, body.frame()).await? {
        let frame = frame.map_err(|error| failure::of_connection(server, &error))?;
        bytes.extend_from_slice(&frame.into_data().unwrap_or_default());
        if announced.max(bytes.len()) > RESPONSE_BYTES_MAX {
            return Err(Error::rejected(format!("the response of {server} is too large")));
        }
    }
    Ok(bytes.into())
}

impl HttpConnector for Transport {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

impl HttpService for Transport {
    fn call<'a, 'future>(
        &'a self,
        request: HttpRequest,
    ) -> Pin<Box<dyn Future<Output = Result<HttpResponse, HttpError>> + Send + 'future>>
    where
        'a: 'future,
        Self: 'future,
    {
        // `object_store` never retries an error of this kind, so its own retries do not multiply those of `exchange`.
        Box::pin(async move {
            self.exchange(request).await.map_err(|error| HttpError::new(HttpErrorKind::Unknown, error))
        })
    }
}
