//! A single broker that goes back to a copy of its directory, without `cairn cluster recover`.

use anyhow::{Result, ensure};
use cairn_proto::kafka::init_producer_id::InitProducerIdRequest;
use cairn_tests::{fixture::stop_cleanly, kafka::KafkaConnection, tree};
use std::collections::BTreeSet;
use tokio::task::block_in_place;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restored_broker_issues_no_producer_id_again() -> Result<()> {
    let fixture = crate::fixture()?;
    block_in_place(|| stop_cleanly(fixture.broker().start()?))?;
    let mut issued = BTreeSet::new();
    for restore in 0..3 {
        let directory = fixture.path().join(format!("restore-{restore}"));
        tree::copy(&fixture.data(), &directory)?;
        let broker = block_in_place(|| fixture.broker_on(directory).start())?;
        let request = InitProducerIdRequest { producer_id: -1, producer_epoch: -1, ..Default::default() };
        let response = KafkaConnection::open(broker.kafka_address()).await?.call(1, &request).await?;
        ensure!(response.error_code.is_none() && issued.insert(response.producer_id), "{response:?}");
        block_in_place(|| stop_cleanly(broker))?;
    }
    Ok(())
}
