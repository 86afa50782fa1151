//! Connections that violate the protocol or stall. The broker must close them within its timeout.

use super::TestServer;
use anyhow::{Context as _, Result, ensure};
use rand::Rng as _;
use rustix::process::Signal;
use std::time::Duration;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const SETTINGS: &[u8] = b"\0\0\0\x04\0\0\0\0\0";
/// The HTTP/2 client preface and an empty SETTINGS frame.
pub(super) fn client_preface() -> Vec<u8> {
    [PREFACE, SETTINGS].concat()
}

/// These tests set the handshake timeout to 4 s.
const CLOSED_WITHIN: Duration = Duration::from_secs(15);

/// Sends `bytes`, reads any response, and expects the broker to close the connection.
async fn expect_closed(address: &str, label: &str, bytes: &[u8]) -> Result<()> {
    let mut connection = TcpStream::connect(address).await?;
    // The broker may close the connection during the write.
    let _ = connection.write_all(bytes).await;
    let mut response = Vec::new();
    let closed = tokio::time::timeout(CLOSED_WITHIN, connection.read_to_end(&mut response)).await;
    closed.with_context(|| format!("{label}: still open after {CLOSED_WITHIN:?}"))?.ok();
    ensure!(response.len() < 100_000, "{label}: {} response bytes", response.len());
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalid_protocol_bytes_close_the_connection() -> Result<()> {
    let server = TestServer::start().await?;
    let mut random = cairn_sim::seed::random();
    let mut noise = vec![0; 100_000];
    random.fill_bytes(&mut noise);
    let tls_hello = b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03";
    let kafka_frame = b"\x00\x00\x00\x0a\x00\x12\x00\x00\x00\x00\x00\x01\x00\x00";
    let huge_frame = [PREFACE, SETTINGS, b"\xff\xff\xff\0\0\0\0\0\x01"].concat();
    let bad_settings = [PREFACE, b"\0\0\x06\x04\0\0\0\0\0\0\x04\xff\xff\xff\xff"].concat();
    let bad_headers = [PREFACE, SETTINGS, b"\0\0\x04\x01\x04\0\0\0\x01\xff\xff\xff\xff"].concat();
    let data_without_stream = [PREFACE, SETTINGS, b"\0\0\x01\0\0\0\0\0\0x"].concat();
    let rows: [(&str, &[u8]); 10] = [
        ("noise", &noise),
        ("zeros", &[0; 10_000]),
        ("HTTP/1.1", b"GET / HTTP/1.1\r\nHost: x\r\n\r\n"),
        ("TLS", tls_hello),
        ("Kafka", kafka_frame),
        ("half a preface", &PREFACE[..10]),
        ("a frame of 16 MiB", &huge_frame),
        ("a window beyond its range", &bad_settings),
        ("headers that cannot be decoded", &bad_headers),
        ("data on stream 0", &data_without_stream),
    ];
    for (label, bytes) in rows {
        expect_closed(server.address(), label, bytes).await?;
    }
    server.stop().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn silent_connections_are_closed() -> Result<()> {
    let server = TestServer::start().await?;
    let mut tasks = tokio::task::JoinSet::new();
    for number in 0..300 {
        let address = server.address().to_owned();
        let bytes = if number % 2 == 0 { b"".as_slice() } else { &PREFACE[..5] };
        tasks.spawn(async move { expect_closed(&address, "silence", bytes).await });
    }
    while let Some(closed) = tasks.join_next().await {
        closed??;
    }
    server.stop().await
}

#[tokio::test]
async fn burst_of_connections_waits_for_a_stalled_broker() -> Result<()> {
    let fixture = crate::fixture()?;
    let broker = fixture.small_broker().start()?;
    let kernel_max: usize = std::fs::read_to_string("/proc/sys/net/core/somaxconn")?.trim().parse()?;
    broker.signal(Signal::STOP)?;
    for address in [broker.grpc_address(), broker.kafka_address(), broker.http_address()] {
        // A closed connection stays in the backlog until the broker accepts it.
        for number in 0..kernel_max.min(300) {
            let connected = tokio::time::timeout(CLOSED_WITHIN, TcpStream::connect(address)).await;
            connected
                .with_context(|| format!("the backlog of {address} holds only {number} connections"))??;
        }
    }
    broker.kill()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_handshake_times_out() -> Result<()> {
    let server = TestServer::start().await?;
    let mut connection = TcpStream::connect(server.address()).await?;
    let slow_write = async {
        for byte in PREFACE {
            connection.write_all(&[*byte]).await?;
            tokio::time::sleep(Duration::from_millis(500)).await;
        }
        Ok::<_, std::io::Error>(())
    };
    let written = tokio::time::timeout(CLOSED_WITHIN, slow_write).await;
    ensure!(matches!(written, Ok(Err(_))), "a connection of one byte every 500 ms was kept: {written:?}");
    server.stop().await
}

/// Builds the HEADERS frame of a call to `path`, without Huffman coding or the HPACK table.
pub(super) fn call_headers(path: &str) -> Result<Vec<u8>> {
    let mut block = Vec::new();
    for (name, value) in [
        (":method", "POST"),
        (":scheme", "http"),
        (":path", path),
        (":authority", "x"),
        ("content-type", "application/grpc"),
        ("te", "trailers"),
    ] {
        block.push(0);
        for text in [name, value] {
            block.push(u8::try_from(text.len())?);
            block.extend(text.as_bytes());
        }
    }
    let length = u8::try_from(block.len())?;
    Ok([&[0, 0, length, 1, 4, 0, 0, 0, 1], block.as_slice()].concat())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn message_with_4_gib_length_prefix_is_rejected() -> Result<()> {
    let server = TestServer::start().await?;
    for path in ["/cairn.v1.Log/Produce", "/cairn.v1.Admin/CreateTopic", "/cairn.v1.Log/ListOffsets"] {
        for claim in [[0xff_u8; 4], [0x7f, 0xff, 0xff, 0xff], [0x40, 0, 0, 0]] {
            let mut bytes = [PREFACE, SETTINGS].concat();
            bytes.extend(call_headers(path)?);
            bytes.extend([0, 0, 10, 0, 0, 0, 0, 0, 1, 0]);
            bytes.extend(claim);
            bytes.extend(b"short");
            let mut connection = TcpStream::connect(server.address()).await?;
            connection.write_all(&bytes).await?;
            // The status arrives in the stream's trailers; the connection may stay open.
            let mut response = vec![0; 10_000];
            let mut length = 0;
            let responded = tokio::time::timeout(CLOSED_WITHIN, async {
                while !has_trailers(&response[..length]) {
                    let read = connection.read(&mut response[length..]).await?;
                    if read == 0 {
                        break;
                    }
                    length += read;
                }
                Ok::<_, std::io::Error>(())
            });
            responded.await.with_context(|| format!("{path} {claim:?}: no response"))?.ok();
        }
    }
    server.stop().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn burst_of_cancelled_calls_does_not_close_the_connection() -> Result<()> {
    const PING: &[u8] = b"\0\0\x08\x06\0\0\0\0\0liveness";
    let server = TestServer::start().await?;
    let mut bytes = client_preface();
    let mut headers = call_headers("/cairn.v1.Log/ListOffsets")?;
    for stream in (1..200).step_by(2) {
        headers[8] = stream;
        bytes.extend(&headers);
        // RST_STREAM with the code CANCEL.
        bytes.extend([0, 0, 4, 3, 0, 0, 0, 0, stream, 0, 0, 0, 8]);
    }
    bytes.extend(PING);
    let mut connection = TcpStream::connect(server.address()).await?;
    connection.write_all(&bytes).await?;
    let mut response = Vec::new();
    while !response.windows(8).any(|payload| payload == b"liveness") {
        let read = tokio::time::timeout(CLOSED_WITHIN, connection.read_buf(&mut response)).await??;
        ensure!(read > 0, "the broker closed the connection: {}", String::from_utf8_lossy(&response));
    }
    drop(connection);
    server.stop().await
}

/// Whether the frames so far end a stream: HEADERS with END_STREAM, or RST_STREAM, or GOAWAY.
fn has_trailers(mut bytes: &[u8]) -> bool {
    while let [high, middle, low, kind, flags, ..] = *bytes {
        if (kind == 1 && flags & 1 == 1) || kind == 3 || kind == 7 {
            return true;
        }
        let length = usize::from(high) << 16 | usize::from(middle) << 8 | usize::from(low);
        bytes = bytes.get(9 + length..).unwrap_or_default();
    }
    false
}
