//! Group requests with invalid fields. The broker must return a descriptive error and keep no state for them.

use super::{TOPIC, TestServer};
use anyhow::{Result, ensure};
use cairn_proto::v1::{
    CommitOffsetsRequest, DeleteGroupRequest, DeleteOffsetsRequest, DescribeGroupRequest, ErrorCode,
    FetchOffsetsRequest, FindCoordinatorRequest, GroupHeartbeatRequest, LeaveGroupRequest, ListGroupsRequest,
    OffsetToCommit, TopicPartitions, groups_client::GroupsClient,
};
use tonic::transport::Channel;

const GROUP: &str = "attacked";

fn heartbeat() -> GroupHeartbeatRequest {
    GroupHeartbeatRequest {
        group: GROUP.into(),
        member_id: "member".into(),
        session_timeout_ms: 10_000,
        rebalance_timeout_ms: 10_000,
        topics: vec![TOPIC.into()],
        ..Default::default()
    }
}

fn invalid_heartbeats() -> Vec<GroupHeartbeatRequest> {
    let long = "x".repeat(250);
    let many = (0..1001).map(|number| format!("t{number}")).collect();
    vec![
        GroupHeartbeatRequest { group: String::new(), ..heartbeat() },
        GroupHeartbeatRequest { group: "x".repeat(32 << 10), ..heartbeat() },
        GroupHeartbeatRequest { member_id: String::new(), ..heartbeat() },
        GroupHeartbeatRequest { member_id: long.clone(), ..heartbeat() },
        GroupHeartbeatRequest { instance_id: long.clone(), ..heartbeat() },
        GroupHeartbeatRequest { member_epoch: -1, ..heartbeat() },
        GroupHeartbeatRequest { known_epoch: i32::MIN, ..heartbeat() },
        GroupHeartbeatRequest { member_epoch: i32::MAX, known_epoch: i32::MAX, ..heartbeat() },
        GroupHeartbeatRequest { session_timeout_ms: 0, ..heartbeat() },
        GroupHeartbeatRequest { session_timeout_ms: u32::MAX, ..heartbeat() },
        GroupHeartbeatRequest { topics: Vec::new(), ..heartbeat() },
        GroupHeartbeatRequest { topics: vec![String::new()], ..heartbeat() },
        GroupHeartbeatRequest { topics: vec![long], ..heartbeat() },
        GroupHeartbeatRequest { topics: many, ..heartbeat() },
    ]
}

fn commit(offset: OffsetToCommit) -> CommitOffsetsRequest {
    CommitOffsetsRequest { group: GROUP.into(), offsets: vec![offset], ..Default::default() }
}

async fn check_invalid_commits(groups: &mut GroupsClient<Channel>) -> Result<()> {
    let good = || OffsetToCommit { topic: TOPIC.into(), offset: 1, leader_epoch: -1, ..Default::default() };
    let unknown_member =
        CommitOffsetsRequest { member_id: "nobody".into(), commit_number: 1, ..commit(good()) };
    let many = vec![good(); 200_000 / 8];
    for request in [
        commit(OffsetToCommit { offset: -1, ..good() }),
        commit(OffsetToCommit { leader_epoch: -2, ..good() }),
        commit(OffsetToCommit { partition: u32::MAX, ..good() }),
        commit(OffsetToCommit { metadata: "x".repeat(4097), ..good() }),
        CommitOffsetsRequest { group: String::new(), ..commit(good()) },
        CommitOffsetsRequest { offsets: many, ..commit(good()) },
        unknown_member,
    ] {
        let label: String = format!("{request:?}").chars().take(200).collect();
        let response = groups.commit_offsets(request).await?.into_inner();
        ensure!(response.error() != ErrorCode::None && !response.message.is_empty(), "{label}: {response:?}");
    }
    for offset in [
        OffsetToCommit { partition: 2_000_000, ..good() },
        OffsetToCommit { topic: "no-such-topic".into(), ..good() },
        OffsetToCommit { topic_id: vec![7; 16].into(), ..good() },
        OffsetToCommit { topic_id: vec![7; 1000].into(), ..good() },
    ] {
        let response = groups.commit_offsets(commit(offset)).await?.into_inner();
        let [rejection] = &response.refused[..] else { anyhow::bail!("{response:?}") };
        ensure!(
            rejection.error() == ErrorCode::UnknownTopicOrPartition && !rejection.message.is_empty(),
            "{response:?}"
        );
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalid_group_requests_are_rejected() -> Result<()> {
    let server = TestServer::start().await?;
    let mut groups = GroupsClient::new(server.channel.clone());
    for request in invalid_heartbeats() {
        let label: String = format!("{request:?}").chars().take(300).collect();
        let response = groups.heartbeat(request).await?.into_inner();
        ensure!(response.error() != ErrorCode::None && !response.message.is_empty(), "{label}: {response:?}");
        ensure!(
            response.message.len() < 2000,
            "{label}: the message repeats {} bytes",
            response.message.len()
        );
    }
    check_invalid_commits(&mut groups).await?;
    for group in ["x".repeat(32 << 10), "x".repeat(512 << 10)] {
        let found = groups.find_coordinator(FindCoordinatorRequest { group: group.clone() }).await?;
        let described = groups.describe_group(DescribeGroupRequest { group: group.clone() }).await?;
        let deleted =
            groups.delete_group(DeleteGroupRequest { group: group.clone(), allow_data_loss: false }).await?;
        let left = groups.leave(LeaveGroupRequest { group: group.clone(), ..Default::default() }).await?;
        let fetched = groups.fetch_offsets(FetchOffsetsRequest { group: group.clone(), topics: Vec::new() });
        let codes = [
            found.get_ref().error(),
            described.get_ref().error(),
            deleted.get_ref().error(),
            left.get_ref().error(),
            fetched.await?.get_ref().error(),
        ];
        ensure!(!codes.contains(&ErrorCode::None), "{} bytes: {codes:?}", group.len());
    }
    // If the broker copied the name for each partition, the second case would need over 100 GB.
    for (topic, partitions) in [(TOPIC.into(), 200_000), ("x".repeat(500_000), 500_000), ("x".repeat(500), 1)]
    {
        let topics = vec![TopicPartitions { topic, partitions: vec![0; partitions] }];
        let group = || GROUP.into();
        let fetched =
            groups.fetch_offsets(FetchOffsetsRequest { group: group(), topics: topics.clone() }).await?;
        ensure!(fetched.get_ref().error() == ErrorCode::InvalidRequest, "{:?}", fetched.get_ref().message);
        let deleted = groups.delete_offsets(DeleteOffsetsRequest { group: group(), topics }).await?;
        ensure!(deleted.get_ref().error() == ErrorCode::InvalidRequest, "{:?}", deleted.get_ref().message);
    }
    let large = GroupHeartbeatRequest { topics: vec!["x".repeat(2 << 20)], ..heartbeat() };
    ensure!(groups.heartbeat(large).await.is_err(), "an oversized request was accepted");
    let listed = groups.list_groups(ListGroupsRequest {}).await?.into_inner();
    ensure!(
        listed.error() == ErrorCode::None && listed.groups.is_empty(),
        "a rejected request created a group: {listed:?}"
    );
    server.stop().await
}
