//! Typed calls with the permissions of one request's sender: to this broker, to another one, to all, or to a coordinator.

use crate::{
    Backend, Call, Need, Shared,
    methods::{DESCRIBE_QUORUM, DESCRIBE_TOPIC, FIND_GROUP, LIST_SCHEMA_VERSIONS, Method},
    problem::{Problem, Result},
};
use axum::{
    extract::FromRequestParts,
    http::{StatusCode, request::Parts},
};
use cairn_access::{Operation, ResourceType};
use cairn_proto::{
    schemas::SchemaResponse,
    v1::{self, ErrorCode},
    v2::{self, list_schema_versions_request::Filter},
};
use futures_util::future::join_all;
use prost::Message;
use serde::Serialize;
use std::{sync::Arc, time::Duration};
use tokio::time::{sleep, timeout};
use tonic::Status;
use utoipa::ToSchema;

/// How long a request that gathers results from several brokers waits for each.
pub(crate) const GATHER_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a call follows a change of its leader or coordinator.
pub(crate) const FAILOVER_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// An operation on the resource with this type and name.
pub(crate) type Requirement = (Operation, ResourceType, String);

/// The authenticated sender of a request. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Caller {
    pub(crate) backend: Arc<dyn Backend>,
    pub(crate) shared: Arc<Shared>,
}

/// A broker whose part of a result is missing.
#[derive(Clone, Debug, Serialize, ToSchema)]
pub(crate) struct MissingBroker {
    pub(crate) broker: u32,
    pub(crate) reason: String,
    #[serde(skip)]
    pub(crate) cause: Absence,
}

/// Why a broker's part of a result is missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Absence {
    /// The broker is fenced, or did not respond.
    Silent,
    /// The broker runs, and reported an error. The cause is often another broker.
    Failed,
}

/// The responses of several brokers.
pub(crate) struct Gathered<R> {
    pub(crate) responses: Vec<(u32, R)>,
    pub(crate) missing: Vec<MissingBroker>,
}

impl<S: Sync> FromRequestParts<S> for Caller {
    type Rejection = StatusCode;

    async fn from_request_parts(parts: &mut Parts, _state: &S) -> Result<Self, StatusCode> {
        parts.extensions.get().cloned().ok_or(StatusCode::UNAUTHORIZED)
    }
}

impl Caller {
    pub(crate) fn new(backend: Arc<dyn Backend>, shared: Arc<Shared>) -> Self {
        Self { backend, shared }
    }

    /// Whether a page should offer something that needs this permission.
    pub(crate) fn may(&self, need: Need<'_>) -> bool {
        self.backend.allows(need)
    }

    /// Whether the caller may see the brokers, the events and the findings.
    pub(crate) fn may_describe_cluster(&self) -> bool {
        self.may(Need::cluster(Operation::Describe))
    }

    /// Like [`Self::may`], for each of several permissions.
    pub(crate) fn may_all(&self, needs: &[Requirement]) -> bool {
        needs.iter().all(|(operation, kind, name)| self.may(Need::Resource(*operation, *kind, name)))
    }

    /// Fails at the first permission that the caller lacks, before an action has had any effect.
    pub(crate) fn authorize_all(&self, needs: &[Requirement]) -> Result<()> {
        for (operation, kind, name) in needs {
            self.backend.authorize(*operation, *kind, name)?;
        }
        Ok(())
    }

    /// Calls the hosting broker.
    pub(crate) async fn call<Q: Message, R: Message + Default>(
        &self,
        method: &Method<Q, R>,
        request: Q,
    ) -> Result<R> {
        self.call_with(None, self.shared.site.request_timeout, method, request).await
    }

    /// Calls one broker.
    pub(crate) async fn call_at<Q: Message, R: Message + Default>(
        &self,
        broker: u32,
        method: &Method<Q, R>,
        request: Q,
    ) -> Result<R> {
        self.call_with(Some(broker), self.shared.site.request_timeout, method, request).await
    }

    /// Calls a broker, or the hosting one, with a deadline.
    pub(crate) async fn call_with<Q: Message, R: Message + Default>(
        &self,
        broker: Option<u32>,
        timeout: Duration,
        method: &Method<Q, R>,
        request: Q,
    ) -> Result<R> {
        let encoded = request.encode_to_vec().into();
        drop(request);
        let call = Call { broker, method: method.path, request: encoded, timeout, transactional_id: None };
        self.run_call(method, call).await
    }

    /// Runs an encoded call of `method`, and checks its response.
    pub(crate) async fn run_call<Q, R: Message + Default>(
        &self,
        method: &Method<Q, R>,
        call: Call,
    ) -> Result<R> {
        let response = R::decode(self.backend.call(call).await?).map_err(Problem::internal)?;
        let (code, message) = (method.outcome)(&response);
        Problem::check(code, message)?;
        Ok(response)
    }

    /// Sends the same request to every unfenced broker, and to the hosting one.
    pub(crate) async fn call_all<Q: Message + Clone, R: Message + Default>(
        &self,
        method: &Method<Q, R>,
        request: Q,
    ) -> Result<Gathered<R>> {
        let topology = self.backend.topology()?;
        let brokers = topology.brokers.into_iter().filter(|(id, is_up)| *is_up || *id == topology.local);
        let mut gathered =
            self.gather(method, brokers.map(|(id, _)| (id, request.clone())).collect()).await?;
        // The work of a fenced broker normally moves to the others. If one of those fails too, it may not have moved.
        if !gathered.missing.is_empty() {
            self.add_fenced(&mut gathered.missing)?;
        }
        Ok(gathered)
    }

    /// Adds the other fenced brokers, unless the list has them.
    pub(crate) fn add_fenced(&self, missing: &mut Vec<MissingBroker>) -> Result<()> {
        let topology = self.backend.topology()?;
        for (broker, is_up) in topology.brokers {
            if !is_up && broker != topology.local && missing.iter().all(|listed| listed.broker != broker) {
                missing.push(MissingBroker { broker, reason: "it is fenced".into(), cause: Absence::Silent });
            }
        }
        Ok(())
    }

    /// Sends each request to its broker, concurrently. Fails only if a broker rejects the caller.
    pub(crate) async fn gather<Q: Message, R: Message + Default>(
        &self,
        method: &Method<Q, R>,
        requests: Vec<(u32, Q)>,
    ) -> Result<Gathered<R>> {
        let calls = requests.into_iter().map(|(broker, request)| async move {
            let call = timeout(GATHER_TIMEOUT, self.call_with(Some(broker), GATHER_TIMEOUT, method, request));
            (broker, call.await.unwrap_or_else(|_| Err(Problem::from(Status::unavailable("no response")))))
        });
        let local = self.backend.topology().ok().map(|topology| topology.local);
        let mut gathered = Gathered { responses: Vec::new(), missing: Vec::new() };
        for (broker, result) in join_all(calls).await {
            match result {
                Ok(response) => gathered.responses.push((broker, response)),
                Err(problem) if problem.rejects_caller() => return Err(problem),
                // gRPC gives no message for an unknown method.
                Err(problem) if problem.detail.is_empty() => {
                    let reason = "it gave no reason".into();
                    gathered.missing.push(MissingBroker { broker, reason, cause: Absence::Failed });
                }
                Err(problem) => {
                    // The hosting broker runs, even if it waits too long for the others.
                    let is_silent = problem.is_unreachable() && local != Some(broker);
                    let cause = if is_silent { Absence::Silent } else { Absence::Failed };
                    gathered.missing.push(MissingBroker { broker, reason: problem.detail, cause });
                }
            }
        }
        Ok(gathered)
    }

    /// Repeats an idempotent operation while it fails with a retryable error, for the duration of a failover.
    pub(crate) async fn retry<T, F: Future<Output = Result<T>>>(&self, attempt: impl Fn() -> F) -> Result<T> {
        self.retry_for(FAILOVER_TIMEOUT, attempt).await
    }

    /// Like [`Self::retry`], for any duration.
    pub(crate) async fn retry_for<T, F: Future<Output = Result<T>>>(
        &self,
        duration: Duration,
        attempt: impl Fn() -> F,
    ) -> Result<T> {
        let deadline = self.backend.elapsed() + duration;
        loop {
            match attempt().await {
                Err(problem) if problem.retryable && self.backend.elapsed() < deadline => {}
                result => return result,
            }
            // This fails once the hosting broker shuts down.
            self.backend.topology()?;
            sleep(RETRY_INTERVAL).await;
        }
    }

    /// Calls a group's coordinator. This creates the topic that stores the groups; see [`Self::require_groups`].
    pub(crate) async fn call_coordinator<Q: Message + Clone, R: Message + Default>(
        &self,
        group: &str,
        method: &Method<Q, R>,
        request: Q,
    ) -> Result<R> {
        self.retry(|| {
            let find = v1::FindCoordinatorRequest { group: group.into() };
            let request = request.clone();
            async move { self.call_at(self.call(FIND_GROUP, find).await?.broker_id, method, request).await }
        })
        .await
    }

    /// Calls the controller, for the few methods that other brokers do not forward.
    pub(crate) async fn call_controller<Q: Message + Copy, R: Message + Default>(
        &self,
        method: &Method<Q, R>,
        request: Q,
    ) -> Result<R> {
        self.retry(|| async move {
            let quorum = self.call(DESCRIBE_QUORUM, v1::DescribeQuorumRequest {}).await?.quorum;
            let leader = quorum.and_then(|quorum| u32::try_from(quorum.leader).ok());
            let leader =
                leader.ok_or_else(|| Problem::new(ErrorCode::NotLeader, "there is no controller"))?;
            self.call_at(leader, method, request).await
        })
        .await
    }

    /// Calls the schema registry. The hosting broker forwards the call to the registry's leader.
    pub(crate) async fn call_registry<Q: Message, R: SchemaResponse>(
        &self,
        method: &Method<Q, R>,
        request: Q,
    ) -> Result<R> {
        Ok(self.call(method, request).await?.into_result()?)
    }

    /// Lists versions without their schemas.
    pub(crate) async fn schema_versions(
        &self,
        filter: Filter,
        include_deleted: bool,
    ) -> Result<Vec<v2::SchemaVersion>> {
        let request =
            v2::ListSchemaVersionsRequest { filter: Some(filter), include_deleted, ..Default::default() };
        Ok(self.call_registry(LIST_SCHEMA_VERSIONS, request).await?.versions)
    }

    /// Lists the versions with an id, without their schemas. The subject selects the id's context.
    pub(crate) async fn versions_with_id(
        &self,
        id: i32,
        id_subject: String,
        include_deleted: bool,
    ) -> Result<Vec<v2::SchemaVersion>> {
        let filter = Some(Filter::Id(id));
        let request =
            v2::ListSchemaVersionsRequest { filter, id_subject, include_deleted, ..Default::default() };
        Ok(self.call_registry(LIST_SCHEMA_VERSIONS, request).await?.versions)
    }

    /// Fails if no group can exist yet.
    pub(crate) fn require_groups(&self) -> Result<()> {
        let unknown = || Problem::new(ErrorCode::UnknownGroup, "the group does not exist");
        self.backend.topology()?.has_groups.then_some(()).ok_or_else(unknown)
    }

    /// Fails if the broker is not registered.
    pub(crate) fn require_broker(&self, id: u32) -> Result<()> {
        let unknown = || Problem::not_found(format!("broker {id} is not registered"));
        self.backend.topology()?.brokers.contains_key(&id).then_some(()).ok_or_else(unknown)
    }

    /// Returns a topic's leaders.
    pub(crate) async fn routing(&self, topic: &str) -> Result<v1::TopicRouting> {
        if let Some(routing) = self.backend.routing(topic)? {
            return Ok(routing);
        }
        // This waits briefly for a topic that was just created through another broker, and explains a wrong name.
        self.call(DESCRIBE_TOPIC, v1::DescribeTopicRequest { name: topic.into() }).await?;
        let deleted = || Problem::new(ErrorCode::UnknownTopicOrPartition, "the topic was deleted");
        self.backend.routing(topic)?.ok_or_else(deleted)
    }
}

/// Runs work that may take milliseconds off the async workers.
pub(crate) async fn off_thread<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T> {
    tokio::task::spawn_blocking(work).await.map_err(Problem::internal)
}

/// Formats a topic's id as definitions, positions and dead letters store it.
pub(crate) fn topic_id_text(id: &[u8]) -> String {
    uuid::Uuid::from_slice(id).map(|id| id.to_string()).unwrap_or_default()
}
