//! Chooses a record's partition. An explicit partition takes precedence. A key is hashed exactly as Kafka's clients
//! hash it, so both kinds of producer agree. Other records use sticky partitioning, with one batch's worth of bytes per
//! partition (KIP-794). The caller passes in random numbers.

/// Returns the partition for a key. `partitions` is at least 1.
pub(crate) fn partition_for_key(key: &[u8], partitions: u32) -> u32 {
    // Mask the sign bit instead of negating, as the Java client does.
    (murmur2(key) & 0x7fff_ffff) % partitions.max(1)
}

/// MurmurHash2, 32 bit, with the seed of Kafka's clients.
fn murmur2(data: &[u8]) -> u32 {
    const SEED: u32 = 0x9747_b28c;
    const MULTIPLIER: u32 = 0x5bd1_e995;
    const SHIFT: u32 = 24;

    // A key fits in a batch, so its length fits in 32 bits (31 bits in Java).
    let length = u32::try_from(data.len()).unwrap_or(u32::MAX);
    let mut hash = SEED ^ length;
    let (words, tail) = data.as_chunks::<4>();
    for word in words {
        let mut mixed = u32::from_le_bytes(*word).wrapping_mul(MULTIPLIER);
        mixed ^= mixed >> SHIFT;
        mixed = mixed.wrapping_mul(MULTIPLIER);
        hash = hash.wrapping_mul(MULTIPLIER) ^ mixed;
    }
    if !tail.is_empty() {
        for (position, byte) in tail.iter().enumerate() {
            hash ^= u32::from(*byte) << (8 * position);
        }
        hash = hash.wrapping_mul(MULTIPLIER);
    }
    hash ^= hash >> 13;
    hash = hash.wrapping_mul(MULTIPLIER);
    hash ^ (hash >> 15)
}

/// The sticky partitioner for records without a key. It keeps one partition for a batch's worth of bytes, so that
/// batches fill up.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct StickyPartitioner {
    current: Option<u32>,
    bytes: usize,
}

impl StickyPartitioner {
    /// Returns the partition for a record of `record_bytes`, switching partitions after `switch_bytes`. `available`
    /// reports whether a partition has a leader; if none has, any partition is used. Calls `random` only when
    /// switching.
    pub(crate) fn next(
        &mut self,
        (record_bytes, switch_bytes): (usize, usize),
        partitions: u32,
        available: impl Fn(u32) -> bool,
        random: impl FnOnce() -> u32,
    ) -> u32 {
        let partitions = partitions.max(1);
        let current = match self.current {
            Some(current) if current < partitions && self.bytes < switch_bytes && available(current) => {
                current
            }
            previous => {
                self.bytes = 0;
                choose(previous, partitions, available, random())
            }
        };
        self.current = Some(current);
        self.bytes = self.bytes.saturating_add(record_bytes);
        current
    }
}

/// Picks a random partition, preferring one that has a leader and differs from the previous one.
fn choose(previous: Option<u32>, partitions: u32, available: impl Fn(u32) -> bool, random: u32) -> u32 {
    let start = random % partitions;
    let candidates = || (0..partitions).map(|step| (start.wrapping_add(step)) % partitions);
    candidates()
        .find(|candidate| available(*candidate) && Some(*candidate) != previous)
        .or_else(|| candidates().find(|candidate| available(*candidate)))
        .unwrap_or(start)
}

#[cfg(test)]
mod tests;
