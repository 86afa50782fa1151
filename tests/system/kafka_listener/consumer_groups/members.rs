//! Raw members of both Kafka protocols, each with a connection of its own.

use anyhow::{Context as _, Result, bail, ensure};
use bytes::{BufMut as _, Bytes};
use cairn_proto::kafka::{
    ErrorCode, ResponseBody,
    consumer_group::{
        ConsumerGroupDescribeRequest, ConsumerGroupHeartbeatRequest as Heartbeat,
        ConsumerGroupHeartbeatResponse, DescribedConsumerGroup, TopicPartitions,
    },
    heartbeat::HeartbeatRequest,
    join_group::{JoinGroupRequest, JoinGroupRequestProtocol},
    leave_group::LeaveGroupRequest,
    offset_commit::{OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic},
    sync_group::{SyncGroupRequest, SyncGroupRequestAssignment},
};
use cairn_tests::kafka::{KafkaConnection, expect_code};

pub(super) const GROUP: &str = "readers";
pub(super) const TOPIC: &str = "read";

/// A KIP-848 member. It adopts each epoch and assignment at once, but reports only when a test tells it to.
pub(super) struct Consumer {
    pub(super) kafka: KafkaConnection,
    pub(super) id: String,
    pub(super) epoch: i32,
    assigned: Vec<TopicPartitions>,
}

impl Consumer {
    pub(super) async fn open(address: &str, id: &str) -> Result<Self> {
        Ok(Self {
            kafka: KafkaConnection::open(address).await?,
            id: id.into(),
            epoch: 0,
            assigned: Vec::new(),
        })
    }

    /// Joins as a subscriber of `TOPIC`, and confirms what it receives.
    pub(super) async fn joined(address: &str, id: &str) -> Result<Self> {
        let mut member = Self::open(address, id).await?;
        member.send(member.join()).await?;
        member.confirm().await?;
        Ok(member)
    }

    pub(super) fn echo(&self) -> Heartbeat {
        Heartbeat {
            group_id: GROUP.into(),
            member_id: self.id.clone(),
            member_epoch: self.epoch,
            ..Default::default()
        }
    }

    pub(super) fn join(&self) -> Heartbeat {
        Heartbeat {
            member_epoch: 0,
            rebalance_timeout_ms: 300_000,
            subscribed_topic_names: Some(vec![TOPIC.into()]),
            topic_partitions: Some(Vec::new()),
            ..self.echo()
        }
    }

    pub(super) async fn call(
        &mut self,
        version: i16,
        request: Heartbeat,
    ) -> Result<ConsumerGroupHeartbeatResponse> {
        match self.kafka.call_any(version, request).await? {
            ResponseBody::ConsumerGroupHeartbeat(response) => Ok(response),
            other => bail!("{other:?}"),
        }
    }

    /// Sends a heartbeat that must succeed. Returns the indexes of the member's assigned partitions.
    pub(super) async fn send(&mut self, request: Heartbeat) -> Result<Vec<i32>> {
        let response = self.call(1, request).await?;
        ensure!(response.error_code.is_none(), "{response:?}");
        self.epoch = response.member_epoch;
        if let Some(assignment) = response.assignment {
            self.assigned = assignment.topic_partitions;
        }
        Ok(self.assigned.iter().flat_map(|topic| topic.partitions.clone()).collect())
    }

    pub(super) async fn poll(&mut self) -> Result<Vec<i32>> {
        self.send(self.echo()).await
    }

    pub(super) async fn confirm(&mut self) -> Result<Vec<i32>> {
        self.send(Heartbeat { topic_partitions: Some(self.assigned.clone()), ..self.echo() }).await
    }

    pub(super) async fn commit(&mut self, epoch: i32, partition: i32) -> Result<ErrorCode> {
        commit(&mut self.kafka, &self.id, epoch, partition).await
    }
}

/// Commits offset 5 for one partition.
pub(super) async fn commit(
    kafka: &mut KafkaConnection,
    id: &str,
    epoch: i32,
    partition_index: i32,
) -> Result<ErrorCode> {
    let partitions =
        vec![OffsetCommitRequestPartition { partition_index, committed_offset: 5, ..Default::default() }];
    let request = OffsetCommitRequest {
        group_id: GROUP.into(),
        member_id: id.into(),
        generation_id_or_member_epoch: epoch,
        topics: vec![OffsetCommitRequestTopic { name: TOPIC.into(), partitions, ..Default::default() }],
        ..Default::default()
    };
    Ok(kafka.call(9, &request).await?.topics[0].partitions[0].error_code)
}

pub(super) async fn describe(kafka: &mut KafkaConnection) -> Result<DescribedConsumerGroup> {
    let request =
        ConsumerGroupDescribeRequest { group_ids: vec![GROUP.into()], include_authorized_operations: false };
    match kafka.call_any(1, request).await? {
        ResponseBody::ConsumerGroupDescribe(mut response) => response.groups.pop().context("a group"),
        other => bail!("{other:?}"),
    }
}

/// Encodes a classic assignment of these partitions of `TOPIC`.
pub(super) fn assignment(partitions: &[i32]) -> Result<Bytes> {
    let mut bytes = b"\0\0\0\0\0\x01\0\x04read".to_vec();
    bytes.put_i32(partitions.len().try_into()?);
    partitions.iter().chain(&[-1]).for_each(|number| bytes.put_i32(*number));
    Ok(bytes.into())
}

/// A classic member with an eager assignor.
pub(super) struct Classic {
    pub(super) kafka: KafkaConnection,
    pub(super) id: String,
    pub(super) generation: i32,
}

impl Classic {
    pub(super) async fn open(address: &str) -> Result<Self> {
        Ok(Self { kafka: KafkaConnection::open(address).await?, id: String::new(), generation: -1 })
    }

    /// Joins, and returns whether the member is the leader.
    pub(super) async fn join(&mut self) -> Result<bool> {
        let metadata = Bytes::from(&b"\0\0\0\0\0\x01\0\x04read\xff\xff\xff\xff"[..]);
        let mut request = JoinGroupRequest {
            group_id: GROUP.into(),
            member_id: self.id.clone(),
            session_timeout_ms: 60_000,
            rebalance_timeout_ms: 60_000,
            protocol_type: "consumer".into(),
            protocols: vec![JoinGroupRequestProtocol { name: "range".into(), metadata }],
            ..Default::default()
        };
        let mut response = self.kafka.call(9, &request).await?;
        if response.error_code == ErrorCode::MEMBER_ID_REQUIRED {
            request.member_id = response.member_id;
            response = self.kafka.call(9, &request).await?;
        }
        expect_code(response.error_code, ErrorCode::NONE, "JoinGroup")?;
        self.id = response.member_id;
        self.generation = response.generation_id;
        Ok(response.leader == self.id)
    }

    /// Syncs and returns the member's assignment. A leader assigns itself `own`.
    pub(super) async fn sync(&mut self, own: Option<Bytes>) -> Result<Bytes> {
        let assignments =
            own.map(|assignment| SyncGroupRequestAssignment { member_id: self.id.clone(), assignment });
        let request = SyncGroupRequest {
            group_id: GROUP.into(),
            generation_id: self.generation,
            member_id: self.id.clone(),
            assignments: assignments.into_iter().collect(),
            ..Default::default()
        };
        let response = self.kafka.call(4, &request).await?;
        expect_code(response.error_code, ErrorCode::NONE, "SyncGroup")?;
        Ok(response.assignment)
    }

    pub(super) async fn heartbeat(&mut self) -> Result<ErrorCode> {
        let group_id = GROUP.into();
        let member_id = self.id.clone();
        let request =
            HeartbeatRequest { group_id, member_id, generation_id: self.generation, ..Default::default() };
        Ok(self.kafka.call(4, &request).await?.error_code)
    }

    pub(super) async fn leave(&mut self) -> Result<()> {
        let request = LeaveGroupRequest {
            group_id: GROUP.into(),
            member_id: std::mem::take(&mut self.id),
            ..Default::default()
        };
        expect_code(self.kafka.call(2, &request).await?.error_code, ErrorCode::NONE, "LeaveGroup")
    }
}
