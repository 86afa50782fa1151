//! Replica placement. Spreads leadership evenly, puts a partition's replicas in different racks where possible, and
//! spreads a failed broker's leaderships evenly over the others.

use crate::{BrokerSet, ClusterState, Rejection, model::eligibility::Standing};
use cairn_base::ids::{BrokerId, TopicPartition};
use std::collections::BTreeMap;

/// Brokers that can hold new replicas.
pub(crate) struct Places {
    /// Running brokers, ordered so that neighbours are in different racks where possible.
    ring: Vec<Place>,
    /// Other brokers, used only if there are too few running ones. They catch up when they return.
    away: Vec<Place>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Place {
    broker: BrokerId,
    /// A broker without a rack counts as its own rack.
    rack: Option<String>,
}

impl Places {
    /// Returns all brokers that are not being drained.
    pub(crate) fn of(state: &ClusterState) -> Self {
        let staying = state.brokers.iter().filter(|(_, record)| !record.retiring);
        let (running, away): (Vec<_>, Vec<_>) = staying
            .map(|(broker, record)| Place { broker: *broker, rack: record.rack.clone() })
            .partition(|place| state.standing(place.broker) >= Standing::Reluctant);
        Self { ring: alternate(running), away }
    }

    /// Returns the candidates for replicas that must be copied. A broker with a full disk keeps its replicas but gets
    /// no new ones.
    pub(crate) fn for_copies(state: &ClusterState) -> Self {
        let Self { ring, mut away } = Self::of(state);
        let is_able = |place: &Place| state.standing(place.broker) == Standing::Able;
        let (ring, full): (Vec<_>, Vec<_>) = ring.into_iter().partition(is_able);
        away.extend(full);
        Self { ring, away }
    }

    /// Returns the number of candidate brokers.
    pub(crate) fn count(&self) -> usize {
        self.ring.len() + self.away.len()
    }

    /// Chooses replicas, preferred leader first, for the partition with this cluster-wide sequence number. Returns
    /// `None` if there are too few brokers or none is running.
    pub(crate) fn place(&self, replication_factor: usize, sequence: u64) -> Option<BrokerSet> {
        let running = fill(Vec::new(), replication_factor, &self.order(sequence)?);
        let away: Vec<_> = self.away.iter().collect();
        if_enough(&fill(running, replication_factor, &away), replication_factor)
    }

    /// Like `place`, for a partition that already has replicas. Replicas that can stay keep their positions, and each
    /// new one takes the position, and so the leadership preference, of one that leaves. New replicas go only to
    /// running brokers, which can copy at once. When the count shrinks, replicas on running brokers are kept first.
    pub(crate) fn keep_and_fill(
        &self,
        present: &BrokerSet,
        replication_factor: usize,
        sequence: u64,
    ) -> Option<BrokerSet> {
        let find = |broker| self.ring.iter().chain(&self.away).find(|place| place.broker == broker);
        let mut kept: Vec<_> = present.iter().filter_map(find).collect();
        kept.sort_by_key(|place| self.away.contains(place));
        kept.truncate(replication_factor);
        let filled = fill(kept.clone(), replication_factor, &self.order(sequence)?);
        let mut new = filled.iter().skip(kept.len()).copied();
        let stays_or_new = |broker| match find(broker) {
            Some(place) => kept.contains(&place).then_some(place),
            None => new.next(),
        };
        let mut chosen: Vec<&Place> = present.iter().filter_map(stays_or_new).collect();
        chosen.extend(new);
        if_enough(&chosen, replication_factor)
    }

    /// Like `keep_and_fill`, but also places new replicas on brokers that are down if there are too few running ones.
    fn keep_and_wait(
        &self,
        present: &BrokerSet,
        replication_factor: usize,
        sequence: u64,
    ) -> Option<BrokerSet> {
        let running = self.keep_and_fill(present, replication_factor, sequence);
        running.or_else(|| {
            let possible = (1..replication_factor).rev();
            let chosen =
                possible.into_iter().find_map(|fewer| self.keep_and_fill(present, fewer, sequence))?;
            let away = self.away.iter().map(|place| place.broker).filter(|broker| !chosen.contains(*broker));
            let missing = replication_factor - chosen.len();
            let all = chosen.union(&away.take(missing).collect());
            (all.len() == replication_factor).then_some(all)
        })
    }

    /// Returns all running brokers in this partition's order of preference.
    fn order(&self, sequence: u64) -> Option<Vec<&Place>> {
        let brokers = u64::try_from(self.ring.len()).ok()?;
        let first = usize::try_from(sequence.checked_rem(brokers)?).ok()?;
        // Rotate the second replica on each round, so that one leader's partitions fail over to different brokers.
        let others = self.ring.len() - 1;
        let turn = usize::try_from(sequence.checked_div(brokers)?).ok()?.checked_rem(others).unwrap_or(0);
        let followers = self.ring.iter().cycle().skip(first + 1).take(others);
        let followers = followers.cycle().skip(turn).take(others);
        Some(self.ring.get(first).into_iter().chain(followers).collect())
    }
}

impl ClusterState {
    /// Chooses target replicas for [`Command::ReassignPartition`](crate::Command). `among` limits the choice; if empty,
    /// all brokers that are not being drained qualify. A nonzero `factor` sets the count and keeps existing replicas
    /// where possible. A `factor` of 0 keeps the count and places the partition as if it were new.
    ///
    /// # Errors
    /// No such partition or broker, or not enough brokers.
    pub fn choose_replicas(
        &self,
        id: TopicPartition,
        among: &[BrokerId],
        factor: u32,
    ) -> Result<BrokerSet, Rejection> {
        let record = self.partition(id).ok_or(Rejection::UnknownPartition { partition: id })?;
        self.check_brokers(&among.iter().copied().collect())?;
        let mut places = Places::of(self);
        if !among.is_empty() {
            places.ring.retain(|place| among.contains(&place.broker));
            places.away.retain(|place| among.contains(&place.broker));
        }
        let present = record.replicas.filter(|broker| !record.adding.contains(broker));
        // A broker that is down cannot copy, so prefer one that already has the partition.
        places.away.sort_by_key(|place| !present.contains(place.broker));
        let wanted = if factor == 0 { present.len() } else { usize::try_from(factor).unwrap_or(usize::MAX) };
        let chosen = match factor {
            0 => places.place(wanted, record.log.get()),
            _ => places.keep_and_wait(&present, wanted, record.log.get()),
        };
        chosen.ok_or_else(|| self.no_place(&places, u32::try_from(wanted).unwrap_or(u32::MAX)))
    }
}

impl ClusterState {
    /// Whether the partition can be moved off a draining broker.
    pub(crate) fn can_leave(&self, record: &crate::PartitionRecord) -> bool {
        let replicas = record.destination();
        Places::for_copies(self).keep_and_fill(replicas, replicas.len(), record.log.get()).is_some()
    }

    /// Returns the rejection that explains why `wanted` replicas cannot be placed.
    pub(crate) fn no_place(&self, places: &Places, wanted: u32) -> Rejection {
        if places.ring.is_empty() && !places.away.is_empty() {
            return Rejection::NobodyReady;
        }
        let draining = self.brokers.iter().filter(|(_, record)| record.retiring).map(|(broker, _)| *broker);
        Rejection::ReplicationFactor { wanted, brokers: places.count(), draining: draining.collect() }
    }
}

/// Adds brokers from `order` until there are `factor`, preferring unused racks.
fn fill<'a>(mut chosen: Vec<&'a Place>, factor: usize, order: &[&'a Place]) -> Vec<&'a Place> {
    for place in order {
        let is_new_rack = chosen.iter().all(|other| place.rack.is_none() || other.rack != place.rack);
        if chosen.len() < factor && is_new_rack && !chosen.contains(place) {
            chosen.push(place);
        }
    }
    for place in order {
        if chosen.len() < factor && !chosen.contains(place) {
            chosen.push(place);
        }
    }
    chosen
}

fn if_enough(chosen: &[&Place], factor: usize) -> Option<BrokerSet> {
    (factor > 0 && chosen.len() == factor).then(|| chosen.iter().map(|place| place.broker).collect())
}

/// Interleaves the brokers by rack.
fn alternate(places: Vec<Place>) -> Vec<Place> {
    let mut turns: BTreeMap<Option<String>, usize> = BTreeMap::new();
    let mut numbered: Vec<(usize, Place)> = places
        .into_iter()
        .map(|place| {
            let turn = turns.entry(place.rack.clone()).or_default();
            *turn += 1;
            (*turn, place)
        })
        .collect();
    // Within each round, sort by broker id.
    numbered.sort_by_key(|(turn, place)| (place.rack.is_some().then_some(*turn), place.broker));
    numbered.into_iter().map(|(_, place)| place).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn places(running: &[(u32, &str)], away: &[(u32, &str)]) -> Places {
        let place = |(broker, rack): &(u32, &str)| Place {
            broker: BrokerId(*broker),
            rack: (!rack.is_empty()).then(|| (*rack).to_string()),
        };
        Places {
            ring: alternate(running.iter().map(place).collect()),
            away: away.iter().map(place).collect(),
        }
    }

    fn numbers(set: Option<BrokerSet>) -> Vec<u32> {
        set.expect("enough brokers").iter().map(BrokerId::get).collect()
    }

    #[test]
    fn leadership_and_failover_are_spread_evenly() {
        let places = places(&[(1, ""), (2, ""), (5, "")], &[]);
        let all: Vec<Vec<u32>> = (0..6).map(|sequence| numbers(places.place(3, sequence))).collect();
        assert_eq!(all, [[1, 2, 5], [2, 5, 1], [5, 1, 2], [1, 5, 2], [2, 1, 5], [5, 2, 1]]);
        assert_eq!(places.place(4, 0), None);
        assert_eq!(places.place(0, 0), None);
    }

    #[test]
    fn replicas_are_placed_in_different_racks() {
        let racks = [(1, "a"), (2, "a"), (3, "b"), (4, "b"), (5, "c"), (6, "c")];
        let places = places(&racks, &[]);
        for sequence in 0..60 {
            let replicas = numbers(places.place(3, sequence));
            let mut used: Vec<u32> = replicas.iter().map(|broker| broker.div_ceil(2)).collect();
            used.sort_unstable();
            assert_eq!(used, [1, 2, 3], "{replicas:?}");
            let more = numbers(places.place(5, sequence));
            assert_eq!(more.len(), 5, "more replicas than racks");
        }
        let leaders: Vec<u32> = (0..6).map(|sequence| numbers(places.place(1, sequence))[0]).collect();
        assert_eq!(leaders, [1, 3, 5, 2, 4, 6]);
    }

    #[test]
    fn new_replica_takes_position_of_removed_replica() {
        let present = |brokers: &[u32]| brokers.iter().copied().map(BrokerId).collect::<BrokerSet>();
        let places = places(&[(1, ""), (2, ""), (4, "")], &[(5, "")]);
        assert_eq!(numbers(places.keep_and_fill(&present(&[3, 2, 1]), 3, 0)), [4, 2, 1]);
        assert_eq!(numbers(places.keep_and_fill(&present(&[2, 3]), 3, 0)), [2, 1, 4]);
        assert_eq!(numbers(places.keep_and_fill(&present(&[3, 2, 1]), 1, 0)), [2]);
        assert_eq!(numbers(places.keep_and_fill(&present(&[3]), 1, 1)), [2]);
        assert_eq!(places.keep_and_fill(&present(&[1]), 4, 0), None, "a stopped broker cannot copy");
        assert_eq!(numbers(places.keep_and_wait(&present(&[1]), 4, 0)), [1, 2, 4, 5]);
        assert_eq!(places.keep_and_wait(&present(&[1]), 5, 0), None);
        assert_eq!(
            numbers(places.keep_and_wait(&present(&[5, 2, 1]), 2, 0)),
            [2, 1],
            "shrinking keeps the running brokers"
        );
        assert_eq!(numbers(places.keep_and_wait(&present(&[2, 5, 1]), 3, 0)), [2, 5, 1]);
    }

    #[test]
    fn stopped_brokers_are_chosen_last() {
        let places = places(&[(2, ""), (3, "")], &[(1, "")]);
        assert_eq!(numbers(places.place(3, 0)), [2, 3, 1]);
        assert_eq!(numbers(places.place(2, 1)), [3, 2]);
        assert_eq!(self::places(&[], &[(1, "")]).place(1, 0), None, "no broker could lead it");
        assert_eq!(numbers(self::places(&[(1, "")], &[]).place(1, 7)), [1]);
    }
}
