//! A fixed-size map from each key to its newest offset. A key is identified by 128 bits of keyed hash (two SipHash-1-3
//! values, with random hash keys for each round), so neither accidental nor deliberate collisions are feasible.

use cairn_base::ids::Offset;
use std::hash::{BuildHasher, RandomState};

/// The two 64-bit hashes of a key.
pub(super) type KeyHash = [u64; 2];

/// The hash function of one round.
#[derive(Default)]
pub(super) struct KeyHasher([RandomState; 2]);

impl KeyHasher {
    pub(super) fn hash(&self, key: &[u8]) -> KeyHash {
        self.0.each_ref().map(|state| state.hash_one(key))
    }
}

/// Maximum load factor, in percent.
const FILLED_MAX_PERCENT: usize = 80;
const SLOTS_MIN: usize = 16;

/// The offset after a key's newest record, and the key's hash. An empty slot is all zeros, so the pages of a large map take
/// memory only once they hold a key.
type Slot = [u64; 3];

/// Bytes of one slot.
const SLOT_BYTES: usize = size_of::<Slot>();

/// A hash table with open addressing and linear probing.
pub(super) struct OffsetMap {
    slots: Vec<Slot>,
    filled: usize,
    filled_max: usize,
}

/// The result of inserting a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum InsertResult {
    Inserted,
    /// The key is new and the map is full.
    Full,
}

impl OffsetMap {
    /// Returns the size of a map that holds this many keys.
    pub(super) fn bytes_for(keys: u64) -> usize {
        (usize::try_from(keys).unwrap_or(usize::MAX) / FILLED_MAX_PERCENT + 1)
            .saturating_mul(100 * SLOT_BYTES)
    }

    /// Creates an empty map of at most `memory_bytes`, and no larger than `keys_max` keys need.
    pub(super) fn new(memory_bytes: usize, keys_max: u64) -> Self {
        let slots = (Self::bytes_for(keys_max).min(memory_bytes) / SLOT_BYTES).max(SLOTS_MIN);
        let filled_max = (slots / 100 * FILLED_MAX_PERCENT).max(SLOTS_MIN / 2);
        Self { slots: vec![[0; 3]; slots], filled: 0, filled_max }
    }

    /// Records that `key` has a record at `offset`.
    pub(super) fn insert(&mut self, key: KeyHash, offset: Offset) -> InsertResult {
        let Some([end, stored @ ..]) = self.find(key).and_then(|index| self.slots.get_mut(index)) else {
            return InsertResult::Full;
        };
        if *end == 0 {
            if self.filled >= self.filled_max {
                return InsertResult::Full;
            }
            *stored = key;
            self.filled += 1;
        }
        *end = (offset.get().cast_unsigned() + 1).max(*end);
        InsertResult::Inserted
    }

    /// Returns whether `key` has a record after `offset`.
    pub(super) fn supersedes(&self, key: KeyHash, offset: Offset) -> bool {
        self.newest(key).is_some_and(|newest| newest > offset)
    }

    fn newest(&self, key: KeyHash) -> Option<Offset> {
        let [end, ..] = self.slots.get(self.find(key)?)?;
        end.checked_sub(1).map(|offset| Offset(offset.cast_signed()))
    }

    /// Returns the key's slot, or the empty slot where it belongs.
    fn find(&self, key: KeyHash) -> Option<usize> {
        let slots = self.slots.len();
        let first = usize::try_from(key[0] % slots as u64).unwrap_or(0);
        let is_match = |index: &usize| {
            self.slots.get(*index).is_some_and(|[end, stored @ ..]| *end == 0 || *stored == key)
        };
        (first..slots).chain(0..first).find(is_match)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn map_returns_the_newest_offset_of_each_key() {
        let hasher = KeyHasher::default();
        let mut map = OffsetMap::new(1 << 20, 10_000);
        for offset in 0..9_000_i64 {
            let key = format!("key {}", offset % 3_000);
            assert_eq!(map.insert(hasher.hash(key.as_bytes()), Offset(offset)), InsertResult::Inserted);
        }
        for number in 0..3_000_i64 {
            let key = format!("key {number}");
            assert_eq!(map.newest(hasher.hash(key.as_bytes())), Some(Offset(6_000 + number)));
        }
        assert_eq!(map.newest(hasher.hash(b"key 3000")), None);
        assert_eq!(map.newest(hasher.hash(b"")), None);
    }

    #[test]
    fn full_map_updates_existing_keys_and_rejects_new_ones() {
        let hasher = KeyHasher::default();
        let mut map = OffsetMap::new(100 * SLOT_BYTES, u64::MAX);
        let taken = (0..1_000_i64).take_while(|number| {
            map.insert(hasher.hash(&number.to_be_bytes()), Offset(*number)) == InsertResult::Inserted
        });
        assert_eq!(taken.count(), 80);
        assert_eq!(map.insert(hasher.hash(&7_i64.to_be_bytes()), Offset(500)), InsertResult::Inserted);
        assert_eq!(map.newest(hasher.hash(&7_i64.to_be_bytes())), Some(Offset(500)));
        assert_eq!(map.newest(hasher.hash(&80_i64.to_be_bytes())), None);
        assert!(map.slots.len() * SLOT_BYTES <= 100 * SLOT_BYTES, "the map stays within its memory limit");
    }

    #[test]
    fn a_small_log_needs_little_memory() {
        assert!(OffsetMap::new(1 << 30, 50).slots.len() < 300);
        let hasher = KeyHasher::default();
        let mut map = OffsetMap::new(0, 50);
        assert_eq!(
            map.insert(hasher.hash(b"k"), Offset(3)),
            InsertResult::Inserted,
            "there is always room for some keys"
        );
    }
}
