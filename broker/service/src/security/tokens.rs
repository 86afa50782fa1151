//! Keeps the keys that tokens are verified with. They come only from the file or the HTTPS URL in `oauth-jwks`, and a failed
//! refresh leaves the last good set in use.

use super::{
    LoginError,
    issuer::{self, DOCUMENT_BYTES_MAX},
};
use bytes::Bytes;
use cairn_base::clock::{Monotonic, SharedClock};
use cairn_security::jwt::{Expected, KeySet, Token, TokenError};
use parking_lot::Mutex;
use std::{
    io::{self, Read as _},
    sync::Arc,
    time::Duration,
};
use tokio::{sync::Semaphore, task::spawn_blocking, time::timeout};

/// A key that the issuer has withdrawn stops working within this time.
const REFRESH_INTERVAL: Duration = Duration::from_secs(300);
/// The interval between attempts while the broker has no keys at all.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// Tokens with unknown key ids cause at most one fetch in this time.
const REFETCH_INTERVAL: Duration = Duration::from_secs(60);

/// The token settings and the current keys.
#[derive(Debug)]
pub struct Tokens {
    source: String,
    pub(super) expected: Expected,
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

    pub(super) async fn verify(
        &self,
        token: &str,
        expected: &Expected,
        clock: &SharedClock,
    ) -> Result<Token, LoginError> {
        let check = || {
            let keys = self.keys.lock().clone().ok_or(LoginError::Busy)?;
            Ok(keys.verify(
                token,
                expected,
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
        let second = check();
        let now = clock.now();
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
        let json = read(self.source.clone()).await?;
        *self.keys.lock() = Some(Arc::new(KeySet::parse(&json)?));
        Ok(())
    }
}

async fn read(source: String) -> Result<Bytes, String> {
    if source.starts_with("https://") {
        return issuer::get(&source).await;
    }
    let read =
        timeout(issuer::TIMEOUT, spawn_blocking(move || read_file(&source))).await.or(Err("timed out"))?;
    read.map_err(io::Error::other).flatten().map_err(|error| error.to_string())
}

#[expect(clippy::disallowed_methods, reason = "a configured file is not broker data")]
fn read_file(path: &str) -> io::Result<Bytes> {
    let mut json = Vec::new();
    std::fs::File::open(path)?.take(DOCUMENT_BYTES_MAX as u64 + 1).read_to_end(&mut json)?;
    if json.len() > DOCUMENT_BYTES_MAX {
        Err(io::Error::other("it is larger than 1 MiB"))
    } else {
        Ok(json.into())
    }
}
