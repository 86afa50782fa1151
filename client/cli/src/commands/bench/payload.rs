//! Generates incompressible record values cheaply, as slices at varying positions in one pool of random bytes.

use bytes::Bytes;
use rand::{Rng, SeedableRng, rngs::SmallRng};

/// The pool's size, not counting one extra value. It exceeds any compression window within a batch.
const POOL_BYTES: usize = 16 * 1024 * 1024;
/// The step is odd, so that consecutive values differ and every position is visited.
const STEP_BYTES: usize = 7_919 * 13;

/// Generates values of one size.
#[derive(Clone, Debug)]
pub(super) struct Payloads {
    pool: Bytes,
    value_bytes: usize,
    next: usize,
}

impl Payloads {
    /// Different seeds give different values.
    pub(super) fn new(value_bytes: usize, seed: u64) -> Self {
        let mut pool = vec![0; POOL_BYTES + value_bytes];
        SmallRng::seed_from_u64(seed).fill_bytes(&mut pool);
        Self { pool: pool.into(), value_bytes, next: 0 }
    }

    /// Returns a generator over the same pool that starts at another position.
    pub(super) fn starting_at(&self, index: usize) -> Self {
        Self { next: index.wrapping_mul(POOL_BYTES / 7) % POOL_BYTES, ..self.clone() }
    }

    /// The next value.
    pub(super) fn next_value(&mut self) -> Bytes {
        let value = self.pool.slice(self.next..self.next + self.value_bytes);
        self.next = (self.next + STEP_BYTES) % POOL_BYTES;
        value
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::HashSet;

    #[test]
    fn values_have_their_size_and_do_not_repeat_soon() {
        let mut payloads = Payloads::new(100, 1);
        let values: Vec<Bytes> = (0..20_000).map(|_| payloads.next_value()).collect();
        assert!(values.iter().all(|value| value.len() == 100));
        assert_eq!(values.iter().collect::<HashSet<_>>().len(), values.len());
        let other = payloads.starting_at(3).next_value();
        assert!(!values.contains(&other));
    }

    #[test]
    fn zero_length_values_are_supported() {
        assert_eq!(Payloads::new(0, 1).next_value().len(), 0);
    }
}
