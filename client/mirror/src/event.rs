//! The events that a mirror reports. Their JSON form is part of the output of `cairn mirror`.

use crate::{Activity, Problem};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, fmt};

/// Something that an operator may want to know. `topic` is always the name on the source.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "event", rename_all = "snake_case")]
#[expect(missing_docs, reason = "the `Display` text explains each field")]
pub enum Event {
    /// The mirror has fenced earlier instances and loaded its state.
    Started { name: String, source_cluster: String, target_cluster: String },
    /// The mirror copies a topic, or more partitions of it.
    Copying { topic: String, target_topic: String, partitions: u32 },
    /// The mirror changed settings of a target topic. `None` is a reset to the default.
    SettingsChanged { topic: String, settings: BTreeMap<String, Option<String>> },
    /// A topic no longer exists on the source.
    TopicDeleted { topic: String },
    /// The pattern matches a topic that appears to be a copy of one of the target's.
    TopicSkipped { topic: String, copy_of: String },
    /// The target differs from the source.
    Loss(Loss),
    /// After a restore or a truncation, the target has more or fewer copies than the stored position accounts for.
    PositionRestored { topic: String, partition: u32, position: i64 },
    /// A target partition has records from another producer.
    PartitionShared { topic: String, partition: u32, target_offset: i64 },
    /// The mirror cannot reach its end until a transaction on the source has ended.
    WaitingForTransaction { topic: String, partition: u32, offset: i64 },
    /// One topic or group failed and is being retried.
    Problem(Problem),
    /// A topic or group works again, or is no longer selected.
    ProblemResolved { activity: Activity, name: String },
    /// An activity failed and is being retried.
    Retrying { activity: &'static str, reason: String },
    /// An activity has succeeded after failures.
    Resumed { activity: &'static str },
}

impl Event {
    /// Returns whether the event needs an operator's attention.
    #[must_use]
    pub fn is_warning(&self) -> bool {
        !matches!(
            self,
            Self::Started { .. }
                | Self::Copying { .. }
                | Self::PositionRestored { .. }
                | Self::SettingsChanged { .. }
                | Self::Resumed { .. }
                | Self::ProblemResolved { .. }
        )
    }
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Started { name, source_cluster, target_cluster } => {
                write!(f, "mirror {name} copies from cluster {source_cluster} to cluster {target_cluster}")
            }
            Self::Copying { topic, target_topic, partitions } => {
                write!(f, "copying {topic} to {target_topic}, partitions: {partitions}")
            }
            Self::SettingsChanged { topic, settings } => {
                write!(f, "changed settings of the copy of {topic}:")?;
                let mut changes = settings.iter();
                changes.try_for_each(|(name, value)| {
                    write!(f, " {name}={}", value.as_deref().unwrap_or("(default)"))
                })
            }
            Self::TopicDeleted { topic } => write!(
                f,
                "{topic} was deleted on the source, with any records that were not yet copied; its copy is kept"
            ),
            Self::TopicSkipped { topic, copy_of } => write!(
                f,
                "not copying {topic}, which appears to be a copy of the target's {copy_of}; name the topic to copy it"
            ),
            Self::Loss(loss) => loss.fmt(f),
            Self::PositionRestored { topic, partition, position } => {
                write!(
                    f,
                    "{topic}/{partition}: the target has the records before offset {position}; continuing there"
                )
            }
            Self::PartitionShared { topic, partition, target_offset } => write!(
                f,
                "the copy of {topic}/{partition} has records from another producer; \
                 group offsets on the target will not advance past offset {target_offset}"
            ),
            Self::WaitingForTransaction { topic, partition, offset } => write!(
                f,
                "{topic}/{partition}: waiting for the open transaction at offset {offset} on the source; \
                 `cairn transaction list` shows it"
            ),
            Self::Problem(problem) => problem.fmt(f),
            Self::ProblemResolved { activity, name } => write!(f, "{activity} {name} no longer fails"),
            Self::Retrying { activity, reason } => write!(f, "{activity} failed, retrying: {reason}"),
            Self::Resumed { activity } => write!(f, "{activity} works again"),
        }
    }
}

/// A range of source offsets in which the target differs from the source.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Loss {
    /// The topic's name on the source.
    pub topic: String,
    /// The partition number.
    pub partition: u32,
    /// What happened.
    pub cause: LossCause,
    /// The first offset of the range.
    pub from: i64,
    /// The offset after the range, if it is known.
    pub to: Option<i64>,
}

/// The cause of a [`Loss`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LossCause {
    /// Retention or an operator deleted the records before they were copied.
    Deleted,
    /// The records are corrupt on the source.
    Corrupt,
    /// The source lost records that were already copied, and reuses their offsets.
    SourceTruncated,
    /// The source topic was deleted and created again.
    SourceRecreated,
    /// The target lost records that were already copied, and an earlier release did not copy them again.
    TargetTruncated,
    /// The target topic was deleted.
    TargetRecreated,
    /// Compaction may have removed tombstones before they were copied.
    TombstonesExpired,
    /// The target topic is compacted, so it rejects the records of the range that have no key.
    MissingKey,
    /// The target lost the mirror's position but kept later copies, so the mirror may copy those records again.
    StateLost,
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { topic, partition, cause, from, to } = self;
        let offsets = match to {
            Some(to) => format!("offsets {from} to {}", to.saturating_sub(1)),
            None => format!("any offsets from {from} on"),
        };
        write!(f, "{topic}/{partition}: ")?;
        match cause {
            LossCause::Deleted => write!(f, "{offsets} were deleted on the source before they were copied"),
            LossCause::Corrupt => write!(f, "{offsets} are corrupt on the source and cannot be copied"),
            LossCause::SourceTruncated => {
                write!(f, "the source lost {offsets} after they were copied; the target keeps those records")
            }
            LossCause::SourceRecreated => {
                write!(
                    f,
                    "the source topic was deleted and created again; {offsets} of the old topic were not copied"
                )
            }
            LossCause::TargetTruncated => {
                write!(f, "the target has lost some or all of its copies of {offsets}")
            }
            LossCause::TombstonesExpired => write!(
                f,
                "tombstones at {offsets} may have expired before they were copied, so the target may keep deleted keys; \
                 to repair the copy, delete it"
            ),
            LossCause::StateLost => {
                write!(
                    f,
                    "the mirror's stored position does not match the target, so {offsets} may be copied twice"
                )
            }
            LossCause::MissingKey => {
                write!(f, "records without a key in {offsets} cannot be copied to a compacted topic")
            }
            LossCause::TargetRecreated => {
                write!(f, "the target topic was deleted with its copies of {offsets}")
            }
        }
    }
}
