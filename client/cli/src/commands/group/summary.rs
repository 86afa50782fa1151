//! The fields that both `group list` and `group describe` print.

use cairn_client::{GroupKind, GroupSummary};
use serde_json::{Value, json};

pub(super) fn summary_json(group: &GroupSummary) -> Value {
    json!({
        "group": group.name,
        "kind": kind(group),
        "state": group.state,
        "epoch": group.epoch,
        "protocol": group.protocol,
        "members": group.members,
    })
}

/// The group's kind, which determines where partitions are assigned. `classic` is the term that Kafka's tools use.
pub(super) fn kind(group: &GroupSummary) -> &'static str {
    match group.kind {
        GroupKind::Classic => "classic",
        GroupKind::Native => "native",
    }
}
