//! Works on the records of a topic as a member of a queue. Run several instances to share the work. A record that is not text is
//! rejected, and the value `retry` fails until it reaches the delivery limit.
//!
//! `cargo run -p cairn-client --example queue -- 127.0.0.1:9095 TOPIC GROUP [MESSAGES]`

use cairn_client::Client;
use std::{error::Error, io::Write as _, time::Duration};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let mut arguments = std::env::args().skip(1);
    let address = arguments.next().unwrap_or_else(|| "127.0.0.1:9095".to_owned());
    let usage = "usage: queue ADDRESS TOPIC GROUP [MESSAGES]";
    let topic = arguments.next().ok_or(usage)?;
    let group = arguments.next().ok_or(usage)?;
    let count: u64 = arguments.next().map_or(Ok(u64::MAX), |count| count.parse())?;
    let client = Client::connect(address).await?;
    let mut queue = client.queue(group).topics([topic]).build().await?;
    let mut out = std::io::stdout();
    for _ in 0..count {
        let Some(message) = queue.next_message().await.transpose()? else { break };
        // The lock is renewed while the message is held, so the work may take any time.
        let acknowledged = match message.record().value_str() {
            Ok(Some("retry")) => message.release_after(Duration::from_secs(1)),
            Ok(job) => {
                writeln!(out, "{} (delivery {})", job.unwrap_or_default(), message.delivery_count())?;
                message.accept()
            }
            Err(_) => message.reject(),
        };
        // After a failover another worker may get the record again, so jobs must be safe to repeat.
        if let Err(error) = acknowledged.await {
            writeln!(out, "# {error}")?;
        }
    }
    queue.close().await;
    client.close().await;
    Ok(())
}
