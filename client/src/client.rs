//! [`Client`], the library's entry point. It owns all tasks and connections, which end on `close` or when the last
//! handle is dropped.

use crate::{
    Addresses, Admin, BrokerChannel, ConnectError, ConsumerBuilder, ProducerBuilder, SecureClientBuilder,
    Security, clock,
    config::{REQUEST_TIMEOUT_DEFAULT, SILENCE_TIMEOUT_MIN, Timeouts},
    connection::{CallError, Connections, call, check_address, cluster_client},
    hedge::{HEDGE_DELAY, first_success},
    response::Answer,
    responsiveness::Responsiveness,
    retry::Backoff,
    routing::{self, RouteError, Routing, TopicRoute},
};
use cairn_proto::{
    identity::OTHER_CLUSTER,
    v1::{ErrorCode, StatusRequest},
};
use std::{sync::Arc, time::Duration};
use tokio::{runtime, task::JoinHandle};
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use tonic::{Response, Status};

/// A connection to a cluster.
///
/// Cloning is cheap. Clones share the connection, as do the producers, consumers and admin handles created from them.
/// The connection closes when the last of these is dropped.
#[derive(Clone, Debug)]
pub struct Client {
    handle: Arc<Handle>,
}

/// Shared by all public handles; dropping it stops the tasks. No task holds it, except that a group member's task holds
/// it briefly to leave the group.
#[derive(Debug)]
pub(crate) struct Handle {
    pub(crate) core: Arc<Core>,
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.core.stop.cancel();
        self.core.tasks.close();
        self.core.connections.clear();
    }
}

/// State shared by the client's tasks.
#[derive(Debug)]
pub(crate) struct Core {
    pub(crate) options: ClientOptions,
    pub(crate) connections: Connections,
    pub(crate) responsiveness: Responsiveness,
    pub(crate) routing: Routing,
    tasks: TaskTracker,
    /// The runtime in which the client was created. A caller may be in another, shorter-lived runtime.
    runtime: runtime::Handle,
    /// Cancelled when the client is closed or the last handle is dropped.
    pub(crate) stop: CancellationToken,
}

/// The client's configuration.
#[derive(Clone, Debug)]
pub(crate) struct ClientOptions {
    pub(crate) addresses: Vec<String>,
    pub(crate) request_timeout: Duration,
}

impl Core {
    /// Spawns a task that the client owns.
    pub(crate) fn spawn<T: Send + 'static>(
        &self,
        task: impl Future<Output = T> + Send + 'static,
    ) -> JoinHandle<T> {
        self.tasks.spawn_on(task, &self.runtime)
    }

    /// Returns the addresses to try, in order: the last one that responded, the bootstrap addresses, and the addresses from
    /// the cluster metadata. Those that have stalled follow, and those of brokers reported as down come last.
    pub(crate) fn addresses(&self) -> Vec<String> {
        let table = self.routing.table();
        let preferred = self.responsiveness.last_responsive();
        let discovered = table.addresses().map(|address| address.to_string());
        let mut addresses: Vec<String> = Vec::new();
        for address in preferred.iter().chain(&self.options.addresses).cloned().chain(discovered) {
            if !addresses.contains(&address) {
                addresses.push(address);
            }
        }
        addresses.sort_by_cached_key(|address| {
            (
                Some(address) != preferred.as_ref(),
                table.is_down(address),
                self.responsiveness.stalled_at(address),
            )
        });
        addresses
    }

    /// Moves to a cluster that has replaced the known one, and returns whether it did. `failures` holds the errors of a request
    /// that failed at every address. At least half of the bootstrap addresses must lead to another cluster, so that one stale
    /// name during an outage does not move the client.
    pub(crate) async fn rebootstrap(&self, failures: &[String]) -> bool {
        let bootstrap = &self.options.addresses;
        let is_foreign = |address: &&String| failures.contains(&format!("{address}: {OTHER_CLUSTER}"));
        let foreign: Vec<&String> = bootstrap.iter().filter(is_foreign).collect();
        let Some(address) = foreign.first().filter(|_| 2 * foreign.len() >= bootstrap.len()) else {
            return false;
        };
        let Ok(mut client) = self.connections.unchecked_channel(address).map(cluster_client) else {
            return false;
        };
        let status = Box::pin(client.status(StatusRequest {}));
        let Ok(status) = call(address, self.options.request_timeout, status).await else { return false };
        tracing::warn!(
            "the bootstrap addresses lead to another cluster, continuing with {}",
            status.cluster_id
        );
        self.connections.expect_cluster(&status.cluster_id);
        true
    }

    /// Returns a topic's route.
    pub(crate) async fn route(&self, topic: &str) -> Result<Arc<TopicRoute>, RouteError> {
        self.route_to(topic, None).await
    }

    /// Returns a topic's route, refreshed if necessary so that it includes partition `wanted` if that exists.
    pub(crate) async fn route_to(
        &self,
        topic: &str,
        wanted: Option<u32>,
    ) -> Result<Arc<TopicRoute>, RouteError> {
        tokio::select! {
            () = self.stop.cancelled() => Err(RouteError::Closed),
            route = self.routing.topic(topic, wanted, self.options.request_timeout) => route,
        }
    }

    /// Sends a request to any broker, moving to the next one if a broker is unreachable. If `idempotent` is set, also
    /// tries the next one when a broker responds slowly or not at all.
    pub(crate) async fn request_any<T, F>(
        &self,
        idempotent: bool,
        mut request: impl FnMut(BrokerChannel) -> F,
    ) -> Result<T, CallError>
    where
        T: Answer,
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let mut may_rebootstrap = true;
        loop {
            let failures = match self.try_addresses(idempotent, &mut request).await {
                Ok(result) => return result,
                Err(failures) => failures,
            };
            if !(std::mem::take(&mut may_rebootstrap) && self.rebootstrap(&failures).await) {
                return Err(CallError::NotSent(format!("no broker reachable: {}", failures.join("; "))));
            }
        }
    }

    /// Tries each address at most once. Fails with all their errors.
    async fn try_addresses<T, F>(
        &self,
        idempotent: bool,
        mut request: impl FnMut(BrokerChannel) -> F,
    ) -> Result<Result<T, CallError>, Vec<String>>
    where
        T: Answer,
        F: Future<Output = Result<Response<T>, Status>>,
    {
        // Any response, even a rejection, ends the search. A failed attempt moves on to the next broker.
        let attempts = self.addresses().into_iter().map(|address: String| {
            let prepared = self.connections.channel(&address).map(&mut request);
            async move {
                match self.request_at(&address, prepared).await {
                    // The broker is shutting down and did not execute the request.
                    Ok(response) if response.error().0 == ErrorCode::ShuttingDown => {
                        Err(format!("{address}: {}", response.error().1))
                    }
                    Err(CallError::NotSent(reason)) => Err(reason),
                    Err(CallError::OutcomeUnknown(reason)) if idempotent => Err(reason),
                    result => Ok(result),
                }
            }
        });
        let hedge_delay = if idempotent { HEDGE_DELAY } else { Duration::MAX };
        first_success(attempts, hedge_delay).await
    }

    /// Sends a request to one broker and records whether it responded.
    async fn request_at<T, F>(&self, address: &str, prepared: Result<F, ConnectError>) -> Result<T, CallError>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let request = prepared.map_err(|error| CallError::NotSent(error.to_string()))?;
        let attempt = self.responsiveness.attempt(address);
        let response = call(address, self.options.request_timeout, request).await;
        attempt.finish(!matches!(response, Err(CallError::NotSent(_) | CallError::OutcomeUnknown(_))));
        response
    }
}

/// Configures and connects a [`Client`].
///
/// ```no_run
/// # async fn example() -> Result<(), cairn_client::Error> {
/// let builder = cairn_client::Client::builder("a.example:9095,b.example:9095").client_id("billing");
/// let client = builder.wait_for_broker(std::time::Duration::from_secs(30)).build().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
#[must_use = "a builder does nothing until `build` is called"]
pub struct ClientBuilder {
    addresses: Addresses,
    client_id: String,
    request_timeout: Duration,
    timeouts: Timeouts,
    wait: Duration,
    security: Security,
}

// The first release's builder had these traits. The builder only stores the callbacks in `security`, so a panic cannot leave it
// inconsistent.
impl std::panic::UnwindSafe for ClientBuilder {}
impl std::panic::RefUnwindSafe for ClientBuilder {}

impl Client {
    /// Connects to the first of these addresses that responds.
    ///
    /// The client's tasks run in the current Tokio runtime, and the client stops when that runtime shuts down.
    ///
    /// # Errors
    /// Fails if the list is empty, an address is invalid, or no broker responds.
    pub async fn connect(addresses: impl Into<Addresses>) -> Result<Self, ConnectError> {
        Self::builder(addresses).build().await
    }

    /// Returns a builder, for setting options before connecting.
    pub fn builder(addresses: impl Into<Addresses>) -> ClientBuilder {
        ClientBuilder {
            addresses: addresses.into(),
            client_id: concat!("cairn-client/", env!("CARGO_PKG_VERSION")).to_owned(),
            request_timeout: REQUEST_TIMEOUT_DEFAULT,
            timeouts: Timeouts::default(),
            wait: Duration::ZERO,
            security: Security::default(),
        }
    }

    /// Returns a builder for a producer.
    pub fn producer(&self) -> ProducerBuilder {
        ProducerBuilder::new(Arc::clone(&self.handle))
    }

    /// Prepares a write that succeeds only if its first record gets the offset `expected_offset`. The records must have the same
    /// topic, and the same [`partition`](crate::Record::partition) unless the topic has only one.
    pub fn append_at(
        &self,
        expected_offset: i64,
        records: impl IntoIterator<Item = crate::Record>,
    ) -> crate::Append {
        crate::Append::new(Arc::clone(&self.handle), expected_offset, records.into_iter().collect())
    }

    /// Returns a builder for a consumer.
    pub fn consumer(&self) -> ConsumerBuilder {
        ConsumerBuilder::new(Arc::clone(&self.handle))
    }

    /// Returns a builder for a member of the queue `group`.
    pub fn queue(&self, group: impl Into<String>) -> crate::QueueConsumerBuilder {
        crate::QueueConsumerBuilder::new(Arc::clone(&self.handle), group.into())
    }

    /// Returns a handle for managing topics, groups and the cluster.
    #[must_use]
    pub fn admin(&self) -> Admin {
        Admin::new(Arc::clone(&self.handle))
    }

    /// Returns a handle for the schema registry.
    #[must_use]
    pub fn schemas(&self) -> crate::SchemaRegistry {
        crate::SchemaRegistry::new(self.admin())
    }

    /// Stops all tasks and connections of this client and waits for them to end.
    ///
    /// Close producers first: their pending records otherwise fail with
    /// [`OutcomeUnknown`](crate::ProduceError::OutcomeUnknown) or [`Closed`](crate::ProduceError::Closed).
    pub async fn close(&self) {
        let core = &self.handle.core;
        core.stop.cancel();
        core.tasks.close();
        core.tasks.wait().await;
        core.connections.clear();
    }
}

impl ClientBuilder {
    /// Sets the name that identifies this client in the brokers' logs.
    pub fn client_id(mut self, client_id: impl Into<String>) -> Self {
        self.client_id = client_id.into();
        self
    }

    /// Sets the timeout of one unary call. Default 30 s.
    pub fn request_timeout(mut self, timeout: Duration) -> Self {
        self.request_timeout = timeout;
        self
    }

    /// Sets how long a TCP handshake may take. Default 3 s.
    pub fn connect_timeout(mut self, timeout: Duration) -> Self {
        self.timeouts.connect = timeout;
        self
    }

    /// Sets how long a connection may deliver no bytes before the client closes it and reconnects. Default 2.5 s, at least 0.5 s.
    ///
    /// The client sends a ping after half of this time. A slow connection stays open as long as bytes arrive. If the TCP handshake
    /// shows a long round trip, the client waits for twelve round trips instead, up to 30 s. A higher value tolerates longer stalls
    /// of the link, and delays failover from a broker that vanishes without closing its connections.
    pub fn silence_timeout(mut self, timeout: Duration) -> Self {
        self.timeouts.silence = timeout.clamp(SILENCE_TIMEOUT_MIN, clock::FOREVER);
        self
    }

    /// Sets how long `build` retries while no broker responds. By default it tries each address once.
    pub fn wait_for_broker(mut self, wait: Duration) -> Self {
        self.wait = wait;
        self
    }

    /// Sets TLS and credentials. Call it after the other options.
    pub fn security(self, security: Security) -> SecureClientBuilder {
        SecureClientBuilder(Self { security, ..self })
    }

    /// Returns a connector for each bootstrap address.
    #[cfg(feature = "tls")]
    pub(crate) fn connectors(&self) -> Vec<crate::socket::Connector> {
        let connector =
            |address: &String| crate::socket::Connector::new(address, self.timeouts, self.security.clone());
        self.addresses.0.iter().map(connector).collect()
    }

    /// Connects to the first address that responds.
    ///
    /// # Errors
    /// Fails if there is no address, an address is invalid, or no broker responds.
    pub async fn build(self) -> Result<Client, ConnectError> {
        let addresses = self.addresses.0;
        if addresses.is_empty() {
            return Err(ConnectError::NoAddress);
        }
        addresses.iter().try_for_each(|address| check_address(address))?;
        let runtime = runtime::Handle::current();
        let core = Arc::new(Core {
            options: ClientOptions { addresses, request_timeout: self.request_timeout },
            connections: Connections::new(self.client_id, self.timeouts, self.security, runtime.clone()),
            responsiveness: Responsiveness::default(),
            routing: Routing::new(),
            tasks: TaskTracker::new(),
            runtime,
            stop: CancellationToken::new(),
        });
        let handle = Arc::new(Handle { core: Arc::clone(&core) });
        let deadline = clock::after(self.wait);
        let mut backoff = Backoff::connecting();
        // Without `wait_for_broker`, accept a broker that is waiting for the quorum and serves only status requests.
        let must_serve = !self.wait.is_zero();
        let connections = &core.connections;
        let probe = |channel| async move {
            let response = cluster_client(channel).status(StatusRequest {}).await?;
            if must_serve && response.get_ref().is_waiting {
                return Err(Status::resource_exhausted(
                    "the broker is waiting for the metadata quorum or for a restore",
                ));
            }
            connections.expect_cluster(&response.get_ref().cluster_id);
            Ok(response)
        };
        while let Err(error) = core.request_any(true, probe).await {
            let wait = backoff.wait(rand::random());
            if matches!(error, CallError::Rejected(_)) || clock::now() + wait >= deadline {
                let attempts = error.reason();
                let attempts = attempts.strip_prefix("no broker reachable: ").unwrap_or(attempts).to_owned();
                return Err(ConnectError::Unreachable { attempts });
            }
            tokio::time::sleep(wait).await;
        }
        core.spawn(routing::run(Arc::clone(&core)));
        Ok(Client { handle })
    }
}
