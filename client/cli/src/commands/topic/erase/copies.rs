//! Lists the copies of a topic's records that an erasure does not reach. A lookup that fails is listed too.

use crate::support::{failure::Failure, session::Session, table::printable};
use cairn_client::{Admin, Client, GroupError, link::LinkedTopic};
use cairn_proto::v1::ErasureResponse;
use serde::Serialize;
use std::time::Duration;

/// The time limit for each kind of lookup.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(10);

/// A place that may still have the values.
#[derive(Debug, Serialize)]
pub(super) struct OtherCopy {
    kind: &'static str,
    /// The table, topic, link or broker, if the cluster knows it.
    name: Option<String>,
    description: String,
}

impl OtherCopy {
    fn named(kind: &'static str, name: &str, description: String) -> Self {
        Self { kind, name: Some(name.into()), description }
    }

    fn unnamed(kind: &'static str, description: impl Into<String>) -> Self {
        Self { kind, name: None, description: description.into() }
    }
}

pub(super) async fn list(
    session: &Session,
    topic: &str,
    link: Option<&LinkedTopic>,
    erasure: &ErasureResponse,
) -> Vec<OtherCopy> {
    let admin = session.client.admin();
    let (mut copies, in_queues) = tokio::join!(
        checked("functions and tables", Box::pin(in_pools(&session.client, topic))),
        checked("queues", Box::pin(in_queues(&admin, topic)))
    );
    copies.extend(in_queues);
    copies.extend(link.map(|LinkedTopic { link, .. }| {
        OtherCopy::named("link", link, format!("the source of link '{link}'"))
    }));
    for broker in &erasure.quarantines {
        let description = format!("the quarantine directory of broker {broker}, which has files");
        copies.push(OtherCopy::named("quarantine", &broker.to_string(), description));
    }
    if erasure.backed_up {
        let description =
            "the bucket's old object versions, if it keeps any, and clusters that were restored from it";
        copies.push(OtherCopy::unnamed("object-versions", description));
    }
    // A reader leaves no record of where it writes.
    copies
        .push(OtherCopy::unnamed("mirrors", "the targets of mirrors and links, and other consumers' stores"));
    copies.push(OtherCopy::unnamed("disks", "disk snapshots, and the disks of removed brokers"));
    copies
}

pub(super) fn text(copies: &[OtherCopy]) -> String {
    let lines: String = copies.iter().map(|copy| format!("  {}\n", printable(&copy.description))).collect();
    format!("this command does not reach:\n{lines}")
}

async fn checked(
    subject: &str,
    lookup: impl Future<Output = Result<Vec<OtherCopy>, Failure>>,
) -> Vec<OtherCopy> {
    let reason = match tokio::time::timeout(LOOKUP_TIMEOUT, lookup).await {
        Ok(Ok(copies)) => return copies,
        Ok(Err(failure)) => failure.message,
        Err(_) => format!("no response within {LOOKUP_TIMEOUT:?}"),
    };
    vec![unchecked(subject, &reason)]
}

fn unchecked(subject: &str, reason: &str) -> OtherCopy {
    OtherCopy::unnamed(
        "unchecked",
        format!("any copies made by {subject}, which could not be listed: {reason}"),
    )
}

async fn in_pools(client: &Client, topic: &str) -> Result<Vec<OtherCopy>, Failure> {
    let mut copies = Vec::new();
    let topics = client.admin().list_topics().await?;
    for pool in topics.iter().filter_map(|topic| cairn_pool::pool_of_topic(&topic.name)) {
        let definitions = match cairn_function::read_definitions(client, pool).await {
            Ok(definitions) => definitions,
            Err(error) => {
                copies.push(unchecked(&format!("pool '{pool}'"), &error.to_string()));
                continue;
            }
        };
        for (function, spec) in definitions.specs().into_iter().filter(|(_, spec)| spec.input == topic) {
            let outputs = spec.outputs.iter().map(|output| ("function-output", "an output", output));
            for (kind, role, name) in
                outputs.chain([("dead-letters", "the dead letters", &spec.dead_letter_topic)])
            {
                let description = format!("topic '{name}', {role} of function '{function}' in pool '{pool}'");
                copies.push(OtherCopy::named(kind, name, description));
            }
        }
        for (name, table) in &definitions.tables {
            if let Some(table) = table.as_ref().ok().filter(|table| table.spec.input == topic) {
                let description = format!("table '{name}' in pool '{pool}', at {}", table.spec.destination);
                copies.push(OtherCopy::named("table", name, description));
            }
        }
    }
    Ok(copies)
}

async fn in_queues(admin: &Admin, topic: &str) -> Result<Vec<OtherCopy>, Failure> {
    let mut copies = Vec::new();
    for summary in admin.list_queues().await? {
        let queue = match admin.describe_queue(&summary.name).await {
            // The queue was deleted after it was listed.
            Err(GroupError::Unknown { .. }) => continue,
            queue => queue?,
        };
        let reads_topic = queue.partitions.iter().any(|partition| partition.topic == topic);
        if let Some(name) = queue.dead_letter_topic.filter(|_| reads_topic) {
            let description = format!("topic '{name}', the dead letters of queue '{}'", summary.name);
            copies.push(OtherCopy::named("dead-letters", &name, description));
        }
    }
    Ok(copies)
}
