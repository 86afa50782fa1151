//! Makes and serves the calls about a share group's state. A call to this broker needs no request.

use super::{calls::CallResult, error::QueueError};
use crate::{Queues, groups::timeout_error};
use cairn_base::{
    budget::Client,
    ids::{LeaderEpoch, Offset, TopicPartition},
};
use cairn_coordinator::share::{
    Opened, StateCall, StateCallKind, StateError, StateReply, StateUpdate, Token, delivery::Write,
};
use futures_util::future::join_all;
use std::sync::Arc;

impl Queues {
    /// Opens a share group's state in a partition that this broker leads. `start` applies only if there is no state.
    /// The coordinator first stores the starts that the group's settings choose.
    pub(crate) async fn open_share_state(
        &self,
        group: &str,
        partition: TopicPartition,
        leader_epoch: LeaderEpoch,
        start: Offset,
    ) -> Result<Opened, StateError> {
        match self.call_coordinator(group, partition, StateCallKind::Open { leader_epoch, start }).await? {
            StateReply::Opened(opened) => Ok(opened),
            _ => Err(StateError::Unavailable("the coordinator returned no state".into())),
        }
    }

    /// Stores a share group's state in a partition, or only checks the token. The state is durable when this returns.
    pub(crate) async fn write_share_state(
        &self,
        group: &str,
        partition: TopicPartition,
        token: Token,
        write: Write,
    ) -> Result<(), StateError> {
        let Write { sequence, snapshot, update } = write;
        let kind = match update {
            Some(update) => StateCallKind::Update(Arc::new(StateUpdate { token, sequence, update })),
            None => StateCallKind::Write { token, sequence, snapshot: snapshot.map(Arc::new) },
        };
        self.call_coordinator(group, partition, kind).await.map(drop)
    }

    async fn call_coordinator(
        &self,
        group: &str,
        partition: TopicPartition,
        kind: StateCallKind,
    ) -> CallResult {
        if self.coordinator.partition_of(group)?.is_none() {
            let created = self.topics.ensure_offsets_topic(self.options.serve_timeout).await;
            created.map_err(|error| {
                StateError::Unavailable(format!("cannot create the offsets topic: {error}"))
            })?;
            let _ = self.base.with_timeout(self.options.serve_timeout, self.coordinator.ready(group)).await;
        }
        let coordinator = self.groups.coordinator_of(group)?;
        let call = StateCall { group: group.into(), partition, kind };
        if coordinator == self.base.id {
            return self.serve_share_call(call).await;
        }
        self.call_broker(coordinator, call).await
    }

    /// Serves the calls of another broker. Returns one result per call.
    pub async fn serve_share_calls(&self, calls: Vec<StateCall>) -> Vec<CallResult> {
        join_all(calls.into_iter().map(|call| self.serve_share_call(call)).collect::<Vec<_>>()).await
    }

    pub(super) async fn serve_share_call(&self, call: StateCall) -> CallResult {
        let serve = async {
            if let StateCallKind::FindStart { since_ms, isolation } = call.kind {
                let found = Box::pin(self.find_start(call.partition, since_ms, isolation)).await;
                return found
                    .map(StateReply::Found)
                    .map_err(|error| StateError::Unavailable(error.to_string()));
            }
            if let StateCallKind::Resolve(resolution) = &call.kind {
                return match Box::pin(self.resolve_here(&call.group, call.partition, resolution)).await {
                    Ok(jobs) => Ok(StateReply::Resolved(jobs)),
                    Err(QueueError::Invalid(problem)) => Err(StateError::Rejected(problem)),
                    Err(error) => Err(StateError::Unavailable(error.to_string())),
                };
            }
            self.coordinator.ready(&call.group).await?;
            // A worker need not join before it fetches.
            let topic = call.partition.topic;
            if matches!(call.kind, StateCallKind::Open { .. })
                && self.coordinator.share_partitions_to_start(&call.group, topic)?.is_some()
            {
                // The leader's call does not name the worker, so all such queues share an account.
                let client = Client::new("a worker that has not joined its queue", "*", None);
                Box::pin(self.start_topics(&client, &call.group, &[topic], self.options.serve_timeout))
                    .await?;
            }
            self.coordinator.share_state(call).await
        };
        self.base
            .with_timeout(self.options.serve_timeout, serve)
            .await
            .unwrap_or_else(|| Err(timeout_error().into()))
    }
}
