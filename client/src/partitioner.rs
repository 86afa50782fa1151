//! Chooses the partition of a record that has neither a partition nor a key. It uses sticky partitioning, with one
//! batch's worth of bytes per partition (KIP-794). The caller passes in random numbers.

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
        record_bytes: usize,
        switch_bytes: usize,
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
