//! A leader's part in an erasure: once its own log is compacted, it rewrites the backup, and after the commit it deletes all older
//! objects at once. Does no I/O.
//!
//! A partition runs one job at a time, and an object takes its sequence number before its records are read. So every object that is
//! not older than the rewrite comes from the compacted log.

use super::{chain::Chain, plan::Step};
use crate::format::ObjectId;
use cairn_base::{clock::Monotonic, ids::MetadataIndex};
use cairn_replication::Backlog;

/// The progress of one erasure in one leader epoch.
pub(super) struct BackupErasure {
    pub(super) id: MetadataIndex,
    stage: Stage,
    /// The next sequence number at the start of the job in flight, if that job began during this erasure.
    job_from: Option<u64>,
    /// Separate from the uploads' backoff, so that a store that forbids deletions does not stop them.
    retry_at: Monotonic,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Due,
    /// `manifest` uses only objects whose sequence number is at least `from`.
    Rewritten {
        from: u64,
        manifest: ObjectId,
    },
    Complete,
}

impl BackupErasure {
    pub(super) fn new(id: MetadataIndex) -> Self {
        Self { id, stage: Stage::Due, job_from: None, retry_at: Monotonic::default() }
    }

    pub(super) fn is_complete(&self) -> bool {
        self.stage == Stage::Complete
    }

    /// Returns the job that the erasure needs now, if any.
    pub(super) fn plan(
        &self,
        chain: &Chain,
        backlog: &Backlog,
        uploads: bool,
        now: Monotonic,
    ) -> Option<Step> {
        if now < self.retry_at {
            return None;
        }
        match self.stage {
            Stage::Due => match chain.uploaded().filter(|backup| backup.manifest.is_some()) {
                // The backup may have the only copy of a corrupt batch, or of records that the log lacks.
                Some(backup) => {
                    (uploads && !backlog.is_damaged && backlog.end >= backup.end).then_some(Step::Rewrite)
                }
                // Failed uploads may have left objects.
                None => Some(Step::DeleteBelow(u64::MAX)),
            },
            Stage::Rewritten { from, manifest } => {
                let is_committed = chain.oldest_staged().is_none_or(|staged| staged > manifest);
                is_committed.then_some(Step::DeleteBelow(from))
            }
            Stage::Complete => None,
        }
    }

    pub(super) fn on_started(&mut self, next_sequence: u64) {
        self.job_from = Some(next_sequence);
    }

    /// Records a job that succeeded, with the newest manifest after it.
    pub(super) fn on_finished(&mut self, step: Step, manifest: Option<ObjectId>) {
        let Some(from) = self.job_from.take() else { return };
        match (step, manifest) {
            (Step::Rewrite, Some(manifest)) if self.stage == Stage::Due => {
                self.stage = Stage::Rewritten { from, manifest };
            }
            (Step::DeleteBelow(_), _) => self.stage = Stage::Complete,
            _ => {}
        }
    }

    pub(super) fn on_failed(&mut self, retry_at: Monotonic) {
        self.job_from = None;
        self.retry_at = retry_at;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cairn_base::ids::{ClusterId, LeaderEpoch};

    #[test]
    fn job_that_began_before_the_erasure_does_not_count() {
        let cluster = ClusterId(cairn_metadata::testing::uuid(1));
        let manifest = ObjectId { epoch: LeaderEpoch(1), sequence: 9, cluster };
        let mut erasure = BackupErasure::new(MetadataIndex(1));
        for step in [Step::Rewrite, Step::DeleteBelow(5)] {
            erasure.on_finished(step, Some(manifest));
            assert_eq!(erasure.stage, Stage::Due);
        }
        erasure.on_started(7);
        erasure.on_finished(Step::Rewrite, Some(manifest));
        assert_eq!(erasure.stage, Stage::Rewritten { from: 7, manifest });
    }
}
