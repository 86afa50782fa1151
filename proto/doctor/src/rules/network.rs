//! Rules for the network: cut and slow links between brokers, advertised addresses that cannot be reached, and clocks.

use super::{brokers::is_down, partitions::impact_of};
use crate::{
    finding::{Finding, FindingId, Severity, broker_list},
    snapshot::Snapshot,
};
use cairn_proto::v1::{BrokerStatus, PeerProbe};
use cairn_values::text::shell_word;
use std::collections::BTreeSet;

/// A link is slow if its round trip is at least this long, and `SLOW_RATIO` times that of the fastest link.
const SLOW_ROUND_TRIP_US: u64 = 100_000;
const SLOW_RATIO: u64 = 5;
/// A link is also slow if its round trip exceeds this share of `election-timeout-ms`.
const ELECTION_TIMEOUT_PERCENT: u64 = 40;
/// A clock is skewed if it is certainly this far from the others.
const SKEW_MS_MIN: i64 = 2000;

/// A probe, with the id of the broker that sent it.
type Link<'a> = (u32, &'a PeerProbe);

fn failure(link: &Link<'_>) -> String {
    let (from, probe) = link;
    format!("from broker {from} to broker {} at {}: {}", probe.broker_id, probe.address, probe.error)
}

fn host_and_port(address: &str) -> (&str, &str) {
    let (host, port) = address.rsplit_once(':').unwrap_or((address, ""));
    (host.trim_matches(['[', ']']), port)
}

/// A command that tests a TCP connection to `HOST:PORT`.
fn connect_command(address: &str) -> String {
    let (host, port) = host_and_port(address);
    format!("nc -vz -w 5 {} {}", shell_word(host), shell_word(port))
}

/// A command that measures the round trip to the host of `HOST:PORT`.
fn ping_command(address: &str) -> String {
    format!("ping -c 5 {}", shell_word(host_and_port(address).0))
}

/// One line that tests each target of `links` once. A test that fails does not stop the later ones.
fn test_command(links: &[Link<'_>], test: fn(&str) -> String) -> String {
    let tests: BTreeSet<String> = links.iter().map(|(_, probe)| test(&probe.address)).collect();
    Vec::from_iter(tests).join("; ")
}

/// Names the hosts at which `links` start.
fn test_advice(links: &[Link<'_>]) -> String {
    let sources: BTreeSet<u32> = links.iter().map(|(from, _)| *from).collect();
    let hosts = if sources.len() == 1 { "host" } else { "hosts" };
    format!("Run the command on the {hosts} of {}.", broker_list(&Vec::from_iter(sources)))
}

fn touches(link: &Link<'_>, id: u32) -> bool {
    let (from, probe) = link;
    *from == id || probe.broker_id == id
}

fn ends(links: &[Link<'_>]) -> Vec<u32> {
    let ends: BTreeSet<u32> = links.iter().flat_map(|(from, probe)| [*from, probe.broker_id]).collect();
    ends.into_iter().collect()
}

/// Reports failed probes between running brokers. A broker that no peer reaches is one finding, and all other failed
/// links together are another.
pub(super) fn cut_links(snapshot: &Snapshot) -> Vec<Finding> {
    let links: Vec<Link<'_>> =
        snapshot.probes().filter(|(_, probe)| snapshot.is_running(probe.broker_id)).collect();
    let mut failed: Vec<Link<'_>> =
        links.iter().copied().filter(|(_, probe)| !probe.error.is_empty()).collect();
    let mut findings = Vec::new();
    // If every link has failed, no broker stands out.
    let suspects = if failed.len() < links.len() { ends(&failed) } else { Vec::new() };
    for id in suspects {
        let inbound: Vec<&PeerProbe> = snapshot.probes_to(id).map(|(_, probe)| probe).collect();
        let [first, _, ..] = inbound.as_slice() else { continue };
        if inbound.iter().any(|probe| probe.error.is_empty()) {
            continue;
        }
        let can_connect = links.iter().any(|(from, probe)| *from == id && probe.error.is_empty());
        let own: Vec<Link<'_>> = failed.extract_if(.., |link| touches(link, id)).collect();
        let finding = match can_connect {
            true => Finding::new(
                FindingId::AddressUnreachable,
                format!("no other broker can connect to broker {id} at {}", first.address),
            ),
            false => {
                Finding::new(FindingId::LinkDown, format!("broker {id} is cut off from the other brokers"))
            }
        };
        let advice = format!(
            "Check --advertise-internal of broker {id}, and its firewall and network. {}",
            test_advice(&own)
        );
        findings.push(
            finding
                .brokers([id])
                .evidence(own.iter().map(failure))
                .impact(format!(
                    "it cannot keep leading partitions or the quorum; {}",
                    impact_of(snapshot, &[id])
                ))
                .remedy(advice, test_command(&own, connect_command)),
        );
    }
    findings.extend(partial_cut(snapshot, &failed));
    findings
}

fn partial_cut(snapshot: &Snapshot, failed: &[Link<'_>]) -> Option<Finding> {
    let (from, _) = failed.first()?;
    let brokers = ends(failed);
    let targets: Vec<u32> = failed.iter().map(|(_, probe)| probe.broker_id).collect();
    let summary = match failed.iter().all(|(other, _)| other == from) {
        true => format!("broker {from} cannot connect to {}", broker_list(&targets)),
        false => format!("the network between {} is cut", broker_list(&brokers)),
    };
    Some(
        Finding::new(FindingId::LinkDown, summary)
            .evidence(failed.iter().map(failure))
            .impact(format!(
                "replicas cannot follow a leader across the cut; {}",
                impact_of(snapshot, &brokers)
            ))
            .brokers(brokers)
            .remedy(
                format!("Check the firewalls, the routes and --advertise-internal. {}", test_advice(failed)),
                test_command(failed, connect_command),
            ),
    )
}

/// Reports advertised client addresses that fail from the doctor's machine although the broker serves clients.
pub(super) fn client_addresses(snapshot: &Snapshot) -> Vec<Finding> {
    let is_serving =
        |broker: &&BrokerStatus| !broker.fenced && !broker.shutting_down && !is_down(snapshot, broker);
    let mut findings = Vec::new();
    for broker in snapshot.registered().iter().filter(is_serving) {
        let id = broker.broker_id;
        let grpc = &broker.grpc_address;
        let kafka = &broker.kafka_address;
        let grpc_error = match snapshot.responders.get(grpc) {
            // The clients of a cluster's only broker keep the address that they were given.
            _ if snapshot.registered().len() == 1 => None,
            Some(responder) => {
                (*responder != id).then(|| format!("broker {responder} responds at this address"))
            }
            None => snapshot.errors.get(grpc).map(ToString::to_string),
        };
        let errors = [
            ("gRPC", grpc, grpc_error),
            ("Kafka", kafka, snapshot.errors.get(kafka).map(ToString::to_string)),
        ];
        for (protocol, address, error) in errors {
            let Some(error) = error else { continue };
            let flag = format!("--advertise-{}", protocol.to_lowercase());
            let summary = format!(
                "broker {id} is running, but its {protocol} address {address} cannot be reached from here"
            );
            findings.push(
                // Only a warning, because clients may be in another network than the doctor.
                Finding::new(FindingId::AddressUnreachable, summary)
                    .severity(Severity::Warning)
                    .brokers([id])
                    .evidence([format!("from here to {address}: {error}")])
                    .impact(format!(
                        "{protocol} clients in this network cannot use the partitions that it leads ({})",
                        broker.leads
                    ))
                    .remedy(
                        format!("Check {flag} of broker {id}, DNS and firewalls."),
                        connect_command(address),
                    ),
            );
        }
    }
    findings
}

/// The round trip from which a link is slow.
pub(crate) fn slow_threshold_us(snapshot: &Snapshot) -> u64 {
    let working = snapshot.probes().filter(|(_, probe)| probe.error.is_empty());
    let fastest = working.map(|(_, probe)| probe.round_trip_us).min().unwrap_or(0);
    let timeouts = snapshot
        .reports()
        .filter_map(|report| report.settings.get("election-timeout-ms")?.parse::<u64>().ok());
    let limit = timeouts
        .min()
        .map_or(u64::MAX, |timeout_ms| timeout_ms.saturating_mul(10 * ELECTION_TIMEOUT_PERCENT));
    SLOW_ROUND_TRIP_US.max(fastest.saturating_mul(SLOW_RATIO).min(limit))
}

/// Reports all slow links as one finding, which names a single broker if all of them end there.
pub(super) fn slow_links(snapshot: &Snapshot) -> Vec<Finding> {
    let links: Vec<Link<'_>> = snapshot.probes().filter(|(_, probe)| probe.error.is_empty()).collect();
    let Some(fastest) = links.iter().map(|(_, probe)| probe.round_trip_us).min() else { return Vec::new() };
    let threshold = slow_threshold_us(snapshot);
    let slow: Vec<Link<'_>> =
        links.iter().copied().filter(|(_, probe)| probe.round_trip_us >= threshold).collect();
    if slow.is_empty() {
        return Vec::new();
    }
    let common: Vec<u32> =
        ends(&slow).into_iter().filter(|id| slow.iter().all(|link| touches(link, *id))).collect();
    let (summary, brokers) = match common.as_slice() {
        [id] => (format!("the network of broker {id} is slow"), common),
        _ => (format!("the network between {} is slow", broker_list(&ends(&slow))), ends(&slow)),
    };
    let round_trip = |(from, probe): &Link<'_>| {
        format!(
            "a round trip from broker {from} to broker {} takes {} ms",
            probe.broker_id,
            probe.round_trip_us / 1000
        )
    };
    let comparison = format!("the fastest link takes {} ms", fastest.div_ceil(1000));
    vec![
        Finding::new(FindingId::LinkSlow, summary)
            .brokers(brokers)
            .evidence(slow.iter().map(round_trip))
            .evidence([comparison])
            .impact("writes with acks=all wait for this round trip, and failover takes longer")
            .remedy(
                format!("Look for a saturated or rerouted link. {} If the distance is intended, see \"Brokers on slow links\" in docs/operate/operations.md.", test_advice(&slow)),
                test_command(&slow, ping_command),
            ),
    ]
}

/// Compares each broker's clock with the median. With an even number of brokers, the doctor's own clock breaks the tie.
pub(super) fn clock_skew(snapshot: &Snapshot) -> Vec<Finding> {
    let clocks: Vec<_> =
        snapshot.brokers.iter().filter_map(|(id, broker)| Some((*id, broker.clock?))).collect();
    let mut offsets: Vec<(i64, i64)> =
        clocks.iter().map(|(_, clock)| (clock.offset_ms, clock.error_ms)).collect();
    offsets.extend(clocks.len().is_multiple_of(2).then_some((0, 0)));
    offsets.sort_unstable();
    let Some((reference, reference_error)) = offsets.get(offsets.len() / 2).copied() else {
        return Vec::new();
    };
    let mut findings = Vec::new();
    for (id, clock) in clocks {
        let skew = clock.offset_ms.saturating_sub(reference);
        let error = clock.error_ms + reference_error;
        if skew.saturating_abs() - error < SKEW_MS_MIN {
            continue;
        }
        let seconds = skew.unsigned_abs().saturating_add(500) / 1000;
        let direction = if skew > 0 { "ahead of" } else { "behind" };
        findings.push(
            Finding::new(FindingId::ClockSkew, format!("the clock of broker {id} is {seconds} s {direction} the others"))
                .brokers([id])
                .evidence([format!("it differs from the median by {skew} ms, measured to within {error} ms")])
                .impact("its event times are off by that much, and time-based retention may be late unless a majority's clocks agree")
                .remedy("Compare that host's time with the others, and restore its time synchronization. With systemd, `timedatectl` shows its state.", "date -u"),
        );
    }
    findings
}
