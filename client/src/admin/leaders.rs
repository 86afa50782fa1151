//! Admin requests that only a partition's leader can serve. The routing table locates the leader and is refreshed when
//! leadership moves.

use super::{Admin, call_error};
use crate::{
    AdminError, clock,
    connection::{CallError, admin_client, call},
    retry::{RETRY_BACKOFF, code_of},
    routing::RouteError,
};
use cairn_proto::v1::{
    DeleteRecordsRequest, DeleteRecordsResponse, DescribeTopicRequest, ErrorCode, PartitionDescription,
};
use futures_util::future::join_all;
use std::{collections::BTreeSet, time::Duration};

/// Timeout for a leader's description of its partitions.
pub(super) const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(2);

impl Admin {
    /// Replaces descriptions that came from a follower or a non-replica with the leader's. If a leader does not
    /// respond, adds a problem to each of its partitions so that they do not appear healthy.
    pub(super) async fn describe_at_leaders(&self, topic: &str, partitions: &mut [PartitionDescription]) {
        let leaders = leaders_to_query(partitions);
        if leaders.is_empty() || self.handle.core.route(topic).await.is_err() {
            return;
        }
        let responses = join_all(leaders.iter().map(|leader| self.describe_at(*leader, topic))).await;
        for (leader, response) in leaders.into_iter().zip(responses) {
            merge_from_leader(partitions, leader, response);
        }
    }

    /// Returns this broker's description of the topic's partitions. The list is empty if the broker has no gRPC address.
    /// Returns `None` if the request fails.
    async fn describe_at(&self, broker: u32, topic: &str) -> Option<Vec<PartitionDescription>> {
        let core = &self.handle.core;
        let Some(address) = core.routing.table().address(broker).cloned() else { return Some(Vec::new()) };
        let mut client = admin_client(core.connections.channel_to(broker, &address).ok()?);
        let request = DescribeTopicRequest { name: topic.to_owned() };
        let reply = call(&address, DESCRIBE_TIMEOUT, client.describe_topic(request)).await.ok()?;
        Some(reply.partitions)
    }

    /// Sends a `DeleteRecords` request to the partition's leader. Retries only if the request had no effect: it was not
    /// sent, or the broker was not the leader.
    pub(super) async fn delete_at_leader(
        &self,
        request: &DeleteRecordsRequest,
    ) -> Result<DeleteRecordsResponse, AdminError> {
        let core = &self.handle.core;
        let deadline = clock::after(core.options.request_timeout);
        let mut backoff = RETRY_BACKOFF;
        loop {
            let reason = match self.delete_once(request).await {
                Ok(reply) if code_of(reply.error) == ErrorCode::NotLeader => reply.message,
                Err(CallError::NotSent(reason)) => reason,
                result => return result.map_err(|error| call_error(&error)),
            };
            let wait = backoff.next_jittered(rand::random());
            if clock::now() + wait >= deadline {
                return Err(AdminError::Unreachable(reason));
            }
            tokio::select! {
                () = core.stop.cancelled() => return Err(AdminError::Closed),
                _ = tokio::time::timeout(wait, core.routing.refresh_and_wait()) => {}
            }
        }
    }

    async fn delete_once(&self, request: &DeleteRecordsRequest) -> Result<DeleteRecordsResponse, CallError> {
        let core = &self.handle.core;
        let route = match core.route(&request.name).await {
            Ok(route) => route,
            Err(RouteError::Unreachable(reason)) => return Err(CallError::NotSent(reason)),
            // Let any broker produce the error message.
            Err(RouteError::Missing | RouteError::Denied(_) | RouteError::Closed) => {
                return self.delete_at_any_broker(request).await;
            }
        };
        let Some(partition) = route.partition(request.partition) else {
            return self.delete_at_any_broker(request).await;
        };
        let no_leader =
            || CallError::NotSent(format!("{}/{} has no leader", request.name, request.partition));
        let leader = partition.leader.ok_or_else(no_leader)?;
        let address = core.routing.table().address(leader).cloned().ok_or_else(no_leader)?;
        let channel = core.connections.channel_to(leader, &address);
        let mut client = admin_client(channel.map_err(|error| CallError::NotSent(error.to_string()))?);
        call(&address, core.options.request_timeout, client.delete_records(request.clone())).await
    }

    async fn delete_at_any_broker(
        &self,
        request: &DeleteRecordsRequest,
    ) -> Result<DeleteRecordsResponse, CallError> {
        let send = |channel| {
            let request = request.clone();
            async move { admin_client(channel).delete_records(request).await }
        };
        self.handle.core.request_any(false, send).await
    }
}

/// Returns the leaders whose descriptions may differ from these.
pub(super) fn leaders_to_query(partitions: &[PartitionDescription]) -> BTreeSet<u32> {
    let others = partitions.iter().filter(|entry| entry.replicas.len() > 1 || entry.log_end_offset < 0);
    others.filter_map(|entry| u32::try_from(entry.leader).ok()).collect()
}

/// Takes the descriptions of the partitions that `leader` leads from its `response`, which is `None` if it did not respond.
pub(super) fn merge_from_leader(
    partitions: &mut [PartitionDescription],
    leader: u32,
    response: Option<Vec<PartitionDescription>>,
) {
    let Some(described) = response else { return mark_unresponsive(partitions, leader) };
    for entry in described.into_iter().filter(|entry| is_led_by(entry, leader)) {
        // A broker lists all partitions in order.
        if let Some(known) = partitions.get_mut(entry.partition as usize) {
            *known = entry;
        }
    }
}

fn is_led_by(partition: &PartitionDescription, broker: u32) -> bool {
    u32::try_from(partition.leader) == Ok(broker)
}

fn mark_unresponsive(partitions: &mut [PartitionDescription], leader: u32) {
    for partition in partitions.iter_mut().filter(|partition| is_led_by(partition, leader)) {
        let problem = format!("its leader, broker {leader}, does not respond: run `cairn cluster status`");
        partition.problems.push(problem);
    }
}
