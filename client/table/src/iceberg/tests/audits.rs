//! Audits of tables that have lost files or have forked, and of healthy ones that change meanwhile.

use std::pin::pin;
use std::time::Duration;

use serde_json::{Value, json};

use super::faults::Fault;
use super::world::{DAY_MS, World, append};
use super::{commit, prepared};
use crate::iceberg::Outcome;

async fn damage(world: &World) -> Option<String> {
    world.audit().await.damage.unwrap()
}

/// Stores a copy of `base` as a catalog would, and returns its location.
async fn write_version(world: &World, base: &Value, name: &str, previous: &str) -> String {
    let mut document = base.clone();
    document["metadata-log"] = json!([{"metadata-file": previous, "timestamp-ms": 0}]);
    let location = format!("file:///lake/t/metadata/{name}.metadata.json");
    world.warehouse.write(&location, vec![document.to_string().into()]).await.unwrap();
    location
}

#[tokio::test]
async fn each_missing_file_of_the_current_snapshot_is_reported_until_it_is_restored() {
    for world in World::both().await {
        assert_eq!(damage(&world).await, None);
        prepared(&world).await;
        let store = &world.warehouse.store;
        let mut reported = 0;
        for object in store.list("t").await.unwrap() {
            let content = store.get(&object.name).await.unwrap();
            store.delete(&object.name).await.unwrap();
            if let Some(message) = damage(&world).await {
                assert!(message.contains(&object.name), "{message}");
                store.put(&object.name, vec![content.slice(..0)]).await.unwrap();
                assert_eq!(damage(&world).await, Some(message));
                reported += 1;
            }
            store.put(&object.name, vec![content]).await.unwrap();
            assert_eq!(damage(&world).await, None);
        }
        assert_eq!(reported, 5, "two data files, their manifests and one manifest list");
    }
}

#[tokio::test]
async fn commits_and_expiry_during_any_request_of_an_audit_are_no_damage() {
    for world in World::both().await {
        for step in 0.. {
            let mut table = prepared(&world).await;
            world.faults.arm(step, Fault::Stall);
            let mut stalled = pin!(world.audit());
            tokio::select! {
                _ = &mut stalled => break,
                () = world.faults.stalled.notified() => {}
            }
            world.commit_manifests(&[]).await;
            for _ in 0..2 {
                commit(&mut table, 1, 6 * DAY_MS).await;
            }
            world.faults.resumed.notify_one();
            assert_eq!(stalled.await.damage.ok().flatten(), None, "{step}");
        }
    }
}

#[tokio::test]
async fn second_commit_of_another_catalog_is_a_fork_and_a_lost_race_is_none() {
    let world = World::with_catalog().await;
    let mut table = prepared(&world).await;
    let own = world.document().await;
    let registered = write_version(&world, &own, "00002-own", "").await;
    world.commit_as_other_engine().await;
    let other = world.document().await;
    world.edit(|document| *document = own).await;
    let first = write_version(&world, &other, "00003-other", &registered).await;
    write_version(&world, &other, "00004-lost", &registered).await;
    assert_eq!(damage(&world).await, None);
    write_version(&world, &other, "00004-other", &first).await;
    for _ in 0..2 {
        assert!(damage(&world).await.unwrap().contains(&first));
        commit(&mut table, 1, 0).await;
    }
    world.edit(|document| document["properties"]["gc.enabled"] = json!("false")).await;
    assert_eq!(damage(&world).await, None);
}

#[tokio::test]
async fn commit_to_a_damaged_table_expires_nothing() {
    let world = World::without_catalog();
    let mut table = prepared(&world).await;
    let append = append(&table, 1).with_expiry(false);
    assert_eq!(table.commit(&append, 6 * DAY_MS).await, Ok(Outcome::Committed));
    assert_eq!(world.metadata().await.snapshots.len(), 3);
}

#[tokio::test]
async fn commits_continue_after_a_manifest_is_lost() {
    let world = World::without_catalog();
    let mut table = prepared(&world).await;
    let store = &world.warehouse.store;
    for object in store.list("t").await.unwrap() {
        if object.name.ends_with(".avro") && !object.name.contains("snap-") {
            store.delete(&object.name).await.unwrap();
        }
    }
    assert!(damage(&world).await.is_some());
    for _ in 0..110 {
        let append = append(&table, 1).with_expiry(false);
        assert_eq!(table.commit(&append, 0).await, Ok(Outcome::Committed));
    }
}

#[tokio::test]
async fn pause_grows_with_the_requests_of_an_audit() {
    let world = World::without_catalog();
    let mut table = prepared(&world).await;
    assert_eq!(world.audit().await.pause, Duration::from_secs(60));
    world.faults.arm(0, Fault::Fail);
    assert_eq!(world.audit().await.pause, Duration::from_secs(10));
    for _ in 0..46 {
        commit(&mut table, 1, 0).await;
    }
    assert_eq!(world.audit().await.pause, Duration::from_secs(2 * (2 + 48)));
}
