//! One error type per kind of operation. Each error names the problem and the remedy, reports whether a retry may
//! succeed ([`retryable`](ProduceError::retryable)), and distinguishes an unknown outcome from a definite failure.

mod admin;
mod connect;
mod consume;
mod group;
mod produce;

pub use admin::AdminError;
#[cfg(feature = "tls")]
pub(crate) use connect::CLIENT_CERTIFICATE;
pub(crate) use connect::TLS_FAILED;
pub use connect::{ConnectError, UnreachableCause};
pub use consume::ConsumeError;
pub use group::GroupError;
pub use produce::ProduceError;
