//! A minimal HTTP/1.0 client, which also sends what a real client would refuse to.

use anyhow::{Context as _, Result, ensure};
use cairn_security::rustls::ClientConfig;
use serde_json::Value;
use std::{sync::Arc, time::Duration};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader},
    net::TcpStream,
    time::timeout,
};
use tokio_rustls::TlsConnector;

/// Long enough for a busy machine.
const TIMEOUT: Duration = Duration::from_secs(40);

/// An HTTP listener, and the headers to send to it.
#[derive(Clone, Debug)]
pub struct Http {
    address: String,
    tls: Option<Arc<ClientConfig>>,
    headers: String,
}

/// A response whose body has not been read yet.
pub struct Response {
    /// The status code.
    pub status: u16,
    head: String,
    body: BufReader<Box<dyn AsyncRead + Send + Unpin>>,
}

impl Http {
    /// Uses the listener at `HOST:PORT`, with TLS if there is a configuration for it.
    pub fn new(address: &str, tls: Option<Arc<ClientConfig>>) -> Self {
        Self { address: address.into(), tls, headers: String::new() }
    }

    /// Returns a client that also sends this header.
    #[must_use]
    pub fn with(&self, name: &str, value: &str) -> Self {
        Self { headers: format!("{}{name}: {value}\r\n", self.headers), ..self.clone() }
    }

    /// Sends a request such as `GET /livez`, and `rest` after this client's headers.
    pub async fn raw(&self, request: &str, rest: &str) -> Result<Response> {
        let text = format!("{request} HTTP/1.0\r\n{}{rest}", self.headers);
        let stream = TcpStream::connect(&self.address).await?;
        match &self.tls {
            Some(tls) => {
                let stream = TlsConnector::from(Arc::clone(tls)).connect("localhost".try_into()?, stream);
                exchange(stream.await?, &text).await
            }
            None => exchange(stream, &text).await,
        }
    }

    /// Returns the status and the text at a path such as `/metrics`.
    pub async fn get(&self, path: &str) -> Result<(u16, String)> {
        let response = self.raw(&format!("GET {path}"), "\r\n").await?;
        Ok((response.status, String::from_utf8(response.bytes().await?)?))
    }

    /// Sends a request such as `POST topics` to the API, with a JSON body unless `body` is empty.
    pub async fn send(&self, request: &str, body: &str) -> Result<Response> {
        let rest = match body.len() {
            0 => "\r\n".into(),
            length => format!("Content-Type: application/json\r\nContent-Length: {length}\r\n\r\n{body}"),
        };
        self.raw(&request.replacen(' ', " /api/v1/", 1), &rest).await
    }

    /// Returns the JSON of a successful request to the API.
    pub async fn ok(&self, request: &str, body: &str) -> Result<Value> {
        let (status, json) = self.send(request, body).await?.json().await?;
        ensure!(status < 300, "{request}: {status} {json}");
        Ok(json)
    }

    /// Returns the status and the name of the error of a request to the API, such as `404 UNKNOWN_GROUP`.
    pub async fn error(&self, request: &str, body: &str) -> Result<String> {
        self.send(request, body).await?.error().await
    }
}

async fn exchange(
    mut stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    text: &str,
) -> Result<Response> {
    stream.write_all(text.as_bytes()).await?;
    stream.flush().await?;
    let mut response = Response { status: 0, head: String::new(), body: BufReader::new(Box::new(stream)) };
    response.head = response.paragraph().await?;
    response.status = response.head.split(' ').nth(1).context("a status code")?.parse()?;
    Ok(response)
}

impl Response {
    /// The value of a header, by its name in lower case.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.head.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
    }

    /// The `Cookie` header with the cookies that this response sets.
    pub fn cookies(&self) -> String {
        let cookies =
            self.head.lines().filter_map(|line| line.strip_prefix("set-cookie: ")?.split(';').next());
        Vec::from_iter(cookies).join("; ")
    }

    /// Reads up to the next empty line, such as one server-sent event. Returns an empty text at the end of the body.
    pub async fn paragraph(&mut self) -> Result<String> {
        let mut text = String::new();
        while timeout(TIMEOUT, self.body.read_line(&mut text)).await?? > "\r\n".len() {}
        Ok(text)
    }

    /// Reads the rest of the body.
    pub async fn bytes(mut self) -> Result<Vec<u8>> {
        let mut bytes = Vec::new();
        timeout(TIMEOUT, self.body.read_to_end(&mut bytes)).await??;
        Ok(bytes)
    }

    /// Returns the status and the body, which is null if it is empty.
    pub async fn json(self) -> Result<(u16, Value)> {
        let status = self.status;
        let bytes = self.bytes().await?;
        Ok((status, if bytes.is_empty() { Value::Null } else { serde_json::from_slice(&bytes)? }))
    }

    /// Returns the status and the name of the error.
    pub async fn error(self) -> Result<String> {
        let is_problem = self.header("content-type") == Some("application/problem+json");
        let (status, json) = self.json().await?;
        let name = json.get("error").and_then(Value::as_str).filter(|_| is_problem);
        Ok(format!("{status} {}", name.with_context(|| format!("expected a problem, got {status} {json}"))?))
    }
}
