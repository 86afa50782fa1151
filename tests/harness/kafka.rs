//! A raw Kafka client. It sends individual requests, valid or not, on one connection and returns the responses
//! unchanged.

use anyhow::{Context as _, ensure};
use bytes::{Bytes, BytesMut};
use cairn_proto::kafka::{
    ApiKey, ErrorCode, Message as _, Reader, Request, RequestBody, ResponseBody, ResponseHeader,
    create_topics::{CreatableTopic, CreateTopicsRequest},
    fetch::{FetchPartition, FetchRequest, FetchTopic, PartitionData},
    metadata::{MetadataRequest, MetadataRequestTopic},
    produce::{PartitionProduceData, PartitionProduceResponse, ProduceRequest, TopicProduceData},
    request_frame,
};
use std::{ops::RangeInclusive, sync::Arc, time::Duration};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    time::timeout,
};
use tokio_rustls::{TlsConnector, client::TlsStream, rustls::ClientConfig};
use tokio_util::either::Either;
use uuid::Uuid;

/// Response timeout, long enough for a busy machine.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
const FRAME_BYTES_MAX: usize = 64 << 20;

/// One connection.
#[derive(Debug)]
pub struct KafkaConnection {
    stream: Either<TcpStream, Box<TlsStream<TcpStream>>>,
    correlation_id: i32,
}

impl KafkaConnection {
    /// Connects without sending anything.
    ///
    /// # Errors
    /// The connection attempt fails.
    pub async fn open(address: &str) -> anyhow::Result<Self> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        Ok(Self { stream: Either::Left(stream), correlation_id: 0 })
    }

    /// Connects with TLS.
    ///
    /// # Errors
    /// The connection or the handshake fails.
    pub async fn open_tls(address: &str, config: Arc<ClientConfig>) -> anyhow::Result<Self> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        let stream = TlsConnector::from(config).connect(stream.peer_addr()?.ip().into(), stream).await?;
        Ok(Self { stream: Either::Right(Box::new(stream)), correlation_id: 0 })
    }

    /// Like [`Self::call`], for a request whose API the caller chooses at run time.
    ///
    /// # Errors
    /// The connection fails, or the response is malformed.
    pub async fn call_any(
        &mut self,
        version: i16,
        request: impl Into<RequestBody>,
    ) -> anyhow::Result<ResponseBody> {
        let request = request.into();
        self.stream.write_all_buf(&mut request.frame(0, Some("raw"), version)?).await?;
        self.stream.flush().await?;
        let mut reader = Reader::new(self.receive_bytes().await?, FRAME_BYTES_MAX);
        ResponseHeader::decode(&mut reader, request.api(), version)?;
        Ok(ResponseBody::decode(request.api(), version, &mut reader)?)
    }

    /// Sends raw bytes.
    ///
    /// # Errors
    /// The connection is closed.
    pub async fn send_bytes(&mut self, bytes: &[u8]) -> anyhow::Result<()> {
        self.stream.write_all(bytes).await?;
        Ok(self.stream.flush().await?)
    }

    /// Sends a request and returns its correlation id.
    ///
    /// # Errors
    /// The connection is closed, or `version` cannot encode the request.
    pub async fn send<R: Request>(&mut self, version: i16, request: &R) -> anyhow::Result<i32> {
        self.correlation_id += 1;
        let mut frame = request_frame(self.correlation_id, Some("raw"), version, request)?;
        self.stream.write_all_buf(&mut frame).await?;
        self.stream.flush().await?;
        Ok(self.correlation_id)
    }

    /// Receives the next frame, without its length prefix.
    ///
    /// # Errors
    /// The connection is closed, or no frame arrives.
    pub async fn receive_bytes(&mut self) -> anyhow::Result<Bytes> {
        let receive = async {
            let length = usize::try_from(self.stream.read_i32().await?)?;
            ensure!(length <= FRAME_BYTES_MAX, "a frame of {length} bytes");
            let mut frame = BytesMut::zeroed(length);
            self.stream.read_exact(&mut frame).await?;
            Ok(frame.freeze())
        };
        timeout(RESPONSE_TIMEOUT, receive).await.context("no response")?
    }

    /// Receives the next response and returns its correlation id and body.
    ///
    /// # Errors
    /// The connection is closed, or the frame is not a response to `R`.
    pub async fn receive<R: Request>(&mut self, version: i16) -> anyhow::Result<(i32, R::Response)> {
        let mut reader = Reader::new(self.receive_bytes().await?, FRAME_BYTES_MAX);
        let header = ResponseHeader::decode(&mut reader, R::API, version)?;
        Ok((header.correlation_id, R::Response::decode_body(&mut reader, version)?))
    }

    /// Sends a request and waits for its response.
    ///
    /// # Errors
    /// See [`Self::send`] and [`Self::receive`]. Also fails if the correlation id does not match.
    pub async fn call<R: Request>(&mut self, version: i16, request: &R) -> anyhow::Result<R::Response> {
        let sent = self.send(version, request).await?;
        let (received, response) = self.receive::<R>(version).await?;
        ensure!(received == sent, "received correlation id {received}, expected {sent}");
        Ok(response)
    }

    /// Reads until the broker closes the connection. Returns the elapsed time and the bytes received.
    ///
    /// # Errors
    /// The connection is still open after `limit`.
    pub async fn wait_for_close(&mut self, limit: Duration) -> anyhow::Result<(Duration, Vec<u8>)> {
        let started = std::time::Instant::now();
        let mut rest = Vec::new();
        // A reset also counts as closed.
        let _ = timeout(limit, self.stream.read_to_end(&mut rest)).await.context("still open")?;
        Ok((started.elapsed(), rest))
    }

    /// Creates a topic with default settings and returns its id.
    ///
    /// # Errors
    /// The broker rejects the request.
    pub async fn create_topic(&mut self, name: &str, partitions: i32) -> anyhow::Result<Uuid> {
        let topic = CreatableTopic {
            name: name.into(),
            num_partitions: partitions,
            replication_factor: -1,
            ..Default::default()
        };
        let request = CreateTopicsRequest { topics: vec![topic], ..Default::default() };
        let version = *ApiKey::CreateTopics.served().end();
        let response = self.call(version, &request).await?;
        let result = response.topics.into_iter().next().context("a result")?;
        ensure!(result.error_code.is_none(), "{result:?}");
        Ok(result.topic_id)
    }

    /// Produces to partition 0 and returns the partition's response.
    ///
    /// # Errors
    /// No response arrives.
    pub async fn produce(
        &mut self,
        version: i16,
        topic: &str,
        records: Bytes,
    ) -> anyhow::Result<PartitionProduceResponse> {
        let response = self.call(version, &produce_request(topic, -1, records)).await?;
        let topic = response.responses.into_iter().next().context("a topic")?;
        topic.partition_responses.into_iter().next().context("a partition")
    }

    /// Fetches from partition 0 and returns the partition's response.
    ///
    /// # Errors
    /// No response arrives, or it has a top-level error.
    pub async fn fetch(&mut self, version: i16, fetch: &Fetch<'_>) -> anyhow::Result<PartitionData> {
        let response = self.call(version, &fetch.request()).await?;
        ensure!(response.error_code.is_none() && response.session_id == 0, "{response:?}");
        let topic = response.responses.into_iter().next().context("a topic")?;
        topic.partitions.into_iter().next().context("a partition")
    }
}

/// A fetch from partition 0 of one topic.
#[derive(Clone, Copy, Debug)]
pub struct Fetch<'a> {
    /// Topic name, used up to version 12.
    pub topic: &'a str,
    /// Topic id, used from version 13.
    pub topic_id: Uuid,
    /// The first offset to fetch.
    pub offset: i64,
    /// Minimum response size to wait for.
    pub min_bytes: i32,
    /// Maximum time to wait for `min_bytes`.
    pub max_wait_ms: i32,
    /// Maximum response size.
    pub max_bytes: i32,
}

impl Fetch<'_> {
    /// Builds the request.
    pub fn request(&self) -> FetchRequest {
        let partition = FetchPartition {
            fetch_offset: self.offset,
            current_leader_epoch: -1,
            last_fetched_epoch: -1,
            partition_max_bytes: self.max_bytes,
            ..Default::default()
        };
        let partitions = vec![partition];
        FetchRequest {
            max_wait_ms: self.max_wait_ms,
            min_bytes: self.min_bytes,
            max_bytes: self.max_bytes,
            topics: vec![FetchTopic { topic: self.topic.into(), topic_id: self.topic_id, partitions }],
            ..Default::default()
        }
    }
}

/// Returns the versions of an API that a scenario can cover with the same request. The versions outside this range have
/// scenarios of their own: the earlier ones, which Kafka 4.0 removed, and the later ones, which add a field or identify topics by id.
pub fn common_versions(api: ApiKey) -> RangeInclusive<i16> {
    match api {
        ApiKey::Produce => 3..=12,
        ApiKey::ListOffsets => 1..=9,
        ApiKey::Metadata => 0..=12,
        ApiKey::OffsetCommit => 2..=9,
        ApiKey::OffsetFetch => 1..=8,
        ApiKey::DescribeGroups | ApiKey::TxnOffsetCommit => 0..=5,
        ApiKey::ApiVersions => 0..=4,
        ApiKey::CreateTopics => 2..=7,
        ApiKey::DeleteTopics => 1..=6,
        ApiKey::OffsetForLeaderEpoch => 2..=4,
        ApiKey::DescribeConfigs | ApiKey::DescribeLogDirs => 1..=4,
        ApiKey::AlterReplicaLogDirs => 1..=2,
        ApiKey::DeleteGroups => 0..=2,
        ApiKey::AlterPartitionReassignments => 0..=0,
        ApiKey::DescribeCluster => 0..=1,
        _ => api.served(),
    }
}

/// Builds a request that produces one batch to partition 0.
pub fn produce_request(topic: &str, acks: i16, records: Bytes) -> ProduceRequest {
    let partition_data = vec![PartitionProduceData { index: 0, records: Some(records) }];
    ProduceRequest {
        acks,
        timeout_ms: 30_000,
        topic_data: vec![TopicProduceData { name: topic.into(), partition_data, ..Default::default() }],
        ..Default::default()
    }
}

/// Builds a metadata request for one topic.
pub fn metadata_request(topic: &str, allow_auto_topic_creation: bool) -> MetadataRequest {
    let topic = MetadataRequestTopic { name: Some(topic.into()), ..Default::default() };
    MetadataRequest { topics: Some(vec![topic]), allow_auto_topic_creation, ..Default::default() }
}

/// Checks an error code.
///
/// # Errors
/// The code differs. The error includes both codes.
pub fn expect_code(found: ErrorCode, expected: ErrorCode, label: &str) -> anyhow::Result<()> {
    ensure!(found == expected, "{label}: {found}, not {expected}");
    Ok(())
}
