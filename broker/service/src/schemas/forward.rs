//! Sends a request to the registry's leader, which may be this broker, and follows changes of leadership.

use super::{Result, leader::Leader, rejected, unreachable};
use crate::{
    Principal, Schemas, Session,
    retry::{Cutoff, Retry},
    with_timeout,
};
use bytes::Bytes;
use cairn_base::{
    clock::Monotonic,
    ids::{BrokerId, PartitionIndex},
};
use cairn_coordinator::schemas::RegistryError;
use cairn_metadata::{ClusterState, SCHEMAS_TOPIC};
use cairn_pacing::Backoff;
use cairn_proto::{
    internal_v1::{SchemaCall, SchemaMethod, SchemaResult},
    schemas::code,
};
use cairn_quorum::{PeerAddress, TransportError};
use futures_util::future::BoxFuture;
use std::{ops::ControlFlow, sync::Arc, time::Duration};

const BACKOFF: Backoff = Backoff::new(Duration::from_millis(10), Duration::from_millis(500));

/// Carries the registry's requests to other brokers.
pub trait SchemaPeers: Send + Sync {
    /// Sends one request. The caller applies the timeout.
    fn forward(
        &self,
        peer: PeerAddress,
        call: SchemaCall,
    ) -> BoxFuture<'_, Result<SchemaResult, TransportError>>;
}

impl Schemas {
    /// Returns the leader's encoded response. The error has the code `TIMED_OUT` if any attempt may have changed the registry.
    pub(super) fn call_registry<'a>(
        &'a self,
        principal: &'a Principal,
        method: SchemaMethod,
        request: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'a, Result<Bytes>> {
        let deadline = self.base.clock.now().0 + timeout;
        Box::pin(Forwarding { schemas: self, principal, method, request, deadline }.run())
    }

    /// Serves a request that another broker has admitted. Never forwards it again.
    pub async fn serve_schema_call(&self, call: SchemaCall) -> SchemaResult {
        let method = call.method();
        let timeout = Duration::from_millis(call.timeout_ms.into());
        let principal = call.client_address.parse().map_or(Principal::Anonymous, |address| {
            Principal::Session(Arc::new(Session::delegated(
                &call.principal,
                call.groups,
                call.listener,
                address,
            )))
        });
        let leader = Leader { schemas: self.clone(), principal, deadline: self.base.clock.now().0 + timeout };
        let served = with_timeout(timeout, leader.serve(method, call.request)).await;
        match served.unwrap_or_else(|| Err(no_response(self.base.id))) {
            Ok(response) => SchemaResult { response, ..SchemaResult::default() },
            Err(error) => {
                SchemaResult { response: Bytes::new(), error_code: error.code(), message: error.to_string() }
            }
        }
    }

    /// The broker that serves the registry. Without the topic, each broker responds by itself.
    pub(super) fn registry_leader(&self, image: &ClusterState) -> Option<BrokerId> {
        match image.topic_by_name(SCHEMAS_TOPIC) {
            Some(topic) => topic.partition(PartitionIndex(0))?.leader,
            None => Some(self.base.id),
        }
    }
}

/// An attempt that may be repeated.
struct Failed {
    leader: Option<BrokerId>,
    /// The last unknown outcome of any attempt, or else this attempt's error.
    reported: RegistryError,
}

struct Forwarding<'a> {
    schemas: &'a Schemas,
    principal: &'a Principal,
    method: SchemaMethod,
    request: Bytes,
    deadline: Duration,
}

impl Forwarding<'_> {
    fn time_left(&self) -> Duration {
        self.deadline.saturating_sub(self.schemas.base.clock.now().0)
    }

    async fn run(self) -> Result<Bytes> {
        let base = &self.schemas.base;
        // Without the quorum, this broker cannot learn of another leader.
        let is_futile = || base.is_metadata_stale() || base.admission.draining().is_cancelled();
        let deadline = Monotonic(self.deadline);
        let retry = Retry { base, backoff: BACKOFF, deadline, cutoff: Cutoff::BeforeDeadline };
        let attempt = |previous| self.try_current_leader(previous);
        let result = retry.run(attempt, is_futile, |failed| self.leader_replaced(failed.leader)).await;
        result.unwrap_or_else(|gave_up| Err(gave_up.error.reported))
    }

    /// Makes one attempt, and decides whether another may follow.
    async fn try_current_leader(&self, previous: Option<Failed>) -> ControlFlow<Result<Bytes>, Failed> {
        // A repeat could delete a second version, report the new settings as the previous ones, or hide a repair's loss.
        let is_repeatable =
            !matches!(self.method, SchemaMethod::Delete | SchemaMethod::AlterSettings | SchemaMethod::Repair);
        let schemas = self.schemas;
        let leader = schemas.registry_leader(&schemas.metadata.image());
        let result = match leader {
            Some(id) => tokio::select! {
                biased;
                result = self.attempt(id) => result,
                () = self.leader_replaced(leader), if is_repeatable => Err(no_response(id)),
                () = schemas.base.sleep(self.time_left()) => Err(no_response(id)),
            },
            None => Err(unreachable(&format!("the topic {SCHEMAS_TOPIC} has no leader"))),
        };
        let error = match result {
            Err(error) if error.code() >= code::STORE_FAILED => error,
            result => return ControlFlow::Break(result),
        };
        let is_unknown = error.code() == code::TIMED_OUT;
        let may_retry = error.code() == code::FORWARDING_FAILED || (is_unknown && is_repeatable);
        let reported = match previous {
            Some(Failed { reported, .. }) if !is_unknown && reported.code() == code::TIMED_OUT => reported,
            _ => error,
        };
        if may_retry {
            ControlFlow::Continue(Failed { leader, reported })
        } else {
            ControlFlow::Break(Err(reported))
        }
    }

    async fn leader_replaced(&self, leader: Option<BrokerId>) {
        let mut images = self.schemas.metadata.watch();
        // The sender lives as long as the broker.
        let _ = images.wait_for(|image| self.schemas.registry_leader(image) != leader).await;
    }

    async fn attempt(&self, leader: BrokerId) -> Result<Bytes> {
        let result = if leader == self.schemas.base.id {
            let local = Leader {
                schemas: self.schemas.clone(),
                principal: self.principal.clone(),
                deadline: self.deadline,
            };
            local.serve(self.method, self.request.clone()).await
        } else {
            self.send_to(leader).await
        };
        result.map_err(|error| match error {
            RegistryError::NotLeader => unreachable(&format!(
                "broker {leader} cannot confirm that it leads the topic {SCHEMAS_TOPIC}"
            )),
            other => other,
        })
    }

    async fn send_to(&self, leader: BrokerId) -> Result<Bytes> {
        let peer = PeerAddress::of(&self.schemas.metadata.image(), leader)
            .ok_or_else(|| unreachable(&format!("its leader, broker {leader}, has no internal listener")))?;
        let call = SchemaCall {
            method: self.method.into(),
            request: self.request.clone(),
            timeout_ms: u32::try_from(self.time_left().as_millis()).unwrap_or(u32::MAX),
            principal: self.principal.name().to_owned(),
            groups: self.principal.groups().to_vec(),
            client_address: self.principal.address().map(|address| address.to_string()).unwrap_or_default(),
            listener: self.principal.listener_name().to_owned(),
        };
        match self.schemas.peers.forward(peer, call).await {
            Ok(SchemaResult { error_code: 0, response, .. }) => Ok(response),
            Ok(SchemaResult { error_code: code::FORWARDING_FAILED, .. }) => Err(RegistryError::NotLeader),
            Ok(SchemaResult { error_code, message, .. }) => Err(rejected(error_code, message)),
            Err(TransportError::NoResponse { .. }) => Err(no_response(leader)),
            Err(_) => Err(unreachable(&format!(
                "broker {} cannot connect to its leader, broker {leader}",
                self.schemas.base.id
            ))),
        }
    }
}

fn no_response(leader: BrokerId) -> RegistryError {
    rejected(
        code::TIMED_OUT,
        format!(
            "the schema registry on broker {leader} did not respond in time, and a change may still take effect. Retry, or run `cairn doctor`"
        ),
    )
}
