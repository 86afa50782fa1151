//! Commits against a store and a catalog that fail or stall at each request, beside other workers and other engines.

mod audits;
mod faults;
mod formats;
pub(super) mod history;
mod mock_catalog;
mod partitions;
mod world;

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::atomic::Ordering;

use serde_json::{Value, json};

use super::merge::MERGE_MANIFESTS;
use super::*;
use faults::Fault;
use world::{DAY_MS, World, append, append_with_column, position};

/// Commits twice. A later commit that adds a column then also merges manifests and expires a snapshot.
async fn prepared(world: &World) -> Table {
    world.reset().await;
    let mut table = world.open().await.unwrap();
    for _ in 0..2 {
        commit(&mut table, 1, 0).await;
    }
    table
}

async fn commit(table: &mut Table, rows: u64, now_ms: i64) {
    let append = append(table, rows);
    assert_eq!(table.commit(&append, now_ms).await, Ok(Outcome::Committed));
}

async fn commit_with_retry(table: &mut Table, append: &Append) -> Outcome {
    match table.commit(append, 6 * DAY_MS).await {
        Ok(outcome) => outcome,
        Err(_) => table.commit(append, 6 * DAY_MS).await.unwrap(),
    }
}

#[tokio::test]
async fn failure_of_any_request_neither_loses_nor_repeats_rows() {
    for world in World::both().await {
        for fault in [Fault::Fail, Fault::LoseResponse] {
            for step in 0.. {
                let mut table = prepared(&world).await;
                let append = append_with_column(&table, 3);
                world.faults.arm(step, fault);
                assert_eq!(
                    commit_with_retry(&mut table, &append).await,
                    Outcome::Committed,
                    "{fault:?} {step}"
                );
                if world.faults.disarm() {
                    assert!(step >= 12, "a commit has more than {step} requests");
                    break;
                }
                assert_eq!(world.check().await, 5, "{fault:?} {step}");
                assert_eq!(table.schema().fields.len(), 2);
            }
        }
    }
}

#[tokio::test]
async fn failure_of_any_request_during_creation_leaves_a_usable_table() {
    for world in World::both().await {
        for fault in [Fault::Fail, Fault::LoseResponse] {
            for step in 0.. {
                world.reset().await;
                world.faults.arm(step, fault);
                let _first = world.open().await;
                let is_past_the_end = world.faults.disarm();
                commit(&mut world.open().await.unwrap(), 1, 0).await;
                assert_eq!(world.check().await, 1);
                if is_past_the_end {
                    break;
                }
            }
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Rival {
    Worker,
    /// The stalled request arrives after its worker has given up on it, and has repeated the commit.
    Retry,
    Engine,
}

#[tokio::test]
async fn commit_that_stalls_at_any_request_neither_loses_nor_repeats_rows() {
    for world in World::both().await {
        for rival in [Rival::Worker, Rival::Retry, Rival::Engine] {
            for step in 0.. {
                let mut table = prepared(&world).await;
                // Without a catalog, the rival then also deletes the version that the stalled worker will create.
                world
                    .edit(|table| table["properties"]["write.metadata.previous-versions-max"] = json!("2"))
                    .await;
                let mut twin = world.open().await.unwrap();
                let append = append_with_column(&table, 100);
                world.faults.arm(step, Fault::Stall);
                let mut stalled = pin!(commit_with_retry(&mut table, &append));
                tokio::select! {
                    _ = &mut stalled => break,
                    () = world.faults.stalled.notified() => {}
                }
                let mut expected = 102;
                match rival {
                    Rival::Worker => {
                        twin = world.open().await.unwrap();
                        for day in 0..4 {
                            commit(&mut twin, 1, (day + 2) * 6 * DAY_MS).await;
                        }
                        expected = position(&twin);
                    }
                    Rival::Retry => {
                        assert_eq!(commit_with_retry(&mut twin, &append).await, Outcome::Committed)
                    }
                    Rival::Engine => world.commit_as_other_engine().await,
                }
                world.faults.resumed.notify_one();
                let outcome = stalled.await;
                assert!(outcome == Outcome::Committed || rival == Rival::Worker, "{rival:?} {step}");
                assert_eq!(world.check().await, expected, "{rival:?} {step}");
                if rival == Rival::Engine {
                    assert!(world.current_manifests().await.contains(&world::foreign_manifest()), "{step}");
                }
            }
        }
    }
}

#[tokio::test]
async fn workers_that_race_in_a_folder_append_each_row_once() {
    async fn work(world: &World, rows: u64) -> u64 {
        let mut table = world.open().await.unwrap();
        let mut committed = 0;
        for _ in 0..5 {
            let append = append(&table, rows);
            committed += u64::from(commit_with_retry(&mut table, &append).await == Outcome::Committed);
        }
        committed
    }
    let folder = tempfile::tempdir().unwrap();
    let world = World::in_folder(folder.path());
    let (first, second) = tokio::join!(work(&world, 2), work(&world, 3));
    assert!(first + second > 0);
    assert!(world.check().await >= 2 * first + 3 * second);
}

#[tokio::test]
async fn long_history_keeps_few_files_and_no_unused_one() {
    let world = World::without_catalog();
    let mut table = world.open().await.unwrap();
    for count in 0..230 {
        commit(&mut table, 1, count * DAY_MS / 4).await;
    }
    assert_eq!(world.check().await, 230);
    assert!(world.current_manifests().await.len() < MERGE_MANIFESTS / 2);
    let metadata = world.metadata().await;
    assert_eq!(
        [metadata.snapshots.len(), metadata.snapshot_log.len(), metadata.metadata_log.len()],
        [21, 21, 100]
    );
    let mut used = BTreeSet::new();
    for snapshot in &metadata.snapshots {
        used.insert(snapshot.manifest_list.clone());
        used.extend(world.manifests(snapshot).await.into_iter().map(|manifest| manifest.location));
    }
    let stored = world.warehouse.store.list("t/metadata").await.unwrap();
    assert_eq!(stored.len(), used.len() + 101 + 1, "the others are the metadata files and the hint");
    assert_eq!(table.commit_delay_ms(1, 1000, 230 * DAY_MS), 1000);
}

#[tokio::test]
async fn expiry_keeps_the_files_of_a_tagged_snapshot() {
    for world in World::both().await {
        let mut table = prepared(&world).await;
        let tagged = world.metadata().await.snapshots[0].snapshot_id;
        world
            .edit(|metadata| metadata["refs"]["audit"] = json!({"type": "tag", "snapshot-id": tagged}))
            .await;
        world.commit_as_other_engine().await;
        for day in 1..5 {
            let append = append_with_column(&table, 1);
            assert_eq!(table.commit(&append, 6 * day * DAY_MS).await, Ok(Outcome::Committed));
        }
        assert_eq!(world.check().await, 6);
        assert_eq!(world.metadata().await.snapshots.len(), 3);
    }
}

#[tokio::test]
async fn allowance_for_small_files_survives_a_restart() {
    let world = World::without_catalog();
    let mut table = world.open().await.unwrap();
    for _ in 0..60 {
        assert_eq!(table.commit_delay_ms(1, 1000, DAY_MS), 1000);
        commit(&mut table, 1, DAY_MS).await;
    }
    let table = world.open().await.unwrap();
    assert_eq!([1, 8 << 20].map(|bytes| table.commit_delay_ms(bytes, 1000, DAY_MS)), [15_000, 1000]);
}

#[tokio::test]
async fn commit_of_only_positions_supersedes_other_workers() {
    for world in World::both().await {
        let mut first = world.open().await.unwrap();
        let mut second = world.open().await.unwrap();
        assert_eq!(first.commit(&Append::new("0".to_owned(), None, 1000), 0).await, Ok(Outcome::Committed));
        let late = append(&second, 1);
        assert_eq!(second.commit(&late, 0).await, Ok(Outcome::Superseded));
        assert_eq!(second.positions(), Some("0"));
        commit(&mut second, 1, 0).await;
        assert_eq!(world.check().await, 1);
    }
}

#[tokio::test]
async fn changed_schema_or_dropped_table_supersedes_a_commit() {
    for world in World::both().await {
        let mut table = prepared(&world).await;
        let stale = append_with_column(&table, 1);
        // Another engine has added a column and dropped it again.
        world.edit(|metadata| metadata["last-column-id"] = json!(50)).await;
        assert_eq!(table.commit(&stale, 0).await, Ok(Outcome::Superseded));
        assert_eq!(table.last_column_id(), 50);
        let stale = append(&table, 1);
        world.reset().await;
        assert_eq!(table.commit(&stale, 0).await, Ok(Outcome::Superseded));
        assert!(world.warehouse.store.list("t/metadata").await.unwrap().is_empty());
        let created = world.open().await.unwrap();
        assert_ne!(created.uuid(), table.uuid());
        assert_eq!(table.commit(&stale, 0).await, Ok(Outcome::Superseded));
        assert_eq!(table.positions(), None);
    }
}

#[tokio::test]
async fn table_is_current_until_its_positions_schema_or_identity_change() {
    for world in World::both().await {
        let table = prepared(&world).await;
        assert_eq!(table.is_current().await, Ok(true));
        world.commit_as_other_engine().await;
        assert_eq!(table.is_current().await, Ok(true));
        world.edit(|metadata| metadata["last-column-id"] = json!(50)).await;
        assert_eq!(table.is_current().await, Ok(false));

        let table = prepared(&world).await;
        commit(&mut world.open().await.unwrap(), 1, 0).await;
        assert_eq!(table.is_current().await, Ok(false));

        let table = prepared(&world).await;
        world.reset().await;
        assert_eq!(table.is_current().await, Ok(false));
        // The new table has the same positions and schema.
        assert_eq!(prepared(&world).await.is_current().await, Ok(true));
        assert_eq!(table.is_current().await, Ok(false));
    }
}

#[tokio::test]
async fn dropped_column_is_remembered_after_its_schema_is_removed() {
    for world in World::both().await {
        let mut table = prepared(&world).await;
        let wider = append_with_column(&table, 1);
        assert_eq!(table.commit(&wider, 0).await, Ok(Outcome::Committed));
        assert_eq!(world.document().await["properties"].get("cairn.columns"), None);
        world
            .edit(|metadata| metadata["current-schema-id"] = metadata["schemas"][0]["schema-id"].clone())
            .await;
        commit(&mut world.open().await.unwrap(), 1, 0).await;
        world.edit(|metadata| metadata["schemas"].as_array_mut().unwrap().truncate(1)).await;
        assert_eq!(world.open().await.unwrap().schema().lineage.name_count(), 1);
    }
}

#[tokio::test]
async fn commit_keeps_what_other_engines_wrote() {
    for world in World::both().await {
        let mut table = prepared(&world).await;
        let pointers =
            ["/future", "/properties/owner", "/refs/main/min-snapshots-to-keep", "/snapshots/0/future"];
        let edit = |metadata: &mut Value| {
            metadata["future"] = json!({"a": [1]});
            metadata["properties"]["owner"] = json!("sales");
            metadata["refs"]["main"]["min-snapshots-to-keep"] = json!(9);
            metadata["snapshots"][0]["future"] = json!(true);
        };
        world.edit(edit).await;
        let before = world.document().await;
        commit(&mut table, 1, 9 * DAY_MS).await;
        let after = world.document().await;
        for pointer in pointers {
            assert_eq!(after.pointer(pointer), Some(before.pointer(pointer).unwrap()), "{pointer}");
        }
    }
}

#[tokio::test]
async fn table_that_a_worker_could_damage_is_rejected_without_a_write() {
    for world in World::both().await {
        for (key, value, advice) in [
            ("location", json!("file:///etc/t"), "--warehouse"),
            ("location", json!("file:///lake/../etc"), "--warehouse"),
            ("format-version", json!(3), "version 3"),
            ("properties", json!({}), "cairn.positions"),
            ("current-snapshot-id", json!(5), "not listed"),
            ("current-snapshot-id", json!(-1), "no current snapshot"),
        ] {
            let mut table = prepared(&world).await;
            world.edit(|metadata| metadata[key] = value).await;
            let before = world.warehouse.store.list("").await.unwrap();
            let append = append(&table, 1);
            let error = table.commit(&append, 0).await.unwrap_err();
            assert!(error.kind() == ErrorKind::Table && error.to_string().contains(advice), "{error}");
            assert_eq!(world.warehouse.store.list("").await.unwrap(), before);
        }
    }
}

#[tokio::test]
async fn copied_table_and_store_without_conditions_are_rejected() {
    let world = World::without_catalog();
    prepared(&world).await;
    world.faults.ignores_conditions.store(true, Ordering::Relaxed);
    assert!(world.open().await.unwrap_err().to_string().contains("conditional writes"));
    world.edit(|metadata| metadata["location"] = json!("file:///lake/original")).await;
    assert!(world.open().await.unwrap_err().to_string().contains("copied"));
}

#[tokio::test]
async fn commit_that_races_with_the_deletion_of_its_table_does_not_continue_it() {
    let world = World::without_catalog();
    let mut rejected = 0;
    for step in 0.. {
        let mut table = prepared(&world).await;
        let append = append(&table, 1);
        world.faults.arm(step, Fault::Stall);
        let mut stalled = pin!(table.commit(&append, 0));
        tokio::select! {
            _ = &mut stalled => break,
            () = world.faults.stalled.notified() => {}
        }
        world.reset().await;
        world.faults.resumed.notify_one();
        let _outcome = stalled.await;
        match world.open().await {
            Ok(reopened) => assert_eq!(reopened.positions(), None, "{step}"),
            Err(error) => {
                assert!(error.to_string().contains("delete the whole table"), "{step}: {error}");
                rejected += 1;
            }
        }
    }
    assert!(rejected > 0);
}

#[tokio::test]
async fn properties_decide_how_many_metadata_files_remain() {
    let world = World::without_catalog();
    let mut table = prepared(&world).await;
    for (key, value, expected) in
        [("previous-versions-max", "2", 3), ("delete-after-commit.enabled", "false", 5)]
    {
        let property = format!("write.metadata.{key}");
        world.edit(|metadata| metadata["properties"][property.as_str()] = json!(value)).await;
        commit(&mut table, 1, 0).await;
        let stored = world.warehouse.store.list("t/metadata").await.unwrap();
        assert_eq!(stored.iter().filter(|object| object.name.ends_with(".json")).count(), expected, "{key}");
        assert_eq!(world.metadata().await.metadata_log.len(), 2);
    }
}

#[tokio::test]
async fn expired_token_is_renewed_and_errors_quote_no_secret() {
    let world = World::with_catalog().await;
    let mut table = prepared(&world).await;
    *world.mock.as_ref().unwrap().token.lock() = "second-token".to_owned();
    commit(&mut table, 1, 0).await;
    for credentials in ["credential=id:wrong-hunter2", "token=wrong-hunter2"] {
        world.write_credentials(credentials);
        let message = world.open().await.unwrap_err().to_string();
        assert!(message.contains("--catalog-credentials") && !message.contains("hunter2"), "{message}");
    }
    world.write_credentials("token=second-token");
    commit(&mut table, 1, 0).await;
}
