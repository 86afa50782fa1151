//! Tests [`Groups`](crate::Groups) with classic, KIP-848 and gRPC members.

use super::{
    fixture::{Fixture, TIMEOUT},
    permissions::{call, cluster, group, topic},
    requests::{OPEN, SECRET, key, names, new_topic, non_member},
};
use bytes::Bytes;
use cairn_access::Operation::{Delete, Describe, Read};
use cairn_coordinator::{
    DeletedOffsets, OFFSETS_TOPIC,
    group::{Assignor, GroupError, JoinRequest, LeavingMember, SyncRequest, Waiter},
    groups::{MemberRef, NativeCommit},
    native::{ConsumerHeartbeat, NativeHeartbeat, Profile},
    subscription::{encode_subscription, topics_of},
};
use cairn_metadata::Command;
use std::collections::BTreeSet;

fn classic_join(topics: &[&str]) -> JoinRequest {
    JoinRequest {
        waiter: Waiter(0),
        member_id: String::new(),
        new_member_id: "m".into(),
        instance_id: None,
        client_id: "test".into(),
        client_host: String::new(),
        session_timeout: TIMEOUT,
        rebalance_timeout: TIMEOUT,
        protocol_type: "consumer".into(),
        assignors: vec![Assignor { name: "range".into(), metadata: encode_subscription(&names(topics)) }],
        requires_member_id: false,
        may_skip_assignment: false,
    }
}

/// The heartbeat waits for the first assignment, which the coordinator sends once it is durable.
fn native_join(topics: &[&str]) -> NativeHeartbeat {
    let profile = Profile {
        instance_id: None,
        client_id: "test".into(),
        client_host: String::new(),
        session_timeout: TIMEOUT,
        rebalance_timeout: TIMEOUT,
        topics: names(topics).into(),
    };
    NativeHeartbeat {
        waiter: Waiter(0),
        member_id: "m".into(),
        epoch: 0,
        known_epoch: 0,
        profile,
        wait: TIMEOUT,
    }
}

fn consumer_join(topics: &[&str]) -> ConsumerHeartbeat {
    ConsumerHeartbeat {
        member_id: "m".into(),
        rebalance_timeout: Some(TIMEOUT),
        topics: Some(names(topics)),
        owned: Some(BTreeSet::new()),
        ..ConsumerHeartbeat::default()
    }
}

fn leaving(member_id: &str) -> LeavingMember {
    LeavingMember { member_id: member_id.into(), instance_id: None }
}

#[tokio::test]
async fn calls_of_classic_members_need_their_permissions() {
    let broker = Fixture::start().await;
    let groups = broker.groups();
    let joined = groups.join_group(&broker.root, "g", classic_join(&[OPEN]), None).await.unwrap();
    let member = MemberRef { member_id: joined.member_id, instance_id: None, generation: joined.generation };
    let sync = SyncRequest {
        waiter: Waiter(0),
        member_id: member.member_id.clone(),
        instance_id: None,
        generation: member.generation,
        protocol_type: None,
        protocol: None,
        assignments: vec![(member.member_id.clone(), Bytes::new())],
    };
    let read = [group(Read, "g")];
    let describe = [group(Describe, "g")];
    let calls = vec![
        call(&describe, async |user| groups.find_coordinator(user, "g").await),
        call(&describe, async |user| groups.wait_for_group(user, "g").await),
        call(&describe, async |user| groups.describe_group(user, "g")),
        call(&read, async |user| groups.sync_group(user, "g", sync.clone(), None).await),
        call(&read, async |user| groups.heartbeat(user, "g", &member).await),
        call(&read, async |user| groups.commit_offsets(user, "g", &member, broker.offsets(&[OPEN])).await),
        call(&read, async |user| groups.leave_group(user, "g", &[leaving(&member.member_id)])),
        call(&read, async |user| groups.join_group(user, "g", classic_join(&[OPEN]), None).await),
    ];
    broker.check_permissions(calls).await;
    broker.stop().await;
}

#[tokio::test]
async fn calls_of_other_members_need_their_permissions() {
    let broker = Fixture::start().await;
    let groups = broker.groups();
    let epoch =
        groups.native_heartbeat(&broker.root, "native", native_join(&[OPEN]), None).await.unwrap().epoch;
    let commit = NativeCommit { member_id: "m".into(), epoch, number: 1, offsets: broker.offsets(&[OPEN]) };
    let update =
        groups.consumer_heartbeat(&broker.root, "kafka", consumer_join(&[OPEN, SECRET])).await.unwrap();
    let member = MemberRef { member_id: "m".into(), instance_id: None, generation: update.epoch };
    let with_topics = |permission| [permission, topic(Describe, OPEN), topic(Describe, SECRET)];
    let calls = vec![
        call(&[group(Read, "native")], async |user| {
            groups.native_commit(user, "native", commit.clone()).await
        }),
        call(&[group(Read, "native")], async |user| groups.native_leave(user, "native", "m")),
        call(&with_topics(group(Read, "native")), async |user| {
            groups.native_heartbeat(user, "native", native_join(&[OPEN, SECRET]), None).await
        }),
        call(&[group(Describe, "kafka")], async |user| groups.check_offset_fetch(user, "kafka", &member)),
        call(&with_topics(group(Describe, "kafka")), async |user| groups.describe_consumers(user, "kafka")),
        call(&with_topics(group(Read, "new")), async |user| {
            groups.consumer_heartbeat(user, "new", consumer_join(&[OPEN, SECRET])).await
        }),
    ];
    broker.check_permissions(calls).await;
    broker.stop().await;
}

#[tokio::test]
async fn calls_on_offsets_need_their_permissions() {
    let broker = Fixture::start().await;
    let groups = broker.groups();
    groups.set_offsets(&broker.root, "g", broker.offsets(&[OPEN, SECRET])).await.unwrap();
    let keys = [key(OPEN), key(SECRET)];
    let describe = [group(Describe, "g"), topic(Describe, OPEN), topic(Describe, SECRET)];
    let calls = vec![
        call(&describe, async |user| groups.committed_offsets(user, "g", Some(&keys))),
        call(&describe, async |user| groups.stable_offsets(user, "g", Some(&keys)).await),
        call(&[group(Delete, "g"), topic(Read, OPEN), topic(Read, SECRET)], async |user| {
            groups.delete_offsets(user, "g", keys.to_vec()).await
        }),
        call(&[group(Read, "g")], async |user| groups.set_offsets(user, "g", broker.offsets(&[OPEN])).await),
        call(&[group(Delete, "g")], async |user| groups.delete_group(user, "g").await),
    ];
    broker.check_permissions(calls).await;
    broker.stop().await;
}

#[tokio::test]
async fn lists_omit_hidden_groups_and_offsets() {
    let broker = Fixture::start().await;
    let groups = broker.groups();
    for name in ["g", "hidden"] {
        groups
            .commit_offsets(&broker.root, name, &non_member(), broker.offsets(&[OPEN, SECRET]))
            .await
            .unwrap();
    }
    let user = broker.user(&[group(Describe, "g"), topic(Describe, OPEN)]).await;
    let operator = broker.user(&[cluster(Describe)]).await;
    assert_eq!(Vec::from_iter(groups.list_groups(&user).unwrap().into_keys()), ["g"]);
    assert_eq!(Vec::from_iter(groups.list_groups(&operator).unwrap().into_keys()), ["g", "hidden"]);
    for (user, visible) in [(&broker.root, vec![key(OPEN), key(SECRET)]), (&user, vec![key(OPEN)])] {
        assert_eq!(Vec::from_iter(groups.committed_offsets(user, "g", None).unwrap().into_keys()), visible);
        let stable = groups.stable_offsets(user, "g", None).await.unwrap();
        assert_eq!(Vec::from_iter(stable.offsets.into_keys()), visible);
    }
    broker.stop().await;
}

#[tokio::test]
async fn descriptions_and_patterns_omit_hidden_topics() {
    let broker = Fixture::start().await;
    let groups = broker.groups();
    let user = broker.user(&[group(Read, "*"), topic(Describe, OPEN)]).await;

    groups.join_group(&broker.root, "classic", classic_join(&[OPEN, SECRET]), None).await.unwrap();
    let description = groups.describe_group(&user, "classic").unwrap().unwrap();
    assert_eq!(topics_of(&description.members[0].member.assignors[0].metadata).unwrap(), [OPEN]);

    // An assigned topic that is hidden would deny the whole description, so this member names one that does not exist.
    groups.consumer_heartbeat(&broker.root, "kafka", consumer_join(&[OPEN, "absent"])).await.unwrap();
    let description = groups.describe_consumers(&user, "kafka").unwrap().unwrap();
    assert_eq!(*description.members[0].profile.topics, names(&[OPEN]));

    let join = ConsumerHeartbeat { pattern: Some(format!("{OPEN}|{SECRET}")), ..consumer_join(&[]) };
    let update = groups.consumer_heartbeat(&user, "pattern", join).await.unwrap();
    assert_eq!(update.assigned, Some([broker.partition(OPEN, 0), broker.partition(OPEN, 1)].into()));
    broker.stop().await;
}

#[tokio::test]
async fn unknown_member_does_not_keep_the_others_from_leaving() {
    let broker = Fixture::start().await;
    let groups = broker.groups();
    let joined = groups.join_group(&broker.root, "g", classic_join(&[OPEN]), None).await.unwrap();
    let results = groups.leave_group(&broker.root, "g", &[leaving("unknown"), leaving(&joined.member_id)]);
    assert_eq!(results.unwrap(), [Err(GroupError::UnknownMember), Ok(())]);
    assert!(groups.describe_group(&broker.root, "g").unwrap().is_none_or(|group| group.members.is_empty()));
    broker.stop().await;
}

#[tokio::test]
async fn commit_and_deletion_report_the_partitions_that_they_skip() {
    let broker = Fixture::start().await;
    let groups = broker.groups();
    let root = &broker.root;
    let committed = || Vec::from_iter(groups.committed_offsets(root, "g", None).unwrap().into_keys());
    broker.admin().create_topic(root, new_topic("unused")).await.unwrap();
    groups.set_offsets(root, "g", broker.offsets(&["unused"])).await.unwrap();
    let epoch = groups.native_heartbeat(root, "g", native_join(&[OPEN]), None).await.unwrap().epoch;

    let commit =
        NativeCommit { member_id: "m".into(), epoch, number: 1, offsets: broker.offsets(&[OPEN, SECRET]) };
    assert_eq!(groups.native_commit(root, "g", commit).await.unwrap(), BTreeSet::from([key(SECRET)]));
    assert_eq!(committed(), [key(OPEN), key("unused")]);

    let deleted = groups.delete_offsets(root, "g", vec![key(OPEN), key("unused")]).await.unwrap();
    assert_eq!(deleted, DeletedOffsets { deleted: vec![key("unused")], in_use: vec![key(OPEN)] });
    assert_eq!(committed(), [key(OPEN)]);
    broker.stop().await;
}

#[tokio::test]
async fn offsets_topic_of_an_earlier_release_gets_small_segments() {
    let broker = Fixture::start().await;
    broker.groups().find_coordinator(&broker.root, "g").await.unwrap();
    let topic = broker.partition(OFFSETS_TOPIC, 0).topic;
    let set = [("segment.bytes".to_string(), "104857600".to_string())].into();
    broker
        .commit(Command::AlterTopic {
            topic,
            partitions: None,
            assignment: Vec::new(),
            set,
            reset: Vec::new(),
        })
        .await;
    let image = broker.view(&broker.root).unwrap().image;
    assert_eq!(image.topic(topic).unwrap().config().unwrap().segment_bytes, 4 << 20);
    broker.stop().await;
}
