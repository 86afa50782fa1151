//! Finds the superseded records of a log whose new keys exceed the offset map, by a partitioned hash join.
//!
//! 1. [`Spill::add`] writes each record's offset and key hash to one of several buckets in a scratch file.
//! 2. [`Spill::join`] loads one bucket at a time into an offset map, and writes the offsets that the map supersedes.
//! 3. [`Spill::load_superseded`] merges those lists while the round rewrites the log.
//!
//! Each phase has the round's memory to itself: for one block per bucket, or for the map.
//!
//! With one round for each map of keys, the work would grow with the square of the keys. The file takes up to 32 bytes per
//! record, and its index is outside `compaction-memory-bytes`. Without space for the file, a round covers one map.

mod file;

use super::{
    Counters,
    offset_map::{InsertResult, KeyHash, OffsetMap},
};
use crate::engine::{Engine, LogCore};
use cairn_base::ids::Offset;
use cairn_disk::DiskResult;
use file::{Block, SpillFile};
use std::{collections::BTreeSet, ops::Range, sync::Arc};

/// A record's offset and the hash of its key.
type Entry = [u64; 3];

/// The most file space that a record takes: its entry, and its offset if it is superseded.
pub(super) const BYTES_PER_RECORD: u64 = 32;
const BUCKETS_MAX: usize = 1024;
const BLOCK_BYTES_MIN: usize = 512;
const BLOCK_BYTES_MAX: usize = 128 << 10;

/// How a spill divides its memory.
#[derive(Clone, Copy, Debug)]
pub(super) struct Layout {
    memory_bytes: usize,
    buckets: usize,
    block_entries: usize,
}

impl Layout {
    /// Returns the layout for at most `keys_max` new keys, or `None` if the memory is too small for two buckets.
    pub(super) fn new(memory_bytes: usize, keys_max: u64) -> Option<Self> {
        // A quarter more, because buckets are not equally full.
        let maps = OffsetMap::bytes_for(keys_max.saturating_add(keys_max / 4)).checked_div(memory_bytes)?;
        let buckets = maps.saturating_add(1).min(memory_bytes / BLOCK_BYTES_MIN).min(BUCKETS_MAX);
        (buckets > 1).then(|| {
            let block_entries = (memory_bytes / buckets).min(BLOCK_BYTES_MAX) / size_of::<Entry>();
            Self { memory_bytes, buckets, block_entries }
        })
    }
}

/// The records whose key hashes have the same remainder, in offset order.
#[derive(Default)]
struct Bucket {
    blocks: Vec<Block>,
    buffer: Vec<Entry>,
}

/// The join of one bucket. It reads the blocks with new keys to build the map, and then all blocks to probe it.
struct BucketJoin {
    newest: OffsetMap,
    build: std::vec::IntoIter<Block>,
    probe: std::vec::IntoIter<Block>,
    superseded: Vec<[u64; 1]>,
}

/// The keys of one round, on disk.
pub(super) struct Spill {
    file: SpillFile,
    layout: Layout,
    /// Only records from this offset on supersede others.
    keys_from: Offset,
    /// The buckets that still have a buffer.
    filling: Vec<Bucket>,
    /// The blocks of each bucket that waits for its join.
    written: Vec<Vec<Block>>,
    joining: Option<BucketJoin>,
    /// The lowest offset whose key did not fit into its bucket's map.
    pub(super) full_at: Option<Offset>,
    /// Blocks of superseded offsets. After the join, they are sorted by their first offset.
    superseded: Vec<Block>,
    /// The number of those blocks that were loaded or skipped.
    loaded: usize,
    /// The highest superseded offset that was unloaded or skipped.
    passed: Option<i64>,
}

impl Spill {
    /// Creates an empty spill. Returns `None` if the log was deleted.
    pub(super) fn create(
        engine: &Engine,
        core: &LogCore,
        counters: Arc<Counters>,
        layout: Layout,
        keys_from: Offset,
    ) -> DiskResult<Option<Self>> {
        Ok(SpillFile::create(engine, core, counters)?.map(|file| Self {
            file,
            layout,
            keys_from,
            filling: std::iter::repeat_with(Bucket::default).take(layout.buckets).collect(),
            written: Vec::new(),
            joining: None,
            full_at: None,
            superseded: Vec::new(),
            loaded: 0,
            passed: None,
        }))
    }

    /// Returns the bytes read and written since the last call.
    pub(super) fn take_used_bytes(&mut self) -> u64 {
        std::mem::take(&mut self.file.used_bytes)
    }

    /// Adds the log's next record.
    pub(super) fn add(&mut self, engine: &Engine, key: KeyHash, offset: Offset) -> DiskResult<()> {
        let Layout { buckets, block_entries, .. } = self.layout;
        // The map chooses a slot by the first half of the hash.
        let [first, second] = key;
        let index = usize::try_from(second % buckets as u64).unwrap_or(0);
        #[expect(clippy::indexing_slicing, reason = "the index is below the number of buckets")]
        let bucket = &mut self.filling[index];
        bucket.buffer.reserve_exact(block_entries - bucket.buffer.len());
        bucket.buffer.push([offset.get().cast_unsigned(), first, second]);
        // The first blocks differ in size, or all buffers would fill up in the same step.
        let entries_max =
            if bucket.blocks.is_empty() { block_entries * (index + 1) / buckets } else { block_entries };
        if bucket.buffer.len() >= entries_max {
            bucket.blocks.extend(self.file.write(engine, &mut bucket.buffer)?);
        }
        Ok(())
    }

    /// Advances the join by one block. Returns whether it is complete. No record may be added after the first call.
    pub(super) fn join(&mut self, engine: &Engine) -> DiskResult<bool> {
        if let Some(mut bucket) = self.filling.pop() {
            bucket.blocks.extend(self.file.write(engine, &mut bucket.buffer)?);
            self.written.push(bucket.blocks);
            if self.filling.is_empty() {
                self.file.flush(engine)?;
            }
        } else if let Some(join) = self.joining.take() {
            self.joining = self.join_block(engine, join)?;
        } else if let Some(blocks) = self.written.pop() {
            let mut build = blocks.clone();
            build.retain(|block| block.last_offset >= self.keys_from.get());
            let keys_max = build.len() as u64 * self.layout.block_entries as u64;
            self.joining = Some(BucketJoin {
                newest: OffsetMap::new(self.layout.memory_bytes, keys_max),
                build: build.into_iter(),
                probe: blocks.into_iter(),
                superseded: Vec::new(),
            });
        } else {
            self.file.flush(engine)?;
            self.superseded.sort_by_key(|block| block.first_offset);
            return Ok(true);
        }
        Ok(false)
    }

    /// Processes a bucket's next block. Returns `None` after the last one.
    fn join_block(&mut self, engine: &Engine, mut join: BucketJoin) -> DiskResult<Option<BucketJoin>> {
        if let Some(block) = join.build.next() {
            for (key, offset) in entries(&self.file.read(&block)?) {
                if offset >= self.keys_from && join.newest.insert(key, offset) == InsertResult::Full {
                    self.full_at = Some(self.full_at.unwrap_or(offset).min(offset));
                }
            }
        } else if let Some(block) = join.probe.next() {
            for (key, offset) in entries(&self.file.read(&block)?) {
                if join.newest.supersedes(key, offset) {
                    join.superseded.push([offset.get().cast_unsigned()]);
                }
                if join.superseded.len() >= self.layout.block_entries {
                    self.superseded.extend(self.file.write(engine, &mut join.superseded)?);
                }
            }
        } else {
            self.superseded.extend(self.file.write(engine, &mut join.superseded)?);
            return Ok(None);
        }
        Ok(Some(join))
    }

    /// Moves `window` towards `range` by one block. Returns whether it has all superseded offsets in that range. The caller
    /// must pass the same set each time.
    pub(super) fn load_superseded(
        &mut self,
        range: Range<i64>,
        window: &mut BTreeSet<i64>,
    ) -> DiskResult<bool> {
        // The round goes back when it finds corruption in a group of segments.
        if self.passed.take_if(|passed| *passed >= range.start).is_some() {
            self.loaded = 0;
            window.clear();
        }
        while window.first().is_some_and(|first| *first < range.start) {
            self.passed = self.passed.max(window.pop_first());
        }
        let Some(block) = self.superseded.get(self.loaded).filter(|block| block.first_offset < range.end)
        else {
            return Ok(true);
        };
        if block.last_offset < range.start {
            self.passed = self.passed.max(Some(block.last_offset));
        } else {
            window.extend(self.file.read(block)?.into_iter().map(u64::cast_signed));
        }
        self.loaded += 1;
        Ok(false)
    }
}

/// Decodes a bucket's block.
fn entries(words: &[u64]) -> impl Iterator<Item = (KeyHash, Offset)> {
    words.as_chunks().0.iter().map(|&[offset, first, second]| ([first, second], Offset(offset.cast_signed())))
}
