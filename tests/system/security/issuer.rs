//! A mock token issuer: signing keys, and an HTTPS server on loopback with the documents that a test gives it.

use super::{Directory, Secured};
use anyhow::{Context as _, Result};
use cairn_security::{
    authority::{Authority, Purpose},
    rustls::pki_types::{PrivateKeyDer, pem::PemObject as _},
    tls::{ClientCertificates, Identity},
};
use cairn_tests::process::BrokerCommand;
use jsonwebtoken::{Algorithm, EncodingKey, Header, jwk::Jwk};
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::{collections::HashMap, sync::Arc, time::UNIX_EPOCH};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader},
    net::TcpListener,
    task::JoinSet,
};
use tokio_rustls::TlsAcceptor;

#[derive(Clone)]
pub(super) struct Key(&'static str, EncodingKey);

impl Key {
    pub(super) fn new(id: &'static str) -> Result<Self> {
        let pem = Authority::new("any", 0..1)?.issue("any", Purpose::Client, 0..1)?.key;
        Ok(Self(id, EncodingKey::from_ec_der(PrivateKeyDer::from_pem_slice(pem.as_bytes())?.secret_der())))
    }

    pub(super) fn public(&self) -> Result<Value> {
        let mut key = serde_json::to_value(Jwk::from_encoding_key(&self.1, Algorithm::ES256)?)?;
        key["kid"] = self.0.into();
        Ok(key)
    }

    pub(super) fn token(&self, subject: &str, audience: &str, seconds: i64) -> String {
        self.sign(json!({ "iss": "issuer", "aud": audience, "sub": subject }), seconds)
    }

    /// Signs claims that expire after `seconds`.
    pub(super) fn sign(&self, mut claims: Value, seconds: i64) -> String {
        claims["exp"] =
            UNIX_EPOCH.elapsed().expect("after 1970").as_secs().saturating_add_signed(seconds).into();
        let header = Header { kid: Some(self.0.into()), ..Header::new(Algorithm::ES256) };
        jsonwebtoken::encode(&header, &claims, &self.1).expect("signed")
    }
}

pub(super) struct Issuer {
    pub(super) url: String,
    /// The head and the body of each request.
    pub(super) requests: Mutex<Vec<String>>,
    documents: Mutex<HashMap<&'static str, Value>>,
    listener: TcpListener,
}

impl Issuer {
    pub(super) async fn new(key: &Key) -> Result<Arc<Self>> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let url = format!("https://{}", listener.local_addr()?);
        let documents = Mutex::new([("/keys", json!({ "keys": [key.public()?] }))].into());
        Ok(Arc::new(Self { url, requests: Mutex::default(), documents, listener }))
    }

    pub(super) fn publish(&self, path: &'static str, document: Value) {
        self.documents.lock().insert(path, document);
    }

    /// Starts the server, and a broker that trusts its keys for the audience `cairn`.
    pub(super) async fn start(
        self: &Arc<Self>,
        arguments: &[&str],
        tasks: &mut JoinSet<Result<()>>,
    ) -> Result<Secured> {
        let secured = Secured::start_with(|command, files| {
            tasks.spawn(Arc::clone(self).serve(acceptor(files)?));
            let command = command
                .argument(format!("--oauth-jwks={}/keys", self.url))
                .argument("--oauth-audience=cairn")
                .environment("SSL_CERT_FILE", &files.0.join("clients/ca.pem").to_string_lossy());
            Ok(arguments.iter().fold(command, BrokerCommand::argument))
        });
        secured.await
    }

    async fn serve(self: Arc<Self>, acceptor: TlsAcceptor) -> Result<()> {
        loop {
            let mut stream = BufReader::new(acceptor.accept(self.listener.accept().await?.0).await?);
            let mut request = String::new();
            while stream.read_line(&mut request).await? > "\r\n".len() {}
            let length = request.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
            (&mut stream).take(length.unwrap_or(0)).read_to_string(&mut request).await?;
            let (status, body) = match self.documents.lock().get(request.split(' ').nth(1).context("a path")?)
            {
                // As some web application firewalls do.
                _ if !request.contains("\nuser-agent: cairn-broker/") => (403, String::new()),
                Some(document) => (document.get("error").map_or(200, |_| 400), document.to_string()),
                None => (404, String::new()),
            };
            self.requests.lock().push(request);
            let head = format!("HTTP/1.1 {status} \r\ncontent-length: {}\r\nconnection: close", body.len());
            stream.write_all(format!("{head}\r\n\r\n{body}").as_bytes()).await?;
            // The broker may have closed the connection already.
            let _ = stream.shutdown().await;
        }
    }
}

fn acceptor(files: &Directory) -> Result<TlsAcceptor> {
    let chain = files.read("broker-1/server.pem")?;
    let key = files.read("broker-1/server.key")?;
    let identity = Identity::parse(chain.as_bytes(), key.as_bytes(), None, 0)?;
    Ok(Arc::new(identity.server_config(ClientCertificates::Ignored, false)?).into())
}
