//! Manual and automatic commits of a group consumer's positions.

use super::{
    GroupConsumer,
    commit_task::{Commit, Offsets},
    membership::{AssignmentId, PartitionKey},
};
use crate::{GroupError, consumer::position::Position};
use std::sync::atomic::Ordering;

impl GroupConsumer {
    /// Starts an automatic commit of the processed records if one is due.
    pub(super) fn commit_if_due(&mut self) {
        let is_due = self.shared.commit_is_due.load(Ordering::Relaxed);
        // Do not start a commit while one is in flight. The next one covers the additional records.
        if self.shared.options.auto_commit.is_none() || !is_due || self.committing.is_some() {
            return;
        }
        self.shared.commit_is_due.store(false, Ordering::Relaxed);
        let offsets = self.uncommitted();
        if !offsets.is_empty() {
            let commit = Commit::new(&self.commit_queue, offsets.clone());
            self.committing = Some((offsets, commit));
        }
    }

    /// Collects the result of the last automatic commit. Offsets that are not known to be committed are committed
    /// again.
    pub(super) fn collect_commit_result(&mut self) {
        let Some((_, commit)) = &mut self.committing else { return };
        let Some(outcome) = commit.outcome() else { return };
        let offsets = self.committing.take().map(|(offsets, _)| offsets).unwrap_or_default();
        match outcome {
            Ok(()) => {
                let installed = offsets.into_iter().filter(|(key, _)| self.installed.contains_key(key));
                self.committed.extend(installed);
            }
            Err(error) => {
                let group = &self.shared.coordinator.name;
                tracing::warn!(group, "automatic commit failed: {error}");
            }
        }
    }

    pub(super) fn uncommitted(&self) -> Offsets {
        let mut offsets = self.positions();
        offsets.retain(|key, offset| self.committed.get(key) != Some(offset));
        offsets
    }

    fn positions(&self) -> Offsets {
        let position = |(key, assignment): (&PartitionKey, &AssignmentId)| {
            let progress = self.consumer.progress(&key.partition.topic, key.partition.partition)?;
            Some((key.clone(), (*assignment, progress.position()?)))
        };
        self.installed.iter().filter_map(position).collect()
    }

    /// Commits the positions after all records returned so far.
    ///
    /// The commit starts immediately and continues even if the result is not awaited. The offsets are durable once it
    /// resolves successfully.
    ///
    /// If the member was removed from the group in the meantime, the commit fails with [`GroupError::NotAssigned`].
    /// This applies even if it has regained its partitions, because other members may have read further. The next event
    /// reports the loss. After any other error, some offsets may have been committed, and the commit can be retried.
    ///
    /// If a transactional producer has asked for this consumer's offsets and then aborted, the commit fails with
    /// [`GroupError::RewindRequired`].
    pub fn commit(&self) -> Commit {
        if self.shared.reads.lock().aborts.needs_rewind() {
            return Commit::failed(GroupError::RewindRequired);
        }
        Commit::new(&self.commit_queue, self.positions())
    }

    /// Commits the given offsets. Each entry is a topic, an assigned partition and the next offset to read.
    ///
    /// # Errors
    /// Fails without committing anything if one of the partitions is not assigned.
    pub fn commit_offsets<'a>(
        &self,
        offsets: impl IntoIterator<Item = (&'a str, u32, i64)>,
    ) -> Result<Commit, GroupError> {
        let mut given = Offsets::new();
        for (topic, partition, offset) in offsets {
            let is_match = |(key, _): &(&PartitionKey, &AssignmentId)| {
                *key.partition.topic == *topic && key.partition.partition == partition
            };
            let Some((key, assignment)) = self.installed.iter().find(is_match) else {
                return Err(GroupError::NotAssigned { partitions: vec![format!("{topic}/{partition}")] });
            };
            let progress = self.consumer.progress(topic, partition);
            let unknown = Position { offset, last_epoch: -1 };
            let position = progress.map_or(unknown, |progress| progress.at(offset));
            given.insert(key.clone(), (*assignment, position));
        }
        Ok(Commit::new(&self.commit_queue, given))
    }
}
