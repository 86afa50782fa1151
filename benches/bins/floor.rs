//! A stub broker that does less work than any durable broker must. It shows the best result that the clients and the
//! machine allow in a comparison with other brokers. It implements enough of the Kafka protocol for producers, verifies
//! each batch's checksum and acknowledges immediately. Afterwards it writes as many bytes as it received in the cheapest
//! way: large, direct, synced writes to a prewritten file, without copying. Nothing can be read back. Each connection has
//! one thread, which handles all complete requests after each read.
//!
//!     bench-floor ADDRESS DIRECTORY

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use cairn_benches::raw_disk::{PrewrittenFile, random_buffer};
use cairn_proto::kafka::{
    ApiKey, ErrorCode, Reader, RequestBody, RequestHeader, ResponseBody,
    api_versions::ApiVersionsResponse,
    init_producer_id::InitProducerIdResponse,
    metadata::{
        MetadataRequest, MetadataResponse, MetadataResponseBroker, MetadataResponsePartition,
        MetadataResponseTopic,
    },
    produce::{
        PartitionProduceData, PartitionProduceResponse, ProduceRequest, ProduceResponse, TopicProduceData,
        TopicProduceResponse,
    },
};
use cairn_proto::record::Batch;
use rustix::buffer::spare_capacity;
use std::{
    io::Write as _,
    net::{SocketAddr, TcpListener, TcpStream},
    path::Path,
    sync::mpsc::{SyncSender, sync_channel},
};

/// The partition count of every requested topic.
const PARTITIONS: i32 = 16;
const SUPPORTED_APIS: [ApiKey; 4] =
    [ApiKey::ApiVersions, ApiKey::Metadata, ApiKey::InitProducerId, ApiKey::Produce];
const READ_BYTES: usize = 2 << 20;
/// The size of one synced write. The disk may lag by `GROUPS_BEHIND_MAX` such writes.
const GROUP_BYTES: usize = 4 << 20;
const GROUPS_BEHIND_MAX: usize = 8;
const FILE_BYTES: u64 = 256 << 20;
/// The size of a frame's length prefix.
const LENGTH_BYTES: usize = 4;

/// The broker's allocator, which reuses the memory of receive buffers.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> anyhow::Result<()> {
    let listener = TcpListener::bind(std::env::args().nth(1).context("an address to listen on")?)?;
    let directory = std::env::args().nth(2).context("a directory to write in")?;
    let mut file = PrewrittenFile::new(Path::new(&directory), FILE_BYTES)?;
    let (address, group) = (listener.local_addr()?, random_buffer(GROUP_BYTES)?);
    let (to_disk, pending_writes) = sync_channel(GROUPS_BEHIND_MAX);
    std::thread::spawn(move || {
        for stream in listener.incoming().map_while(Result::ok) {
            let to_disk = to_disk.clone();
            // A client disconnect is expected, so the error is ignored.
            std::thread::spawn(move || serve(stream, address, &to_disk).ok());
        }
    });
    pending_writes.iter().try_for_each(|()| file.synced_write(group.as_slice()))
}

fn serve(mut stream: TcpStream, address: SocketAddr, to_disk: &SyncSender<()>) -> anyhow::Result<()> {
    let mut unwritten_bytes = 0;
    stream.set_nodelay(true)?;
    let mut received = Vec::new();
    let mut response_bytes = Vec::new();
    loop {
        received.reserve(READ_BYTES);
        ensure!(rustix::io::read(&stream, spare_capacity(&mut received))? > 0, "the client is gone");
        if first_frame_bytes(&received).is_none() {
            continue;
        }
        let mut frames = Bytes::from(std::mem::take(&mut received));
        while let Some(frame_bytes) = first_frame_bytes(&frames) {
            unwritten_bytes += frame_bytes;
            let mut reader = Reader::new(frames.split_to(frame_bytes).slice(LENGTH_BYTES..), 1 << 20);
            let header = RequestHeader::decode(&mut reader)?;
            let api = header.api().filter(|api| SUPPORTED_APIS.contains(api)).context("not served")?;
            let request = RequestBody::decode(api, header.api_version, &mut reader)?;
            let frame = respond(request, address).frame(header.correlation_id, header.api_version)?;
            frame.chunks().for_each(|chunk| response_bytes.extend_from_slice(chunk));
        }
        received.extend_from_slice(&frames);
        stream.write_all(&response_bytes)?;
        response_bytes.clear();
        (0..unwritten_bytes / GROUP_BYTES).try_for_each(|_| to_disk.send(()))?;
        unwritten_bytes %= GROUP_BYTES;
    }
}

/// The size of the first frame including its length prefix; `None` while the frame is incomplete.
fn first_frame_bytes(received: &[u8]) -> Option<usize> {
    let length = usize::try_from(u32::from_be_bytes(*received.first_chunk()?)).ok()?;
    Some(LENGTH_BYTES + length).filter(|bytes| *bytes <= received.len())
}

fn respond(request: RequestBody, address: SocketAddr) -> ResponseBody {
    match request {
        RequestBody::Produce(request) => ResponseBody::Produce(produce(request)),
        RequestBody::Metadata(request) => ResponseBody::Metadata(metadata(request, address)),
        RequestBody::InitProducerId(_) => {
            ResponseBody::InitProducerId(InitProducerIdResponse { producer_id: 1, ..Default::default() })
        }
        // librdkafka sends version 2 batches only to a broker that also advertises Fetch.
        _ => ResponseBody::ApiVersions(ApiVersionsResponse::advertise(
            SUPPORTED_APIS.into_iter().chain([ApiKey::Fetch]),
        )),
    }
}

fn produce(request: ProduceRequest) -> ProduceResponse {
    let check_partition = |data: PartitionProduceData| {
        let is_valid = Batch::parse(data.records.unwrap_or_default()).is_ok_and(|batch| batch.crc_ok());
        let error_code = if is_valid { ErrorCode::NONE } else { ErrorCode::CORRUPT_MESSAGE };
        PartitionProduceResponse { index: data.index, error_code, ..Default::default() }
    };
    let topic = |topic: TopicProduceData| TopicProduceResponse {
        name: topic.name,
        partition_responses: topic.partition_data.into_iter().map(check_partition).collect(),
    };
    ProduceResponse { responses: request.topic_data.into_iter().map(topic).collect(), ..Default::default() }
}

/// Reports every requested topic as existing.
fn metadata(request: MetadataRequest, address: SocketAddr) -> MetadataResponse {
    let partition = |partition_index| MetadataResponsePartition {
        partition_index,
        leader_id: 1,
        leader_epoch: 0,
        replica_nodes: vec![1],
        isr_nodes: vec![1],
        ..Default::default()
    };
    let topics = request.topics.into_iter().flatten().map(|topic| MetadataResponseTopic {
        name: topic.name,
        partitions: (0..PARTITIONS).map(partition).collect(),
        ..Default::default()
    });
    let (host, port) = (address.ip().to_string(), i32::from(address.port()));
    let brokers = vec![MetadataResponseBroker { node_id: 1, host, port, rack: None }];
    MetadataResponse { brokers, controller_id: 1, topics: topics.collect(), ..Default::default() }
}
