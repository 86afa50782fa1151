//! The fields that both `group list` and `group describe` print.

use cairn_client::{GroupKind, GroupSummary, QueueSummary};
use serde_json::{Value, json};

/// A consumer group or a queue.
#[derive(Debug)]
pub(super) struct Row {
    pub(super) name: String,
    /// `classic` is the term that Kafka's tools use.
    pub(super) kind: &'static str,
    pub(super) state: String,
    epoch: i32,
    protocol: String,
    pub(super) members: u32,
}

impl From<&GroupSummary> for Row {
    fn from(group: &GroupSummary) -> Self {
        let GroupSummary { name, kind, state, epoch, protocol, members } = group.clone();
        let kind = match kind {
            GroupKind::Classic => "classic",
            GroupKind::Native => "native",
        };
        Self { name, kind, state, epoch, protocol, members }
    }
}

impl From<&QueueSummary> for Row {
    fn from(queue: &QueueSummary) -> Self {
        let QueueSummary { name, state, epoch, members, .. } = queue.clone();
        Self { name, kind: "queue", state, epoch, protocol: String::new(), members }
    }
}

impl Row {
    pub(super) fn json(&self) -> Value {
        json!({
            "group": self.name,
            "kind": self.kind,
            "state": self.state,
            "epoch": self.epoch,
            "protocol": self.protocol,
            "members": self.members,
        })
    }
}
