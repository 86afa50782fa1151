//! Replica placement. Spreads leadership evenly, puts a partition's replicas in different racks where possible, and
//! spreads a failed broker's leaderships evenly over the others.

use crate::{BrokerSet, ClusterState, DiskCondition, Rejection, model::eligibility::Eligibility};
use cairn_base::ids::{BrokerId, TopicPartition};
use std::collections::BTreeMap;

/// Brokers that can hold new replicas.
pub(crate) struct ReplicaPlacer {
    /// Running brokers, ordered so that neighbours are in different racks where possible.
    ring: Vec<Candidate>,
    /// Other brokers, used only if there are too few running ones. They catch up when they return.
    standby: Vec<Candidate>,
    /// The members of `standby` that are demoted but can copy a replica. They get one only if `ring` has too few brokers.
    demoted: Vec<Candidate>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Candidate {
    broker: BrokerId,
    /// A broker without a rack counts as its own rack.
    rack: Option<String>,
}

impl ReplicaPlacer {
    /// Returns all brokers that are not being drained.
    pub(crate) fn of(state: &ClusterState) -> Self {
        let not_draining = state.brokers.iter().filter(|(_, record)| !record.retiring);
        let (running, standby): (Vec<_>, Vec<_>) = not_draining
            .map(|(broker, record)| Candidate { broker: *broker, rack: record.rack.clone() })
            .partition(|candidate| state.eligibility(candidate.broker) >= Eligibility::LastResort);
        Self { ring: interleave_racks(running), standby, demoted: Vec::new() }
    }

    /// Returns the candidates for replicas that must be copied. A broker with a full disk keeps its replicas but gets
    /// no new ones, and a demoted broker is the last choice.
    pub(crate) fn for_reassignment(state: &ClusterState) -> Self {
        let Self { ring, mut standby, .. } = Self::of(state);
        let is_fully_eligible =
            |candidate: &Candidate| state.eligibility(candidate.broker) == Eligibility::Eligible;
        let (ring, last_resorts): (Vec<_>, Vec<_>) = ring.into_iter().partition(is_fully_eligible);
        let demoted = last_resorts.iter().filter(|candidate| state.accepts_copies(candidate.broker));
        let demoted = demoted.cloned().collect();
        standby.extend(last_resorts);
        Self { ring, standby, demoted }
    }

    /// Returns a placer that replaces the replicas on `removed`, and adds replicas only where `has_room` holds.
    pub(crate) fn restricted(&self, removed: &BrokerSet, has_room: impl Fn(BrokerId) -> bool) -> Self {
        let (ring, mut standby): (Vec<_>, Vec<_>) =
            self.ring.iter().cloned().partition(|candidate| has_room(candidate.broker));
        standby.extend(self.standby.iter().filter(|candidate| !removed.contains(candidate.broker)).cloned());
        let demoted = self.demoted.iter().filter(|candidate| has_room(candidate.broker)).cloned().collect();
        Self { ring, standby, demoted }
    }

    /// Returns the number of candidate brokers.
    pub(crate) fn count(&self) -> usize {
        self.ring.len() + self.standby.len()
    }

    /// Chooses replicas, preferred leader first, for the partition with this cluster-wide sequence number. Returns
    /// `None` if there are too few brokers or none is running.
    pub(crate) fn place(&self, replication_factor: usize, sequence: u64) -> Option<BrokerSet> {
        let running = fill(Vec::new(), replication_factor, &self.order(sequence)?);
        let standby: Vec<_> = self.standby.iter().collect();
        to_set_if_enough(&fill(running, replication_factor, &standby), replication_factor)
    }

    /// Like `place`, for a partition that already has replicas. Replicas that can stay keep their positions, and each
    /// new one takes the position, and so the leadership preference, of one that leaves. New replicas go only to
    /// running brokers, which can copy at once. When the count shrinks, replicas on running brokers are kept first.
    pub(crate) fn keep_and_fill(
        &self,
        current: &BrokerSet,
        replication_factor: usize,
        sequence: u64,
    ) -> Option<BrokerSet> {
        let find =
            |broker| self.ring.iter().chain(&self.standby).find(|candidate| candidate.broker == broker);
        let mut kept: Vec<_> = current.iter().filter_map(find).collect();
        kept.sort_by_key(|candidate| self.standby.contains(candidate));
        kept.truncate(replication_factor);
        let demoted: Vec<_> = self.demoted.iter().collect();
        let order = self.order(sequence).or_else(|| (!demoted.is_empty()).then(Vec::new))?;
        let filled = fill(fill(kept.clone(), replication_factor, &order), replication_factor, &demoted);
        let mut new = filled.iter().skip(kept.len()).copied();
        let stays_or_new = |broker| match find(broker) {
            Some(candidate) => kept.contains(&candidate).then_some(candidate),
            None => new.next(),
        };
        let mut chosen: Vec<&Candidate> = current.iter().filter_map(stays_or_new).collect();
        chosen.extend(new);
        to_set_if_enough(&chosen, replication_factor)
    }

    /// Like `keep_and_fill`, but also places new replicas on brokers that are down if there are too few running ones.
    fn keep_and_fill_with_standby(
        &self,
        current: &BrokerSet,
        replication_factor: usize,
        sequence: u64,
    ) -> Option<BrokerSet> {
        let running = self.keep_and_fill(current, replication_factor, sequence);
        running.or_else(|| {
            let possible = (1..replication_factor).rev();
            let chosen =
                possible.into_iter().find_map(|fewer| self.keep_and_fill(current, fewer, sequence))?;
            let standby = self
                .standby
                .iter()
                .map(|candidate| candidate.broker)
                .filter(|broker| !chosen.contains(*broker));
            let missing = replication_factor - chosen.len();
            let all = chosen.union(&standby.take(missing).collect());
            (all.len() == replication_factor).then_some(all)
        })
    }

    /// Returns all running brokers in this partition's order of preference.
    fn order(&self, sequence: u64) -> Option<Vec<&Candidate>> {
        let brokers = u64::try_from(self.ring.len()).ok()?;
        let first = usize::try_from(sequence.checked_rem(brokers)?).ok()?;
        // Rotate the second replica on each round, so that one leader's partitions fail over to different brokers.
        let others = self.ring.len() - 1;
        let round = usize::try_from(sequence.checked_div(brokers)?).ok()?.checked_rem(others).unwrap_or(0);
        let followers = self.ring.iter().cycle().skip(first + 1).take(others);
        let followers = followers.cycle().skip(round).take(others);
        Some(self.ring.get(first).into_iter().chain(followers).collect())
    }
}

impl ClusterState {
    /// Chooses target replicas for [`Command::ReassignPartition`](crate::Command). `allowed` limits the choice; if empty,
    /// all brokers that are not being drained qualify. A nonzero `factor` sets the count and keeps existing replicas
    /// where possible. A `factor` of 0 keeps the count and places the partition as if it were new.
    ///
    /// # Errors
    /// No such partition or broker, or not enough brokers.
    pub fn choose_replicas(
        &self,
        id: TopicPartition,
        allowed: &[BrokerId],
        factor: u32,
    ) -> Result<BrokerSet, Rejection> {
        let record = self.partition(id).ok_or(Rejection::UnknownPartition { partition: id })?;
        self.check_brokers(&allowed.iter().copied().collect())?;
        let mut placer = ReplicaPlacer::of(self);
        if !allowed.is_empty() {
            placer.ring.retain(|candidate| allowed.contains(&candidate.broker));
            placer.standby.retain(|candidate| allowed.contains(&candidate.broker));
        }
        let current = record.replicas.filter(|broker| !record.adding.contains(broker));
        // A broker that is down cannot copy, so prefer one that already has the partition.
        placer.standby.sort_by_key(|candidate| !current.contains(candidate.broker));
        let wanted = if factor == 0 { current.len() } else { usize::try_from(factor).unwrap_or(usize::MAX) };
        let chosen = match factor {
            0 => placer.place(wanted, record.log.get()),
            _ => placer.keep_and_fill_with_standby(&current, wanted, record.log.get()),
        };
        chosen.ok_or_else(|| self.placement_rejection(&placer, u32::try_from(wanted).unwrap_or(u32::MAX)))
    }
}

impl ClusterState {
    /// Whether the controller may copy new replicas to this broker.
    pub(crate) fn accepts_copies(&self, broker: BrokerId) -> bool {
        self.broker(broker).is_some_and(|record| {
            record.is_live() && record.disk == DiskCondition::Healthy && !record.retiring
        })
    }

    /// Whether the partition can be moved off a draining broker.
    pub(crate) fn has_drain_target(&self, record: &crate::PartitionRecord) -> bool {
        let replicas = record.target_replicas();
        ReplicaPlacer::for_reassignment(self)
            .keep_and_fill(replicas, replicas.len(), record.log.get())
            .is_some()
    }

    /// Returns the rejection that explains why `wanted` replicas cannot be placed.
    pub(crate) fn placement_rejection(&self, placer: &ReplicaPlacer, wanted: u32) -> Rejection {
        if placer.ring.is_empty() && !placer.standby.is_empty() {
            return Rejection::NobodyReady;
        }
        let draining = self.brokers.iter().filter(|(_, record)| record.retiring).map(|(broker, _)| *broker);
        Rejection::ReplicationFactor { wanted, brokers: placer.count(), draining: draining.collect() }
    }
}

/// Adds brokers from `order` until there are `factor`, preferring unused racks.
fn fill<'a>(mut chosen: Vec<&'a Candidate>, factor: usize, order: &[&'a Candidate]) -> Vec<&'a Candidate> {
    for candidate in order {
        let is_new_rack = chosen.iter().all(|other| candidate.rack.is_none() || other.rack != candidate.rack);
        if chosen.len() < factor && is_new_rack && !chosen.contains(candidate) {
            chosen.push(candidate);
        }
    }
    for candidate in order {
        if chosen.len() < factor && !chosen.contains(candidate) {
            chosen.push(candidate);
        }
    }
    chosen
}

fn to_set_if_enough(chosen: &[&Candidate], factor: usize) -> Option<BrokerSet> {
    (factor > 0 && chosen.len() == factor).then(|| chosen.iter().map(|candidate| candidate.broker).collect())
}

/// Interleaves the brokers by rack.
fn interleave_racks(candidates: Vec<Candidate>) -> Vec<Candidate> {
    let mut rounds: BTreeMap<Option<String>, usize> = BTreeMap::new();
    let mut numbered: Vec<(usize, Candidate)> = candidates
        .into_iter()
        .map(|candidate| {
            let round = rounds.entry(candidate.rack.clone()).or_default();
            *round += 1;
            (*round, candidate)
        })
        .collect();
    // Within each round, sort by broker id.
    numbered.sort_by_key(|(round, candidate)| (candidate.rack.is_some().then_some(*round), candidate.broker));
    numbered.into_iter().map(|(_, candidate)| candidate).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn placer(running: &[(u32, &str)], standby: &[(u32, &str)]) -> ReplicaPlacer {
        let candidate = |(broker, rack): &(u32, &str)| Candidate {
            broker: BrokerId(*broker),
            rack: (!rack.is_empty()).then(|| (*rack).to_string()),
        };
        ReplicaPlacer {
            ring: interleave_racks(running.iter().map(candidate).collect()),
            standby: standby.iter().map(candidate).collect(),
            demoted: Vec::new(),
        }
    }

    fn numbers(set: Option<BrokerSet>) -> Vec<u32> {
        set.expect("enough brokers").iter().map(BrokerId::get).collect()
    }

    #[test]
    fn leadership_and_failover_are_spread_evenly() {
        let placer = placer(&[(1, ""), (2, ""), (5, "")], &[]);
        let all: Vec<Vec<u32>> = (0..6).map(|sequence| numbers(placer.place(3, sequence))).collect();
        assert_eq!(all, [[1, 2, 5], [2, 5, 1], [5, 1, 2], [1, 5, 2], [2, 1, 5], [5, 2, 1]]);
        assert_eq!(placer.place(4, 0), None);
        assert_eq!(placer.place(0, 0), None);
    }

    #[test]
    fn replicas_are_placed_in_different_racks() {
        let racks = [(1, "a"), (2, "a"), (3, "b"), (4, "b"), (5, "c"), (6, "c")];
        let placer = placer(&racks, &[]);
        for sequence in 0..60 {
            let replicas = numbers(placer.place(3, sequence));
            let mut used: Vec<u32> = replicas.iter().map(|broker| broker.div_ceil(2)).collect();
            used.sort_unstable();
            assert_eq!(used, [1, 2, 3], "{replicas:?}");
            let more = numbers(placer.place(5, sequence));
            assert_eq!(more.len(), 5, "more replicas than racks");
        }
        let leaders: Vec<u32> = (0..6).map(|sequence| numbers(placer.place(1, sequence))[0]).collect();
        assert_eq!(leaders, [1, 3, 5, 2, 4, 6]);
    }

    #[test]
    fn new_replica_takes_position_of_removed_replica() {
        let current = |brokers: &[u32]| brokers.iter().copied().map(BrokerId).collect::<BrokerSet>();
        let placer = placer(&[(1, ""), (2, ""), (4, "")], &[(5, "")]);
        assert_eq!(numbers(placer.keep_and_fill(&current(&[3, 2, 1]), 3, 0)), [4, 2, 1]);
        assert_eq!(numbers(placer.keep_and_fill(&current(&[2, 3]), 3, 0)), [2, 1, 4]);
        assert_eq!(numbers(placer.keep_and_fill(&current(&[3, 2, 1]), 1, 0)), [2]);
        assert_eq!(numbers(placer.keep_and_fill(&current(&[3]), 1, 1)), [2]);
        assert_eq!(placer.keep_and_fill(&current(&[1]), 4, 0), None, "a stopped broker cannot copy");
        assert_eq!(numbers(placer.keep_and_fill_with_standby(&current(&[1]), 4, 0)), [1, 2, 4, 5]);
        assert_eq!(placer.keep_and_fill_with_standby(&current(&[1]), 5, 0), None);
        assert_eq!(
            numbers(placer.keep_and_fill_with_standby(&current(&[5, 2, 1]), 2, 0)),
            [2, 1],
            "shrinking keeps the running brokers"
        );
        assert_eq!(numbers(placer.keep_and_fill_with_standby(&current(&[2, 5, 1]), 3, 0)), [2, 5, 1]);
    }

    #[test]
    fn stopped_brokers_are_chosen_last() {
        let placer = placer(&[(2, ""), (3, "")], &[(1, "")]);
        assert_eq!(numbers(placer.place(3, 0)), [2, 3, 1]);
        assert_eq!(numbers(placer.place(2, 1)), [3, 2]);
        assert_eq!(self::placer(&[], &[(1, "")]).place(1, 0), None, "no broker could lead it");
        assert_eq!(numbers(self::placer(&[(1, "")], &[]).place(1, 7)), [1]);
    }
}
