//! The rule for a `--quorum` that does not describe the cluster in the broker's data directory.

use crate::{
    finding::{Finding, FindingId, broker_list},
    snapshot::Snapshot,
};
use cairn_proto::v1::BrokerReport;

pub(super) fn mismatch(snapshot: &Snapshot) -> Vec<Finding> {
    let Some(view) = &snapshot.view else { return Vec::new() };
    let voters: Vec<u32> =
        view.quorum.iter().flat_map(|quorum| &quorum.voters).map(|voter| voter.broker_id).collect();
    let registered: Vec<u32> = view.brokers.iter().map(|broker| broker.broker_id).collect();
    let evidence = |report: &BrokerReport| {
        let health = snapshot.brokers.get(&report.broker_id).and_then(|broker| broker.health.as_ref());
        if let Some(health) = health.filter(|health| !health.foreign_voters.is_empty()) {
            let id = report.broker_id;
            let foreign = broker_list(&health.foreign_voters);
            return Some((id, format!("the --quorum of broker {id} leads to another cluster for {foreign}")));
        }
        let flag = report.settings.get("quorum").filter(|_| report.cluster_id == view.cluster_id)?;
        let listed: Vec<u32> = cairn_values::quorum::entries(flag).map(|(id, _)| id).collect();
        cairn_values::quorum::contradicts(&listed, &voters, &registered)
            .then(|| (report.broker_id, format!("broker {} has --quorum {flag}", report.broker_id)))
    };
    let (brokers, lines): (Vec<u32>, Vec<String>) = snapshot.reports().filter_map(evidence).unzip();
    if brokers.is_empty() {
        return Vec::new();
    }
    let summary = format!("--quorum contradicts the data directory of {}", broker_list(&brokers));
    let actual = format!("the quorum of cluster {} consists of {}", view.cluster_id, broker_list(&voters));
    vec![
        Finding::new(FindingId::QuorumMismatch, summary)
            .brokers(brokers)
            .evidence([actual].into_iter().chain(lines))
            .impact("if the listed voters are another cluster, clients see different topics and records there")
            .remedy(
                "To grow this cluster, start the listed voters. To join them instead, keep this directory and start the broker with a new, empty --data-dir. Otherwise set --quorum to the current voters.",
                "cairn cluster status",
            ),
    ]
}
