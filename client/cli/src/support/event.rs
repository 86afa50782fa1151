//! Formats a cluster event for `cluster events` and for the support archive.

use crate::support::values;
use cairn_client::ClusterEvent;
use serde_json::{Value, json};

/// An event as a JSON object.
pub(crate) fn json(event: &ClusterEvent) -> Value {
    json!({
        "time": values::format_timestamp(event.time_ms),
        "time_ms": event.time_ms,
        "broker_id": event.broker_id,
        "level": event.level,
        "kind": event.kind,
        "message": event.message,
        "fields": event.fields,
    })
}
