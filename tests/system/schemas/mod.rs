//! The schema registry on real brokers, and the fixture that its tests share.

pub(crate) mod access;
mod api;
mod command_line;
mod contexts;
mod contracts;
mod external_topic;
mod faults;
mod isolation;
mod limits;
mod migration;
mod mirror;
mod monitoring;
mod records;
mod restore;
mod spellings;
mod validation;
use anyhow::{Context as _, Result, ensure};
use cairn_tests::{cluster::Cluster, fixture::Fixture, http::Http, waiting::eventually};
use serde_json::{Value, json};

const MEDIA_TYPE: &str = "application/vnd.schemaregistry.v1+json";

/// A client of one broker's registry routes.
#[derive(Clone, Debug)]
pub(crate) struct Registry {
    /// The same listener, for the routes under `/api/v1`.
    pub(crate) http: Http,
}

impl Registry {
    /// Uses the HTTP listener at `HOST:PORT`, without TLS or a login.
    pub(crate) fn at(address: &str) -> Self {
        Self { http: Http::new(address, None) }
    }

    /// Sends a request such as `GET /subjects` once, with a body unless it is null. Returns the status and the response.
    pub(crate) async fn send(&self, request: &str, body: &Value) -> Result<(u16, Value)> {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let rest = format!("Content-Type: {MEDIA_TYPE}\r\nContent-Length: {}\r\n\r\n{body}", body.len());
        self.http.raw(request, &rest).await?.json().await
    }

    /// Repeats a request while its status is 5xx, as the registry's clients do.
    async fn retry(&self, request: &str, body: &Value) -> Result<(u16, Value)> {
        eventually("the registry responds", async || {
            let (status, response) = self.send(request, body).await?;
            ensure!(status < 500, "{request}: {response}");
            Ok(Some((status, response)))
        })
        .await
    }

    /// Returns the response to a request that must succeed.
    pub(crate) async fn ok(&self, request: &str, body: &Value) -> Result<Value> {
        let (status, response) = self.retry(request, body).await?;
        ensure!(status == 200, "{request}: {response}");
        Ok(response)
    }

    /// Returns the resource at a path such as `/subjects`.
    pub(crate) async fn get(&self, path: &str) -> Result<Value> {
        self.ok(&format!("GET {path}"), &Value::Null).await
    }

    /// Returns the error code and the message for a request that the registry must reject.
    pub(crate) async fn error(&self, request: &str, body: &Value) -> Result<(u64, String)> {
        let (status, response) = self.retry(request, body).await?;
        let error = response["error_code"].as_u64().zip(response["message"].as_str());
        let (code, message) =
            error.with_context(|| format!("{request}: expected an error, got {response}"))?;
        ensure!(code.to_string().starts_with(&status.to_string()), "{request}: {status} {response}");
        Ok((code, message.to_owned()))
    }

    /// Registers a schema such as [`avro`] returns, and returns its id.
    pub(crate) async fn register(&self, subject: &str, schema: &Value) -> Result<u32> {
        let response = self.ok(&format!("POST /subjects/{subject}/versions"), schema).await?;
        Ok(response["id"].as_u64().context("an id")?.try_into()?)
    }
}

/// Starts a cluster whose brokers may log warnings, and returns a client for each broker.
pub(crate) async fn start<const N: usize>(
    fixture: &Fixture,
    arguments: &[(&str, &str)],
) -> Result<(Cluster, [Registry; N])> {
    let (cluster, clients) = crate::http_api::start(fixture, arguments).await?;
    Ok((cluster, clients.map(|http| Registry { http })))
}

/// The request body for an Avro record with these `long` fields. Each has a default, so all records of one name are compatible.
pub(crate) fn avro(name: &str, fields: &[&str]) -> Value {
    let fields: Vec<_> =
        fields.iter().map(|name| json!({"name": name, "type": "long", "default": 0})).collect();
    json!({"schema": json!({"type": "record", "name": name, "fields": fields}).to_string()})
}

/// The value of a header that names a schema by the GUID in a response.
pub(crate) fn guid_header(response: &Value) -> Result<Vec<u8>> {
    let guid: uuid::Uuid = response["guid"].as_str().context("a GUID")?.parse()?;
    Ok([1].into_iter().chain(guid.into_bytes()).collect())
}

/// A key or value as a serializer writes it: a zero byte, the schema's id and the encoded data.
pub(crate) fn framed(id: u32, data: &[u8]) -> Vec<u8> {
    [&[0][..], &id.to_be_bytes(), data].concat()
}
