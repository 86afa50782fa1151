//! A model of a Kafka partition. It has gaps, batches that lack some records, overlapping transactions and a rising log start.
//! It remembers the records that it has deleted, for the checks.

use crate::simulator::clock::WALL_START_MS;
use anyhow::{Context as _, Result};
use bytes::Bytes;
use cairn_record::{
    Batch, BatchBuilder, BatchOptions, DecompressLimit, Marker, Record, Retained,
    import::{AbortedTransaction, SourceBatches},
};
use rand::{Rng, RngExt, seq::IndexedRandom};
use rand_chacha::ChaCha8Rng;
use std::{collections::BTreeMap, ops::Range};

pub(super) const DECOMPRESS_LIMIT: DecompressLimit = DecompressLimit { bytes_max: 1 << 20 };
/// Higher than most epochs of the copy.
const LEADER_EPOCH: i32 = 70;
/// Each producer's id, and whether it is transactional. The copy's producers have the ids 1,000 and 1,001, and Cairn's
/// transactional ids begin at 2^48.
const PRODUCERS: [(i64, bool); 5] =
    [(-1, false), (1_000, false), (1_001, true), (1_002, true), (1 << 48, true)];

#[derive(Clone, Copy, Debug)]
pub(super) struct Transaction {
    pub(super) producer_id: i64,
    first_offset: i64,
    /// `None` while the transaction is open.
    pub(super) marker_offset: Option<i64>,
    pub(super) commits: bool,
}

/// A record or a marker.
pub(super) struct Entry {
    pub(super) record: Record,
    pub(super) is_marker: bool,
    /// An index into [`Source::transactions`].
    transaction: Option<usize>,
}

pub(super) struct Source {
    pub(super) start: i64,
    pub(super) end: i64,
    /// Whether the importers declare the topic as compacted, so that the copy omits its aborted batches.
    pub(super) is_compacted: bool,
    /// How often a step deletes records.
    delete_probability: f64,
    batches: Vec<Batch>,
    entries: BTreeMap<i64, Entry>,
    transactions: Vec<Transaction>,
    /// The index of each producer's open transaction.
    open: BTreeMap<i64, usize>,
    next_sequences: BTreeMap<i64, i32>,
}

impl Source {
    pub(super) fn new(random: &mut ChaCha8Rng) -> Self {
        // The last start does not fit the 32-bit offsets of a segment's index.
        let start = [0_i64, 0, 0, 7, 1 << 33].choose(random).copied().unwrap_or(0);
        Self {
            start,
            end: start,
            is_compacted: random.random_bool(0.2),
            delete_probability: [0.0, 0.1, 0.3].choose(random).copied().unwrap_or(0.0),
            batches: Vec::new(),
            entries: BTreeMap::new(),
            transactions: Vec::new(),
            open: BTreeMap::new(),
            next_sequences: BTreeMap::new(),
        }
    }

    /// Returns the last stable offset.
    pub(super) fn stable(&self) -> i64 {
        let open = self.open.values().filter_map(|index| self.transactions.get(*index));
        open.map(|transaction| transaction.first_offset).min().unwrap_or(self.end)
    }

    pub(super) fn entry(&self, offset: i64) -> Option<&Entry> {
        self.entries.get(&offset)
    }

    pub(super) fn entries(&self, offsets: Range<i64>) -> impl Iterator<Item = &Entry> {
        self.entries.range(offsets.start..offsets.end.max(offsets.start)).map(|(_, entry)| entry)
    }

    pub(super) fn transaction_of(&self, entry: &Entry) -> Option<Transaction> {
        self.transactions.get(entry.transaction?).copied()
    }

    /// Writes a few batches, and sometimes deletes records, including some that no importer has fetched.
    pub(super) fn step(&mut self, random: &mut ChaCha8Rng) -> Result<()> {
        for _ in 0..random.random_range(2..=6_u8) {
            let (producer_id, is_transactional) = *PRODUCERS.choose(random).context("no producers")?;
            if self.open.contains_key(&producer_id) && random.random_bool(0.6) {
                self.end_transaction(producer_id)?;
            } else {
                self.write_records(producer_id, is_transactional, random)?;
            }
            if random.random_bool(0.15) {
                self.end += random.random_range(1..=5_i64);
            }
        }
        if random.random_bool(self.delete_probability) {
            let stable = self.stable();
            let lowest = if random.random_bool(0.5) { self.start } else { self.start.max(stable - 4) };
            self.start = random.random_range(lowest..=stable);
        }
        Ok(())
    }

    /// Ends all open transactions.
    pub(super) fn end_transactions(&mut self) -> Result<()> {
        let producers: Vec<i64> = self.open.keys().copied().collect();
        producers.into_iter().try_for_each(|producer_id| self.end_transaction(producer_id))
    }

    fn end_transaction(&mut self, producer_id: i64) -> Result<()> {
        let index = self.open.remove(&producer_id).context("no open transaction")?;
        let transaction = self.transactions.get_mut(index).context("no such transaction")?;
        transaction.marker_offset = Some(self.end);
        let marker = Marker { commits: transaction.commits, coordinator_epoch: 0, number: 0 };
        let batch = self.place(&marker.to_batch(producer_id, 0, WALL_START_MS))?;
        self.append(batch, Some(index))
    }

    fn write_records(
        &mut self,
        producer_id: i64,
        transactional: bool,
        random: &mut ChaCha8Rng,
    ) -> Result<()> {
        let count = random.random_range(1..=3_i32);
        let mut options = BatchOptions::default();
        if producer_id >= 0 {
            let sequence = self.next_sequences.entry(producer_id).or_default();
            options = BatchOptions {
                producer_id,
                producer_epoch: 0,
                base_sequence: *sequence,
                transactional,
                ..options
            };
            *sequence += count;
        }
        let mut builder = BatchBuilder::new(options);
        for _ in 0..count {
            let mut value = vec![0; random.random_range(8..200)];
            random.fill_bytes(&mut value);
            let timestamp_ms = WALL_START_MS + random.random_range(0..1_000_i64);
            builder.append(timestamp_ms, value.get(..4), Some(value.as_slice()), &[])?;
        }
        let mut batch = self.place(&Batch::parse(builder.finish()?)?)?;
        if random.random_bool(0.15) {
            let removed = self.end + i64::from(random.random_range(0..count));
            let retained = batch.retain(DECOMPRESS_LIMIT, None, |record| record.offset != removed)?;
            batch = if let Retained::Rewritten(kept) = retained { kept } else { batch.emptied() };
        }
        if transactional && !self.open.contains_key(&producer_id) {
            let commits = random.random_bool(0.6);
            self.open.insert(producer_id, self.transactions.len());
            self.transactions.push(Transaction {
                producer_id,
                first_offset: self.end,
                marker_offset: None,
                commits,
            });
        }
        let transaction = self.open.get(&producer_id).copied();
        self.append(batch, transaction)
    }

    /// Gives a batch the next offsets.
    fn place(&self, batch: &Batch) -> Result<Batch> {
        Ok(Batch::parse(batch.stamp(self.end, LEADER_EPOCH, None).to_bytes())?)
    }

    fn append(&mut self, batch: Batch, transaction: Option<usize>) -> Result<()> {
        let is_marker = batch.header().is_control();
        for record in batch.records(DECOMPRESS_LIMIT)? {
            let record = record?;
            self.entries.insert(record.offset, Entry { record, is_marker, transaction });
        }
        self.end = batch.header().next_offset();
        self.batches.push(batch);
        Ok(())
    }

    /// Returns the batches that a `read_committed` consumer at `offset` can still read.
    fn readable(&self, offset: i64) -> impl Iterator<Item = &Batch> {
        let stable = self.stable();
        let read = self.batches.partition_point(|batch| batch.header().next_offset() <= offset);
        self.batches.iter().skip(read).take_while(move |batch| batch.header().base_offset < stable)
    }

    /// Returns the end of the first readable batch at `offset`, unless that is a marker.
    pub(super) fn end_of_data_batch(&self, offset: i64) -> Option<i64> {
        let header = self.readable(offset).next()?.header();
        (!header.is_control()).then_some(header.next_offset())
    }

    /// Serves a `read_committed` fetch at `offset`, which must not be below the start. Also returns the offset of the next fetch.
    pub(super) fn fetch(&self, offset: i64, random: &mut ChaCha8Rng) -> (SourceBatches, i64) {
        let mut readable = self.readable(offset);
        let mut bytes: Vec<u8> = Vec::new();
        let mut until = offset;
        for batch in readable.by_ref().take(random.random_range(1..=4)) {
            bytes.extend_from_slice(batch.bytes());
            until = batch.header().next_offset();
        }
        let next = readable.next();
        let gap_end = if next.is_none() { self.stable() } else { 0 };
        if let Some(partial) = next.filter(|_| random.random_bool(0.2)) {
            bytes.extend_from_slice(&partial.bytes().slice(..partial.total_bytes() / 2));
        }
        let aborted = self
            .transactions
            .iter()
            .filter(|one| !one.commits && one.first_offset < until && one.marker_offset >= Some(offset))
            .map(|one| AbortedTransaction { producer_id: one.producer_id, first_offset: one.first_offset });
        let mut fetched = SourceBatches::new(Bytes::from(bytes), aborted.collect());
        fetched.gap_end = gap_end;
        fetched.is_compacted = self.is_compacted;
        (fetched, until.max(gap_end))
    }
}
