//! A broker under a low `ulimit -n`: storage and clients both get a share, and a limit that is too low stops the startup.

use anyhow::{Result, ensure};
use cairn_client::{Client, NewTopic, Record};
use cairn_proto::kafka::api_versions::ApiVersionsRequest;
use cairn_tests::{
    fixture::{Fixture, stop_cleanly},
    kafka::KafkaConnection,
    process::BrokerCommand,
};
use std::time::Duration;

const PARTITIONS: u32 = 300;

fn limited_broker(files: u32) -> Result<(Fixture, BrokerCommand)> {
    let fixture = crate::fixture()?;
    let shell = ["sh", "-c", &format!("ulimit -n {files} && exec \"$0\" \"$@\"")].map(str::to_owned);
    let command = fixture.small_broker().wrapped_in(shell).expecting_warning("limit of open files");
    Ok((fixture, command))
}

async fn write_to_every_partition(address: &str) -> Result<()> {
    let client = Client::connect(address).await?;
    let producer = client.producer().delivery_timeout(Duration::from_secs(60)).build().await?;
    let mut deliveries = Vec::new();
    for partition in 0..PARTITIONS {
        deliveries.push(producer.send(Record::to("wide").partition(partition).value(vec![7; 10_000])).await?);
    }
    for delivery in deliveries {
        delivery.await?;
    }
    client.close().await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn more_partitions_and_clients_than_open_files_do_not_stop_writes() -> Result<()> {
    let (fixture, command) = limited_broker(256)?;
    let broker = command.start()?;
    let admin = Client::connect(broker.grpc_address()).await?.admin();
    admin.create_topic(NewTopic::named("wide").partitions(PARTITIONS)).await?;
    write_to_every_partition(broker.grpc_address()).await?;

    let mut served = Vec::new();
    for _ in 0..300 {
        let mut connection = KafkaConnection::open(broker.kafka_address()).await?;
        if connection.call(0, &ApiVersionsRequest::default()).await.is_ok() {
            served.push(connection);
        }
    }
    ensure!((40..100).contains(&served.len()), "{} Kafka clients are served", served.len());
    // The Kafka listener is full. The gRPC listener and storage still have their shares.
    write_to_every_partition(broker.grpc_address()).await?;
    drop((served, admin));
    stop_cleanly(broker)?;
    stop_cleanly(command.start()?)?;
    fixture.verify_clean()
}

#[test]
fn limit_that_is_too_low_stops_the_startup() -> Result<()> {
    let (fixture, command) = limited_broker(64)?;
    let (status, output) = command.run_until_exit("127.0.0.1:0", Duration::from_secs(20))?;
    ensure!(!status.success() && output.contains("is 64, and this broker needs at least"), "{output}");
    ensure!(!fixture.data().exists(), "the data directory was created");
    Ok(())
}
