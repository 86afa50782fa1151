//! A job that rewrites a log's first segment without the records below the log start. Earlier erasures are not stored, so after a
//! restart the job may only read the emptied batches and find nothing to do.

use super::{Interruption, Job, Progress, classify_error};
use crate::{engine::Engine, maintenance::compact::erase::erase_below};
use cairn_base::ids::Offset;

impl Job {
    /// Copies one batch, begins the output at the first deleted record, or ends the job.
    pub(super) fn erase(
        &mut self,
        engine: &Engine,
        start: Offset,
        used_bytes: &mut u64,
    ) -> Result<Progress, Interruption> {
        let source = self.sources.first().copied().ok_or(Interruption::Stale)?;
        let Some(batch) = self.next_batch(engine, &source, used_bytes)? else {
            self.rewriting.at = 1;
            self.end_group(engine)?;
            return Ok(self.end_erasure(start));
        };
        let erased = erase_below(&batch, start)
            .map_err(|error| Interruption::Damaged(format!("segment {}: {error}", source.id.base)))?;
        match &mut self.rewriting.output {
            Some(output) => {
                let kept = erased.unwrap_or(batch);
                output.push(engine, &kept, source.last_append_ms).map_err(classify_error)?;
                *used_bytes += kept.total_bytes() as u64;
            }
            None if erased.is_some() => self.begin_output(engine, &source)?,
            None if batch.header().next_offset() >= start.get() => return Ok(self.end_erasure(start)),
            None => {}
        }
        Ok(Progress::Working)
    }

    /// Records that the segment needs no further job until the log start moves or a repair replaces it.
    pub(super) fn end_erasure(&self, start: Offset) -> Progress {
        let mut state = self.core.state.lock();
        if state.cleaning.rewinds == self.rewinds {
            state.cleaning.erased_below = start;
            state.cleaning.unerased_since = None;
        }
        Progress::Erased
    }
}
