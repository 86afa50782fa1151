//! The state that a client's handles and tasks share, and requests that any broker may serve.

use crate::{
    BrokerChannel, ConnectError,
    aborts::ClientAborts,
    connection::{CallError, Connections, call, cluster_client},
    hedge::{HEDGE_DELAY, first_success},
    response::Answer,
    responsiveness::Responsiveness,
    routing::{RouteError, Routing, TopicRoute},
};
use cairn_proto::v1::{ErrorCode, FailureCause, StatusRequest};
use futures_util::TryFutureExt as _;
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::{runtime, task::JoinHandle};
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use tonic::{Response, Status};

/// Starts the reason of a request that failed at every address.
pub(crate) const NONE_REACHABLE: &str = "no broker reachable: ";

/// Why a request failed at one address.
pub(crate) struct AddressFailure {
    pub(crate) address: String,
    pub(crate) cause: FailureCause,
    /// Names the address too.
    pub(crate) reason: String,
}

/// Lists the reasons of a request that failed at every address.
pub(crate) fn join_reasons(failures: Vec<AddressFailure>) -> String {
    failures.into_iter().map(|failure| failure.reason).collect::<Vec<_>>().join("; ")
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
    /// The latest status or routing update listed exactly one broker.
    pub(crate) has_one_broker: AtomicBool,
    /// The aborts of its transactional producers.
    pub(crate) aborts: Arc<ClientAborts>,
    pub(crate) tasks: TaskTracker,
    /// The runtime in which the client was created. A caller may be in another, shorter-lived runtime.
    pub(crate) runtime: runtime::Handle,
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

    /// Records how many brokers a response listed.
    pub(crate) fn observe_brokers(&self, count: usize) {
        self.has_one_broker.store(count == 1, Ordering::Relaxed);
    }

    /// Returns the address at which to reach a broker that a response has just named. Every address that responds leads to a
    /// cluster's only broker, so the client keeps using it. [`RoutingTable::address`](crate::routing::RoutingTable::address)
    /// applies the same rule to partition leaders.
    pub(crate) fn broker_address(&self, advertised: &str) -> String {
        let working =
            self.has_one_broker.load(Ordering::Relaxed).then(|| self.addresses().into_iter().next());
        working.flatten().unwrap_or_else(|| advertised.to_owned())
    }

    /// Moves to a cluster that has replaced the known one, and returns whether it did. `failures` holds the errors of a request
    /// that failed at every address. At least half of the bootstrap addresses must lead to another cluster, so that one stale
    /// name during an outage does not move the client.
    pub(crate) async fn rebootstrap(&self, failures: &[AddressFailure]) -> bool {
        let bootstrap = &self.options.addresses;
        let is_foreign = |address: &&String| {
            failures
                .iter()
                .any(|failure| failure.address == **address && failure.cause == FailureCause::OtherCluster)
        };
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
        self.observe_brokers(status.brokers.len());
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
                return Err(CallError::NotSent(format!("{NONE_REACHABLE}{}", join_reasons(failures))));
            }
        }
    }

    /// Tries each address at most once. Fails with all their errors.
    async fn try_addresses<T, F>(
        &self,
        idempotent: bool,
        mut request: impl FnMut(BrokerChannel) -> F,
    ) -> Result<Result<T, CallError>, Vec<AddressFailure>>
    where
        T: Answer,
        F: Future<Output = Result<Response<T>, Status>>,
    {
        // Any response, even a rejection, ends the search. A failed attempt moves on to the next broker.
        let attempts = self.addresses().into_iter().map(|address: String| {
            let prepared = self.connections.channel(&address).map(&mut request);
            async move {
                let mut cause = FailureCause::Unspecified;
                let prepared =
                    prepared.map(|call| call.inspect_err(|status| cause = FailureCause::of(status)));
                let reason = match self.request_at(&address, prepared).await {
                    // The broker is shutting down and did not execute the request.
                    Ok(response) if response.error().0 == ErrorCode::ShuttingDown => {
                        format!("{address}: {}", response.error().1)
                    }
                    Err(CallError::NotSent(reason)) => reason,
                    Err(CallError::OutcomeUnknown(reason)) if idempotent => reason,
                    result => return Ok(result),
                };
                Err(AddressFailure { address, cause, reason })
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
