//! The state and status of a link, as the compacted topic [`state_topic`] stores them on the target. Does no I/O.
//!
//! The topic has one partition and no transactions. Each value is the JSON object `{"format": 1, "entry": {KIND: {...}}}`, or a
//! tombstone. `ID` is the topic id of a copy, so a replaced copy inherits nothing.
//!
//! | key | value | written by |
//! |---|---|---|
//! | `/link` | a [`Definition`] | `run` |
//! | `/heartbeat` | a [`Heartbeat`] | `run` |
//! | `/topic/TOPIC` | a [`Binding`] | `run` |
//! | `/acl/TEXT` | an ACL that the link has added | `run` |
//! | `shared/acl/TEXT` | an allowance of the source that the target has had | `run` |
//! | `/schemas/requested` | the number of a request for an import of schemas | `promote` |
//! | `/schemas/imported` | the number of the last answered request | `run` |
//! | `ID/progress` | a [`Progress`] | `run` |
//! | `ID/epoch/PARTITION/EPOCH` | an [`Epoch`] | the copier |
//! | `ID/loss/PARTITION/CAUSE/FROM` | a [`Loss`] | the copier, `acknowledge` |
//! | `ID/stop` | a [`Stop`] | the copier |
//! | `ID/group/GROUP` | a [`GroupSeen`] | `run`, `promote` |
//! | `ID/verified/PARTITION` | a [`Verified`] | `verify`, `promote` |
//! | `ID/cutover` | a [`Cutover`] | `promote`, `revert` |
//! | `ID/heartbeat` | the time at which such a command last ran | `promote`, `revert` |
//! | `ID/returned/PARTITION` | a [`Returned`] | `revert` |
//!
//! No entry is a copy's position, which is its log end, and no entry holds a credential. [`State`] folds the
//! records, and derives the [`LinkView`] that the command line, the doctor and the console show.

#![forbid(unsafe_code)]

mod access;
mod cutover;
mod entry;
mod offsets;
mod problem;
mod state;
#[cfg(test)]
mod tests;
mod view;

pub use access::{is_fence_acl, is_one_user, unprivileged_writers};
pub use cutover::{Cutover, InFlight, Phase, Replaced, Returned, Verified};
pub use entry::{
    Binding, Change, Definition, Entry, Epoch, GroupSeen, Heartbeat, LINK_SCOPE, PartitionProgress, Progress,
    SeenOffset, SourceKind,
};
pub use offsets::{Committed, OffsetSteps};
pub use problem::{Activity, Loss, LossCause, Problem, Stop, StopCause};
pub use state::{SHARED_SCOPE, State, Unreadable};
pub use view::{LinkHealth, LinkView, PartitionView, TopicStatus, TopicView};

/// A link's state topic is this prefix and the link's name.
pub const LINK_TOPIC_PREFIX: &str = "cairn-link-";

/// Returns the name of a link's state topic.
#[must_use]
pub fn state_topic(link: &str) -> String {
    format!("{LINK_TOPIC_PREFIX}{link}")
}

/// Returns the link whose state `topic` holds, if any.
#[must_use]
pub fn link_of_topic(topic: &str) -> Option<&str> {
    topic.strip_prefix(LINK_TOPIC_PREFIX)
}
