//! Takes demoted brokers out of the ISRs that can spare them. Pure. Runs after every change to a partition, so a standby replica
//! may join again as soon as the ISR loses another member.

use super::context::{PartitionContext, can_serve};
use crate::{BrokerSet, Demotion, PartitionRecord, model::plant::is_planted};
use cairn_base::ids::BrokerId;

/// Slowness alone never leaves a single copy of new records, whatever the minimum ISR allows.
const COPIES_MIN: usize = 2;

/// Recomputes `standby`, and removes its members from the ISR. The leader must already be elected.
pub(super) fn update(record: &mut PartitionRecord, context: &PartitionContext<'_>) {
    // A reassignment completes, and a replica stops being unaligned, only when it joins the ISR.
    let demoted = record.replicas.filter(|broker| {
        context.demotion(broker).is_some()
            && can_serve(record, context, broker)
            && record.leader != Some(broker)
            && !record.adding.contains(broker)
            && !record.unaligned.contains(broker)
    });
    // A broker that an operator has demoted may be healthy, so it takes the place of a slow one.
    let slow = demoted.filter(|broker| context.demotion(broker) == Some(Demotion::Slow));
    let spared = [demoted, slow].into_iter().find(|set| !set.is_empty() && can_spare(record, set, context));
    record.standby = spared.unwrap_or_default();
    if !record.standby.is_empty() {
        record.isr = record.isr.filter(|broker| !record.standby.contains(broker));
    }
}

/// Whether the other ISR members are enough, now and after the current reassignment, and survive the loss of a rack if the
/// replicas do.
fn can_spare(record: &PartitionRecord, demoted: &BrokerSet, context: &PartitionContext<'_>) -> bool {
    let replicas = record.target_replicas();
    let remaining = record.isr.filter(|broker| !demoted.contains(broker) && replicas.contains(broker));
    if is_planted!(context, StandbyBelowMinIsr) {
        return !remaining.is_empty();
    }
    let needed = usize::try_from(context.configured_min_isr).unwrap_or(usize::MAX).max(COPIES_MIN);
    let spans_racks = |brokers: &BrokerSet| {
        let rack = |broker: BrokerId| context.brokers.get(&broker).and_then(|known| known.rack.as_deref());
        let first = brokers.iter().next().and_then(rack);
        brokers.iter().any(|broker| rack(broker) != first)
    };
    remaining.len() >= needed && (spans_racks(&remaining) || !spans_racks(replicas))
}

#[cfg(test)]
mod tests {
    use crate::{
        Command, Demotion, Rejection,
        testing::{Cluster, partition, set},
    };
    use cairn_base::{ids::BrokerId, levels::FeatureLevel};

    fn cluster(racks: [&str; 3], min_isr: &str, replicas: &[u32]) -> Cluster {
        let mut cluster = Cluster::formed();
        for (broker, rack) in (1..).zip(racks) {
            let mut registration = cluster.registration(broker);
            registration.rack = Some(rack.into());
            cluster.start(registration);
        }
        cluster.state.feature_level = FeatureLevel::LATEST;
        cluster.create_on(1, &[("min.insync.replicas", min_isr)], replicas);
        cluster
    }

    fn demote(broker: u32) -> Command {
        Command::SetDemotion { broker: BrokerId(broker), from: None, to: Some(Demotion::Slow) }
    }

    /// The leader, the ISR and the standby replicas.
    fn roles(cluster: &Cluster, topic: u128) -> (u32, Vec<u32>, Vec<u32>) {
        let record = cluster.record(topic, 0);
        let ids = |brokers: &crate::BrokerSet| {
            let mut ids: Vec<u32> = brokers.iter().map(BrokerId::get).collect();
            ids.sort_unstable();
            ids
        };
        (record.leader.expect("a leader").get(), ids(&record.isr), ids(&record.standby))
    }

    fn request_isr(cluster: &mut Cluster, members: &[u32]) {
        let record = cluster.record(1, 0);
        let broker = record.leader.expect("a leader");
        let command = Command::ChangePartition {
            partition: partition(1, 0),
            broker,
            broker_epoch: cluster.epoch(broker.get()),
            leader_epoch: record.leader_epoch,
            partition_epoch: record.partition_epoch,
            isr: members.iter().map(|member| (BrokerId(*member), cluster.epoch(*member))).collect(),
        };
        cluster.apply(command).expect("accepted");
    }

    #[test]
    fn demoted_broker_is_in_the_isr_only_while_it_is_needed() {
        let mut cluster = cluster(["a", "b", "c"], "2", &[1, 2, 3]);
        cluster.apply(demote(1)).expect("accepted");
        assert_eq!(roles(&cluster, 1), (2, vec![2, 3], vec![1]));
        cluster.fence(3);
        assert_eq!(roles(&cluster, 1), (2, vec![2], vec![]));
        assert_eq!(cluster.record(1, 0).elr, set(&[3]), "a standby replica may lack records");
        request_isr(&mut cluster, &[2, 1]);
        assert_eq!(roles(&cluster, 1), (2, vec![1, 2], vec![]));
        cluster.unfence(3);
        request_isr(&mut cluster, &[2, 1, 3]);
        assert_eq!(roles(&cluster, 1), (2, vec![2, 3], vec![1]));
    }

    #[test]
    fn broker_that_an_operator_demoted_replaces_a_slow_one() {
        let mut cluster = cluster(["a", "a", "a"], "2", &[1, 2, 3]);
        let to = Some(Demotion::Operator);
        cluster.apply(Command::SetDemotion { broker: BrokerId(3), from: None, to }).expect("accepted");
        cluster.apply(demote(2)).expect("accepted");
        assert_eq!(roles(&cluster, 1), (1, vec![1, 2], vec![]));
        request_isr(&mut cluster, &[1, 2, 3]);
        assert_eq!(roles(&cluster, 1), (1, vec![1, 3], vec![2]));
    }

    #[test]
    fn demotion_keeps_the_minimum_isr_two_copies_and_two_racks() {
        for (racks, min_isr, replicas) in [
            (["a", "b", "c"], "3", &[1, 2, 3][..]),
            (["a", "a", "a"], "1", &[1, 2]),
            (["a", "b", "b"], "2", &[1, 2, 3]),
        ] {
            let mut cluster = cluster(racks, min_isr, replicas);
            cluster.apply(demote(1)).expect("accepted");
            assert_eq!(roles(&cluster, 1), (2, replicas.to_vec(), vec![]), "{racks:?} {min_isr}");
        }
    }

    #[test]
    fn demotion_applies_to_new_partitions_and_outlasts_a_restart() {
        let mut cluster = cluster(["a", "a", "a"], "2", &[1, 2, 3]);
        cluster.apply(demote(1)).expect("accepted");
        cluster.create_on(2, &[], &[1, 2, 3]);
        assert_eq!(roles(&cluster, 2), (2, vec![2, 3], vec![1]));
        let mut registration = cluster.registration(1);
        registration.level_max = Some(FeatureLevel::LATEST);
        registration.rack = Some("a".into());
        cluster.start(registration);
        assert_eq!(roles(&cluster, 1), (2, vec![2, 3], vec![1]));
        assert!(matches!(cluster.apply(demote(1)), Err(Rejection::Invalid(_))), "it is already demoted");
    }

    #[test]
    fn demotion_needs_level_6() {
        let mut cluster = Cluster::with_brokers(3);
        cluster.state.feature_level = FeatureLevel(5);
        assert!(cluster.apply(demote(1)).is_err());
    }
}
