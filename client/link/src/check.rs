//! Reports what would not work after a move to Cairn, and how much disk the copies need. Changes nothing on either side.
//!
//! The readers collect facts, and pure rules turn those into findings. What a reader cannot read is a finding too, so a report
//! is never clean for lack of a permission.

mod access;
mod brokers;
mod disk;
mod facts;
mod finding;
mod read_cairn;
mod read_kafka;
mod read_target;
mod rules;
#[cfg(test)]
mod tests;

pub use access::Access;
pub use disk::Disk;
pub use facts::SchemaRecords;
pub use finding::{Finding, Findings, Rule, Severity};
pub use rules::{Assessment, TopicSize};

use crate::{
    error::LinkError,
    options::Options,
    source::{Cluster, Origin},
};
use cairn_client::Client;

/// Checks the topics that a link with these options would copy, and all ACLs, users and quotas. Without a pattern for groups, it
/// checks all groups. `target` is the Cairn cluster, or the reason why it is unreachable. `creates_topics` is its
/// `auto-create-topics`, if that is known.
///
/// # Errors
/// The source does not list its topics. Every other failure is a finding.
pub async fn run(
    source: &Origin,
    target: Result<&Client, String>,
    creates_topics: Option<bool>,
    options: &Options,
) -> Result<Assessment, LinkError> {
    let mut findings = Findings::default();
    let source = match &source.0 {
        Cluster::Kafka(kafka) => Box::pin(read_kafka::read(&kafka.client, options, &mut findings)).await?,
        Cluster::Cairn(cairn) => Box::pin(read_cairn::read(&cairn.client, options, &mut findings)).await?,
    };
    let target = match target {
        Ok(client) => Box::pin(read_target::read(client, creates_topics, &source.topics))
            .await
            .map_err(|error| error.to_string()),
        Err(reason) => Err(reason),
    };
    let target = target.map_err(|reason| findings.add(Rule::TargetUnchecked, reason)).ok();
    Ok(rules::assess(source, target.as_ref(), options, findings))
}
