//! The program of `.ci/extended.d/client-features`: `outside ADDRESS write|read` writes or reads one record compressed with zstd.

use cairn_client::{Client, Compression, Error, NewTopic, Record, StartAt};
use std::process::ExitCode;

async fn run(address: &str, action: &str) -> Result<(), Error> {
    let client = Client::connect(address).await?;
    if action == "write" {
        let producer = client.producer().compression(Compression::Zstd).build().await?;
        client.admin().create_topic(NewTopic::named("packed").partitions(1)).await?;
        producer.send_and_wait(Record::to("packed").value("hello ".repeat(100))).await?;
    } else {
        let mut consumer = client.consumer().assign_all("packed").from(StartAt::Beginning).build().await?;
        let record = consumer.next_record().await.expect("the consumer is open")?;
        assert_eq!(record.value, Some("hello ".repeat(100).into()));
    }
    Ok(())
}

#[tokio::main]
async fn main() -> ExitCode {
    let arguments: Vec<_> = std::env::args().collect();
    let result = run(&arguments[1], &arguments[2]).await;
    result.inspect_err(|error| eprintln!("{error}")).map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
}
