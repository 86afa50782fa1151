//! The client: its cached metadata, its retries, and the requests that go to any broker, the controller or a coordinator.

use crate::{
    cluster::{Broker, Metadata, Topic, address, has_newer_leader, live_replicas, metadata_request},
    config::Config,
    error::{Error, check},
    pool::Pool,
    wire::Call,
};
use cairn_pacing::Backoff;
use cairn_proto::kafka::{
    ErrorCode,
    find_coordinator::FindCoordinatorRequest,
    metadata::{MetadataRequest, MetadataResponse},
};
use futures_util::future::join_all;
use parking_lot::Mutex;
use std::{
    collections::{BTreeMap, HashMap},
    sync::{Arc, atomic::AtomicBool},
    time::Duration,
};
use tokio::time::{Instant, sleep, timeout};

/// A deposed leader that cannot reach its controller reports no error, so cached leaders and coordinators also expire.
const METADATA_AGE_MAX: Duration = Duration::from_secs(30);
/// Such a broker also lists itself as the leader, so a lookup of topics compares the responses of this many further brokers.
const COMPARED_BROKERS_MAX: usize = 2;
const COMPARISON_TIMEOUT: Duration = Duration::from_secs(3);
const CONCURRENT_CONFIRMATIONS: usize = 16;
/// A request for any broker tries this many advertised brokers before the bootstrap addresses.
const ADVERTISED_CANDIDATES_MAX: usize = 4;
const COORDINATORS_MAX: usize = 50_000;
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(1));

/// A client of one Kafka cluster. Clones share their connections and metadata.
#[derive(Clone, Debug)]
pub struct Client {
    pub(crate) pool: Arc<Pool>,
    /// Whether a leader has responded to a fetch by naming another replica to read.
    pub(crate) is_redirected: Arc<AtomicBool>,
    /// See [`Client::confirming_leaders`].
    confirms_leaders: bool,
    cache: Arc<Mutex<Cache>>,
}

#[derive(Debug, Default)]
struct Cache {
    brokers: BTreeMap<i32, Broker>,
    /// Each topic, and when it expires.
    topics: HashMap<Arc<str>, (Arc<Topic>, Instant)>,
    /// The address of each group's coordinator, and when it expires.
    coordinators: HashMap<String, (String, Instant)>,
    /// The address that last responded to a request for any broker.
    preferred: Option<String>,
    /// Rises when metadata proves wrong, so that the next request goes to another broker.
    rotation: usize,
}

impl Cache {
    fn prefer_another_broker(&mut self) {
        if self.preferred.take().is_some() {
            self.rotation = self.rotation.wrapping_add(1);
        }
    }
}

/// The pauses between the attempts of one call.
pub(crate) struct Retry {
    deadline: Instant,
    backoff: Backoff,
}

impl Retry {
    /// Pauses before the next attempt. Returns `false` if the time for retries is over.
    pub(crate) async fn wait(&mut self) -> bool {
        if Instant::now() >= self.deadline {
            return false;
        }
        sleep(self.backoff.next_delay()).await;
        true
    }
}

impl Client {
    /// Creates a client, which connects at its first call.
    #[must_use]
    pub fn new(config: Config) -> Self {
        let pool = Arc::new(Pool::new(config));
        Self { pool, is_redirected: Arc::default(), confirms_leaders: false, cache: Arc::default() }
    }

    /// Returns a client that uses a leader only after every live replica of its topic has confirmed it. A deposed leader's
    /// successor is one of those replicas, so a lookup fails while one of them is silent. The clients share their connections.
    #[must_use]
    pub fn confirming_leaders(&self) -> Self {
        Self { confirms_leaders: true, cache: Arc::default(), ..self.clone() }
    }

    /// Returns the client's settings.
    #[must_use]
    pub fn config(&self) -> &Config {
        self.pool.config()
    }

    /// Requests the brokers and the named topics, or all topics for `None`. Needs `Describe` on the topics. For named topics,
    /// the result is the newest view of up to three brokers.
    ///
    /// # Errors
    /// No broker responds. A topic's own error is in [`Metadata::topics`], and is not retried.
    pub async fn metadata(&self, topics: Option<&[&str]>) -> Result<Metadata, Error> {
        self.retrying(|| self.try_metadata(topics)).await
    }

    pub(crate) async fn try_metadata(&self, topics: Option<&[&str]>) -> Result<Metadata, Error> {
        let request = metadata_request(topics);
        let names = topics.unwrap_or_default();
        let (responder, mut response) = self.call_candidates(&request).await?;
        if !names.is_empty() {
            response = self.newest_metadata(&request, &responder, response).await;
            if self.confirms_leaders {
                Box::pin(self.confirm_leaders(&request, &response)).await?;
            }
        }
        let metadata = Metadata::read(response)?;
        if metadata.brokers.is_empty() {
            // The broker has just started, and would also report every topic as unknown.
            self.cache.lock().prefer_another_broker();
            return Err(Error::rejected("list the brokers", ErrorCode::LEADER_NOT_AVAILABLE, None));
        }
        let now = Instant::now();
        let mut cache = self.cache.lock();
        cache.brokers.clone_from(&metadata.brokers);
        cache.topics.retain(|_, (_, expiry)| *expiry > now);
        for &name in names {
            match metadata.topics.get(name) {
                Some(Ok(topic)) => {
                    cache.topics.insert(Arc::from(name), (Arc::new(topic.clone()), now + METADATA_AGE_MAX))
                }
                _ => cache.topics.remove(name),
            };
        }
        Ok(metadata)
    }

    /// Sends the request to other brokers than `responder` too, and returns the response with the newest leaders. Ignores a broker
    /// that fails.
    async fn newest_metadata(
        &self,
        request: &MetadataRequest,
        responder: &str,
        mut newest: MetadataResponse,
    ) -> MetadataResponse {
        let others: Vec<String> = newest
            .brokers
            .iter()
            .filter_map(|broker| address(&broker.host, broker.port).ok())
            .filter(|other| other.as_str() != responder)
            .take(COMPARED_BROKERS_MAX)
            .collect();
        let mut calls = Vec::new();
        for other in &others {
            calls.push(timeout(COMPARISON_TIMEOUT, self.pool.call(other, request)));
        }
        let responses = join_all(calls).await;
        for (other, response) in others.iter().zip(responses) {
            if let Ok(Ok(response)) = response
                && has_newer_leader(&response, &newest)
            {
                newest = response;
                let mut cache = self.cache.lock();
                cache.preferred = Some(other.clone());
                cache.coordinators.clear();
            }
        }
        newest
    }

    /// Sends the request to the live replicas in `known`. Fails if one of them does not respond, or has a newer leader.
    async fn confirm_leaders(
        &self,
        request: &MetadataRequest,
        known: &MetadataResponse,
    ) -> Result<(), Error> {
        let replicas = live_replicas(known)?;
        for addresses in replicas.chunks(CONCURRENT_CONFIRMATIONS) {
            let mut calls = Vec::new();
            for replica in addresses {
                calls.push(self.pool.call(replica, request));
            }
            let responses = join_all(calls).await;
            for (replica, response) in addresses.iter().zip(responses) {
                match response {
                    Ok(response) if !has_newer_leader(&response, known) => {}
                    Ok(_) => {
                        self.cache.lock().preferred = Some(replica.clone());
                        return Err(Error::rejected(
                            "confirm the leaders",
                            ErrorCode::LEADER_NOT_AVAILABLE,
                            None,
                        ));
                    }
                    Err(error) => {
                        // Another broker may know that this replica is no longer live.
                        self.cache.lock().prefer_another_broker();
                        return Err(error);
                    }
                }
            }
        }
        // A cached coordinator may come from an older view.
        self.cache.lock().coordinators.clear();
        Ok(())
    }

    pub(crate) fn cached_topic(&self, name: &str) -> Option<Arc<Topic>> {
        let cache = self.cache.lock();
        cache
            .topics
            .get(name)
            .filter(|(_, expiry)| *expiry > Instant::now())
            .map(|(topic, _)| Arc::clone(topic))
    }

    /// Makes the next call look the topic up again, at another broker.
    pub(crate) fn forget_topic(&self, name: &str) {
        let mut cache = self.cache.lock();
        cache.topics.remove(name);
        cache.prefer_another_broker();
    }

    pub(crate) fn retry(&self) -> Retry {
        Retry { deadline: Instant::now() + self.config().retry_timeout, backoff: BACKOFF }
    }

    /// Repeats `attempt` while its error is retriable and the time for retries lasts.
    pub(crate) async fn retrying<T, F>(&self, attempt: impl Fn() -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let mut retry = self.retry();
        loop {
            // Boxing keeps the futures of the callers small.
            let error = match Box::pin(attempt()).await {
                Ok(value) => return Ok(value),
                Err(error) => error,
            };
            if !error.is_retriable() || !retry.wait().await {
                return Err(error);
            }
        }
    }

    /// Sends a request once, to a broker of the latest metadata.
    pub(crate) async fn call_broker<C: Call>(&self, broker: i32, request: &C) -> Result<C::Response, Error> {
        let address = self.cache.lock().brokers.get(&broker).map(|broker| broker.address.clone());
        let address =
            address.ok_or_else(|| Error::connection(&broker.to_string(), "it is not a live broker"))?;
        self.pool.call(&address, request).await
    }

    /// Sends a request to one broker after another, until one responds.
    pub(crate) async fn call_any<C: Call>(&self, request: &C) -> Result<C::Response, Error> {
        let (_responder, response) = self.call_candidates(request).await?;
        Ok(response)
    }

    /// Like `call_any`, and also returns the address that responded.
    async fn call_candidates<C: Call>(&self, request: &C) -> Result<(String, C::Response), Error> {
        let mut reported = Error::connection("list", "there is no bootstrap address");
        for address in self.candidates() {
            match self.pool.call(&address, request).await {
                Ok(response) => {
                    self.cache.lock().preferred = Some(address.clone());
                    return Ok((address, response));
                }
                // Another broker would get the same credentials.
                Err(error @ (Error::Authentication { .. } | Error::Token(_))) => return Err(error),
                // An unreachable broker explains less than any other failure.
                Err(error) if reported.is_retriable() => reported = error,
                Err(_) => {}
            }
        }
        Err(reported)
    }

    fn candidates(&self) -> Vec<String> {
        let cache = self.cache.lock();
        let first = cache.rotation % cache.brokers.len().max(1);
        let advertised = cache.brokers.values().cycle().skip(first).take(ADVERTISED_CANDIDATES_MAX);
        let advertised = advertised.map(|broker| &broker.address);
        let mut candidates = Vec::new();
        for address in cache.preferred.iter().chain(advertised).chain(self.config().bootstrap()) {
            if !candidates.contains(address) {
                candidates.push(address.clone());
            }
        }
        candidates
    }

    /// Sends a request once, to the controller. Without one, any broker forwards or rejects the request.
    pub(crate) async fn call_controller<C: Call>(&self, request: &C) -> Result<C::Response, Error> {
        match self.try_metadata(Some(&[])).await?.controller {
            Some(controller) => self.call_broker(controller, request).await,
            None => self.call_any(request).await,
        }
    }

    /// Sends a request once, to a group's coordinator, and returns what `read` makes of the response.
    pub(crate) async fn call_coordinator<C: Call, T>(
        &self,
        group: &str,
        request: &C,
        read: fn(&str, C::Response) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let address = self.coordinator(group).await?;
        let result = self.pool.call(&address, request).await.and_then(|response| read(group, response));
        if result.as_ref().is_err_and(Error::is_retriable) {
            self.cache.lock().coordinators.remove(group);
        }
        result
    }

    async fn coordinator(&self, group: &str) -> Result<String, Error> {
        let cached = self.cache.lock().coordinators.get(group).cloned();
        if let Some((address, expiry)) = cached
            && expiry > Instant::now()
        {
            return Ok(address);
        }
        let request = FindCoordinatorRequest { key: group.to_owned(), ..FindCoordinatorRequest::default() };
        let found = self.call_any(&request).await?;
        check(format!("find the coordinator of the group {group}"), found.error_code, None)?;
        let address = address(&found.host, found.port)?;
        let mut cache = self.cache.lock();
        if cache.coordinators.len() >= COORDINATORS_MAX {
            cache.coordinators.clear();
        }
        cache.coordinators.insert(group.to_owned(), (address.clone(), Instant::now() + METADATA_AGE_MAX));
        Ok(address)
    }
}
