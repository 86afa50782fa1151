//! A model of the metadata quorum: one committed command log, which grows only through a leader that reaches a majority
//! of the voters. Every broker's image is a prefix of it (I9). Consensus itself is implemented by openraft and tested
//! separately.

use super::observers::Observer;
use cairn_base::ids::{BrokerId, MetadataIndex};
use cairn_metadata::{ClusterState, Command, Committed, Outcome, Rejection};
use std::{collections::BTreeMap, sync::Arc, time::Duration};

/// The committed log, stored as the image after each command.
pub(super) struct Quorum {
    images: Vec<Arc<ClusterState>>,
    /// The current leader.
    pub(super) leader: Option<BrokerId>,
    /// The voters that were running at the last election check.
    pub(super) running: Vec<BrokerId>,
    pub(super) observers: BTreeMap<BrokerId, Observer>,
    /// Incremented with every election.
    pub(super) term: u64,
    /// When the leader lost its majority.
    pub(super) majority_lost_at: Option<Duration>,
}

impl Quorum {
    /// Creates an empty log. `plant` puts a bug into every image.
    pub(super) fn new(plant: Option<fn(&mut ClusterState)>) -> Self {
        let mut first = ClusterState::new();
        if let Some(plant) = plant {
            plant(&mut first);
        }
        Self {
            images: vec![Arc::new(first)],
            leader: None,
            running: Vec::new(),
            observers: BTreeMap::new(),
            term: 0,
            majority_lost_at: None,
        }
    }

    /// Returns the image after all committed commands.
    pub(super) fn latest(&self) -> Arc<ClusterState> {
        self.images.last().cloned().unwrap_or_default()
    }

    /// The newest image that is not beyond `index`.
    pub(super) fn image(&self, index: MetadataIndex) -> Arc<ClusterState> {
        let after = self.images.partition_point(|image| image.index <= index);
        self.images.get(after.saturating_sub(1)).cloned().unwrap_or_default()
    }

    /// Returns the result of applying a command now, without committing it.
    pub(super) fn preview(&self, command: &Command) -> Result<(Arc<ClusterState>, Outcome), Rejection> {
        let mut next = ClusterState::clone(&self.latest());
        let outcome = next.apply(next.index.next(), command)?;
        Ok((Arc::new(next), outcome))
    }

    /// Replaces the log with a recovered state.
    pub(super) fn restart_from(&mut self, recovered: ClusterState) {
        self.images = vec![Arc::new(recovered)];
        self.leader = None;
    }

    /// Commits a command.
    pub(super) fn commit(&mut self, command: &Command) -> Result<Committed, Rejection> {
        let (next, outcome) = self.preview(command)?;
        let index = next.index;
        self.images.push(next);
        Ok(Committed { index, outcome })
    }
}
