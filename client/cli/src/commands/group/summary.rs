//! The fields that both `group list` and `group describe` print.

use cairn_client::{GroupKind, GroupSummary, QueueSummary};
use cairn_doctor::GroupRole;
use serde_json::{Value, json};

/// The assignor that brokers report for a group whose members all use the native protocol.
const NATIVE_ASSIGNOR: &str = "cairn-balanced";

/// A consumer group or a queue.
#[derive(Debug)]
pub(super) struct Row {
    pub(super) name: String,
    /// `classic` and `consumer` are the terms that Kafka's tools use. JSON has this as `type`.
    pub(super) kind: &'static str,
    /// The released `kind` of the JSON output, which does not tell `consumer` from `native`.
    json_kind: &'static str,
    pub(super) state: String,
    epoch: i32,
    protocol: String,
    pub(super) members: u32,
    /// Set if one of Cairn's tools owns the group.
    pub(super) role: Option<GroupRole>,
}

impl From<&GroupSummary> for Row {
    fn from(group: &GroupSummary) -> Self {
        let GroupSummary { name, kind, state, epoch, protocol, members } = group.clone();
        let json_kind = match kind {
            GroupKind::Classic => "classic",
            GroupKind::Native => "native",
        };
        // An empty group has no assignor, and brokers do not remember the protocol of its last members.
        let kind =
            if kind == GroupKind::Native && protocol != NATIVE_ASSIGNOR { "consumer" } else { json_kind };
        Self { role: GroupRole::of(&name), name, kind, json_kind, state, epoch, protocol, members }
    }
}

impl From<&QueueSummary> for Row {
    fn from(queue: &QueueSummary) -> Self {
        let QueueSummary { name, state, epoch, members, .. } = queue.clone();
        Self {
            name,
            kind: "queue",
            json_kind: "queue",
            state,
            epoch,
            protocol: String::new(),
            members,
            role: None,
        }
    }
}

impl Row {
    pub(super) fn json(&self) -> Value {
        json!({
            "group": self.name,
            "kind": self.json_kind,
            "type": self.kind,
            "state": self.state,
            "epoch": self.epoch,
            "protocol": self.protocol,
            "members": self.members,
            "internal": self.role.is_some(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_group_of_native_members_has_the_type_native() {
        for (kind, protocol, expected) in [
            (GroupKind::Native, NATIVE_ASSIGNOR, ["native", "native"]),
            (GroupKind::Native, "uniform", ["native", "consumer"]),
            (GroupKind::Native, "", ["native", "consumer"]),
            (GroupKind::Classic, "range", ["classic", "classic"]),
        ] {
            let protocol = protocol.to_owned();
            let group = GroupSummary {
                name: "g".into(),
                kind,
                state: "Stable".into(),
                epoch: 1,
                protocol,
                members: 1,
            };
            let json = Row::from(&group).json();
            assert_eq!(json!([json["kind"], json["type"]]), json!(expected));
        }
    }
}
