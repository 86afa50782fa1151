//! Keeps leadership on brokers that their followers can connect to. Pure.
//!
//! Heartbeats and ISR membership need only outgoing connections, but a leader needs incoming ones. Every broker opens a
//! replication stream to every live broker, and each heartbeat lists the streams that its sender lacks.
//!
//! An unreachable broker is not fenced, because it may be the only complete replica. Only the controller's memory holds the
//! reports, so an election can still choose such a broker, and the next check corrects that.

use crate::{
    BrokerSet, ClusterState, Command, Liveness, PartitionRecord, SessionStatus,
    model::{eligibility::Eligibility, plant::is_planted},
};
use cairn_base::{
    clock::Monotonic,
    ids::{BrokerEpoch, BrokerId, TopicPartition},
};
use cairn_pacing::Backoff;
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, time::Duration};

/// A link that was down must work for this long before a preferred leader election relies on it. Each relapse doubles the
/// probation, so that a broker whose incoming connections fail intermittently does not keep regaining leadership.
const PROBATION_MIN: Duration = Duration::from_secs(10);
const PROBATION_MAX: Duration = Duration::from_secs(640);
/// Earlier outages no longer count after a link has worked for this long.
const RELAPSE_WINDOW: Duration = Duration::from_secs(3600);

/// The live peers that have no working replication stream to a broker. Builds below level 3 report none.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct InboundLinks {
    /// Peers whose stream is absent or overdue. The broker gains no leadership that depends on them.
    pub unproven: BrokerSet,
    /// The unproven peers whose stream has timed out. The broker loses the leaderships that depend on them.
    pub down: BrokerSet,
}

/// The links of every broker, as reported in this term.
#[derive(Clone, Debug, Default)]
pub(crate) struct Reachability(BTreeMap<BrokerId, Reported>);

#[derive(Clone, Debug)]
struct Reported {
    epoch: BrokerEpoch,
    links: InboundLinks,
    /// The latest outage of each peer's link.
    outages: BTreeMap<BrokerId, Outage>,
}

#[derive(Clone, Copy, Debug)]
struct Outage {
    /// When the link was last reported as down.
    down_at: Monotonic,
    /// How often it has recently gone down again after it had passed its probation.
    relapses: u32,
}

impl Outage {
    fn has_passed_probation(&self, now: Monotonic) -> bool {
        now.since(self.down_at) >= Backoff::new(PROBATION_MIN, PROBATION_MAX).delay(self.relapses)
    }
}

impl Reachability {
    /// Records a report, and returns whether it differs from the previous one.
    pub(crate) fn record(
        &mut self,
        broker: BrokerId,
        epoch: BrokerEpoch,
        links: InboundLinks,
        now: Monotonic,
    ) -> bool {
        let previous = self.0.remove(&broker).filter(|known| known.epoch == epoch);
        let (before, mut outages) = previous.map(|known| (known.links, known.outages)).unwrap_or_default();
        for peer in links.down.iter() {
            let recent = outages.get(&peer).filter(|outage| now.since(outage.down_at) < RELAPSE_WINDOW);
            let relapses = recent.map_or(0, |outage| {
                outage.relapses + u32::from(!before.down.contains(peer) && outage.has_passed_probation(now))
            });
            outages.insert(peer, Outage { down_at: now, relapses });
        }
        let has_changed = before != links;
        self.0.insert(broker, Reported { epoch, links, outages });
        has_changed
    }

    /// Drops the reports of ended incarnations, and the outages that a peer's own failure explains.
    pub(crate) fn prune(&mut self, state: &ClusterState) {
        self.0.retain(|broker, known| !state.has_ended(*broker, known.epoch));
        for known in self.0.values_mut() {
            known.outages.retain(|peer, _| state.is_live(*peer));
        }
    }

    /// Whether a live broker has a link that is down.
    pub(crate) fn has_outage(&self, state: &ClusterState) -> bool {
        self.0.iter().any(|(broker, known)| state.is_live(*broker) && !known.links.down.is_empty())
    }

    /// Whether every other ISR member reaches `broker`, and has done so throughout the probation. An optional leader move
    /// requires this.
    pub(crate) fn is_reliable(&self, broker: BrokerId, record: &PartitionRecord, now: Monotonic) -> bool {
        let Some(known) = self.0.get(&broker) else { return true };
        record.isr.iter().all(|peer| {
            !known.links.unproven.contains(peer)
                && known.outages.get(&peer).is_none_or(|outage| outage.has_passed_probation(now))
        })
    }

    fn links(&self, broker: BrokerId) -> Option<&InboundLinks> {
        self.0.get(&broker).map(|known| &known.links)
    }
}

/// Replaces a leader that too few followers reach, if enough of them reach another complete replica. Enough followers are
/// those that the minimum ISR needs, and at least one.
pub(super) fn plan_handover(
    state: &ClusterState,
    liveness: &Liveness,
    partition: TopicPartition,
    record: &PartitionRecord,
    now: Monotonic,
) -> Option<Command> {
    let leader = record.leader.filter(|_| !is_planted!(state, UnreachableLeaderKept))?;
    let down = &liveness.reachability.links(leader).filter(|links| !links.down.is_empty())?.down;
    let needed = usize::try_from(record.min_isr).ok()?.max(2);
    let serving = record.replicas.filter(|broker| {
        state.eligibility(broker) >= Eligibility::LastResort && !record.unfit.contains(broker)
    });
    if serving.iter().filter(|broker| !down.contains(*broker)).count() >= needed {
        return None;
    }
    let alive = serving.filter(|broker| {
        state
            .broker(broker)
            .is_some_and(|known| liveness.status(broker, known.epoch, now) == SessionStatus::Alive)
    });
    let reached_by = |broker: BrokerId| {
        let links = liveness.reachability.links(broker);
        alive.iter().filter(|peer| links.is_none_or(|links| !links.unproven.contains(*peer))).count()
    };
    let can_lead = |broker: &BrokerId| alive.contains(*broker) && reached_by(*broker) >= needed;
    // `max_by_key` returns the last of equal elements, so iterate in reverse.
    let others = serving.as_slice().iter().rev().copied().filter(|broker| *broker != leader);
    let PartitionRecord { leader_epoch, partition_epoch, .. } = *record;
    if record.isr.len() > 1 {
        let in_sync = others.filter(|broker| record.isr.contains(*broker));
        let to = in_sync
            .filter(can_lead)
            .max_by_key(|broker| (state.eligibility(*broker), reached_by(*broker)))?;
        return Some(Command::MoveLeader { partition, partition_epoch, to: Some(to) });
    }
    // Only a resignation elects from the ELR. It cannot name the successor, so check the one that the election will choose.
    let complete = others.filter(|broker| record.elr.contains(*broker));
    complete
        .max_by_key(|broker| (!record.restarted.contains(*broker), state.eligibility(*broker)))
        .filter(can_lead)?;
    let broker_epoch = state.broker(leader)?.epoch;
    Some(Command::ResignLeadership { partition, broker: leader, broker_epoch, leader_epoch, partition_epoch })
}
