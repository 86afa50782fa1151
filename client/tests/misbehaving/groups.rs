//! Tests group consumers and group administration against a coordinator with injected faults.

use crate::fake::{FakeBroker, MemberAction};
use cairn_client::{
    Client, GroupConsumer, GroupDescription, GroupError, GroupEvent, GroupKind, GroupOffset, GroupSummary,
    Record,
};
use std::{pin::pin, time::Duration};
use tokio::{sync::watch, time::timeout};

const TIMEOUT: Duration = Duration::from_secs(20);

async fn client(broker: &FakeBroker) -> Client {
    Client::builder(broker.address()).request_timeout(Duration::from_secs(5)).build().await.unwrap()
}

async fn send(client: &Client, topic: &str, partition: u32) {
    let producer = client.producer().build().await.unwrap();
    let delivery = producer.send(Record::to(topic).partition(partition).value("v")).await.unwrap();
    timeout(TIMEOUT, delivery).await.unwrap().unwrap();
}

async fn next(member: &mut GroupConsumer) -> (String, u32, i64) {
    let record = timeout(TIMEOUT, member.next_record()).await.expect("records arrive").unwrap().unwrap();
    (record.topic.to_string(), record.partition, record.offset)
}

async fn next_event(member: &mut GroupConsumer) -> GroupEvent {
    timeout(TIMEOUT, member.next_event()).await.expect("an event arrives").unwrap().unwrap()
}

/// Polls briefly for the next event, as an application's loop does.
async fn poll_briefly(member: &mut GroupConsumer) -> Option<GroupEvent> {
    let event = timeout(Duration::from_millis(5), member.next_event()).await.ok().flatten();
    event.map(Result::unwrap)
}

/// Holds all commits until the returned sender is set to true.
fn hold_commits(broker: &FakeBroker) -> watch::Sender<bool> {
    let open = watch::Sender::new(false);
    broker.state.lock().groups.commits_open = Some(open.subscribe());
    open
}

/// Asserts that the member confirms epoch 2, which revokes a partition, only after the held commit completes.
async fn assert_release_after_commit(
    broker: &FakeBroker,
    member: &mut GroupConsumer,
    commits_open: &watch::Sender<bool>,
) {
    for _ in 0..40 {
        assert_eq!(poll_briefly(member).await, None);
        assert!(!has_action(broker, &MemberAction::Confirmed(2)), "the commit is still in flight");
    }
    commits_open.send_replace(true);
    wait_until(|| has_action(broker, &MemberAction::Confirmed(2))).await;
}

async fn wait_until(condition: impl Fn() -> bool) {
    let waited = timeout(TIMEOUT, async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    });
    waited.await.expect("the condition becomes true");
}

fn has_action(broker: &FakeBroker, action: &MemberAction) -> bool {
    broker.state.lock().groups.actions.contains(action)
}

#[tokio::test]
async fn leaderless_partition_does_not_block_other_partitions() {
    let broker = FakeBroker::start(&[("a", 2), ("b", 1)]);
    let client = client(&broker).await;
    for (topic, partition) in [("a", 0), ("a", 1), ("b", 0)] {
        send(&client, topic, partition).await;
    }
    broker.set_leaderless("a", 0, true);
    broker.assign(&[("a", &[0, 1]), ("b", &[0])]);
    let mut member = client.consumer().group("g").topics(["a", "b"]).build().await.unwrap();
    let mut read = [next(&mut member).await, next(&mut member).await];
    read.sort();
    assert_eq!(read, [("a".to_owned(), 1, 0), ("b".to_owned(), 0, 0)]);
    broker.set_leaderless("a", 0, false);
    assert_eq!(next(&mut member).await, ("a".to_owned(), 0, 0));
}

#[tokio::test]
async fn lag_is_reported_for_partitions_with_a_leader() {
    let broker = FakeBroker::start(&[("a", 2)]);
    let _clock = broker.drive_clock();
    let client = client(&broker).await;
    send(&client, "a", 0).await;
    send(&client, "a", 1).await;
    broker.set_leaderless("a", 0, true);
    let offset = |partition| GroupOffset {
        topic: "a".to_owned(),
        partition,
        offset: 0,
        leader_epoch: None,
        metadata: String::new(),
        committed_ms: 0,
    };
    let summary = GroupSummary {
        name: "g".to_owned(),
        kind: GroupKind::Native,
        state: "Empty".to_owned(),
        epoch: 1,
        protocol: String::new(),
        members: 0,
    };
    let offsets = vec![offset(0), offset(1)];
    let group = GroupDescription { summary, coordinator: 0, members: Vec::new(), offsets };
    let lags = client.admin().group_lag(&group).await.unwrap();
    let actual: Vec<_> = lags.iter().map(|lag| (lag.start, lag.end, lag.records)).collect();
    assert_eq!(actual, [(-1, -1, None), (0, 1, Some(1))]);
}

#[tokio::test]
async fn member_dropped_with_its_client_leaves_the_group() {
    let broker = FakeBroker::start(&[("a", 1)]);
    let _clock = broker.drive_clock();
    let client = client(&broker).await;
    send(&client, "a", 0).await;
    broker.assign(&[("a", &[0])]);
    let mut member = client.consumer().group("g").topics(["a"]).build().await.unwrap();
    next(&mut member).await;
    drop(client);
    drop(member);
    wait_until(|| has_action(&broker, &MemberAction::Left)).await;
}

#[tokio::test]
async fn delete_group_succeeds_after_lost_or_unclear_response() {
    let broker = FakeBroker::start(&[]);
    let client = client(&broker).await;
    for (lost, ambiguous) in [(1, 0), (0, 1)] {
        {
            let groups = &mut broker.state.lock().groups;
            groups.names.insert("g".to_owned());
            groups.lost_deletions = lost;
            groups.ambiguous_deletions = ambiguous;
        }
        client.admin().delete_group("g").await.unwrap();
        let missing = client.admin().delete_group("g").await.unwrap_err();
        assert_eq!(missing, GroupError::Unknown { group: "g".to_owned() });
    }
}

#[tokio::test]
async fn revoked_partition_is_released_after_auto_commit_completes() {
    let broker = FakeBroker::start(&[("a", 2)]);
    let client = client(&broker).await;
    broker.assign(&[("a", &[0, 1])]);
    let builder = client.consumer().group("g").topics(["a"]).auto_commit(Duration::from_millis(20));
    let mut member = builder.build().await.unwrap();
    let committed = || broker.state.lock().groups.committed.get(&("a".to_owned(), 1)).copied();
    while committed() != Some(0) {
        poll_briefly(&mut member).await;
    }
    let commits_open = hold_commits(&broker);
    let commits = broker.state.lock().groups.commits;
    send(&client, "a", 1).await;
    while broker.state.lock().groups.commits == commits {
        poll_briefly(&mut member).await;
    }
    broker.assign(&[("a", &[0])]);
    assert!(matches!(next_event(&mut member).await, GroupEvent::Revoked(_)));
    assert_release_after_commit(&broker, &mut member, &commits_open).await;
    assert_eq!(committed(), Some(1));
}

#[tokio::test]
async fn revoked_partition_is_released_after_manual_commit_completes() {
    let broker = FakeBroker::start(&[("a", 2)]);
    let client = client(&broker).await;
    broker.assign(&[("a", &[0, 1])]);
    let mut member = client.consumer().group("g").topics(["a"]).manual_commit().build().await.unwrap();
    while member.assignment().len() < 2 {
        next_event(&mut member).await;
    }
    let commits_open = hold_commits(&broker);
    broker.assign(&[("a", &[0])]);
    assert!(matches!(next_event(&mut member).await, GroupEvent::Revoked(_)));
    drop(member.commit());
    assert_release_after_commit(&broker, &mut member, &commits_open).await;
    assert_eq!(broker.state.lock().groups.committed.len(), 2);
}

#[tokio::test]
async fn static_member_close_waits_for_manual_commit() {
    let broker = FakeBroker::start(&[("a", 1)]);
    let client = client(&broker).await;
    broker.assign(&[("a", &[0])]);
    let builder = client.consumer().group("g").topics(["a"]).manual_commit().instance_id("i");
    let mut member = builder.build().await.unwrap();
    assert!(matches!(next_event(&mut member).await, GroupEvent::Assigned(_)));
    let commits_open = hold_commits(&broker);
    drop(member.commit());
    let mut end = pin!(member.close());
    assert!(timeout(Duration::from_millis(50), end.as_mut()).await.is_err(), "the commit is still in flight");
    commits_open.send_replace(true);
    timeout(TIMEOUT, end).await.unwrap().unwrap();
    assert_eq!(broker.state.lock().groups.committed.len(), 1);
}

#[tokio::test]
async fn auto_commit_runs_while_buffered_records_are_processed() {
    const RECORDS: usize = 300;
    let broker = FakeBroker::start(&[("a", 1)]);
    let client = client(&broker).await;
    let producer = client.producer().build().await.unwrap();
    for _ in 0..RECORDS {
        drop(producer.send(Record::to("a").value("v")).await.unwrap());
    }
    producer.close(TIMEOUT).await.unwrap();
    broker.assign(&[("a", &[0])]);
    let builder = client.consumer().group("g").topics(["a"]).auto_commit(Duration::from_millis(20));
    let mut member = builder.build().await.unwrap();
    let committed = || broker.state.lock().groups.committed.get(&("a".to_owned(), 0)).copied();
    let mut handled = 0;
    while committed().unwrap_or(0) == 0 {
        assert!(handled < RECORDS, "no commit happened before all records were processed");
        next(&mut member).await;
        handled += 1;
        broker.block_for(Duration::from_millis(5));
    }
}

#[tokio::test]
async fn large_assignment_is_committed_in_several_requests() {
    let broker = FakeBroker::start(&[("a", 1_100)]);
    let client = client(&broker).await;
    let partitions: Vec<u32> = (0..1_100).collect();
    broker.assign(&[("a", &partitions)]);
    let mut member = client.consumer().group("g").topics(["a"]).manual_commit().build().await.unwrap();
    while member.assignment().len() < partitions.len() {
        next_event(&mut member).await;
    }
    timeout(TIMEOUT, member.commit()).await.unwrap().unwrap();
    assert_eq!(broker.state.lock().groups.committed.len(), partitions.len());
}

#[tokio::test]
async fn coordinator_without_address_is_looked_up_again() {
    let broker = FakeBroker::start(&[("a", 1)]);
    let client = client(&broker).await;
    send(&client, "a", 0).await;
    broker.assign(&[("a", &[0])]);
    broker.state.lock().groups.addresses.extend([String::new(), String::new()]);
    let mut member = client.consumer().group("g").topics(["a"]).build().await.unwrap();
    next(&mut member).await;
}

#[tokio::test]
async fn rewind_without_a_commit_returns_to_the_start() {
    let broker = FakeBroker::start(&[("t", 1)]);
    let client = client(&broker).await;
    broker.assign(&[("t", &[0])]);
    send(&client, "t", 0).await;
    let mut member = client.consumer().group("g").topics(["t"]).manual_commit().build().await.unwrap();
    for _ in 0..2 {
        assert_eq!(next(&mut member).await, ("t".to_owned(), 0, 0));
        member.rewind().await.unwrap();
    }
}
