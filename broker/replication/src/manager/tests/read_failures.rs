//! Reads that fail although the records are intact.

use super::*;
use cairn_base::testing::ManualClock;
use cairn_disk::{DiskError, DiskFile, DiskResult, Interceptor, intercept};
use std::{
    io::ErrorKind,
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

/// While it is set, no file can be mapped.
struct NoMemory(Arc<AtomicBool>);

impl Interceptor for NoMemory {
    fn prefault(&self, file: &dyn DiskFile, position: u64, length: usize) -> DiskResult<()> {
        if self.0.load(Ordering::Relaxed) {
            return Err(DiskError::from_io("map", file.path(), &ErrorKind::OutOfMemory.into()));
        }
        file.prefault(position, length)
    }
}

#[test]
fn broker_reports_a_problem_while_its_reads_keep_failing() {
    let directory = tempfile::tempdir().expect("a directory");
    let clock = Arc::new(ManualClock::at(1_700_000_000_000));
    let is_failing = Arc::new(AtomicBool::new(false));
    let setup = ReplicasSetup {
        disk: intercept(OsDisk::shared(), NoMemory(Arc::clone(&is_failing))),
        path: directory.path().join("data"),
        broker: BROKER,
        options: ReplicasOptions::default(),
        clock: Arc::clone(&clock) as SharedClock,
        driver: CommitDriver::Stepped,
        workers: AppendWorkers::Inline,
    };
    let mut node = Node::with(Replicas::open(setup).expect("it opens").0, ClusterState::new());
    let partition = node.create(5, &[]);
    // A read of the last 16 KiB loads no pages.
    node.produce(partition, Acks::All, batch(&["a".repeat(64 << 10).as_str()]));
    node.sync();

    is_failing.store(true, Ordering::Relaxed);
    for expected in [0, 1] {
        let read = node.read(partition, 0);
        assert!(matches!(read, Err(FetchError::Storage(_))), "{read:?}");
        assert_eq!(node.replicas.status().problems.len(), expected);
        clock.advance(Duration::from_secs(5));
    }
    assert!(node.replicas.problems()[0].starts_with("reads keep failing"));

    is_failing.store(false, Ordering::Relaxed);
    assert_eq!(node.read(partition, 0).expect("readable").next_offset, Offset(1));
    clock.advance(Duration::from_secs(10));
    assert_eq!(node.replicas.problems(), Vec::<String>::new());
}
