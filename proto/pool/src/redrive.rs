//! How far `cairn function redrive` has read a function's dead letters.

use crate::{Pool, Unreadable, format};
use serde::{Deserialize, Serialize};

/// A redrive's position in a dead-letter topic. It outlives its function, so that a later function of the same name repeats no letter.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RedrivePosition {
    /// The cluster that stored the position. A restored cluster has another id, and reuses the offsets that the restore lost.
    pub cluster_id: String,
    /// The id of the dead-letter topic. A recreated topic has a different one.
    pub topic_id: String,
    /// The next offset in each partition.
    pub offsets: Vec<i64>,
}

impl RedrivePosition {
    /// Returns the record's value.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        format::encode(self)
    }
}

impl Pool {
    /// Returns the position with this [key](crate::redrive_key), if a redrive has stored one.
    ///
    /// # Errors
    /// See [`Unreadable`].
    pub fn redrive_position(&self, key: &str) -> Result<Option<RedrivePosition>, Unreadable> {
        self.redrives.get(key).map(|value| format::decode(value)).transpose()
    }
}
