//! When the coordinator of a Kafka consumer group dies, the next one knows the members, their assignments and their
//! committed offsets.

use super::{TIMEOUT, create_replicated, eventually, fixture, kafka::connect, start_three};
use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use cairn_proto::kafka::{
    ErrorCode, Request,
    find_coordinator::FindCoordinatorRequest,
    heartbeat::HeartbeatRequest,
    join_group::{JoinGroupRequest, JoinGroupRequestProtocol, JoinGroupResponseMember},
    offset_commit::{OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic},
    offset_fetch::{OffsetFetchRequest, OffsetFetchRequestTopic},
    sync_group::{SyncGroupRequest, SyncGroupRequestAssignment},
};
use cairn_tests::cluster::Cluster;
use std::time::{Duration, Instant};

const GROUP: &str = "g";
const TOPIC: &str = "t";
/// A subscription to the topic, without user data.
const SUBSCRIPTION: &[u8] = b"\0\0\0\0\0\x01\0\x01t\xff\xff\xff\xff";
/// Longer than any coordinator outage.
const SESSION_TIMEOUT_MS: i32 = 120_000;
/// The errors after which a client looks up the coordinator again and repeats its request.
const COORDINATOR_ERRORS: [ErrorCode; 3] = [
    ErrorCode::NOT_COORDINATOR,
    ErrorCode::COORDINATOR_NOT_AVAILABLE,
    ErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
];
/// The errors with which an incomplete rebalance makes a member join again.
const REJOIN_ERRORS: [ErrorCode; 2] = [ErrorCode::UNKNOWN_MEMBER_ID, ErrorCode::REBALANCE_IN_PROGRESS];

/// Asks a running broker for the group's coordinator.
async fn coordinator(cluster: &Cluster) -> Result<u8> {
    let running = cluster.ids().into_iter().find(|id| cluster.broker(*id).is_ok());
    let request = FindCoordinatorRequest { key: GROUP.into(), ..Default::default() };
    let mut kafka = connect(cluster, usize::from(running.context("a broker is running")?)).await?;
    let found = kafka.call(3, &request).await?;
    ensure!(found.error_code.is_none(), "{found:?}");
    Ok(u8::try_from(found.node_id)?)
}

/// Sends a request to the current coordinator, and returns that broker and its response. Any request may need a retry,
/// because a stalled broker loses its leaderships and regains them later.
async fn call<R: Request>(
    cluster: &Cluster,
    version: i16,
    request: &R,
    error_code: fn(&R::Response) -> ErrorCode,
) -> Result<(u8, R::Response)> {
    eventually("a response from the coordinator", async || {
        let broker = coordinator(cluster).await?;
        let mut kafka = connect(cluster, usize::from(broker)).await?;
        let response = kafka.call(version, request).await;
        if let Ok(response) = &response {
            let code = error_code(response);
            ensure!(!COORDINATOR_ERRORS.contains(&code), "broker {broker} responded with {code:?}");
        }
        // A broken connection or a missing response fails the test without a retry.
        Ok(Some(response.map(|response| (broker, response))))
    })
    .await?
}

#[derive(Default)]
struct Member {
    id: String,
    generation: i32,
}

impl Member {
    /// Joins until the member has its assignment in a generation of two members. A generation is durable only after
    /// its sync, so a coordinator that takes over earlier does not know the members.
    async fn join(cluster: &Cluster) -> Result<Self> {
        let mut member = Self::default();
        let started = Instant::now();
        loop {
            let code = member.try_join(cluster).await?;
            if code.is_none() {
                return Ok(member);
            }
            ensure!(REJOIN_ERRORS.contains(&code) && started.elapsed() < TIMEOUT, "cannot join: {code:?}");
            if code == ErrorCode::UNKNOWN_MEMBER_ID {
                member.id.clear();
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    /// Joins and syncs once. The group leader gives each member its own id as its assignment.
    async fn try_join(&mut self, cluster: &Cluster) -> Result<ErrorCode> {
        let metadata = Bytes::from_static(SUBSCRIPTION);
        let request = JoinGroupRequest {
            group_id: GROUP.into(),
            member_id: self.id.clone(),
            session_timeout_ms: SESSION_TIMEOUT_MS,
            rebalance_timeout_ms: SESSION_TIMEOUT_MS,
            protocol_type: "consumer".into(),
            protocols: vec![JoinGroupRequestProtocol { name: "range".into(), metadata }],
            ..Default::default()
        };
        let (_, joined) = call(cluster, 3, &request, |joined| joined.error_code).await?;
        if !joined.error_code.is_none() {
            return Ok(joined.error_code);
        }
        self.id = joined.member_id;
        self.generation = joined.generation_id;
        if joined.members.len() == 1 {
            // The other member missed the initial rebalance delay. Its join starts another rebalance.
            return Ok(ErrorCode::REBALANCE_IN_PROGRESS);
        }
        let assignment = |member: &JoinGroupResponseMember| SyncGroupRequestAssignment {
            member_id: member.member_id.clone(),
            assignment: Bytes::from(member.member_id.clone()),
        };
        self.sync(cluster, joined.members.iter().map(assignment).collect()).await
    }

    /// Fetches the member's assignment, which must be its own id unless the returned code is an error.
    async fn sync(
        &self,
        cluster: &Cluster,
        assignments: Vec<SyncGroupRequestAssignment>,
    ) -> Result<ErrorCode> {
        let request = SyncGroupRequest {
            group_id: GROUP.into(),
            generation_id: self.generation,
            member_id: self.id.clone(),
            assignments,
            ..Default::default()
        };
        let (_, synced) = call(cluster, 3, &request, |synced| synced.error_code).await?;
        ensure!(!synced.error_code.is_none() || synced.assignment == self.id.as_bytes(), "{synced:?}");
        Ok(synced.error_code)
    }

    /// Continues at another coordinator in the same generation and with the same assignment.
    async fn resume(&self, cluster: &Cluster) -> Result<()> {
        let request = HeartbeatRequest {
            group_id: GROUP.into(),
            generation_id: self.generation,
            member_id: self.id.clone(),
            ..Default::default()
        };
        let (_, response) = call(cluster, 3, &request, |response| response.error_code).await?;
        ensure!(response.error_code.is_none(), "{response:?}");
        let code = self.sync(cluster, Vec::new()).await?;
        ensure!(code.is_none(), "cannot sync: {code:?}");
        Ok(())
    }

    /// Returns the broker that acknowledged the commit.
    async fn commit(&self, cluster: &Cluster, partition_index: i32, committed_offset: i64) -> Result<u8> {
        let partition =
            OffsetCommitRequestPartition { partition_index, committed_offset, ..Default::default() };
        let request = OffsetCommitRequest {
            group_id: GROUP.into(),
            generation_id_or_member_epoch: self.generation,
            member_id: self.id.clone(),
            topics: vec![OffsetCommitRequestTopic {
                name: TOPIC.into(),
                partitions: vec![partition],
                ..Default::default()
            }],
            ..Default::default()
        };
        let (broker, response) =
            call(cluster, 7, &request, |response| response.topics[0].partitions[0].error_code).await?;
        ensure!(response.topics[0].partitions[0].error_code == ErrorCode::NONE, "{response:?}");
        Ok(broker)
    }
}

/// Returns all of the group's committed offsets, by partition.
async fn committed_offsets(cluster: &Cluster) -> Result<Vec<(i32, i64)>> {
    let request = OffsetFetchRequest { group_id: GROUP.into(), topics: None, ..Default::default() };
    let (_, found) = call(cluster, 5, &request, |found| found.error_code).await?;
    ensure!(found.error_code.is_none(), "{found:?}");
    let partitions = found.topics.iter().flat_map(|topic| &topic.partitions);
    Ok(partitions.map(|entry| (entry.partition_index, entry.committed_offset)).collect())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kafka_group_continues_after_its_coordinator_is_killed() -> Result<()> {
    let fixture = fixture()?;
    let mut cluster = start_three(&fixture)?;
    let client = cluster.client().await?;
    create_replicated(&client, TOPIC, 2).await?;
    let (one, other) = tokio::try_join!(Member::join(&cluster), Member::join(&cluster))?;
    ensure!(one.generation == other.generation, "they are not in one group");
    one.commit(&cluster, 0, 3).await?;
    let first = other.commit(&cluster, 1, 5).await?;

    cluster.kill(first)?;
    for member in [&one, &other] {
        member.resume(&cluster).await?;
        let committed = committed_offsets(&cluster).await?;
        ensure!(committed == [(0, 3), (1, 5)], "{committed:?}");
    }
    one.commit(&cluster, 0, 4).await?;
    other.commit(&cluster, 1, 6).await?;
    let committed = committed_offsets(&cluster).await?;
    ensure!(committed == [(0, 4), (1, 6)], "{committed:?}");
    client.close().await;
    Ok(())
}

/// librdkafka repeats a fetch of offsets only for the code on its partitions.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stable_offset_fetch_at_another_broker_is_retriable_for_each_partition() -> Result<()> {
    let fixture = fixture()?;
    let cluster = start_three(&fixture)?;
    create_replicated(&cluster.client().await?, TOPIC, 1).await?;
    for (require_stable, expected) in
        [(true, ErrorCode::UNSTABLE_OFFSET_COMMIT), (false, ErrorCode::NOT_COORDINATOR)]
    {
        let topics = Some(vec![OffsetFetchRequestTopic { name: TOPIC.into(), partition_indexes: vec![0] }]);
        let request =
            OffsetFetchRequest { group_id: GROUP.into(), topics, require_stable, ..Default::default() };
        let code = eventually("a broker that is not the coordinator", async || {
            let other = coordinator(&cluster).await? % 3 + 1;
            let response = connect(&cluster, usize::from(other)).await?.call(7, &request).await?;
            let is_redirected = response.error_code == ErrorCode::NOT_COORDINATOR;
            Ok(is_redirected.then(|| response.topics[0].partitions[0].error_code))
        })
        .await?;
        assert_eq!(code, expected);
    }
    Ok(())
}
