//! Repairs corrupt replicas from other replicas, and failing that from the remote store.
//!
//! Invariants: committed offsets may come from any in-sync replica, and uncommitted ones only from the leader. A leader also
//! asks the followers whose logs match its own, because they cannot join the ISR across a range that they lack. Every
//! request carries the image's leader epoch. The log accepts only the exact offsets that it lacks. Only a leader repairs a
//! compacted log from its backup, because a follower's image may predate the backup that let it drop a tombstone.

use crate::{
    FetchError, RemoteCopyError, Replicas, partition::ranges::Range, protocol::floor::RepairSources,
};
use bytes::Bytes;
use cairn_base::ids::{BrokerId, LeaderEpoch, Offset, TopicPartition};
use cairn_metadata::{ClusterState, PartitionRecord, TierKind};
use cairn_storage::{Log, MissingRange, Repair, RepairError, Residency};
use tokio::sync::watch;

/// Bytes per range request.
const RANGE_BYTES: usize = 4 << 20;
/// Limit on the segments of one partition repaired in one pass, because corruption may appear faster than it is
/// repaired.
const PARTS_MAX: usize = 10_000;

/// A request from one replica to another for a range of batches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RangeRequest {
    /// The partition to read.
    pub partition: TopicPartition,
    /// Both replicas must be in this epoch.
    pub leader_epoch: LeaderEpoch,
    /// The first offset.
    pub from: Offset,
    /// The exclusive end offset.
    pub to: Offset,
    /// Approximate size limit. The response has at least one batch.
    pub bytes_max: usize,
}

/// Sends range requests to other brokers. Blocking.
pub trait RangeSource {
    /// Requests a range from `broker`.
    ///
    /// # Errors
    /// A description of the failure, if the broker did not respond or rejected the request.
    fn range(&self, broker: BrokerId, request: RangeRequest) -> Result<Range, String>;
}

impl Replicas {
    /// A counter that increases when corruption is found in a local replica.
    pub fn damage_events(&self) -> watch::Receiver<u64> {
        self.inner.table.damage_events.subscribe()
    }

    /// Serves another replica's [`RangeRequest`]. Blocking.
    ///
    /// # Errors
    /// This replica is in another leader epoch, is itself corrupt in the range, or does not know that the offsets are
    /// committed.
    pub fn range(&self, request: &RangeRequest) -> Result<Range, FetchError> {
        let RangeRequest { partition, leader_epoch, from, to, bytes_max } = *request;
        let partition = self.inner.table.get(partition).ok_or(FetchError::UnknownPartition)?;
        partition.read_range(leader_epoch, from, to, bytes_max)
    }

    /// Repairs every corrupt replica whose missing records another replica or the remote store has. Returns whether any
    /// corruption remains. Blocking.
    pub fn repair(&self, image: &ClusterState, source: &dyn RangeSource) -> bool {
        let partitions = self.inner.table.all();
        let mut attempts = Vec::new();
        for partition in &partitions {
            let log = partition.log.as_ref().filter(|log| log.first_damaged().is_some());
            let (Some(log), Some(record)) = (log, image.partition(partition.id)) else {
                partition.tier().set_unrepairable_from(None);
                continue;
            };
            let job = RepairJob { replicas: self, partition: partition.id, record, log, source };
            let is_leader = record.leader == Some(job.broker());
            let pointer = image.tiering.pointer(partition.id).filter(|_| self.has_remote_copies());
            let may_use_store = pointer.is_some_and(|pointer| pointer.kind == TierKind::Tier || is_leader);
            attempts.push((partition, may_use_store, job.repair_from_replicas(may_use_store), job));
        }
        // The store comes last, so that its outage delays no repair from another replica.
        let mut damage_remains = false;
        for (partition, may_use_store, result, job) in attempts {
            // Start again, because the store may be compacted further than the pieces that replicas have supplied.
            let result = result.unwrap_or_else(|| job.repair(true));
            let is_final = may_use_store && result.as_ref().is_err_and(|error| !error.awaits_store());
            partition.tier().set_unrepairable_from(job.log.first_damaged().filter(|_| is_final));
            if let Err(error) = result {
                tracing::warn!(event = "repair_postponed", topic_id = %partition.id.topic,
                    partition = partition.id.partition.get(), %error, "cannot repair the corrupt replica yet");
                damage_remains = true;
            }
        }
        damage_remains
    }

    /// Whether a repair that found no source under the `earlier` image may succeed now, because a replica has joined
    /// the ISR or the leader epoch has changed.
    pub fn may_repair(&self, earlier: &ClusterState, image: &ClusterState) -> bool {
        let has_new_source = |id: TopicPartition| {
            let Some((before, now)) = earlier.partition(id).zip(image.partition(id)) else { return false };
            now.leader_epoch != before.leader_epoch || !now.isr.is_subset(&before.isr)
        };
        self.inner.table.all().iter().any(|partition| partition.is_damaged() && has_new_source(partition.id))
    }
}

/// Why a replica could not be repaired yet.
#[derive(Debug, thiserror::Error)]
enum RepairJobError {
    #[error(transparent)]
    Log(#[from] RepairError),
    #[error("no replica has offsets {from} to {to}: {failures}", from = .missing.from, to = .missing.to)]
    NoSource { missing: MissingRange, failures: String, is_store_unreadable: bool },
}

impl RepairJobError {
    /// Whether the store may still supply the records.
    fn awaits_store(&self) -> bool {
        matches!(self, Self::NoSource { is_store_unreadable: true, .. } | Self::Log(RepairError::NoSpace(_)))
    }
}

/// One corrupt replica and the possible sources for its repair.
struct RepairJob<'a> {
    replicas: &'a Replicas,
    partition: TopicPartition,
    record: &'a PartitionRecord,
    log: &'a Log,
    source: &'a dyn RangeSource,
}

impl RepairJob<'_> {
    /// Returns `None` if the store must supply the records.
    fn repair_from_replicas(&self, may_use_store: bool) -> Option<Result<(), RepairJobError>> {
        let first_corrupt = self.log.first_damaged().unwrap_or_default();
        if may_use_store && self.sources(first_corrupt).is_empty() {
            return None;
        }
        match self.repair(false) {
            Err(RepairJobError::NoSource { .. }) if may_use_store => None,
            result => Some(result),
        }
    }

    fn repair(&self, uses_store: bool) -> Result<(), RepairJobError> {
        for _ in 0..PARTS_MAX {
            let Some(mut repair) = self.log.start_repair()? else { return Ok(()) };
            let mut sources = RepairSources::default();
            // The end of the last range that the store did not complete, and the reason.
            let mut store_failure: Option<(Offset, RemoteCopyError)> = None;
            while let Some(missing) = repair.next_missing() {
                if uses_store && store_failure.as_ref().is_none_or(|(failed_to, _)| *failed_to < missing.to) {
                    // The store may not be compacted at all.
                    sources.admit(missing.from, missing.to, Offset::ZERO);
                    store_failure = self.copy_from_store(&mut repair, missing)?.map(|why| (missing.to, why));
                    continue;
                }
                let accept = &mut |range: Range| {
                    if !sources.admit(missing.from, missing.to, range.compacted_to) {
                        let detail = "its log is compacted further than the offsets copied so far".into();
                        return Err(RepairError::Rejected { offset: missing.from, detail });
                    }
                    repair.supply(range.batches, range.next_offset)
                };
                self.fetch_range(missing, store_failure.as_ref().map(|(_, why)| why), accept)?;
            }
            match repair.finish() {
                // If the repair was overtaken, the loop starts it again.
                Ok(()) | Err(RepairError::Stale) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    /// Supplies `missing` from the store. Returns the reason if some of it is left for other replicas.
    fn copy_from_store(
        &self,
        repair: &mut Repair,
        missing: MissingRange,
    ) -> Result<Option<RemoteCopyError>, RepairError> {
        let copy = match self.replicas.remote_copy(self.partition, self.record.leader_epoch) {
            Ok(copy) => copy,
            Err(error) => return Ok(Some(error)),
        };
        let absent = |detail| RemoteCopyError::Absent { end: missing.to, detail };
        let mut from = missing.from;
        while from < missing.to {
            let piece = if from < copy.end() {
                copy.read(from..missing.to).map(|read| (read.batches, read.next_offset))
            } else if from == copy.end()
                && let Some(gap_end) = self.log.gap_after_corrupt_batch(from)
            {
                Ok((Bytes::new(), gap_end.min(missing.to)))
            } else {
                // The range of a compacted log includes intact batches. Those after the backup still have their tombstones.
                let read = self.log.read(from, missing.to, RANGE_BYTES, Residency::MayBlock).ok();
                let read = read.filter(|run| run.next_offset > from).map(|run| (run.bytes, run.next_offset));
                read.ok_or_else(|| absent(format!("its records end at offset {}", copy.end())))
            };
            let (batches, next_offset) = match piece {
                Ok(piece) => piece,
                Err(failure) => return Ok(Some(failure)),
            };
            match repair.supply(batches, next_offset) {
                Err(RepairError::Rejected { offset, detail }) => {
                    return Ok(Some(absent(format!("{detail} (at {offset})"))));
                }
                supplied => supplied?,
            }
            from = next_offset;
        }
        Ok(None)
    }

    /// Asks each source in turn, the leader first, until one supplies the range.
    fn fetch_range(
        &self,
        missing: MissingRange,
        store_failure: Option<&RemoteCopyError>,
        accept: &mut dyn FnMut(Range) -> Result<(), RepairError>,
    ) -> Result<(), RepairJobError> {
        let leader_epoch = self.record.leader_epoch;
        let MissingRange { from, to } = missing;
        let request =
            RangeRequest { partition: self.partition, leader_epoch, from, to, bytes_max: RANGE_BYTES };
        let mut failures = Vec::new();
        for broker in self.sources(to) {
            let failure = match self.source.range(broker, request) {
                Ok(range) => match accept(range) {
                    Ok(()) => return Ok(()),
                    Err(RepairError::Rejected { offset, detail }) => format!("{detail} (at {offset})"),
                    Err(error) => return Err(error.into()),
                },
                Err(failure) => failure,
            };
            failures.push(format!("broker {broker}: {failure}"));
        }
        if failures.is_empty() {
            failures.push("no other replica is in sync, or has reported that it has them".into());
        }
        failures.extend(store_failure.map(|failure| format!("the remote store: {failure}")));
        let is_store_unreadable = matches!(store_failure, Some(RemoteCopyError::Unreadable(_)));
        Err(RepairJobError::NoSource { missing, failures: failures.join("; "), is_store_unreadable })
    }

    fn broker(&self) -> BrokerId {
        self.replicas.inner.shared.broker
    }

    /// Returns the replicas to ask for offsets that end at `end`. Includes a corrupt leader, because all replicas may be corrupt
    /// in different places.
    fn sources(&self, end: Offset) -> Vec<BrokerId> {
        let PartitionRecord { leader, replicas, isr, unfit, .. } = self.record;
        let in_sync = isr.iter().filter(|member| Some(*member) != *leader && !unfit.contains(*member));
        let partition = self.replicas.inner.table.get(self.partition);
        let has_offsets = |broker| partition.as_ref().is_some_and(|own| own.follower_has(broker, end));
        let lagging = replicas.iter().filter(|broker| !isr.contains(*broker) && has_offsets(*broker));
        let all = leader.iter().copied().chain(in_sync).chain(lagging);
        all.filter(|broker| *broker != self.broker()).collect()
    }
}
