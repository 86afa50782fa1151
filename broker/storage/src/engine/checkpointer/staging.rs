//! Updates a log's state as its checkpoint entry advances: when the entry's files are durable or could not be written, and when
//! a durable checkpoint holds the entry.

use super::plan::CheckpointPlan;
use crate::{
    engine::Engine,
    segment::{Segment, layout::LogFile},
};
use cairn_disk::DiskResult;

/// Records in the log that the plan's files are durable, and frees their part of the plan.
pub(super) fn record_synced_files(plan: &mut CheckpointPlan) {
    plan.small_files = Vec::new();
    let mut state = plan.core.state.lock();
    state.dir_changes_synced = plan.dir_changes;
    for dirty in std::mem::take(&mut plan.dirty) {
        let segment = state.segment_of_base(dirty.id.base);
        if let Some(segment) = segment.filter(|segment| segment.generation == dirty.generation) {
            segment.synced_bytes = segment.synced_bytes.max(dirty.bytes);
            segment.allocated = if dirty.sealed { dirty.bytes } else { segment.allocated };
        }
    }
    for (base, generation, entries) in &plan.indexed {
        let is_unchanged =
            |segment: &&mut Segment| segment.generation == *generation && segment.index.len() == *entries;
        if let Some(segment) = state.segment_of_base(*base).filter(is_unchanged) {
            segment.index = segment.index.without_entries();
            segment.index_complete = false;
        }
    }
}

impl Engine {
    /// Rolls back a plan whose files may or may not exist, so that no entry depends on them. Its snapshots stay listed, so
    /// that a truncation removes them.
    pub(super) fn roll_back(&self, plan: CheckpointPlan) {
        let mut state = plan.core.state.lock();
        self.mark_dirty(plan.log, &mut state);
        for dirty in plan.dirty {
            let segment = state.segment_of_base(dirty.id.base);
            if let Some(segment) = segment.filter(|segment| segment.generation == dirty.generation) {
                segment.writes.prepend(dirty.writes);
            }
        }
        let mut snapshots = Vec::new();
        for (file, content) in plan.small_files {
            match file {
                LogFile::Producers(end) => {
                    state.snapshot_base.take_if(|base| *base == end);
                    snapshots.push((end, content));
                }
                LogFile::Index(id) => {
                    if let Some(segment) = state.segment_of_base(id.base).filter(|segment| segment.id() == id)
                    {
                        segment.index_on_disk = 0;
                    }
                }
                LogFile::Segment(_) => {}
            }
        }
        state.queue_snapshots(snapshots);
    }

    /// Runs once a durable checkpoint holds the plan's entry, and removes the files that the entry no longer lists.
    pub(super) fn complete_checkpoint(&self, plan: CheckpointPlan) -> DiskResult<()> {
        let CheckpointPlan { log, core, covers, replaced, old_snapshots, .. } = plan;
        let mut state = core.state.lock();
        // A new log may already have this id, and files with the same names.
        if state.closed {
            return Ok(());
        }
        state.reused_by.take_if(|sequence| *sequence < covers);
        state.snapshots.retain(|end| !old_snapshots.contains(end));
        if !replaced.is_empty() {
            // Segments that were replaced after the plan follow in the list.
            state.replaced = state.replaced.iter().skip(replaced.len()).copied().collect();
            state.dir_changes += 1;
            self.mark_dirty(log, &mut state);
        }
        let is_cleaning_changed = state.commit_cleaning();
        core.cleaning.publish(&state);
        drop(state);
        if is_cleaning_changed {
            self.commits.notify_cleaning(log);
        }
        for id in replaced {
            self.files.remove(log, LogFile::Segment(id))?;
            self.files.remove(log, LogFile::Index(id))?;
        }
        old_snapshots.into_iter().try_for_each(|end| self.files.remove(log, LogFile::Producers(end)))
    }
}
