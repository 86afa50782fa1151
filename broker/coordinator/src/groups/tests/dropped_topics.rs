//! Expiry of a running group's offsets in topics that it no longer reads.

use super::*;
use crate::{
    native::{ConsumerHeartbeat, tests::cluster},
    subscription::encode_subscription,
};

const DAY_MS: i64 = 86_400_000;

/// Checks the group on each day, with a week's retention. Returns the first day on which offsets expire.
fn expiry_day(groups: &mut Groups, mut days: std::ops::Range<i64>) -> Option<i64> {
    days.find(|day| {
        let now_ms = day * DAY_MS;
        let retention =
            Retention { duration: Duration::from_secs(7 * 86_400), now_ms, age_ms: &aged(now_ms) };
        !groups.check_dropped_topics("g", &retention).is_empty()
    })
}

fn subscribe(waiter: u64, topic: &str) -> JoinRequest {
    let metadata = encode_subscription(&[topic.to_string()].into());
    JoinRequest { assignors: vec![Assignor { name: "range".into(), metadata }], ..join(waiter) }
}

/// A group that committed offsets for `topic` on day 0.
fn committed() -> Groups {
    let mut groups = Groups::new(GroupOptions::default());
    groups.on_committed("g", offsets(1, 0), 0);
    groups
}

fn running(request: JoinRequest) -> Groups {
    let mut groups = committed();
    with_joined(&mut groups, request);
    groups
}

#[test]
fn offsets_expire_only_if_consumers_subscribe_to_other_topics() {
    assert_eq!(expiry_day(&mut running(subscribe(1, "other")), 0..30), Some(7));
    let connector = JoinRequest { protocol_type: "connect".into(), ..subscribe(1, "other") };
    let malformed = join(1);
    for request in [subscribe(1, "topic"), connector, malformed] {
        assert_eq!(expiry_day(&mut running(request), 0..30), None);
    }
    assert_eq!(expiry_day(&mut committed(), 0..30), None, "a group without members expires only as a whole");
}

#[test]
fn rebalance_or_transaction_keeps_offsets() {
    let mut groups = running(subscribe(1, "other"));
    groups.join("g", subscribe(3, "other"), at(4));
    assert_eq!(expiry_day(&mut groups, 0..30), None);

    let mut groups = running(subscribe(1, "other"));
    groups.commit_in_transaction("g", &non_member(), &offsets(2, 0)).unwrap();
    assert_eq!(expiry_day(&mut groups, 0..30), None);
}

#[test]
fn old_offsets_survive_a_short_absence_of_their_subscriber() {
    let mut groups = committed();
    let send = |groups: &mut Groups, topic: &str, epoch| {
        let heartbeat = ConsumerHeartbeat {
            member_id: topic.into(),
            epoch,
            pattern: Some(topic.into()),
            matched: Some([topic.to_string()].into()),
            ..ConsumerHeartbeat::default()
        };
        groups.consumer_heartbeat("g", Waiter(0), &heartbeat, &cluster(&|_| None), at(0));
    };
    send(&mut groups, "other", ConsumerHeartbeat::JOIN);
    assert_eq!(expiry_day(&mut groups, 10..11), None);
    send(&mut groups, "topic", ConsumerHeartbeat::JOIN);
    assert_eq!(expiry_day(&mut groups, 11..20), None);
    send(&mut groups, "topic", ConsumerHeartbeat::LEAVE);
    assert_eq!(expiry_day(&mut groups, 20..30), Some(21));
}
