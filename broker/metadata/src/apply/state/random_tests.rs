//! Property tests: random, possibly nonsensical commands must preserve the invariants.

use super::*;
use crate::{
    Durability,
    apply::reconcile::check_sets,
    testing::{Cluster, map, partition, topic_id},
};
use cairn_base::ids::{BrokerEpoch, LeaderEpoch, PartitionEpoch};
use proptest::prelude::*;

/// The random numbers from which [`command`] builds a command.
type Input = (u8, u32, u128, i32, i32, u8);

/// A command that a confused client, broker or operator might send.
fn any_command() -> impl Strategy<Value = Input> {
    (0u8..12, 1u32..4, 1u128..4, 0i32..40, 0i32..60, any::<u8>())
}

fn command(cluster: &mut Cluster, input: Input) -> Command {
    let (kind, broker, topic, le, pe, bits) = input;
    let bit = |bit: u8| bits & (1 << bit) != 0;
    let epoch = cluster.state.broker(BrokerId(broker)).map_or(BrokerEpoch(0), |record| record.epoch);
    let sent = if bit(7) { epoch } else { BrokerEpoch(epoch.get() / 2) };
    let record = cluster.state.partition(partition(topic, 0)).cloned();
    match kind {
        0 | 1 => {
            let mut registration = cluster.registration(broker);
            registration.clean_epoch = bit(0).then_some(epoch);
            registration.boot_id = Some(format!("boot {}", bit(1)));
            registration.suspect_logs = if bit(2) { vec![LogId(1), LogId(3)] } else { Vec::new() };
            registration.disk_epoch = registration.disk_epoch.filter(|_| bit(3) || bit(4));
            Command::RegisterBroker(registration)
        }
        2..=4 => Command::UnfenceBroker { broker: BrokerId(broker), epoch },
        5 => Command::FenceBroker { broker: BrokerId(broker), epoch: sent },
        6 => Command::CreateTopic {
            topic: topic_id(topic),
            name: format!("topic-{topic}"),
            partitions: 2,
            replication_factor: 1 + u32::from(bits % 3),
            assignment: Vec::new(),
            configs: map(&[
                ("min.insync.replicas", if bit(3) { "2" } else { "1" }),
                ("durability", if bit(4) { "async" } else { "fsync" }),
            ]),
            internal: false,
        },
        7 => Command::AlterTopic {
            topic: topic_id(topic),
            partitions: bit(0).then_some(3),
            assignment: Vec::new(),
            set: map(&[
                ("min.insync.replicas", if bit(1) { "3" } else { "1" }),
                ("durability", if bit(2) { "async" } else { "fsync" }),
            ]),
            reset: Vec::new(),
        },
        8 if bit(0) && bit(1) => Command::DeleteTopic { topic: topic_id(topic) },
        9 => Command::ConfirmDurability {
            partition: partition(topic, 0),
            replica: bit(1).then_some(BrokerId(1)),
            leader_epoch: record.as_ref().map_or(LeaderEpoch(le), |record| record.leader_epoch),
            partition_epoch: record.as_ref().map_or(PartitionEpoch(pe), |record| record.partition_epoch),
            durability: Durability::Fsync,
        },
        _ => {
            let guess = |record: &PartitionRecord| match bit(6) {
                true => (record.leader_epoch, record.partition_epoch),
                false => (LeaderEpoch(le), PartitionEpoch(pe)),
            };
            let (leader_epoch, partition_epoch) =
                record.as_ref().map_or((LeaderEpoch(le), PartitionEpoch(pe)), guess);
            let broker =
                record.and_then(|record| record.leader).filter(|_| bit(5)).unwrap_or(BrokerId(broker));
            let registered =
                |broker: BrokerId| cluster.state.broker(broker).map_or(BrokerEpoch(9), |known| known.epoch);
            Command::ChangePartition {
                partition: partition(topic, 0),
                broker,
                broker_epoch: registered(broker),
                leader_epoch,
                partition_epoch,
                isr: (1..4)
                    .filter(|number| bit(*number))
                    .map(|number| BrokerId(number.into()))
                    .map(|b| (b, registered(b)))
                    .collect(),
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(400))]
    /// Random commands preserve the set and epoch invariants (I6, I10, I18). A rejected command changes nothing, and
    /// the same commands give the same state.
    #[test]
    fn random_commands_keep_the_rules(inputs in prop::collection::vec(any_command(), 1..60)) {
        let mut cluster = Cluster::formed();
        let mut twin = cluster.state.clone();
        for input in inputs {
            let command = command(&mut cluster, input);
            let before = cluster.state.clone();
            let outcome = cluster.apply(command.clone());
            prop_assert_eq!(&outcome, &twin.apply(before.index.next(), &command));
            prop_assert_eq!(&cluster.state, &twin);
            if outcome.is_err() {
                prop_assert_eq!(&cluster.state, &before);
                prop_assert_eq!(twin.index, before.index);
            }
            for (id, topic) in &cluster.state.topics {
                for (index, record) in topic.numbered() {
                    let state = &cluster.state;
                    check_sets(record, &|broker| state.is_live(broker));
                    let Some(old) = before.partition(TopicPartition { topic: *id, partition: index }) else { continue };
                    let step = i32::from(record != old);
                    prop_assert_eq!(record.partition_epoch.get() - old.partition_epoch.get(), step);
                    prop_assert!(record.leader_epoch >= old.leader_epoch);
                    prop_assert!(record.leader == old.leader || record.leader_epoch > old.leader_epoch);
                    prop_assert!(record.loss_events.starts_with(&old.loss_events));
                    if record != old
                        && let Command::ChangePartition { leader_epoch, partition_epoch, .. } = &command
                    {
                        prop_assert_eq!((*leader_epoch, *partition_epoch), (old.leader_epoch, old.partition_epoch));
                    }
                }
            }
        }
    }
}
