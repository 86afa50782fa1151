//! How a client secures its connections and identifies itself.

use crate::ConnectError;
#[cfg(feature = "tls")]
use crate::Tls;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use std::{fmt, io, sync::Arc};
use tonic::codegen::http::HeaderValue;

/// Starts the reason of a failed TLS handshake.
pub(crate) const TLS_FAILED: &str = "the TLS handshake failed: ";
/// Occurs in that reason if the broker did not accept the client's certificate, or its absence.
pub(crate) const CLIENT_CERTIFICATE: &str = "client certificate";

/// Returns the value of the `authorization` header for the next call.
pub(crate) type Credentials = Arc<dyn Fn() -> io::Result<HeaderValue> + Send + Sync>;

/// The TLS settings and credentials of a client. The default has neither. Its `Debug` output has no secret.
///
/// ```no_run
/// use cairn_client::{Client, Security};
///
/// # async fn example() -> Result<(), cairn_client::Error> {
/// let security = Security::default().password("billing", "its password");
/// let client = Client::builder("127.0.0.1:9095").security(security).build().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Default)]
#[must_use]
pub struct Security {
    #[cfg(feature = "tls")]
    pub(crate) tls: Option<Tls>,
    pub(crate) credentials: Option<Credentials>,
}

impl fmt::Debug for Security {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Security").finish_non_exhaustive()
    }
}

impl Security {
    /// Encrypts all connections. Without it, a password or token travels in plain text.
    #[cfg(feature = "tls")]
    pub fn tls(self, tls: Tls) -> Self {
        Self { tls: Some(tls), ..self }
    }

    /// Logs in as a user with a password. Replaces an earlier password or token.
    pub fn password(self, user: &str, password: &str) -> Self {
        let password = password.to_owned();
        self.password_from(user, move || password.clone())
    }

    /// Like [`password`](Self::password), for a password that changes while the client runs. The client calls `current`
    /// before each request, so it must return quickly.
    pub fn password_from(self, user: &str, current: impl Fn() -> String + Send + Sync + 'static) -> Self {
        let user = user.to_owned();
        self.with_header(move || Ok(format!("Basic {}", STANDARD.encode(format!("{user}:{}", current())))))
    }

    /// Logs in with a signed token (a JWT). Replaces an earlier password or token.
    ///
    /// The client calls `current` before each request, so it must return quickly. When a token expires, the broker ends the
    /// client's streams, and the client reopens them with the token that `current` then returns.
    pub fn token(self, current: impl Fn() -> io::Result<String> + Send + Sync + 'static) -> Self {
        self.with_header(move || Ok(format!("Bearer {}", current()?.trim())))
    }

    fn with_header(mut self, header: impl Fn() -> io::Result<String> + Send + Sync + 'static) -> Self {
        self.credentials = Some(Arc::new(move || {
            let mut value = HeaderValue::try_from(header()?)
                .or(Err(io::Error::other("the token has invalid characters")))?;
            value.set_sensitive(true);
            Ok(value)
        }));
        self
    }
}

/// The client could not connect with its [`Security`] settings.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SecurityError {
    /// No broker responded, or an address is invalid.
    #[error(transparent)]
    Connect(#[from] ConnectError),
    /// A certificate or key cannot be used, or the TLS handshake failed.
    #[error("{0}")]
    Tls(String),
    /// The broker needs credentials, or rejected them.
    #[error("{0}")]
    Authentication(String),
}

impl SecurityError {
    /// Whether the same call may succeed later.
    #[must_use]
    pub fn retryable(&self) -> bool {
        matches!(self, Self::Connect(error) if error.retryable())
    }

    /// Whether the broker requires a client certificate, or rejected the one that the client presented.
    #[must_use]
    pub fn is_client_certificate_rejection(&self) -> bool {
        matches!(self, Self::Tls(reason) if reason.contains(CLIENT_CERTIFICATE))
    }
}
