//! The errors of calls to a Kafka cluster.

use cairn_proto::kafka::ErrorCode;
use cairn_values::text::printable;
use std::fmt::Display;

/// An error quotes at most this many characters from the cluster.
const QUOTED_CHARACTERS_MAX: usize = 400;

/// Why a call failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The broker is unreachable, closed the connection or did not respond in time. It may have executed the request.
    #[error("no response from the Kafka broker {address}: {reason}")]
    Connection {
        /// The broker's host and port.
        address: String,
        /// What happened.
        reason: String,
    },
    /// The client or the broker rejected the other's certificate.
    #[error("TLS with the Kafka broker {address} failed: {reason}")]
    Tls {
        /// The broker's host and port.
        address: String,
        /// What happened, and what to change.
        reason: String,
    },
    /// The SASL login failed.
    #[error("cannot log in to the Kafka broker {address}: {reason}")]
    Authentication {
        /// The broker's host and port.
        address: String,
        /// What happened, and what to change.
        reason: String,
    },
    /// The token command or the token file yielded no token.
    #[error("{0}")]
    Token(String),
    /// A response is malformed, too large or inconsistent with its request.
    #[error("invalid response from Kafka: {0}")]
    Protocol(String),
    /// The broker serves no version of an API that the client can use.
    #[error("the broker {address} lacks a usable version of {api}: the link needs Kafka 2.8 or later")]
    Unsupported {
        /// The broker's host and port.
        address: String,
        /// The API's name.
        api: &'static str,
    },
    /// The cluster responded with an error code.
    #[error("cannot {action} on Kafka: {code}{detail}")]
    Rejected {
        /// What the client requested, such as `fetch orders/0`.
        action: String,
        /// The broker's error code.
        code: ErrorCode,
        /// The broker's message and advice, each after a separator. May be empty.
        detail: String,
    },
    /// The topic has another id than the caller expects.
    #[error("the topic {topic} was deleted and created again on Kafka")]
    Recreated {
        /// The topic's name.
        topic: String,
    },
    /// The next records are in message format 0 or 1.
    #[error("{partition} has message format {magic} at offset {offset}, and Cairn stores only format 2")]
    OldFormat {
        /// The topic and the partition, as `orders/0`.
        partition: String,
        /// The offset of the message. For a compressed one, that of its last record.
        offset: i64,
        /// The format.
        magic: u8,
    },
}

impl Error {
    /// Whether the same call may succeed later, without a change by the operator.
    #[must_use]
    pub fn is_retriable(&self) -> bool {
        match self {
            Self::Connection { .. } | Self::Token(_) => true,
            Self::Rejected { code, .. } => code.retriable(),
            _ => false,
        }
    }

    /// Returns the broker's error code, if the broker rejected the request.
    #[must_use]
    pub fn code(&self) -> Option<ErrorCode> {
        match self {
            Self::Rejected { code, .. } => Some(*code),
            _ => None,
        }
    }

    /// Whether the cluster's ACLs deny the request.
    #[must_use]
    pub fn is_denied(&self) -> bool {
        self.code().and_then(denied_resource).is_some()
    }

    /// Whether the topic or the partition does not exist, according to the broker that responded.
    #[must_use]
    pub fn is_unknown_topic(&self) -> bool {
        matches!(self.code(), Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION | ErrorCode::UNKNOWN_TOPIC_ID))
    }

    pub(crate) fn rejected(action: impl Display, code: ErrorCode, message: Option<&str>) -> Self {
        let message = message.filter(|message| !message.is_empty());
        let mut detail = message.map(|message| format!(": {}", quoted(message))).unwrap_or_default();
        if let Some(resource) = denied_resource(code) {
            detail.push_str(&format!("; the link's user on Kafka needs an ACL for this on the {resource}"));
        }
        Self::Rejected { action: quoted(action), code, detail }
    }

    pub(crate) fn protocol(problem: impl Display) -> Self {
        Self::Protocol(quoted(problem))
    }

    pub(crate) fn connection(address: &str, reason: impl Display) -> Self {
        Self::Connection { address: quoted(address), reason: reason.to_string() }
    }
}

fn denied_resource(code: ErrorCode) -> Option<&'static str> {
    match code {
        ErrorCode::TOPIC_AUTHORIZATION_FAILED => Some("topic"),
        ErrorCode::GROUP_AUTHORIZATION_FAILED => Some("group"),
        ErrorCode::CLUSTER_AUTHORIZATION_FAILED => Some("cluster"),
        _ => None,
    }
}

/// Fails unless `code` is `NONE`.
pub(crate) fn check(action: impl Display, code: ErrorCode, message: Option<&str>) -> Result<(), Error> {
    if code.is_none() { Ok(()) } else { Err(Error::rejected(action, code, message)) }
}

/// Shortens text that may come from the cluster, and removes its control characters.
pub(crate) fn quoted(text: impl Display) -> String {
    printable(&text.to_string().chars().take(QUOTED_CHARACTERS_MAX).collect::<String>())
}
