//! `Fetch`: returns the available batches, or those that arrive while the client waits. The list of partitions may come
//! from a fetch session.

use super::Call;
use crate::{
    error_code::ToErrorCode as _,
    fetch_sessions::Entry,
    leader_hint::LeaderHints,
    names::{TopicKey, broker_number, isolation, known_epoch, partition},
};
use bytes::Bytes;
use cairn_access::{Operation, QuotaKey};
use cairn_base::ids::{BrokerId, Offset, TopicPartition};
use cairn_metadata::Topic;
use cairn_proto::kafka::{
    ErrorCode,
    fetch::{
        AbortedTransaction, EpochEndOffset, FetchRequest, FetchResponse, FetchableTopicResponse,
        PartitionData,
    },
    leader::NodeEndpoint,
};
use cairn_replication::{FetchError, Isolation, Read, ReadRequest};
use cairn_service::{AdmissionError, ClusterView, FetchOnce, NotLeader as _};
use std::{sync::atomic::Ordering, time::Duration};

/// The first version that names topics by id.
const BY_ID_SINCE: i16 = 13;
/// The first version that can report log divergence.
const DIVERGING_SINCE: i16 = 12;
/// The first version in which a client sends its rack and can be redirected to a nearby replica (KIP-392).
const RACKS_SINCE: i16 = 11;
/// The first version in which clients understand `KAFKA_STORAGE_ERROR`.
const STORAGE_ERROR_SINCE: i16 = 6;

pub(super) async fn handle(call: &Call, request: FetchRequest) -> Result<FetchResponse, AdmissionError> {
    let sessions = &call.shared.fetch_sessions;
    let by_id = call.version >= BY_ID_SINCE;
    let broker = &call.shared.broker;
    let security = call.shared.broker.security();
    // Another connection of this client may have used up the quota.
    broker
        .admission()
        .draining()
        .run_until_cancelled(security.await_quota(&call.context, QuotaKey::ConsumerByteRate))
        .await;
    let context = match sessions.begin(&request, call.context.principal.name(), by_id) {
        Ok(context) => context,
        Err(error_code) => return Ok(FetchResponse { error_code, ..Default::default() }),
    };
    let (results, node_endpoints) = read(call, &request, &context.entries).await?;
    let now = broker.clock().now();
    let (session_id, changed) = sessions.finish(context, results, by_id, now);
    let responses = by_topic(changed);
    let response = FetchResponse { session_id, responses, node_endpoints, ..Default::default() };
    security.charge_bytes(&call.context, QuotaKey::ConsumerByteRate, record_metrics(call, &response));
    Ok(response)
}

/// Returns a result for each partition, and the endpoints of the leaders that the results name.
async fn read(
    call: &Call,
    request: &FetchRequest,
    entries: &[Entry],
) -> Result<(Vec<PartitionData>, Vec<NodeEndpoint>), AdmissionError> {
    let broker = &call.shared.broker;
    let mut view = call.view()?;
    let isolation = isolation(request.isolation_level);
    let mut requests = Vec::with_capacity(entries.len());
    let mut resolved: Vec<Result<(TopicPartition, Option<BrokerId>), ErrorCode>> =
        Vec::with_capacity(entries.len());
    for same_topic in
        entries.chunk_by(|left, right| (&left.topic, left.topic_id) == (&right.topic, right.topic_id))
    {
        let mut topic = None;
        for entry in same_topic {
            let topic =
                *topic.get_or_insert_with(|| topic_key(entry, call.version).find(&view, Operation::Read));
            resolved.push(topic.and_then(|topic| read_request(topic, entry, call.version, isolation)).map(
                |query| {
                    let preferred = view.replica_in_rack(
                        broker.partitions(),
                        query.partition,
                        query.offset,
                        &request.rack_id,
                    );
                    if preferred.is_none() {
                        requests.push(query);
                    }
                    (query.partition, preferred)
                },
            ));
        }
    }
    call.reads_remote
        .store(requests.iter().any(|request| broker.partitions().is_remote(request)), Ordering::Relaxed);
    let quota_bytes_max = broker.security().fetch_bytes_max(&call.context);
    let fetch = FetchOnce {
        bytes_max: size(request.max_bytes).min(quota_bytes_max),
        bytes_min: size(request.min_bytes).min(quota_bytes_max),
        wait_max: max_wait(call, request, &resolved),
        partitions: requests,
    };
    let mut reads = broker.partitions().fetch_once(&call.context, fetch).await?.into_iter();
    let mut hints = LeaderHints::new(view.listener);
    let mut encode = |(entry, resolved): (&Entry, Result<(TopicPartition, Option<BrokerId>), ErrorCode>)| {
        let index = entry.params.partition;
        let data = match resolved {
            // Read nothing here. The client immediately fetches from the preferred replica.
            Ok((_, Some(preferred))) => {
                let preferred_read_replica = broker_number(preferred);
                PartitionData { preferred_read_replica, ..failed(index, ErrorCode::NONE) }
            }
            Ok((partition, None)) => match reads.next() {
                Some(Err(error)) if error.is_not_leader() => {
                    let (code, current_leader) = hints.code_and_hint(broker, partition, &error);
                    PartitionData { current_leader, ..failed(index, code) }
                }
                Some(read) => partition_data(index, read, call.version),
                None => failed(index, ErrorCode::UNKNOWN_SERVER_ERROR),
            },
            Err(code) => failed(index, code),
        };
        let aborted = data.aborted_transactions.filter(|_| isolation == Isolation::ReadCommitted);
        PartitionData { aborted_transactions: aborted, ..data }
    };
    let mut results: Vec<_> = entries.iter().zip(resolved).map(&mut encode).collect();
    withhold_revoked(call, &mut view, entries, &mut results);
    Ok((results, hints.endpoints))
}

/// Removes the records that the client has lost access to since its request arrived. The end of a session causes no error code,
/// because the client may still authenticate again and repeat the fetch.
fn withhold_revoked(
    call: &Call,
    view: &mut ClusterView<'_>,
    entries: &[Entry],
    results: &mut [PartitionData],
) {
    let has_ended = call.shared.broker.security().check_caller(&call.context).is_err();
    if !view.permissions.refresh() && !has_ended {
        return;
    }
    for (entry, data) in entries.iter().zip(results) {
        if let Err(code) = topic_key(entry, call.version).find(view, Operation::Read) {
            *data = failed(data.partition_index, code);
        } else if has_ended {
            data.records = Some(Bytes::new());
            data.aborted_transactions.iter_mut().for_each(Vec::clear);
        }
    }
}

/// Groups consecutive partitions of the same topic.
fn by_topic(changed: Vec<(Entry, PartitionData)>) -> Vec<FetchableTopicResponse> {
    let mut topics: Vec<FetchableTopicResponse> = Vec::new();
    for (Entry { topic, topic_id, .. }, data) in changed {
        match topics.last_mut() {
            Some(last) if last.topic == *topic && last.topic_id == topic_id => last.partitions.push(data),
            _ => {
                let topic = (*topic).to_owned();
                let partitions = vec![data];
                topics.push(FetchableTopicResponse { topic, topic_id, partitions });
            }
        }
    }
    topics
}

/// Returns the bytes of batches in the response.
fn record_metrics(call: &Call, response: &FetchResponse) -> usize {
    let metrics = call.shared.broker.metrics();
    let mut total = 0;
    metrics.fetch_responses.inc();
    for data in response.responses.iter().flat_map(|topic| &topic.partitions) {
        let bytes = data.records.as_ref().map_or(0, Bytes::len);
        total += bytes;
        metrics.fetch_bytes.inc_by(u64::try_from(bytes).unwrap_or(u64::MAX));
        if let Some(name) = data.error_code.name().filter(|_| !data.error_code.is_none()) {
            metrics.count_error("fetch", name);
        }
    }
    total
}

/// Converts a byte count, treating negative values as 0.
fn size(bytes: i32) -> usize {
    usize::try_from(bytes).unwrap_or(0)
}

/// The maximum wait: zero if any partition has an error or a redirect, and never more than the idle timeout or the session.
fn max_wait<T>(
    call: &Call,
    request: &FetchRequest,
    partitions: &[Result<(T, Option<BrokerId>), ErrorCode>],
) -> Duration {
    let is_immediate = |entry: &Result<(T, Option<BrokerId>), ErrorCode>| !matches!(entry, Ok((_, None)));
    if partitions.iter().any(is_immediate) {
        return Duration::ZERO;
    }
    let max_wait = Duration::from_millis(u64::try_from(request.max_wait_ms).unwrap_or(0));
    call.shared
        .broker
        .security()
        .wait_within_session(&call.context, max_wait.min(call.shared.options.idle_timeout))
}

fn topic_key(entry: &Entry, version: i16) -> TopicKey<'_> {
    if version >= BY_ID_SINCE { TopicKey::Id(entry.topic_id) } else { TopicKey::Name(&entry.topic) }
}

fn read_request(
    topic: &Topic,
    entry: &Entry,
    version: i16,
    isolation: Isolation,
) -> Result<ReadRequest, ErrorCode> {
    let requested = &entry.params;
    if requested.fetch_offset < 0 {
        return Err(ErrorCode::OFFSET_OUT_OF_RANGE);
    }
    Ok(ReadRequest {
        partition: partition(topic, requested.partition)?,
        offset: Offset(requested.fetch_offset),
        leader_epoch: known_epoch(requested.current_leader_epoch),
        last_epoch: known_epoch(requested.last_fetched_epoch),
        // A client that supports redirects may read from a follower.
        from_follower: version >= RACKS_SINCE,
        isolation,
        bytes_max: size(requested.partition_max_bytes).max(1),
    })
}

fn partition_data(partition_index: i32, outcome: Result<Read, FetchError>, version: i16) -> PartitionData {
    match outcome {
        Ok(read) => PartitionData {
            error_code: ErrorCode::NONE,
            high_watermark: read.high_watermark.get(),
            last_stable_offset: read.last_stable_offset.get(),
            log_start_offset: read.log_start.get(),
            aborted_transactions: Some(
                read.aborted
                    .iter()
                    .map(|aborted| AbortedTransaction {
                        producer_id: aborted.producer_id,
                        first_offset: aborted.first_offset.get(),
                    })
                    .collect(),
            ),
            records: Some(read.batches),
            ..failed(partition_index, ErrorCode::NONE)
        },
        Err(FetchError::Truncated { epoch, end }) if version >= DIVERGING_SINCE => PartitionData {
            diverging_epoch: EpochEndOffset { epoch: epoch.get(), end_offset: end.get() },
            ..failed(partition_index, ErrorCode::NONE)
        },
        Err(FetchError::Remote(_)) if version < STORAGE_ERROR_SINCE => {
            failed(partition_index, ErrorCode::NOT_LEADER_OR_FOLLOWER)
        }
        Err(error) => failed(partition_index, error.code()),
    }
}

/// A result with only an error code. Its records are empty rather than null, which some clients do not expect.
fn failed(partition_index: i32, error_code: ErrorCode) -> PartitionData {
    PartitionData {
        partition_index,
        error_code,
        high_watermark: -1,
        aborted_transactions: Some(Vec::new()),
        records: Some(Bytes::new()),
        ..Default::default()
    }
}
