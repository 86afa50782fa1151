//! Sends authenticated requests to a REST catalog.
//!
//! The session follows no redirect, so credentials reach only the servers that the worker's operator named. It reads the
//! credentials file for each request, so a rotation needs no signal.

use std::path::{Path, PathBuf};
use std::time::Duration;

use bytes::Bytes;
use cairn_https::{Client, root_cause};
use cairn_objects::Backend;
use cairn_tls::Authorities;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::header::{AUTHORIZATION, CONTENT_TYPE, USER_AGENT};
use hyper::{Method, Request, StatusCode};
use parking_lot::Mutex;
use serde_json::Value;
use url::form_urlencoded;

use super::credentials::{Credentials, OauthClient, read_file};
use crate::iceberg::error::Error;
use crate::iceberg::metadata::DOCUMENT_BYTES_MAX;

/// The time for one request and its whole response.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const ERROR_BYTES_MAX: usize = 1 << 20;
/// How much of a catalog's error message the worker repeats.
const MESSAGE_CHARS_MAX: usize = 300;
const JSON: &str = "application/json";

pub(super) struct Response {
    pub(super) status: StatusCode,
    pub(super) body: Bytes,
    /// The catalog's explanation of an error, without the token.
    message: String,
}

impl Response {
    /// Returns the body of a successful response. `action` completes the words "cannot ...".
    pub(super) fn success(self, action: &str) -> Result<Bytes, Error> {
        let advice = match self.status.as_u16() {
            200..=299 => return Ok(self.body),
            401 | 403 | 419 => {
                "; check --catalog-credentials, or the warehouse's with signing-name, and their permissions"
            }
            300..=399 | 404 => "; check the URL of --catalog, and its option warehouse",
            _ => "",
        };
        let detail = if self.message.is_empty() { String::new() } else { format!(" {:?}", self.message) };
        Err(Error::catalog(format!("cannot {action}: the catalog returned {}{detail}{advice}", self.status)))
    }
}

/// An access token, and the client that received it.
#[derive(Clone)]
struct Issued {
    client: OauthClient,
    token: String,
}

/// Signs requests with the warehouse's credentials (SigV4).
pub(super) struct Signer {
    pub(super) backend: Backend,
    pub(super) service: String,
    pub(super) region: Option<String>,
}

pub(super) struct Session {
    signer: Option<Signer>,
    http: Client<Full<Bytes>>,
    credentials_file: Option<PathBuf>,
    default_token_url: String,
    issued: Mutex<Option<Issued>>,
}

impl Session {
    /// Checks both files, so it blocks.
    pub(super) fn new(
        base: &str,
        signer: Option<Signer>,
        credentials_file: Option<&Path>,
        ca_file: Option<&Path>,
    ) -> Result<Self, String> {
        if signer.is_some() && credentials_file.is_some() {
            return Err(
                "signing-name uses the warehouse's credentials: omit --catalog-credentials".to_owned()
            );
        }
        credentials_file.map(Credentials::read).transpose()?;
        let unusable =
            |error: &dyn std::error::Error| format!("cannot use the catalog's CA certificates: {error}");
        let pem = ca_file.map(read_file).transpose().map_err(|error| unusable(&error))?;
        let authorities = pem.as_deref().map_or_else(Authorities::system, Authorities::parse);
        let authorities = authorities.map_err(|error| unusable(&error))?;
        let connector = cairn_https::connector(&authorities).map_err(|error| unusable(&error))?;
        Ok(Self {
            signer,
            // Requests are rare, and one on a connection that the server has closed would have an unknown outcome.
            http: cairn_https::client_builder().pool_max_idle_per_host(0).build(connector),
            credentials_file: credentials_file.map(Path::to_path_buf),
            default_token_url: format!("{base}/v1/oauth/tokens"),
            issued: Mutex::new(None),
        })
    }

    pub(super) async fn get(&self, url: &str) -> Result<Response, Error> {
        self.send(Method::GET, url, Bytes::new()).await
    }

    pub(super) async fn post(&self, url: &str, body: &Value) -> Result<Response, Error> {
        self.send(Method::POST, url, body.to_string().into()).await
    }

    async fn send(&self, method: Method, url: &str, body: Bytes) -> Result<Response, Error> {
        let token = match self.credentials().await? {
            None => None,
            Some(Credentials::Token(token)) => Some(token),
            Some(Credentials::Client(client)) => {
                let issued = self.issued.lock().clone();
                if let Some(issued) = issued.filter(|issued| issued.client == client) {
                    let token = Some(issued.token.as_str());
                    let response = self.exchange(method.clone(), url, token, JSON, body.clone()).await?;
                    // Catalogs differ in the status for an expired token.
                    if !matches!(response.status.as_u16(), 401 | 403 | 419) {
                        return Ok(response);
                    }
                }
                Some(self.request_token(client).await?)
            }
        };
        self.exchange(method, url, token.as_deref(), JSON, body).await
    }

    async fn credentials(&self) -> Result<Option<Credentials>, Error> {
        let Some(path) = self.credentials_file.clone() else { return Ok(None) };
        let read = tokio::task::spawn_blocking(move || Credentials::read(&path)).await;
        read.map_err(|error| Error::catalog(error.to_string()))?.map(Some).map_err(Error::catalog)
    }

    async fn request_token(&self, client: OauthClient) -> Result<String, Error> {
        let form = form_urlencoded::Serializer::new(String::new()).extend_pairs(&client.form).finish();
        let url = client.server.as_deref().unwrap_or(&self.default_token_url);
        let response =
            self.exchange(Method::POST, url, None, "application/x-www-form-urlencoded", form.into()).await?;
        let body = serde_json::from_slice::<Value>(&response.body).unwrap_or_default();
        // The error does not quote the body, which may repeat the secret.
        let token = body.get("access_token").and_then(Value::as_str).ok_or_else(|| {
            Error::catalog(format!(
                "the OAuth server returned {} and no access token: check credential, scope, audience, resource and \
                 oauth2-server-uri in --catalog-credentials",
                response.status
            ))
        })?;
        *self.issued.lock() = Some(Issued { client, token: token.to_owned() });
        Ok(token.to_owned())
    }

    async fn exchange(
        &self,
        method: Method,
        url: &str,
        token: Option<&str>,
        content_type: &str,
        body: Bytes,
    ) -> Result<Response, Error> {
        let mut builder = Request::builder()
            .method(method)
            .uri(url)
            .header(CONTENT_TYPE, content_type)
            .header(USER_AGENT, concat!("cairn/", env!("CARGO_PKG_VERSION")));
        if let Some(token) = token {
            builder = builder.header(AUTHORIZATION, format!("Bearer {token}"));
        }
        let mut request = builder.body(body).map_err(|error| {
            Error::catalog(format!(
                "cannot build a request: {error}; check --catalog and --catalog-credentials"
            ))
        })?;
        if let Some(Signer { backend, service, region }) = &self.signer {
            let signed = Box::pin(backend.sign(&mut request, service, region.as_deref())).await;
            signed.map_err(|error| {
                Error::catalog(format!("cannot sign with the warehouse's credentials: {error}"))
            })?;
        }
        // AWS quotes the signed headers when it rejects a signature.
        let session_token = request.headers().get("x-amz-security-token").cloned();
        let token = token.or_else(|| session_token.as_ref()?.to_str().ok());
        let host = request.uri().host().unwrap_or_default().to_owned();
        let failed = |problem: String| Error::catalog(format!("the request to {host} failed: {problem}"));
        let received = tokio::time::timeout(REQUEST_TIMEOUT, self.receive(request.map(Full::new))).await;
        let received =
            received.map_err(|_elapsed| failed(format!("no response in {} s", REQUEST_TIMEOUT.as_secs())))?;
        let (status, body) = received.map_err(failed)?;
        let message = if status.is_success() { None } else { error_message(&body, token) };
        Ok(Response { status, body, message: message.unwrap_or_default() })
    }

    async fn receive(&self, request: Request<Full<Bytes>>) -> Result<(StatusCode, Bytes), String> {
        let response = self.http.request(request).await.map_err(|error| root_cause(&error))?;
        let status = response.status();
        let limit = if status.is_success() { DOCUMENT_BYTES_MAX } else { ERROR_BYTES_MAX };
        let body =
            Limited::new(response.into_body(), limit).collect().await.map_err(|error| error.to_string())?;
        Ok((status, body.to_bytes()))
    }
}

/// Every reader of the pool sees the message.
fn error_message(body: &[u8], token: Option<&str>) -> Option<String> {
    let body: Value = serde_json::from_slice(body).ok()?;
    // AWS rejects a login in a format of its own.
    let message =
        ["/error/message", "/message", "/Message"].iter().find_map(|path| body.pointer(path))?.as_str()?;
    let message = token.map_or_else(|| message.to_owned(), |token| message.replace(token, "[redacted]"));
    Some(message.chars().take(MESSAGE_CHARS_MAX).collect())
}
