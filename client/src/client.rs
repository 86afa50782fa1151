//! [`Client`], the library's entry point. It owns all tasks and connections, which end on `close` or when the last
//! handle is dropped.

use crate::{
    Addresses, Admin, ConnectError, ConsumerBuilder, ProducerBuilder, Security,
    client_core::{ClientOptions, Core, Handle, NONE_REACHABLE},
    clock,
    config::{REQUEST_TIMEOUT_DEFAULT, SILENCE_TIMEOUT_MIN, Timeouts},
    connection::{CallError, Connections, SOFTWARE, check_address, cluster_client},
    error::{TLS_FAILED, UnreachableCause},
    responsiveness::Responsiveness,
    retry::CONNECT_BACKOFF,
    routing::{self, Routing},
};
use cairn_proto::v1::{ErrorCode, StatusRequest};
use futures_util::TryFutureExt as _;
use parking_lot::Mutex;
use std::{
    sync::{Arc, atomic::AtomicBool},
    time::Duration,
};
use tokio::runtime;
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use tonic::{Code, Status};

/// A connection to a cluster.
///
/// Cloning is cheap. Clones share the connection, as do the producers, consumers and admin handles created from them.
/// The connection closes when the last of these is dropped.
#[derive(Clone, Debug)]
pub struct Client {
    handle: Arc<Handle>,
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
    software: String,
    request_timeout: Duration,
    timeouts: Timeouts,
    wait: Duration,
    security: Security,
}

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
            client_id: SOFTWARE.to_owned(),
            software: SOFTWARE.to_owned(),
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

    /// Returns a handle for the topics of the link `name`, which follows the rules for topic names.
    #[must_use]
    pub fn link(&self, name: impl Into<String>) -> crate::link::Link {
        crate::link::Link::new(Arc::clone(&self.handle), name.into())
    }

    /// Reads the batches of several partitions as they are stored, with the isolation `read_committed`. Returns one entry for each
    /// of `fetches`, in their order. An entry is `None` if other partitions have used up `bytes_max`; each call prefers others.
    ///
    /// The leaders share `bytes_max` equally, and each may exceed its share by one batch. If no partition has a batch, the call
    /// waits up to `wait` for one. It does not retry, takes as long as its slowest leader, and is safe to cancel.
    pub async fn fetch_batches(
        &self,
        fetches: &[crate::link::Fetch],
        bytes_max: usize,
        wait: Duration,
    ) -> Vec<Option<Result<crate::link::Fetched, crate::link::PartitionError>>> {
        crate::link::fetch::fetch(&self.handle.core, fetches, bytes_max, wait).await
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
    /// Sets the name that identifies this client in quotas, in the list of clients and in the brokers' logs.
    pub fn client_id(mut self, client_id: impl Into<String>) -> Self {
        self.client_id = client_id.into();
        self
    }

    /// Sets the library that the list of clients and the brokers' metrics show, for a program or framework that wraps this crate.
    /// The default is `cairn-client` with its version. Use only letters, digits and `.-_+`.
    pub fn software(mut self, name: &str, version: &str) -> Self {
        self.software = format!("{name}/{version}");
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

    /// Sets TLS and credentials. By default the client uses neither.
    pub fn security(mut self, security: Security) -> Self {
        self.security = security;
        self
    }

    /// Connects to the first address that responds, and logs in.
    ///
    /// # Errors
    /// Fails if there is no address, an address is invalid, no broker responds, or the TLS handshake or the login fails.
    pub async fn build(self) -> Result<Client, ConnectError> {
        let result = self.connect().await;
        #[cfg(feature = "tls")]
        if let Err(ConnectError::Unreachable { attempts, .. }) = &result {
            for address in &self.addresses.0 {
                let connector = crate::socket::Connector::new(address, self.timeouts, self.security.clone());
                // Boxed, because a TLS stream would enlarge the future of every caller.
                if let Some(reason) = Box::pin(connector.certificate_rejection(attempts)).await {
                    return Err(ConnectError::Tls(reason));
                }
            }
        }
        result
    }

    async fn connect(&self) -> Result<Client, ConnectError> {
        let addresses = self.addresses.0.clone();
        if addresses.is_empty() {
            return Err(ConnectError::NoAddress);
        }
        addresses.iter().try_for_each(|address| check_address(address))?;
        let runtime = runtime::Handle::current();
        let core = Arc::new(Core {
            options: ClientOptions { addresses, request_timeout: self.request_timeout },
            connections: Connections::new(
                self.client_id.clone(),
                self.timeouts,
                self.security.clone(),
                runtime.clone(),
            )
            .with_software(self.software.clone())
            .with_bootstrap(self.addresses.0.clone()),
            responsiveness: Responsiveness::default(),
            routing: Routing::new(),
            has_one_broker: AtomicBool::new(false),
            aborts: Arc::default(),
            tasks: TaskTracker::new(),
            runtime,
            stop: CancellationToken::new(),
        });
        let handle = Arc::new(Handle { core: Arc::clone(&core) });
        let deadline = clock::after(self.wait);
        let mut backoff = CONNECT_BACKOFF;
        // Without `wait_for_broker`, accept a broker that is waiting for the quorum and serves only status requests.
        let must_serve = !self.wait.is_zero();
        let shared = &*core;
        let probe = |channel| async move {
            let response = match cluster_client(channel).status(StatusRequest {}).await {
                Err(status) if status.code() == Code::Unimplemented => {
                    return Err(Status::unimplemented("this port does not serve clients"));
                }
                response => response?,
            };
            if must_serve && response.get_ref().is_waiting {
                return Err(Status::resource_exhausted(
                    "the broker is waiting for the metadata quorum or for a restore",
                ));
            }
            shared.connections.expect_cluster(&response.get_ref().cluster_id);
            shared.observe_brokers(response.get_ref().brokers.len());
            Ok(response)
        };
        let cause = &Mutex::new(UnreachableCause::NoResponse);
        let probe = |channel| {
            probe(channel).inspect_err(move |status| {
                let mut cause = cause.lock();
                *cause = unreachable_cause(status).max(*cause);
            })
        };
        while let Err(error) = core.request_any(true, probe).await {
            let cause = std::mem::replace(&mut *cause.lock(), UnreachableCause::NoResponse);
            let wait = backoff.next_jittered(rand::random());
            if matches!(error, CallError::Rejected(..)) || clock::now() + wait >= deadline {
                return Err(connect_error(&error, cause));
            }
            tokio::time::sleep(wait).await;
        }
        core.spawn(routing::run(Arc::clone(&core)));
        Ok(Client { handle })
    }
}

fn connect_error(error: &CallError, cause: UnreachableCause) -> ConnectError {
    let attempts = error.reason();
    let attempts = attempts.strip_prefix(NONE_REACHABLE).unwrap_or(attempts).to_owned();
    match error {
        CallError::Rejected(ErrorCode::Unauthenticated, _) => ConnectError::Authentication(attempts),
        _ if attempts.contains(TLS_FAILED) => ConnectError::Tls(attempts),
        _ => ConnectError::Unreachable { attempts, cause },
    }
}

fn unreachable_cause(status: &Status) -> UnreachableCause {
    match status.code() {
        // A GOAWAY frame that rejects the connection has this code too.
        Code::ResourceExhausted => UnreachableCause::Busy,
        Code::Unimplemented => UnreachableCause::NoClientService,
        _ => UnreachableCause::NoResponse,
    }
}
