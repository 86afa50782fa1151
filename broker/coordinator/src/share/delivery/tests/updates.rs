//! A leader's updates in the coordinator's log: their size, and the state after compaction, a failover and a restore.

use super::*;
use crate::{
    GroupOptions,
    batch::Record as LogRecord,
    share::{ShareGroups, ShareRecord, ShareWrite, StateError, StateUpdate, Token, restored_record},
};
use cairn_base::ids::TopicPartition;

const GROUP: &str = "workers";
const PARTITION: TopicPartition =
    TopicPartition { topic: TopicId(uuid::Uuid::from_u128(1)), partition: PartitionIndex(0) };
const TOKEN: Token = Token(1 << 32);

struct Fixture {
    delivery: Delivery,
    groups: ShareGroups,
    log: Vec<LogRecord>,
}

impl Fixture {
    /// Opens a queue in which every other offset below 18,000 is dead.
    fn new() -> Self {
        let mut jobs = DeadJobs::after(Offset::ZERO);
        let death = Death { cause: Cause::Rejected, delivery_count: 1, has_letter: false };
        (0..9000).for_each(|run| jobs.dead.insert(Offset(2 * run)..Offset(2 * run + 1), death));
        let snapshot = Arc::new(Snapshot { dead_jobs: Some(Arc::new(jobs)), ..Snapshot::at(Offset(18_000)) });
        let groups = ShareGroups::new(GroupOptions::default());
        let mut fixture = Self { delivery: open(&snapshot, SETTINGS, at(0)), groups, log: Vec::new() };
        let (_, write) = fixture.groups.open(GROUP, PARTITION, EPOCH, Offset::ZERO, Token(1)).unwrap();
        fixture.commit(write);
        let write = fixture.groups.write(GROUP, PARTITION, Token(1), 1, Some(snapshot)).unwrap();
        fixture.commit(write.unwrap());
        let (_, write) = fixture.groups.open(GROUP, PARTITION, EPOCH, Offset::ZERO, TOKEN).unwrap();
        fixture.commit(write);
        fixture
    }

    /// Returns the size of the values.
    fn commit(&mut self, write: ShareWrite) -> usize {
        let records = write.encode();
        let bytes = records.iter().filter_map(|record| record.value.as_ref()).map(Bytes::len).sum();
        self.log.extend(records);
        self.groups.on_written(write, true);
        bytes
    }

    /// Passes the leader's next write to the coordinator, and returns its size.
    fn store(&mut self) -> Result<usize, StateError> {
        let Write { sequence, snapshot, update } = self.delivery.take_write().unwrap();
        let write = match update {
            Some(update) => {
                self.groups.update(GROUP, PARTITION, Arc::new(StateUpdate { token: TOKEN, sequence, update }))
            }
            None => self
                .groups
                .write(GROUP, PARTITION, TOKEN, sequence, snapshot.map(Arc::new))
                .map(Option::unwrap),
        };
        let write = write.inspect_err(|_| self.delivery.on_write_failed())?;
        self.delivery.on_written(at(0));
        Ok(self.commit(write))
    }

    /// Delivers the next new record, and stores its acknowledgement.
    fn work(&mut self, kind: AckKind) -> Result<usize, StateError> {
        let offset = self.delivery.end.get();
        take(&mut self.delivery, &[batch(offset..offset + 1, None)], A, 1, at(0));
        self.delivery.acknowledge(A, &[ack(offset, offset, kind)], at(0)).unwrap();
        self.store()
    }

    /// Keeps the last record of each key, unless it is a tombstone, and loads a new coordinator.
    fn compact_and_fail_over(&mut self) {
        let mut keys = std::collections::BTreeSet::new();
        self.log.reverse();
        self.log.retain(|record| keys.insert(record.key.clone()) && record.value.is_some());
        self.log.reverse();
        self.groups = ShareGroups::new(GroupOptions::default());
        for LogRecord { key, value } in &self.log {
            let (group, record) = ShareRecord::decode(key, value.as_ref()).unwrap().unwrap();
            self.groups.replay(group, record);
        }
    }

    fn stored(&self) -> Snapshot {
        Snapshot::clone(&self.groups.summary(GROUP).unwrap().queue.unwrap()[0].1)
    }
}

#[test]
fn writes_follow_the_changes_and_survive_compaction_and_failover() {
    let mut fixture = Fixture::new();
    assert!(fixture.work(AckKind::Accept).unwrap() < 100);
    let mut sizes = Vec::new();
    for round in 0..250 {
        sizes.extend([AckKind::Reject, AckKind::Accept].map(|kind| fixture.work(kind).unwrap()));
        if round % 25 == 0 {
            // Removes a job that the base has, and one that only an earlier update has.
            let offsets = vec![Offset(2 * round), Offset(18_001 + 2 * round)];
            let discard = Resolution { action: DeadJobAction::Discard, offsets, is_dry_run: false };
            assert_eq!(fixture.delivery.resolve(&discard, Offset::ZERO).unwrap().jobs(), 2);
            sizes.push(fixture.store().unwrap());
            assert_eq!(fixture.stored(), fixture.delivery.snapshot());
            fixture.compact_and_fail_over();
            assert_eq!(fixture.stored(), fixture.delivery.snapshot());
        }
    }
    assert_eq!(sizes.iter().filter(|bytes| **bytes > 1000).count(), 2, "{sizes:?}");

    for write in fixture.groups.delete(GROUP).unwrap() {
        fixture.commit(write);
    }
    fixture.compact_and_fail_over();
    assert!(fixture.log.is_empty());
}

#[test]
fn restore_applies_the_update_up_to_the_restored_end() {
    let mut fixture = Fixture::new();
    for kind in [AckKind::Reject, AckKind::Accept, AckKind::Reject] {
        fixture.work(kind).unwrap();
    }
    let end = Offset(18_002);
    for record in &mut fixture.log {
        *record = restored_record(&record.key, record.value.as_ref(), |_| end).unwrap();
    }
    fixture.compact_and_fail_over();
    assert_eq!(
        fixture.stored(),
        Snapshot { leader_epoch: None, ..fixture.delivery.snapshot().truncated(end) }
    );
    assert_eq!(fixture.work(AckKind::Accept), Err(StateError::Fenced));
}

#[test]
fn update_whose_base_is_lost_is_ignored_and_the_leader_writes_everything_again() {
    let mut fixture = Fixture::new();
    let opened = fixture.stored();
    fixture.work(AckKind::Reject).unwrap();
    fixture.delivery.on_write_failed();
    assert!(fixture.store().unwrap() > 20_000);
    let base = fixture.log.len() - 1;
    fixture.work(AckKind::Accept).unwrap();
    fixture.log.remove(base);
    fixture.compact_and_fail_over();
    assert_eq!(fixture.stored(), opened);
    assert!(matches!(fixture.work(AckKind::Accept), Err(StateError::Unavailable(_))));
    fixture.store().unwrap();
    assert_eq!(fixture.stored(), fixture.delivery.snapshot());
}
