//! The registry while its leader is killed, paused or cut off, and during an adoption with a write in flight.

use super::{Registry, avro, start};
use crate::fixture;
use anyhow::{Context as _, Result, ensure};
use cairn_client::{Client, NewTopic, Record};
use cairn_tests::{cluster::Cluster, waiting::eventually};
use serde_json::{Value, json};
use std::{cell::RefCell, collections::BTreeMap, time::Duration};
use tokio::{
    task::block_in_place,
    time::{sleep, timeout},
};

/// The field name and subject of each acknowledged id.
type Acknowledged = RefCell<BTreeMap<u64, (String, String)>>;

/// Returns the registry's leader, once all three replicas are in sync.
async fn leader(client: &Client) -> Result<u8> {
    eventually("three replicas are in sync", async || {
        let partition = client.admin().describe_topic("_schemas").await?.partitions.remove(0);
        Ok(partition.leader.filter(|_| partition.isr.len() == 3).map(u8::try_from).transpose()?)
    })
    .await
}

fn registry_of(cluster: &Cluster, broker: u8) -> Result<Registry> {
    Ok(Registry::at(cluster.broker(broker)?.http_address()))
}

/// Registers distinct schemas without retries. The writers of all brokers compete for the versions of the same subjects.
async fn write(cluster: &RefCell<Cluster>, broker: u8, acknowledged: &Acknowledged) -> Result<()> {
    for number in 0_u32.. {
        sleep(Duration::from_millis(50)).await;
        let Ok(registry) = registry_of(&cluster.borrow(), broker) else { continue };
        let subject = format!("s{}", acknowledged.borrow().len() / 8);
        let field = format!("f{broker}_{number}_");
        let request = format!("POST /subjects/{subject}/versions");
        match registry.send(&request, &avro("R", &[&field])).await {
            Ok((200, response)) => {
                let id = response["id"].as_u64().context("an id")?;
                ensure!(
                    acknowledged.borrow_mut().insert(id, (field, subject)).is_none(),
                    "S1: id {id} was reused"
                );
            }
            Ok((status, response)) => ensure!(status >= 500, "{response}"),
            // The broker was killed or paused.
            Err(_) => {}
        }
    }
    Ok(())
}

async fn wait_for_progress(acknowledged: &Acknowledged) -> Result<()> {
    let target = acknowledged.borrow().len() + 6;
    eventually("further registrations", async || Ok((acknowledged.borrow().len() >= target).then_some(())))
        .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn failovers_lose_no_registration_and_reuse_no_id() -> Result<()> {
    let fixture = fixture()?;
    let (cluster, _) = start::<3>(&fixture, &[]).await?;
    let client = cluster.client().await?;
    let cluster = RefCell::new(cluster);
    let acknowledged = Acknowledged::default();
    let faults = async {
        wait_for_progress(&acknowledged).await?;
        let paused = leader(&client).await?;
        cluster.borrow().pause(paused, true)?;
        wait_for_progress(&acknowledged).await?;
        cluster.borrow().pause(paused, false)?;
        wait_for_progress(&acknowledged).await?;
        let killed = leader(&client).await?;
        block_in_place(|| cluster.borrow_mut().kill(killed))?;
        wait_for_progress(&acknowledged).await
    };
    let [first, second, third] = [1, 2, 3].map(|broker| Box::pin(write(&cluster, broker, &acknowledged)));
    tokio::select! {
        result = Box::pin(faults) => result?,
        result = first => result?,
        result = second => result?,
        result = third => result?,
    }
    let mut cluster = cluster.into_inner();
    block_in_place(|| cluster.kill_all().and_then(|()| cluster.start_all()))?;
    let listed = registry_of(&cluster, 1)?.get("/schemas").await?;
    let mut stored = BTreeMap::new();
    for version in listed.as_array().context("a list")? {
        ensure!(stored.insert(version["id"].as_u64(), version).is_none(), "S1: {version} shares its id");
    }
    for (id, (field, subject)) in acknowledged.into_inner() {
        let version = stored.get(&Some(id)).with_context(|| format!("S2: id {id} is lost"))?;
        ensure!(
            version["subject"] == subject && version.to_string().contains(&field),
            "S1: {field} became {version}"
        );
    }
    Ok(())
}

/// Registers a subject while `stale` is paused, and then requests it from that broker while the others are paused.
async fn expect_no_stale_response(cluster: &Cluster, stale: u8, subject: &str) -> Result<()> {
    let others = [stale % 3 + 1, (stale + 1) % 3 + 1];
    cluster.pause(stale, true)?;
    let id = registry_of(cluster, others[0])?.register(subject, &avro(subject, &[])).await?;
    others.iter().try_for_each(|broker| cluster.pause(*broker, true))?;
    cluster.pause(stale, false)?;
    let registry = registry_of(cluster, stale)?;
    let check = async |path: &str| {
        let request = format!("GET {path}");
        // Waiting for the other brokers is correct too.
        if let Ok(result) = timeout(Duration::from_secs(1), registry.send(&request, &Value::Null)).await {
            let (status, response) = result?;
            ensure!(
                status >= 500 || (status == 200 && response.to_string().contains(subject)),
                "{path}: {response}"
            );
        }
        Ok(())
    };
    let by_id = format!("/schemas/ids/{id}");
    let latest = format!("/subjects/{subject}/versions/latest");
    tokio::try_join!(check(&by_id), check(&latest), check("/subjects"))?;
    others.iter().try_for_each(|broker| cluster.pause(*broker, false))?;
    ensure!(registry.get(&latest).await?["id"] == id);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cut_off_broker_never_reports_an_existing_schema_as_missing() -> Result<()> {
    let fixture = fixture()?;
    let (cluster, registries) = start::<3>(&fixture, &[]).await?;
    for registry in registries {
        ensure!(registry.error("GET /schemas/ids/1", &Value::Null).await?.0 == 40403);
    }
    Box::pin(expect_no_stale_response(&cluster, 3, "created_the_topic")).await?;
    let leader = leader(&cluster.client().await?).await?;
    Box::pin(expect_no_stale_response(&cluster, leader, "after_the_failover")).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn write_after_adoption_waits_for_the_previous_owners_transaction() -> Result<()> {
    let fixture = fixture()?;
    let (cluster, [registry]) = start(&fixture, &[]).await?;
    let client = cluster.client().await?;
    client.admin().create_topic(NewTopic::named("_schemas").partitions(1)).await?;
    let stored = |version: u32| {
        let key = json!({"keytype": "SCHEMA", "subject": "s", "version": version, "magic": 1});
        let value = json!({"id": version, "schema": avro("R", &[])["schema"]});
        Record::to("_schemas").key(key.to_string()).value(value.to_string())
    };
    let mut producer = client.producer().transactional("owner").build().await?;
    let mut aborted = producer.begin();
    aborted.send(stored(9)).await?;
    aborted.flush().await?;
    aborted.abort().await?;
    let mut open = producer.begin();
    open.send(stored(1)).await?;
    open.flush().await?;
    ensure!(client.schemas().adopt().await?);
    assert_eq!(registry.get("/subjects").await?, json!([]));

    let new = avro("R", &["a"]);
    ensure!(timeout(Duration::from_millis(300), registry.register("s", &new)).await.is_err());
    open.commit().await?;
    registry.register("s", &new).await?;
    assert_eq!(registry.get("/subjects/s/versions").await?, json!([1, 2]));
    Ok(())
}
