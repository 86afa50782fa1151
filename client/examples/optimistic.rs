//! Two writers sell the same ten tickets with optimistic concurrency. Each reads the partition, decides from what it has read,
//! and writes its sale only if the partition has not grown since.
//!
//! `cargo run -p cairn-client --example optimistic -- 127.0.0.1:9095 TOPIC`

use cairn_client::{AppendError, Client, Error, Isolation, Record, StartAt};
use std::io::Write as _;

const TICKETS: usize = 10;

/// Sells tickets until none is left. Returns the number of this writer's sales and conflicts.
pub(crate) async fn sell(client: &Client, topic: &str, seller: &str) -> Result<(u32, u32), Error> {
    let consumer = client.consumer().assign(topic, [0]).from(StartAt::Beginning);
    let mut consumer = consumer.isolation(Isolation::ReadCommitted).build().await?;
    let mut end = consumer.high_watermark(topic, 0).unwrap_or(0);
    let mut sold = 0;
    let mut sales = 0;
    let mut conflicts = 0;
    loop {
        // The position passes transaction markers, so it can be higher than the last record's offset plus one.
        let position = consumer.position(topic, 0).unwrap_or(0);
        if position < end {
            let Some(run) = consumer.next_batch().await else { return Ok((sales, conflicts)) };
            for record in run? {
                record?;
                sold += 1;
            }
            continue;
        }
        if sold >= TICKETS {
            return Ok((sales, conflicts));
        }
        let sale = Record::to(topic).partition(0).value(format!("ticket {} sold by {seller}", sold + 1));
        match client.append_at(position, [sale]).send().await {
            Ok(_) => {
                sales += 1;
                end = position + 1;
            }
            Err(AppendError::Conflict { end_offset, .. }) => {
                conflicts += 1;
                end = end_offset;
            }
            Err(error) => return Err(error.into()),
        }
    }
}

#[cfg_attr(test, allow(dead_code, reason = "a system test includes this file and calls `sell`"))]
#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mut arguments = std::env::args().skip(1);
    let address = arguments.next().unwrap_or_else(|| "127.0.0.1:9095".to_owned());
    let topic = arguments.next().ok_or("usage: optimistic ADDRESS TOPIC")?;
    let client = Client::connect(address.as_str()).await?;
    let (north, south) = tokio::try_join!(sell(&client, &topic, "north"), sell(&client, &topic, "south"))?;
    for (seller, (sales, conflicts)) in [("north", north), ("south", south)] {
        writeln!(std::io::stdout(), "{seller}: {sales} sold, {conflicts} conflicts")?;
    }
    client.close().await;
    Ok(())
}
