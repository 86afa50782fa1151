//! The changes that need several brokers: those of the brokers themselves, and definitions that a broker forwards to their leader.

use crate::{
    schemas::access::start_cluster,
    security::{Directory, basic},
};
use anyhow::Result;
use cairn_tests::{http::Http, waiting::eventually};
use serde_json::json;
use tokio::task::block_in_place;

/// Routes of the HTTP API, each with its action. They run in this order.
pub(super) const BROKER_CHANGES: [(&str, &str); 5] = [
    ("PUT brokers/{broker}/drain", "drain_broker"),
    ("DELETE brokers/{broker}/drain", "cancel_drain"),
    ("DELETE cluster/voters/{broker}", "remove_voter"),
    ("DELETE brokers/{broker}", "remove_broker"),
    ("PUT cluster/voters/{broker}", "add_voter"),
];

/// Returns `Some` if a broker's audit log has a line of the administrator with all these parts.
fn find_line(files: &Directory, parts: &[&str]) -> Result<Option<()>> {
    let mut text = String::new();
    for id in 1..=3 {
        text.push_str(&files.read(format!("audit-{id}.jsonl"))?);
    }
    let mut own = text.lines().filter(|line| line.contains("User:admin"));
    Ok(own.any(|line| parts.iter().all(|part| line.contains(part))).then_some(()))
}

pub(super) async fn check() -> Result<()> {
    let fixture = crate::fixture()?;
    let (cluster, files) = block_in_place(|| start_cluster(&fixture))?;
    let connect = |id| -> Result<Http> {
        let http = Http::new(cluster.broker(id)?.http_address(), Some(files.raw_tls()?));
        Ok(http.with("Authorization", &basic("admin", &files.admin_password()?)))
    };
    let first = connect(1)?;
    for (route, action) in BROKER_CHANGES {
        // A broker that is not drained cannot be removed, so the log has that rejection.
        let outcome = if route == "DELETE brokers/{broker}" { "error" } else { "succeeded" };
        eventually(action, async || {
            first.send(&route.replace("{broker}", "3"), "").await?;
            find_line(&files, &[action, "broker:3", outcome])
        })
        .await?;
    }

    first.ok("POST topics", r#"{"name": "cairn-functions-a", "partitions": 1}"#).await?;
    for id in cluster.ids() {
        let plain = json!({"records": [{"key": format!("plain-{id}")}]});
        let records = json!([{"key": format!("conditional-{id}")}]);
        let conditional = json!({"records": records, "append_id": "a", "expected_offset": 2 * id - 1});
        for (kind, body) in [("plain", plain), ("conditional", conditional)] {
            connect(id)?.ok("POST topics/cairn-functions-a/records", &body.to_string()).await?;
            let resource = format!("function:a/{kind}-{id}");
            eventually(kind, async || find_line(&files, &[resource.as_str(), "succeeded"])).await?;
        }
    }
    Ok(())
}
