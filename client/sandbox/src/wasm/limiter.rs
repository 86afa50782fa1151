//! Limits an instance's memory and tables. A denied `memory.grow` returns -1 instead of trapping, because a garbage
//! collector may continue with the memory that it has.

use wasmi::{ResourceLimiter, errors::LimiterError};

const TABLES_MAX: usize = 4;
const TABLE_ELEMENTS_MAX: usize = 1 << 20;

pub(super) struct Limiter {
    memory_bytes: usize,
    /// Whether the guest has requested too much memory during the current record.
    pub(super) has_denied_memory: bool,
}

impl Limiter {
    pub(super) fn new(memory_bytes: u64) -> Self {
        Self { memory_bytes: usize::try_from(memory_bytes).unwrap_or(usize::MAX), has_denied_memory: false }
    }
}

impl ResourceLimiter for Limiter {
    fn memory_growing(&mut self, _: usize, desired: usize, _: Option<usize>) -> Result<bool, LimiterError> {
        if desired > self.memory_bytes {
            self.has_denied_memory = true;
            return Ok(false);
        }
        Ok(true)
    }

    fn table_growing(&mut self, _: usize, desired: usize, _: Option<usize>) -> Result<bool, LimiterError> {
        Ok(desired <= TABLE_ELEMENTS_MAX)
    }

    fn instances(&self) -> usize {
        1
    }

    fn tables(&self) -> usize {
        TABLES_MAX
    }

    fn memories(&self) -> usize {
        1
    }
}
