//! Keeps each log's start when tiering is turned off (R7: no election moves a log's start).
//!
//! While a partition is tiered, its start is in the pointer, and each replica may have freed different segments. Without
//! the pointer, the start is the leader's first local offset, and a replica that starts later is incomplete. The metadata
//! does not know the local starts. So the command that drops the pointer also makes every other replica *unaligned*, and
//! removes it from the ISR and the ELR. An unaligned follower rejoins once it has every record of the leader's log.

use super::reconcile::has_min_isr;
use crate::{BrokerSet, ClusterState, PartitionRecord, TierKind, Topic, model::plant::is_planted};
use cairn_base::{
    ids::{BrokerId, Offset, PartitionIndex, TopicId, TopicPartition},
    levels::Feature,
};
use std::sync::Arc;

impl ClusterState {
    /// Leaves one electable replica in each partition of `topic` whose replicas may have freed segments. Call it before
    /// the pointers are dropped, and with the partitions in a new leader epoch.
    pub(super) fn keep_log_starts(&self, topic: &mut Topic) {
        let was_tiered =
            self.topic(topic.id).and_then(|before| self.tier_kind(before)) == Some(TierKind::Tier);
        if !was_tiered
            || !self.feature_level.allows(Feature::TieringOffKeepsStart)
            || is_planted!(self, StartsNotCompared)
        {
            return;
        }
        for (index, record) in (0..).zip(topic.partitions.iter_mut()) {
            let pointer =
                self.tiering.pointer(TopicPartition { topic: topic.id, partition: PartitionIndex(index) });
            // A quorum recovery may have lost the pointer.
            if self.tiering.is_recovered || pointer.is_some_and(|pointer| pointer.end > Offset::ZERO) {
                unalign_followers(Arc::make_mut(record));
            }
        }
    }

    /// Returns the replicas that must compare their log start with the leader's before they count as replicas.
    pub fn unaligned_replicas(&self, partition: TopicPartition) -> Option<&BrokerSet> {
        self.partition(partition).map(|record| &record.unaligned)
    }

    /// Whether `broker`, whose log starts after the leader's, may discard it now and replicate it again. While the ISR is
    /// below its minimum, the followers take turns, so that the leader never has the only copy of the newest records
    /// when two followers had them.
    pub fn may_realign(&self, partition: TopicPartition, broker: BrokerId) -> bool {
        let Some(record) = self.partition(partition) else { return false };
        let next = self.replicas_to_align(partition).find(|replica| self.is_live(*replica));
        has_min_isr(record) || next == Some(broker)
    }

    /// Whether a topic's objects must stay although tiering is off, because they may have the only other copy of
    /// records that the leader has.
    pub fn awaits_alignment(&self, topic: TopicId) -> bool {
        let mut partitions = self.topic(topic).into_iter().flat_map(|topic| topic.numbered());
        partitions.any(|(partition, _)| {
            self.replicas_to_align(TopicPartition { topic, partition }).next().is_some()
        })
    }

    fn replicas_to_align(&self, partition: TopicPartition) -> impl Iterator<Item = BrokerId> {
        let isr = self.partition(partition).map(|record| &record.isr);
        let unaligned = self.unaligned_replicas(partition).into_iter().flat_map(BrokerSet::iter);
        unaligned.filter(move |replica| isr.is_some_and(|isr| !isr.contains(*replica)))
    }
}

fn unalign_followers(record: &mut PartitionRecord) {
    let complete = record.isr.union(&record.elr);
    // Without a leader, the last one defines the start if it can return.
    let last_leader = record.last_known_leader.filter(|broker| complete.contains(*broker));
    let kept = record.leader.or(last_leader).or_else(|| complete.iter().next());
    let is_kept = |broker| Some(broker) == kept;
    record.unaligned = record.replicas.filter(|broker| !is_kept(broker));
    record.isr = record.isr.filter(is_kept);
    record.elr = record.elr.filter(is_kept);
    record.standby = BrokerSet::default();
    if !has_min_isr(record) {
        // They still have the newest records, so an election must consider them if the leader loses its log.
        record.last_elr = record.last_elr.union(&complete.filter(|broker| !is_kept(broker)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        Command,
        apply::tiering::tests::{OFF, ON, alter, assert_survives_snapshot, commit, tiered},
        testing::{Cluster, partition, set, topic_id},
    };
    use cairn_base::levels::FeatureLevel;

    fn uploaded() -> Cluster {
        let mut cluster = tiered();
        cluster.apply(alter(&[("min.insync.replicas", "2")])).unwrap();
        cluster.apply(commit(&cluster, 1, 0..10)).unwrap();
        cluster
    }

    fn change_isr(cluster: &mut Cluster, isr: &[u32]) {
        let PartitionRecord { leader_epoch, partition_epoch, .. } = *cluster.record(1, 0);
        let command = Command::ChangePartition {
            partition: partition(1, 0),
            broker: BrokerId(1),
            broker_epoch: cluster.epoch(1),
            leader_epoch,
            partition_epoch,
            isr: isr.iter().map(|broker| (BrokerId(*broker), cluster.epoch(*broker))).collect(),
        };
        cluster.apply(command).unwrap();
    }

    #[test]
    fn partition_waits_for_a_leader_that_fails_after_the_change() {
        let mut cluster = uploaded();
        cluster.apply(alter(OFF)).unwrap();
        assert_survives_snapshot(&cluster.state);
        cluster.fence(1);
        assert_eq!((cluster.record(1, 0).leader, &cluster.record(1, 0).last_elr), (None, &set(&[2, 3])));
        cluster.unfence(1);
        assert_eq!(cluster.record(1, 0).leader, Some(BrokerId(1)));
        assert!(cluster.record(1, 0).loss_events.is_empty());
    }

    #[test]
    fn only_the_last_leader_stays_eligible_in_a_leaderless_partition() {
        let mut cluster = uploaded();
        [3, 2, 1].into_iter().for_each(|broker| cluster.fence(broker));
        assert!(cluster.record(1, 0).elr.contains(BrokerId(2)));
        cluster.apply(alter(OFF)).unwrap();
        cluster.unfence(2);
        assert_eq!(cluster.record(1, 0).leader, None);
        cluster.unfence(1);
        assert_eq!(cluster.record(1, 0).leader, Some(BrokerId(1)));
    }

    #[test]
    fn offline_replica_stays_unaligned_and_holds_the_cleanup_until_it_rejoins() {
        let mut cluster = uploaded();
        cluster.fence(3);
        cluster.apply(alter(OFF)).unwrap();
        change_isr(&mut cluster, &[1, 2]);
        cluster.apply(alter(&[ON])).unwrap();
        assert_eq!(cluster.state.unaligned_replicas(partition(1, 0)), Some(&set(&[3])));
        assert!(cluster.state.awaits_alignment(topic_id(1)));
        cluster.unfence(3);
        change_isr(&mut cluster, &[1, 2, 3]);
        assert!(!cluster.state.awaits_alignment(topic_id(1)));
    }

    #[test]
    fn demoted_replica_joins_the_isr_once_to_become_aligned() {
        let mut cluster = uploaded();
        let to = Some(crate::Demotion::Operator);
        cluster.apply(Command::SetDemotion { broker: BrokerId(2), from: None, to }).unwrap();
        cluster.apply(alter(OFF)).unwrap();
        assert!(cluster.record(1, 0).standby.is_empty(), "broker 3 waits for its turn after broker 2");
        change_isr(&mut cluster, &[1, 3]);
        assert!(cluster.record(1, 0).standby.is_empty(), "the cleanup waits for broker 2");
        change_isr(&mut cluster, &[1, 2, 3]);
        assert_eq!(cluster.record(1, 0).standby, set(&[2]));
        assert!(!cluster.state.awaits_alignment(topic_id(1)));
    }

    #[test]
    fn followers_discard_their_logs_in_turn() {
        let mut cluster = uploaded();
        cluster.apply(alter(OFF)).unwrap();
        let allowed = |cluster: &Cluster| {
            [2, 3].map(|broker| cluster.state.may_realign(partition(1, 0), BrokerId(broker)))
        };
        assert_eq!(allowed(&cluster), [true, false]);
        cluster.fence(2);
        assert_eq!(allowed(&cluster), [false, true]);
    }

    #[test]
    fn isr_is_unchanged_without_uploads_and_at_level_3() {
        let mut level_three = uploaded();
        level_three.state.feature_level = FeatureLevel(3);
        for mut cluster in [tiered(), level_three] {
            cluster.apply(alter(OFF)).unwrap();
            assert_eq!((cluster.record(1, 0).isr.len(), cluster.record(1, 0).unaligned.len()), (3, 0));
        }
    }
}
