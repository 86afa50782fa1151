//! Tests of the events that metadata commands produce.

use super::*;
use cairn_metadata::{
    ReplicaHealth,
    testing::{Cluster, map, partition, topic_id},
};

/// Applies the commands as one log entry and returns its events.
fn events(cluster: &mut Cluster, commands: impl IntoIterator<Item = Command>) -> Vec<Change> {
    let mut changes = Changes::default();
    for command in commands {
        let before = cluster.state.clone();
        cluster.apply(command.clone()).expect("accepted");
        changes.add(&before, &command, &cluster.state);
    }
    changes.0
}

fn kinds(changes: &[Change]) -> Vec<&'static str> {
    let mut kinds: Vec<_> = changes.iter().map(|change| change.kind).collect();
    kinds.sort_unstable();
    kinds
}

fn find<'a>(changes: &'a [Change], kind: &str) -> &'a Change {
    changes.iter().find(|change| change.kind == kind).unwrap_or_else(|| panic!("no {kind} in {changes:?}"))
}

fn fence(cluster: &Cluster, broker: u32) -> Command {
    Command::FenceBroker { broker: BrokerId(broker), epoch: cluster.epoch(broker) }
}

fn change_isr(cluster: &Cluster, index: u32, isr: &[u32]) -> Command {
    let record = cluster.record(1, index);
    Command::ChangePartition {
        partition: partition(1, index),
        broker: BrokerId(1),
        broker_epoch: cluster.epoch(1),
        leader_epoch: record.leader_epoch,
        partition_epoch: record.partition_epoch,
        isr: isr.iter().map(|broker| (BrokerId(*broker), cluster.epoch(*broker))).collect(),
    }
}

/// Three brokers, and one topic with two partitions that broker 1 leads.
fn replicated() -> Cluster {
    let mut cluster = Cluster::with_brokers(3);
    cluster.create_on(1, &[("retention.ms", "5000")], &[1, 2, 3]);
    cluster
}

fn alter(partitions: Option<u32>, set: &[(&str, &str)]) -> Command {
    Command::AlterTopic {
        topic: topic_id(1),
        partitions,
        assignment: Vec::new(),
        set: map(set),
        reset: Vec::new(),
    }
}

#[test]
fn dead_broker_with_100_000_partitions_gives_three_events() {
    let mut cluster = replicated();
    cluster.apply(alter(Some(100_000), &[])).expect("accepted");
    let command = fence(&cluster, 1);
    let changes = events(&mut cluster, [command]);
    assert_eq!(kinds(&changes), ["broker_fenced", "isr_shrunk", "leader_changed"]);
    let shrunk = find(&changes, "isr_shrunk");
    assert_eq!((shrunk.partitions, shrunk.cause), (Some(100_000), Some("broker_fenced")));
    assert_eq!(
        (shrunk.topic.as_deref(), shrunk.partition, shrunk.examples.len()),
        (Some("topic-1"), None, 5)
    );
    assert_eq!(find(&changes, "leader_changed").examples[0], "topic-1/0: 1 -> 2");
    assert!(find(&changes, "broker_fenced").is_warning);
}

#[test]
fn further_failures_report_min_isr_and_then_offline_partitions() {
    let mut cluster = replicated();
    cluster.fence(3);
    let second = fence(&cluster, 2);
    let third = fence(&cluster, 1);
    assert!(find(&events(&mut cluster, [second]), "under_min_isr").is_warning);
    assert!(find(&events(&mut cluster, [third]), "partitions_offline").is_warning);
    let unfence = Command::UnfenceBroker { broker: BrokerId(1), epoch: cluster.epoch(1) };
    assert_eq!(find(&events(&mut cluster, [unfence]), "partitions_online").partitions, Some(2));
}

#[test]
fn controlled_shutdown_gives_no_warning() {
    let mut cluster = replicated();
    let commands =
        [Command::BeginShutdown { broker: BrokerId(1), epoch: cluster.epoch(1) }, fence(&cluster, 1)];
    let changes = events(&mut cluster, commands);
    assert_eq!(kinds(&changes), ["broker_fenced", "broker_stopping", "isr_shrunk", "leader_changed"]);
    assert!(changes.iter().all(|change| !change.is_warning), "{changes:?}");
}

#[test]
fn isr_changes_name_the_follower_and_combine_within_an_entry() {
    let mut cluster = replicated();
    let commands = [change_isr(&cluster, 0, &[1, 2]), change_isr(&cluster, 1, &[1, 2])];
    let [shrunk] = &events(&mut cluster, commands)[..] else { panic!("expected one event") };
    assert_eq!((shrunk.cause, shrunk.broker), (Some("follower_lagging"), Some(BrokerId(3))));
    assert_eq!(shrunk.partitions, Some(2));
    let command = change_isr(&cluster, 1, &[1, 2, 3]);
    let [expanded] = &events(&mut cluster, [command])[..] else { panic!("expected one event") };
    assert_eq!((expanded.kind, expanded.partition), ("isr_expanded", Some(1)));
    assert_eq!((expanded.before.as_deref(), expanded.after.as_deref()), (Some("[1,2]"), Some("[1,2,3]")));
}

#[test]
fn demoted_broker_returns_to_standby_without_a_warning() {
    let mut cluster = replicated();
    cluster.state.feature_level = cairn_base::levels::FeatureLevel::LATEST;
    cluster.fence(2);
    let demote = Command::SetDemotion { broker: BrokerId(3), from: None, to: Some(Demotion::Operator) };
    cluster.apply(demote).expect("accepted");
    cluster.unfence(2);
    let command = change_isr(&cluster, 0, &[1, 3, 2]);
    let changes = events(&mut cluster, [command]);
    let shrunk = find(&changes, "isr_shrunk");
    assert_eq!(
        (shrunk.cause, shrunk.broker, shrunk.is_warning),
        (Some("demotion"), Some(BrokerId(3)), false)
    );
}

#[test]
fn start_reports_the_previous_shutdown_once() {
    let mut cluster = Cluster::with_brokers(1);
    cluster.create_on(1, &[], &[1]);
    let crashed = Command::RegisterBroker(cluster.registration(1));
    let [started] = &events(&mut cluster, [crashed.clone(), crashed])[..] else {
        panic!("expected one event")
    };
    assert_eq!(started.previous_shutdown, Some("unclean"));
    let clean = Registration { clean_epoch: Some(cluster.epoch(1)), ..cluster.registration(1) };
    assert_eq!(events(&mut cluster, [Command::RegisterBroker(clean)])[0].previous_shutdown, Some("clean"));
}

#[test]
fn altered_topic_reports_old_and_new_values() {
    let mut cluster = replicated();
    let changes = events(&mut cluster, [alter(Some(3), &[("retention.ms", "9000")])]);
    let altered = find(&changes, "topic_altered");
    assert_eq!(altered.before.as_deref(), Some("partitions=2 retention.ms=5000"));
    assert_eq!(altered.after.as_deref(), Some("partitions=3 retention.ms=9000"));
    assert_eq!(events(&mut cluster, [alter(None, &[("retention.ms", "9000")])]), []);
}

#[test]
fn corruption_and_repair_name_the_partition() {
    let mut cluster = replicated();
    for (fitness, kind) in
        [(ReplicaHealth::Damaged, "corruption_found"), (ReplicaHealth::Fit, "corruption_repaired")]
    {
        let report = Command::ReportFitness {
            partition: partition(1, 1),
            broker: BrokerId(2),
            broker_epoch: cluster.epoch(2),
            partition_epoch: cluster.record(1, 1).partition_epoch,
            fitness,
        };
        let changes = events(&mut cluster, [report]);
        let change = find(&changes, kind);
        assert_eq!((change.topic.as_deref(), change.partition), (Some("topic-1"), Some(1)));
        assert_eq!(change.broker, Some(BrokerId(2)));
    }
}
