//! Failures that affect only one topic or one group. Does no I/O.

use serde::{Deserialize, Serialize};
use std::fmt;

/// What the mirror does with a topic or a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Activity {
    /// Copies a topic's records and settings.
    CopyTopic,
    /// Looks up a topic's end offsets on the source.
    CheckTopic,
    /// Translates a group's offsets.
    TranslateGroup,
}

impl fmt::Display for Activity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::CopyTopic => "copying topic",
            Self::CheckTopic => "checking topic",
            Self::TranslateGroup => "translating group",
        })
    }
}

/// A current failure of one topic or group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Problem {
    /// What failed.
    pub activity: Activity,
    /// The group's name, or the topic's name on the source.
    pub name: String,
    /// The last error.
    pub reason: String,
    /// The time of the first failure, in milliseconds since the Unix epoch.
    pub since_ms: u64,
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} failed: {}", self.activity, self.name, self.reason)
    }
}
