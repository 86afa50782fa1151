//! Tests of cluster-wide defaults and of deletion protection.

use super::*;
use crate::{
    Durability, snapshot,
    testing::{Cluster, map, topic_id},
};
use cairn_base::levels::FeatureLevel;

fn upgraded(brokers: u32) -> Cluster {
    at_level(brokers, FeatureLevel(2))
}

fn at_level(brokers: u32, level: FeatureLevel) -> Cluster {
    let mut cluster = Cluster::with_brokers(brokers);
    let brokers = cluster.state.registrations().collect();
    cluster.apply(Command::RaiseLevel { level, brokers }).expect("accepted");
    cluster
}

fn set_defaults(cluster: &mut Cluster, values: &[(&str, &str)]) -> Result<Outcome, Rejection> {
    cluster.apply(Command::AlterTopicDefaults { set: map(values), reset: Vec::new() })
}

/// Proposes the broker's report if one is due, and checks that it is then no longer due.
fn report(cluster: &mut Cluster, broker: u32, values: &[(&str, &str)]) {
    let due = |cluster: &Cluster| {
        cluster.state.defaults_report(BrokerId(broker), cluster.epoch(broker), &map(values))
    };
    if let Some(command) = due(cluster) {
        cluster.apply(command).expect("accepted");
    }
    assert_eq!(due(cluster), None, "the broker would report indefinitely");
}

fn config(cluster: &Cluster, topic: u128) -> TopicConfig {
    cluster.state.topic(topic_id(topic)).expect("exists").config().expect("valid")
}

fn alter(cluster: &mut Cluster, topic: u128, values: &[(&str, &str)]) {
    let topic = topic_id(topic);
    let set = map(values);
    let command =
        Command::AlterTopic { topic, partitions: None, assignment: Vec::new(), set, reset: Vec::new() };
    cluster.apply(command).expect("accepted");
}

#[test]
fn defaults_reach_existing_and_new_partitions_but_not_internal_topics() {
    let mut cluster = upgraded(3);
    cluster.create(1, &[], 3).expect("created");
    cluster.create(2, &[("min.insync.replicas", "1"), ("durability", "fsync")], 3).expect("created");
    let internal = Command::CreateTopic {
        topic: topic_id(3),
        name: "internal".into(),
        partitions: 1,
        replication_factor: 3,
        assignment: Vec::new(),
        configs: map(&[]),
        internal: true,
    };
    cluster.apply(internal).expect("created");
    set_defaults(&mut cluster, &[("min.insync.replicas", "3"), ("durability", "async")]).expect("valid");
    cluster.create(4, &[], 3).expect("created");
    // Fencing rebuilds the topics' records.
    cluster.fence(1);
    let found =
        [1, 2, 3, 4].map(|topic| (cluster.record(topic, 0).min_isr, cluster.record(topic, 0).durability));
    assert_eq!(
        found,
        [(3, Durability::Async), (1, Durability::Fsync), (2, Durability::Fsync), (3, Durability::Async)]
    );

    report(&mut cluster, 2, &[("retention.ms", "1")]);
    let file = snapshot::encode::<()>(&cluster.state, None);
    assert_eq!(snapshot::decode::<()>(&file), Ok((cluster.state.clone(), None)));

    let reset = Command::AlterTopicDefaults { set: map(&[]), reset: vec!["durability".into()] };
    cluster.apply(reset).expect("valid");
    assert!(cluster.record(1, 0).fsync_unconfirmed.is_some(), "replicas confirm a switch to fsync");
}

#[test]
fn configured_default_changes_only_when_all_brokers_agree() {
    let mut cluster = upgraded(3);
    cluster.create(1, &[], 3).expect("created");
    let unlimited = [("retention.ms", "-1")];
    for broker in [1, 2] {
        report(&mut cluster, broker, &unlimited);
        assert_eq!(config(&cluster, 1).retention_ms, Some(604_800_000));
    }
    let pending = cluster.state.pending_defaults();
    assert!(pending.len() == 1 && pending[0].contains("broker 3 has none"), "{pending:?}");
    report(&mut cluster, 3, &unlimited);
    assert_eq!((config(&cluster, 1).retention_ms, cluster.state.pending_defaults().len()), (None, 0));
    // No topic follows the default any more, so only the disagreement keeps it.
    alter(&mut cluster, 1, &unlimited);
    for values in [&[][..], &[("retention.ms", "1")]] {
        report(&mut cluster, 1, values);
        assert_eq!(cluster.state.topic_defaults.configured, map(&unlimited), "one broker cannot change it");
    }
    for broker in 1..=3 {
        report(&mut cluster, broker, &[]);
    }
    assert!(
        cluster.state.topic_defaults.is_empty() && cluster.state.reported_defaults.iter().next().is_none()
    );
}

#[test]
fn configured_default_that_could_delete_records_waits_for_consent() {
    const MONTH: (&str, &str) = ("retention.ms", "2592000000");
    const OTHER: (&str, &str) = ("segment.ms", "7");
    let cases: [(&[_], _); 5] = [
        (&[("retention.ms", "30"), OTHER], ("retention.ms", "30")),
        (&[OTHER], ("retention.ms", "604800000")),
        (&[MONTH, ("retention.bytes", "5"), OTHER], ("retention.bytes", "5")),
        (&[MONTH, ("cleanup.policy", "compact"), OTHER], ("cleanup.policy", "compact")),
        // The retention matters only because the policy is held back.
        (&[("retention.ms", "30"), ("cleanup.policy", "compact"), OTHER], ("cleanup.policy", "compact")),
    ];
    for level in [FeatureLevel(5), FeatureLevel::LATEST] {
        for (values, (name, value)) in cases {
            let mut cluster = at_level(2, level);
            let restart = |cluster: &mut Cluster, values: &[(&str, &str)]| {
                report(cluster, 1, values);
                report(cluster, 2, values);
            };
            restart(&mut cluster, &[MONTH]);
            cluster.create(1, &[], 1).expect("created");
            restart(&mut cluster, values);
            assert_eq!(cluster.state.topic_defaults.configured, map(&[MONTH, OTHER]), "{values:?}");
            let held = cluster.state.held_defaults(&map(values));
            assert!(held[0].contains(&format!("--set {name}={value}`")), "{held:?}");
            assert!(held[0].contains(&format!("--reset {name}`")), "{held:?}");
            assert!(level < FeatureLevel::LATEST || cluster.state.pending_defaults() == held);

            set_defaults(&mut cluster, &[(name, value)]).expect("valid");
            restart(&mut cluster, values);
            assert_eq!(cluster.state.topic_defaults.configured, map(values));
            assert_eq!(cluster.state.pending_defaults(), Vec::<String>::new());
        }
    }
}

#[test]
fn removing_the_broker_that_differs_lets_the_default_change() {
    let mut cluster = upgraded(2);
    report(&mut cluster, 1, &[("segment.ms", "7")]);
    cluster.fence(2);
    cluster.apply(Command::RemoveBroker { broker: BrokerId(2) }).expect("it holds no replicas");
    report(&mut cluster, 1, &[("segment.ms", "7")]);
    assert_eq!(cluster.state.topic_defaults.configured, map(&[("segment.ms", "7")]));
}

#[test]
fn default_that_conflicts_with_a_topic_is_not_adopted() {
    let mut cluster = upgraded(1);
    cluster.create(1, &[("flush.messages", "1")], 1).expect("created");
    let conflicting = [("durability", "async")];
    let rejection = set_defaults(&mut cluster, &conflicting).expect_err("a conflict").to_string();
    assert!(rejection.contains("topic-1") && rejection.contains("flush.messages"), "{rejection}");
    report(&mut cluster, 1, &conflicting);
    assert!(
        cluster.state.topic_defaults.is_empty() && cluster.state.pending_defaults()[0].contains("topic-1")
    );
    assert!(!cluster.state.pending_defaults_for(|_| false)[0].contains("topic-1"));
    alter(&mut cluster, 1, &[("flush.messages", "2")]);
    report(&mut cluster, 1, &conflicting);
    assert_eq!(config(&cluster, 1).durability, Durability::Async);
    for invalid in [("retention.ms", "-2"), ("log.retention.ms", "1"), ("remote.storage.enable", "false")] {
        set_defaults(&mut cluster, &[invalid]).expect_err(invalid.0);
    }
}

#[test]
fn protected_topic_is_not_deleted_until_its_setting_is_false() {
    let mut cluster = upgraded(1);
    cluster.create(1, &[], 1).expect("created");
    set_defaults(&mut cluster, &[("deletion.protection", "true")]).expect("valid");
    let delete = Command::DeleteTopic { topic: topic_id(1) };
    assert_eq!(cluster.apply(delete.clone()), Err(Rejection::TopicProtected { name: "topic-1".into() }));
    alter(&mut cluster, 1, &[("deletion.protection", "false")]);
    cluster.apply(delete).expect("no longer protected");
}
