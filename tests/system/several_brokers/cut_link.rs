//! One link between two brokers drops all traffic, and both still reach the third. The calls between them take a relay.

use super::{cairn, create_replicated, cut_off::run, eventually, fixture, health::controller};
use crate::schemas::{Registry, avro};
use anyhow::{Context as _, Result};
use cairn_client::{Client, Record};
use cairn_tests::{
    cluster::{Cluster, ClusterOptions},
    doctor::Doctor,
    fixture::Fixture,
    http::Http,
    relay::{Link, Relay, Router, SourceSocket},
};
use parking_lot::Mutex;
use serde_json::json;
use std::{net::SocketAddr, sync::Arc};

const INTERNAL_TOPICS: [&str; 3] = ["__consumer_offsets", "__transaction_state", "_schemas"];

/// The connections to one broker's internal listener.
#[derive(Clone, Debug, Default)]
struct Inbound(Arc<Mutex<Connections>>);

#[derive(Debug, Default)]
struct Connections {
    open: Vec<(SourceSocket, Link)>,
    /// The process whose connections deliver nothing.
    silenced: Option<u32>,
}

impl Inbound {
    fn silence(&self, process: u32) {
        let mut connections = self.0.lock();
        connections.silenced = Some(process);
        for (socket, link) in &connections.open {
            link.set_silent(socket.is_owned_by(process));
        }
    }
}

impl Router for Inbound {
    fn link_from(&self, source: SocketAddr, relay: SocketAddr) -> Option<Link> {
        let socket = SourceSocket::find(source, relay)?;
        let mut connections = self.0.lock();
        let link = Link::default();
        link.set_silent(connections.silenced.is_some_and(|process| socket.is_owned_by(process)));
        connections.open.push((socket, link.clone()));
        Some(link)
    }
}

/// Starts three brokers, each with a proxy before its internal listener.
fn start(fixture: &Fixture) -> Result<(Cluster, Vec<(Inbound, Relay)>)> {
    let options = ClusterOptions::of(3).expecting_warnings().argument("--offsets-topic-partitions", "1");
    let mut cluster = Cluster::stopped(fixture, &options)?;
    let mut proxies = Vec::new();
    for (id, address) in (1..).zip(cluster.addresses()) {
        let inbound = Inbound::default();
        let proxy = Relay::routed("127.0.0.1:0", &address.replace(":9095", ":9096"), inbound.clone())?;
        let command = cluster.command_of(id)?.argument(format!("--advertise-internal={}", proxy.address()));
        cluster.set_command(id, command)?;
        proxies.push((inbound, proxy));
    }
    cluster.start_all()?;
    Ok((cluster, proxies))
}

async fn leads(client: &Client, broker: u8, topic: &str) -> Result<bool> {
    let partitions = client.admin().describe_topic(topic).await?.partitions;
    Ok(partitions.iter().all(|partition| partition.leader == Some(u32::from(broker))))
}

/// Moves the leadership of a topic's partitions to `leader`.
async fn place(cluster: &Cluster, client: &Client, topic: &str, leader: u8) -> Result<()> {
    let replicas = format!("{leader},{},{}", leader % 3 + 1, (leader + 1) % 3 + 1);
    run(cluster, &format!("topic reassign {topic} --replicas {replicas}")).await?;
    eventually("the leadership moves", async || {
        run(cluster, "topic elect-leaders").await?;
        Ok(leads(client, leader, topic).await?.then_some(()))
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn appends_transactions_queues_and_schemas_cross_a_cut_link() -> Result<()> {
    let fixture = fixture()?;
    let (cluster, proxies) = start(&fixture)?;
    let client = cluster.client().await?;
    let bystander = controller(&cluster).await?;
    let leader = bystander % 3 + 1;
    let coordinator = leader % 3 + 1;
    let http = Http::new(cluster.broker(coordinator)?.http_address(), None);
    let registry = Registry::at(cluster.broker(leader)?.http_address());

    // The first use of each feature creates its topic.
    create_replicated(&client, "jobs", 1).await?;
    client.producer().transactional("before").build().await?.close().await?;
    registry.register("before", &avro("before", &[])).await?;
    client.admin().set_group_offsets("g", [("jobs".to_owned(), 0, 0)]).await?;
    let settings = json!({"set": {"share.auto.offset.reset": "earliest"}});
    http.ok("PATCH queues/q/settings", &settings.to_string()).await?;
    place(&cluster, &client, "jobs", leader).await?;
    for topic in INTERNAL_TOPICS {
        place(&cluster, &client, topic, coordinator).await?;
    }

    for (from, to) in [(leader, coordinator), (coordinator, leader)] {
        proxies[usize::from(to - 1)].0.silence(cluster.broker(from)?.id());
    }
    // This request begins on the direct link. It must need no retry by the client, and append once.
    let records = json!([{"value": {"text": "plain"}}]);
    http.ok("POST topics/jobs/records", &json!({"records": records}).to_string()).await?;

    let mut producer = client.producer().transactional("during").build().await?;
    let mut transaction = producer.begin();
    let delivery = transaction.send_with_delivery(Record::to("jobs").value("transactional")).await?;
    transaction.commit().await?;
    assert_eq!(delivery.await?.offset, 1);
    let append = json!({"expected_offset": 3, "append_id": "a", "records": records}).to_string();
    eventually("an append after the marker", async || {
        http.ok("POST topics/jobs/records", &append).await.map(Some)
    })
    .await?;

    let receive = json!({"topics": ["jobs"], "limit": 1, "wait_ms": 10_000}).to_string();
    let received = http.ok("POST queues/q/receive", &receive).await?;
    let receipt = received.pointer("/records/0/receipt").context("the queue delivers nothing")?;
    http.ok("POST queues/q/acknowledge", &json!({"accept": [receipt]}).to_string()).await?;

    registry.register("during", &avro("during", &[])).await?;

    let doctor = Doctor::new(cairn(&cluster, usize::from(bystander))?);
    eventually("the doctor reports the link", async || {
        Ok(doctor.findings()?.iter().any(|finding| finding["id"] == "link-down").then_some(()))
    })
    .await
}
