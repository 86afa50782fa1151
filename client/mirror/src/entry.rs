//! The records of the state topic. Does no I/O.
//!
//! The previous release's mirror must be able to read every entry, so that an upgrade can be rolled back. It ignores unknown fields and
//! record keys, but fails on an unknown kind of entry, an unknown loss cause or a tombstone.

use crate::{
    Loss, LossCause, Problem, checkpoint::Checkpoint, offset_map::Span, settings::Settings,
    translation::TopicTranslations,
};
use serde::{Deserialize, Serialize};

/// The version of the entries. A mirror rejects a state topic with any other.
pub(crate) const FORMAT: u32 = 1;

/// Takes the place of the target's id for a topic whose checkpoints an earlier release may have written before or after a restore.
pub(crate) const UNKNOWN_CLUSTER: &str = "";

/// What the stored positions refer to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Identity {
    pub(crate) format: u32,
    pub(crate) source_cluster: String,
    pub(crate) prefix: String,
}

/// The ids of a mirror's two clusters.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Clusters {
    pub(crate) source: String,
    pub(crate) target: String,
}

/// A topic as the mirror last saw it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TopicState {
    pub(crate) source_id: String,
    pub(crate) target_id: String,
    pub(crate) partitions: u32,
    /// The source's settings.
    pub(crate) settings: Settings,
    /// The topic was deleted on the source, or the options no longer select it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) is_dropped: bool,
    /// The clusters in which the topic's checkpoints are valid. A restore changes a cluster's id. Earlier releases omit this.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(crate) clusters: Clusters,
}

/// The value of one record in the state topic, as JSON.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Entry {
    Mirror {
        #[serde(flatten)]
        identity: Identity,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        extension: Option<Extension>,
    },
    Topic {
        topic: String,
        state: TopicState,
    },
    Position {
        topic: String,
        partition: u32,
        checkpoint: Checkpoint,
        last_span: Option<Span>,
    },
    Offsets {
        topic: String,
        partition: u32,
        spans: Vec<Span>,
    },
    Loss {
        timestamp_ms: u64,
        loss: Loss,
        /// Replaces the cause in `loss` with one that the first release does not know.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        exact_cause: Option<LossCause>,
    },
}

/// State that the first release does not know. That release reads such an entry as one more copy of the identity.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Extension {
    Group { group: String, topic: String, translations: TopicTranslations },
    Problems(Vec<Problem>),
}

impl Entry {
    pub(crate) fn loss(timestamp_ms: u64, mut loss: Loss) -> Self {
        let is_new =
            matches!(loss.cause, LossCause::TombstonesExpired | LossCause::MissingKey | LossCause::StateLost);
        let exact_cause = is_new.then(|| std::mem::replace(&mut loss.cause, LossCause::Deleted));
        Self::Loss { timestamp_ms, loss, exact_cause }
    }

    /// Returns the record's key. Compaction keeps the last entry with each key.
    pub(crate) fn key(&self) -> String {
        match self {
            Self::Mirror { extension, .. } => match extension {
                None => "mirror".to_owned(),
                Some(Extension::Group { group, topic, .. }) => format!("group/{topic}/{group}"),
                Some(Extension::Problems(_)) => "problems".to_owned(),
            },
            Self::Topic { topic, .. } => format!("topic/{topic}"),
            Self::Position { topic, partition, .. } => format!("position/{topic}/{partition}"),
            Self::Offsets { topic, partition, .. } => format!("offsets/{topic}/{partition}"),
            Self::Loss { timestamp_ms, loss, exact_cause } => {
                let suffix = exact_cause.map(|cause| format!("/{cause:?}")).unwrap_or_default();
                format!("loss/{}/{}/{}/{timestamp_ms}{suffix}", loss.topic, loss.partition, loss.from)
            }
        }
    }
}

pub(crate) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
