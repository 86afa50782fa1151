//! Share groups: membership, administration, start offsets and settings.

use super::{
    batches::batch,
    consumer_requests::{Consumer, describe as describe_consumers},
    group_requests::{commit, join, offset_fetch},
    settings::{GROUP, SET, alter, describe as describe_settings},
};
use crate::kafka_oracle::side::{Side, poll_until};
use anyhow::{Result, bail, ensure};
use cairn_proto::kafka::{
    ApiKey, ResponseBody,
    delete_groups::DeleteGroupsRequest,
    describe_groups::DescribeGroupsRequest,
    find_coordinator::FindCoordinatorRequest,
    incremental_alter_configs::IncrementalAlterConfigsRequest,
    list_groups::{ListGroupsRequest, ListGroupsResponse},
    share_group::ShareGroupDescribeRequest,
    share_offsets::RequestedTopic,
};
use cairn_tests::kafka_share::{ShareMember, delete_offsets, describe_offsets, reset_offset};
use uuid::Uuid;

const LEAVE: i32 = -1;

/// Joins, and waits for the member's partitions. Apache Kafka assigns them after it has stored their state. Returns the
/// member epoch.
pub(super) async fn join_and_wait(side: &mut Side, member: &ShareMember, topic: &str) -> Result<i32> {
    // Apache Kafka creates its offsets topic on the first lookup.
    side.kafka.call(0, &FindCoordinatorRequest { key: topic.into(), ..Default::default() }).await?;
    let mut epoch = 0;
    poll_until("the member has partitions", async || {
        let response = side.kafka.call_any(1, member.heartbeat(epoch, &[topic])).await?;
        let ResponseBody::ShareGroupHeartbeat(response) = response else { bail!("{response:?}") };
        ensure!(response.error_code.is_none() || response.error_code.retriable(), "{response:?}");
        epoch = response.member_epoch;
        Ok(response.assignment.is_some_and(|assigned| !assigned.topic_partitions.is_empty()).then_some(epoch))
    })
    .await
}

/// Creates a topic with two partitions. The first one has `batches` batches of three records.
pub(super) async fn create_filled_topic(side: &mut Side, topic: &str, batches: usize) -> Result<Uuid> {
    let id = side.create_topic(topic, 2, &[]).await?;
    for _ in 0..batches {
        let produced = side.kafka.produce(9, topic, batch(&[b"a", b"b", b"c"])?).await?;
        ensure!(produced.error_code.is_none(), "{produced:?}");
    }
    Ok(id)
}

fn describe(groups: &[&str]) -> ShareGroupDescribeRequest {
    let group_ids = groups.iter().map(|group| (*group).into()).collect();
    ShareGroupDescribeRequest { group_ids, include_authorized_operations: true }
}

pub(crate) async fn share_group_membership(side: &mut Side) -> Result<()> {
    let topic = "jobs";
    let group = "workers";
    let id = side.create_topic(topic, 2, &[]).await?;
    let member = |group, name| ShareMember::new(group, name, id);
    let a = member(group, "a");
    let stranger = member(group, "b");
    let epoch = join_and_wait(side, &a, topic).await?;
    let mut no_topics = stranger.heartbeat(0, &[]);
    let mut no_rack = stranger.heartbeat(0, &[topic]);
    no_topics.subscribed_topic_names = None;
    no_rack.rack_id = Some(String::new());
    for (case, request) in [
        ("a heartbeat", a.heartbeat(epoch, &[])),
        ("an empty group id", member("", "a").heartbeat(0, &[topic])),
        ("no member id", member(group, "").heartbeat(0, &[topic])),
        ("no subscription", no_topics),
        ("an empty subscription", member("unsubscribed", "a").heartbeat(0, &[])),
        ("an empty rack", no_rack),
        ("epoch -2", a.heartbeat(-2, &[])),
        ("a later epoch", a.heartbeat(epoch + 100, &[])),
        ("an unknown member", stranger.heartbeat(epoch, &[])),
        ("an unknown member leaves", stranger.heartbeat(LEAVE, &[])),
        ("an unknown group", member("absent", "a").heartbeat(3, &[])),
        ("an unknown topic", member("waiting", "a").heartbeat(0, &["absent"])),
        ("joining again", a.heartbeat(0, &[topic])),
    ] {
        side.call_any(case, 1, request).await?;
    }
    side.call_any("with a member", 1, describe(&[group, "absent", ""])).await?;
    other_group_types(side, group, topic).await?;

    let delete = DeleteGroupsRequest { groups_names: vec![group.into()] };
    side.call("with a member", 2, &delete).await?;
    side.call_any("leaving", 1, a.heartbeat(LEAVE, &[])).await?;
    side.call_any("without members", 1, describe(&[group])).await?;
    side.call("without members", 2, &delete).await?;
    side.call_any("deleted", 1, describe(&[group])).await?;
    Ok(())
}

/// Sends the requests of consumer groups to the share group `group`, and the reverse.
async fn other_group_types(side: &mut Side, group: &str, topic: &str) -> Result<()> {
    let case = "a share group";
    side.call_any(case, 1, describe_consumers(&[group])).await?;
    side.call_any(case, 6, DescribeGroupsRequest { groups: vec![group.into()], ..Default::default() })
        .await?;
    side.call_any(case, 1, Consumer::new(1, group, "c").join(&[topic])).await?;
    side.call(case, 5, &join(5, group, "")).await?;
    side.call(case, 8, &commit(group, ("", -1), (topic, 0), 0, None)).await?;
    side.call(case, 7, &offset_fetch(7, &[group], None)).await?;
    for kind in ["share", "consumer"] {
        let request = ListGroupsRequest { types_filter: vec![kind.into()], ..Default::default() };
        let only_this =
            |response: &mut ListGroupsResponse| response.groups.retain(|each| each.group_id == group);
        side.call_with(&format!("the type {kind}"), 5, &request, only_this).await?;
    }

    let case = "a consumer group";
    let other = "not-workers";
    let mut consumer = Consumer::new(1, other, "c");
    consumer.send_unrecorded(side, consumer.join(&[topic])).await?;
    side.call_any(case, 1, ShareMember::new(other, "a", Uuid::nil()).heartbeat(0, &[topic])).await?;
    side.call_any(case, 1, describe(&[other])).await?;
    side.call_any(case, 1, describe_offsets(other)).await?;
    side.call_any(case, 0, reset_offset(other, topic, 0, 0)).await?;
    side.call_any(case, 0, delete_offsets(other, topic)).await?;
    Ok(())
}

pub(crate) async fn share_group_offsets(side: &mut Side) -> Result<()> {
    let topic = "reset";
    let group = "resetting";
    let id = create_filled_topic(side, topic, 2).await?;
    side.create_topic("never-read", 1, &[]).await?;
    // Apache Kafka creates its topic of share state on the first use.
    join_and_wait(side, &ShareMember::new("first-use", "a", id), topic).await?;
    side.call_any("an unknown group", 1, describe_offsets(group)).await?;
    side.call_any("an unknown group", 0, delete_offsets(group, topic)).await?;
    for (case, request) in [
        ("a new group", reset_offset(group, topic, 0, 2)),
        ("an unknown topic", reset_offset(group, "absent", 0, 2)),
        ("an unknown partition", reset_offset(group, topic, 7, 2)),
        ("an empty group id", reset_offset("", topic, 0, 2)),
    ] {
        side.call_any(case, 0, request).await?;
    }
    let mut by_name = describe_offsets(group);
    let requested = |name: &str| RequestedTopic { topic_name: name.into(), partitions: vec![0] };
    by_name.groups[0].topics = Some([topic, "never-read", "absent"].map(requested).into());
    for version in ApiKey::DescribeShareGroupOffsets.served() {
        side.call_any("all topics", version, describe_offsets(group)).await?;
        side.call_any("by name", version, by_name.clone()).await?;
    }
    let member = ShareMember::new(group, "a", id);
    join_and_wait(side, &member, topic).await?;
    side.call_any("with a member", 0, reset_offset(group, topic, 0, 0)).await?;
    side.call_any("with a member", 0, delete_offsets(group, topic)).await?;
    side.kafka.call_any(1, member.heartbeat(LEAVE, &[])).await?;
    for (case, name) in
        [("an unknown topic", "absent"), ("an unread topic", "never-read"), ("a topic", topic)]
    {
        side.call_any(case, 0, delete_offsets(group, name)).await?;
    }
    side.call_any("deleted offsets", 1, describe_offsets(group)).await?;
    Ok(())
}

pub(crate) async fn share_group_settings(side: &mut Side) -> Result<()> {
    side.create_topic("not-for-dead-letters", 1, &[]).await?;
    let valid = [
        ("share.auto.offset.reset", "by_duration:PT1H"),
        ("share.delivery.count.limit", "3"),
        ("share.heartbeat.interval.ms", "6000"),
        ("share.isolation.level", "read_committed"),
        ("share.partition.max.record.locks", "500"),
        ("share.record.lock.duration.ms", "20000"),
        ("share.renew.acknowledge.enable", "false"),
        ("share.session.timeout.ms", "50000"),
    ];
    let unusual = [
        ("share.auto.offset.reset", "none"),
        ("share.delivery.count.limit", "0"),
        ("share.delivery.count.limit", "100"),
        ("share.isolation.level", "serializable"),
        ("share.partition.max.record.locks", "10"),
        ("share.record.lock.duration.ms", "1000"),
        ("errors.deadletterqueue.topic.name", "absent"),
        ("errors.deadletterqueue.topic.name", "not-for-dead-letters"),
        ("errors.deadletterqueue.topic.name", "__consumer_offsets"),
    ];
    for (group, settings) in [("tuned", &valid[..]), ("mistuned", &unusual[..])] {
        for (name, value) in settings {
            let resources = vec![alter(GROUP, group, &[(name, SET, Some(value))])];
            let request = IncrementalAlterConfigsRequest { resources, validate_only: false };
            side.call(&format!("{name}={value}"), 1, &request).await?;
        }
    }
    // Changes become visible in order, so the settings have been applied once this topic exists.
    side.create_topic("after-share-settings", 1, &[]).await?;
    for group in ["tuned", "untuned"] {
        side.call(group, 4, &describe_settings(GROUP, group, Some(&valid.map(|(name, _)| name)))).await?;
    }
    Ok(())
}
