//! The rule for a schema registry that its leader cannot serve. The rules for partitions cover a registry without a leader.

use crate::{
    finding::{Finding, FindingId, Severity},
    snapshot::Snapshot,
};
use cairn_proto::{schemas::TOPIC, v1::RegistryProblem};

pub(super) fn unavailable(snapshot: &Snapshot) -> Vec<Finding> {
    let reports = snapshot.health_reports();
    reports.filter_map(|(broker, health)| Some(finding(broker, health.schema_registry.as_ref()?))).collect()
}

fn finding(broker: u32, problem: &RegistryProblem) -> Finding {
    let (severity, advice) = match problem.external {
        true => (
            Severity::Info,
            "The topic belongs to another registry or a mirror. This matters only if clients use the built-in registry.",
        ),
        false => (
            Severity::Critical,
            "The leader must read every record of the topic. Wait for a load or restore to finish. If a record is corrupt, start another replica to repair it from, or else run `cairn schema repair`.",
        ),
    };
    Finding::new(FindingId::RegistryUnavailable, format!("broker {broker} leads the schema registry but cannot serve it"))
        .severity(severity)
        .brokers([broker])
        .topic(TOPIC)
        .evidence([problem.reason.clone()])
        .impact("schemas cannot be registered; lookups and validated writes work only for ids that a broker has cached")
        .remedy(advice, format!("cairn topic describe {TOPIC}"))
}
