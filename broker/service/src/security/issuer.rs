//! Sends the broker's requests to the token issuer.

use bytes::Bytes;
use cairn_telemetry::https::{self, Builder, Request, StatusCode};
use futures_util::future::BoxFuture;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper_util::{client::legacy::Client, rt::TokioExecutor};
use std::{error::Error, time::Duration};
use tokio::{task::spawn_blocking, time::timeout};

pub(super) const DOCUMENT_BYTES_MAX: usize = 1 << 20;
pub(super) const TIMEOUT: Duration = Duration::from_secs(5);

/// Fetches a JSON document.
pub(super) async fn get(url: &str) -> Result<Bytes, String> {
    let (status, body) = send(Request::get(url), String::new()).await?;
    if status.is_success() { Ok(body) } else { Err(format!("the server responded with {status}")) }
}

/// Posts an encoded form, and returns the response whatever its status is.
pub(super) async fn post(
    url: &str,
    authorization: Option<String>,
    form: String,
) -> Result<(StatusCode, Bytes), String> {
    let mut request = Request::post(url).header("content-type", "application/x-www-form-urlencoded");
    if let Some(authorization) = authorization {
        request = request.header("authorization", authorization);
    }
    send(request, form).await
}

/// Follows no redirect. The future is boxed because every login's future would otherwise contain it.
fn send(request: Builder, body: String) -> BoxFuture<'static, Result<(StatusCode, Bytes), String>> {
    let exchange = async move {
        let request =
            request.header("user-agent", https::USER_AGENT).header("accept", "application/json, */*");
        let request = request.body(Full::new(Bytes::from(body))).map_err(|error| describe(&error))?;
        let connector = spawn_blocking(https::connector).await.map_err(|error| describe(&error))??;
        let client = Client::builder(TokioExecutor::new()).build::<_, Full<Bytes>>(connector);
        let (head, body) = client.request(request).await.map_err(|error| describe(&error))?.into_parts();
        let body =
            Limited::new(body, DOCUMENT_BYTES_MAX).collect().await.map_err(|error| describe(&*error))?;
        Ok((head.status, body.to_bytes()))
    };
    Box::pin(async move { timeout(TIMEOUT, exchange).await.unwrap_or_else(|_| Err("timed out".to_owned())) })
}

fn describe(error: &dyn Error) -> String {
    let causes = std::iter::successors(Some(error), |&error| error.source());
    causes.map(ToString::to_string).collect::<Vec<_>>().join(": ")
}
