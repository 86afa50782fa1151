//! Keeps the keys that tokens are verified with. They come only from the file or the HTTPS URL in `oauth-jwks`, and a failed
//! refresh leaves the last good set in use.

use super::LoginError;
use bytes::Bytes;
use cairn_base::clock::{Monotonic, SharedClock};
use cairn_security::jwt::{Expected, KeySet, Token, TokenError};
use cairn_telemetry::https;
use http_body_util::{BodyExt as _, Empty, Limited};
use hyper_util::{client::legacy::Client, rt::TokioExecutor};
use parking_lot::Mutex;
use std::{error::Error, io::Read as _, sync::Arc, time::Duration};
use tokio::{sync::Semaphore, task::spawn_blocking, time::timeout};

const KEY_SET_BYTES_MAX: usize = 1 << 20;
const FETCH_TIMEOUT: Duration = Duration::from_secs(5);
/// A key that the issuer has withdrawn stops working within this time.
const REFRESH_INTERVAL: Duration = Duration::from_secs(300);
/// The interval between attempts while the broker has no keys at all.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// Tokens with unknown key ids cause at most one fetch in this time.
const REFETCH_INTERVAL: Duration = Duration::from_secs(60);

type Failure = Box<dyn Error + Send + Sync>;

/// The token settings and the current keys.
#[derive(Debug)]
pub struct Tokens {
    source: String,
    expected: Expected,
    keys: Mutex<Option<Arc<KeySet>>>,
    /// When a token last caused a fetch.
    refetched_at: Mutex<Option<Monotonic>>,
    /// Makes tokens wait for a fetch in flight, which may bring their key.
    fetching: Semaphore,
}

impl Tokens {
    /// Reads a key file now. A URL is fetched later, so that the broker starts while the issuer is down.
    pub async fn new(source: String, expected: Expected) -> Result<Self, String> {
        let tokens = Self {
            source,
            expected,
            keys: Mutex::default(),
            refetched_at: Mutex::default(),
            fetching: Semaphore::new(1),
        };
        if !tokens.source.starts_with("https://") {
            tokens.load().await.map_err(|problem| format!("oauth-jwks is {}: {problem}", tokens.source))?;
        }
        Ok(tokens)
    }

    pub(super) async fn refresh_periodically(&self) {
        loop {
            let fetching = self.fetching.acquire().await;
            self.refresh().await;
            drop(fetching);
            let has_keys = self.keys.lock().is_some();
            tokio::time::sleep(if has_keys { REFRESH_INTERVAL } else { RETRY_INTERVAL }).await;
        }
    }

    pub(super) async fn verify(&self, token: &str, clock: &SharedClock) -> Result<Token, LoginError> {
        let check = || {
            let keys = self.keys.lock().clone().ok_or(LoginError::Busy)?;
            Ok(keys.verify(
                token,
                &self.expected,
                clock.wall().duration_since(std::time::UNIX_EPOCH).unwrap_or_default(),
            )?)
        };
        let lacks_key = |result: &Result<Token, LoginError>| {
            matches!(result, Err(LoginError::Busy | LoginError::Token(TokenError::UnknownKey)))
        };
        let first = check();
        if !lacks_key(&first) {
            return first;
        }
        let _fetching = self.fetching.acquire().await;
        let (second, now) = (check(), clock.now());
        if !lacks_key(&second)
            || self.refetched_at.lock().is_some_and(|last| now.since(last) < REFETCH_INTERVAL)
        {
            return second;
        }
        *self.refetched_at.lock() = Some(now);
        self.refresh().await;
        check()
    }

    async fn refresh(&self) {
        if let Err(problem) = self.load().await {
            tracing::warn!("cannot load the keys of oauth-jwks, so any earlier ones stay in use: {problem}");
        }
    }

    async fn load(&self) -> Result<(), String> {
        let json = timeout(FETCH_TIMEOUT, read(self.source.clone())).await.or(Err("timed out"))?.map_err(
            |error| {
                let causes = std::iter::successors(Some(&*error as &dyn Error), |&error| error.source());
                causes.map(ToString::to_string).collect::<Vec<_>>().join(": ")
            },
        )?;
        *self.keys.lock() = Some(Arc::new(KeySet::parse(&json)?));
        Ok(())
    }
}

async fn read(source: String) -> Result<Bytes, Failure> {
    if !source.starts_with("https://") {
        return spawn_blocking(move || read_file(&source)).await?;
    }
    // This client follows no redirect.
    let client = Client::builder(TokioExecutor::new())
        .build::<_, Empty<Bytes>>(spawn_blocking(https::connector).await??);
    let response = client.get(source.parse()?).await?;
    if !response.status().is_success() {
        return Err(format!("the server responded with {}", response.status()).into());
    }
    Ok(Limited::new(response.into_body(), KEY_SET_BYTES_MAX).collect().await?.to_bytes())
}

#[expect(clippy::disallowed_methods, reason = "a configured file is not broker data")]
fn read_file(path: &str) -> Result<Bytes, Failure> {
    let mut json = Vec::new();
    std::fs::File::open(path)?.take(KEY_SET_BYTES_MAX as u64 + 1).read_to_end(&mut json)?;
    if json.len() > KEY_SET_BYTES_MAX { Err("it is larger than 1 MiB".into()) } else { Ok(json.into()) }
}
