//! Runs `client/examples/service.rs` under load, through a broker's kill, a rebalance and its own shutdown.

use crate::fixture;
use anyhow::{Context as _, Result, ensure};
use cairn_client::{AdminError, Client, NewTopic};
use cairn_tests::{
    cluster::{Cluster, ClusterOptions},
    http::Http,
    reading::read_all,
    waiting::eventually,
};
use rustix::process::{Pid, Signal, kill_process};
use std::{
    collections::BTreeSet,
    fs::{self, File},
    path::PathBuf,
    time::Duration,
};
use tokio::{
    process::{Child, Command},
    sync::watch,
    task::JoinSet,
    time::{sleep, timeout},
};

const GROUP: &str = "billing";
/// The item for which the service has no price. It also ends the id of an order for it.
const POISON: &str = "poison";
/// The number of concurrent requests to each instance.
const CUSTOMERS: usize = 4;
/// The number of orders that an instance must accept between two events.
const ORDERS_PER_STEP: usize = 60;
/// Long enough for a busy machine.
const TIMEOUT: Duration = Duration::from_secs(90);

/// A running instance of the service, and the tasks that send orders to it.
struct Service {
    child: Child,
    log: PathBuf,
    /// The ids of the orders that got the status 202.
    accepted: watch::Receiver<BTreeSet<String>>,
    customers: JoinSet<()>,
}

impl Service {
    async fn start(cluster: &Cluster, log: PathBuf) -> Result<Self> {
        let output = File::create(&log)?;
        let child = Command::new(env!("CARGO_BIN_EXE_test-service"))
            .arg(cluster.addresses().join(","))
            .arg("127.0.0.1:0")
            .stdout(output.try_clone()?)
            .stderr(output)
            .kill_on_drop(true)
            .spawn()?;
        let address = eventually("the service's address", async || {
            let text = fs::read_to_string(&log)?;
            let line = text.split_once("listening on ").and_then(|(_, rest)| rest.split_once('\n'));
            Ok(Some(line.with_context(|| text.clone())?.0.to_owned()))
        })
        .await?;
        let (sender, accepted) = watch::channel(BTreeSet::new());
        let mut customers = JoinSet::new();
        for customer in 0..CUSTOMERS {
            let name = format!("{}-{customer}", child.id().context("a process id")?);
            customers.spawn(send_orders(Http::new(&address, None), name, sender.clone()));
        }
        Ok(Self { child, log, accepted, customers })
    }

    fn output(&self) -> String {
        fs::read_to_string(&self.log).unwrap_or_default()
    }

    async fn wait_for_more_orders(&self) -> Result<()> {
        let target = self.accepted.borrow().len() + ORDERS_PER_STEP;
        eventually(
            "more accepted orders",
            async || Ok((self.accepted.borrow().len() >= target).then_some(())),
        )
        .await
        .with_context(|| self.output())
    }

    /// Stops sending orders, and returns the ids of the accepted ones.
    async fn stop_orders(&mut self) -> BTreeSet<String> {
        self.customers.shutdown().await;
        self.accepted.borrow().clone()
    }

    async fn stop(&mut self, signal: Signal) -> Result<()> {
        let id = i32::try_from(self.child.id().context("a process id")?)?;
        kill_process(Pid::from_raw(id).context("a process id")?, signal)?;
        let exited = timeout(TIMEOUT, self.child.wait()).await;
        let status = exited.with_context(|| self.output())??;
        ensure!(status.code() == Some(0), "the service ended with {status}:\n{}", self.output());
        Ok(())
    }
}

/// Sends one order after another. Every tenth is poison.
async fn send_orders(http: Http, customer: String, accepted: watch::Sender<BTreeSet<String>>) {
    for number in 0..u32::MAX {
        let item = if number.is_multiple_of(10) { POISON } else { "tea" };
        let id = format!("{customer}-{number}-{item}");
        let request = format!("POST /orders/{id}");
        let rest = format!("Content-Length: {}\r\n\r\n{item}", item.len());
        if http.raw(&request, &rest).await.is_ok_and(|response| response.status == 202) {
            accepted.send_modify(|ids| ids.extend([id]));
        }
        sleep(Duration::from_millis(10)).await;
    }
}

async fn create_topics(client: &Client) -> Result<()> {
    for name in ["orders", "invoices", "orders-dead"] {
        eventually("the topic's creation", async || {
            let topic = NewTopic::named(name).partitions(6).replication_factor(3);
            match client.admin().create_topic(topic).await {
                Ok(_) | Err(AdminError::TopicExists { .. }) => Ok(Some(())),
                Err(error) => Err(error.into()),
            }
        })
        .await?;
    }
    Ok(())
}

/// Waits until the group has `count` members, all with partitions. Returns its coordinator.
async fn wait_for_members(client: &Client, count: usize) -> Result<u8> {
    eventually("the group's members", async || {
        let group = client.admin().describe_group(GROUP).await?;
        let are_assigned = group.members.iter().all(|member| !member.partitions.is_empty());
        Ok((group.members.len() == count && are_assigned).then_some(u8::try_from(group.coordinator)?))
    })
    .await
}

async fn keys(client: &Client, topic: &str) -> Result<BTreeSet<String>> {
    let mut keys = BTreeSet::new();
    for record in read_all(client, topic).await? {
        keys.insert(record.key_str()?.context("a key")?.to_owned());
    }
    Ok(keys)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn service_processes_every_accepted_order_through_a_kill_a_rebalance_and_sigterm() -> Result<()> {
    let fixture = fixture()?;
    let options = ClusterOptions::of(3).argument("--offsets-topic-partitions", "3").expecting_warnings();
    let mut cluster = Cluster::start(&fixture, &options)?;
    let client = cluster.client().await?;
    create_topics(&client).await?;
    let mut first = Service::start(&cluster, fixture.path().join("first.log")).await?;
    let coordinator = wait_for_members(&client, 1).await?;
    first.wait_for_more_orders().await?;

    cluster.kill(coordinator)?;
    first.wait_for_more_orders().await?;

    let mut second = Service::start(&cluster, fixture.path().join("second.log")).await?;
    wait_for_members(&client, 2).await?;
    second.wait_for_more_orders().await?;

    // Orders keep arriving while the first instance stops.
    first.stop(Signal::TERM).await?;
    let mut accepted = first.stop_orders().await;
    second.wait_for_more_orders().await?;
    accepted.extend(second.stop_orders().await);

    eventually("a result for every accepted order", async || {
        let mut results = keys(&client, "invoices").await?;
        results.extend(keys(&client, "orders-dead").await?);
        let missing: Vec<_> = accepted.difference(&results).collect();
        ensure!(missing.is_empty(), "accepted orders without a result: {missing:?}");
        Ok(Some(()))
    })
    .await
    .with_context(|| format!("{}\n{}", first.output(), second.output()))?;
    second.stop(Signal::INT).await?;

    let dead = keys(&client, "orders-dead").await?;
    let poison: Vec<_> = accepted.iter().filter(|id| id.ends_with(POISON)).collect();
    ensure!(!poison.is_empty() && poison.iter().all(|id| dead.contains(*id)), "{poison:?} in {dead:?}");
    ensure!(dead.iter().all(|id| id.ends_with(POISON)), "a valid order is a dead letter: {dead:?}");
    client.close().await;
    Ok(())
}
