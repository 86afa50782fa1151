//! Consumes a topic as a member of a group, resuming from the group's committed offsets. Run two instances to see a
//! rebalance.
//!
//! `cargo run -p cairn-client --example group -- 127.0.0.1:9095 TOPIC GROUP [RECORDS]`

use cairn_client::{Client, GroupEvent};
use std::{error::Error, io::Write as _};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let mut arguments = std::env::args().skip(1);
    let address = arguments.next().unwrap_or_else(|| "127.0.0.1:9095".to_owned());
    let usage = "usage: group ADDRESS TOPIC GROUP [RECORDS]";
    let topic = arguments.next().ok_or(usage)?;
    let group = arguments.next().ok_or(usage)?;
    let mut left: u64 = arguments.next().map_or(Ok(u64::MAX), |count| count.parse())?;
    let client = Client::connect(address).await?;
    let mut consumer = client.consumer().group(group).topics([topic]).build().await?;
    let mut out = std::io::stdout();
    while left > 0 {
        let Some(event) = consumer.next_event().await else { break };
        match event? {
            GroupEvent::Record(record) => {
                writeln!(out, "{}", record.value_str()?.unwrap_or_default())?;
                left -= 1;
            }
            // The application can still finish its work: the partitions are released at the next `next_event` call.
            GroupEvent::Revoked(partitions) => writeln!(out, "# giving up {}", partitions.len())?,
            GroupEvent::Assigned(partitions) => writeln!(out, "# reading {} more", partitions.len())?,
            GroupEvent::Lost(partitions) => writeln!(out, "# lost {}", partitions.len())?,
        }
    }
    // `close` alone would not commit the last record, because it cannot know that its handling succeeded.
    consumer.commit().await?;
    // Leaves the group, so the other members take over immediately.
    consumer.close().await?;
    client.close().await;
    Ok(())
}
