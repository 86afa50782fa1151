//! The rules of feature levels, one case each.

use super::*;
use crate::{
    DiskCondition, Heartbeat, Liveness, LivenessOptions,
    model::topic_config::SETTINGS,
    plan::{plan_level, plan_level_alone},
    snapshot,
    testing::{Cluster, map, topic_id},
};
use cairn_base::{clock::Monotonic, ids::MetadataIndex};

const LEVEL_TWO_SETTING: &str = "segment.jitter.ms";
const ONE: FeatureLevel = FeatureLevel(1);
const TWO: FeatureLevel = FeatureLevel(2);
const NOW: Monotonic = Monotonic(std::time::Duration::ZERO);

fn ids(brokers: &[u32]) -> Vec<BrokerId> {
    brokers.iter().copied().map(BrokerId).collect()
}

/// A controller to which broker N has reported the N-th level, on connection N.
fn reports(cluster: &Cluster, levels: &[u32]) -> Liveness {
    let mut liveness = Liveness::new(LivenessOptions::default(), NOW);
    for (broker, level) in (1..).zip(levels) {
        let heartbeat = Heartbeat {
            broker: BrokerId(broker),
            epoch: cluster.epoch(broker),
            applied: MetadataIndex(0),
            disk: DiskCondition::Healthy,
            level_max: FeatureLevel(*level),
            load: Default::default(),
        };
        liveness.record_heartbeat(broker.into(), heartbeat, NOW);
    }
    liveness
}

fn raise(cluster: &Cluster) -> Command {
    Command::RaiseLevel { level: TWO, brokers: cluster.state.registrations().collect() }
}

#[test]
fn level_rises_to_the_minimum_that_all_brokers_report() {
    let cluster = Cluster::with_brokers(3);
    let plan = |levels: &[u32]| plan_level(&cluster.state, &ids(&[1, 2, 3]), &reports(&cluster, levels), NOW);
    assert_eq!(plan(&[2, 2, 2]), Some(raise(&cluster)));
    assert_eq!(plan(&[9, 2, 9]), Some(raise(&cluster)));
    assert_eq!(plan(&[2, 1, 2]), None);
    assert_eq!(plan(&[2, 2]), None, "broker 3 has not reported");
}

#[test]
fn stopped_broker_or_unregistered_voter_holds_the_level() {
    let mut cluster = Cluster::with_brokers(3);
    let voters = ids(&[1, 2, 3]);
    let mut liveness = reports(&cluster, &[2, 2, 2]);
    assert_eq!(plan_level(&cluster.state, &ids(&[1, 2, 4]), &liveness, NOW), None);
    assert_eq!(plan_level(&cluster.state, &[], &liveness, NOW), None, "the voters are not known yet");
    liveness.record_disconnect(3, BrokerId(3), NOW);
    cluster.fence(3);
    assert_eq!(plan_level(&cluster.state, &voters, &liveness, NOW), None);
    cluster.apply(Command::RemoveBroker { broker: BrokerId(3) }).expect("it holds no replicas");
    assert_eq!(plan_level(&cluster.state, &ids(&[1]), &liveness, NOW), Some(raise(&cluster)));
}

#[test]
fn lone_broker_raises_only_if_it_is_the_only_broker_and_voter() {
    let plan = |cluster: &Cluster, voters: &[u32], level_max| {
        plan_level_alone(&cluster.state, &ids(voters), BrokerId(1), cluster.epoch(1), level_max)
    };
    let alone = Cluster::with_brokers(1);
    assert_eq!(plan(&alone, &[1], TWO), Some(raise(&alone)));
    assert_eq!(plan(&alone, &[1], ONE), None);
    assert_eq!(plan(&alone, &[1, 2, 3], TWO), None);
    assert_eq!(plan(&Cluster::with_brokers(2), &[1], TWO), None);
}

#[test]
fn raise_is_rejected_if_a_broker_registered_after_the_reports() {
    for restarted in [2, 3] {
        let mut cluster = Cluster::with_brokers(2);
        let planned = raise(&cluster);
        let registration = cluster.registration(restarted);
        cluster.start(registration);
        cluster.apply(planned).expect_err("the new process may be an old build");
        assert_eq!(cluster.state.feature_level, ONE);
    }
}

#[test]
fn level_never_falls_and_low_registrations_are_rejected() {
    let mut cluster = Cluster::with_brokers(1);
    let register = |cluster: &mut Cluster, level_max| {
        let registration = Registration { level_max, ..cluster.registration(2) };
        cluster.apply(Command::RegisterBroker(registration))
    };
    assert_eq!(cluster.state.level_to_register(TWO), None);
    register(&mut cluster, Some(TWO)).expect_err("level 1 cannot read the field");
    cluster.apply(raise(&cluster)).expect("accepted");
    let brokers = cluster.state.registrations().collect();
    cluster.apply(Command::RaiseLevel { level: ONE, brokers }).expect_err("lower");
    for level_max in [None, Some(ONE)] {
        let rejection = register(&mut cluster, level_max).expect_err("too low").to_string();
        assert!(rejection.contains("the cluster is at level 2"), "{rejection}");
    }
    let level_max = cluster.state.level_to_register(ONE);
    assert_eq!(level_max, Some(TWO), "the limit does not go below the cluster's level");
    register(&mut cluster, level_max).expect("accepted");
}

#[test]
fn commands_and_snapshots_have_the_format_of_the_level() {
    let mut cluster = Cluster::with_brokers(1);
    let encoded = |cluster: &Cluster, command: &Command| {
        String::from_utf8(cluster.state.encode_proposal(command).expect("allowed")).expect("JSON")
    };
    let allocate = Command::AllocateProducerIds { count: 1 };
    assert!(encoded(&cluster, &allocate).starts_with(r#"{"format":2,"#));
    let json = r#"{"format":3,"command":{"raise_level":{"level":2,"brokers":[[1,2]]}}}"#;
    assert_eq!(encoded(&cluster, &raise(&cluster)), json);
    cluster.apply(Command::decode(json.as_bytes()).expect("a command")).expect("accepted");
    assert!(encoded(&cluster, &allocate).starts_with(r#"{"format":3,"#));
    let file = snapshot::encode::<()>(&cluster.state, None);
    assert_eq!(file[8..12], 3u32.to_be_bytes());
    assert_eq!(snapshot::decode::<()>(&file), Ok((cluster.state, None)));
}

#[test]
fn level_3_has_formats_that_level_2_rejects() {
    let mut cluster = Cluster::with_brokers(1);
    cluster.apply(raise(&cluster)).expect("accepted");
    let planned = plan_level(&cluster.state, &ids(&[1]), &reports(&cluster, &[3]), NOW).expect("a raise");
    assert!(cluster.state.encode_proposal(&planned).expect("allowed").starts_with(br#"{"format":4,"#));
    cluster.apply(planned).expect("accepted");
    let file = snapshot::encode::<()>(&cluster.state, None);
    assert_eq!(file[8..12], 4u32.to_be_bytes());
    assert_eq!(snapshot::decode::<()>(&file), Ok((cluster.state, None)));
}

#[test]
fn setting_above_the_level_is_rejected_before_proposing_and_in_apply() {
    let mut cluster = Cluster::with_brokers(1);
    cluster.create(1, &[], 1).expect("created");
    let alter = |set, reset| Command::AlterTopic {
        topic: topic_id(1),
        partitions: None,
        assignment: Vec::new(),
        set,
        reset,
    };
    let gated = [(LEVEL_TWO_SETTING, "1")];
    let commands = [alter(map(&gated), Vec::new()), alter(map(&[]), vec![LEVEL_TWO_SETTING.into()])];
    let rejection = Rejection::Config(ConfigError::NeedsLevel {
        subject: LEVEL_TWO_SETTING.into(),
        needed: TWO,
        level: ONE,
    });
    assert_eq!(cluster.create(2, &gated, 1), Err(rejection.clone()));
    for command in commands.clone() {
        assert_eq!(cluster.state.encode_proposal(&command), Err(rejection.clone()));
        assert_eq!(cluster.apply(command), Err(rejection.clone()));
    }
    cluster.apply(raise(&cluster)).expect("accepted");
    cluster.create(2, &gated, 1).expect("allowed now");
    for command in commands {
        cluster.apply(command).expect("allowed now");
    }
}

#[test]
fn values_and_defaults_that_level_1_cannot_read_wait_for_level_2() {
    let mut cluster = Cluster::with_brokers(1);
    let values = [("max.message.bytes", "8388609"), ("cleanup.policy", ""), ("retention.bytes", "-2")];
    let set = map(&[("retention.ms", "1")]);
    let defaults = [
        Command::AlterTopicDefaults { set: set.clone(), reset: Vec::new() },
        Command::ReportTopicDefaults { broker: BrokerId(1), epoch: cluster.epoch(1), values: set },
    ];
    let attempt = |cluster: &mut Cluster| {
        let created = (1..).zip(values).map(|(number, value)| cluster.create(number, &[value], 1));
        let mut results: Vec<_> = created.collect();
        results.extend(defaults.clone().map(|command| cluster.apply(command)));
        results
    };
    for result in attempt(&mut cluster) {
        assert!(matches!(result, Err(Rejection::Config(ConfigError::NeedsLevel { .. }))), "{result:?}");
    }
    cluster.apply(raise(&cluster)).expect("accepted");
    assert!(attempt(&mut cluster).iter().all(Result::is_ok));
}

/// Never edit this list. A level-1 broker rejects any other name or value, so accepting one would make states diverge.
#[test]
fn ungated_settings_are_exactly_those_of_level_1() {
    use topic_config::Kind::{Choice, List, Number, Ratio};
    let from = |min| Number { min, max: i64::MAX };
    let released = [
        ("retention.ms", from(-1)),
        ("retention.bytes", from(-1)),
        ("segment.bytes", Number { min: 65_536, max: 2_147_483_647 }),
        ("segment.ms", from(1)),
        ("max.message.bytes", Number { min: 1024, max: 8_388_608 }),
        ("min.insync.replicas", Number { min: 1, max: 2_147_483_647 }),
        ("message.timestamp.type", Choice(&["CreateTime", "LogAppendTime"])),
        ("message.timestamp.after.max.ms", from(0)),
        ("message.timestamp.before.max.ms", from(0)),
        ("cleanup.policy", List(&["delete", "compact"])),
        ("delete.retention.ms", from(0)),
        ("min.cleanable.dirty.ratio", Ratio),
        ("min.compaction.lag.ms", from(0)),
        ("max.compaction.lag.ms", from(1)),
        ("compression.type", Choice(&["producer", "uncompressed", "gzip", "snappy", "lz4", "zstd"])),
        ("flush.messages", from(1)),
        ("flush.ms", from(0)),
        ("durability", Choice(&["fsync", "async"])),
    ];
    let ungated = SETTINGS.iter().filter_map(|setting| Some((setting.name, setting.level_one?)));
    assert_eq!(ungated.collect::<Vec<_>>(), released);
}
