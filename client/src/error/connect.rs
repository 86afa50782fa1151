//! The errors of connecting to a cluster and logging in.

/// Starts the reason of a failed TLS handshake.
pub(crate) const TLS_FAILED: &str = "the TLS handshake failed: ";
/// Occurs in that reason if the broker did not accept the client's certificate, or its absence.
pub(crate) const CLIENT_CERTIFICATE: &str = "client certificate";

/// The client could not connect to any broker.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ConnectError {
    /// The list of addresses is empty.
    #[error("no broker address: specify at least one HOST:PORT")]
    NoAddress,
    /// An address is not of the form `HOST:PORT`.
    #[error("{address:?} is not a broker address ({reason}): expected HOST:PORT, such as 127.0.0.1:9095")]
    InvalidAddress {
        /// The invalid address.
        address: String,
        /// Why the address is invalid.
        reason: String,
    },
    /// No broker responded.
    #[error("no broker reachable: {attempts}. Check that a broker is running and that this is its gRPC port")]
    Unreachable {
        /// Each address that was tried, with its error.
        attempts: String,
        /// The most informative result among the addresses.
        cause: UnreachableCause,
    },
    /// A certificate or key cannot be used, or the TLS handshake failed.
    #[error("{0}")]
    Tls(String),
    /// The broker needs credentials, or rejected them.
    #[error("{0}")]
    Authentication(String),
}

/// Why a client could use none of its addresses. A later variant is more informative.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum UnreachableCause {
    /// No server responded.
    NoResponse,
    /// A broker runs, but is starting, has lost the quorum or has reached a limit.
    Busy,
    /// A gRPC server responded that has no service for clients, such as a broker's internal listener.
    NoClientService,
}

impl ConnectError {
    /// Whether the same call may succeed later.
    #[must_use]
    pub fn retryable(&self) -> bool {
        matches!(self, Self::Unreachable { .. })
    }

    /// Whether the broker requires a client certificate, or rejected the one that the client presented.
    #[must_use]
    pub fn is_client_certificate_rejection(&self) -> bool {
        matches!(self, Self::Tls(reason) if reason.contains(CLIENT_CERTIFICATE))
    }
}
