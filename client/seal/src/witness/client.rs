//! The client of the witness protocol (c2sp.org/tlog-witness). It trusts nothing that a witness sends.

use crate::{SealError, TileReader, WitnessKey, store::Published};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use cairn_https::{Client, root_cause};
use cairn_tls::Authorities;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::{Request, StatusCode, Uri, header::USER_AGENT};
use std::{error::Error, str::FromStr, sync::Arc, time::Duration};
use tokio::{task::spawn_blocking, time::timeout};

/// The time for one request and its whole response.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// The limit for a response's headers, and that for its body.
const RESPONSE_BYTES_MAX: usize = 16 << 10;
/// How much of a witness's error message the sealer repeats.
const MESSAGE_CHARS_MAX: usize = 200;

/// A witness, written as `URL=KEY`.
#[derive(Clone, Debug)]
pub struct Witness {
    /// The address of its `add-checkpoint` call.
    url: Uri,
    pub(super) key: WitnessKey,
}

impl FromStr for Witness {
    type Err = SealError;

    fn from_str(text: &str) -> Result<Self, SealError> {
        let invalid = |reason: &str| SealError::Invalid(reason.to_owned());
        let (prefix, key) = text.split_once('=').ok_or_else(|| invalid("expected the witness's URL=KEY"))?;
        let url = format!("{}/add-checkpoint", prefix.trim_end_matches('/')).parse::<Uri>().ok();
        let is_usable = |url: &Uri| {
            matches!(url.scheme_str(), Some("http" | "https")) && !prefix.contains(['?', '#', '@'])
        };
        let url = url
            .filter(is_usable)
            .ok_or_else(|| invalid("expected an http or https URL without a user or a query"))?;
        Ok(Self { url, key: key.parse::<WitnessKey>().map_err(|error| invalid(&error.to_string()))? })
    }
}

/// Why a witness did not cosign.
#[derive(Debug)]
pub(super) enum Failure {
    /// The failure is specific to this tree.
    Rejected(String),
    /// Other trees would fail too.
    Unavailable(String),
}

pub(super) struct Http(Client<Full<Bytes>>);

impl Http {
    /// Reads the system's certificates if a witness needs them, so it blocks.
    pub(super) fn new(witnesses: &[Witness]) -> Result<Self, SealError> {
        let invalid =
            |error: &dyn Error| SealError::Invalid(format!("cannot set up TLS for the witnesses: {error}"));
        let authorities = match witnesses.iter().any(|witness| witness.url.scheme_str() == Some("https")) {
            true => Authorities::system().map_err(|error| invalid(&error))?,
            false => Authorities::default(),
        };
        let connector = cairn_https::connector(&authorities).map_err(|error| invalid(&error))?;
        Ok(Self(cairn_https::client_builder().http1_max_buf_size(RESPONSE_BYTES_MAX).build(connector)))
    }

    /// Requests a cosignature from a witness that is believed to know the tree at size `old`. Returns the verified response.
    pub(super) async fn cosign(
        &self,
        witness: &Witness,
        published: &Arc<Published>,
        old: u64,
    ) -> Result<String, Failure> {
        let size = published.checkpoint().size;
        let rejected = |reason: String| Err(Failure::Rejected(reason));
        let (mut status, mut body) = self.post(witness, published, old).await?;
        if let (StatusCode::CONFLICT, Ok(known)) = (status, body.trim().parse::<u64>()) {
            if known > size {
                return rejected(format!(
                    "it has cosigned {known} leaves, and the directory has {size}: the directory may be a backup or a copy"
                ));
            }
            (status, body) = self.post(witness, published, known).await?;
        }
        let message: String = body.trim().chars().take(MESSAGE_CHARS_MAX).collect();
        match status {
            StatusCode::OK => match published.signed.clone().add_cosignature(body.as_bytes(), &witness.key) {
                Ok(()) => Ok(body),
                Err(error) => rejected(format!("its response is invalid: {error}")),
            },
            StatusCode::NOT_FOUND | StatusCode::FORBIDDEN => {
                rejected(format!("it responded {status}: give its operator the tree's key for witnesses"))
            }
            StatusCode::UNPROCESSABLE_ENTITY => {
                rejected(format!("it has cosigned other leaves under this origin: {message:?}"))
            }
            _ if status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS => {
                Err(Failure::Unavailable(format!("it responded {status}: {message:?}")))
            }
            _ => rejected(format!("it responded {status}: {message:?}")),
        }
    }

    async fn post(
        &self,
        witness: &Witness,
        published: &Arc<Published>,
        old: u64,
    ) -> Result<(StatusCode, String), Failure> {
        let published = Arc::clone(published);
        let body = spawn_blocking(move || request_body(&published, old)).await;
        let body = body.map_err(|error| Failure::Unavailable(error.to_string()))?;
        let body = body.map_err(|error| Failure::Rejected(error.to_string()))?;
        let exchange = async {
            let request =
                Request::post(&witness.url).header(USER_AGENT, concat!("cairn/", env!("CARGO_PKG_VERSION")));
            let response = self.0.request(request.body(Full::from(body))?).await?;
            let status = response.status();
            let body = Limited::new(response.into_body(), RESPONSE_BYTES_MAX).collect().await?.to_bytes();
            Ok::<_, Box<dyn Error + Send + Sync>>((status, String::from_utf8_lossy(&body).into_owned()))
        };
        match timeout(REQUEST_TIMEOUT, exchange).await {
            Ok(response) => response.map_err(|error| Failure::Unavailable(root_cause(&*error))),
            Err(_) => Err(Failure::Unavailable(format!("no response within {REQUEST_TIMEOUT:?}"))),
        }
    }
}

/// Returns the old size, the consistency proof, an empty line and the checkpoint.
fn request_body(published: &Published, old: u64) -> Result<String, SealError> {
    let size = published.checkpoint().size;
    let root = &published.checkpoint().root;
    let proof = TileReader::open(&published.dir, size, root)?.consistency_proof(old, size)?;
    let lines: String = proof.iter().map(|hash| STANDARD.encode(hash) + "\n").collect();
    Ok(format!("old {old}\n{lines}\n{}", published.signed))
}
