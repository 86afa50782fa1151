//! Prints the record values of a topic as text, from the beginning to the current end.
//!
//! `cargo run -p cairn-client --example consume -- 127.0.0.1:9095 TOPIC`

use cairn_client::{Client, StartAt};
use std::{error::Error, io::Write as _};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let mut arguments = std::env::args().skip(1);
    let address = arguments.next().unwrap_or_else(|| "127.0.0.1:9095".to_owned());
    let topic = arguments.next().ok_or("usage: consume ADDRESS TOPIC")?;
    let client = Client::connect(address).await?;
    let mut consumer = client.consumer().assign_all(topic).from(StartAt::Beginning).build().await?;
    let mut ends: Vec<(_, u32, i64)> = Vec::new();
    for (topic, partition) in consumer.assignment() {
        let end = consumer.end_offset(&topic, partition).unwrap_or(0);
        ends.push((topic, partition, end));
    }
    let mut out = std::io::stdout().lock();
    while ends.iter().any(|(topic, partition, end)| consumer.position(topic, *partition) < Some(*end)) {
        // Unlike `next_record`, this also returns when the log ends in transaction markers or aborted records.
        let Some(run) = consumer.next_batch().await else { break };
        for record in run? {
            writeln!(out, "{}", record?.value_str()?.unwrap_or_default())?;
        }
    }
    client.close().await;
    Ok(())
}
