//! `ShareFetch`: applies a member's acknowledgements, updates its session's partitions, and acquires records. The
//! acknowledgements become durable while the request waits for records.

use super::{
    Call,
    share_acknowledge::{Acknowledgements, Failure, by_topic, check_request, invalid, partitions, resolve},
};
use crate::{
    error_code::{ApiError, api_error},
    leader_hint::LeaderHints,
    names::millis,
};
use cairn_access::QuotaKey;
use cairn_base::ids::{PartitionIndex, TopicId, TopicPartition};
use cairn_proto::kafka::share_fetch::{
    AcquiredRecords, FetchedPartition, FetchedTopic, ShareFetchRequest, ShareFetchResponse,
};
use cairn_service::{
    AdmissionError, ClusterView,
    queues::{
        AcquiredRange, Delivered, FetchLimits, Fetched, Locks, QueueSession,
        member_sessions::{Fetcher, Member, OPEN, PartitionKey, ShareSession},
    },
};
use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

/// The acquire mode in which `max_records` is exact (KIP-1206).
const RECORD_LIMIT: i8 = 1;

/// A response's partitions.
#[derive(Default)]
struct Results(BTreeMap<PartitionKey, FetchedPartition>);

impl Results {
    fn of(&mut self, key: PartitionKey) -> &mut FetchedPartition {
        self.0.entry(key).or_insert_with(|| FetchedPartition { partition_index: key.1, ..Default::default() })
    }
}

/// What a request has read.
#[derive(Default)]
struct Outcome {
    fetched: Vec<Fetched>,
    /// The session's partitions that cannot be read.
    failures: Vec<(PartitionKey, Failure)>,
}

pub(super) async fn handle(
    call: &Call,
    request: ShareFetchRequest,
) -> Result<ShareFetchResponse, AdmissionError> {
    let view = call.view()?;
    let response = fetch(call, &view, request).await.unwrap_or_else(|(error_code, message)| {
        ShareFetchResponse { error_code, error_message: Some(message), ..Default::default() }
    });
    let broker = &call.shared.broker;
    let mut bytes = 0;
    for result in response.responses.iter().flat_map(|topic| &topic.partitions) {
        bytes += result.records.len();
        if let Some(name) = result.error_code.name().filter(|_| !result.error_code.is_none()) {
            broker.metrics().count_error("fetch", name);
        }
    }
    broker.metrics().fetch_responses.inc();
    broker.metrics().fetch_bytes.inc_by(u64::try_from(bytes).unwrap_or(u64::MAX));
    broker.security().charge_bytes(&call.context, QuotaKey::ConsumerByteRate, bytes);
    Ok(response)
}

async fn fetch(
    call: &Call,
    view: &ClusterView<'_>,
    mut request: ShareFetchRequest,
) -> Result<ShareFetchResponse, ApiError> {
    let member = check_request(call, request.group_id.take(), request.member_id.take(), &request.topics)?;
    let session = find_session(call, &member, &request)?;
    let applied =
        Acknowledgements::apply(call, view, &session.acknowledger, &request.topics, request.is_renew_ack);
    let outcome = read(call, view, &session, &request).await;
    // An error ends the session, which releases its locks.
    let Outcome { fetched, mut failures } =
        outcome.inspect_err(|_| call.shared.share_sessions.end(&member, &session))?;
    let acquisition_lock_timeout_ms = millis(session.acknowledger.lock_duration());
    drop(session);

    let mut results = Results::default();
    let mut hints = LeaderHints::new(view.listener);
    for (key, _) in partitions(&request.topics) {
        results.of(key);
    }
    for Fetched { partition, outcome } in fetched {
        let key = (partition.topic.0, partition.partition.get().cast_signed());
        match outcome {
            Ok(delivered) => encode_records(call, partition, delivered, results.of(key)),
            Err(error) => failures.push((key, Failure::Queue(partition, error))),
        }
    }
    for (key, failure) in applied.failures().await {
        let result = results.of(key);
        (result.acknowledge_error_code, result.acknowledge_error_message, result.current_leader) =
            failure.encode(call, &mut hints);
    }
    for (key, failure) in failures {
        let result = results.of(key);
        (result.error_code, result.error_message, result.current_leader) = failure.encode(call, &mut hints);
    }
    let topic = |(topic_id, partitions)| FetchedTopic { topic_id, partitions };
    Ok(ShareFetchResponse {
        acquisition_lock_timeout_ms,
        responses: by_topic(results.0).map(topic).collect(),
        node_endpoints: hints.endpoints,
        ..Default::default()
    })
}

fn find_session(
    call: &Call,
    member: &Member,
    request: &ShareFetchRequest,
) -> Result<Arc<ShareSession>, ApiError> {
    let sessions = &call.shared.share_sessions;
    if request.share_session_epoch != OPEN {
        return sessions.advance(member, call.connection, request.share_session_epoch).map_err(api_error);
    }
    if partitions(&request.topics).any(|(_, batches)| !batches.is_empty()) {
        return Err(invalid("a request that opens a share session cannot acknowledge records"));
    }
    let queue = call.shared.broker.queues().queue_session(&call.context, &member.group, Locks::Session);
    sessions.open(member, call.connection, queue.map_err(api_error)?).map_err(api_error)
}

/// Updates the session's partitions and acquires records. Reads nothing once the session has ended.
async fn read(
    call: &Call,
    view: &ClusterView<'_>,
    session: &ShareSession,
    request: &ShareFetchRequest,
) -> Result<Outcome, ApiError> {
    let read = async {
        let mut fetcher = session.fetcher.lock().await;
        let failures = update_partitions(call, view, &mut fetcher, request)?;
        let fetched = acquire(call, &mut fetcher.queue, request).await?;
        Ok::<_, ApiError>(Outcome { fetched, failures })
    };
    tokio::select! {
        biased;
        () = session.ended.cancelled() => Ok(Outcome::default()),
        outcome = read => outcome,
    }
}

/// Adds and removes the request's partitions. Returns those of the session that it cannot read.
fn update_partitions(
    call: &Call,
    view: &ClusterView<'_>,
    fetcher: &mut Fetcher,
    request: &ShareFetchRequest,
) -> Result<Vec<(PartitionKey, Failure)>, ApiError> {
    let Fetcher { queue, pending } = fetcher;
    pending.extend(partitions(&request.topics).map(|(key, _)| key));
    for topic in &request.forgotten_topics_data {
        for index in &topic.partitions {
            pending.remove(&(topic.topic_id, *index));
            let partition = PartitionIndex(index.cast_unsigned());
            queue.remove(TopicPartition { topic: TopicId(topic.topic_id), partition });
        }
    }
    call.shared.broker.admission().check_subscription_count(pending.len()).map_err(api_error)?;
    let mut failures = Vec::new();
    pending.retain(|key| {
        let add =
            |partition| queue.add(&call.context, partition).map_err(|error| Failure::Queue(partition, error));
        let failure = resolve(view, *key).and_then(add).err();
        let is_pending = failure.is_some();
        failures.extend(failure.map(|failure| (*key, failure)));
        is_pending
    });
    Ok(failures)
}

/// Acquires records, and waits for some if the request allows it.
async fn acquire(
    call: &Call,
    queue: &mut QueueSession,
    request: &ShareFetchRequest,
) -> Result<Vec<Fetched>, ApiError> {
    let limits = FetchLimits {
        records_max: usize::try_from(request.max_records).unwrap_or(0),
        is_strict: request.share_acquire_mode == RECORD_LIMIT,
        bytes_max: usize::try_from(request.max_bytes).unwrap_or(0).max(1),
    };
    let only_acknowledges = request.is_renew_ack || limits.records_max == 0;
    if only_acknowledges || queue.partitions().next().is_none() {
        return Ok(Vec::new());
    }
    let broker = &call.shared.broker;
    let security = call.shared.broker.security();
    // Another connection of this client may have used up the quota.
    let quota = security.await_quota(&call.context, QuotaKey::ConsumerByteRate);
    broker.admission().draining().run_until_cancelled(quota).await;
    let wait = Duration::from_millis(u64::try_from(request.max_wait_ms).unwrap_or(0));
    let wait = security.wait_within_session(&call.context, wait.min(call.shared.options.idle_timeout));
    let fetched = queue.fetch(&call.context, limits, wait).await.map_err(api_error)?;
    // A client whose login ended during the wait gets no records. Their locks end with the connection, or expire.
    Ok(if security.check_caller(&call.context).is_ok() { fetched } else { Vec::new() })
}

fn encode_records(
    call: &Call,
    partition: TopicPartition,
    delivered: Delivered,
    result: &mut FetchedPartition,
) {
    if delivered
        .ranges
        .first()
        .is_some_and(|range| call.shared.broker.partitions().is_remote_at(partition, range.first))
    {
        call.reads_remote.store(true, Ordering::Relaxed);
    }
    let encode = |range: AcquiredRange| AcquiredRecords {
        first_offset: range.first.get(),
        last_offset: range.last.get(),
        delivery_count: i16::try_from(range.delivery_count).unwrap_or(i16::MAX),
    };
    result.acquired_records = delivered.ranges.into_iter().map(encode).collect();
    result.records = delivered.batches;
}
