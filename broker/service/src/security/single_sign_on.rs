//! Logs browsers in with OpenID Connect. The browser holds all state of a login, so any broker can finish it.
//!
//! The session cookie is the ID token, because an access token may be opaque or meant for another audience. Any ID token
//! for the console's client works as a cookie, so no other application should share that client.

use super::{Client, LoginError, Security, Tokens, issuer, tickets::ID_TOKEN_PREFIX};
use cairn_base::clock::Monotonic;
use cairn_security::{
    jwt::{Expected, Token, TokenError},
    oidc::{self, Attempt, Provider},
};
use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tokio::{sync::Semaphore, task::spawn_blocking};

/// The broker reuses the discovery document for this long.
const DISCOVERY_LIFETIME: Duration = Duration::from_secs(300);
/// Anyone can start a login, so the number that wait for the provider is limited.
const REQUESTS_MAX: usize = 8;

/// The console's registration at the provider.
#[derive(Debug)]
pub struct SingleSignOn {
    /// The claims of an ID token. Its audience is the client id.
    expected: Expected,
    /// Read for each login, so that a new secret needs no restart.
    secret_file: Option<PathBuf>,
    scopes: String,
    discovered: Mutex<Option<(Arc<Provider>, Monotonic)>>,
    requests: Semaphore,
}

impl SingleSignOn {
    /// Checks the settings without contacting the provider. Reads the secret, so it blocks.
    pub fn new(
        tokens: &Tokens,
        client_id: String,
        secret_file: Option<PathBuf>,
        scopes: String,
    ) -> Result<Self, String> {
        let expected = Expected { audience: client_id, ..tokens.expected.clone() };
        if !expected.issuer.starts_with("https://") {
            return Err("with oauth-client-id, oauth-issuer must be the provider's https:// URL".into());
        }
        secret_file.as_deref().map(read_secret).transpose()?;
        Ok(Self {
            expected,
            secret_file,
            scopes,
            discovered: Mutex::default(),
            requests: Semaphore::new(REQUESTS_MAX),
        })
    }

    fn attempt<'a>(&'a self, secret: &'a str, redirect_uri: &'a str) -> Attempt<'a> {
        Attempt { client_id: &self.expected.audience, redirect_uri, secret }
    }

    async fn provider(&self, now: Monotonic) -> Result<Arc<Provider>, String> {
        let cached = self.discovered.lock().clone();
        if let Some((provider, _)) = cached.filter(|(_, time)| now.since(*time) < DISCOVERY_LIFETIME) {
            return Ok(provider);
        }
        let url = Provider::discovery_url(&self.expected.issuer);
        let provider = issuer::get(&url).await.and_then(|json| Provider::parse(&json, &self.expected.issuer));
        let provider = Arc::new(provider.map_err(|problem| format!("cannot use {url}: {problem}"))?);
        *self.discovered.lock() = Some((Arc::clone(&provider), now));
        Ok(provider)
    }

    /// Exchanges the code in the provider's response for an ID token, which the caller must verify.
    async fn redeem(
        &self,
        attempt: &Attempt<'_>,
        response: &BTreeMap<String, String>,
        now: Monotonic,
    ) -> Result<String, String> {
        let code = attempt.code(response, &self.expected.issuer)?;
        let provider = self.provider(now).await?;
        let file = self.secret_file.clone();
        let secret = spawn_blocking(move || file.as_deref().map(read_secret).transpose());
        let secret = secret.await.map_err(|error| error.to_string())??;
        let (authorization, form) = attempt.token_request(&provider, code, secret.as_deref());
        let url = &provider.token_endpoint;
        let sent = issuer::post(url, authorization, form).await;
        let (status, json) = sent.map_err(|problem| format!("cannot use {url}: {problem}"))?;
        oidc::id_token(status.as_u16(), &json)
    }
}

#[expect(clippy::disallowed_methods, reason = "a configured file is not broker data")]
fn read_secret(path: &Path) -> Result<String, String> {
    match std::fs::read(path).and_then(|file| cairn_values::file::text(&file).map_err(std::io::Error::other))
    {
        Ok(text) if text.trim().is_empty() => Err("oauth-client-secret-file names an empty file".into()),
        Ok(text) => cairn_values::secret(text.trim())
            .map(str::to_owned)
            .map_err(|error| format!("the secret in oauth-client-secret-file {error}")),
        Err(error) => Err(format!("cannot read oauth-client-secret-file: {error}")),
    }
}

impl Security {
    fn single_sign_on(&self, client: &Client) -> Result<&SingleSignOn, LoginError> {
        let auth = client.listener.auth;
        self.0.options.single_sign_on.as_ref().filter(|_| auth.oauth).ok_or(LoginError::Missing(auth))
    }

    /// Returns the URL of the provider's login page, and a secret that the browser must bring back to `redirect_uri`.
    pub async fn start_single_sign_on(
        &self,
        client: &Client,
        redirect_uri: &str,
    ) -> Result<(String, String), LoginError> {
        let settings = self.single_sign_on(client)?;
        let _permit = settings.requests.try_acquire().or(Err(LoginError::Busy))?;
        let provider = settings.provider(self.0.clock.now()).await.map_err(LoginError::SingleSignOn)?;
        let secret = cairn_security::random_text();
        Ok((settings.attempt(&secret, redirect_uri).authorization_url(&provider, &settings.scopes), secret))
    }

    /// Checks the query that the browser came back with, and returns a ticket with its lifetime.
    pub async fn finish_single_sign_on(
        &self,
        client: &Client,
        secret: &str,
        redirect_uri: &str,
        response: &BTreeMap<String, String>,
    ) -> Result<(String, Duration), LoginError> {
        let settings = self.single_sign_on(client)?;
        let attempt = settings.attempt(secret, redirect_uri);
        let verified = async {
            let _permit = settings.requests.try_acquire().or(Err(LoginError::Busy))?;
            let text = settings
                .redeem(&attempt, response, self.0.clock.now())
                .await
                .map_err(LoginError::SingleSignOn)?;
            let token = self.verify_id_token(client, &text).await?;
            match token.nonce == Some(attempt.nonce()) {
                true => Ok((text, token)),
                false => Err(LoginError::SingleSignOn("the ID token lacks this login's nonce".into())),
            }
        };
        let verified = verified.await;
        self.conclude(client, "oidc", verified.clone().and_then(|(_, token)| self.identify_token(token)))
            .await?;
        let (text, token) = verified?;
        Ok((format!("{ID_TOKEN_PREFIX}{text}"), token.lifetime.min(self.ticket_lifetime())))
    }

    /// Verifies an ID token, apart from its nonce.
    pub(super) async fn verify_id_token(&self, client: &Client, text: &str) -> Result<Token, LoginError> {
        let expected = &self.single_sign_on(client)?.expected;
        let tokens = self.0.options.tokens.as_ref().ok_or(LoginError::Busy)?;
        match tokens.verify(text, expected, &self.0.clock).await {
            Ok(token) if token.authorized_party.as_ref().is_none_or(|party| *party == expected.audience) => {
                Ok(token)
            }
            Ok(_) | Err(LoginError::Token(TokenError::Audience)) => {
                Err(LoginError::SingleSignOn("the ID token was not issued to oauth-client-id".into()))
            }
            Err(error) => Err(error),
        }
    }
}
