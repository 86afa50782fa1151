//! Expiry, rollbacks and forks of a table that another engine maintains.

use serde_json::{Value, json};

use super::world::{DAY_MS, World, append};
use super::{commit, prepared};
use crate::iceberg::layout::Layout;
use crate::iceberg::manifest_list::{self, ListedManifest};
use crate::iceberg::metadata::{Metadata, SEQUENCE_NUMBER, Snapshot};
use crate::iceberg::{Outcome, Table, cleanup};
use crate::schema::Schema;

/// Returns a table whose snapshots have the ids from 1 to `count`, and those ids as their times.
pub(in crate::iceberg) fn chain(count: i64) -> Metadata {
    let mut metadata = Metadata::new("/t".to_owned(), &Schema::default(), 0).unwrap();
    let snapshot = |id| Snapshot {
        snapshot_id: id,
        parent_snapshot_id: Some(id - 1),
        sequence_number: id,
        timestamp_ms: id,
        manifest_list: Layout::new("/t").new_manifest_list(id),
        ..Snapshot::default()
    };
    metadata.snapshots = (1..=count).map(snapshot).collect();
    metadata.current_snapshot_id = Some(count);
    metadata
}

pub(in crate::iceberg) fn make_foreign(snapshot: &mut Snapshot) {
    snapshot.manifest_list = format!("/t/metadata/snap-{}.avro", snapshot.snapshot_id);
}

fn set_current(document: &mut Value, index: usize) {
    let id = document["snapshots"][index]["snapshot-id"].clone();
    document["refs"]["main"]["snapshot-id"] = id.clone();
    document["current-snapshot-id"] = id;
}

async fn data_files(world: &World) -> usize {
    world.warehouse.store.list("t/data").await.unwrap().len()
}

/// Adds two data files, and expires all earlier snapshots.
async fn expire_history(table: &mut Table, day: i64) {
    for _ in 0..2 {
        commit(table, 1, day * DAY_MS).await;
    }
}

/// Returns a manifest with the files of `original`, as another engine would write it.
async fn copy_of(world: &World, original: &ListedManifest) -> ListedManifest {
    let location = "file:/lake/t/metadata/copy-m0.avro".to_owned();
    let content = world.warehouse.read(&original.location).await.unwrap();
    world.warehouse.write(&location, vec![content]).await.unwrap();
    ListedManifest { location, ..original.clone() }
}

#[tokio::test]
async fn removed_data_file_is_deleted_with_the_last_snapshot_that_has_it() {
    for world in World::both().await {
        let mut table = prepared(&world).await;
        let tagged = world.metadata().await.snapshots[0].snapshot_id;
        world.edit(|table| table["refs"]["audit"] = json!({"type": "tag", "snapshot-id": tagged})).await;
        world.commit_manifests(&[]).await;
        expire_history(&mut table, 6).await;
        assert_eq!(data_files(&world).await, 1 + 2);
        world.edit(|table| table["refs"].as_object_mut().unwrap().retain(|name, _| name == "main")).await;
        commit(&mut table, 1, 6 * DAY_MS).await;
        assert_eq!(data_files(&world).await, 3);
    }
}

#[tokio::test]
async fn workers_tag_outlasts_the_gap_that_another_tag_has_caused() {
    for world in World::both().await {
        let mut table = prepared(&world).await;
        assert_eq!(world.metadata().await.refs.len(), 1);
        let tagged = world.metadata().await.snapshots[0].snapshot_id;
        world.edit(|table| table["refs"]["audit"] = json!({"type": "tag", "snapshot-id": tagged})).await;
        expire_history(&mut table, 6).await;
        // Iceberg Java commits this expiry, and then loads the table again to choose how it deletes files.
        let expire = |table: &mut Value| {
            table["refs"].as_object_mut().unwrap().remove("audit");
            table["snapshots"].as_array_mut().unwrap().remove(0);
        };
        world.edit(expire).await;
        commit(&mut table, 1, 6 * DAY_MS).await;
        let document = world.document().await;
        assert_eq!(document["refs"]["cairn-history-gap"]["snapshot-id"], document["current-snapshot-id"]);
        assert_eq!(world.check().await, 5);
    }
}

#[tokio::test]
async fn data_file_in_a_rewritten_manifest_stays_even_if_that_is_unreadable() {
    let world = World::without_catalog();
    for is_truncated in [false, true] {
        let mut table = prepared(&world).await;
        let mut manifests = world.current_manifests().await;
        manifests[0] = copy_of(&world, &manifests[0]).await;
        world.commit_manifests(&manifests).await;
        if is_truncated {
            let empty = manifest_list::write(&[], 1, None, 1, "");
            world.warehouse.write(&manifests[0].location, vec![empty]).await.unwrap();
        }
        expire_history(&mut table, 6).await;
        assert_eq!(data_files(&world).await, 4);
    }
}

#[tokio::test]
async fn data_file_that_was_removed_and_added_again_stays() {
    let world = World::without_catalog();
    let mut table = prepared(&world).await;
    let mut manifests = world.current_manifests().await;
    world.commit_manifests(&manifests[1..]).await;
    manifests[0] = copy_of(&world, &manifests[0]).await;
    world.commit_manifests(&manifests).await;
    world.edit(|table| table["properties"]["history.expire.min-snapshots-to-keep"] = json!("2")).await;
    commit(&mut table, 1, 6 * DAY_MS).await;
    assert_eq!(data_files(&world).await, 3);
}

#[tokio::test]
async fn data_file_that_only_an_unnamed_snapshot_has_added_again_stays() {
    let world = World::without_catalog();
    let mut table = prepared(&world).await;
    let mut manifests = world.current_manifests().await;
    world.commit_manifests(&manifests[1..]).await;
    manifests[0] = copy_of(&world, &manifests[0]).await;
    world.commit_manifests(&manifests).await;
    world.commit_manifests(&manifests[1..]).await;
    world.edit(|table| table["properties"]["history.expire.min-snapshots-to-keep"] = json!("3")).await;
    commit(&mut table, 1, 6 * DAY_MS).await;
    assert_eq!(world.metadata().await.snapshots.len(), 4);
    assert_eq!(data_files(&world).await, 3);
}

#[tokio::test]
async fn manifest_that_another_engine_has_listed_again_stays() {
    let world = World::without_catalog();
    let mut table = prepared(&world).await;
    let manifests = world.current_manifests().await;
    world.commit_manifests(&manifests[1..]).await;
    world.commit_manifests(&manifests).await;
    world.edit(|table| table["properties"]["history.expire.min-snapshots-to-keep"] = json!("2")).await;
    commit(&mut table, 1, 6 * DAY_MS).await;
    assert!(world.warehouse.read(&manifests[0].location).await.is_ok());
}

#[tokio::test]
async fn file_that_another_engine_has_added_from_another_table_stays() {
    let world = World::without_catalog();
    for location in ["file:///lake/t2/data/a.parquet", "file:///lake/t/nested/data/a.parquet"] {
        let mut table = prepared(&world).await;
        let own = world.current_manifests().await;
        let added = world.add_file(location).await;
        world.commit_manifests(&[own.as_slice(), std::slice::from_ref(&added)].concat()).await;
        world.commit_manifests(&own).await;
        expire_history(&mut table, 6).await;
        assert!(world.warehouse.read(&added.location).await.is_err());
        assert!(world.warehouse.read(location).await.is_ok(), "{location}");
    }
}

#[tokio::test]
async fn cleanup_deletes_nothing_if_the_expiry_was_disabled_during_its_commit() {
    let world = World::without_catalog();
    prepared(&world).await;
    let mut metadata = world.metadata().await;
    let expired = [metadata.snapshots.remove(0)];
    for is_enabled in [false, true] {
        metadata.properties.insert("gc.enabled".to_owned(), is_enabled.to_string());
        cleanup::delete_expired(&world.warehouse, &metadata, &expired).await.unwrap();
        assert_eq!(world.warehouse.read(&expired[0].manifest_list).await.is_err(), is_enabled);
    }
}

#[tokio::test]
async fn first_commit_repairs_the_history_that_a_worker_of_level_4_left() {
    let world = World::without_catalog();
    let mut table = prepared(&world).await;
    world.commit_as_other_engine().await;
    for _ in 0..3 {
        commit(&mut table, 1, 0).await;
    }
    assert!(!table.needs_repair());
    let edit = |table: &mut Value| {
        table["snapshots"] = json!([2, 4, 5].map(|index| table["snapshots"][index].clone()));
        table["properties"]["write.metadata.previous-versions-max"] = json!("20");
        table["properties"].as_object_mut().unwrap().remove(SEQUENCE_NUMBER);
    };
    world.edit(edit).await;
    let mut table = world.open().await.unwrap();
    assert!(table.needs_repair());
    commit(&mut table, 1, 0).await;
    let metadata = world.metadata().await;
    assert_eq!(metadata.ancestors(metadata.current_snapshot_id).count(), metadata.snapshots.len());
    assert_eq!(metadata.previous_versions(), 100);
    assert_eq!(world.check().await, 6);
}

#[tokio::test]
async fn rollback_rewinds_the_positions_even_if_the_abandoned_snapshot_has_expired() {
    for world in World::both().await {
        for remaining in [1, 2] {
            let mut table = prepared(&world).await;
            let edit = |table: &mut Value| {
                set_current(table, 0);
                table["snapshots"].as_array_mut().unwrap().truncate(remaining);
            };
            world.edit(edit).await;
            assert_eq!(table.is_current().await, Ok(false));
            assert_eq!(table.commit(&append(&table, 1), 0).await, Ok(Outcome::Superseded));
            assert_eq!([table.positions(), table.abandoned_positions()], [Some("1"), Some("2")]);
            expire_history(&mut table, 6).await;
            assert_eq!(world.check().await, 3);
        }
        assert_eq!(data_files(&world).await, 3, "the abandoned file is deleted");
    }
}

#[tokio::test]
async fn rollback_to_unknown_positions_fails_until_an_operator_accepts_it() {
    let world = World::without_catalog();
    let mut table = prepared(&world).await;
    world.commit_as_other_engine().await;
    commit(&mut table, 1, 6 * DAY_MS).await;
    world.edit(|table| set_current(table, 0)).await;
    assert!(world.open().await.unwrap_err().to_string().contains("cairn.accept-rollback to 4"));
    world.edit(|table| table["properties"]["cairn.accept-rollback"] = json!("4")).await;
    commit(&mut table, 1, 0).await;
    world.edit(|table| set_current(table, 0)).await;
    assert!(table.is_current().await.is_err());
}

#[tokio::test]
async fn earlier_metadata_file_shows_a_rollback_whose_snapshots_have_expired() {
    let earlier = "file:///lake/t/metadata/earlier.json";
    for world in World::both().await {
        for current in [0, 1] {
            let table = prepared(&world).await;
            world.edit(|table| set_current(table, current)).await;
            world.commit_as_other_engine().await;
            world.commit_as_other_engine().await;
            let content = world.document().await.to_string();
            world.warehouse.write(earlier, vec![content.into()]).await.unwrap();
            let expire = |table: &mut Value| {
                table["snapshots"].as_array_mut().unwrap().drain(..3);
                table["metadata-log"] = json!([{"metadata-file": earlier, "timestamp-ms": 0}]);
            };
            world.edit(expire).await;
            assert_eq!(table.is_current().await.is_err(), current == 0);
            world.warehouse.delete(earlier).await.unwrap();
            assert_eq!(table.is_current().await, Ok(true));
        }
    }
}

#[tokio::test]
async fn metadata_of_a_catalog_in_the_folder_stops_commits_and_a_temporary_file_does_not() {
    let world = World::without_catalog();
    let mut table = prepared(&world).await;
    let name = "12345678-1234-4234-8234-123456789012.metadata.json";
    world.warehouse.store.put(&format!("t/metadata/{name}"), Vec::new()).await.unwrap();
    commit(&mut table, 1, 0).await;
    world.warehouse.store.put(&format!("t/metadata/00000-{name}"), Vec::new()).await.unwrap();
    assert!(table.commit(&append(&table, 1), 0).await.unwrap_err().to_string().contains("--catalog"));
    assert!(table.is_current().await.is_err());
    assert_eq!(world.check().await, 3);
}
