//! Decides which links between brokers to probe after the reports, which cover only each broker's neighbors.
//!
//! A broker that is short of CPU delays or fails its probes, and many probes at once cause that shortage. The plan therefore spreads
//! them over time, repeats only the failed and slow ones, and keeps each link's best result.

use crate::{rules::slow_threshold_us, snapshot::Snapshot};
use cairn_proto::v1::PeerProbe;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

/// How often a failed or slow link is probed.
const ATTEMPTS: u32 = 3;
/// Replaces `ATTEMPTS` once any link has recovered, which shows that the results are unreliable.
const ATTEMPTS_WHEN_BUSY: u32 = 5;
/// The mean time between two first probes in the whole cluster.
const FIRST_SPACING: Duration = Duration::from_millis(1);
const REPEAT_SPACING: Duration = Duration::from_millis(4);

/// The ids of a probe's source and target.
type Link = (u32, u32);

/// Which links to probe, besides those between neighbors.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Coverage {
    /// The links that could explain a symptom. A healthy cluster has none.
    Symptoms,
    /// Every link, in both directions.
    AllPairs,
}

/// One call of `PeerProbes.GetProbes`.
#[derive(Debug, Default)]
pub struct ProbeCall {
    /// The broker to call.
    pub broker: u32,
    /// The brokers that it should probe. Without any, the call only checks that the broker still responds.
    pub peers: Vec<u32>,
    /// The time from the start of the round to the call.
    pub delay: Duration,
}

/// The caller makes the calls of [`Self::next_round`] concurrently and passes the responses to [`Self::record`], until no round is left.
#[derive(Debug)]
pub struct ProbePlan {
    coverage: Coverage,
    attempts: BTreeMap<Link, u32>,
    attempts_max: u32,
    /// The failed and slow links in the current round.
    repeated: BTreeSet<Link>,
    /// The links that were repeated while both ends responded to the caller.
    confirmed: BTreeSet<Link>,
}

impl ProbePlan {
    /// Starts from the probes in the snapshot's reports.
    pub fn new(snapshot: &Snapshot, coverage: Coverage) -> Self {
        Self {
            coverage,
            attempts: probed(snapshot).into_iter().map(|link| (link, 1)).collect(),
            attempts_max: ATTEMPTS,
            repeated: BTreeSet::new(),
            confirmed: BTreeSet::new(),
        }
    }

    /// Returns the next calls. When none is left, it removes the unconfirmed failed and slow probes from the snapshot: one of their
    /// ends has stalled or stopped, which says nothing about the link.
    pub fn next_round(&mut self, snapshot: &mut Snapshot) -> Option<Vec<ProbeCall>> {
        let suspect = suspect(snapshot);
        if !self.repeated.is_subset(&suspect) {
            self.attempts_max = ATTEMPTS_WHEN_BUSY;
        }
        let mut open = &(&wanted(snapshot, self.coverage) - &probed(snapshot)) | &suspect;
        open.retain(|link| self.attempts.get(link).is_none_or(|attempts| *attempts < self.attempts_max));
        if open.is_empty() {
            let unconfirmed = &suspect - &self.confirmed;
            for report in snapshot.brokers.values_mut().filter_map(|broker| broker.report.as_mut()) {
                report.probes.retain(|probe| !unconfirmed.contains(&(report.broker_id, probe.broker_id)));
            }
            return None;
        }
        self.repeated = &open & &suspect;
        let targets = self.repeated.iter().map(|(_, to)| *to).filter(|to| snapshot.has_report(*to));
        let mut peers: BTreeMap<u32, Vec<u32>> = targets.map(|to| (to, Vec::new())).collect();
        for (from, to) in open {
            *self.attempts.entry((from, to)).or_default() += 1;
            peers.entry(from).or_default().push(to);
        }
        let mut calls = Vec::new();
        let mut delay = Duration::ZERO;
        for (broker, peers) in peers {
            let spacing =
                |to: &u32| if suspect.contains(&(broker, *to)) { REPEAT_SPACING } else { FIRST_SPACING };
            let pause: Duration = peers.iter().map(spacing).sum();
            calls.push(ProbeCall { broker, peers, delay });
            delay += pause;
        }
        Some(calls)
    }

    /// Adds the probes of each broker that responded in this round.
    pub fn record(&mut self, snapshot: &mut Snapshot, responses: BTreeMap<u32, Vec<PeerProbe>>) {
        let is_steady = |id: &u32| responses.contains_key(id) || !snapshot.has_report(*id);
        self.confirmed.extend(self.repeated.iter().filter(|(from, to)| is_steady(from) && is_steady(to)));
        let rank = |probe: &PeerProbe| (!probe.error.is_empty(), probe.round_trip_us);
        for (id, probes) in responses {
            let Some(report) = snapshot.brokers.get_mut(&id).and_then(|broker| broker.report.as_mut()) else {
                continue;
            };
            report.probes.extend(probes);
            report.probes.sort_by_key(|probe| (probe.broker_id, rank(probe)));
            report.probes.dedup_by_key(|probe| probe.broker_id);
        }
    }
}

fn probed(snapshot: &Snapshot) -> BTreeSet<Link> {
    snapshot.probes().map(|(from, probe)| (from, probe.broker_id)).collect()
}

/// The failed and slow links to running brokers.
fn suspect(snapshot: &Snapshot) -> BTreeSet<Link> {
    let threshold = slow_threshold_us(snapshot);
    let bad =
        snapshot.probes().filter(|(_, probe)| !probe.error.is_empty() || probe.round_trip_us >= threshold);
    bad.map(|(from, probe)| (from, probe.broker_id)).filter(|(_, to)| snapshot.is_running(*to)).collect()
}

/// The links that `coverage` includes, and whose source can be called.
fn wanted(snapshot: &Snapshot, coverage: Coverage) -> BTreeSet<Link> {
    let reached: BTreeSet<u32> = snapshot
        .probes()
        .filter(|(_, probe)| probe.error.is_empty())
        .map(|(_, probe)| probe.broker_id)
        .collect();
    let mut ends = BTreeSet::new();
    // The brokers whose every link is wanted.
    let mut examined = BTreeSet::new();
    for broker in
        snapshot.registered().iter().filter(|broker| !broker.fenced || snapshot.is_running(broker.broker_id))
    {
        ends.insert(broker.broker_id);
        if coverage == Coverage::AllPairs || broker.fenced || !reached.contains(&broker.broker_id) {
            examined.insert(broker.broker_id);
        }
    }
    let leaderless = snapshot.view.iter().filter(|view| view.controller < 0).flat_map(|view| &view.quorum);
    examined.extend(leaderless.flat_map(|quorum| &quorum.voters).map(|voter| voter.broker_id));
    let mut pairs: Vec<Link> =
        examined.iter().flat_map(|one| ends.iter().map(|other| (*one, *other))).collect();
    for shortage in snapshot.newest_report().into_iter().flat_map(|report| &report.shortages) {
        pairs.extend(shortage.missing.iter().filter_map(|follower| Some((shortage.leader?, *follower))));
    }
    let links = pairs.into_iter().flat_map(|(one, other)| [(one, other), (other, one)]);
    links.filter(|(from, to)| from != to && snapshot.has_report(*from) && ends.contains(to)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{FindingId, Observation, diagnose};
    use cairn_proto::v1;

    const BROKERS: u32 = 30;
    const FAST: Option<u64> = Some(300);

    #[derive(Default)]
    struct Scenario {
        shortages: Vec<v1::ReplicaShortage>,
        /// This broker sends its report, and no later response.
        stalled: Option<u32>,
    }

    impl Scenario {
        /// `network` gives the round trip of each attempt on a link. Returns the number of probes, and the findings on the network.
        fn run(&self, coverage: Coverage, network: impl Fn(Link, u32) -> Option<u64>) -> (u32, Vec<String>) {
            let mut attempts = BTreeMap::<Link, u32>::new();
            let mut probe = |from, to| {
                let attempt = attempts.entry((from, to)).or_default();
                *attempt += 1;
                let result = network((from, to), *attempt);
                let error = result.map_or("timed out", |_| "").into();
                PeerProbe {
                    broker_id: to,
                    address: format!("host{to}:1"),
                    error,
                    round_trip_us: result.unwrap_or(0),
                    ..PeerProbe::default()
                }
            };
            let brokers =
                (0..BROKERS).map(|broker_id| v1::BrokerStatus { broker_id, ..Default::default() }).collect();
            let mut snapshot = Snapshot::default();
            snapshot.offer_view(v1::StatusResponse { brokers, ..Default::default() });
            for id in 0..BROKERS {
                let probes =
                    [1, 2, BROKERS - 2, BROKERS - 1].map(|step| probe(id, (id + step) % BROKERS)).into();
                let shortages = self.shortages.clone();
                let report =
                    Some(v1::BrokerReport { broker_id: id, probes, shortages, ..Default::default() });
                snapshot.brokers.insert(id, Observation { report, ..Default::default() });
            }
            let mut plan = ProbePlan::new(&snapshot, coverage);
            while let Some(mut calls) = plan.next_round(&mut snapshot) {
                calls.retain(|call| Some(call.broker) != self.stalled);
                let respond = |call: &ProbeCall| {
                    (call.broker, call.peers.iter().map(|to| probe(call.broker, *to)).collect())
                };
                plan.record(&mut snapshot, calls.iter().map(respond).collect());
            }
            let ids = [FindingId::LinkDown, FindingId::LinkSlow, FindingId::AddressUnreachable];
            let findings = diagnose(&snapshot).into_iter().filter(|finding| ids.contains(&finding.id));
            (attempts.values().sum(), findings.map(|finding| finding.summary).collect())
        }
    }

    #[test]
    fn healthy_cluster_costs_four_probes_per_broker_or_one_per_link() {
        assert_eq!(Scenario::default().run(Coverage::Symptoms, |_, _| FAST), (120, vec![]));
        assert_eq!(Scenario::default().run(Coverage::AllPairs, |_, _| FAST), (870, vec![]));
    }

    #[test]
    fn cut_between_distant_brokers_is_found_and_only_that_link_is_repeated() {
        let network = |link, _| FAST.filter(|_| link != (20, 5));
        let expected = vec!["broker 20 cannot connect to broker 5".to_owned()];
        assert_eq!(Scenario::default().run(Coverage::AllPairs, network), (872, expected.clone()));
        let shortages =
            vec![v1::ReplicaShortage { leader: Some(5), missing: vec![20], ..Default::default() }];
        assert_eq!(Scenario { shortages, stalled: None }.run(Coverage::Symptoms, network), (124, expected));
    }

    #[test]
    fn busy_brokers_hide_no_fault_and_add_none() {
        let (_, findings) = Scenario::default().run(Coverage::AllPairs, |link, attempt| match link {
            (20, 5) => None,
            (7, 9) => Some(200_000),
            (from, to) if attempt <= (from + to) % 5 => (from < 15).then_some(900_000),
            _ => FAST,
        });
        assert_eq!(
            findings,
            ["broker 20 cannot connect to broker 5", "the network between brokers 7, 9 is slow"]
        );
    }

    #[test]
    fn broker_that_stalls_after_its_report_is_not_a_cut_link() {
        let scenario = Scenario { stalled: Some(3), ..Default::default() };
        let (_, findings) =
            scenario.run(Coverage::AllPairs, |link, _| FAST.filter(|_| link.0 != 3 && link.1 != 3));
        assert!(findings.is_empty(), "{findings:?}");
    }

    #[test]
    fn cut_rack_is_one_finding_although_no_neighbor_reaches_its_brokers() {
        let network = |link: Link, _| FAST.filter(|_| link.0.is_multiple_of(3) == link.1.is_multiple_of(3));
        assert_eq!(Scenario::default().run(Coverage::Symptoms, network).1.len(), 1);
    }
}
