//! What the sealer reports to its operator.

use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeMap,
    fmt,
    ops::Range,
    sync::{Arc, Mutex, PoisonError},
};

/// Why the sealer started a tree.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Cause {
    /// The partition had no tree.
    First,
    /// The log was truncated. What earlier trees sealed from the first offset on is lost.
    Truncated,
    /// The topic was deleted and created again.
    Recreated,
    /// The offsets after the previous tree were removed before sealing, and are too many for a leaf each.
    Gap,
    /// The previous tree may have had later checkpoints than the directory holds, so the sealer could not extend it safely.
    Restored,
}

/// Why offsets are lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum LossCause {
    /// The log start passed them before they were sealed.
    Deleted,
    /// Compaction removed some of them before they were sealed.
    Compacted,
    /// They were sealed, and a truncation removed them from the log.
    Truncated,
    /// They were sealed, and the topic was deleted.
    Recreated,
}

/// An event of a running sealer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "event", rename_all = "snake_case")]
pub enum Event {
    /// The sealer has joined its consumer group.
    Joined {
        /// The group's name.
        group: String,
    },
    /// The sealer starts or continues a tree.
    Tree {
        /// The partition.
        partition: u32,
        /// The tree's origin.
        origin: String,
        /// The public key under the origin's name, which a witness needs.
        public_key: String,
        /// The offset of the first leaf.
        first_offset: i64,
        /// The number of leaves.
        size: u64,
        /// Why the tree was started.
        cause: Cause,
        /// Whether the sealer has just started it.
        new: bool,
    },
    /// Offsets were removed before sealing, or were lost after it.
    Loss {
        /// The partition.
        partition: u32,
        /// The first offset.
        from: i64,
        /// The offset after the last one.
        to: i64,
        /// Why they are lost.
        cause: LossCause,
    },
    /// A setting of the topic puts the evidence at risk.
    Warning {
        /// The setting and its effect.
        reason: String,
    },
    /// Something fails, and the sealer keeps trying.
    Problem {
        /// What fails.
        subject: String,
        /// Why it fails.
        reason: String,
    },
    /// A problem has ended.
    Resolved {
        /// What works again.
        subject: String,
    },
    /// The sealer has published checkpoints. It reports this at most every ten seconds.
    Progress {
        /// The number of records that this process has sealed.
        records: u64,
        /// The number of readable offsets that it has yet to seal, as far as it knows.
        lag: u64,
    },
}

impl Event {
    /// Returns whether the event needs the operator's attention.
    #[must_use]
    pub fn is_warning(&self) -> bool {
        match self {
            Self::Tree { cause, new, .. } => *new && *cause != Cause::First,
            _ => matches!(self, Self::Loss { .. } | Self::Warning { .. } | Self::Problem { .. }),
        }
    }

    pub(crate) fn loss(partition: u32, offsets: Range<i64>, cause: LossCause) -> Self {
        Self::Loss { partition, from: offsets.start, to: offsets.end, cause }
    }
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Joined { group } => write!(f, "joined group {group}"),
            Self::Tree { partition, public_key, first_offset, size, cause, new, .. } => {
                let action = match (new, cause) {
                    (false, _) => "continuing the tree",
                    (true, Cause::First) => "starting a tree",
                    (true, Cause::Truncated) => "the log was truncated; starting a new tree",
                    (true, Cause::Recreated) => "the topic was recreated; starting a new tree",
                    (true, Cause::Gap) => "many offsets were removed before sealing; starting a new tree",
                    (true, Cause::Restored) => {
                        "the directory is behind the group's offset, so it may be a backup or a copy; starting a new tree"
                    }
                };
                let offset = first_offset.saturating_add_unsigned(*size);
                write!(
                    f,
                    "partition {partition}: {action} at offset {offset}; key for witnesses: {public_key}"
                )
            }
            Self::Loss { partition, from, to, cause } => {
                let what = match cause {
                    LossCause::Deleted => "were deleted before they were sealed",
                    LossCause::Compacted => "were compacted before they were sealed",
                    LossCause::Truncated => "were sealed, and are lost because the log was truncated",
                    LossCause::Recreated => "were sealed, and are lost because the topic was deleted",
                };
                write!(f, "partition {partition}: offsets {from} to {} {what}", to - 1)
            }
            Self::Warning { reason } => f.write_str(reason),
            Self::Problem { subject, reason } => write!(f, "{subject} failed, retrying: {reason}"),
            Self::Resolved { subject } => write!(f, "{subject} works again"),
            Self::Progress { records, lag } => write!(f, "records sealed: {records}; lag: {lag}"),
        }
    }
}

/// Passes events on, and reports each problem once for as long as its reason stays the same.
pub(crate) struct Reporter {
    report: Box<dyn Fn(Event) + Send + Sync>,
    problems: Mutex<BTreeMap<String, String>>,
}

impl Reporter {
    pub(crate) fn new(report: impl Fn(Event) + Send + Sync + 'static) -> Arc<Self> {
        Arc::new(Self { report: Box::new(report), problems: Mutex::default() })
    }

    pub(crate) fn report(&self, event: Event) {
        (self.report)(event);
    }

    pub(crate) fn problem(&self, subject: &str, reason: impl fmt::Display) {
        let subject = subject.to_owned();
        let reason = reason.to_string();
        let mut problems = self.problems.lock().unwrap_or_else(PoisonError::into_inner);
        if problems.insert(subject.clone(), reason.clone()).as_ref() != Some(&reason) {
            self.report(Event::Problem { subject, reason });
        }
    }

    pub(crate) fn resolve(&self, subject: &str) {
        if self.problems.lock().unwrap_or_else(PoisonError::into_inner).remove(subject).is_some() {
            self.report(Event::Resolved { subject: subject.to_owned() });
        }
    }
}
