//! Linking and promoting, across snapshots, restores and adoption.

use super::*;
use crate::{
    Backup, TieringChange, snapshot,
    testing::{Cluster, map, topic_id, uuid},
};
use cairn_base::{
    ids::{ClusterId, StoreId},
    levels::FeatureLevel,
};

fn cluster() -> Cluster {
    let mut cluster = Cluster::with_brokers(3);
    cluster.state.feature_level = FeatureLevel::LATEST;
    cluster
}

fn create(name: &str, partitions: u32) -> Command {
    let create = Command::CreateTopic {
        topic: topic_id(1),
        name: name.into(),
        partitions,
        replication_factor: 0,
        assignment: Vec::new(),
        configs: map(&[]),
        internal: false,
    };
    Command::CreateLinkedTopic { link: "old".into(), create: Box::new(create) }
}

fn link(name: &str) -> Command {
    Command::LinkTopic { topic: topic_id(1), link: name.into() }
}

fn promote(name: &str) -> Command {
    Command::PromoteTopic { topic: topic_id(1), link: name.into() }
}

/// Returns the topic's active link, and its leader epochs.
fn view(cluster: &Cluster) -> (Option<&str>, Vec<i32>) {
    let topic = cluster.state.topic(topic_id(1)).unwrap();
    (topic.active_link(), topic.partitions.iter().map(|record| record.leader_epoch.get()).collect())
}

#[test]
fn each_change_raises_all_epochs_once() {
    let mut cluster = cluster();
    cluster.apply(create("orders", 2)).unwrap();
    assert_eq!(view(&cluster), (Some("old"), vec![0, 0]));
    let leader = cluster.record(1, 0).leader.unwrap().get();
    cluster.fence(leader);
    cluster.unfence(leader);
    for _ in 0..2 {
        cluster.apply(promote("old")).unwrap();
        assert_eq!(view(&cluster), (None, vec![2, 2]));
    }
    cluster.state = snapshot::decode::<()>(&snapshot::encode::<()>(&cluster.state, None)).unwrap().0;
    for _ in 0..2 {
        cluster.apply(link("back")).unwrap();
        assert_eq!(view(&cluster), (Some("back"), vec![3, 3]));
    }
    let grow = Command::AlterTopic {
        topic: topic_id(1),
        partitions: Some(3),
        assignment: Vec::new(),
        set: map(&[]),
        reset: Vec::new(),
    };
    cluster.apply(grow).unwrap();
    assert_eq!(view(&cluster), (Some("back"), vec![3, 3, 3]));
}

#[test]
fn changes_need_the_level_the_topic_id_and_its_link() {
    let mut cluster = cluster();
    assert!(matches!(cluster.apply(promote("old")), Err(Rejection::UnknownTopic { .. })));
    cluster.create(2, &[], 1).unwrap();
    assert!(cluster.apply(Command::PromoteTopic { topic: topic_id(2), link: "old".into() }).is_err());
    assert!(cluster.apply(Command::LinkTopic { topic: topic_id(2), link: "a b".into() }).is_err());
    cluster.apply(create("orders", 1)).unwrap();
    for command in [promote("other"), link("other")] {
        assert!(matches!(cluster.apply(command), Err(Rejection::Invalid(_))));
    }
    cluster.state.feature_level = FeatureLevel(3);
    for command in [create("later", 1), link("old"), promote("old")] {
        let error = cluster.state.encode_proposal(&command).unwrap_err().to_string();
        assert!(error.contains("needs feature level 4"), "{error}");
    }
}

#[test]
fn only_adoption_promotes_the_schemas_topic() {
    let mut cluster = cluster();
    cluster.apply(create(SCHEMAS_TOPIC, 1)).unwrap();
    assert!(cluster.apply(promote("old")).is_err());
    cluster.apply(Command::AdoptSchemas { topic: topic_id(1) }).unwrap();
    cluster.apply(promote("old")).unwrap();
    assert_eq!(view(&cluster), (None, vec![1]));
}

#[test]
fn adopted_schemas_topic_can_be_linked_again_from_level_5() {
    let mut cluster = cluster();
    cluster.apply(create(SCHEMAS_TOPIC, 1)).unwrap();
    cluster.apply(Command::AdoptSchemas { topic: topic_id(1) }).unwrap();
    cluster.state.feature_level = cairn_base::levels::Feature::Links.level();
    assert!(cluster.apply(link("old")).is_err());
    cluster.state.feature_level = FeatureLevel::LATEST;
    cluster.apply(link("old")).unwrap();
    assert!(!cluster.state.topic(topic_id(1)).unwrap().internal);
    cluster.apply(Command::AdoptSchemas { topic: topic_id(1) }).unwrap();
    assert_eq!(view(&cluster), (None, vec![3]));
}

#[test]
fn restored_topic_is_still_linked() {
    let [mut source, mut target] = [1, 2].map(|id| {
        let mut cluster = cluster();
        cluster.state.cluster = Some(ClusterId(uuid(id)));
        cluster.apply(Command::AlterTiering(TieringChange::SetStore(StoreId(uuid(9))))).unwrap();
        cluster
    });
    source.apply(create("orders", 1)).unwrap();
    let backup = Backup::decode(&Backup::of(&source.state).unwrap().encode()).unwrap();
    target.apply(backup.begin_command("backup", false)).unwrap();
    for command in backup.topics[0].clone().into_commands() {
        target.apply(command).unwrap();
    }
    assert_eq!(view(&target).0, Some("old"));
}
