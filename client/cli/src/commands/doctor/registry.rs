//! Lists what the built-in schema registry cannot serve, as `cairn schema adopt --dry-run` does.
//!
//! The list is no finding, because some entries have no remedy and would never clear.

use crate::support::table::printable;
use cairn_client::Security;
use cairn_doctor::Snapshot;
use cairn_proto::{
    v1::GetSchemaSettingsRequest,
    v2::{InspectSchemasRequest, schemas_client::SchemasClient},
};
use std::time::Duration;
use tokio::time::timeout;

const TOPIC: &str = "_schemas";

/// Returns an empty list after any failure, as for a caller without `alter` on the cluster.
pub(super) async fn losses(snapshot: &Snapshot, security: &Security, limit: Duration) -> Vec<String> {
    let has_topic = |id: &u32| {
        let report = snapshot.brokers.get(id).and_then(|broker| broker.report.as_ref());
        report.is_some_and(|report| report.topics.iter().any(|topic| topic.name == TOPIC))
    };
    let Some((address, _)) = snapshot.responders.iter().find(|&(_, id)| has_topic(id)) else {
        return Vec::new();
    };
    timeout(limit, inspect(security, address)).await.ok().flatten().unwrap_or_default()
}

async fn inspect(security: &Security, address: &str) -> Option<Vec<String>> {
    let mut client = SchemasClient::new(security.channel(address, "cairn-cli").ok()?);
    let settings = client.get_schema_settings(GetSchemaSettingsRequest::default()).await.ok()?.into_inner();
    // Before an adoption, the other registry still serves everything.
    if settings.error.is_some() || settings.external {
        return None;
    }
    Some(client.inspect_schemas(InspectSchemasRequest {}).await.ok()?.into_inner().losses)
}

/// The lines that end the text report. Empty without losses.
pub(super) fn note(losses: &[String]) -> String {
    let Some(first) = losses.first() else { return String::new() };
    format!(
        "the schema registry cannot serve all of {TOPIC}: {}\nfor the whole list, run: cairn schema adopt --dry-run\n",
        printable(first)
    )
}
