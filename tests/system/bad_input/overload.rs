//! More producers than the memory budget has windows for. The broker slows them down, and acknowledges every batch.

use super::{
    TestServer,
    connections::{call_headers, client_preface},
    idle,
};
use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use cairn_proto::{
    framing::Chunks,
    record::BatchOptions,
    v1::{ErrorCode, ProduceResponse, log_client::LogClient},
};
use cairn_tests::{
    process_status::anonymous_bytes,
    wire::{batch, channel, produce_request},
};
use futures_util::{StreamExt as _, TryStreamExt as _, future::try_join_all, stream};
use http_body::Frame;
use http_body_util::{BodyExt as _, StreamBody};
use prost::Message as _;
use std::{convert::Infallible, future::poll_fn, time::Duration};
use tokio::{
    io::AsyncWriteExt as _,
    net::TcpStream,
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;
use tonic::{
    Code, Status,
    body::Body,
    codegen::{Service as _, http::Request},
    transport::Channel,
};

/// The defaults of a broker with 256 MiB.
const SMALL_CONTAINER: [&str; 4] = [
    "--connection-memory-bytes-max=128MiB",
    "--request-memory-bytes-max=8MiB",
    "--journal-queue-bytes-max=8MiB",
    "--cache-bypass=off",
];
/// Has room for one window lease and one large message.
const SMALLEST_BUDGET: [&str; 1] = ["--connection-memory-bytes-max=16MiB"];
const TIMEOUT: Duration = Duration::from_secs(120);

/// Sends `count` batches on one new stream per channel, all at the same time.
async fn produce(server: &TestServer, channels: &[Channel], count: usize, bytes: usize) -> Result<()> {
    let records: Bytes = batch(BatchOptions::default(), &[&vec![7; bytes]])?.into();
    let requests = vec![produce_request(1, server.topic_id.clone(), records); count];
    let stream = async |channel: &Channel| {
        let requests = tokio_stream::iter(requests.clone());
        let mut replies = LogClient::new(channel.clone()).produce(requests).await?.into_inner();
        for _ in 0..count {
            let reply = replies.message().await?.context("a reply")?;
            ensure!(reply.error() == ErrorCode::None, "{reply:?}");
        }
        Ok(())
    };
    timeout(TIMEOUT, try_join_all(channels.iter().map(stream))).await?.map(drop)
}

/// Opens a produce stream that sends the encoded `message` once `start` is cancelled, and returns the response's body.
async fn open_stream(mut channel: Channel, message: Bytes, start: CancellationToken) -> Result<Body> {
    let frame = async move {
        start.cancelled().await;
        Ok::<_, Infallible>(Frame::data(message))
    };
    let request = Request::post("/cairn.v1.Log/Produce")
        .header("content-type", "application/grpc")
        .body(Body::new(StreamBody::new(stream::once(frame))))?;
    poll_fn(|context| channel.poll_ready(context)).await?;
    let response = channel.call(request).await?;
    let rejection = Status::from_header_map(response.headers());
    ensure!(rejection.is_none(), "{rejection:?}");
    Ok(response.into_body())
}

/// Sends one batch on each channel, all at the same time, with little work for this process.
///
/// The broker closes a connection whose request stops arriving for 10 s. A busy machine needs longer than that to open a
/// thousand streams and encode a request for each, so the streams are opened first and share one encoded request.
async fn produce_shared_batch(server: &TestServer, channels: &[Channel], bytes: usize) -> Result<()> {
    let records = batch(BatchOptions::default(), &[&vec![7; bytes]])?.into();
    let request = produce_request(1, server.topic_id.clone(), records).encode_to_vec();
    let length = u32::try_from(request.len())?.to_be_bytes();
    let message = Bytes::from([&[0][..], &length, &request].concat());
    let start = CancellationToken::new();
    let opening = channels.iter().map(|channel| open_stream(channel.clone(), message.clone(), start.clone()));
    let bodies: Vec<Body> = timeout(TIMEOUT, stream::iter(opening).buffer_unordered(16).try_collect())
        .await
        .context("opening the streams")??;
    start.cancel();
    let mut responses: stream::FuturesUnordered<_> = bodies.into_iter().map(Body::collect).collect();
    // The total time depends on the machine, so the timeout applies to each reply.
    while let Some(response) = timeout(TIMEOUT, responses.next()).await.context("no further reply")? {
        let mut chunks = Chunks::default();
        chunks.push(response?.to_bytes());
        let reply: ProduceResponse = chunks.next_message(usize::MAX)?.context("a reply")?;
        ensure!(reply.error() == ErrorCode::None, "{reply:?}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn thousand_producing_connections_fit_a_small_container() -> Result<()> {
    let server = TestServer::start_with(&SMALL_CONTAINER).await?;
    let mut channels = Vec::new();
    for _ in 0..idle::connections().min(1000) {
        channels.push(channel(server.address()).await?);
    }
    let watch = async {
        loop {
            let mib = anonymous_bytes(server.broker.id())? >> 20;
            ensure!(mib < 192, "the broker holds {mib} MiB");
            sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::select! {
        produced = produce_shared_batch(&server, &channels, 400_000) => produced,
        exceeded = watch => exceeded,
    }?;
    drop(channels);
    server.stop().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn streams_that_fill_their_connections_window_do_not_deadlock() -> Result<()> {
    let server = TestServer::start_with(&SMALLEST_BUDGET).await?;
    let first = channel(server.address()).await?;
    let second = channel(server.address()).await?;
    produce(&server, &vec![first.clone(); 12], 2, 900_000).await?;
    // These two take turns with the lease.
    produce(&server, &[vec![first; 6], vec![second; 6]].concat(), 2, 900_000).await?;
    server.stop().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stalled_request_loses_its_memory_to_a_waiting_one() -> Result<()> {
    const WARNING: &str = "its request has stopped arriving";
    let mut server = TestServer::start_with(&SMALLEST_BUDGET).await?;
    server.broker.expect_warning(WARNING);
    let mut stalled = TcpStream::connect(server.address()).await?;
    let prefix_of_1_mib = vec![0, 0, 5, 0, 0, 0, 0, 0, 1, 0, 0, 0x10, 0, 0];
    stalled
        .write_all(&[client_preface(), call_headers("/cairn.v1.Log/Produce")?, prefix_of_1_mib].concat())
        .await?;
    sleep(Duration::from_secs(1)).await;
    produce(&server, std::slice::from_ref(&server.channel), 1, 900_000).await?;
    cairn_tests::waiting::eventually("the warning", async || Ok(server.broker.output().find(WARNING)))
        .await?;
    server.stop().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn streams_beyond_the_budget_are_rejected_and_short_calls_still_run() -> Result<()> {
    let server = TestServer::start_with(&[SMALLEST_BUDGET[0], "--streams-per-connection-max=1000"]).await?;
    // The canary opens its stream first.
    sleep(Duration::from_secs(1)).await;
    let mut streams = Vec::new();
    let rejection = loop {
        ensure!(streams.len() < 500, "the broker has no limit");
        match LogClient::new(server.channel.clone()).produce(tokio_stream::pending()).await {
            Ok(stream) => streams.push(stream),
            Err(status) => break status,
        }
    };
    ensure!(rejection.code() == Code::ResourceExhausted, "{rejection}");
    cairn_tests::wire::end_offset(&server.channel, server.topic_id.clone()).await?;
    drop(streams);
    server.stop().await
}
