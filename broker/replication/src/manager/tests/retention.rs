//! Retention while the wall clock is not trusted.

use super::*;
use cairn_base::testing::ManualClock;
use cairn_storage::{CompactorOptions, StoreOptions};

#[test]
fn clock_jump_keeps_records_and_leaves_log_options_unchanged() {
    const WALL_MS: i64 = 1_700_000_000_000;
    const MONTH_MS: i64 = 30 * 24 * 3_600_000;
    let directory = tempfile::tempdir().expect("a directory");
    let clock = Arc::new(ManualClock::at(WALL_MS));
    // Setting a log's options queues it for a compaction check. With this interval, only the first round runs that
    // check.
    let compaction = CompactorOptions { interval: Duration::from_secs(3600), ..CompactorOptions::default() };
    let store = StoreOptions { compaction, ..StoreOptions::default() };
    let setup = ReplicasSetup {
        disk: OsDisk::shared(),
        path: directory.path().join("data"),
        broker: BROKER,
        options: ReplicasOptions { store, ..ReplicasOptions::default() },
        clock: Arc::clone(&clock) as SharedClock,
        driver: CommitDriver::Stepped,
        workers: AppendWorkers::Inline,
    };
    let mut node = Node::with(Replicas::open(setup).expect("it opens").0, ClusterState::new());
    let partition = node.create(5, &[("cleanup.policy", "compact,delete")]);
    let mut builder = BatchBuilder::new(BatchOptions::default());
    builder.append(1000, Some(b"key"), Some(b"value"), &[]).expect("it fits");
    let response = node.produce(partition, Acks::All, builder.finish().expect("a batch"));
    node.sync();
    assert_eq!(base_offset(&response), 0);
    let waiting = || node.replicas.status().store.compaction.logs_waiting;
    node.replicas.maintain();
    assert_eq!(waiting(), 0);
    clock.advance(Duration::from_secs(31));
    clock.jump_wall(MONTH_MS);
    node.replicas.maintain();
    assert_eq!(node.replicas.describe(partition).expect("there").log_start, Offset(0));
    assert_eq!(waiting(), 0, "the log's options were set again, which could overwrite newer ones");
}
