//! The HTTP API on real brokers. `security/http_api.rs` covers logins and permissions, and `tests/console` the pages in a browser.

mod administration;
mod clients;
mod limits;
mod pages;
mod queues;
mod records;
mod usage;

use anyhow::Result;
use cairn_tests::{
    cluster::{Cluster, ClusterOptions},
    fixture::Fixture,
    http::Http,
    waiting::eventually,
};
use serde_json::{Value, json};
use tokio::task::block_in_place;

/// Starts a cluster, and returns a client for each of its brokers.
pub(crate) async fn start<const N: usize>(
    fixture: &Fixture,
    arguments: &[(&str, &str)],
) -> Result<(Cluster, [Http; N])> {
    let options =
        ClusterOptions::of(N.try_into()?).expecting_warnings().argument("--offsets-topic-partitions", "3");
    let options = arguments.iter().fold(options, |options, (name, value)| options.argument(name, value));
    let cluster = block_in_place(|| Cluster::start(fixture, &options))?;
    let clients = std::array::from_fn(|index| {
        Http::new(cluster.broker(cluster.ids()[index]).unwrap().http_address(), None)
    });
    eventually("all brokers run", async || {
        let brokers = clients[0].ok("GET brokers", "").await?;
        Ok((column(&brokers["items"], "/state") == Value::from(vec!["running"; N])).then_some(()))
    })
    .await?;
    Ok((cluster, clients))
}

/// Selects one field of each element of an array.
fn column(array: &Value, pointer: &str) -> Value {
    array.as_array().unwrap().iter().map(|item| item.pointer(pointer).cloned().unwrap_or_default()).collect()
}

async fn create(http: &Http, name: &str, partitions: u32) -> Result<Value> {
    http.ok("POST topics", &json!({"name": name, "partitions": partitions}).to_string()).await
}

/// Waits until every broker knows a new topic and can read the offsets of all its partitions.
async fn wait_for_topic(brokers: impl IntoIterator<Item = &Http>, name: &str) -> Result<()> {
    for http in brokers {
        eventually("the topic is served", async || {
            let topic = http.ok(&format!("GET topics/{name}"), "").await?;
            let partitions = topic["partitions"].as_array().unwrap();
            Ok(partitions.iter().all(|partition| partition["high_watermark"] == 0).then_some(()))
        })
        .await?;
    }
    Ok(())
}

async fn produce(http: &Http, topic: &str, partition: u32, values: &[&str]) -> Result<Value> {
    let records: Vec<_> =
        values.iter().map(|value| json!({"partition": partition, "value": {"text": value}})).collect();
    http.ok(&format!("POST topics/{topic}/records"), &json!({"records": records}).to_string()).await
}

/// Returns the values of a read, and the query that continues it.
async fn read(http: &Http, topic: &str, query: &str) -> Result<(Value, String)> {
    let page = http.ok(&format!("GET topics/{topic}/records?{query}"), "").await?;
    Ok((column(&page["records"], "/value/text"), format!("cursor={}", page["cursor"].as_str().unwrap())))
}
