//! Writes one topic's evidence. The code is blocking.
//!
//! [`Store::publish`] extends any number of trees in three steps, with one sync between two steps:
//!
//! 1. It writes the new tiles, and the leader epochs if they have changed.
//! 2. It signs each checkpoint and writes it as `checkpoint.next`.
//! 3. It renames that file to `checkpoint`, and removes the partial tiles that full ones supersede.
//!
//! A checkpoint's tiles are therefore durable before it exists (E2), and the checkpoint is durable before anyone reads it. A power
//! failure can undo the rename, so [`Store::load`] publishes a valid `checkpoint.next` again. The sealer thus never forgets a
//! published checkpoint, and cannot sign other leaves in its place (E1). It overwrites any tiles after the checkpoint.
//!
//! Writes create missing directories, so they would succeed on the empty mount point of a missing disk. The store therefore checks
//! between the steps that its path still leads to the locked directory.
//!
//! After an error the trees in memory may be ahead of the disk, and the caller must load them again.

mod tree;

pub(crate) use tree::{Published, Start, Tree};

use crate::{
    CHECKPOINT_FILE, COSIGNED_FILE, Origin, SealError, SigningKey, TreeDir, TreeId,
    disk::{self, Batch, Disk, next_name, read_file},
    epochs::Epochs,
    evidence::{from_json, list_trees, to_json, topic_dir},
};
use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeMap,
    fs::File,
    path::{Path, PathBuf},
    sync::Arc,
};

const IDENTITY_FILE: &str = "sealer.json";
const STATE_FILE: &str = "state.json";
/// Above the size of the directory's JSON files.
const JSON_BYTES_MAX: usize = 64 << 10;

/// What a directory and its copies have in common.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Identity {
    public_key: String,
    /// A random part of the consumer group's name.
    id: String,
    /// The cluster that the sealer has read, if it was allowed to describe it.
    cluster_id: Option<String>,
}

/// The locked evidence of one topic, with each partition's latest tree.
#[derive(Debug)]
pub(crate) struct Store {
    disk: Arc<dyn Disk>,
    key: Arc<SigningKey>,
    dir: PathBuf,
    topic: String,
    identity: Identity,
    pub(crate) trees: BTreeMap<u32, Tree>,
    lock: File,
}

impl Store {
    /// Locks the topic's directory below `dir`, and checks that it belongs to `key`. Loads no tree.
    pub(crate) fn open(
        disk: Arc<dyn Disk>,
        key: Arc<SigningKey>,
        dir: &Path,
        topic: &str,
    ) -> Result<Self, SealError> {
        let topic_dir = topic_dir(dir, topic)?;
        // Lock before reading, or two sealers could each create an identity for a new directory.
        let lock = disk::lock(&topic_dir)?;
        let path = topic_dir.join(IDENTITY_FILE);
        let given = key.public_key().to_string();
        let identity: Identity = match read_file(&path, JSON_BYTES_MAX)? {
            Some(json) => from_json(&json, &path)?,
            None if list_trees(dir, topic)?.is_empty() => {
                let identity = Identity { public_key: given.clone(), id: random_id()?, cluster_id: None };
                write_identity(&*disk, &topic_dir, &identity)?;
                identity
            }
            None => return Err(SealError::corrupt(&path, "the file is missing")),
        };
        if identity.public_key != given {
            return Err(SealError::WrongKey { path: topic_dir, expected: identity.public_key, given });
        }
        let dir = dir.to_owned();
        let topic = topic.to_owned();
        Ok(Self { disk, key, dir, topic, identity, trees: BTreeMap::new(), lock })
    }

    /// Returns the name of the sealer's consumer group. The doctor recognizes its form.
    pub(crate) fn group(&self) -> String {
        format!("cairn-seal.{}.{}", self.topic, self.identity.id)
    }

    /// Returns the id of the cluster that the directory is tied to.
    pub(crate) fn cluster_id(&self) -> Option<&str> {
        self.identity.cluster_id.as_deref()
    }

    /// Ties the directory to a cluster. Another cluster's topic would look like a recreated one, and so like a loss.
    pub(crate) fn check_cluster(&mut self, cluster_id: &str) -> Result<(), SealError> {
        let topic_dir = self.dir.join(&self.topic);
        match &self.identity.cluster_id {
            Some(known) if known == cluster_id => Ok(()),
            Some(known) => Err(SealError::Invalid(format!(
                "{} holds evidence of cluster {known}, not of {cluster_id}: check the broker's address, or choose another directory",
                topic_dir.display()
            ))),
            None => self.set_cluster(cluster_id),
        }
    }

    /// Ties the directory to this cluster, in place of any other.
    pub(crate) fn set_cluster(&mut self, cluster_id: &str) -> Result<(), SealError> {
        let identity = Identity { cluster_id: Some(cluster_id.to_owned()), ..self.identity.clone() };
        write_identity(&*self.disk, &self.dir.join(&self.topic), &identity)?;
        self.identity = identity;
        Ok(())
    }

    /// Durably removes the leader epochs of all trees, because the log has other ones for the same records.
    pub(crate) fn forget_epochs(&mut self) -> Result<(), SealError> {
        disk::require_locked(&self.dir.join(&self.topic), &self.lock)?;
        let mut states = Vec::new();
        for tree in self.trees.values_mut() {
            tree.state.epochs = Epochs::default();
            states.extend(tree.take_state().map(|state| (state, tree.published.dir.clone())));
        }
        let mut batch = Batch::new(&*self.disk);
        batch.replace(STATE_FILE, &states)?;
        batch.sync()
    }

    /// Reads each partition's latest tree, checks its last tiles, and completes an interrupted publication.
    pub(crate) fn load(&mut self) -> Result<(), SealError> {
        self.trees.clear();
        disk::require_locked(&self.dir.join(&self.topic), &self.lock)?;
        let latest: BTreeMap<u32, TreeDir> =
            list_trees(&self.dir, &self.topic)?.into_iter().map(|tree| (tree.partition, tree)).collect();
        let mut batch = Batch::new(&*self.disk);
        let mut interrupted = Vec::new();
        for (partition, tree_dir) in latest {
            // A killed sealer may have left its last renames unsynced.
            batch.include(&self.dir, &format!("{}/{partition}/{}", self.topic, tree_dir.tree));
            let (tree, is_interrupted) = Tree::load(&tree_dir, &self.topic, &self.key)?;
            interrupted.extend(is_interrupted.then(|| (tree.published.signed.to_string(), tree_dir.path)));
            self.trees.insert(partition, tree);
        }
        let next = next_name(CHECKPOINT_FILE);
        // If the file's sync failed, another sync would not write it. Only a new copy is certain to become durable.
        batch.replace(&next, &interrupted)?;
        batch.sync()?;
        interrupted.iter().try_for_each(|(_, dir)| batch.rename(dir, &next, CHECKPOINT_FILE))
    }

    /// Returns the last checkpoint of each replaced tree, unless it has a cosignature or cannot be read. `cairn seal verify` reports
    /// an unreadable one.
    pub(crate) fn replaced_without_cosignature(&self) -> Result<Vec<Published>, SealError> {
        let published = |dir: &TreeDir| {
            self.trees.get(&dir.partition).filter(|latest| latest.origin().tree != dir.tree)?;
            let published = Tree::load(dir, &self.topic, &self.key).ok()?.0.published;
            let cosigned = dir.read(COSIGNED_FILE).ok().flatten();
            cosigned
                .is_none_or(|cosigned| cosigned.unverified() != published.checkpoint())
                .then_some(published)
        };
        Ok(list_trees(&self.dir, &self.topic)?.iter().filter_map(published).collect())
    }

    /// Starts an empty tree for each of these partitions. The caller publishes their current trees first. A tree's directory
    /// appears atomically.
    pub(crate) fn start_trees(&mut self, starts: &[Start], now_ms: u64) -> Result<(), SealError> {
        let topic_dir = self.dir.join(&self.topic);
        let staging = next_name("tree");
        disk::require_locked(&topic_dir, &self.lock)?;
        let mut batch = Batch::new(&*self.disk);
        let mut trees = Vec::new();
        for start in starts {
            let partition = start.partition;
            let previous = self.trees.get(&start.partition);
            let generation =
                previous.map_or(0, |previous| previous.origin().tree.generation.saturating_add(1));
            let id = TreeId { generation, created_ms: now_ms, first_offset: start.first_offset };
            let origin =
                Origin { name: self.key.name().into(), topic: self.topic.clone(), partition, tree: id };
            let parent = topic_dir.join(partition.to_string());
            let tree = Tree::new(parent.join(id.to_string()), origin, &self.key, start, previous);
            self.disk.remove_dir(&parent.join(&staging))?;
            for (name, text) in
                [(CHECKPOINT_FILE, tree.published.signed.to_string()), (STATE_FILE, to_json(&tree.state))]
            {
                batch.write(&topic_dir, &format!("{partition}/{staging}/{name}"), text.as_bytes())?;
            }
            // No recovery will load the previous tree again, so the rename of its last checkpoint must be durable.
            previous.into_iter().for_each(|previous| batch.include(&previous.published.dir, ""));
            trees.push((parent, tree));
        }
        // Sync before the renames: after a power failure, `load` would reject a tree whose files are missing or torn.
        batch.sync()?;
        for (parent, tree) in &trees {
            batch.rename(parent, &staging, &tree.origin().tree.to_string())?;
        }
        batch.sync()?;
        disk::require_locked(&topic_dir, &self.lock)?;
        self.trees.extend(trees.into_iter().map(|(_, tree)| (tree.origin().partition, tree)));
        Ok(())
    }

    /// Publishes a checkpoint of each tree that has new leaves.
    pub(crate) fn publish(&mut self) -> Result<(), SealError> {
        let topic_dir = self.dir.join(&self.topic);
        disk::require_locked(&topic_dir, &self.lock)?;
        let mut grown: Vec<&mut Tree> = self.trees.values_mut().filter(|tree| tree.has_pending()).collect();
        let mut batch = Batch::new(&*self.disk);
        let next = next_name(CHECKPOINT_FILE);
        let mut superseded = Vec::new();
        let state = |tree: &mut &mut Tree| Some((tree.take_state()?, tree.published.dir.clone()));
        batch.replace(STATE_FILE, &grown.iter_mut().filter_map(state).collect::<Vec<_>>())?;
        for tree in &mut grown {
            for tile in tree.take_tiles() {
                batch.write(&tree.published.dir, &tile.path, tile.hashes.as_flattened())?;
                superseded.extend(tile.supersedes.map(|name| tree.published.dir.join(name)));
            }
        }
        batch.sync()?;
        disk::require_locked(&topic_dir, &self.lock)?;
        for tree in &mut grown {
            tree.sign(&self.key);
            batch.write(&tree.published.dir, &next, tree.published.signed.to_string().as_bytes())?;
        }
        batch.sync()?;
        for tree in &grown {
            batch.rename(&tree.published.dir, &next, CHECKPOINT_FILE)?;
        }
        superseded.iter().try_for_each(|path| self.disk.remove_dir(path))?;
        disk::require_locked(&topic_dir, &self.lock)
    }
}

fn write_identity(disk: &dyn Disk, topic_dir: &Path, identity: &Identity) -> Result<(), SealError> {
    let mut batch = Batch::new(disk);
    batch.replace(IDENTITY_FILE, &[(to_json(identity), topic_dir.to_owned())])?;
    batch.sync()
}

fn random_id() -> Result<String, SealError> {
    let mut bytes = [0; 4];
    aws_lc_rs::rand::fill(&mut bytes)
        .map_err(|error| SealError::Invalid(format!("the system provides no random numbers: {error}")))?;
    Ok(format!("{:08x}", u32::from_be_bytes(bytes)))
}

#[cfg(test)]
mod faulty_disk;
#[cfg(test)]
mod tests;
