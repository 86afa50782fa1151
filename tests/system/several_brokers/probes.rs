//! `/livez`, `/readyz` and `/safe-to-stop` as an orchestrator uses them.

use super::{TIMEOUT, create_replicated, eventually, fixture, start_three};
use anyhow::{Context as _, Result};
use cairn_access::AclMode;
use cairn_client::{AdminError, Client, NewTopic, Record};
use cairn_tests::{
    cluster::{Cluster, ClusterOptions},
    http::Http,
    relay::Relay,
};
use rustix::process::Signal;
use std::time::Duration;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    task::{JoinSet, block_in_place},
    time::timeout,
};

/// The status code and the body.
async fn get(cluster: &Cluster, broker: u8, path: &str) -> Result<(u16, String)> {
    let http = Http::new(cluster.broker(broker)?.http_address(), None);
    timeout(TIMEOUT / 3, http.get(path)).await.context("a response")?
}

async fn wait_until_ok(cluster: &Cluster, broker: u8, path: &str) -> Result<()> {
    eventually(path, async || {
        let (code, body) = get(cluster, broker, path).await?;
        anyhow::ensure!(code == 200, "{path} of broker {broker}: {code} {body}");
        Ok(Some(()))
    })
    .await
}

/// Starts a cluster whose broker 3 has just begun to copy the topic `orders` into an empty directory.
async fn catching_up(fixture: &cairn_tests::fixture::Fixture, acl_mode: AclMode) -> Result<Cluster> {
    // Catching up takes several round trips, which leaves time to check the probes meanwhile.
    let round_trip = Some(Duration::from_millis(200));
    let options = ClusterOptions { round_trip, ..ClusterOptions::of(3).expecting_warnings() };
    let options = options.argument("--super-users", "User:ANONYMOUS");
    let mut cluster = block_in_place(|| Cluster::start(fixture, &options))?;
    let client = cluster.client().await?;
    client.admin().set_acl_mode(acl_mode).await?;
    create_replicated(&client, "orders", 1).await?;
    let producer = client.producer().build().await?;
    let mut deliveries = Vec::new();
    for _ in 0..100 {
        deliveries.push(producer.send(Record::to("orders").value(vec![7; 200_000])).await?);
    }
    for delivery in deliveries {
        delivery.await?;
    }
    cluster.stop(3)?;
    cluster.wipe(3)?;
    block_in_place(|| cluster.start_one(3))?;
    Ok(cluster)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn first_request_to_a_new_cluster_may_need_the_latest_level() -> Result<()> {
    let fixture = fixture()?;
    let round_trip = Some(Duration::from_millis(200));
    let options = ClusterOptions { round_trip, ..ClusterOptions::of(3).expecting_warnings() };
    let mut cluster = Cluster::stopped(&fixture, &options)?;
    let mut requests = JoinSet::new();
    for address in cluster.addresses() {
        requests.spawn(async move {
            let client = Client::builder(address).wait_for_broker(TIMEOUT).build().await?;
            match client.admin().set_acl_mode(AclMode::Off).await {
                // The broker stalled, or the controller changed. A rejection still fails the test.
                Err(AdminError::OutcomeUnknown { .. }) => client.admin().set_acl_mode(AclMode::Off).await?,
                result => result?,
            }
            anyhow::Ok(())
        });
    }
    block_in_place(|| cluster.start_all())?;
    requests.join_all().await.into_iter().collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn first_topics_of_a_new_cluster_prefer_every_broker_as_a_leader() -> Result<()> {
    let fixture = fixture()?;
    // The controller's own broker is then unfenced well before the others.
    let round_trip = Some(Duration::from_millis(200));
    let options = ClusterOptions { round_trip, ..ClusterOptions::of(3).expecting_warnings() };
    let mut cluster = Cluster::stopped(&fixture, &options)?;
    let mut requests = JoinSet::new();
    for (index, address) in cluster.addresses().into_iter().enumerate() {
        requests.spawn(async move {
            let client = Client::builder(address).wait_for_broker(TIMEOUT).build().await?;
            let name = format!("first-{index}");
            match client.admin().create_topic(NewTopic::named(name.as_str()).partitions(3)).await {
                // The broker stalled, or the controller changed.
                Err(AdminError::OutcomeUnknown { .. }) => return Ok(()),
                result => result?,
            };
            let partitions = client.admin().describe_topic(&name).await?.partitions;
            let mut preferred: Vec<_> = partitions.iter().map(|partition| partition.replicas[0]).collect();
            preferred.sort_unstable();
            anyhow::ensure!(preferred == [1, 2, 3], "{name} prefers the brokers {preferred:?}");
            Ok(())
        });
    }
    block_in_place(|| cluster.start_all())?;
    requests.join_all().await.into_iter().collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn readiness_names_no_topic_while_acls_are_enforced() -> Result<()> {
    let fixture = fixture()?;
    let cluster = catching_up(&fixture, AclMode::Enforce).await?;
    assert_eq!(get(&cluster, 3, "/readyz").await?.1, "not ready: catching up: 0 of 1 replicas are in sync\n");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn emptied_broker_is_ready_only_once_it_is_in_sync_and_votes() -> Result<()> {
    let fixture = fixture()?;
    let mut cluster = catching_up(&fixture, AclMode::Off).await?;
    let (code, body) = get(&cluster, 3, "/readyz").await?;
    assert!(code == 503 && body.contains("0 of 1 replicas are in sync; waiting for orders/0"), "{body}");
    assert!(get(&cluster, 3, "/metrics").await?.1.contains("cairn_ready 0"));
    let (code, body) = get(&cluster, 1, "/safe-to-stop").await?;
    assert!(code == 503 && body.contains("too few in-sync replicas would remain for orders/0"), "{body}");
    let direct = cairn_client::Client::connect(cluster.broker(3)?.grpc_address()).await?;
    assert_eq!(direct.admin().list_topics().await?.len(), 1, "clients are served meanwhile");

    wait_until_ok(&cluster, 3, "/readyz").await?;
    assert!(direct.admin().describe_topic("orders").await?.partitions[0].isr.contains(&3));
    // The quorum now depends on the vote of broker 3.
    cluster.kill(1)?;
    eventually("a new topic", async || {
        Ok(Some(direct.admin().create_topic(NewTopic::named("after").replication_factor(1)).await?))
    })
    .await?;
    assert_eq!(get(&cluster, 3, "/readyz").await?.0, 200);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn broker_is_not_ready_and_does_not_lead_until_its_peers_reach_it() -> Result<()> {
    let fixture = fixture()?;
    // Without the controller's help, the leader would resign only after two hours.
    let options = ClusterOptions::of(3).expecting_warnings().argument("--replica-lag-time-ms", "1h");
    let mut cluster = Cluster::stopped(&fixture, &options)?;
    let relay = Relay::start()?;
    relay.set_target(&cluster.addresses()[2].replace(":9095", ":9096"))?;
    relay.set_silent(true);
    cluster.set_command(
        3,
        cluster.command_of(3)?.argument("--advertise-internal").argument(relay.address().to_string()),
    )?;
    block_in_place(|| cluster.start_some(&[1, 2, 3]))?;
    // Restart it, because the first broker of a new cluster has no peer to wait for.
    block_in_place(|| cluster.stop(3).and_then(|()| cluster.start_one(3)))?;
    let client = cluster.client().await?;
    eventually("the topic", async || create_replicated(&client, "orders", 3).await.map(Some)).await?;
    eventually("broker 3 only follows", async || {
        let partitions = client.admin().describe_topic("orders").await?.partitions;
        Ok(partitions
            .iter()
            .all(|partition| partition.isr.len() == 3 && partition.leader != Some(3))
            .then_some(()))
    })
    .await?;
    let (code, body) = get(&cluster, 3, "/readyz").await?;
    assert!(code == 503 && body.contains("has not connected to this broker"), "{body}");
    relay.set_silent(false);
    wait_until_ok(&cluster, 3, "/readyz").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn broker_that_has_caught_up_once_stays_ready_while_it_lags() -> Result<()> {
    let fixture = fixture()?;
    let options =
        ClusterOptions::of(3).expecting_warnings().argument("--catch-up-bytes-per-second", "1000000");
    let cluster = block_in_place(|| Cluster::start(&fixture, &options))?;
    let client = cairn_client::Client::connect(cluster.broker(1)?.grpc_address()).await?;
    create_replicated(&client, "orders", 1).await?;
    let isr = async || anyhow::Ok(client.admin().describe_topic("orders").await?.partitions.remove(0).isr);
    // Broker 3 has not been probed yet, so it must have noticed by itself that it was ready.
    cluster.pause(3, true)?;
    eventually("broker 3 leaves the ISR", async || Ok((!isr().await?.contains(&3)).then_some(()))).await?;
    let producer = client.producer().build().await?;
    for _ in 0..40 {
        producer.send(Record::to("orders").value(vec![7; 200_000])).await?.await?;
    }
    cluster.pause(3, false)?;
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert_eq!(get(&cluster, 3, "/readyz").await?, (200, "ready\n".into()));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn majority_becomes_ready_after_a_cold_start_without_the_last_broker() -> Result<()> {
    let fixture = fixture()?;
    let mut cluster = block_in_place(|| start_three(&fixture))?;
    let client = cluster.client().await?;
    create_replicated(&client, "orders", 3).await?;
    // One of these has no leader until broker 3 is back.
    client.admin().create_topic(NewTopic::named("single").partitions(3).replication_factor(1)).await?;
    client.close().await;
    cluster.kill_all()?;
    let first = cluster.command_of(1)?;
    let address = cluster.addresses().swap_remove(0);
    let first = tokio::task::spawn_blocking(move || first.start_at(&address));
    tokio::time::sleep(Duration::from_secs(1)).await;
    block_in_place(|| cluster.start_one(2))?;
    let _first = first.await??;
    wait_until_ok(&cluster, 2, "/readyz").await?;
    block_in_place(|| cluster.start_one(3))?;
    wait_until_ok(&cluster, 3, "/readyz").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn safe_to_stop_notices_a_frozen_peer_before_the_metadata_does() -> Result<()> {
    let fixture = fixture()?;
    let options = ClusterOptions::of(3).expecting_warnings().argument("--session-timeout-ms", "30000");
    let cluster = block_in_place(|| Cluster::start(&fixture, &options))?;
    let client = cluster.client().await?;
    create_replicated(&client, "orders", 3).await?;
    wait_until_ok(&cluster, 1, "/safe-to-stop").await?;

    cluster.pause(3, true)?;
    let (code, body) = get(&cluster, 1, "/safe-to-stop?allow-downtime=true").await?;
    cluster.pause(3, false)?;
    assert!(code == 503 && body.contains("quorum") && body.contains("orders/0"), "{body}");
    wait_until_ok(&cluster, 1, "/safe-to-stop").await?;

    client.admin().create_topic(NewTopic::named("single").partitions(3).replication_factor(1)).await?;
    let (code, body) = get(&cluster, 1, "/safe-to-stop").await?;
    assert!(code == 503 && body.contains("single/"), "{body}");
    wait_until_ok(&cluster, 1, "/safe-to-stop?allow-downtime=true").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn restarted_broker_does_not_lead_before_the_configured_delay() -> Result<()> {
    let fixture = fixture()?;
    let options = ClusterOptions::of(3).expecting_warnings().argument("--preferred-leader-delay-ms", "1h");
    let mut cluster = block_in_place(|| Cluster::start(&fixture, &options))?;
    let client = cluster.client().await?;
    create_replicated(&client, "orders", 3).await?;
    block_in_place(|| cluster.stop(3).and_then(|()| cluster.start_one(3)))?;
    wait_until_ok(&cluster, 3, "/readyz").await?;
    // With the default delay of 5 s, leadership would return within this time.
    tokio::time::sleep(Duration::from_secs(8)).await;
    let partitions = client.admin().describe_topic("orders").await?.partitions;
    assert!(partitions.iter().all(|partition| partition.leader != Some(3)), "{partitions:?}");
    Ok(())
}

async fn wait_until_logged(cluster: &Cluster, broker: u8, text: &str) -> Result<()> {
    eventually(text, async || Ok(cluster.broker(broker)?.output().contains(text).then_some(()))).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn safe_stop_keeps_the_broker_serving_until_its_peer_is_back_or_a_second_signal() -> Result<()> {
    let fixture = fixture()?;
    let options = ClusterOptions::of(3).expecting_warnings().argument("--safe-stop-timeout-ms", "1h");
    let mut cluster = block_in_place(|| Cluster::start(&fixture, &options))?;
    let client = cluster.client().await?;
    create_replicated(&client, "orders", 1).await?;
    cluster.kill(3)?;
    cluster.broker(1)?.signal(Signal::TERM)?;
    wait_until_logged(&cluster, 1, "delaying the shutdown").await?;
    tokio::time::sleep(Duration::from_secs(3)).await;
    client.producer().build().await?.send(Record::to("orders").value("a")).await?.await?;
    assert_eq!(get(&cluster, 1, "/readyz").await?.1, "not ready: waiting until it is safe to stop\n");

    block_in_place(|| cluster.start_one(3))?;
    eventually("broker 1 exits", async || Ok(get(&cluster, 1, "/livez").await.err().map(drop))).await?;

    cluster.broker(2)?.signal(Signal::TERM)?;
    wait_until_logged(&cluster, 2, "delaying the shutdown").await?;
    block_in_place(|| cluster.stop(2))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn safe_stop_ends_in_a_clean_shutdown_after_its_timeout() -> Result<()> {
    let fixture = fixture()?;
    let options = ClusterOptions::of(3).expecting_warnings().argument("--safe-stop-timeout-ms", "1s");
    let mut cluster = block_in_place(|| Cluster::start(&fixture, &options))?;
    cluster.kill(3)?;
    let started = std::time::Instant::now();
    block_in_place(|| cluster.stop(1))?;
    assert!(started.elapsed() >= Duration::from_secs(1));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lone_broker_is_ready_at_once_and_safe_to_stop_only_with_downtime() -> Result<()> {
    let fixture = fixture()?;
    let cluster = block_in_place(|| Cluster::start(&fixture, &ClusterOptions::of(1)))?;
    assert_eq!(get(&cluster, 1, "/readyz").await?, (200, "ready\n".into()));
    let (code, body) = get(&cluster, 1, "/safe-to-stop").await?;
    assert!(code == 503 && body.contains("0 of 1 voters"), "{body}");
    wait_until_ok(&cluster, 1, "/safe-to-stop?allow-downtime=true").await?;
    assert_eq!(get(&cluster, 1, "/safe-to-stop?allow-downtime=perhaps").await?.0, 400);
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn idle_http_connections_do_not_block_probes() -> Result<()> {
    let fixture = fixture()?;
    let options = ClusterOptions::of(1).argument("--connections-max", "16");
    let cluster = block_in_place(|| Cluster::start(&fixture, &options))?;
    let mut idle = Vec::new();
    // Silent, in the middle of a request, and kept alive after one.
    for sent in ["", "GET /livez HT", "GET /livez HTTP/1.1\r\nHost: x\r\n\r\n"] {
        for _ in 0..80 {
            let mut connection = TcpStream::connect(cluster.broker(1)?.http_address()).await?;
            connection.write_all(sent.as_bytes()).await?;
            idle.push(connection);
        }
        for path in ["/livez", "/readyz"] {
            assert_eq!(get(&cluster, 1, path).await?.0, 200, "{path} after {sent:?}");
        }
    }
    let closed = timeout(TIMEOUT / 3, idle[0].read(&mut [0])).await.context("the oldest is closed")?;
    assert_eq!(closed?, 0);
    Ok(())
}
