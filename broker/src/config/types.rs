//! The enums among the field types of `Config`.

use serde::{Deserialize, Serialize};

/// Where a listener listens.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub enum Listen {
    /// The listener is disabled.
    Off,
    /// `HOST:PORT`.
    At(String),
}

impl From<String> for Listen {
    fn from(text: String) -> Self {
        if text == "off" { Self::Off } else { Self::At(text) }
    }
}

impl From<Listen> for String {
    fn from(listen: Listen) -> Self {
        match listen {
            Listen::Off => "off".into(),
            Listen::At(address) => address,
        }
    }
}

/// The format of log lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    /// Human-readable text.
    Text,
    /// One JSON object per line.
    Json,
}

/// Which replicas bypass the page cache while they have a high write rate and no readers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum CacheBypass {
    /// Follower replicas.
    Followers,
    /// Leader replicas too. A consumer that starts later reads from disk.
    Unread,
    /// No replica.
    Off,
}
