//! Each recovery starts a new generation, and each generation has its own range of every number that the metadata hands out.
//! A generation is therefore not stored anywhere: any index, broker epoch or log id reveals it. A restore also moves
//! the producer ids to a later range.

use std::fmt;

/// A generation owns 2^40 values of each 64-bit counter: Raft log indexes, metadata indexes (and so broker epochs), log ids and
/// producer ids.
const COUNTER_BITS: u32 = 40;
/// Raft terms, leader epochs and partition epochs have only 31 bits, so they skip this many values per generation.
const EPOCH_GAP: i32 = 1 << 20;
/// The upper bound of the epochs in a snapshot or a restore, far below overflow.
pub(crate) const EPOCH_MAX: i32 = i32::MAX / 2;

/// How often a cluster has been recovered. A new cluster has generation 0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Generation(pub u32);

impl Generation {
    /// The gaps of this many generations take half of the epochs that a snapshot may hold.
    pub const MAX: Self = Self(512);

    /// The generation that handed out this value of a 64-bit counter.
    pub fn of(counter: u64) -> Self {
        Self(u32::try_from(counter >> COUNTER_BITS).unwrap_or(u32::MAX))
    }

    /// The first value of a 64-bit counter in this generation.
    pub fn first(self) -> u64 {
        u64::from(self.0) << COUNTER_BITS
    }

    /// How much to add to a term or an epoch that was known in generation `earlier`.
    pub fn epoch_gap_since(self, earlier: Self) -> i32 {
        i32::try_from(self.0.saturating_sub(earlier.0)).unwrap_or(i32::MAX).saturating_mul(EPOCH_GAP)
    }
}

impl fmt::Display for Generation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
