//! The handle from which everything begins. It owns every task and every connection: none outlives `close` or the
//! last handle.

use crate::{
    Addresses, Admin, ConnectError, ConsumerBuilder, ProducerBuilder,
    answer::Answer,
    clock,
    config::{REQUEST_TIMEOUT_DEFAULT, SILENCE_TIMEOUT_MIN, Timeouts},
    connection::{CallError, Connections, call, check_address, cluster_client},
    hedge::{PATIENCE, first_answer},
    retry::Backoff,
    routing::{self, RouteError, Routing, TopicRoute},
};
use cairn_proto::v1::{ErrorCode, StatusRequest};
use std::{sync::Arc, time::Duration};
use tokio::{runtime, task::JoinHandle};
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use tonic::{Response, Status, transport::Channel};

/// A connection to a cluster. Cheap to clone; clones share it, and so do the producers, consumers and administrations
/// made from it. The last of them ends it.
#[derive(Clone, Debug)]
pub struct Client {
    handle: Arc<Handle>,
}

/// What all handles share: its end is the tasks' end. No task holds it, but for a moment that of a group's member, to leave the
/// group.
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

/// What the tasks share.
#[derive(Debug)]
pub(crate) struct Core {
    pub(crate) options: ClientOptions,
    pub(crate) connections: Connections,
    pub(crate) routing: Routing,
    tasks: TaskTracker,
    /// The one that the client was made in: whoever calls may be in another one, which ends sooner.
    runtime: runtime::Handle,
    /// Cancelled when the client is closed or the last handle is dropped.
    pub(crate) stop: CancellationToken,
}

/// What was chosen for a client.
#[derive(Clone, Debug)]
pub(crate) struct ClientOptions {
    pub(crate) addresses: Vec<String>,
    pub(crate) request_timeout: Duration,
}

impl Core {
    /// Runs a task of this client.
    pub(crate) fn spawn<T: Send + 'static>(
        &self,
        task: impl Future<Output = T> + Send + 'static,
    ) -> JoinHandle<T> {
        self.tasks.spawn_on(task, &self.runtime)
    }

    /// Addresses to ask: who answered last, those given, those that the cluster told; last of all brokers that are said to be
    /// gone.
    pub(crate) fn addresses(&self) -> Vec<String> {
        let table = self.routing.table();
        let given = self.options.addresses.iter().filter(|address| !table.is_gone(address)).cloned();
        let told = table.addresses().map(|address| address.to_string());
        let mut addresses: Vec<String> = Vec::new();
        for address in self.connections.answering().into_iter().chain(given).chain(told) {
            if !addresses.contains(&address) {
                addresses.push(address);
            }
        }
        let gone = self.options.addresses.iter().filter(|address| table.is_gone(address));
        addresses.extend(gone.cloned());
        addresses
    }

    /// A topic's partitions.
    pub(crate) async fn route(&self, topic: &str) -> Result<Arc<TopicRoute>, RouteError> {
        self.route_to(topic, None).await
    }

    /// A topic's partitions, among them the one that is wanted, if there is one by now.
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

    /// Asks any broker: the next one where one cannot be reached, and with `repeatable` also where one does not answer, or
    /// not soon.
    pub(crate) async fn ask_any<T, F>(
        &self,
        repeatable: bool,
        mut request: impl FnMut(Channel) -> F,
    ) -> Result<T, CallError>
    where
        T: Answer,
        F: Future<Output = Result<Response<T>, Status>>,
    {
        // What decides is an answer, be it a refusal; what fails leads to the next broker.
        let attempts = self.addresses().into_iter().map(|address: String| {
            let asked = self.connections.channel(&address).map(&mut request);
            async move {
                match self.ask(&address, asked).await {
                    // It takes its leave, and has done nothing.
                    Ok(answer) if answer.error().0 == ErrorCode::ShuttingDown => {
                        Err(format!("{address}: {}", answer.error().1))
                    }
                    Err(CallError::NotSent(reason)) => Err(reason),
                    Err(CallError::Lost(reason)) if repeatable => Err(reason),
                    decided => Ok(decided),
                }
            }
        });
        let patience = if repeatable { PATIENCE } else { Duration::MAX };
        let unreachable = |failures: Vec<String>| format!("no broker reachable: {}", failures.join("; "));
        let answer = first_answer(attempts, patience).await;
        answer.unwrap_or_else(|failures| Err(CallError::NotSent(unreachable(failures))))
    }

    /// Asks one broker, and notes whether it answers.
    async fn ask<T, F>(&self, address: &str, asked: Result<F, ConnectError>) -> Result<T, CallError>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let request = asked.map_err(|error| CallError::NotSent(error.to_string()))?;
        let answer = call(address, self.options.request_timeout, request).await;
        self.connections.note(address, !matches!(answer, Err(CallError::NotSent(_) | CallError::Lost(_))));
        answer
    }
}

/// Options of a [`Client`].
#[derive(Clone, Debug)]
#[must_use = "nothing happens before build"]
pub struct ClientBuilder {
    addresses: Addresses,
    client_id: String,
    request_timeout: Duration,
    timeouts: Timeouts,
    wait: Duration,
}

impl Client {
    /// Connects to the first of these addresses that answers. The client belongs to the Tokio runtime in which this is called, and
    /// ends with it.
    ///
    /// # Errors
    /// None of them does.
    pub async fn connect(addresses: impl Into<Addresses>) -> Result<Self, ConnectError> {
        Self::builder(addresses).build().await
    }

    /// To choose more than addresses.
    pub fn builder(addresses: impl Into<Addresses>) -> ClientBuilder {
        ClientBuilder {
            addresses: addresses.into(),
            client_id: concat!("cairn-client/", env!("CARGO_PKG_VERSION")).to_owned(),
            request_timeout: REQUEST_TIMEOUT_DEFAULT,
            timeouts: Timeouts::default(),
            wait: Duration::ZERO,
        }
    }

    /// A producer's options.
    pub fn producer(&self) -> ProducerBuilder {
        ProducerBuilder::new(Arc::clone(&self.handle))
    }

    /// A consumer's options.
    pub fn consumer(&self) -> ConsumerBuilder {
        ConsumerBuilder::new(Arc::clone(&self.handle))
    }

    /// Topics, offsets and the cluster's state.
    #[must_use]
    pub fn admin(&self) -> Admin {
        Admin::new(Arc::clone(&self.handle))
    }

    /// Ends every task and connection of this client and waits for them. Its producers answer what is pending as
    /// [`OutcomeUnknown`](crate::ProduceError::OutcomeUnknown) or [`Closed`](crate::ProduceError::Closed): close
    /// them first.
    pub async fn close(&self) {
        let core = &self.handle.core;
        core.stop.cancel();
        core.tasks.close();
        core.tasks.wait().await;
        core.connections.clear();
    }
}

impl ClientBuilder {
    /// What the broker's logs call this client.
    pub fn client_id(mut self, client_id: impl Into<String>) -> Self {
        self.client_id = client_id.into();
        self
    }

    /// How long one unary call may take. Default 30 s.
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
        self.timeouts.silence = timeout.clamp(SILENCE_TIMEOUT_MIN, clock::FOR_EVER);
        self
    }

    /// How long `build` goes on trying while no broker answers. Default: one round through the addresses.
    pub fn wait_for_broker(mut self, wait: Duration) -> Self {
        self.wait = wait;
        self
    }

    /// Connects to the first address that answers.
    ///
    /// # Errors
    /// None of them does.
    pub async fn build(self) -> Result<Client, ConnectError> {
        let addresses = self.addresses.0;
        if addresses.is_empty() {
            return Err(ConnectError::NoAddress);
        }
        addresses.iter().try_for_each(|address| check_address(address))?;
        let runtime = runtime::Handle::current();
        let core = Arc::new(Core {
            options: ClientOptions { addresses, request_timeout: self.request_timeout },
            connections: Connections::new(self.client_id, self.timeouts, runtime.clone()),
            routing: Routing::new(),
            tasks: TaskTracker::new(),
            runtime,
            stop: CancellationToken::new(),
        });
        let handle = Arc::new(Handle { core: Arc::clone(&core) });
        let give_up = clock::after(self.wait);
        let mut backoff = Backoff::connecting();
        // Who does not wait is content with a broker that can only say what it waits for.
        let must_serve = !self.wait.is_zero();
        let ask = |channel| async move {
            let answer = cluster_client(channel).status(StatusRequest {}).await?;
            if must_serve && answer.get_ref().is_waiting {
                return Err(Status::resource_exhausted("the broker waits for the metadata quorum"));
            }
            Ok(answer)
        };
        while let Err(error) = core.ask_any(true, ask).await {
            let wait = backoff.wait(rand::random());
            if matches!(error, CallError::TurnedAway(_)) || clock::now() + wait >= give_up {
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
