//! Why a connection ends, and which of those reasons an operator should see.

use super::{
    call::{DispatchError, api_name},
    frame_reader::FrameError,
};
use bytes::Buf as _;
use cairn_proto::kafka::{ApiKey, DecodeError};
use cairn_service::{
    AdmissionError, Security,
    security::{Client, ClientProblem, LoginError, SessionEnd},
};
use std::io;

/// The client id follows the API key, the version and the correlation id.
const CLIENT_ID_POSITION: usize = 8;
const CLIENT_ID_BYTES_LOGGED: usize = 255;

/// Why a connection ended other than by an orderly close.
#[derive(Debug, thiserror::Error)]
pub(super) enum CloseReason {
    #[error(transparent)]
    Frame(#[from] FrameError),
    #[error(transparent)]
    Dispatch(#[from] DispatchError),
    #[error("{} version {version} is not supported; the client id is {client_id:?}", api_name(*api))]
    Unsupported { api: i16, version: i16, client_id: String },
    #[error(
        "cannot decode a request of {} version {version}: {error}; the client id is {client_id:?}",
        api_name(*api)
    )]
    Undecodable { api: i16, version: i16, error: Box<DecodeError>, client_id: String },
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("the client is not reading responses")]
    WriteTimeout,
    #[error(
        "the client has stopped reading tiered records, and other clients wait for their memory (remote-cache-bytes)"
    )]
    HoldsRemoteCache,
    #[error("this broker is cut off from the cluster, so the client should use another one")]
    CutOff,
    #[error("it is idle, and its client should refresh its metadata because another broker has frozen")]
    RefreshNeeded,
    #[error("the client has sent nothing, and a new connection needs its slot")]
    Evicted,
    #[error("the client disconnected")]
    Disconnected,
    #[error("the client did not log in in time (handshake-timeout-ms)")]
    LoginOverdue,
    #[error("the client must log in first: configure it for SASL")]
    NotLoggedIn,
    #[error("{0}")]
    Sasl(String),
    #[error(transparent)]
    Login(#[from] LoginError),
    #[error(transparent)]
    Session(#[from] SessionEnd),
}

impl CloseReason {
    /// Adds the client id to the error of an unsupported or undecodable request.
    pub(super) fn from_request(error: DispatchError, request: &[u8]) -> Self {
        match error {
            DispatchError::Unsupported { api, version } => {
                Self::Unsupported { api, version, client_id: client_id(request).unwrap_or_default() }
            }
            DispatchError::Decode(error) => {
                let mut header = request;
                Self::Undecodable {
                    api: header.try_get_i16().unwrap_or(-1),
                    version: header.try_get_i16().unwrap_or(-1),
                    error: Box::new(error),
                    client_id: client_id(request).unwrap_or_default(),
                }
            }
            error => Self::Dispatch(error),
        }
    }

    /// Records an unsupported or undecodable request for the doctor, because its client receives no error.
    pub(super) fn record_problem(&self, client: &Client, security: &Security) {
        let (Self::Unsupported { api, version, client_id }
        | Self::Undecodable { api, version, client_id, .. }) = self
        else {
            return;
        };
        let session = client.session();
        let principal = session.as_ref().map_or("a client", |session| &*session.principal);
        let name = format!("{principal} at {} with client id {client_id:?}", client.address.ip());
        let request = format!("{} version {version}", api_name(*api));
        if needs_old_record_format(*api, *version) {
            security.record_outdated_client(
                &name,
                format!("{request} needs a record format from before Kafka 0.11"),
            );
        } else {
            let fault = if matches!(self, Self::Unsupported { .. }) {
                "is not supported"
            } else {
                "cannot be decoded"
            };
            security
                .record_problem(&name, ClientProblem::Rejected(format!("a request of {request} {fault}")));
        }
    }

    /// Whether a request was unsupported or undecodable, stalled, lacked a login, or exceeded a configurable size or count limit.
    pub(super) fn needs_warning(&self) -> bool {
        matches!(
            self,
            Self::Frame(
                FrameError::TooLarge { .. }
                    | FrameError::Length { .. }
                    | FrameError::BeforeLogin(_)
                    | FrameError::Stalled
                    | FrameError::Rejected(AdmissionError::LimitExceeded { .. })
            ) | Self::Dispatch(DispatchError::Rejected(AdmissionError::LimitExceeded { .. }))
                | Self::Unsupported { .. }
                | Self::Undecodable { .. }
                | Self::HoldsRemoteCache
                | Self::NotLoggedIn
                | Self::Sasl(_)
        )
    }
}

fn needs_old_record_format(key: i16, version: i16) -> bool {
    [ApiKey::Produce, ApiKey::Fetch]
        .iter()
        .any(|api| api.number() == key && (0..*api.served().start()).contains(&version))
}

/// Reads the client id, which has the same position and encoding in the header of every API and version.
fn client_id(request: &[u8]) -> Option<String> {
    let (length, rest) = request.get(CLIENT_ID_POSITION..)?.split_first_chunk()?;
    let length = usize::try_from(i16::from_be_bytes(*length)).ok()?;
    Some(String::from_utf8_lossy(rest.get(..length.min(CLIENT_ID_BYTES_LOGGED))?).into_owned())
}
