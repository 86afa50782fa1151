//! The manifests that a leader has written and not yet seen committed. Each builds on the previous one, so uploads
//! continue between commits, and committing one also commits the objects of all before it. Does no I/O.
//!
//! Only the image decides what is committed. A proposal whose outcome is unknown is simply made again.

use crate::format::{ObjectId, ObjectName};
use cairn_base::ids::{LeaderEpoch, TopicPartition};
use cairn_metadata::{TierCommit, TierKind, TierPointer};

pub(super) struct Chain {
    /// The pointer in the last image.
    pub(super) committed: Option<TierPointer>,
    /// Each later manifest, and the objects that it drops.
    staged: Vec<(TierPointer, Vec<ObjectName>)>,
}

impl Chain {
    pub(super) fn new(committed: Option<TierPointer>) -> Self {
        Self { committed, staged: Vec::new() }
    }

    pub(super) fn push(&mut self, pointer: TierPointer, dropped: Vec<ObjectName>) {
        self.staged.push((pointer, dropped));
    }

    /// Takes an image's pointer, and returns the objects that have become garbage. Returns `None` if the pointer names
    /// a manifest outside the chain, which the caller must then discard.
    pub(super) fn observe(&mut self, pointer: Option<TierPointer>) -> Option<Vec<ObjectName>> {
        let manifest = pointer.and_then(|pointer| pointer.manifest);
        let count = match manifest == self.committed.and_then(|committed| committed.manifest) {
            true => 0,
            false => self.staged.iter().position(|(staged, _)| staged.manifest == manifest)? + 1,
        };
        self.committed = pointer;
        Some(self.staged.drain(..count).flat_map(|(_, dropped)| dropped).collect())
    }

    /// Returns the pointer as it will be when the whole chain is committed.
    pub(super) fn uploaded(&self) -> Option<TierPointer> {
        let Some(&(newest, _)) = self.staged.last() else { return self.committed };
        let tier = self.committed.filter(|committed| committed.kind == TierKind::Tier);
        Some(tier.map_or(newest, |committed| newest.starting_at(committed.start)))
    }

    /// The manifest that has waited longest for a commit.
    pub(super) fn oldest_staged(&self) -> Option<ObjectId> {
        self.staged.first()?.0.manifest
    }

    /// Returns the entry that commits the whole chain. If the start has passed its end, it needs a trimmed manifest first.
    pub(super) fn commit(&self, partition: TopicPartition, leader_epoch: LeaderEpoch) -> Option<TierCommit> {
        let pointer = self.staged.last()?.0;
        let base = self.committed.map(|committed| committed.base());
        (self.uploaded()?.end == pointer.end).then_some(TierCommit { partition, leader_epoch, base, pointer })
    }
}
