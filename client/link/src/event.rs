//! What a link reports while it works.

use cairn_link_state::{Activity, Loss, Problem, SourceKind};
use serde::Serialize;
use std::{collections::BTreeMap, fmt};

/// One event. Its JSON names the variant in the field `event`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(tag = "event", rename_all = "snake_case")]
pub enum Event {
    /// The link has passed its startup checks.
    Started {
        /// The link's name.
        name: String,
        /// The source's protocol.
        source_kind: SourceKind,
        /// The source's cluster id.
        source_cluster: String,
        /// The pattern of an earlier `--exclude`, if it applies because this instance has none.
        #[serde(skip_serializing_if = "Option::is_none")]
        stored_exclude: Option<String>,
    },
    /// The link has begun to copy a topic, or its added partitions.
    Copying {
        /// The topic's name.
        topic: String,
        /// The number of its partitions.
        partitions: u32,
    },
    /// The link has deleted a copy, to copy the topic again.
    Replaced {
        /// The topic's name.
        topic: String,
    },
    /// The link has changed settings of a copy.
    SettingsChanged {
        /// The topic's name.
        topic: String,
        /// The new values. `None` is a reset.
        settings: BTreeMap<String, Option<String>>,
    },
    /// The link has changed the target's ACLs.
    AclsChanged {
        /// How many it added.
        added: usize,
        /// How many it removed.
        removed: usize,
    },
    /// The link leaves an ACL on only one of the clusters.
    AclDiffers {
        /// The ACL as text.
        acl: String,
        /// Which cluster has it, and why.
        reason: &'static str,
    },
    /// Records could not be copied.
    Loss(Loss),
    /// A promoted topic lacks records that its source has.
    SourceWritten(Problem),
    /// Something fails, and the link retries it.
    Problem(Problem),
    /// A failure has ended.
    ProblemResolved {
        /// What had failed.
        activity: Activity,
        /// The topic or the group, if any.
        name: String,
    },
    /// A cutover has begun its next step, or waits.
    Step {
        /// Describes the step.
        step: String,
    },
    /// A long step has advanced.
    Progress {
        /// The step, such as `verified`.
        step: &'static str,
        /// The offsets that it has passed.
        done: u64,
        /// The offsets that it must pass.
        total: u64,
    },
}

impl Event {
    /// Whether an operator should look at it.
    pub fn is_warning(&self) -> bool {
        matches!(self, Self::AclDiffers { .. } | Self::Loss(_) | Self::SourceWritten(_) | Self::Problem(_))
    }
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Started { name, source_kind, source_cluster, stored_exclude } => {
                write!(f, "link {name} copies from {source_kind} cluster {source_cluster}")?;
                let Some(pattern) = stored_exclude else { return Ok(()) };
                write!(f, "; --regex omits the topics that match the stored --exclude {pattern}")
            }
            Self::Copying { topic, partitions } => write!(f, "copying {topic}; partitions: {partitions}"),
            Self::Replaced { topic } => write!(f, "deleted the copy of {topic}, to copy it again"),
            Self::SettingsChanged { topic, settings } => {
                let pairs =
                    settings.iter().map(|(key, value)| format!("{key}={}", value.as_deref().unwrap_or("")));
                write!(f, "changed the settings of {topic}: {}", pairs.collect::<Vec<_>>().join(", "))
            }
            Self::AclsChanged { added, removed } => {
                write!(f, "changed the ACLs: {added} added, {removed} removed")
            }
            Self::AclDiffers { acl, reason } => write!(f, "the clusters differ in the ACL `{acl}`: {reason}"),
            Self::Loss(loss) => write!(f, "{loss}"),
            Self::SourceWritten(problem) | Self::Problem(problem) => write!(f, "{problem}"),
            Self::ProblemResolved { activity, name } if name.is_empty() => write!(f, "resolved: {activity}"),
            Self::ProblemResolved { activity, name } => write!(f, "resolved: {activity} {name}"),
            Self::Step { step } => f.write_str(step),
            Self::Progress { step, done, total } => write!(f, "{step} {done} of {total} offsets"),
        }
    }
}
