//! The rule for advertised addresses that two listeners share, or that reach a listener of another protocol.

use crate::{
    finding::{Finding, FindingId, broker_list},
    snapshot::Snapshot,
};
use std::collections::{BTreeMap, BTreeSet};

const INTERNAL: &str = "internal";

pub(super) fn conflicts(snapshot: &Snapshot) -> Vec<Finding> {
    // A fenced broker's address may have passed to its replacement.
    let mut owners: BTreeMap<&str, BTreeSet<(u32, &str)>> = BTreeMap::new();
    for broker in
        snapshot.registered().iter().filter(|broker| !broker.fenced && snapshot.is_running(broker.broker_id))
    {
        let internal = snapshot.probes_to(broker.broker_id).map(|(_, probe)| (INTERNAL, &probe.address));
        let all =
            [("grpc", &broker.grpc_address), ("kafka", &broker.kafka_address)].into_iter().chain(internal);
        for (listener, address) in all.filter(|(_, address)| !address.is_empty()) {
            owners.entry(address).or_default().insert((broker.broker_id, listener));
        }
    }
    // The brokers' probes find a wrong internal address.
    owners.retain(|_, owners| owners.iter().any(|(_, listener)| *listener != INTERNAL));
    owners.iter().filter_map(|(address, owners)| conflict(snapshot, address, owners)).collect()
}

fn conflict(snapshot: &Snapshot, address: &str, owners: &BTreeSet<(u32, &str)>) -> Option<Finding> {
    let mut brokers: Vec<u32> = owners.iter().map(|(id, _)| *id).collect();
    brokers.dedup();
    let named = broker_list(&brokers);
    let summary = match owners.len() {
        1 => format!(
            "the Kafka address {address} of {named} reaches a listener for {}",
            snapshot.wrong_listeners.get(address)?
        ),
        count => format!("{count} listeners of {named} advertise the same address, {address}"),
    };
    let describe =
        |(id, listener): &(u32, &str)| format!("--advertise-{listener} of broker {id} is {address}");
    Some(
        Finding::new(FindingId::AddressConflict, summary)
            .brokers(brokers)
            .evidence(owners.iter().map(describe))
            .impact("clients that reach the wrong listener can neither write nor read the partitions of the intended broker")
            .remedy(
                "Give each listener an advertised address that reaches only that listener, and restart the broker whose flag was wrong.",
                "cairn cluster health --wait 10m",
            ),
    )
}
