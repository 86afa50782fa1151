//! The list of clients in the API, the console, the command line and the metrics, with clients of every protocol.

use super::{create, pages::page, produce, read, start, wait_for_topic};
use crate::fixture;
use anyhow::{Context as _, Result};
use cairn_client::Client;
use cairn_proto::{
    kafka::{ErrorCode, api_versions::ApiVersionsRequest},
    record::BatchOptions,
};
use cairn_tests::{
    kafka::{Fetch, KafkaConnection, expect_code, produce_request},
    waiting::eventually,
    wire,
};
use serde_json::{Value, json};
use tokio::task::block_in_place;

const MARKUP: &str = "<b>web</b>";

/// Connects to a Kafka listener as the library `name`.
async fn kafka(address: &str, name: &str) -> Result<KafkaConnection> {
    let mut connection = KafkaConnection::open(address).await?;
    let request = ApiVersionsRequest {
        client_software_name: name.into(),
        client_software_version: "9.8".into(),
        ..Default::default()
    };
    connection.call(3, &request).await?;
    Ok(connection)
}

/// Describes each client by its id, library, protocol, and numbers of produced and consumed topics.
fn summary(clients: &Value) -> Vec<String> {
    let describe = |client: &Value| {
        let [id, library, protocol] =
            ["client_id", "library", "protocol"].map(|key| client[key].as_str().unwrap());
        let [produced, consumed] = ["produced", "consumed"].map(|key| client[key].as_array().unwrap().len());
        format!("{id} {library} {protocol} {produced} {consumed}")
    };
    clients.as_array().unwrap().iter().map(describe).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn users_of_a_topic_are_listed_for_the_whole_cluster() -> Result<()> {
    let fixture = fixture()?;
    let (mut cluster, brokers @ [_, _, _]) = start(&fixture, &[]).await?;
    for topic in ["orders", "other"] {
        create(&brokers[0], topic, 1).await?;
        wait_for_topic(&brokers, topic).await?;
    }
    let described = brokers[0].ok("GET topics/orders", "").await?;
    let leader = u8::try_from(described["partitions"][0]["leader"].as_u64().context("a leader")?)?;
    let http = &brokers[usize::from(leader % 3)];

    // Two consumers that receive nothing, and a worker of a queue.
    let mut poller = kafka(cluster.broker(leader)?.kafka_address(), "poller").await?;
    let topic_id = Default::default();
    let fetch = Fetch {
        topic: "orders",
        topic_id,
        offset: 0,
        min_bytes: 1 << 20,
        max_wait_ms: 20_000,
        max_bytes: 1 << 20,
    };
    poller.send(11, &fetch.request()).await?;
    let reader = Client::builder(cluster.addresses()).client_id("reader").build().await?;
    let _consumer = reader.consumer().assign_all("orders").build().await?;
    let worker = Client::builder(cluster.addresses()).client_id("worker").build().await?;
    let _queue = worker.queue("jobs").topics(["orders"]).build().await?;
    // Producers that disconnect. The HTTP requests reach a broker that has to forward them.
    let mut producer = kafka(cluster.broker(leader)?.kafka_address(), "cron").await?;
    let request = produce_request("orders", -1, wire::batch(BatchOptions::default(), &[b"a"])?.into());
    let response = producer.call(11, &request).await?;
    expect_code(response.responses[0].partition_responses[0].error_code, ErrorCode::NONE, "produce")?;
    drop(producer);
    let web = http.with("Cairn-Client-Id", MARKUP).with("User-Agent", "curl/8.1");
    produce(&web, "orders", 0, &["b"]).await?;
    produce(&web, "other", 0, &["c"]).await?;
    read(&web, "orders", "from=beginning").await?;
    let cairn = fixture.cairn(cluster.broker(leader)?);
    block_in_place(|| cairn.run_with_input(["produce", "orders"], b"d\n"))?.expect_code(0)?;

    let expected = [
        "<b>web</b> curl http 1 1",
        "cairn-cli cairn-cli grpc 1 0",
        "raw cron kafka 1 0",
        "raw poller kafka 0 1",
        "reader cairn-client grpc 0 1",
        "worker cairn-client grpc 0 1",
    ];
    let list = eventually("the worker receives, and the producer's connection has closed", async || {
        let list = http.ok("GET clients?topic=orders", "").await?;
        Ok((list["total"] == expected.len() && list["items"][2]["connections"] == 0).then_some(list))
    })
    .await?;
    assert_eq!(summary(&list["items"]), expected);
    assert_eq!([&list["missing_brokers"], &list["truncated_brokers"]], [&json!([]); 2]);
    assert_eq!([&list["items"][2]["version"], &list["items"][2]["address"]], ["9.8", "127.0.0.1"]);
    assert_eq!(list["items"][4]["consumed"][0]["idle_ms"], 0);
    assert_eq!(http.error("GET clients?topic=missing", "").await?, "404 UNKNOWN_TOPIC_OR_PARTITION");
    let html = page(http, "topics/orders/clients").await?;
    assert!(html.contains("&lt;b&gt;web") && !html.contains(MARKUP), "{html}");
    let metrics = brokers[usize::from(leader - 1)].get("/metrics").await?.1;
    assert!(
        metrics.contains("cairn_client_connections{library=\"poller\",version=\"9.8\"} 1\n"),
        "{metrics}"
    );
    let listed = block_in_place(|| cairn.run(["--output", "json", "client", "list", "--topic", "orders"]))?;
    assert_eq!(summary(&listed.expect_code(0)?.json_lines()?.into()), expected);

    let victim = (leader + 1) % 3 + 1;
    cluster.kill(victim)?;
    assert_eq!(http.ok("GET clients", "").await?["missing_brokers"][0]["broker"], victim);
    let partial = block_in_place(|| cairn.run(["client", "list"]))?.expect_code(1)?;
    assert!(partial.errors.contains(&format!("incomplete: broker {victim} did not")), "{}", partial.errors);
    assert!(partial.text()?.contains("cron"), "{}", partial.text()?);
    Ok(())
}
