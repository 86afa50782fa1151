//! Tests [`Queues`](crate::Queues) and their sessions.

use super::{
    fixture::{Fixture, TIMEOUT},
    permissions::{call, group, is_denial, topic},
    requests::{MISSING, OPEN, SECRET, names, new_topic, set},
};
use crate::{
    Context, NewTopic,
    queues::{Ack, AckKind, AcquiredRange, DeadJobScope, FetchLimits, Locks, QueueError, QueueSession},
};
use cairn_access::Operation::{Delete, Describe, Read};
use cairn_base::ids::{LeaderEpoch, Offset, TopicPartition};
use cairn_coordinator::share::{
    ShareHeartbeat, StateCall, StateCallKind, StateError, StateReply,
    delivery::{DeadJobAction, Resolution},
};
use cairn_metadata::{
    Command,
    group_config::{DEAD_LETTER_TOPIC, OFFSET_RESET},
    topic_config::DEAD_LETTERS_ENABLE,
};
use cairn_replication::FetchError;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

const QUEUE: &str = "jobs";

fn limits(records_max: usize) -> FetchLimits {
    FetchLimits { records_max, is_strict: true, bytes_max: 1 << 20 }
}

fn ack(first: i64, last: i64, kind: AckKind) -> Ack {
    Ack { first: Offset(first), last: Offset(last), kind, delivery_count: None }
}

fn first_delivery(first: i64, last: i64) -> Vec<AcquiredRange> {
    vec![AcquiredRange { first: Offset(first), last: Offset(last), delivery_count: 1 }]
}

fn join(topics: &[&str]) -> ShareHeartbeat {
    ShareHeartbeat { member_id: "m".into(), topics: Some(names(topics)), ..ShareHeartbeat::default() }
}

async fn start_at_the_end(broker: &Fixture) {
    let latest = set(OFFSET_RESET.name, "latest");
    broker.admin().alter_group_configs(&broker.root, QUEUE, latest, false).await.unwrap();
}

/// Returns a session of [`QUEUE`] that starts at offset 0 of each partition.
async fn open_session(broker: &Fixture, partitions: &[TopicPartition]) -> QueueSession {
    let starts = partitions.iter().map(|partition| (*partition, Offset::ZERO)).collect();
    broker.queues().reset_share_offsets(&broker.root, QUEUE, starts).await.unwrap();
    let mut session = broker.queues().queue_session(&broker.root, QUEUE, Locks::Session).unwrap();
    for partition in partitions {
        session.add(&broker.root, *partition).unwrap();
    }
    session
}

/// Fetches from a session in which only one partition delivers. Returns that partition and its locked offsets.
async fn acquire(
    session: &mut QueueSession,
    user: &Context,
    limits: FetchLimits,
) -> (TopicPartition, Vec<AcquiredRange>) {
    let mut fetched = session.fetch(user, limits, TIMEOUT).await.unwrap();
    assert_eq!(fetched.len(), 1, "{fetched:?}");
    let fetched = fetched.remove(0);
    (fetched.partition, fetched.outcome.unwrap().ranges)
}

#[tokio::test]
async fn calls_need_their_permissions() {
    let broker = Fixture::start().await;
    let queues = broker.queues();
    let open = broker.partition(OPEN, 0);
    let secret = broker.partition(SECRET, 0);
    broker.append(open, &["a", "b"]).await;
    let mut holder = open_session(&broker, &[open]).await;
    acquire(&mut holder, &broker.root, limits(2)).await;
    let everywhere = DeadJobScope::default();
    let named = DeadJobScope { topic: Some(SECRET.into()), partition: None };
    let all = |action| Resolution { action, offsets: Vec::new(), is_dry_run: false };
    // After this write, the queue has nothing more to write in the background.
    holder
        .acknowledge(&broker.root, open, None, &[ack(0, 0, AckKind::Reject)])
        .unwrap()
        .wait()
        .await
        .unwrap();

    // The superuser opens the sessions, because each call must notice a permission that was revoked since.
    let session = || queues.queue_session(&broker.root, QUEUE, Locks::Session).unwrap();
    let calls = vec![
        call(&[group(Read, QUEUE)], async |user| queues.queue_session(user, QUEUE, Locks::Session)),
        call(&[topic(Read, OPEN)], async |user| session().add(user, open)),
        call(&[group(Read, QUEUE)], async |user| session().fetch(user, limits(1), Duration::ZERO).await),
        call(&[group(Read, QUEUE)], async |user| session().ready(user, Duration::ZERO).await),
        call(&[group(Read, QUEUE), topic(Read, OPEN)], async |user| {
            holder.acknowledge(user, open, None, &[ack(1, 1, AckKind::Accept)])
        }),
        call(&[group(Read, QUEUE), topic(Describe, OPEN), topic(Describe, SECRET)], async |user| {
            queues.share_heartbeat(user, QUEUE, join(&[OPEN, SECRET])).await
        }),
        call(&[group(Describe, QUEUE)], async |user| queues.describe_share_group(user, QUEUE).await),
        call(&[group(Describe, QUEUE)], async |user| queues.is_share_group(user, QUEUE).await),
        call(&[group(Read, "idle"), topic(Read, OPEN), topic(Read, SECRET)], async |user| {
            queues.reset_share_offsets(user, "idle", [(open, Offset(1)), (secret, Offset(0))].into()).await
        }),
        call(&[group(Read, "new"), topic(Read, OPEN), topic(Read, SECRET)], async |user| {
            queues.start_share_offsets(user, "new", [(open, Offset(1)), (secret, Offset(0))].into()).await
        }),
        call(&[group(Read, QUEUE), topic(Read, SECRET)], async |user| {
            queues.resolve_dead_jobs(user, QUEUE, &named, &all(DeadJobAction::Redrive)).await
        }),
        call(&[group(Delete, QUEUE), topic(Read, OPEN)], async |user| {
            queues.resolve_dead_jobs(user, QUEUE, &everywhere, &all(DeadJobAction::Discard)).await
        }),
        call(&[group(Delete, "idle"), topic(Read, OPEN), topic(Read, SECRET)], async |user| {
            queues.delete_share_offsets(user, "idle", [open.topic, secret.topic].into()).await
        }),
    ];
    broker.check_permissions(calls).await;
    drop(holder);
    broker.stop().await;
}

#[tokio::test]
async fn description_omits_hidden_topics() {
    let broker = Fixture::start().await;
    broker.queues().share_heartbeat(&broker.root, QUEUE, join(&[OPEN, SECRET])).await.unwrap();
    let user = broker.user(&[group(Describe, QUEUE), topic(Describe, OPEN)]).await;
    for (user, visible) in [(&broker.root, names(&[OPEN, SECRET])), (&user, names(&[OPEN]))] {
        let mut description = broker.queues().describe_share_group(user, QUEUE).await.unwrap().unwrap();
        let member = description.members.remove(0);
        assert_eq!(member.profile.topics, visible);
        assert_eq!(member.assigned.into_iter().map(|(topic, _)| topic).collect::<BTreeSet<_>>(), visible);
    }
    broker.stop().await;
}

#[tokio::test]
async fn denied_or_unknown_partition_does_not_fail_the_others() {
    let broker = Fixture::start().await;
    let open = broker.partition(OPEN, 0);
    let secret = broker.partition(SECRET, 0);
    broker.append(open, &["a"]).await;
    broker.append(secret, &["b"]).await;
    let mut session = open_session(&broker, &[open, secret]).await;
    let unknown = session.add(&broker.root, broker.partition(OPEN, MISSING));
    assert!(matches!(unknown, Err(QueueError::Read(FetchError::UnknownPartition))), "{unknown:?}");

    // A denial ends a fetch at once, so first wait until the readable partition is open.
    let user = broker.user(&[group(Read, QUEUE), topic(Read, OPEN)]).await;
    session.remove(secret);
    assert!(session.ready(&user, TIMEOUT).await.unwrap());
    session.add(&broker.root, secret).unwrap();
    let mut fetched = session.fetch(&user, limits(10), TIMEOUT).await.unwrap();
    fetched.sort_by_key(|fetched| fetched.partition != open);
    assert_eq!(fetched.iter().map(|fetched| fetched.partition).collect::<Vec<_>>(), [open, secret]);
    assert_eq!(fetched[0].outcome.as_ref().unwrap().ranges, first_delivery(0, 0));
    assert!(fetched[1].outcome.as_ref().is_err_and(is_denial), "{fetched:?}");

    // The denied fetch has locked nothing.
    assert_eq!(acquire(&mut session, &broker.root, limits(10)).await, (secret, first_delivery(0, 0)));
    drop(session);
    broker.stop().await;
}

#[tokio::test]
async fn records_beyond_a_limit_stay_available() {
    let broker = Fixture::start().await;
    let root = &broker.root;
    let all = [broker.partition(OPEN, 0), broker.partition(OPEN, 1)];
    for partition in all {
        broker.append(partition, &["a", "b", "c"]).await;
    }
    let mut session = open_session(&broker, &all).await;
    session.begin_at(0).await;
    let (first, ranges) = acquire(&mut session, root, limits(2)).await;
    assert_eq!(ranges, first_delivery(0, 1));

    // Only the first batch of a response may exceed the byte limit, so each fetch returns one partition.
    let one_byte = FetchLimits { bytes_max: 1, ..limits(10) };
    let mut rest = [acquire(&mut session, root, one_byte).await, acquire(&mut session, root, one_byte).await];
    rest.sort_by_key(|(partition, _)| *partition != first);
    assert_eq!(rest.map(|(_, ranges)| ranges), [first_delivery(2, 2), first_delivery(0, 2)]);
    drop(session);
    broker.stop().await;
}

#[tokio::test]
async fn one_unlocked_offset_rejects_all_acknowledgements() {
    let broker = Fixture::start().await;
    let open = broker.partition(OPEN, 0);
    broker.append(open, &["a", "b", "c"]).await;
    let mut session = open_session(&broker, &[open]).await;
    acquire(&mut session, &broker.root, limits(2)).await;
    let acks = [ack(0, 1, AckKind::Accept), ack(2, 2, AckKind::Accept)];
    let rejected = session.acknowledge(&broker.root, open, None, &acks);
    assert!(matches!(rejected, Err(QueueError::NotLocked(Offset(2)))), "{rejected:?}");
    session.acknowledge(&broker.root, open, None, &acks[..1]).unwrap().wait().await.unwrap();
    drop(session);
    broker.stop().await;
}

#[tokio::test]
async fn bad_call_of_a_leader_does_not_fail_the_others() {
    let broker = Fixture::start().await;
    broker.groups().set_offsets(&broker.root, "consumers", broker.offsets(&[OPEN])).await.unwrap();
    let open_call = |group: &str| StateCall {
        group: group.into(),
        partition: broker.partition(OPEN, 0),
        kind: StateCallKind::Open { leader_epoch: LeaderEpoch::default(), start: Offset::ZERO },
    };
    let results = broker.queues().serve_share_calls(vec![open_call("consumers"), open_call(QUEUE)]).await;
    assert!(
        matches!(results[..], [Err(StateError::IsConsumerGroup), Ok(StateReply::Opened(_))]),
        "{results:?}"
    );
    broker.stop().await;
}

#[tokio::test]
async fn dead_letters_that_do_not_fit_one_batch_follow_in_the_next() {
    let broker = Fixture::start().await;
    let root = &broker.root;
    let configs = [(DEAD_LETTERS_ENABLE, "true"), ("max.message.bytes", "3000")];
    let configs = configs.map(|(name, value)| (name.into(), value.into())).into();
    broker.admin().create_topic(root, NewTopic { configs, ..new_topic("dead") }).await.unwrap();
    for changes in
        [set(DEAD_LETTER_TOPIC.name, "dead"), set("errors.deadletterqueue.copy.record.enable", "true")]
    {
        broker.admin().alter_group_configs(root, QUEUE, changes, false).await.unwrap();
    }
    // Two of these records fit into a batch of dead letters.
    let records = ["a", "b", "c", "d", "e", "f"].map(|letter| letter.repeat(1000));
    let open = broker.partition(OPEN, 0);
    broker.append(open, &records.each_ref().map(String::as_str)).await;
    let mut session = open_session(&broker, &[open]).await;
    assert_eq!(acquire(&mut session, root, limits(6)).await, (open, first_delivery(0, 5)));

    let dead = broker.partition("dead", 0);
    session.acknowledge(root, open, None, &[ack(0, 4, AckKind::Reject)]).unwrap().wait().await.unwrap();
    let mut letters = broker.await_values(dead, 0).await;
    // The queue writes its letters in order, so the letter of a later rejection marks the end.
    session.acknowledge(root, open, None, &[ack(5, 5, AckKind::Reject)]).unwrap().wait().await.unwrap();
    while letters.last() != records.last() {
        letters.extend(broker.await_values(dead, letters.len()).await);
    }
    assert_eq!(letters.iter().map(|letter| &letter[..1]).collect::<String>(), "abcdef");
    drop(session);
    broker.stop().await;
}

/// Returns the first offsets that a new session of [`QUEUE`] gets from a partition.
async fn first_ranges(broker: &Fixture, partition: TopicPartition) -> Vec<AcquiredRange> {
    let mut session = broker.queues().queue_session(&broker.root, QUEUE, Locks::Session).unwrap();
    session.add(&broker.root, partition).unwrap();
    acquire(&mut session, &broker.root, limits(10)).await.1
}

#[tokio::test]
async fn join_fixes_the_start_and_later_partitions_and_topics_start_at_their_beginning() {
    let broker = Fixture::start().await;
    let root = &broker.root;
    let old = broker.partition(OPEN, 0);
    broker.append(old, &["before"]).await;
    start_at_the_end(&broker).await;
    broker.queues().share_heartbeat(root, QUEUE, join(&[OPEN, "later"])).await.unwrap();
    broker
        .commit(Command::AlterTopic {
            topic: old.topic,
            partitions: Some(3),
            assignment: Vec::new(),
            set: BTreeMap::new(),
            reset: Vec::new(),
        })
        .await;
    broker.admin().create_topic(root, new_topic("later")).await.unwrap();
    for (partition, first) in [(old, 1), (broker.partition(OPEN, 2), 0), (broker.partition("later", 0), 0)] {
        broker.append(partition, &["after"]).await;
        // A worker that starts late moves nothing.
        broker.queues().start_share_offsets(root, QUEUE, [(partition, Offset(2))].into()).await.unwrap();
        assert_eq!(first_ranges(&broker, partition).await, first_delivery(first, first));
    }
    broker.stop().await;
}

#[tokio::test]
async fn first_open_fixes_the_start_of_all_partitions() {
    let broker = Fixture::start().await;
    let other = broker.partition(OPEN, 1);
    broker.append(other, &["before"]).await;
    start_at_the_end(&broker).await;
    let mut session = broker.queues().queue_session(&broker.root, QUEUE, Locks::Detached).unwrap();
    session.add(&broker.root, broker.partition(OPEN, 0)).unwrap();
    assert!(matches!(session.check_prepared(), Err(QueueError::Unavailable(_))));
    while session.check_prepared().is_err() {
        session.ready(&broker.root, Duration::ZERO).await.unwrap();
    }
    broker.append(other, &["after"]).await;
    assert_eq!(first_ranges(&broker, other).await, first_delivery(1, 1));
    drop(session);
    broker.stop().await;
}

#[tokio::test]
async fn partition_added_after_a_reset_of_the_whole_topic_starts_at_its_beginning() {
    let broker = Fixture::start().await;
    let all = [broker.partition(OPEN, 0), broker.partition(OPEN, 1)];
    start_at_the_end(&broker).await;
    let starts = all.map(|partition| (partition, Offset::ZERO)).into();
    broker.queues().reset_share_offsets(&broker.root, QUEUE, starts).await.unwrap();
    broker
        .commit(Command::AlterTopic {
            topic: all[0].topic,
            partitions: Some(3),
            assignment: Vec::new(),
            set: BTreeMap::new(),
            reset: Vec::new(),
        })
        .await;
    let added = broker.partition(OPEN, 2);
    broker.append(added, &["job"]).await;
    assert_eq!(first_ranges(&broker, added).await, first_delivery(0, 0));
    broker.stop().await;
}

#[tokio::test]
async fn dormant_partitions_wake_for_new_and_released_records() {
    let broker = Fixture::start().await;
    let all = [broker.partition(OPEN, 0), broker.partition(OPEN, 1), broker.partition(SECRET, 0)];
    let mut session = open_session(&broker, &all).await;
    session.begin_at(0).await;
    for partition in all {
        let (delivered, ()) =
            tokio::join!(acquire(&mut session, &broker.root, limits(9)), broker.append(partition, &["a"]));
        assert_eq!(delivered, (partition, first_delivery(0, 0)));
    }
    for partition in all {
        assert!(session.fetch(&broker.root, limits(9), Duration::ZERO).await.unwrap().is_empty());
        let released = session.acknowledge(
            &broker.root,
            partition,
            None,
            &[ack(0, 0, AckKind::Release(Some(Duration::ZERO)))],
        );
        released.unwrap().wait().await.unwrap();
        assert_eq!(acquire(&mut session, &broker.root, limits(9)).await.0, partition);
    }
    assert_eq!(session.partitions().count(), all.len());
    drop(session);
    broker.stop().await;
}
