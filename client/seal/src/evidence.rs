//! The layout of an evidence directory, for readers. The `store` module writes it.
//!
//! ```text
//! DIR/TOPIC/PARTITION/TREE/checkpoint    the latest checkpoint
//!                          cosigned      a checkpoint with the witnesses' cosignatures, if there are any
//!                          tile/...      the tree's hashes
//! ```

use crate::{
    SealError, SignedCheckpoint, TreeId,
    disk::{list_names, read_file},
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use std::path::{Path, PathBuf};

/// The name of a tree's latest checkpoint.
pub const CHECKPOINT_FILE: &str = "checkpoint";
/// The name of a tree's cosigned checkpoint, which may be older than the latest one.
pub const COSIGNED_FILE: &str = "cosigned";

/// The version of the directory's JSON formats.
const VERSION: u32 = 1;

#[derive(Serialize, Deserialize)]
struct Versioned<T> {
    version: u32,
    #[serde(flatten)]
    fields: T,
}

/// Returns a line of JSON with the format's version and the fields of a struct.
pub(crate) fn to_json(fields: &impl Serialize) -> String {
    format!("{}\n", serde_json::json!(Versioned { version: VERSION, fields }))
}

/// Parses what [`to_json`] wrote to `path`.
pub(crate) fn from_json<T: DeserializeOwned>(json: &[u8], path: &Path) -> Result<T, SealError> {
    let corrupt = |error| SealError::corrupt(path, error);
    let Versioned::<serde_json::Value> { version, fields } = serde_json::from_slice(json).map_err(corrupt)?;
    if version > VERSION {
        return Err(SealError::NewerFormat { path: path.to_owned(), version });
    }
    serde_json::from_value(fields).map_err(corrupt)
}

/// The directory of one tree.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TreeDir {
    /// The partition number.
    pub partition: u32,
    /// The tree, according to the directory's name.
    pub tree: TreeId,
    /// The directory.
    pub path: PathBuf,
}

impl TreeDir {
    /// Reads a checkpoint without verifying it. Returns `None` if the file does not exist.
    ///
    /// # Errors
    /// Fails if the file is unreadable or malformed.
    pub fn read(&self, file: &str) -> Result<Option<SignedCheckpoint>, SealError> {
        let path = self.path.join(file);
        let bytes = read_file(&path, SignedCheckpoint::MAX_BYTES)?;
        let parsed = bytes.map(|bytes| SignedCheckpoint::parse(&bytes));
        parsed.transpose().map_err(|error| SealError::corrupt(&path, error))
    }
}

/// Lists a topic's trees by partition, oldest first. The list is empty if `dir` has no evidence for the topic.
///
/// # Errors
/// Fails if `topic` is not a topic's name, or a directory is unreadable.
pub fn list_trees(dir: &Path, topic: &str) -> Result<Vec<TreeDir>, SealError> {
    let topic_dir = topic_dir(dir, topic)?;
    let mut trees = Vec::new();
    for partition in list_names::<u32>(&topic_dir)? {
        let parent = topic_dir.join(partition.to_string());
        let tree_dir = |tree: TreeId| TreeDir { partition, path: parent.join(tree.to_string()), tree };
        trees.extend(list_names(&parent)?.into_iter().map(tree_dir));
    }
    trees.sort_unstable();
    Ok(trees)
}

/// Returns the directory of a topic's evidence.
pub(crate) fn topic_dir(dir: &Path, topic: &str) -> Result<PathBuf, SealError> {
    let is_legal = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    if matches!(topic, "" | "." | "..") || !topic.bytes().all(is_legal) {
        let reason = format!("{topic:?} is not a topic name: use letters, digits, '.', '_' and '-'");
        return Err(SealError::Invalid(reason));
    }
    Ok(dir.join(topic))
}
