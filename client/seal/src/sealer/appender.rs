//! Turns runs of records into leaves, and passes published checkpoints on. The code is blocking.

use crate::{
    Cause, EntryEncoder, Event, LossCause, Origin, PublicKey, SealError,
    epochs::Epochs,
    event::Reporter,
    leaf_hash,
    store::{Published, Start, Store, Tree},
    witness::Checkpoints,
};
use cairn_client::RecordRun;
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    sync::Arc,
    time::{SystemTime, UNIX_EPOCH},
};
use tokio::{sync::watch, task::block_in_place};

/// A longer range of removed offsets gets no leaves: a new tree starts after it.
const GAP_MAX: i64 = 1 << 20;
/// The appender publishes early when it holds this many leaves, which take 32 MiB.
const PENDING_MAX: usize = 1 << 20;

/// The store, and the leaves that it has yet to publish.
pub(super) struct Appender {
    pub(super) store: Store,
    public_key: PublicKey,
    encoder: EntryEncoder,
    /// `None` once the sealer has finished.
    checkpoints: Option<watch::Sender<Checkpoints>>,
    reporter: Arc<Reporter>,
    /// The origins that the operator has been told about.
    announced: BTreeSet<Origin>,
    /// The range of each partition in which the pending leaves show compaction. One event reports it.
    compacted: BTreeMap<u32, Range<i64>>,
    pending_leaves: usize,
    pending_records: u64,
    records: u64,
}

impl Appender {
    pub(super) fn new(
        store: Store,
        public_key: PublicKey,
        checkpoints: watch::Sender<Checkpoints>,
        reporter: Arc<Reporter>,
    ) -> Self {
        Self {
            store,
            public_key,
            encoder: EntryEncoder::default(),
            checkpoints: Some(checkpoints),
            reporter,
            announced: BTreeSet::new(),
            compacted: BTreeMap::new(),
            pending_leaves: 0,
            pending_records: 0,
            records: 0,
        }
    }

    /// Returns the number of records under published checkpoints that this process has added.
    pub(super) fn records(&self) -> u64 {
        self.records
    }

    /// Tells the witness task that no further checkpoint follows.
    pub(super) fn close(&mut self) {
        self.checkpoints = None;
    }

    /// Discards the pending leaves, and reads the trees from disk.
    pub(super) fn load(&mut self) -> Result<(), SealError> {
        self.pending_leaves = 0;
        self.pending_records = 0;
        self.compacted.clear();
        self.store.load()?;
        let replaced = self.store.replaced_without_cosignature()?;
        self.offer(replaced.iter().chain(self.store.trees.values().map(|tree| &tree.published)));
        Ok(())
    }

    /// Returns a partition's tree if it belongs to this topic.
    pub(super) fn tree(&self, partition: u32, topic_id: &str) -> Option<&Tree> {
        self.store.trees.get(&partition).filter(|tree| tree.state.topic_id == topic_id)
    }

    /// Publishes the pending leaves. Returns whether there were any.
    pub(super) fn publish(&mut self) -> Result<bool, SealError> {
        if self.pending_leaves == 0 {
            return Ok(false);
        }
        block_in_place(|| self.store.publish())?;
        self.records += std::mem::take(&mut self.pending_records);
        self.pending_leaves = 0;
        for (partition, offsets) in std::mem::take(&mut self.compacted) {
            self.reporter.report(Event::loss(partition, offsets, LossCause::Compacted));
        }
        // Only durable checkpoints go to the witnesses. After a crash, the sealer could otherwise sign other
        // leaves in their place (E1).
        self.offer(self.store.trees.values().map(|tree| &tree.published));
        Ok(true)
    }

    /// Ends the current trees of these partitions and starts new ones. Reports those, and the trees that the sealer continues.
    pub(super) fn start_trees(&mut self, topic_id: &str, starts: &[Start]) -> Result<(), SealError> {
        // Publish first, or the pending leaves of a replaced tree would never be sealed.
        self.publish()?;
        let lost = |start: &Start| {
            let old = self.store.trees.get(&start.partition)?;
            let (first, cause) = match start.cause {
                Cause::Truncated => (start.first_offset, LossCause::Truncated),
                Cause::Recreated => (old.origin().tree.first_offset, LossCause::Recreated),
                _ => return None,
            };
            (first < old.sealed_end()).then(|| Event::loss(start.partition, first..old.sealed_end(), cause))
        };
        let losses: Vec<Event> = starts.iter().filter_map(lost).collect();
        block_in_place(|| self.store.start_trees(starts, now_ms()))?;
        losses.into_iter().for_each(|loss| self.reporter.report(loss));
        for (&partition, tree) in self.store.trees.iter().filter(|(_, tree)| tree.state.topic_id == topic_id)
        {
            if self.announced.insert(tree.origin().clone()) {
                self.reporter.report(Event::Tree {
                    partition,
                    origin: tree.origin().to_string(),
                    public_key: self.public_key.for_origin(tree.origin()),
                    first_offset: tree.origin().tree.first_offset,
                    size: tree.published.checkpoint().size,
                    cause: tree.state.cause,
                    new: starts.iter().any(|start| start.partition == partition),
                });
            }
        }
        self.offer(self.store.trees.values().map(|tree| &tree.published));
        Ok(())
    }

    /// Passes checkpoints to the witness task.
    fn offer<'a>(&self, all: impl Iterator<Item = &'a Published>) {
        let Some(checkpoints) = &self.checkpoints else { return };
        checkpoints.send_modify(|latest| {
            for published in all {
                let checkpoint = published.checkpoint();
                if latest
                    .get(&checkpoint.origin)
                    .is_none_or(|known| known.checkpoint().size < checkpoint.size)
                {
                    latest.insert(checkpoint.origin.clone(), Arc::new(published.clone()));
                }
            }
        });
    }

    /// Adds a leaf for each offset of the run. The inner error is that of a malformed record, before which the leaves end.
    pub(super) fn append(&mut self, mut run: RecordRun) -> Result<Result<(), String>, SealError> {
        let partition = run.partition_number();
        let end = run.next_offset();
        let compacted_from = run.compacted_from();
        if let Some(tree) = self.store.trees.get_mut(&partition) {
            run.leader_epochs().iter().for_each(|(first, epoch)| tree.state.epochs.push(*first, *epoch));
        }
        loop {
            let record = match run.next().transpose() {
                Ok(record) => record,
                Err(error) => return Ok(Err(error.to_string())),
            };
            let offset = record.as_ref().map_or(end, |record| record.offset);
            if offset >= end && record.is_some() {
                return Ok(Err(format!("the record at offset {offset} lies outside its batch")));
            }
            let position = self.position(partition);
            if offset > position {
                // Markers and removed records look alike once compaction has touched a run.
                let removed_from = compacted_from.unwrap_or(end).clamp(position, offset);
                self.fill(partition, removed_from, EntryEncoder::no_record)?;
                if removed_from < offset {
                    self.compacted.entry(partition).or_insert(removed_from..offset).end = offset;
                    self.skip(partition, offset)?;
                }
            }
            let Some((record, tree)) = record.zip(self.store.trees.get_mut(&partition)) else {
                return Ok(Ok(()));
            };
            tree.push(leaf_hash(self.encoder.record(&record)));
            self.pending_leaves += 1;
            self.pending_records += 1;
            if self.pending_leaves >= PENDING_MAX {
                self.publish()?;
            }
        }
    }

    /// Continues at a log start that has overtaken the sealer.
    pub(super) fn skip_deleted(&mut self, partition: u32, log_start: i64) -> Result<(), SealError> {
        let deleted = self.position(partition)..log_start;
        if let Some(tree) = self.store.trees.get_mut(&partition) {
            // The epoch before the log start is unknown, and an older one would look like a truncation.
            tree.state.epochs = Epochs::default();
        }
        self.skip(partition, log_start)?;
        self.publish()?;
        self.reporter.report(Event::loss(partition, deleted, LossCause::Deleted));
        Ok(())
    }

    fn position(&self, partition: u32) -> i64 {
        self.store.trees.get(&partition).map_or(i64::MAX, Tree::position)
    }

    /// Records that the offsets before `end` were removed.
    fn skip(&mut self, partition: u32, end: i64) -> Result<(), SealError> {
        match self.store.trees.get(&partition).filter(|tree| end - tree.position() > GAP_MAX) {
            Some(tree) => {
                let topic_id = tree.state.topic_id.clone();
                let start =
                    Start { partition, topic_id: topic_id.clone(), first_offset: end, cause: Cause::Gap };
                self.start_trees(&topic_id, &[start])
            }
            None => self.fill(partition, end, EntryEncoder::removed),
        }
    }

    fn fill(
        &mut self,
        partition: u32,
        end: i64,
        entry: fn(&mut EntryEncoder, i64) -> &[u8],
    ) -> Result<(), SealError> {
        while let Some(tree) = self.store.trees.get_mut(&partition).filter(|tree| tree.position() < end) {
            tree.push(leaf_hash(entry(&mut self.encoder, tree.position())));
            self.pending_leaves += 1;
            if self.pending_leaves >= PENDING_MAX {
                self.publish()?;
            }
        }
        Ok(())
    }
}

#[expect(clippy::disallowed_methods, reason = "this is the wall clock of the sealer")]
fn now_ms() -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(now.as_millis()).unwrap_or(u64::MAX)
}
