//! How a client secures its connections and identifies itself.

#[cfg(feature = "tls")]
use crate::Tls;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use std::{fmt, io, sync::Arc};
use tonic::codegen::http::HeaderValue;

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
///
/// // The client reads the file before each request, so it picks up a renewed token.
/// let security = Security::default().token(|| std::fs::read_to_string("billing.jwt"));
/// let client = Client::builder("127.0.0.1:9095").security(security).client_id("billing").build().await?;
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
