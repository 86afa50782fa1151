//! The records and settings that all clients share, and the check of what they consume.

use anyhow::{Context as _, Result, ensure};
use cairn_client::Compression;
use std::{fmt, time::Duration};

pub(crate) const PARTITIONS: u32 = 12;
pub(crate) const LINGER: Duration = Duration::from_millis(5);
pub(crate) const BATCH_BYTES: usize = 256 << 10;
/// The time limit for one client to produce or consume a workload.
pub(crate) const TURN_TIMEOUT: Duration = Duration::from_secs(300);

/// Larger than a batch, so that no batch contains the same value twice.
const TEXT_BYTES: usize = 8 << 20;

/// A sequence of records. The key is the record's number, and the value is text that repeats 1,024 random words.
pub(crate) struct Workload {
    pub(crate) count: usize,
    pub(crate) compression: Compression,
    value_bytes: usize,
    text: Vec<u8>,
}

impl Workload {
    pub(crate) fn new(count: usize, value_bytes: usize, compression: Compression) -> Self {
        // Knuth's linear congruential generator, whose high bits are the most random.
        let mut state = 1_u64;
        let mut random = || {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            (state >> 32) as usize
        };
        let words: Vec<_> = (0..1024).map(|_| format!("{:08x} ", random())).collect();
        let text = std::iter::repeat_with(|| words[random() % words.len()].bytes()).flatten();
        Self { count, compression, value_bytes, text: text.take(TEXT_BYTES).collect() }
    }

    /// Returns the key and the value of each record.
    pub(crate) fn records(&self) -> impl Iterator<Item = ([u8; 8], &[u8])> {
        (0..self.count as u64).map(u64::to_be_bytes).zip(self.text.chunks_exact(self.value_bytes).cycle())
    }

    /// Returns how many records a producer may have unacknowledged. They fit in each client's buffer.
    pub(crate) fn window(&self) -> usize {
        ((32 << 20) / self.value_bytes).min(100_000)
    }

    pub(crate) fn tally(&self) -> Tally {
        Tally { is_seen: vec![false; self.count], missing: self.count, value_bytes: self.value_bytes }
    }
}

impl fmt::Display for Workload {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{} bytes, compression {}", self.value_bytes, self.compression)
    }
}

/// Checks that a consumer receives each record of a workload exactly once.
pub(crate) struct Tally {
    is_seen: Vec<bool>,
    missing: usize,
    value_bytes: usize,
}

impl Tally {
    pub(crate) fn add(&mut self, key: Option<&[u8]>, value: Option<&[u8]>) -> Result<()> {
        let number = u64::from_be_bytes(key.context("a record has no key")?.try_into()?) as usize;
        let is_seen = self.is_seen.get_mut(number).context("a record has an unknown key")?;
        ensure!(!*is_seen, "record {number} arrived twice");
        ensure!(value.map(<[u8]>::len) == Some(self.value_bytes), "record {number} has the wrong length");
        *is_seen = true;
        self.missing -= 1;
        Ok(())
    }

    pub(crate) fn is_complete(&self) -> bool {
        self.missing == 0
    }
}
