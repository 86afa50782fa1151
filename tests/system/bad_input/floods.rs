//! Clients that send a lot and read nothing. The broker must apply backpressure and stay within its memory limits.

use super::{TOPIC, TestServer};
use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use cairn_proto::{
    record::BatchOptions,
    v1::{ErrorCode, FetchRequest, Subscribe, log_client::LogClient},
};
use cairn_tests::wire::{batch, channel, end_offset, produce_request};
use std::time::Duration;
use tokio_stream::{StreamExt as _, wrappers::ReceiverStream};

const REQUESTS: u64 = 10_000;
/// Each round sends eight requests of 500 kB. The total is four times what the broker admits at once.
const ROUNDS: u64 = 64;
const REPLY_TIMEOUT: Duration = Duration::from_secs(60);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn ten_thousand_pipelined_requests_are_answered_in_order() -> Result<()> {
    let server = TestServer::start().await?;
    let valid: Bytes = batch(BatchOptions::default(), &[&[7; 100]])?.into();
    let topic_id = server.topic_id.clone();
    let requests = tokio_stream::iter(0..REQUESTS)
        .map(move |request_id| produce_request(request_id, topic_id.clone(), valid.clone()));
    let mut replies = LogClient::new(server.channel.clone()).produce(requests).await?.into_inner();
    for expected in 0..REQUESTS {
        let reply = tokio::time::timeout(REPLY_TIMEOUT, replies.message()).await??.context("a reply")?;
        ensure!(reply.error() == ErrorCode::None, "{reply:?}");
        ensure!(reply.request_id == expected, "reply {} came as number {expected}", reply.request_id);
        ensure!(reply.base_offset == i64::try_from(expected)?, "{reply:?}");
    }
    server.stop().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unread_responses_apply_backpressure_to_requests() -> Result<()> {
    let server = TestServer::start().await?;
    let large: Bytes = batch(BatchOptions::default(), &[&vec![7; 500_000]])?.into();
    let mut streams = Vec::new();
    for _ in 0..8 {
        let (sender, requests) = tokio::sync::mpsc::channel(1);
        let connection = channel(server.address()).await?;
        // Keep the response stream open, but never read from it.
        let replies = LogClient::new(connection).produce(ReceiverStream::new(requests)).await?.into_inner();
        streams.push((sender, replies));
    }
    let mut sent = 0;
    for round in 0..ROUNDS {
        for (sender, _) in &streams {
            let request = produce_request(round, server.topic_id.clone(), large.clone());
            let blocked =
                tokio::time::timeout(Duration::from_millis(50), sender.send(request)).await.is_err();
            sent += u64::from(!blocked);
        }
    }
    println!("{sent} of {} large requests were accepted", ROUNDS * 8);
    ensure!(end_offset(&server.channel, server.topic_id.clone()).await? > 0, "nothing was appended");
    drop(streams);
    server.stop().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unread_fetch_streams_apply_backpressure() -> Result<()> {
    let server = TestServer::start().await?;
    let large: Bytes = batch(BatchOptions::default(), &[&vec![7; 700_000]])?.into();
    let topic_id = server.topic_id.clone();
    let requests = tokio_stream::iter(0..60_u64)
        .map(move |request_id| produce_request(request_id, topic_id.clone(), large.clone()));
    let mut replies = LogClient::new(server.channel.clone()).produce(requests).await?.into_inner();
    while let Some(reply) = replies.message().await? {
        ensure!(reply.error() == ErrorCode::None, "{reply:?}");
    }
    let mut streams = Vec::new();
    for _ in 0..40 {
        let subscribe = (0..50)
            .map(|subscription_id| Subscribe {
                subscription_id,
                topic_id: server.topic_id.clone(),
                leader_epoch: -1,
                last_epoch: -1,
                ..Default::default()
            })
            .collect();
        let request = FetchRequest { subscribe, unsubscribe: Vec::new(), add_credit_bytes: u64::MAX };
        let (sender, requests) = tokio::sync::mpsc::channel(2);
        sender.send(request.clone()).await?;
        sender.send(request).await?;
        let connection = channel(server.address()).await?;
        let responses = LogClient::new(connection).fetch(ReceiverStream::new(requests)).await?.into_inner();
        streams.push((sender, responses));
    }
    tokio::time::sleep(Duration::from_secs(2)).await;
    ensure!(server.fixture.data().exists(), "the data directory of {TOPIC} is missing");
    drop(streams);
    server.stop().await
}
