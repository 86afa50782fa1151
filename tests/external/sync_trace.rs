//! A `kill -9` cannot reveal a missing sync, because the kernel keeps the written data. This test therefore traces the
//! real broker's system calls under load, and checks that no acknowledgement is sent before the sync that covers it has
//! completed. It also checks that a broker that skips its syncs is detected.

use crate::fixture;
use anyhow::{Context as _, Result, ensure};
use cairn_client::{Client, NewTopic};
use cairn_proto::{
    record::BatchOptions,
    v1::{ErrorCode, ProduceRequest, log_client::LogClient},
};
use cairn_tests::{
    fixture::{Fixture, SHUTDOWN_TIMEOUT},
    process::BrokerCommand,
    system_calls::{FIRST_MARKED_REQUEST, Finding, check_acknowledgements, marker, parse, strace},
    wire,
};
use rustix::process::Signal;
use std::{collections::BTreeMap, fs};
use tokio_stream::{StreamExt as _, wrappers::ReceiverStream};

const REQUESTS: u64 = 400;
const PARTITIONS: u32 = 4;
/// Requests in flight, so that commit groups form and responses are sent while later syncs run.
const IN_FLIGHT: usize = 8;

/// Traces a broker and returns the result of the check for each acknowledgement.
async fn trace(fixture: &Fixture, command: BrokerCommand) -> Result<BTreeMap<u64, Finding>> {
    let output = fixture.path().join("trace");
    let command = command.wrapped_in(strace(&output));
    let broker = tokio::task::block_in_place(|| command.start()).context("is strace there?")?;
    let client = Client::connect(broker.grpc_address()).await?;
    client.admin().create_topic(NewTopic::named("traced").partitions(PARTITIONS)).await?;
    send_marked(broker.grpc_address()).await?;
    client.close().await;
    tokio::task::block_in_place(|| broker.stop(Signal::TERM, SHUTDOWN_TIMEOUT))?;
    let text = tokio::task::block_in_place(|| wait_for_trace(&output))?;
    Ok(check_acknowledgements(&parse(&text)))
}

/// Waits for the trace's last line, which the tracer writes after the broker exits, and returns the trace.
fn wait_for_trace(path: &std::path::Path) -> Result<String> {
    for _ in 0..200 {
        let text = fs::read_to_string(path)?;
        if text.trim_end().ends_with("+++ exited with 0 +++") {
            return Ok(text);
        }
        std::thread::sleep(std::time::Duration::from_millis(20));
    }
    anyhow::bail!("the trace has no end")
}

async fn send_marked(address: &str) -> Result<()> {
    let channel = wire::channel(address).await?;
    let topic_id = wire::topic_id(&channel, "traced").await?;
    let (sender, requests) = tokio::sync::mpsc::channel(IN_FLIGHT);
    let connection = wire::channel(address).await?;
    let sending = async {
        for number in 0..REQUESTS {
            let request_id = FIRST_MARKED_REQUEST + number;
            let batch = wire::batch(BatchOptions::default(), &[marker(request_id).as_bytes()])?;
            let request = wire::produce_request(request_id, topic_id.clone(), batch.into());
            let partition = u32::try_from(number)? % PARTITIONS;
            sender.send(ProduceRequest { partition, ..request }).await?;
            if number % 50 == 49 {
                // Let the journal go idle occasionally, so that isolated commit groups are covered too.
                tokio::time::sleep(std::time::Duration::from_millis(30)).await;
            }
        }
        drop(sender);
        Ok::<_, anyhow::Error>(())
    };
    let receiving = async {
        let mut replies =
            LogClient::new(connection).produce(ReceiverStream::new(requests)).await?.into_inner();
        let mut count = 0;
        while let Some(reply) = replies.next().await {
            ensure!(reply?.error() == ErrorCode::None, "a request failed");
            count += 1;
        }
        ensure!(count == REQUESTS, "{count} replies to {REQUESTS} requests");
        Ok(())
    };
    let (sent, received) = tokio::join!(sending, receiving);
    sent.and(received)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_acknowledgement_leaves_before_its_sync() -> Result<()> {
    let fixture = fixture()?;
    let findings = trace(&fixture, fixture.small_broker()).await?;
    ensure!(findings.len() as u64 == REQUESTS, "only {} acknowledgements are in the trace", findings.len());
    let bad: Vec<_> = findings.iter().filter(|(_, finding)| **finding != Finding::Covered).take(5).collect();
    ensure!(bad.is_empty(), "acknowledged before their sync: {bad:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_broker_that_skips_its_syncs_is_found() -> Result<()> {
    let fixture = fixture()?;
    let buggy = fixture.small_broker().environment("CAIRN_PLANTED_BUG", "skip-sync");
    let findings = trace(&fixture, buggy.expecting_warning("PLANTED BUG")).await?;
    ensure!(findings.len() as u64 == REQUESTS, "only {} acknowledgements are in the trace", findings.len());
    let found = findings.values().filter(|finding| **finding == Finding::BeforeSync).count() as u64;
    ensure!(found == REQUESTS, "only {found} of {REQUESTS} are found");
    Ok(())
}
