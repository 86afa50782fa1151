//! KIP-848 groups: membership, assignment, offsets, administration and migration from the classic protocol.

use super::{
    consumer_requests::{Consumer, describe, reconcile},
    group_requests::{self, SUBSCRIBED, commit, create_subscribed_topic, join_without_sync},
    transaction_requests::{Producer, Protocol},
};
use crate::kafka_oracle::side::Side;
use anyhow::{Result, ensure};
use bytes::{BufMut as _, Bytes};
use cairn_proto::kafka::{
    ApiKey,
    consumer_group::{ConsumerGroupDescribeRequest, ConsumerGroupHeartbeatRequest as Heartbeat},
    delete_groups::DeleteGroupsRequest,
    describe_groups::DescribeGroupsRequest,
    list_groups::{ListGroupsRequest, ListGroupsResponse},
    offset_delete::{OffsetDeleteRequest, OffsetDeleteRequestPartition, OffsetDeleteRequestTopic},
    offset_fetch::{OffsetFetchRequest, OffsetFetchRequestGroup},
    sync_group::SyncGroupRequestAssignment,
    transactions::TxnOffsetCommitRequest,
};

/// The member epochs that leave a group, and that leave it until the static member returns.
const LEAVE: i32 = -1;
const LEAVE_STATIC: i32 = -2;

/// Records the state of a member's group.
async fn record_group(side: &mut Side, case: &str, member: &Consumer) -> Result<()> {
    side.call_any(&format!("{}, {case}", member.group), 1, describe(&[&member.group])).await?;
    Ok(())
}

/// Creates a topic that a member's first heartbeat can be assigned. Apache Kafka serves a new topic before it tells the group
/// coordinator, but applies metadata changes one at a time. Once it serves a later topic, the coordinator has been told.
async fn create_assignable_topic(side: &mut Side, name: &str, partitions: i32) -> Result<()> {
    side.create_topic(name, partitions, &[]).await?;
    side.create_topic(&format!("after-{name}"), 1, &[]).await?;
    Ok(())
}

/// Creates a stable group whose only member, `a`, owns all of a topic's partitions.
async fn stable_member(
    side: &mut Side,
    version: i16,
    group: &str,
    topic: &str,
    partitions: usize,
) -> Result<Consumer> {
    let mut member = Consumer::new(version, group, "a");
    member.send_unrecorded(side, member.join(&[topic])).await?;
    reconcile(side, &mut [&mut member], partitions).await?;
    Ok(member)
}

pub(crate) async fn consumer_group_validation(side: &mut Side) -> Result<()> {
    create_assignable_topic(side, "validated", 2).await?;
    for version in ApiKey::ConsumerGroupHeartbeat.served() {
        let new = Consumer::new(version, "", "a");
        let join = || new.join(&["validated"]);
        let text = |text: &str| Some(text.to_owned());
        side.call_any("an empty group id", version, join()).await?;
        let requests = [
            ("no member id", Heartbeat { member_id: String::new(), ..join() }),
            ("no rebalance timeout", Heartbeat { rebalance_timeout_ms: -1, ..join() }),
            ("no subscription", Heartbeat { subscribed_topic_names: None, ..join() }),
            ("an empty subscription", new.join(&[])),
            ("an unknown topic", new.join(&["absent"])),
            ("no list of owned partitions", Heartbeat { topic_partitions: None, ..join() }),
            ("an empty instance id", Heartbeat { instance_id: text(""), ..join() }),
            ("an empty rack", Heartbeat { rack_id: text(""), ..join() }),
            ("an unknown assignor", Heartbeat { server_assignor: text("nonsense"), ..join() }),
            ("the uniform assignor", Heartbeat { server_assignor: text("uniform"), ..join() }),
            ("no assignor", Heartbeat { server_assignor: None, ..join() }),
            ("a heartbeat to an unknown group", new.heartbeat_in(3)),
            ("leaving an unknown group", new.heartbeat_in(LEAVE)),
            ("a static leave without an instance id", new.heartbeat_in(LEAVE_STATIC)),
            ("epoch -3", new.heartbeat_in(-3)),
        ];
        for (index, (case, request)) in requests.into_iter().enumerate() {
            let group_id = format!("validated-{version}-{index}");
            side.call_any(case, version, Heartbeat { group_id, ..request }).await?;
        }
        let member = stable_member(side, version, &format!("validated-{version}"), "validated", 2).await?;
        for (case, request) in [
            ("an unknown member", Heartbeat { member_id: "nobody".into(), ..member.heartbeat() }),
            (
                "an unknown member leaves",
                Heartbeat { member_id: "nobody".into(), ..member.heartbeat_in(LEAVE) },
            ),
            ("a heartbeat without a member id", Heartbeat { member_id: String::new(), ..member.heartbeat() }),
            (
                "joining with owned partitions",
                Heartbeat {
                    topic_partitions: member.confirm().topic_partitions,
                    ..member.join(&["validated"])
                },
            ),
            ("a later epoch", member.heartbeat_in(member.epoch + 100)),
        ] {
            side.call_any(case, version, request).await?;
        }
    }
    Ok(())
}

pub(crate) async fn consumer_group_reconciliation(side: &mut Side) -> Result<()> {
    side.create_topic("reconciled", 4, &[]).await?;
    create_assignable_topic(side, "reconciled-too", 2).await?;
    for version in ApiKey::ConsumerGroupHeartbeat.served() {
        let group = &format!("reconciling-{version}");
        let mut a = Consumer::new(version, group, "a");
        let mut b = Consumer::new(version, group, "b");
        a.send(side, "a joins", a.join(&["reconciled"])).await?;
        a.send(side, "a confirms", a.confirm()).await?;
        a.send(side, "a is stable", a.heartbeat()).await?;
        let first_epoch = a.epoch;
        b.send(side, "b joins", b.join(&["reconciled"])).await?;
        a.send(side, "a must release", a.heartbeat()).await?;
        a.send(side, "a has not released", a.heartbeat()).await?;
        b.send(side, "b waits", b.confirm()).await?;
        record_group(side, "while a releases", &a).await?;
        a.send(side, "a has released", a.confirm()).await?;
        b.send(side, "b receives", b.heartbeat()).await?;
        reconcile(side, &mut [&mut a, &mut b], 4).await?;
        record_group(side, "with two members", &a).await?;
        a.send(side, "the previous epoch", Heartbeat { member_epoch: first_epoch, ..a.confirm() }).await?;
        b.send(side, "b rejoins", b.join(&["reconciled"])).await?;
        reconcile(side, &mut [&mut a, &mut b], 4).await?;

        let both = a.join(&["reconciled", "reconciled-too"]).subscribed_topic_names;
        a.send(side, "a subscribes to more", Heartbeat { subscribed_topic_names: both, ..a.heartbeat() })
            .await?;
        reconcile(side, &mut [&mut a, &mut b], 6).await?;
        b.send(side, "b leaves", b.heartbeat_in(LEAVE)).await?;
        a.send(side, "a takes over", a.heartbeat()).await?;
        reconcile(side, &mut [&mut a], 6).await?;
        side.call_any("a much older epoch", version, a.heartbeat_in(first_epoch)).await?;
        a.send(side, "a leaves", a.heartbeat_in(LEAVE)).await?;
        side.call_any("a leaves again", version, a.heartbeat_in(LEAVE)).await?;
        record_group(side, "without members", &a).await?;
    }
    Ok(())
}

pub(crate) async fn consumer_group_static_members(side: &mut Side) -> Result<()> {
    create_assignable_topic(side, "held", 2).await?;
    for version in ApiKey::ConsumerGroupHeartbeat.served() {
        let group = &format!("holding-{version}");
        let mut a = Consumer::new(version, group, "a");
        let mut b = Consumer::new(version, group, "b");
        let as_instance =
            |instance: &str, request| Heartbeat { instance_id: Some(instance.into()), ..request };
        a.send(side, "a joins", as_instance("one", a.join(&["held"]))).await?;
        reconcile(side, &mut [&mut a], 2).await?;
        b.send(side, "the instance id is in use", as_instance("one", b.join(&["held"]))).await?;
        side.call_any("another member's instance id", version, as_instance("one", b.heartbeat_in(a.epoch)))
            .await?;
        side.call_any("an unknown instance id", version, as_instance("two", a.heartbeat())).await?;
        let epoch = a.epoch;
        a.send(side, "a leaves to return", as_instance("one", a.heartbeat_in(LEAVE_STATIC))).await?;
        record_group(side, "while the instance is away", &a).await?;
        b.send(side, "b takes the instance id", as_instance("one", b.join(&["held"]))).await?;
        reconcile(side, &mut [&mut b], 2).await?;
        side.call_any("the replaced member", version, as_instance("one", a.heartbeat_in(epoch))).await?;
        record_group(side, "after the return", &b).await?;
        b.send(side, "b leaves permanently", as_instance("one", b.heartbeat_in(LEAVE))).await?;
        record_group(side, "without members", &b).await?;
    }
    Ok(())
}

pub(crate) async fn consumer_group_patterns(side: &mut Side) -> Result<()> {
    for topic in ["matched-1", "matched-2", "matched-1-not", "named"] {
        side.create_topic(topic, 1, &[]).await?;
    }
    let with_pattern =
        |pattern: &str, request| Heartbeat { subscribed_topic_regex: Some(pattern.into()), ..request };
    let mut member = Consumer::new(1, "matching", "a");
    for (case, pattern) in [("an invalid pattern", "("), ("a look-ahead", "(?=a)b")] {
        member.send(side, case, with_pattern(pattern, member.join(&[]))).await?;
    }
    // Apache Kafka resolves a pattern in the background, so only the stable results are compared.
    let only_pattern = Heartbeat { subscribed_topic_names: None, ..member.join(&[]) };
    member.send_unrecorded(side, with_pattern("matched-[0-9]", only_pattern)).await?;
    reconcile(side, &mut [&mut member], 2).await?;
    record_group(side, "a pattern", &member).await?;
    let named = Heartbeat { subscribed_topic_names: Some(vec!["named".into()]), ..member.heartbeat() };
    member.send_unrecorded(side, named).await?;
    reconcile(side, &mut [&mut member], 3).await?;
    record_group(side, "a pattern and a name", &member).await?;
    member.send_unrecorded(side, with_pattern("", member.heartbeat())).await?;
    reconcile(side, &mut [&mut member], 1).await?;
    record_group(side, "the pattern is removed", &member).await
}

pub(crate) async fn consumer_group_offsets(side: &mut Side) -> Result<()> {
    const TOPIC: &str = "consumed";
    const GROUP: &str = "consuming";
    side.create_topic(TOPIC, 2, &[]).await?;
    side.create_topic("not-consumed", 1, &[]).await?;
    let mut a = stable_member(side, 1, GROUP, TOPIC, 2).await?;
    let first_epoch = a.epoch;
    let mut b = Consumer::new(1, GROUP, "b");
    b.send_unrecorded(side, b.join(&[TOPIC])).await?;
    reconcile(side, &mut [&mut a, &mut b], 2).await?;
    let producer = Producer::init(side, GROUP, Protocol::V2).await?;
    for (case, (id, epoch), partition) in [
        ("the current epoch", ("a", a.epoch), (TOPIC, 0)),
        ("another member's partition", ("a", a.epoch), (TOPIC, 1)),
        ("a topic without a subscription", ("a", a.epoch), ("not-consumed", 0)),
        ("an older epoch and a kept partition", ("a", first_epoch), (TOPIC, 0)),
        ("an older epoch and a released partition", ("a", first_epoch), (TOPIC, 1)),
        ("a later epoch", ("a", a.epoch + 100), (TOPIC, 0)),
        ("an unknown member", ("nobody", a.epoch), (TOPIC, 0)),
        ("no member", ("", -1), (TOPIC, 0)),
    ] {
        for version in [8, 9] {
            side.call(case, version, &commit(GROUP, (id, epoch), partition, 5, None)).await?;
        }
        let request = producer.commit_offset(GROUP, partition, 6);
        side.call_any(
            case,
            5,
            TxnOffsetCommitRequest { member_id: id.into(), generation_id: epoch, ..request },
        )
        .await?;
    }
    for (case, member_id, member_epoch) in [
        ("the current epoch", Some("a"), a.epoch),
        ("an older epoch", Some("a"), first_epoch),
        ("a later epoch", Some("a"), a.epoch + 100),
        ("an unknown member", Some("nobody"), a.epoch),
        ("no member", None, -1),
    ] {
        let member_id = member_id.map(Into::into);
        let groups =
            vec![OffsetFetchRequestGroup { group_id: GROUP.into(), member_id, member_epoch, topics: None }];
        side.call_any(case, 9, OffsetFetchRequest { groups, require_stable: false, ..Default::default() })
            .await?;
    }
    Ok(())
}

pub(crate) async fn consumer_group_administration(side: &mut Side) -> Result<()> {
    const TOPIC: &str = "administered";
    side.create_topic(TOPIC, 2, &[]).await?;
    side.create_topic("not-administered", 1, &[]).await?;
    stable_member(side, 1, "modern-stable", TOPIC, 2).await?;
    let mut left = stable_member(side, 1, "modern-left", TOPIC, 2).await?;
    left.send_unrecorded(side, left.heartbeat_in(LEAVE)).await?;
    group_requests::join_as_leader(side, "modern-not").await?;
    for group in ["modern-stable", "modern-left", "modern-not", "unheard-of", ""] {
        let case = &format!("group '{group}'");
        for version in ApiKey::ConsumerGroupDescribe.served() {
            let request =
                ConsumerGroupDescribeRequest { include_authorized_operations: true, ..describe(&[group]) };
            side.call_any(case, version, request).await?;
        }
        for version in [5, 6] {
            let request = DescribeGroupsRequest { groups: vec![group.into()], ..Default::default() };
            side.call(case, version, &request).await?;
        }
    }
    side.call_any("many", 1, describe(&["modern-left", "unheard-of", "modern-stable"])).await?;
    side.call_any("none", 1, describe(&[])).await?;
    for (version, state, kind) in [
        (0, None, None),
        (4, None, None),
        (5, None, None),
        (5, Some("Stable"), None),
        (5, None, Some("consumer")),
        (5, None, Some("classic")),
    ] {
        let filter = |value: Option<&str>| value.map(Into::into).into_iter().collect();
        let request = ListGroupsRequest { states_filter: filter(state), types_filter: filter(kind) };
        let keep_own_groups = |response: &mut ListGroupsResponse| {
            response.groups.retain(|group| group.group_id.starts_with("modern-"))
        };
        side.call_with(&format!("state {state:?}, type {kind:?}"), version, &request, keep_own_groups)
            .await?;
    }
    let topic = |name: &str| OffsetDeleteRequestTopic {
        name: name.into(),
        partitions: vec![OffsetDeleteRequestPartition::default()],
    };
    let topics = vec![topic(TOPIC), topic("not-administered")];
    side.call("a group with a member", 0, &OffsetDeleteRequest { group_id: "modern-stable".into(), topics })
        .await?;
    let groups_names = vec!["modern-stable".into(), "modern-left".into()];
    side.call("groups with and without members", 2, &DeleteGroupsRequest { groups_names }).await?;
    record_group(side, "after its deletion", &left).await
}

/// Encodes version 0 of a classic assignment of both partitions of `SUBSCRIBED`.
fn classic_assignment(user_data: &[u8]) -> Result<Bytes> {
    let mut bytes = Vec::new();
    bytes.put_i16(0);
    bytes.put_i32(1);
    bytes.put_i16(SUBSCRIBED.len().try_into()?);
    bytes.put_slice(SUBSCRIBED.as_bytes());
    for number in [2, 0, 1, user_data.len().try_into()?] {
        bytes.put_i32(number);
    }
    bytes.put_slice(user_data);
    Ok(bytes.into())
}

/// Creates a stable classic group of one member, and returns its member id and generation.
async fn classic_member(side: &mut Side, group: &str, assignment: Bytes) -> Result<(String, i32)> {
    let joined = join_without_sync(side, group).await?;
    let mut request = group_requests::sync(5, group, (&joined.member_id, joined.generation_id));
    request.assignments =
        vec![SyncGroupRequestAssignment { member_id: joined.member_id.clone(), assignment }];
    let synced = side.kafka.call(5, &request).await?;
    ensure!(synced.error_code.is_none(), "{synced:?}");
    Ok((joined.member_id, joined.generation_id))
}

pub(crate) async fn consumer_group_migration(side: &mut Side) -> Result<()> {
    create_subscribed_topic(side).await?;
    for (case, group, assignment) in [
        ("an assignment with user data", "migrating-user-data", classic_assignment(b"data")?),
        ("an assignment that does not decode", "migrating-noise", Bytes::from_static(b"noise")),
    ] {
        classic_member(side, group, assignment).await?;
        side.call_any(case, 1, Consumer::new(1, group, "a").join(&[SUBSCRIBED])).await?;
    }
    side.kafka.call(8, &commit("migrating-offsets", ("", -1), (SUBSCRIBED, 0), 1, None)).await?;
    let request = Consumer::new(1, "migrating-offsets", "a").join(&[SUBSCRIBED]);
    side.call_any("a group with offsets only", 1, request).await?;

    const GROUP: &str = "migrating";
    let (id, generation) = classic_member(side, GROUP, classic_assignment(b"")?).await?;
    // This id sorts after the classic member's on both brokers.
    let mut member = Consumer::new(1, GROUP, "z");
    member.send(side, "joining a classic group", member.join(&[SUBSCRIBED])).await?;
    side.call("the classic member must release", 4, &group_requests::heartbeat(GROUP, (&id, generation)))
        .await?;
    side.call("the classic member commits", 8, &commit(GROUP, (&id, generation), (SUBSCRIBED, 1), 5, None))
        .await?;
    let rejoined = side.kafka.call(9, &group_requests::join(9, GROUP, &id)).await?;
    let classic = (id.as_str(), rejoined.generation_id);
    let outcome =
        format!("{}, leader {:?}, {} members", rejoined.error_code, rejoined.leader, rejoined.members.len());
    side.record("the classic member rejoins", [("response".to_owned(), outcome)]);
    side.call("the classic member syncs", 5, &group_requests::sync(5, GROUP, classic)).await?;
    reconcile(side, &mut [&mut member], 1).await?;
    side.call("the classic member is stable", 4, &group_requests::heartbeat(GROUP, classic)).await?;
    let later = (classic.0, classic.1 + 100);
    side.call("a later generation", 4, &group_requests::heartbeat(GROUP, later)).await?;
    side.call("a later generation", 8, &commit(GROUP, later, (SUBSCRIBED, 0), 5, None)).await?;
    record_group(side, "with both protocols", &member).await?;
    side.call("the classic member leaves", 5, &group_requests::leave(5, GROUP, &[(&id, None)])).await?;
    reconcile(side, &mut [&mut member], 2).await?;
    record_group(side, "without the classic member", &member).await
}
