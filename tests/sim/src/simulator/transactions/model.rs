//! A model of each committed log, built by reading every batch once. Replicas are compared with it (T5, T6).

use super::History;
use crate::simulator::view::{Replica, View};
use anyhow::{Context, Result, bail, ensure};
use bytes::{Buf as _, Bytes};
use cairn_base::ids::{Offset, TopicPartition};
use cairn_coordinator::transaction::inspect;
use cairn_record::{Batch, DecompressLimit, Record};
use cairn_storage::{AbortedTransaction, ReadError, Residency};
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

/// The views of all replicas are read in full once per this many changes, and whenever a replica starts or stops.
const CHECK_EVERY: u64 = 32;

/// The offset, key and serial of an output record.
type Output = (Offset, Bytes, u64);

/// The committed log of one partition.
#[derive(Default)]
pub(in crate::simulator) struct Model {
    end: Offset,
    /// Each producer's open transaction: its first offset and its output records.
    open: BTreeMap<i64, (Offset, Vec<Output>)>,
    /// The number of each producer's newest marker.
    marked: BTreeMap<i64, i64>,
    /// The last stable offset for each high watermark.
    stable: BTreeMap<Offset, Offset>,
    /// The keys of the committed transactions' records.
    committed: BTreeMap<Offset, Bytes>,
    /// The number of changes so far, and the number of running replicas at the last one.
    checked: (u64, usize),
}

fn records(batch: &Batch) -> Result<Vec<Record>> {
    Ok(batch.records(DecompressLimit { bytes_max: 1 << 20 })?.collect::<Result<_, _>>()?)
}

/// Returns the serial in an output record.
fn serial_of(record: &Record) -> Option<u64> {
    record.value.clone().filter(|value| value.len() == size_of::<u64>()).map(|mut value| value.get_u64())
}

/// Filters batches as a Kafka client does. Returns the offset and serial of each output record that it would deliver.
pub(super) fn read_committed(
    mut batches: Bytes,
    aborted: &[AbortedTransaction],
) -> Result<Vec<(Offset, u64)>> {
    let mut aborted = aborted.iter().peekable();
    let mut aborting = BTreeSet::new();
    let mut delivered = Vec::new();
    while let Some(batch) = Batch::split_first(&mut batches)? {
        let header = batch.header();
        while let Some(begun) = aborted.next_if(|aborted| aborted.first_offset.get() <= header.last_offset())
        {
            aborting.insert(begun.producer_id);
        }
        if batch.marker().is_some_and(|marker| !marker.commits) {
            aborting.remove(&header.producer_id);
        } else if !(header.is_control()
            || header.is_transactional() && aborting.contains(&header.producer_id))
        {
            delivered.extend(
                records(&batch)?
                    .iter()
                    .filter_map(|record| Some((Offset(record.offset), serial_of(record)?))),
            );
        }
    }
    Ok(delivered)
}

impl Model {
    /// Returns the producer id and first offset of each open transaction.
    pub(super) fn open(&self) -> impl Iterator<Item = (i64, Offset)> {
        self.open.iter().map(|(producer_id, (first, _))| (*producer_id, *first))
    }

    /// T6: these batches deliver exactly the committed records at `offsets`, or after compaction some of them.
    pub(in crate::simulator) fn check_read(
        &self,
        batches: Bytes,
        aborted: &[AbortedTransaction],
        offsets: Range<Offset>,
        is_compacted: bool,
    ) -> Result<()> {
        let delivered = read_committed(batches, aborted)?.into_iter().map(|(offset, _)| offset);
        let delivered: BTreeSet<_> = delivered.filter(|offset| offsets.contains(offset)).collect();
        let committed: BTreeSet<_> = self.committed.range(offsets).map(|(offset, _)| *offset).collect();
        ensure!(
            delivered == committed || (is_compacted && delivered.is_subset(&committed)),
            "T6: a read delivers {delivered:?} with {aborted:?}, committed are {committed:?}"
        );
        Ok(())
    }

    /// Adds the next committed batch.
    fn add(&mut self, partition: TopicPartition, batch: &Batch, history: &mut History) -> Result<()> {
        let header = batch.header();
        let base = Offset(batch.header().base_offset);
        if let Some(marker) = batch.marker() {
            self.marked.insert(header.producer_id, marker.number);
            let ended = self.open.remove(&header.producer_id).map(|(_, records)| records).unwrap_or_default();
            let serials: BTreeSet<u64> = ended.iter().map(|(_, _, serial)| *serial).collect();
            ensure!(serials.len() <= 1, "T1: the marker at {base} ends the transactions {serials:?}");
            // Without data loss, every transaction gets its marker from its coordinator.
            ensure!(
                marker.number > 0,
                "T1: a leader aborted the transactions {serials:?} by itself at {base}"
            );
            for (offset, key, serial) in ended {
                history.on_outcome(serial, marker.commits, "a marker")?;
                history.marked.insert((partition, offset), serial);
                self.committed.extend(marker.commits.then_some((offset, key)));
            }
        } else if header.is_transactional() {
            let (_, open) = self.open.entry(header.producer_id).or_insert((base, Vec::new()));
            let output =
                |record: &Record| Some((Offset(record.offset), record.key.clone()?, serial_of(record)?));
            open.extend(records(batch)?.iter().filter_map(output));
        } else {
            let facts = |record: &Record| inspect(record.key.as_ref()?, record.value.as_ref());
            records(batch)?.iter().filter_map(facts).for_each(|facts| history.on_stored(facts));
        }
        self.end = Offset(header.next_offset());
        self.stable.insert(self.end, self.open().map(|(_, first)| first).min().unwrap_or(self.end));
        Ok(())
    }

    /// T5. A replica whose log was compacted or starts late may know less of a transaction, which has then been decided.
    fn check_stable_offset(&self, replica: &Replica, is_compacted: bool) -> Result<()> {
        let start = replica.status.local_start;
        let high_watermark = replica.status.high_watermark;
        let Some(expected) = self.stable.get(&high_watermark).map(|stable| start.max(*stable)) else {
            return Ok(());
        };
        let found = replica.log.stable_offset(high_watermark);
        let broker = replica.broker;
        let is_exact =
            !is_compacted && start == Offset::ZERO && replica.log.stored_high_watermark() <= high_watermark;
        let limit = if is_exact {
            expected
        } else if self.open().any(|(_, first)| first < start) {
            // A deletion has passed a transaction whose marker is blocked. The later ones still count.
            self.open().map(|(_, first)| first).filter(|first| *first >= start).fold(self.end, Offset::min)
        } else {
            self.stable.get(&self.end).map_or(start, |stable| start.max(*stable))
        };
        ensure!(
            (expected..=limit).contains(&found),
            "T5: b{broker} is stable up to {found} at {high_watermark}, expected {expected}"
        );
        Ok(())
    }

    /// T6: a replica's `read_committed` view has the committed records, or after compaction each key's last one.
    fn check_view(&self, replica: &Replica, is_compacted: bool) -> Result<()> {
        let log = &replica.log;
        let broker = replica.broker;
        let start = replica.status.local_start;
        let bound = log.stable_offset(replica.status.high_watermark.min(self.end));
        let mut at = start;
        let mut found = BTreeSet::new();
        while at < bound {
            let read = log.read(at, bound, 700, Residency::MayBlock).and_then(|run| {
                Ok((log.aborted(at..run.next_offset, log.aborted_version(), Residency::MayBlock)?, run))
            });
            let (aborted, run) = match read {
                Err(ReadError::Damaged { .. }) => return Ok(()),
                read => read?,
            };
            if run.next_offset <= at {
                break;
            }
            let delivered = read_committed(run.bytes, &aborted.context("the aborted index changed")?)?;
            found.extend(delivered.into_iter().map(|(offset, _)| offset).filter(|offset| *offset >= start));
            at = run.next_offset;
        }
        if let Some(extra) = found.iter().find(|offset| !self.committed.contains_key(offset)) {
            bail!("T6: b{broker} delivers the record at {extra}, which did not commit");
        }
        let newest: BTreeMap<&Bytes, &Offset> =
            self.committed.iter().map(|(offset, key)| (key, offset)).collect();
        let mut wanted = self
            .committed
            .range(start..bound.max(start))
            .filter(|(offset, key)| !is_compacted || newest.get(key) == Some(offset));
        let missing = wanted.find(|(offset, _)| !found.contains(offset)).map(|(offset, _)| offset);
        ensure!(missing.is_none(), "T6: b{broker} does not deliver the committed record at {missing:?}");
        Ok(())
    }
}

/// Extends a partition's model to its leaders' high watermarks, and compares the replicas with it. With `is_final`, it reads
/// every replica. Returns the newly committed batches.
pub(in crate::simulator) fn check_partition(
    view: &mut View<'_>,
    history: &mut History,
    is_final: bool,
) -> Result<Vec<Batch>> {
    let is_compacted = view.oracle.is_compacted;
    let model = &mut view.oracle.model;
    let mut committed = Vec::new();
    for replica in view.replicas.iter().filter(|replica| replica.status.leading) {
        while model.end < replica.status.high_watermark {
            let mut batches = replica
                .log
                .read(model.end, replica.status.high_watermark, 1 << 16, Residency::MayBlock)?
                .bytes;
            ensure!(
                !batches.is_empty(),
                "b{} commits offset {}, and cannot read it",
                replica.broker,
                model.end
            );
            while let Some(batch) = Batch::split_first(&mut batches)? {
                model.add(view.id, &batch, history)?;
                committed.push(batch);
            }
        }
    }
    for (_, producer_id, number) in history.confirmed.extract_if(.., |(partition, ..)| *partition == view.id)
    {
        let is_committed = model.marked.get(&producer_id.get()).is_some_and(|newest| *newest >= number);
        // The leader may have crashed right after its confirmation. A replaced leader does not know its high watermark.
        let epoch = view.record.leader_epoch;
        let has_leader = view
            .replicas
            .iter()
            .any(|replica| replica.status.leading && replica.status.leader_epoch == epoch);
        ensure!(
            is_committed || !has_leader,
            "T2: marker {number} of producer {producer_id} is confirmed, but not committed"
        );
    }
    let (changes, running) = std::mem::replace(&mut model.checked, (0, view.replicas.len()));
    model.checked.0 = changes + 1;
    let reads = is_final || running != view.replicas.len() || changes.is_multiple_of(CHECK_EVERY);
    for replica in view.replicas.iter().filter(|replica| replica.log.first_damaged().is_none()) {
        let unknown =
            replica.log.aborted(replica.status.local_start..replica.status.log_end, 0, Residency::MayBlock);
        if unknown.is_ok() {
            model.check_stable_offset(replica, is_compacted)?;
        }
        ensure!(
            unknown.is_ok() || !is_final,
            "T6: b{} was repaired, and still reports {unknown:?}",
            replica.broker
        );
        if reads && !model.committed.is_empty() {
            model.check_view(replica, is_compacted)?;
        }
    }
    Ok(committed)
}
