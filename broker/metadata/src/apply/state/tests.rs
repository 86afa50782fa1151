//! Tests of individual commands, with one broker and with several.

use super::*;
use crate::{
    Durability, LossCause, RecoveryState, Registration,
    testing::{Cluster, map, partition, set, topic_id, uuid},
};
use cairn_base::ids::{BrokerEpoch, LeaderEpoch, PartitionEpoch};
use std::collections::BTreeMap;

#[test]
fn commands_are_rejected_until_cluster_is_formed() {
    let mut state = ClusterState::new();
    let rejected = state.apply(MetadataIndex(1), &Command::AllocateProducerIds { count: 1 });
    assert_eq!(rejected, Err(Rejection::NotFormed));
    assert_eq!(state, ClusterState::new());
    let mut cluster = Cluster::formed();
    let again = cluster.apply(Command::FormCluster { cluster: ClusterId(uuid(8)) });
    assert_eq!(again, Err(Rejection::AlreadyFormed));
    assert_eq!(cluster.state.index, MetadataIndex(1));
}

#[test]
fn restart_raises_broker_epoch_and_leader_epoch() {
    let mut cluster = Cluster::with_brokers(1);
    cluster.create(1, &[], 1).expect("valid");
    let first = cluster.record(1, 0).clone();
    assert_eq!((first.leader, first.isr.clone()), (Some(BrokerId(1)), set(&[1])));
    let registration = cluster.registration(1);
    let epoch = cluster.state.index.next().get();
    let outcome = cluster.apply(Command::RegisterBroker(registration.clone()));
    assert_eq!(outcome, Ok(Outcome::Registered { epoch: BrokerEpoch(epoch) }));
    let fenced = cluster.record(1, 0).clone();
    assert_eq!((fenced.leader, fenced.isr.clone(), fenced.elr.clone()), (None, set(&[]), set(&[1])));
    assert_eq!(fenced.leader_epoch, first.leader_epoch.next());
    assert_eq!(fenced.last_known_leader, Some(BrokerId(1)));
    // The same incarnation again is a retry and changes nothing.
    let before = cluster.state.clone();
    assert_eq!(
        cluster.apply(Command::RegisterBroker(registration)),
        Ok(Outcome::Registered { epoch: BrokerEpoch(epoch) })
    );
    assert_eq!(cluster.state.brokers, before.brokers);
    let stale = Command::UnfenceBroker { broker: BrokerId(1), epoch: BrokerEpoch(epoch - 1) };
    assert!(matches!(cluster.apply(stale), Err(Rejection::StaleBrokerEpoch { .. })));
    let broker = BrokerId(1);
    let epoch = BrokerEpoch(epoch);
    cluster.apply(Command::UnfenceBroker { broker, epoch }).expect("registered");
    let leading = cluster.record(1, 0);
    assert_eq!(
        (leading.leader, leading.isr.clone(), leading.elr.clone()),
        (Some(broker), set(&[1]), set(&[]))
    );
    assert!(leading.leader_epoch > fenced.leader_epoch && leading.partition_epoch > fenced.partition_epoch);
    assert_eq!(leading.loss_events, []);
}

#[test]
fn exit_before_unfencing_is_not_a_lost_directory() {
    let mut cluster = Cluster::with_brokers(1);
    cluster.create(1, &[], 1).expect("valid");
    let known = cluster.epoch(1);
    let mut register = |on_disk| {
        let next = Registration { disk_epoch: Some(on_disk), ..cluster.registration(1) };
        cluster.apply(Command::RegisterBroker(next)).expect("a new incarnation");
        cluster.epoch(1)
    };
    // The first incarnation's epoch reaches the disk; the second exits before writing its own.
    let written = register(known);
    register(written);
    register(written);
    assert_eq!(cluster.record(1, 0).recovery_state, RecoveryState::Recovered);
    assert_eq!(cluster.record(1, 0).elr, set(&[1]));
}

#[test]
fn delayed_registration_does_not_replace_current_one() {
    let mut cluster = Cluster::with_brokers(1);
    let epoch = cluster.epoch(1);
    let following = |registration, epoch| Registration { follows: Some(epoch), ..registration };
    // Both follow the same incarnation. The earlier registration was delayed until its process had exited and the next
    // had registered.
    let late = following(cluster.registration(1), epoch);
    let current = following(cluster.registration(1), epoch);
    cluster.apply(Command::RegisterBroker(current.clone())).expect("a new incarnation");
    let before = cluster.state.brokers.clone();
    let epoch = cluster.epoch(1);
    let rejected = cluster.apply(Command::RegisterBroker(late.clone()));
    assert_eq!(rejected, Err(Rejection::RegisteredMeanwhile { broker: BrokerId(1), epoch }));
    assert_eq!(
        cluster.apply(Command::RegisterBroker(current)),
        Ok(Outcome::Registered { epoch }),
        "a retry succeeds"
    );
    assert_eq!(cluster.state.brokers, before);
    let again = cluster.apply(Command::RegisterBroker(following(late, epoch)));
    assert!(matches!(again, Ok(Outcome::Registered { .. })), "a process that retries is alive: {again:?}");
}

/// Each case is (durability, clean, same boot, genuine disk, expected loss cause) for a restart of the only broker.
#[test]
fn sole_replica_is_reelected_and_possible_loss_is_recorded() {
    let cases = [
        ("fsync", false, false, true, None),
        ("fsync", false, false, false, Some(LossCause::LostDirectory)),
        ("async", true, false, true, None),
        ("async", false, true, true, None),
        ("async", false, false, true, Some(LossCause::UncleanShutdown)),
    ];
    for (durability, clean, same_boot, genuine, cause) in cases {
        let mut cluster = Cluster::with_brokers(1);
        cluster.create(1, &[("durability", durability)], 1).expect("valid");
        let mut registration = cluster.registration(1);
        registration.clean_epoch = clean.then(|| cluster.epoch(1));
        if !same_boot {
            registration.boot_id = Some("another boot".into());
        }
        if !genuine {
            registration.disk_epoch = None;
        }
        cluster.start(registration);
        let record = cluster.record(1, 0);
        assert_eq!(record.leader, Some(BrokerId(1)), "{durability} {clean} {same_boot} {genuine}");
        assert_eq!(record.recovery_state, RecoveryState::Recovered);
        assert_eq!(record.loss_events.iter().map(|event| event.cause).next(), cause);
        if let Some(event) = record.loss_events.first() {
            assert_eq!(event.leader_epoch, record.leader_epoch);
        }
        // The loss event is permanent, and the next clean startup adds none.
        let events = record.loss_events.clone();
        let mut registration = cluster.registration(1);
        registration.clean_epoch = Some(cluster.epoch(1));
        cluster.start(registration);
        assert_eq!(cluster.record(1, 0).loss_events, events);
    }
}

#[test]
fn suspect_log_causes_loss_event_only_for_its_partition() {
    let mut cluster = Cluster::with_brokers(1);
    cluster.create(1, &[], 1).expect("valid");
    let mut registration = cluster.registration(1);
    registration.suspect_logs = vec![cluster.record(1, 1).log];
    cluster.start(registration);
    assert_eq!(cluster.record(1, 0).loss_events, []);
    assert_eq!(
        cluster.record(1, 1).loss_events.first().map(|event| event.cause),
        Some(LossCause::DamagedLog)
    );
    let mut registration = cluster.registration(1);
    registration.suspect_logs = vec![cluster.record(1, 1).log];
    cluster.start(registration);
    assert_eq!(cluster.record(1, 1).loss_events.len(), 1, "the same damage is no second loss");
    assert_eq!(cluster.record(1, 1).leader, Some(BrokerId(1)));
}

#[test]
fn replicas_leaving_isr_below_minimum_stay_eligible() {
    let mut cluster = Cluster::with_brokers(3);
    cluster.create(1, &[("min.insync.replicas", "2")], 3).expect("valid");
    let leader = cluster.record(1, 0).leader.expect("led");
    let replicas = cluster.record(1, 0).replicas.clone();
    let order: Vec<u32> = replicas.iter().map(BrokerId::get).collect();
    for (fenced_count, broker) in order.iter().enumerate() {
        let epoch = cluster.epoch(*broker);
        cluster.apply(Command::FenceBroker { broker: BrokerId(*broker), epoch }).expect("registered");
        let record = cluster.record(1, 0);
        let isr = record.isr.clone();
        let elr = record.elr.clone();
        match fenced_count {
            0 => {
                assert_eq!((isr, elr, record.leader), (set(&order[1..]), set(&[]), Some(BrokerId(order[1]))))
            }
            1 => assert_eq!(
                (isr, elr, record.leader),
                (set(&order[2..]), set(&[order[1]]), Some(BrokerId(order[2])))
            ),
            _ => assert_eq!((isr, elr, record.leader), (set(&[]), set(&order[1..]), None)),
        }
    }
    assert_eq!(leader, BrokerId(order[0]));
    // The first broker to be fenced is not complete, so it is not elected.
    let epoch = cluster.epoch(order[0]);
    cluster.apply(Command::UnfenceBroker { broker: BrokerId(order[0]), epoch }).expect("registered");
    assert_eq!(cluster.record(1, 0).leader, None);
    let epoch = cluster.epoch(order[2]);
    cluster.apply(Command::UnfenceBroker { broker: BrokerId(order[2]), epoch }).expect("registered");
    let record = cluster.record(1, 0);
    assert_eq!((record.leader, record.isr.clone()), (Some(BrokerId(order[2])), set(&[order[2]])));
    assert_eq!(record.elr, set(&[order[1]]));
}

#[test]
fn isr_change_is_compare_and_set() {
    let mut cluster = Cluster::with_brokers(2);
    cluster.create(1, &[], 2).expect("valid");
    let before = cluster.record(1, 0).clone();
    let leader = before.leader.expect("led");
    let other = before.replicas.iter().find(|broker| *broker != leader).expect("two");
    let leader_be = cluster.epoch(leader.get());
    let other_be = cluster.epoch(other.get());
    let change =
        |isr: &[(BrokerId, BrokerEpoch)], le: i32, pe: i32, be: BrokerEpoch| Command::ChangePartition {
            partition: partition(1, 0),
            broker: leader,
            broker_epoch: be,
            leader_epoch: LeaderEpoch(le),
            partition_epoch: PartitionEpoch(pe),
            isr: isr.to_vec(),
        };
    let alone = [(leader, leader_be)];
    let both = [(leader, leader_be), (other, other_be)];
    assert!(matches!(cluster.apply(change(&alone, 1, 0, leader_be)), Err(Rejection::NotController { .. })));
    assert!(matches!(cluster.apply(change(&alone, 0, 1, leader_be)), Err(Rejection::NotController { .. })));
    let stale = BrokerEpoch(leader_be.get() - 1);
    assert!(matches!(cluster.apply(change(&alone, 0, 0, stale)), Err(Rejection::StaleBrokerEpoch { .. })));
    let without_itself = [(other, other_be)];
    assert!(matches!(cluster.apply(change(&without_itself, 0, 0, leader_be)), Err(Rejection::Invalid(_))));
    let shrunk = cluster.apply(change(&alone, 0, 0, leader_be)).expect("valid");
    let expected = |pe: i32, ineligible: bool| Outcome::Partition {
        leader_epoch: LeaderEpoch(0),
        partition_epoch: PartitionEpoch(pe),
        ineligible,
    };
    assert_eq!(shrunk, expected(1, false));
    // A retry after a lost response succeeds without raising the epoch.
    assert_eq!(cluster.apply(change(&alone, 0, 0, leader_be)), Ok(expected(1, false)));
    assert!(matches!(
        cluster.apply(change(&both, 0, 0, leader_be)),
        Err(Rejection::StalePartitionEpoch { .. })
    ));
    let late = [(leader, leader_be), (other, BrokerEpoch(other_be.get() + 50))];
    assert_eq!(
        cluster.apply(change(&late, 0, 1, leader_be)),
        Ok(expected(2, true)),
        "a different broker epoch is ineligible"
    );
    assert_eq!(cluster.record(1, 0).isr, set(&[leader.get()]));
    assert_eq!(cluster.apply(change(&both, 0, 2, leader_be)), Ok(expected(3, false)));
    assert!(cluster.record(1, 0).isr.same_members(&set(&[1, 2])));
}

#[test]
fn colliding_name_is_free_after_deletion() {
    let mut cluster = Cluster::with_brokers(1);
    let create = |number: u128, name: &str| Command::CreateTopic {
        topic: topic_id(number),
        name: name.into(),
        partitions: 1,
        replication_factor: 1,
        assignment: Vec::new(),
        configs: BTreeMap::new(),
        internal: false,
    };
    cluster.apply(create(1, "a.b")).expect("free");
    assert!(matches!(cluster.apply(create(2, "a.b")), Err(Rejection::TopicExists { .. })));
    let collision = cluster.apply(create(2, "a_b")).expect_err("collides");
    assert!(collision.to_string().contains("\"a.b\""), "{collision}");
    assert!(matches!(cluster.apply(create(2, "..")), Err(Rejection::TopicName(_))));
    cluster.apply(Command::DeleteTopic { topic: topic_id(1) }).expect("there");
    let deleted = cluster.state.deleted.get(&topic_id(1)).expect("a record stays").clone();
    assert_eq!((deleted.logs.clone(), deleted.remaining.clone()), (vec![LogId(1)], set(&[1])));
    assert_eq!(cluster.apply(create(1, "x")), Err(Rejection::TopicIdExists { topic: topic_id(1) }));
    cluster.apply(create(2, "a_b")).expect("free again");
    assert_eq!(cluster.record(2, 0).log, LogId(2), "log numbers are never used again");
    let broker = BrokerId(1);
    let epoch = cluster.epoch(1);
    let topics = vec![topic_id(1)];
    cluster.apply(Command::ConfirmDeletion { broker, epoch, topics }).expect("registered");
    assert!(cluster.state.deleted.is_empty());
    assert_eq!(cluster.state.partition_count, 1);
}

#[test]
fn alter_topic_is_atomic() {
    let mut cluster = Cluster::with_brokers(1);
    cluster.create(1, &[("retention.ms", "5")], 1).expect("valid");
    let alter = |partitions, set: &[(&str, &str)], reset: &[&str]| Command::AlterTopic {
        topic: topic_id(1),
        partitions,
        assignment: Vec::new(),
        set: map(set),
        reset: reset.iter().map(|name| (*name).to_string()).collect(),
    };
    let before = cluster.state.clone();
    for rejected in [
        alter(Some(5), &[("durability", "maybe")], &[]),
        alter(Some(1), &[("durability", "async")], &[]),
        alter(None, &[], &["no.such"]),
        alter(Some(100_001), &[], &[]),
    ] {
        cluster.apply(rejected).expect_err("refused");
        assert_eq!(cluster.state, before);
    }
    cluster.apply(alter(Some(5), &[("segment.ms", "7")], &["retention.ms"])).expect("valid");
    let topic = cluster.state.topic(topic_id(1)).expect("there").clone();
    assert_eq!(topic.configs, map(&[("segment.ms", "7")]));
    assert_eq!(topic.partitions.len(), 5);
    assert_eq!(cluster.record(1, 0), before.partition(partition(1, 0)).expect("there"), "no rule touched it");
}

#[test]
fn switch_to_fsync_counts_as_async_until_confirmed() {
    let mut cluster = Cluster::with_brokers(2);
    cluster.create_on(1, &[("durability", "async")], &[1, 2]);
    let set = map(&[("durability", "fsync")]);
    let alter = Command::AlterTopic {
        topic: topic_id(1),
        partitions: None,
        assignment: Vec::new(),
        set,
        reset: Vec::new(),
    };
    cluster.apply(alter).expect("valid");
    let switched = cluster.record(1, 0).clone();
    assert_eq!((switched.durability, switched.election_durability()), (Durability::Fsync, Durability::Async));
    assert_eq!(switched.partition_epoch, PartitionEpoch(1));
    let confirm = |replica: u32, partition_epoch: i32| Command::ConfirmDurability {
        partition: partition(1, 0),
        replica: Some(BrokerId(replica)),
        leader_epoch: switched.leader_epoch,
        partition_epoch: PartitionEpoch(partition_epoch),
        durability: Durability::Fsync,
    };
    let durabilities =
        |cluster: &Cluster| [1, 2].map(|broker| cluster.record(1, 0).durability_of(BrokerId(broker)));
    cluster.apply(confirm(1, 0)).expect("a stale confirmation is accepted");
    assert_eq!(durabilities(&cluster), [Durability::Async; 2], "a stale confirmation has no effect");
    cluster.apply(confirm(1, 1)).expect("current");
    assert_eq!(durabilities(&cluster), [Durability::Fsync, Durability::Async]);
    cluster.apply(confirm(2, 1)).expect("a confirmation stays valid at a later partition epoch");
    assert_eq!(cluster.record(1, 0).fsync_unconfirmed, None);
    assert_eq!(cluster.record(1, 1).election_durability(), Durability::Async);
}

#[test]
fn rejections_state_allowed_range() {
    let mut cluster = Cluster::with_brokers(1);
    let factor = cluster.create(1, &[], 3).expect_err("one broker");
    assert!(factor.to_string().contains("use 1 to 1"), "{factor}");
    let none = cluster
        .apply(Command::CreateTopic {
            topic: topic_id(1),
            name: "t".into(),
            partitions: 0,
            replication_factor: 1,
            assignment: Vec::new(),
            configs: BTreeMap::new(),
            internal: false,
        })
        .expect_err("no partitions");
    assert!(none.to_string().contains("1 to 100000"), "{none}");
    assert_eq!(cluster.state.next_log, LogId(1));
}
