//! A member of a KIP-848 group.

use crate::kafka_oracle::side::{Side, poll_until};
use anyhow::{Result, bail, ensure};
use cairn_proto::kafka::{
    ResponseBody,
    consumer_group::{
        ConsumerGroupDescribeRequest, ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse,
        TopicPartitions,
    },
};

/// Follows the coordinator's responses as a client does, and releases partitions immediately.
#[derive(Clone, Debug)]
pub(super) struct Consumer {
    pub(super) group: String,
    pub(super) id: String,
    pub(super) epoch: i32,
    version: i16,
    owned: Vec<TopicPartitions>,
}

impl Consumer {
    pub(super) fn new(version: i16, group: &str, id: &str) -> Self {
        Self { group: group.into(), id: id.into(), epoch: 0, version, owned: Vec::new() }
    }

    /// Builds a first heartbeat. It asks for the `range` assignor, whose result is the same on both brokers.
    pub(super) fn join(&self, topics: &[&str]) -> ConsumerGroupHeartbeatRequest {
        ConsumerGroupHeartbeatRequest {
            rebalance_timeout_ms: 300_000,
            subscribed_topic_names: Some(topics.iter().map(|topic| (*topic).into()).collect()),
            server_assignor: Some("range".into()),
            topic_partitions: Some(Vec::new()),
            ..self.heartbeat_in(0)
        }
    }

    /// Builds a heartbeat that changes nothing.
    pub(super) fn heartbeat(&self) -> ConsumerGroupHeartbeatRequest {
        self.heartbeat_in(self.epoch)
    }

    pub(super) fn heartbeat_in(&self, member_epoch: i32) -> ConsumerGroupHeartbeatRequest {
        ConsumerGroupHeartbeatRequest {
            group_id: self.group.clone(),
            member_id: self.id.clone(),
            member_epoch,
            ..Default::default()
        }
    }

    /// Builds a heartbeat that confirms the latest assignment.
    pub(super) fn confirm(&self) -> ConsumerGroupHeartbeatRequest {
        ConsumerGroupHeartbeatRequest { topic_partitions: Some(self.owned.clone()), ..self.heartbeat() }
    }

    /// Sends a heartbeat, records the response and follows it.
    pub(super) async fn send(
        &mut self,
        side: &mut Side,
        case: &str,
        request: ConsumerGroupHeartbeatRequest,
    ) -> Result<()> {
        if let Some(ResponseBody::ConsumerGroupHeartbeat(response)) =
            side.call_any(case, self.version, request).await?
        {
            self.follow(response);
        }
        Ok(())
    }

    /// Like `send`, but records nothing and fails on an error.
    pub(super) async fn send_unrecorded(
        &mut self,
        side: &mut Side,
        request: ConsumerGroupHeartbeatRequest,
    ) -> Result<()> {
        let response = side.kafka.call_any(self.version, request).await?;
        let ResponseBody::ConsumerGroupHeartbeat(response) = response else { bail!("{response:?}") };
        ensure!(response.error_code.is_none(), "{response:?}");
        self.follow(response);
        Ok(())
    }

    fn follow(&mut self, response: ConsumerGroupHeartbeatResponse) {
        if response.error_code.is_none() {
            self.epoch = response.member_epoch;
            self.id = response.member_id.unwrap_or_else(|| self.id.clone());
            self.owned = response.assignment.map_or_else(|| self.owned.clone(), |new| new.topic_partitions);
        }
    }

    pub(super) fn owned_count(&self) -> usize {
        self.owned.iter().map(|topic| topic.partitions.len()).sum()
    }
}

/// Sends heartbeats until the members own this many partitions and have confirmed them, and the group is stable.
pub(super) async fn reconcile(
    side: &mut Side,
    members: &mut [&mut Consumer],
    partitions: usize,
) -> Result<()> {
    poll_until("the group is stable", async || {
        let mut changed = false;
        for member in &mut *members {
            let before = (member.epoch, member.owned.clone());
            member.send_unrecorded(side, member.confirm()).await?;
            changed |= before != (member.epoch, member.owned.clone());
        }
        let response = side.kafka.call_any(1, describe(&[&members[0].group])).await?;
        let ResponseBody::ConsumerGroupDescribe(described) = &response else { bail!("{response:?}") };
        let owned: usize = members.iter().map(|member| member.owned_count()).sum();
        Ok((!changed && owned == partitions && described.groups[0].group_state == "Stable").then_some(()))
    })
    .await
}

pub(super) fn describe(groups: &[&str]) -> ConsumerGroupDescribeRequest {
    let group_ids = groups.iter().map(|group| (*group).into()).collect();
    ConsumerGroupDescribeRequest { group_ids, include_authorized_operations: false }
}
