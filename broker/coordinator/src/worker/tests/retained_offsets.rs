//! Offsets past the retention stay while their log has them and the budget has room.

use super::*;
use cairn_base::ids::Offset;
use std::{
    pin::pin,
    task::{Context, Waker},
};

const START_MS: i64 = 20_000 * DAY_MS;
/// The topic that the worker's image has.
const TOPIC: TopicId = TopicId(Uuid::from_u128(3));

fn commit(groups: &mut Groups, group: &str, offsets: &[i64], committed_ms: i64) {
    for (index, offset) in (0..).zip(offsets.iter().copied()) {
        let committed = CommittedOffset {
            topic: TOPIC,
            offset,
            leader_epoch: None,
            metadata: String::new(),
            committed_ms,
        };
        groups.on_committed(group, [(("topic".to_owned(), index), committed)].into(), committed_ms);
    }
}

/// Loads the groups, and sweeps them after eight days. Returns, for each list of log starts in turn, the groups that lose offsets.
fn deleted_with(groups: Groups, rounds: &[&[i64]]) -> Vec<Vec<String>> {
    let directory = tempfile::tempdir().unwrap();
    let clock = Arc::new(ManualClock::at(START_MS));
    let mut worker = worker(directory.path(), Arc::clone(&clock) as SharedClock);
    let shard = add_shard(&worker, groups);
    finish_loading(&worker, &shard);
    worker.0.expire();
    clock.advance(DAY * 8);
    worker.0.expire();
    let coordinator = Coordinator { context: Arc::clone(&worker.0.context) };
    let mut sweep = |starts: &[i64]| {
        let partitions = (0..).map(|index| TopicPartition { topic: TOPIC, partition: PartitionIndex(index) });
        let starts = partitions.zip(starts.iter().copied().map(Offset)).collect();
        let expiry = pin!(coordinator.expire_offsets(|_| std::future::ready(starts)));
        assert!(expiry.poll(&mut Context::from_waker(Waker::noop())).is_ready());
        for _ in 0..10 {
            clock.advance(Duration::from_secs(1));
            shard.state.lock().tick(&shard, &worker.0.context);
        }
        let mut deleted = Vec::new();
        while let Ok(Event::Written(_, action, _)) = worker.0.events.try_recv() {
            if let AfterWrite::DeleteGroup { group, .. } | AfterWrite::DeleteOffsets { group, .. } = action {
                deleted.push(group);
            }
        }
        deleted
    };
    rounds.iter().map(|starts| sweep(starts)).collect()
}

#[test]
fn group_expires_only_when_every_log_starts_after_its_offset() {
    let mut groups = Groups::new(GroupOptions::default());
    commit(&mut groups, "idle", &[5, 7], START_MS);
    // The writes fail, so the last round shows that a sweep does not reuse earlier log starts.
    let deleted = deleted_with(groups, &[&[], &[0, 0], &[5, 7], &[6, 7], &[6], &[6, 8], &[]]);
    assert_eq!(Vec::from_iter(deleted.iter().map(Vec::len)), [0, 0, 0, 0, 0, 1, 0]);
}

#[test]
fn offset_of_a_dropped_topic_stays_while_the_log_has_it() {
    let mut groups = Groups::new(GroupOptions::default());
    commit(&mut groups, "running", &[5], START_MS);
    join_without_topics(&mut groups, "running");
    let deleted = deleted_with(groups, &[&[], &[5], &[6]]);
    assert_eq!(Vec::from_iter(deleted.iter().map(Vec::len)), [0, 0, 1]);
}

#[test]
fn full_budget_evicts_the_oldest_expired_groups_and_no_more_than_needed() {
    let mut groups = Groups::new(GroupOptions::default());
    for number in 100..220 {
        commit(&mut groups, &number.to_string(), &[5], START_MS - number);
    }
    let fitting = (1 << 18) / 3 * 2 / groups.memory_bytes("100");
    let oldest = Vec::from_iter((100 + fitting..220).map(|number| number.to_string()));
    assert!(!oldest.is_empty());
    assert_eq!(deleted_with(groups, &[&[0]]), [oldest]);
}

#[test]
fn full_budget_evicts_neither_recent_groups_nor_offsets_in_place_of_obsolete_ones() {
    let mut groups = Groups::new(GroupOptions::default());
    commit(&mut groups, "oldest", &[9], START_MS - 1);
    for number in 0..120 {
        commit(&mut groups, &format!("obsolete-{number}"), &[5], START_MS);
    }
    let deleted = deleted_with(groups, &[&[6]]).concat();
    assert!(deleted.len() == 120 && !deleted.contains(&"oldest".to_owned()), "{deleted:?}");

    let mut groups = Groups::new(GroupOptions::default());
    for number in 0..200 {
        commit(&mut groups, &number.to_string(), &[5], START_MS + 7 * DAY_MS);
    }
    commit(&mut groups, "expired", &[5], START_MS);
    assert_eq!(deleted_with(groups, &[&[0]]), [["expired"]]);
}
