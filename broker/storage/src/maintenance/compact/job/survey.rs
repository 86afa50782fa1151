//! A job that only reads: it finds the tombstones in the compacted part of a log. The summary of them is not stored, so a log
//! needs a survey after a restart or a repair, unless a round is due anyway.

use super::{DECOMPRESS_LIMIT, Interruption, Job, Progress};
use crate::engine::Engine;

impl Job {
    /// Reads one batch, or ends a segment or the survey.
    pub(super) fn survey(&mut self, engine: &Engine, used_bytes: &mut u64) -> Result<Progress, Interruption> {
        let Some(source) = self.sources.get(self.rewriting.at).copied() else { return Ok(self.end_survey()) };
        let batch = match self.next_batch(engine, &source, used_bytes) {
            Ok(Some(batch)) => batch,
            Ok(None) => {
                self.reader = None;
                self.rewriting.at += 1;
                return Ok(Progress::Working);
            }
            // No round would drop the tombstones after corrupt records.
            Err(Interruption::Damaged(_)) => return Ok(self.end_survey()),
            Err(stop) => return Err(stop),
        };
        let is_compacted = batch.header().base_offset < self.keys_from.get();
        if is_compacted && self.tombstones.add_batch(&batch, DECOMPRESS_LIMIT).is_ok() {
            return Ok(Progress::Working);
        }
        Ok(self.end_survey())
    }

    fn end_survey(&mut self) -> Progress {
        let mut state = self.core.state.lock();
        if state.cleaning.rewinds == self.rewinds {
            state.cleaning.tombstones = Some(std::mem::take(&mut self.tombstones));
        }
        Progress::Surveyed
    }
}
