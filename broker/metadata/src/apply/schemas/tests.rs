//! Schema ids across imports, snapshots, restores and adoption.

use super::*;
use crate::{
    Backup, Command, Durability, TierKind, TieringChange, snapshot,
    testing::{Cluster, map, topic_id, uuid},
};
use cairn_base::{
    ids::{ClusterId, StoreId},
    levels::FeatureLevel,
};

fn cluster(id: u128) -> Cluster {
    let mut cluster = Cluster::with_brokers(1);
    cluster.state.cluster = Some(ClusterId(uuid(id)));
    cluster.state.feature_level = FeatureLevel::LATEST;
    cluster.apply(Command::AlterTiering(TieringChange::SetStore(StoreId(uuid(9))))).unwrap();
    cluster
}

fn create_and_adopt(
    cluster: &mut Cluster,
    partitions: u32,
    configs: &[(&str, &str)],
) -> Result<Outcome, Rejection> {
    cluster.apply(Command::CreateTopic {
        topic: topic_id(1),
        name: SCHEMAS_TOPIC.into(),
        partitions,
        replication_factor: 0,
        assignment: Vec::new(),
        configs: map(configs),
        internal: false,
    })?;
    cluster.apply(Command::AdoptSchemas { topic: topic_id(1) })
}

fn allocate(cluster: &mut Cluster, above: i32) -> i32 {
    match cluster.apply(Command::AllocateSchemaId { above }) {
        Ok(Outcome::SchemaId { id }) => id,
        other => panic!("{other:?}"),
    }
}

fn restore(source: &Cluster, target: &mut Cluster) -> Result<Outcome, Rejection> {
    let backup = Backup::decode(&Backup::of(&source.state).unwrap().encode()).unwrap();
    target.apply(backup.begin_command("backup", false))
}

#[test]
fn ids_rise_past_imports_and_survive_a_snapshot() {
    let mut cluster = cluster(1);
    assert_eq!([0, 0, 7].map(|above| allocate(&mut cluster, above)), [1, 2, 8]);
    for id in [50, 20] {
        cluster.apply(Command::ReserveSchemaId { id }).unwrap();
    }
    cluster.state = snapshot::decode::<()>(&snapshot::encode::<()>(&cluster.state, None)).unwrap().0;
    assert!(cluster.apply(Command::AllocateSchemaId { above: i32::MAX }).is_err());
    assert_eq!(allocate(&mut cluster, 0), 51);
    cluster.state.feature_level = FeatureLevel(2);
    assert!(cluster.apply(Command::AllocateSchemaId { above: 0 }).is_err());
}

#[test]
fn restore_skips_the_ids_that_the_source_allocates_after_its_backup() {
    let mut source = cluster(1);
    let mut target = cluster(2);
    create_and_adopt(&mut source, 1, &[]).unwrap();
    source.apply(Command::ReserveSchemaId { id: 5 }).unwrap();
    restore(&source, &mut target).unwrap();
    assert_eq!(allocate(&mut source, 0), 1_000_006);
    assert_eq!([0, 0].map(|above| allocate(&mut target, above)), [2_000_006, 2_000_007]);
    let rejection = restore(&cluster(3), &mut source).unwrap_err().to_string();
    assert!(rejection.contains("schema registry"), "{rejection}");
}

#[test]
fn adoption_replaces_unsafe_settings_once() {
    assert!(create_and_adopt(&mut cluster(1), 2, &[]).is_err());
    let mut cluster = cluster(1);
    let configs =
        [("cleanup.policy", "compact,delete"), ("durability", "async"), (REMOTE_STORAGE_ENABLE, "true")];
    create_and_adopt(&mut cluster, 1, &configs).unwrap();
    let topic = cluster.state.topic(topic_id(1)).unwrap();
    assert!(topic.internal && !topic.config().unwrap().cleanup.delete);
    assert_eq!(cluster.state.tier_kind(topic), Some(TierKind::Backup));
    assert_eq!(cluster.record(1, 0).durability, Durability::Fsync);
    assert_eq!(allocate(&mut cluster, 3), 1_000_004);
    cluster.apply(Command::AdoptSchemas { topic: topic_id(1) }).unwrap();
    assert_eq!(allocate(&mut cluster, 3), 1_000_005);
}
