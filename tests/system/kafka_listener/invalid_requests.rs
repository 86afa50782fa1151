//! Invalid requests for every version of every served API. Each must get a valid response or a closed connection,
//! within the memory limits, and must not affect a well-behaved client. The random seed is printed.

mod string_requests;

use super::{CORE_APIS, TestServer, bad_input::expect_closed};
use anyhow::{Context as _, Result, ensure};
use bytes::{Buf as _, Bytes};
use cairn_proto::kafka::{
    ApiKey, ErrorCode, Message as _, Reader, RequestBody, ResponseBody, ResponseHeader,
    api_versions::ApiVersionsResponse, metadata::MetadataRequest,
};
use cairn_sim::seed;
use cairn_tests::{
    canary::Canary,
    kafka::{KafkaConnection, common_versions},
};
use rand::{Rng as _, RngExt as _};
use std::time::Duration;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    task::JoinSet,
    time::{Instant, sleep, timeout, timeout_at},
};

const TOPIC: &str = "target";
/// Timeout for a request that the broker may legitimately hold.
const SHORT_TIMEOUT: Duration = Duration::from_millis(300);
const TIMEOUT: Duration = Duration::from_secs(30);
/// Number of concurrent connections.
const CONCURRENCY: usize = 16;
const CORRELATION_ID: i32 = 7;
const LENGTH_BYTES: usize = 4;
/// The client id follows the length, API key, version and correlation id.
const CLIENT_ID_AT: usize = 12;
const CLIENT_ID: &str = "poison";
/// Start of the body or, in flexible versions, of the header's tagged fields.
const CLIENT_ID_END: usize = CLIENT_ID_AT + 2 + CLIENT_ID.len();

/// The expected result of a case.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Expected {
    /// The connection closes without a response.
    Closed,
    /// The broker responds.
    Response,
    /// Both outcomes are acceptable.
    Either,
}

/// Bytes to be sent to the broker.
#[derive(Clone, Debug)]
struct Case {
    api: ApiKey,
    version: i16,
    label: String,
    bytes: Vec<u8>,
    expected: Expected,
    /// How long the client waits for a response or a close before it shuts down its side.
    wait_max: Duration,
}

/// A broker without topic auto-creation, a canary client, and the API versions to test.
struct Tester {
    server: TestServer,
    witness: Canary,
    apis: Vec<(ApiKey, i16)>,
}

impl Tester {
    async fn start() -> Result<Self> {
        Self::start_with(&[]).await
    }

    async fn start_with(arguments: &[&str]) -> Result<Self> {
        let fixed = [
            "--partitions-max",
            "1000",
            "--auto-create-topics=false",
            "--offsets-topic-partitions",
            "2",
            "--group-initial-rebalance-delay-ms",
            "0",
        ];
        let mut server = TestServer::start_with(&[&fixed, arguments].concat()).await?;
        server.kafka.create_topic(TOPIC, 1).await?;
        let witness = Canary::start(server.broker.grpc_address(), server.broker.id()).await?;
        let versions = |api: ApiKey| common_versions(api).map(move |version| (api, version));
        let apis = CORE_APIS.iter().copied().flat_map(versions).collect();
        Ok(Self { server, witness, apis })
    }

    /// Sends each case on its own connection and checks the outcome.
    async fn run_cases(&self, cases: Vec<Case>) -> Result<()> {
        let count = cases.len();
        let address = self.server.broker.kafka_address();
        let mut in_flight = JoinSet::new();
        for case in cases {
            while in_flight.len() >= CONCURRENCY {
                in_flight.join_next().await.context("one of many")???;
            }
            in_flight.spawn(run_case(address.to_owned(), case));
        }
        while let Some(result) = in_flight.join_next().await {
            result??;
        }
        println!("{count} bad requests");
        ensure!(count > 0, "no bad requests");
        Ok(())
    }

    async fn stop(mut self) -> Result<()> {
        self.server.kafka.call(12, &MetadataRequest::default()).await?;
        println!("the witness: {:?}", self.witness.finish().await?);
        self.server.stop().await
    }
}

impl std::fmt::Display for Case {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { api, version, label, bytes, .. } = self;
        let shown = bytes.get(..bytes.len().min(1000)).unwrap_or_default();
        write!(f, "{api} {version}, {label}, {} bytes: {}", bytes.len(), shown.escape_ascii())
    }
}

async fn run_case(address: String, case: Case) -> Result<()> {
    let outcome = exchange(&address, &case.bytes, case.wait_max).await.with_context(|| format!("{case}"))?;
    let Outcome { response, closed } = outcome;
    let responses = frames(&response).with_context(|| format!("{case}: answered with {response:?}"))?;
    for frame in &responses {
        check_response(&case, frame).with_context(|| format!("{case}: answered with {frame:?}"))?;
    }
    let found = if responses.is_empty() { Expected::Closed } else { Expected::Response };
    ensure!(case.expected == Expected::Either || case.expected == found, "{case}: {found:?}");
    let waited = found == Expected::Response || case.wait_max < TIMEOUT;
    ensure!(closed || waited, "{case}: still open after {TIMEOUT:?}");
    Ok(())
}

/// The outcome of a request.
#[derive(Debug)]
struct Outcome {
    /// Everything that came back until the connection closed.
    response: Vec<u8>,
    /// Whether the broker closed the connection before the client did.
    closed: bool,
}

async fn exchange(address: &str, bytes: &[u8], wait_max: Duration) -> Result<Outcome> {
    let mut stream = TcpStream::connect(address).await?;
    stream.set_nodelay(true)?;
    // The broker may close the connection during the write.
    let _ = stream.write_all(bytes).await;
    read_to_end(&mut stream, wait_max).await
}

async fn read_to_end(stream: &mut TcpStream, wait_max: Duration) -> Result<Outcome> {
    let mut response = Vec::new();
    let deadline = Instant::now() + wait_max;
    while !frames(&response).is_ok_and(|frames| !frames.is_empty()) {
        match timeout_at(deadline, stream.read_buf(&mut response)).await {
            Ok(Ok(0) | Err(_)) => return Ok(Outcome { response, closed: true }),
            Ok(Ok(_)) => {}
            Err(_elapsed) => break,
        }
    }
    let _ = stream.shutdown().await;
    // A reset also counts as closed.
    let _ = timeout(TIMEOUT, stream.read_to_end(&mut response)).await.context("the connection hangs")?;
    Ok(Outcome { response, closed: false })
}

/// Splits bytes into complete frames.
fn frames(mut bytes: &[u8]) -> Result<Vec<Bytes>> {
    let mut frames = Vec::new();
    while let Some((length, rest)) = bytes.split_first_chunk::<LENGTH_BYTES>() {
        let length = usize::try_from(i32::from_be_bytes(*length))?;
        let frame = rest.get(..length).context("a frame that is cut short")?;
        frames.push(Bytes::copy_from_slice(frame));
        bytes = &rest[length..];
    }
    ensure!(bytes.is_empty(), "{} trailing bytes are not a frame", bytes.len());
    Ok(frames)
}

/// Checks that the whole frame decodes as the response to this case.
fn check_response(case: &Case, frame: &Bytes) -> Result<()> {
    let mut reader = Reader::new(frame.clone(), 64 << 20);
    let header = ResponseHeader::decode(&mut reader, case.api, case.version)?;
    ensure!(header.correlation_id == CORRELATION_ID, "{header:?}");
    ResponseBody::decode(case.api, case.version, &mut reader)?;
    Ok(())
}

/// Encodes a request, including its length prefix.
fn encode(body: &RequestBody, version: i16) -> Result<Vec<u8>> {
    let mut frame = body.frame(CORRELATION_ID, Some(CLIENT_ID), version)?;
    Ok(frame.copy_to_bytes(frame.remaining()).to_vec())
}

/// Encodes a request whose fields are all empty, zero or null.
fn encode_empty(api: ApiKey, version: i16) -> Result<Vec<u8>> {
    encode(&RequestBody::sample(api, version, &[]).context("served")?, version)
}

/// Adds a correct length prefix to `bytes`.
fn framed(bytes: &[u8]) -> Result<Vec<u8>> {
    Ok([&i32::try_from(bytes.len())?.to_be_bytes()[..], bytes].concat())
}

/// Returns about `count` positions in `from..to`, including the first and the last.
fn positions(from: usize, to: usize, count: usize) -> impl Iterator<Item = usize> {
    let step = (to.saturating_sub(from) / count).max(1);
    (from..to).step_by(step).chain(to.checked_sub(1).filter(|last| *last > from))
}

/// An empty Produce request has acks=0 and gets no response.
fn responds_when_empty(api: ApiKey) -> bool {
    api != ApiKey::Produce
}

fn case(api: ApiKey, version: i16, label: impl Into<String>, bytes: Vec<u8>, expected: Expected) -> Case {
    let wait_max = if expected == Expected::Either { SHORT_TIMEOUT } else { TIMEOUT };
    Case { api, version, label: label.into(), bytes, expected, wait_max }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn truncated_requests_close_the_connection() -> Result<()> {
    let tester = Tester::start().await?;
    let mut random = seed::random();
    let mut cases = Vec::new();
    for &(api, version) in &tester.apis {
        let mut entropy = [0; 60];
        random.fill_bytes(&mut entropy);
        let body = RequestBody::sample(api, version, &entropy).context("served")?;
        for frame in [encode_empty(api, version)?, encode(&body, version)?] {
            for length in positions(0, frame.len() - LENGTH_BYTES, 8) {
                // Truncated by the sender: the length prefix is correct.
                let truncated = framed(&frame[LENGTH_BYTES..LENGTH_BYTES + length])?;
                cases.push(case(
                    api,
                    version,
                    format!("truncated to {length} bytes"),
                    truncated,
                    Expected::Closed,
                ));
            }
            // Truncated in transit: the length prefix exceeds the bytes sent.
            for sent in positions(1, frame.len(), 4) {
                let bytes = frame[..sent].to_vec();
                let truncated = case(api, version, format!("{sent} bytes sent"), bytes, Expected::Closed);
                cases.push(Case { wait_max: Duration::ZERO, ..truncated });
            }
        }
    }
    tester.run_cases(cases).await?;
    tester.stop().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalid_lengths_and_counts_are_detected() -> Result<()> {
    let tester = Tester::start().await?;
    let mut random = seed::random();
    let bad_values: [&[u8]; 6] = [
        b"\x7f\xff\xff\xff",
        b"\xff\xff\xff\xfe",
        b"\x80\0\0\0",
        b"\0\xff\xff\xff",
        // Varints: the largest one, and an unterminated one.
        b"\xff\xff\xff\xff\x0f",
        b"\xff\xff\xff\xff\xff\xff",
    ];
    let mut cases = Vec::new();
    for &(api, version) in &tester.apis {
        let mut entropy = [0; 80];
        random.fill_bytes(&mut entropy);
        let body = RequestBody::sample(api, version, &entropy).context("served")?;
        let frame = encode(&body, version)?;
        // Write each bad value over every header field and at positions throughout the body.
        let header = [CLIENT_ID_AT, CLIENT_ID_END];
        for at in header.into_iter().chain(positions(CLIENT_ID_END, frame.len(), 12)) {
            for bad_value in bad_values {
                let mut bytes = frame[LENGTH_BYTES..at.min(frame.len())].to_vec();
                bytes.extend(bad_value);
                bytes.extend(frame.get(at + bad_value.len()..).unwrap_or_default());
                cases.push(case(
                    api,
                    version,
                    format!("{bad_value:?} at {at}"),
                    framed(&bytes)?,
                    Expected::Either,
                ));
            }
        }
        // A client id length that exceeds the frame.
        let mut counts = frame[LENGTH_BYTES..CLIENT_ID_AT].to_vec();
        counts.extend(b"\x7f\xff");
        cases.push(case(
            api,
            version,
            "a client id longer than the frame",
            framed(&counts)?,
            Expected::Closed,
        ));
    }
    tester.run_cases(cases).await?;
    tester.stop().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unknown_tagged_fields_are_skipped_and_malformed_ones_close_the_connection() -> Result<()> {
    let tester = Tester::start().await?;
    let mut many = vec![0x80, 0x08];
    for tag in 0..1024_u32 {
        let tag = tag + 5000;
        many.extend([u8::try_from(tag & 0x7f)? | 0x80, u8::try_from(tag >> 7)?, 1, 0xff]);
    }
    let rows: [(&str, &[u8], Expected); 8] = [
        ("one", b"\x01\x63\x03abc", Expected::Response),
        ("an empty one", b"\x01\x63\0", Expected::Response),
        ("a thousand", &many, Expected::Response),
        ("four billion", b"\xff\xff\xff\xff\x0f", Expected::Closed),
        ("a count that does not end", b"\xff\xff\xff\xff\xff\x01", Expected::Closed),
        ("a size beyond the frame", b"\x01\x63\xff\xff\xff\xff\x0f", Expected::Closed),
        ("the same tag twice", b"\x02\x63\0\x63\0", Expected::Closed),
        ("falling tags", b"\x02\x63\0\x62\0", Expected::Closed),
    ];
    let mut cases = Vec::new();
    for &(api, version) in &tester.apis {
        if !api.flexible(version) {
            continue;
        }
        let frame = encode_empty(api, version)?;
        let front = &frame[LENGTH_BYTES..CLIENT_ID_END];
        let body = &frame[CLIENT_ID_END + 1..];
        ensure!(frame[CLIENT_ID_END] == 0 && frame.last() == Some(&0), "{frame:?}");
        for (label, tags, expected) in rows {
            let expected = match expected {
                Expected::Response if !responds_when_empty(api) => Expected::Either,
                expected => expected,
            };
            let header = [front, tags, body].concat();
            cases.push(case(api, version, format!("header: {label}"), framed(&header)?, expected));
            if let Some((_, body)) = body.split_last() {
                let end = [front, &[0], body, tags].concat();
                cases.push(case(api, version, format!("end: {label}"), framed(&end)?, expected));
            }
        }
    }
    tester.run_cases(cases).await?;
    tester.stop().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unserved_apis_close_the_connection_and_empty_requests_get_a_response() -> Result<()> {
    let tester = Tester::start().await?;
    let mut cases = Vec::new();
    for &(api, version) in &tester.apis {
        let expected = if responds_when_empty(api) { Expected::Response } else { Expected::Either };
        cases.push(case(api, version, "empty", encode_empty(api, version)?, expected));
    }
    let raw_request = |api: i16, version: i16, rest: &[u8]| {
        let correlation_id = CORRELATION_ID.to_be_bytes();
        framed(&[&api.to_be_bytes()[..], &version.to_be_bytes(), &correlation_id, rest].concat())
    };
    for api in CORE_APIS.iter().copied().filter(|api| *api != ApiKey::ApiVersions) {
        let (first, last) = api.served().into_inner();
        for version in [first - 1, last + 1, last + 100, i16::MIN, i16::MAX] {
            let bytes = raw_request(api.number(), version, b"\xff\xff\0\0\0\0\0\0\0\0")?;
            cases.push(case(api, version, "an unknown version", bytes, Expected::Closed));
        }
    }
    let numbers = (-3..=120).chain([i16::MIN, 1000, i16::MAX]);
    for number in numbers.filter(|number| ApiKey::from_number(*number).is_none()) {
        for version in [-1, 0, 3, i16::MAX] {
            let bytes = raw_request(number, version, b"\xff\xff\0\0\0\0")?;
            let label = format!("API {number}, version {version}");
            cases.push(case(ApiKey::ApiVersions, 0, label, bytes, Expected::Closed));
        }
    }
    tester.run_cases(cases).await?;
    // ApiVersions responds to any version.
    for version in [i16::MIN, -1, 6, 99, i16::MAX] {
        let bytes = raw_request(ApiKey::ApiVersions.number(), version, b"\xff\xfe\xfd")?;
        let received = exchange(tester.server.broker.kafka_address(), &bytes, TIMEOUT).await?.response;
        let frame = frames(&received)?.into_iter().next().context("an answer")?;
        let mut reader = Reader::new(frame, 1 << 20);
        ResponseHeader::decode(&mut reader, ApiKey::ApiVersions, 0)?;
        let response = ApiVersionsResponse::decode_body(&mut reader, 0)?;
        ensure!(response.error_code == ErrorCode::UNSUPPORTED_VERSION, "version {version}: {response:?}");
    }
    tester.stop().await
}

/// Sends maximum-length and non-UTF-8 strings as topic, group and setting names in each API.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn long_strings_get_a_response_and_invalid_utf8_closes_the_connection() -> Result<()> {
    const MARK: &str = "MARKMARK";
    let tester = Tester::start().await?;
    let huge = "x".repeat(0x7fff);
    let mut cases = Vec::new();
    for &(api, version) in &tester.apis {
        // Fetch identifies topics by id from version 13.
        let Some(body) = string_requests::request_with(api, version, &huge) else {
            ensure!(api == ApiKey::Fetch, "{api} has no string field");
            continue;
        };
        cases.push(case(api, version, "32 KiB of text", encode(&body, version)?, Expected::Response));
        for odd in ["", "..", "/", "\0", "a\nb", "水", "../../etc/passwd", "%s%n", "'; --"] {
            let body =
                string_requests::request_with(api, version, odd).context("the request has a string field")?;
            cases.push(case(api, version, format!("{odd:?}"), encode(&body, version)?, Expected::Response));
        }
        let body =
            string_requests::request_with(api, version, MARK).context("the request has a string field")?;
        let frame = encode(&body, version)?;
        let at = frame.windows(MARK.len()).position(|window| window == MARK.as_bytes());
        if let Some(at) = at {
            for bytes in [&b"\xff\xfe\xfd\xfc\xfb\xfa\xf9\xf8"[..], b"MARK\xc3(AR", b"\xed\xa0\x80MARKM"] {
                let mut broken = frame.clone();
                broken[at..at + MARK.len()].copy_from_slice(bytes);
                cases.push(case(api, version, "a string that is not UTF-8", broken, Expected::Closed));
            }
        }
        // A client id of maximum length, and one that is not UTF-8.
        let frame = encode_empty(api, version)?;
        let expected = if responds_when_empty(api) { Expected::Response } else { Expected::Either };
        let named = |name: &[u8]| {
            let length = i16::try_from(name.len())?.to_be_bytes();
            let front = &frame[LENGTH_BYTES..CLIENT_ID_AT];
            framed(&[front, &length, name, &frame[CLIENT_ID_END..]].concat())
        };
        cases.push(case(api, version, "a client id of 32 KiB", named(huge.as_bytes())?, expected));
        cases.push(case(
            api,
            version,
            "a client id that is not UTF-8",
            named(b"\xff\xfe")?,
            Expected::Closed,
        ));
    }
    tester.run_cases(cases).await?;
    tester.stop().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn random_corruption_gets_a_response_or_closes_the_connection() -> Result<()> {
    let tester = Tester::start().await?;
    let mut random = seed::random();
    let mut cases = Vec::new();
    for &(api, version) in &tester.apis {
        for round in 0..20 {
            let mut entropy = [0; 200];
            random.fill_bytes(&mut entropy);
            let body = RequestBody::sample(api, version, &entropy).context("served")?;
            let mut bytes = encode(&body, version)?[LENGTH_BYTES..].to_vec();
            // Keep the API key, version and correlation id, so that the response can be decoded.
            let from = CLIENT_ID_AT - LENGTH_BYTES;
            for _ in 0..round % 5 {
                match random.random_range(0..4) {
                    0 if bytes.len() > from => {
                        let at = random.random_range(from..bytes.len());
                        bytes[at] ^= 1 << random.random_range(0..8);
                    }
                    1 if bytes.len() > from => {
                        let at = random.random_range(from..bytes.len());
                        bytes[at] = random.random();
                    }
                    2 => {
                        let at = random.random_range(from..=bytes.len());
                        let end = (at + random.random_range(0..8)).min(bytes.len());
                        bytes.drain(at..end);
                    }
                    _ => {
                        let at = random.random_range(from..=bytes.len());
                        let new: [u8; 4] = random.random();
                        bytes.splice(at..at, new);
                    }
                }
            }
            cases.push(case(api, version, format!("round {round}"), framed(&bytes)?, Expected::Either));
        }
    }
    tester.run_cases(cases).await?;
    tester.stop().await
}

/// The broker rejects a frame's length as soon as it knows the API, without waiting for the body.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn oversized_frames_are_rejected_by_length_prefix() -> Result<()> {
    let mut tester = Tester::start_with(&["--kafka-request-bytes-max=16MiB"]).await?;
    tester.server.broker.expect_warning("rejected a produce request of");
    let mut cases = Vec::new();
    for &(api, version) in &tester.apis {
        let frame = encode_empty(api, version)?;
        // The limit is 16 MiB for Produce and 4 MiB for other requests.
        let least = if api == ApiKey::Produce { (16 << 20) + 1 } else { (4 << 20) + 1 };
        for length in [least, 100 << 20, i32::MAX, -1, i32::MIN, 0, 7] {
            let bytes = [&length.to_be_bytes()[..], &frame[LENGTH_BYTES..]].concat();
            cases.push(case(api, version, format!("a frame of {length} bytes"), bytes, Expected::Closed));
        }
    }
    tester.run_cases(cases).await?;
    tester.stop().await
}

/// Measures how fast an invalid length is rejected in each API version. Takes the fastest of several attempts.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalid_request_of_any_api_is_rejected_promptly() -> Result<()> {
    let tester = Tester::start().await?;
    for (api, version) in &tester.apis {
        let frame = encode_empty(*api, *version)?;
        let bytes = [&frame[LENGTH_BYTES..CLIENT_ID_AT], b"\x7f\xffshort"].concat();
        expect_closed(tester.server.broker.kafka_address(), &format!("{api} {version}"), &framed(&bytes)?)
            .await?;
    }
    tester.stop().await
}

/// A request may arrive byte by byte, but it must finish within the request timeout even if bytes keep arriving.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fragmented_requests_succeed_and_slow_requests_time_out() -> Result<()> {
    let arguments = ["--request-timeout-ms", "1500"];
    let tester = Tester::start_with(&arguments).await?;
    let address = tester.server.broker.kafka_address().to_owned();
    for (api, version) in &tester.apis {
        let mut stream = TcpStream::connect(&address).await?;
        stream.set_nodelay(true)?;
        for byte in encode_empty(*api, *version)? {
            stream.write_all(&[byte]).await?;
        }
        let wait_max = if responds_when_empty(*api) { TIMEOUT } else { SHORT_TIMEOUT };
        let responses = frames(&read_to_end(&mut stream, wait_max).await?.response)?;
        ensure!(responses.len() == usize::from(responds_when_empty(*api)), "{api} {version}: {responses:?}");
    }
    let mut slow_clients = JoinSet::new();
    let latest = tester.apis.iter().filter(|(api, version)| common_versions(*api).end() == version);
    for (api, version) in latest.copied() {
        let address = address.clone();
        let frame = encode(&long_request(api, version)?, version)?;
        slow_clients.spawn(async move {
            let mut stream = TcpStream::connect(&address).await?;
            stream.set_nodelay(true)?;
            let started = Instant::now();
            for byte in frame {
                if stream.write_all(&[byte]).await.is_err() || started.elapsed() > TIMEOUT {
                    break;
                }
                sleep(Duration::from_millis(100)).await;
            }
            ensure!(started.elapsed() < TIMEOUT, "{api}: still accepted after {:?}", started.elapsed());
            let rest = read_to_end(&mut stream, TIMEOUT).await?;
            ensure!(rest.closed && rest.response.is_empty(), "{api}: {rest:?}");
            anyhow::Ok(())
        });
    }
    while let Some(result) = slow_clients.join_next().await {
        result??;
    }
    tester.stop().await
}

/// Returns a request that takes a minute to send at one byte per 100 ms.
fn long_request(api: ApiKey, version: i16) -> Result<RequestBody> {
    let long = "x".repeat(600);
    match string_requests::request_with(api, version, &long) {
        Some(body) => Ok(body),
        None => RequestBody::sample(api, version, &[1; 600]).context("served"),
    }
}

/// Pipelines 10,000 requests from clients that read nothing, and from one that reads every response.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "too slow for the gate: .ci/extended long-tests"]
async fn pipelined_requests_complete_despite_clients_that_never_read() -> Result<()> {
    const REQUESTS: usize = 10_000;
    let tester = Tester::start().await?;
    let address = tester.server.broker.kafka_address().to_owned();
    let all = RequestBody::from(MetadataRequest::default());
    let bytes: Bytes = encode(&all, 12)?.repeat(REQUESTS).into();
    let mut stalled = Vec::new();
    for _ in 0..10 {
        let mut stream = TcpStream::connect(&address).await?;
        // Write as much as the broker accepts. It stops reading when its responses are not read.
        let _ = timeout(Duration::from_millis(200), stream.write_all(&bytes)).await;
        stalled.push(stream);
    }
    let mut kafka = KafkaConnection::open(&address).await?;
    kafka.call(12, &MetadataRequest::default()).await?;
    let stream = TcpStream::connect(&address).await?;
    let (mut read, mut write) = stream.into_split();
    let mut writing = JoinSet::new();
    writing.spawn(async move {
        write.write_all(&bytes).await?;
        anyhow::Ok(write)
    });
    for number in 0..REQUESTS {
        let length =
            timeout(TIMEOUT, read.read_i32()).await.with_context(|| format!("answer {number}"))??;
        let mut frame = vec![0; usize::try_from(length)?];
        read.read_exact(&mut frame).await?;
    }
    writing.join_next().await.context("a writer")???;
    drop((stalled, kafka));
    tester.stop().await
}
