//! Defers advice that is right for one fault, but fails or causes an outage while another broker is out of service.

use super::partitions::disrupts_replication;
use crate::finding::{Finding, FindingId, Severity, broker_list};

/// Makes each such finding name the cause to resolve first.
pub(super) fn defer_unsafe_advice(findings: &mut [Finding]) {
    use FindingId as Id;
    let is_outage = |cause: &&Finding| cause.severity == Severity::Critical && disrupts_replication(cause);
    let outages: Vec<Finding> = findings.iter().filter(is_outage).cloned().collect();
    for finding in findings {
        // A restart of the broker that is out of service makes nothing worse.
        let Some(cause) = outages.iter().find(|cause| cause.brokers != finding.brokers) else { continue };
        let first = format!("Resolve {} on {}", cause.id.name(), broker_list(&cause.brokers));
        match finding.id {
            Id::SingleReplica | Id::SingleRack => {
                finding.advice = format!(
                    "{first} first, because a reassignment may fail or stall until then. Then run the doctor again."
                );
                finding.command = "cairn cluster health --wait 10m".into();
            }
            Id::SettingsDiffer
            | Id::MixedVersions
            | Id::OpenListener
            | Id::AddressConflict
            | Id::ConnectionsExhausted => {
                finding.advice = format!(
                    "{first} before you restart another broker, or writes may stop. {}",
                    finding.advice
                );
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restart_is_deferred_only_for_an_outage_of_another_broker() {
        for (cause, broker, is_deferred) in
            [(FindingId::DiskFull, 2, true), (FindingId::DiskFull, 3, false), (FindingId::DiskSlow, 2, false)]
        {
            let mut findings = [(cause, broker), (FindingId::SettingsDiffer, 3)]
                .map(|(id, broker)| Finding::new(id, "").brokers([broker]));
            defer_unsafe_advice(&mut findings);
            assert_eq!(findings[1].advice.starts_with("Resolve"), is_deferred, "{findings:?}");
        }
    }
}
