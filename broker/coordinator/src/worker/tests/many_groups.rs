//! The budget, the sweep and the summaries of a shard with many groups.

use super::*;
use crate::{CommittedOffsets, CoordinatorError};
use cairn_base::budget::Client;

const START_MS: i64 = 20_000 * DAY_MS;

fn offsets(now_ms: i64) -> CommittedOffsets {
    unused_group(now_ms).copy_offsets("idle", None)
}

/// Loads groups that are named after the millisecond of their commit. Group "0" has a member.
fn load(worker: &Worker, count: i64) -> Arc<Shard> {
    let mut groups = Groups::new(GroupOptions::default());
    for number in 0..count {
        groups.on_committed(&number.to_string(), offsets(START_MS + number), START_MS);
    }
    join_without_topics(&mut groups, "0");
    let shard = add_shard(worker, groups);
    finish_loading(worker, &shard);
    shard
}

#[test]
fn full_budget_rejects_only_new_state_of_the_flooding_client() {
    let directory = tempfile::tempdir().unwrap();
    let worker = worker(directory.path(), Arc::new(ManualClock::at(START_MS)));
    let shard = load(&worker, 200);
    let budget = &worker.0.context.options.budgets.groups;
    let loaded = budget.usage().bytes;
    assert!(loaded > budget.usage().bytes_max, "stored groups load beyond the limit");

    let mut state = shard.state.lock();
    let flooder = Client::new("user", "job", None);
    let offsets = offsets(START_MS);
    let mut admitted = Vec::new();
    for group in (0..100).map(|number| format!("job-{number}")) {
        if state.admit_commit(&flooder, &group, &offsets).is_ok() {
            state.groups.on_committed(&group, offsets.clone(), START_MS);
            state.update_charges();
            admitted.push(group);
        }
    }
    assert!((1..100).contains(&admitted.len()));
    assert!(matches!(state.admit_member(&flooder, "new", "m"), Err(CoordinatorError::OverBudget(_))));
    assert_eq!(state.admit_commit(&flooder, "job-0", &offsets), Ok(()));
    assert_eq!(state.admit_member(&flooder, "job-0", "m"), Ok(()));
    assert_eq!(state.admit_member(&Client::new("user", "billing", None), "new", "m"), Ok(()));

    state.update_charge("new");
    for group in admitted {
        state.groups.on_deleted(&group, &[("topic".into(), 0)]);
    }
    state.update_charges();
    assert_eq!(budget.usage().bytes, loaded, "deletions and unused reservations free their memory");
}

#[test]
fn sweep_deletes_each_expired_group_once_and_a_few_at_a_time() {
    let directory = tempfile::tempdir().unwrap();
    let clock = Arc::new(ManualClock::at(START_MS));
    let mut worker = worker(directory.path(), Arc::clone(&clock) as SharedClock);
    let shard = load(&worker, 70);
    clock.advance(DAY * 8);
    worker.0.expire();
    for writes in [31, 63, 69, 69] {
        assert_eq!(worker.0.events.len(), writes);
        clock.advance(Duration::from_secs(1));
        shard.state.lock().tick(&shard, &worker.0.context);
    }
}

#[test]
fn recent_summaries_start_with_running_groups() {
    let directory = tempfile::tempdir().unwrap();
    let worker = worker(directory.path(), Arc::new(ManualClock::at(START_MS)));
    load(&worker, 20);
    let coordinator = Coordinator { context: Arc::clone(&worker.0.context) };
    for (max, expected) in [(3, &["0", "19", "18"][..]), (0, &["0"])] {
        let (summaries, total) = coordinator.recent_summaries(max);
        assert_eq!(Vec::from_iter(summaries.iter().map(|summary| summary.group.as_str())), expected);
        assert_eq!(total, 20);
    }
}
