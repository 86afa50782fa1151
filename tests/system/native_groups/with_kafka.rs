//! Kafka clients and native clients share a group's committed offsets, and can be members of it at the same time.

use super::{
    GROUP, PARTITIONS, Reads, TIMEOUT, TOPIC, assignment_sizes, client, fixture, member, produce, read, start,
};
use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use cairn_client::{ConsumeError, GroupError, GroupKind};
use cairn_proto::kafka::{
    ErrorCode,
    describe_groups::DescribeGroupsRequest,
    join_group::{JoinGroupRequest, JoinGroupRequestProtocol},
    leave_group::{LeaveGroupRequest, MemberIdentity},
    list_groups::ListGroupsRequest,
    offset_commit::{OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic},
    offset_fetch::{OffsetFetchRequest, OffsetFetchRequestGroup},
    sync_group::{SyncGroupRequest, SyncGroupRequestAssignment},
};
use cairn_tests::kafka::{KafkaConnection, expect_code};

fn join() -> JoinGroupRequest {
    // A subscription to the topic: version 0, one name, no data.
    let metadata =
        Bytes::from([&b"\0\0\0\0\0\x01\0\x06"[..], TOPIC.as_bytes(), b"\xff\xff\xff\xff"].concat());
    JoinGroupRequest {
        group_id: GROUP.into(),
        session_timeout_ms: 60_000,
        rebalance_timeout_ms: 60_000,
        protocol_type: "consumer".into(),
        protocols: vec![JoinGroupRequestProtocol { name: "range".into(), metadata }],
        ..Default::default()
    }
}

async fn commit(kafka: &mut KafkaConnection, offset: i64) -> Result<ErrorCode> {
    let partition = |partition_index| OffsetCommitRequestPartition {
        partition_index,
        committed_offset: offset,
        committed_leader_epoch: -1,
        ..Default::default()
    };
    let request = OffsetCommitRequest {
        group_id: GROUP.into(),
        generation_id_or_member_epoch: -1,
        topics: vec![OffsetCommitRequestTopic {
            name: TOPIC.into(),
            partitions: (0..i32::try_from(PARTITIONS)?).map(partition).collect(),
            ..Default::default()
        }],
        ..Default::default()
    };
    let response = kafka.call(8, &request).await?;
    let topic = response.topics.first().context("a topic")?;
    Ok(topic.partitions.first().context("a partition")?.error_code)
}

async fn fetch_offsets(kafka: &mut KafkaConnection) -> Result<Vec<i64>> {
    let groups = vec![OffsetFetchRequestGroup { group_id: GROUP.into(), topics: None, ..Default::default() }];
    let response = kafka.call(8, &OffsetFetchRequest { groups, ..Default::default() }).await?;
    let group = response.groups.into_iter().next().context("a group")?;
    let partitions = group.topics.into_iter().flat_map(|topic| topic.partitions);
    Ok(partitions.map(|partition| partition.committed_offset).collect())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kafka_and_native_clients_resume_from_each_others_offsets() -> Result<()> {
    let fixture = fixture()?;
    let broker = start(&fixture, None)?;
    let client = client(&broker).await?;
    let mut kafka = KafkaConnection::open(broker.kafka_address()).await?;
    produce(&client, 0, 20).await?;
    let mut reads = Reads::default();
    let mut members = vec![member(&client).build().await?];
    read(&mut members, &mut reads, |reads, _| reads.is_complete(20)).await?;

    // While the group has a native member, Kafka clients can describe it, but only members can commit.
    let described = kafka
        .call(5, &DescribeGroupsRequest { groups: vec![GROUP.into()], ..Default::default() })
        .await?
        .groups
        .remove(0);
    expect_code(described.error_code, ErrorCode::NONE, "DescribeGroups")?;
    ensure!(described.protocol_type == "consumer" && described.group_state == "Stable", "{described:?}");
    ensure!(described.members.len() == 1, "{described:?}");
    ensure!(
        described.members[0].member_assignment.windows(TOPIC.len()).any(|window| window == TOPIC.as_bytes())
    );
    let listed = kafka.call(5, &ListGroupsRequest::default()).await?.groups.remove(0);
    ensure!(listed.group_id == GROUP && listed.group_type == "consumer", "{listed:?}");
    let listed = fixture.cairn(&broker).run(["group", "list", "--output", "json"])?.json()?;
    ensure!(listed["type"] == "native", "{listed}");
    expect_code(commit(&mut kafka, 3).await?, ErrorCode::UNKNOWN_MEMBER_ID, "OffsetCommit")?;

    super::commit_and_close(members.remove(0)).await?;
    ensure!(
        fetch_offsets(&mut kafka).await? == vec![20; PARTITIONS as usize],
        "expected the Rust client's committed offsets"
    );
    expect_code(commit(&mut kafka, 15).await?, ErrorCode::NONE, "OffsetCommit of an empty group")?;
    let mut again = member(&client).build().await?;
    let record = tokio::time::timeout(TIMEOUT, again.next_record()).await?.context("open")??;
    ensure!(record.offset == 15, "expected the Kafka client's committed offset: {record:?}");
    drop(again);
    client.close().await;
    Ok(())
}

/// Encodes a classic assignment of the first `count` partitions.
fn assignment(count: u32) -> Bytes {
    let numbers = [count].into_iter().chain(0..count).chain([u32::MAX]).flat_map(u32::to_be_bytes);
    b"\0\0\0\0\0\x01\0\x06".iter().chain(TOPIC.as_bytes()).copied().chain(numbers).collect()
}

/// Joins and syncs as a classic member, and returns its assignment. As the leader, it assigns itself `own`.
async fn rejoin(kafka: &mut KafkaConnection, member_id: &str, own: Bytes) -> Result<Bytes> {
    let joined = kafka.call(9, &JoinGroupRequest { member_id: member_id.into(), ..join() }).await?;
    expect_code(joined.error_code, ErrorCode::NONE, "JoinGroup")?;
    let request = SyncGroupRequest {
        group_id: GROUP.into(),
        generation_id: joined.generation_id,
        member_id: member_id.into(),
        assignments: vec![SyncGroupRequestAssignment { member_id: member_id.into(), assignment: own }],
        ..Default::default()
    };
    let synced = kafka.call(4, &request).await?;
    expect_code(synced.error_code, ErrorCode::NONE, "SyncGroup")?;
    Ok(synced.assignment)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn native_member_converts_a_classic_group_and_shares_it() -> Result<()> {
    let fixture = fixture()?;
    let broker = start(&fixture, None)?;
    let client = client(&broker).await?;
    let mut kafka = KafkaConnection::open(broker.kafka_address()).await?;
    let initial = kafka.call(9, &join()).await?;
    expect_code(initial.error_code, ErrorCode::MEMBER_ID_REQUIRED, "the first JoinGroup")?;
    rejoin(&mut kafka, &initial.member_id, "opaque".into()).await?;
    let rejected = member(&client).build().await.err();
    let other =
        matches!(&rejected, Some(ConsumeError::Group(GroupError::OtherKind { group })) if group == GROUP);
    ensure!(other, "{rejected:?}");
    ensure!(client.admin().describe_group(GROUP).await?.summary.kind == GroupKind::Classic);

    rejoin(&mut kafka, &initial.member_id, assignment(PARTITIONS)).await?;
    let mut reads = Reads::default();
    let mut members = vec![member(&client).build().await?];
    let summary = client.admin().describe_group(GROUP).await?.summary;
    ensure!(summary.kind == GroupKind::Native && summary.members == 2, "{summary:?}");
    ensure!(rejoin(&mut kafka, &initial.member_id, Bytes::new()).await? == assignment(3));
    read(&mut members, &mut reads, |_, members| assignment_sizes(members) == [3]).await?;
    let leaving = vec![MemberIdentity { member_id: initial.member_id, ..Default::default() }];
    kafka
        .call(5, &LeaveGroupRequest { group_id: GROUP.into(), members: leaving, ..Default::default() })
        .await?;
    read(&mut members, &mut reads, |_, members| assignment_sizes(members) == [6]).await?;
    drop(members);
    client.close().await;
    Ok(())
}
