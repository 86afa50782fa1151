//! Measures a metrics scrape of one broker with 100,000 partitions and a group that has an offset in each.

use super::machine::{Machine, create_topic};
use anyhow::ensure;
use cairn_benches::figures::median;
use cairn_client::Client;
use std::{
    io::{Read as _, Write as _},
    net::TcpStream,
    time::Instant,
};

const TOPICS: u32 = 100;
const PARTITIONS_PER_TOPIC: u32 = 1000;
const SCRAPES: usize = 5;

/// Returns the response and how many seconds it took.
fn scrape(address: &str, path: &str) -> anyhow::Result<(String, f64)> {
    let started = Instant::now();
    let mut connection = TcpStream::connect(address)?;
    connection.write_all(format!("GET {path} HTTP/1.0\r\nAccept: text/plain\r\n\r\n").as_bytes())?;
    let mut response = String::new();
    connection.read_to_string(&mut response)?;
    Ok((response, started.elapsed().as_secs_f64()))
}

fn measure(address: &str, path: &str, case: &str) -> anyhow::Result<String> {
    let (response, _) = scrape(address, path)?;
    let series = response.lines().filter(|line| line.starts_with("cairn_")).count();
    ensure!(response.contains("cairn_topic_size_bytes{topic=\"topic-0\"}"), "the scrape is incomplete");
    let seconds = (0..SCRAPES).map(|_| Ok(scrape(address, path)?.1)).collect::<anyhow::Result<Vec<f64>>>()?;
    let seconds = median(&seconds);
    let megabytes = response.len() as f64 / 1e6;
    Ok(format!("{path}, {case}: {seconds:.3} s, {series} series, {megabytes:.1} MB; to reach: < 1 s"))
}

async fn commit_everywhere(address: &str) -> anyhow::Result<()> {
    let client = Client::connect(address).await?;
    for topic in 0..TOPICS {
        let offsets = (0..PARTITIONS_PER_TOPIC).map(|partition| (format!("topic-{topic}"), partition, 0));
        client.admin().set_group_offsets("group", offsets).await?;
    }
    Ok(())
}

/// Runs the benchmark and returns the lines to print.
pub(crate) fn run(machine: &Machine) -> anyhow::Result<Vec<String>> {
    let directory = machine.directory()?;
    let broker = machine.broker(&directory.path().join("data")).start()?;
    for topic in 0..TOPICS {
        create_topic(&broker, &format!("topic-{topic}"), PARTITIONS_PER_TOPIC)?;
    }
    let mut lines = Vec::new();
    for path in ["/metrics", "/metrics?partitions=false"] {
        lines.push(measure(broker.http_address(), path, "no group")?);
    }
    tokio::runtime::Runtime::new()?.block_on(commit_everywhere(broker.grpc_address()))?;
    lines.push(measure(broker.http_address(), "/metrics", "100,000 committed offsets")?);
    broker.kill()?;
    Ok(lines)
}
