//! Rules for broker processes: down, demoted, crashing repeatedly, or reporting a problem that no other rule covers.

use super::{
    connections::{RESUME_ADVICE, is_paused},
    partitions::impact_of,
};
use crate::{
    finding::{Finding, FindingId, Severity},
    snapshot::Snapshot,
};
use cairn_proto::v1::{BrokerReport, BrokerStatus, Demotion};
use cairn_values::format;

/// This many crashes within the ten minutes that a report covers are a loop.
const CRASHES_MIN: usize = 3;
const PAUSED: &str = "accepts connections but does not respond: it is paused, blocked or still starting";

pub(super) fn down(snapshot: &Snapshot) -> Vec<Finding> {
    let finding = |broker: &BrokerStatus| {
        let id = broker.broker_id;
        let (state, severity) = outage(snapshot, broker)?;
        let finding = Finding::new(FindingId::BrokerDown, format!("broker {id} {state}"))
            .severity(severity)
            .brokers([id])
            .evidence(evidence(snapshot, broker))
            .impact(impact_of(snapshot, &[id]));
        Some(match is_drained(broker) {
            true => finding.remedy("Remove it from the cluster.", format!("cairn cluster decommission {id}")),
            false if state == PAUSED => finding.remedy(RESUME_ADVICE, "cairn cluster health --wait 10m"),
            false => finding.remedy(
                format!(
                    "Check its host and its log, and start it with its data directory. {}",
                    crate::remedy::replacement_advice(snapshot, id)
                ),
                "cairn cluster health --wait 10m",
            ),
        })
    };
    snapshot.registered().iter().filter_map(finding).collect()
}

fn is_drained(broker: &BrokerStatus) -> bool {
    broker.draining && broker.replicas == 0
}

/// Describes why a broker does not serve clients, or returns `None` if it does.
fn outage(snapshot: &Snapshot, broker: &BrokerStatus) -> Option<(&'static str, Severity)> {
    let id = broker.broker_id;
    if is_down(snapshot, broker) {
        return Some(match is_drained(broker) {
            true => ("is drained and not running", Severity::Warning),
            false if is_paused(snapshot, broker) => (PAUSED, Severity::Critical),
            false => ("is down", Severity::Critical),
        });
    }
    match broker {
        // The quorum's finding or its cause covers this broker.
        _ if snapshot.brokers.get(&id).is_some_and(|found| found.is_waiting) => None,
        BrokerStatus { fenced: true, .. } => Some((
            "is running but fenced: it is starting, stopping or cannot reach the controller",
            Severity::Critical,
        )),
        BrokerStatus { shutting_down: true, .. } => Some(("is shutting down", Severity::Warning)),
        _ => None,
    }
}

/// Whether nothing reaches the broker. The doctor's own failure is not enough, because the address may be wrong.
pub(super) fn is_down(snapshot: &Snapshot, broker: &BrokerStatus) -> bool {
    let id = broker.broker_id;
    // Without a controller, a dead broker stays unfenced.
    let has_controller = snapshot.view.as_ref().is_some_and(|view| view.controller >= 0);
    let has_failed = snapshot.errors.contains_key(&broker.grpc_address);
    let is_confirmed =
        broker.fenced || snapshot.probes_to(id).next().is_some() || (has_failed && !has_controller);
    !snapshot.is_running(id) && is_confirmed
}

fn evidence(snapshot: &Snapshot, broker: &BrokerStatus) -> Vec<String> {
    let address = &broker.grpc_address;
    let fenced = broker.fenced.then(|| "the controller has fenced it".to_owned());
    let leaving =
        (broker.shutting_down && !broker.fenced).then(|| "it has begun a controlled shutdown".to_owned());
    let own = snapshot.errors.get(address).map(|error| format!("from here to {address}: {error}"));
    let failed = snapshot.probes_to(broker.broker_id).filter(|(_, probe)| !probe.error.is_empty());
    let peers =
        failed.map(|(from, probe)| format!("from broker {from} to {}: {}", probe.address, probe.error));
    fenced.into_iter().chain(leaving).chain(own).chain(peers).collect()
}

pub(super) fn demoted(snapshot: &Snapshot) -> Vec<Finding> {
    let finding = |broker: &BrokerStatus| {
        let id = broker.broker_id;
        let (cause, advice, command) = match broker.demotion() {
            Demotion::None => return None,
            Demotion::Slow => (
                "because it was slower than its peers",
                "Check its disks, its network link and its CPU. It returns by itself after a probation at normal speed.",
                "cairn cluster events --since 1h".to_owned(),
            ),
            Demotion::Operator => (
                "by an operator",
                "End the demotion once the broker is healthy, and before you stop another broker.",
                format!("cairn cluster demote {id} --cancel"),
            ),
        };
        let standby = broker.standby_replicas;
        let impact = match standby {
            0 => "it has left no ISR, so writes with acks=all still wait for it".to_owned(),
            _ => format!(
                "redundancy is reduced: it is not an in-sync replica of {}",
                format::counted(standby, "partition")
            ),
        };
        let replicas = format::counted(broker.replicas, "replica");
        Some(
            Finding::new(FindingId::BrokerDemoted, format!("broker {id} is demoted {cause}"))
                .brokers([id])
                .evidence([format!("it holds {replicas}: {standby} on standby, {} as leader", broker.leads)])
                .impact(impact)
                .remedy(advice, command),
        )
    };
    snapshot
        .registered()
        .iter()
        .filter(|broker| outage(snapshot, broker).is_none())
        .filter_map(finding)
        .collect()
}

pub(super) fn crash_loops(snapshot: &Snapshot) -> Vec<Finding> {
    let finding = |broker: &BrokerStatus| {
        let id = broker.broker_id;
        let ages = |report: &BrokerReport| -> Vec<u64> {
            report.crashes.iter().filter(|crash| crash.broker_id == id).map(|crash| crash.age_ms).collect()
        };
        // Each broker records the starts that it has seen, so the longest list is the most complete.
        let ages =
            snapshot.reports().map(ages).max_by_key(Vec::len).filter(|ages| ages.len() >= CRASHES_MIN)?;
        let now = outage(snapshot, broker).map(|(state, _)| format!("it {state}"));
        let starts =
            ages.iter().rev().map(|age| format!("it started after a crash {} ago", format::duration(*age)));
        // This finding hides `broker-down`, and with it the advice to start the broker.
        let is_stopped = is_down(snapshot, broker) && !is_paused(snapshot, broker);
        let start = if is_stopped { " Then start it with its data directory." } else { "" };
        let summary = format!("broker {id} has crashed {} times in ten minutes", ages.len());
        Some(
            Finding::new(FindingId::CrashLoop, summary)
                .brokers([id])
                .evidence(now.into_iter().chain(starts))
                .impact(format!("each crash interrupts its clients; {}", impact_of(snapshot, &[id])))
                .remedy(
                    format!("Read the end of its log before each start. If that shows nothing, check for the kernel's out-of-memory killer and for a failing liveness probe.{start} The finding ends within ten minutes of its last start."),
                    "cairn cluster events --since 10m",
                ),
        )
    };
    snapshot.registered().iter().filter_map(finding).collect()
}

pub(super) fn other_problems(snapshot: &Snapshot) -> Vec<Finding> {
    let finding = |report: &BrokerReport| {
        let id = report.broker_id;
        let problems = &report.disk.as_ref()?.problems;
        (!problems.is_empty()).then(|| {
            Finding::new(
                FindingId::BrokerProblem,
                format!("broker {id} reports {}", format::counted(problems.len() as u64, "problem")),
            )
            .brokers([id])
            .evidence(problems.iter().cloned())
            .impact("some of its replicas may be unavailable, or retention may be suspended")
            .remedy("Follow the advice in each message, and check the broker's log.", "cairn cluster status")
        })
    };
    snapshot.reports().filter_map(finding).collect()
}
