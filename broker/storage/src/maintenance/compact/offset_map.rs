//! A fixed-size map from each key to its newest offset. A key is identified by 128 bits of keyed hash (two SipHash-1-3
//! values, with random hash keys for each map), so neither accidental nor deliberate collisions are feasible.

use cairn_base::ids::Offset;
use std::hash::{BuildHasher, RandomState};

/// The two 64-bit hashes of a key.
type Hashes = (u64, u64);

/// Marks an empty slot. Real offsets are never negative.
const FREE: i64 = -1;
/// Maximum load factor, in percent.
const FILLED_MAX_PERCENT: usize = 80;
const SLOTS_MIN: usize = 16;

#[derive(Clone, Copy)]
struct Slot {
    key: Hashes,
    offset: i64,
}

/// Bytes of one slot.
const SLOT_BYTES: usize = size_of::<Slot>();

/// A hash table with open addressing and linear probing.
pub(super) struct OffsetMap {
    slots: Vec<Slot>,
    filled: usize,
    filled_max: usize,
    hashers: (RandomState, RandomState),
}

/// The result of inserting a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum InsertResult {
    Inserted,
    /// The key is new and the map is full.
    Full,
}

impl OffsetMap {
    /// Creates an empty map of at most `memory_bytes`, and no larger than `records_max` records need.
    pub(super) fn new(memory_bytes: usize, records_max: u64) -> Self {
        let records_max = usize::try_from(records_max).unwrap_or(usize::MAX);
        let needed = (records_max / FILLED_MAX_PERCENT + 1).saturating_mul(100);
        let slots = needed.min(memory_bytes / SLOT_BYTES).max(SLOTS_MIN);
        let filled_max = (slots / 100 * FILLED_MAX_PERCENT).max(SLOTS_MIN / 2);
        let free = Slot { key: (0, 0), offset: FREE };
        let hashers = (RandomState::new(), RandomState::new());
        Self { slots: vec![free; slots], filled: 0, filled_max, hashers }
    }

    /// Records that `key` has a record at `offset`. Offsets must be passed in ascending order.
    pub(super) fn insert(&mut self, key: &[u8], offset: Offset) -> InsertResult {
        let hashes = self.hashes(key);
        let is_full = self.filled >= self.filled_max;
        let Some(slot) = self.find(hashes).and_then(|index| self.slots.get_mut(index)) else {
            return InsertResult::Full;
        };
        if slot.offset == FREE {
            if is_full {
                return InsertResult::Full;
            }
            slot.key = hashes;
            self.filled += 1;
        }
        slot.offset = slot.offset.max(offset.get());
        InsertResult::Inserted
    }

    /// Returns the newest offset recorded for `key`.
    pub(super) fn newest(&self, key: &[u8]) -> Option<Offset> {
        let slot = self.slots.get(self.find(self.hashes(key))?)?;
        (slot.offset != FREE).then_some(Offset(slot.offset))
    }

    fn hashes(&self, key: &[u8]) -> Hashes {
        (self.hashers.0.hash_one(key), self.hashers.1.hash_one(key))
    }

    /// Returns the key's slot, or the empty slot where it belongs.
    fn find(&self, key: Hashes) -> Option<usize> {
        let slots = self.slots.len();
        let first = usize::try_from(key.0 % slots as u64).unwrap_or(0);
        let is_match =
            |index: &usize| self.slots.get(*index).is_some_and(|slot| slot.offset == FREE || slot.key == key);
        (first..slots).chain(0..first).find(is_match)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn map_returns_the_newest_offset_of_each_key() {
        let mut map = OffsetMap::new(1 << 20, 10_000);
        for offset in 0..9_000_i64 {
            let key = format!("key {}", offset % 3_000);
            assert_eq!(map.insert(key.as_bytes(), Offset(offset)), InsertResult::Inserted);
        }
        for number in 0..3_000_i64 {
            let key = format!("key {number}");
            assert_eq!(map.newest(key.as_bytes()), Some(Offset(6_000 + number)));
        }
        assert_eq!(map.newest(b"key 3000"), None);
        assert_eq!(map.newest(b""), None);
    }

    #[test]
    fn full_map_updates_existing_keys_and_rejects_new_ones() {
        let mut map = OffsetMap::new(100 * SLOT_BYTES, u64::MAX);
        let taken = (0..1_000_i64).take_while(|number| {
            map.insert(&number.to_be_bytes(), Offset(*number)) == InsertResult::Inserted
        });
        assert_eq!(taken.count(), 80);
        assert_eq!(map.insert(&7_i64.to_be_bytes(), Offset(500)), InsertResult::Inserted);
        assert_eq!(map.newest(&7_i64.to_be_bytes()), Some(Offset(500)));
        assert_eq!(map.newest(&80_i64.to_be_bytes()), None);
        assert!(map.slots.len() * SLOT_BYTES <= 100 * SLOT_BYTES, "the map stays within its memory limit");
    }

    #[test]
    fn a_small_log_needs_little_memory() {
        assert!(OffsetMap::new(1 << 30, 50).slots.len() < 300);
        let mut map = OffsetMap::new(0, 50);
        assert_eq!(map.insert(b"k", Offset(3)), InsertResult::Inserted, "there is always room for some keys");
    }
}
