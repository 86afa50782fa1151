//! When the coordinator of a Kafka consumer group dies, the next one knows the members, their assignments and their
//! committed offsets.

use super::{create_replicated, eventually, fixture, kafka::connect, start_three};
use anyhow::{Result, ensure};
use bytes::Bytes;
use cairn_proto::kafka::{
    ErrorCode,
    find_coordinator::FindCoordinatorRequest,
    heartbeat::HeartbeatRequest,
    join_group::{JoinGroupRequest, JoinGroupRequestProtocol, JoinGroupResponseMember},
    offset_commit::{OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic},
    offset_fetch::OffsetFetchRequest,
    sync_group::{SyncGroupRequest, SyncGroupRequestAssignment},
};
use cairn_tests::{cluster::Cluster, kafka::KafkaConnection};

const GROUP: &str = "g";
const TOPIC: &str = "t";
/// A subscription to the topic, without user data.
const SUBSCRIPTION: &[u8] = b"\0\0\0\0\0\x01\0\x01t\xff\xff\xff\xff";
/// Longer than any coordinator outage.
const SESSION_TIMEOUT_MS: i32 = 120_000;

/// Polls one broker until it names a group coordinator other than `dead`.
async fn coordinator(cluster: &Cluster, broker: usize, dead: Option<usize>) -> Result<usize> {
    eventually("a coordinator", async || {
        let request = FindCoordinatorRequest { key: GROUP.into(), ..Default::default() };
        let found = connect(cluster, broker).await?.call(3, &request).await?;
        let node = usize::try_from(found.node_id).ok().filter(|_| found.error_code.is_none());
        Ok(node.filter(|node| Some(*node) != dead))
    })
    .await
}

struct Member {
    kafka: KafkaConnection,
    id: String,
    generation: i32,
}

impl Member {
    /// Joins and syncs. The group leader gives each member its own id as its assignment.
    async fn join(cluster: &Cluster, coordinator: usize) -> Result<Self> {
        let metadata = Bytes::from_static(SUBSCRIPTION);
        let request = JoinGroupRequest {
            group_id: GROUP.into(),
            session_timeout_ms: SESSION_TIMEOUT_MS,
            rebalance_timeout_ms: SESSION_TIMEOUT_MS,
            protocol_type: "consumer".into(),
            protocols: vec![JoinGroupRequestProtocol { name: "range".into(), metadata }],
            ..Default::default()
        };
        let (kafka, joined) = eventually("a place in the group", async || {
            let mut kafka = connect(cluster, coordinator).await?;
            let joined = kafka.call(3, &request).await?;
            Ok(joined.error_code.is_none().then_some((kafka, joined)))
        })
        .await?;
        let assignment = |member: &JoinGroupResponseMember| SyncGroupRequestAssignment {
            member_id: member.member_id.clone(),
            assignment: Bytes::from(member.member_id.clone()),
        };
        let assignments = joined.members.iter().map(assignment).collect();
        let mut member = Self { kafka, id: joined.member_id, generation: joined.generation_id };
        member.sync(assignments).await?;
        Ok(member)
    }

    /// Fetches the member's assignment, which is its own id.
    async fn sync(&mut self, assignments: Vec<SyncGroupRequestAssignment>) -> Result<()> {
        let request = SyncGroupRequest {
            group_id: GROUP.into(),
            generation_id: self.generation,
            member_id: self.id.clone(),
            assignments,
            ..Default::default()
        };
        let synced = self.kafka.call(3, &request).await?;
        ensure!(synced.error_code.is_none() && synced.assignment == self.id.as_bytes(), "{synced:?}");
        Ok(())
    }

    /// Continues at another coordinator in the same generation.
    async fn resume(&mut self, cluster: &Cluster, coordinator: usize) -> Result<()> {
        let request = HeartbeatRequest {
            group_id: GROUP.into(),
            generation_id: self.generation,
            member_id: self.id.clone(),
            ..Default::default()
        };
        self.kafka = eventually("the same place in the group", async || {
            let mut kafka = connect(cluster, coordinator).await?;
            let response = kafka.call(3, &request).await?;
            Ok(response.error_code.is_none().then_some(kafka))
        })
        .await?;
        self.sync(Vec::new()).await
    }

    async fn commit(&mut self, partition_index: i32, committed_offset: i64) -> Result<()> {
        let partition =
            OffsetCommitRequestPartition { partition_index, committed_offset, ..Default::default() };
        let request = OffsetCommitRequest {
            group_id: GROUP.into(),
            generation_id_or_member_epoch: self.generation,
            member_id: self.id.clone(),
            topics: vec![OffsetCommitRequestTopic { name: TOPIC.into(), partitions: vec![partition] }],
            ..Default::default()
        };
        let response = self.kafka.call(7, &request).await?;
        ensure!(response.topics[0].partitions[0].error_code == ErrorCode::NONE, "{response:?}");
        Ok(())
    }

    /// Returns all of the group's committed offsets, by partition.
    async fn committed(&mut self) -> Result<Vec<(i32, i64)>> {
        let request = OffsetFetchRequest { group_id: GROUP.into(), topics: None, ..Default::default() };
        let found = self.kafka.call(5, &request).await?;
        ensure!(found.error_code.is_none(), "{found:?}");
        let partitions = found.topics.iter().flat_map(|topic| &topic.partitions);
        Ok(partitions.map(|entry| (entry.partition_index, entry.committed_offset)).collect())
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kafka_group_continues_after_its_coordinator_is_killed() -> Result<()> {
    let fixture = fixture()?;
    let mut cluster = start_three(&fixture)?;
    let client = cluster.client().await?;
    create_replicated(&client, TOPIC, 2).await?;
    let first = coordinator(&cluster, 1, None).await?;
    let (mut one, mut other) =
        tokio::try_join!(Member::join(&cluster, first), Member::join(&cluster, first))?;
    ensure!(one.generation == other.generation, "they are not in one group");
    one.commit(0, 3).await?;
    other.commit(1, 5).await?;

    cluster.kill(u8::try_from(first)?)?;
    let second = coordinator(&cluster, first % 3 + 1, Some(first)).await?;
    for member in [&mut one, &mut other] {
        member.resume(&cluster, second).await?;
        let committed = member.committed().await?;
        ensure!(committed == [(0, 3), (1, 5)], "{committed:?}");
    }
    one.commit(0, 4).await?;
    other.commit(1, 6).await?;
    let committed = one.committed().await?;
    ensure!(committed == [(0, 4), (1, 6)], "{committed:?}");
    client.close().await;
    Ok(())
}
