//! The tree that the sealer is extending for one partition.

use super::{JSON_BYTES_MAX, STATE_FILE};
use crate::{
    CHECKPOINT_FILE, Cause, Checkpoint, Hash, Origin, SealError, SignedCheckpoint, SigningKey, TreeDir,
    disk::{next_name, read_file},
    epochs::Epochs,
    evidence::{from_json, to_json},
    tiles::{Edge, NewTile},
};
use serde::{Deserialize, Serialize};
use std::path::PathBuf;

/// What the sealer needs to continue reading. Auditors do not rely on it, so it is not signed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct State {
    pub(crate) topic_id: String,
    pub(crate) cause: Cause,
    /// May include offsets that have no leaves yet.
    pub(crate) epochs: Epochs,
}

/// The request for a new tree.
#[derive(Clone, Debug)]
pub(crate) struct Start {
    pub(crate) partition: u32,
    pub(crate) topic_id: String,
    pub(crate) first_offset: i64,
    pub(crate) cause: Cause,
}

/// A tree's directory and its latest checkpoint.
#[derive(Clone, Debug)]
pub(crate) struct Published {
    pub(crate) dir: PathBuf,
    pub(crate) signed: SignedCheckpoint,
}

impl Published {
    /// Returns the checkpoint, which the sealer has signed or verified.
    pub(crate) fn checkpoint(&self) -> &Checkpoint {
        self.signed.unverified()
    }
}

/// A partition's latest tree.
#[derive(Debug)]
pub(crate) struct Tree {
    pub(crate) published: Published,
    pub(crate) state: State,
    stored_state: State,
    edge: Edge,
    /// The leaves after `edge`.
    pending: Vec<Hash>,
}

impl Tree {
    pub(super) fn new(
        dir: PathBuf,
        origin: Origin,
        key: &SigningKey,
        start: &Start,
        previous: Option<&Self>,
    ) -> Self {
        let Start { topic_id, first_offset, cause, .. } = start.clone();
        let epochs = match (cause, previous) {
            // The run that revealed the gap continues in this tree.
            (Cause::Gap, Some(previous)) => previous.state.epochs.clone(),
            (Cause::Truncated | Cause::Restored, Some(previous)) => {
                previous.state.epochs.before(first_offset)
            }
            _ => Epochs::default(),
        };
        let state = State { topic_id, cause, epochs };
        let edge = Edge::default();
        let published =
            Published { dir, signed: Checkpoint { origin, size: 0, root: edge.root() }.sign(key) };
        Self { published, stored_state: state.clone(), state, edge, pending: Vec::new() }
    }

    /// Reads and verifies a tree. Also returns whether its latest checkpoint still needs its rename.
    pub(super) fn load(dir: &TreeDir, topic: &str, key: &SigningKey) -> Result<(Self, bool), SealError> {
        let origin =
            Origin { name: key.name().into(), topic: topic.into(), partition: dir.partition, tree: dir.tree };
        let corrupt = |name: &str, reason: &str| SealError::corrupt(&dir.path.join(name), reason);
        let read = |name: &str| {
            let signed = dir.read(name)?.ok_or_else(|| corrupt(name, "the file is missing"))?;
            match signed.verify(key.public_key()) {
                Ok(checkpoint) if checkpoint.origin == origin => Ok(signed),
                Ok(_) => Err(corrupt(name, "it belongs to another tree")),
                Err(error) => Err(corrupt(name, &error.to_string())),
            }
        };
        let current = read(CHECKPOINT_FILE)?;
        let next = match read(&next_name(CHECKPOINT_FILE)) {
            // A torn file was never durable, and so never published.
            Err(SealError::Corrupt { .. }) => None,
            next => Some(next?).filter(|next| next.unverified().size > current.unverified().size),
        };
        let is_interrupted = next.is_some();
        let published = Published { dir: dir.path.clone(), signed: next.unwrap_or(current) };
        let checkpoint = published.checkpoint();
        let path = dir.path.join(STATE_FILE);
        let edge = Edge::read(&dir.path, checkpoint.size, &checkpoint.root)?;
        let json =
            read_file(&path, JSON_BYTES_MAX)?.ok_or_else(|| corrupt(STATE_FILE, "the file is missing"))?;
        let stored_state: State = from_json(&json, &path)?;
        let state =
            State { epochs: stored_state.epochs.before(checkpoint.end_offset()), ..stored_state.clone() };
        Ok((Self { published, state, stored_state, edge, pending: Vec::new() }, is_interrupted))
    }

    pub(crate) fn origin(&self) -> &Origin {
        &self.published.checkpoint().origin
    }

    /// Returns the offset after the latest checkpoint.
    pub(crate) fn sealed_end(&self) -> i64 {
        self.published.checkpoint().end_offset()
    }

    /// Returns the offset of the next leaf.
    pub(crate) fn position(&self) -> i64 {
        self.sealed_end().saturating_add_unsigned(self.pending.len() as u64)
    }

    /// Returns the epochs of the offsets before the next leaf.
    pub(crate) fn read_epochs(&self) -> Epochs {
        self.state.epochs.before(self.position())
    }

    pub(crate) fn push(&mut self, leaf: Hash) {
        self.pending.push(leaf);
    }

    pub(super) fn has_pending(&self) -> bool {
        !self.pending.is_empty()
    }

    /// Returns the new content of the state file, if it has changed.
    pub(super) fn take_state(&mut self) -> Option<String> {
        (self.state != self.stored_state).then(|| {
            self.stored_state = self.state.clone();
            to_json(&self.state)
        })
    }

    /// Adds the pending leaves to the tree, and returns its new tiles. [`sign`](Self::sign) must follow.
    pub(super) fn take_tiles(&mut self) -> Vec<NewTile> {
        self.edge.extend(std::mem::take(&mut self.pending))
    }

    pub(super) fn sign(&mut self, key: &SigningKey) {
        let checkpoint =
            Checkpoint { origin: self.origin().clone(), size: self.edge.size(), root: self.edge.root() };
        self.published.signed = checkpoint.sign(key);
    }
}
