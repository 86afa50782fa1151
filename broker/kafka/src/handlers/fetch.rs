//! `Fetch`: returns the available batches, or those that arrive while the client waits. The list of partitions may come
//! from a fetch session.

use super::Call;
use crate::{
    error_code::ToErrorCode as _,
    fetch_sessions::{Caller, Entry, NO_SESSION, Session, entries},
    leader_hint::LeaderHints,
    names::{TopicKey, broker_number, isolation, known_epoch, partition},
};
use bytes::Bytes;
use cairn_access::{Operation, QuotaKey};
use cairn_base::ids::{Offset, TopicPartition};
use cairn_metadata::Topic;
use cairn_proto::kafka::{
    ErrorCode,
    fetch::{
        AbortedTransaction, EpochEndOffset, FetchRequest, FetchResponse, FetchableTopicResponse,
        PartitionData,
    },
};
use cairn_replication::{FetchError, Isolation, Read, ReadRequest};
use cairn_service::{AdmissionError, ClusterView, FetchOnce, IdleReads, NotLeader as _};
use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};
use uuid::Uuid;

/// The first version that names topics by id.
const BY_ID_SINCE: i16 = 13;
/// The first version that can report log divergence.
const DIVERGING_SINCE: i16 = 12;
/// The first version in which a client sends its rack and can be redirected to a nearby replica (KIP-392).
const RACKS_SINCE: i16 = 11;
/// If a response leaves this much of the client's limit unused, one of the broker's own limits has ended it.
const UNUSED_BYTES_MIN: usize = 1 << 20;

/// One partition's part of a fetch.
struct Outcome {
    entry: Entry,
    /// `None` if the partition is not read, because of an error or a redirect.
    request: Option<ReadRequest>,
    data: PartitionData,
}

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
    let caller = Caller { principal: call.context.principal.name(), connection: call.connection, by_id };
    let session = match sessions.begin(&request, caller, || call.context.client(), broker.clock().now()) {
        Ok(session) => session,
        Err(error_code) => return Ok(FetchResponse { error_code, ..Default::default() }),
    };
    let view = call.view()?;
    let mut fetch = Fetch { call, request: &request, hints: LeaderHints::new(view.listener), view };
    let (outcomes, session_id) = match session {
        Some(mut session) if session.is_incremental() => {
            (fetch.read_changes(&mut session).await?, sessions.finish(session, broker.clock().now()))
        }
        Some(mut session) => {
            let outcomes = fetch.read_all(session.partitions.take_due(std::iter::empty())).await?;
            // Nothing waits yet, because some clients never use the session that they open.
            for Outcome { entry, data, .. } in &outcomes {
                session.partitions.complete(entry.token, data, || false);
            }
            (outcomes, sessions.finish(session, broker.clock().now()))
        }
        None => (fetch.read_all(entries(&request).collect()).await?, NO_SESSION),
    };
    let responses = by_topic(outcomes);
    let node_endpoints = fetch.hints.endpoints;
    let response = FetchResponse { session_id, responses, node_endpoints, ..Default::default() };
    security.charge_bytes(&call.context, QuotaKey::ConsumerByteRate, record_metrics(call, &response));
    Ok(response)
}

struct Fetch<'a> {
    call: &'a Call,
    request: &'a FetchRequest,
    view: ClusterView<'a>,
    hints: LeaderHints<'a>,
}

impl Fetch<'_> {
    /// Reads the partitions of a full request. The client may list them in the same order each time, so the read begins where
    /// the broker's limits ended the last one.
    async fn read_all(&mut self, entries: Vec<Entry>) -> Result<Vec<Outcome>, AdmissionError> {
        let mut outcomes = self.resolve(entries);
        let first = self.call.starved.lock().and_then(|starved| {
            outcomes.iter().position(|outcome| outcome.request.is_some_and(|read| read.partition == starved))
        });
        outcomes.rotate_left(first.unwrap_or(0));
        self.read(&mut outcomes, None).await?;
        *self.call.starved.lock() = first_starved(&outcomes, size(self.request.max_bytes));
        outcomes.rotate_right(first.unwrap_or(0));
        Ok(outcomes)
    }

    /// Reads the session's due partitions, and those that wake during the wait. Returns the results that the client needs.
    async fn read_changes(&mut self, session: &mut Session) -> Result<Vec<Outcome>, AdmissionError> {
        let Call { shared, context, .. } = self.call;
        let idle = session.idle.get_or_insert_with(|| IdleReads::new(shared.broker.partitions(), context));
        let partitions = &mut session.partitions;
        partitions.check_topics(self.view.index(), |name, id| self.find(name, id).ok().map(Arc::downgrade));
        let due = partitions.take_due(std::iter::from_fn(|| Some(idle.pop_woken()?.0)));
        for entry in &due {
            idle.remove(entry.token);
        }
        let mut outcomes = self.resolve(due);
        self.read(&mut outcomes, Some(session)).await?;
        outcomes.retain(|Outcome { entry, request, data }| {
            let park = || {
                session.idle.as_mut().zip(*request).is_some_and(|(idle, read)| idle.park(entry.token, read))
            };
            session.partitions.complete(entry.token, data, park)
        });
        Ok(outcomes)
    }

    fn find(&self, name: &str, id: Uuid) -> Result<&Arc<Topic>, ErrorCode> {
        let key = if self.call.version >= BY_ID_SINCE { TopicKey::Id(id) } else { TopicKey::Name(name) };
        key.find(&self.view, Operation::Read)
    }

    /// Gives each partition a read request, an error or a redirect.
    fn resolve(&self, entries: Vec<Entry>) -> Vec<Outcome> {
        let partitions = self.call.shared.broker.partitions();
        let isolation = isolation(self.request.isolation_level);
        let mut outcomes: Vec<Outcome> = Vec::with_capacity(entries.len());
        let mut topic = Err(ErrorCode::UNKNOWN_SERVER_ERROR);
        for entry in entries {
            if outcomes
                .last()
                .is_none_or(|last| last.entry.topic != entry.topic || last.entry.topic_id != entry.topic_id)
            {
                topic = self.find(&entry.topic, entry.topic_id);
            }
            let request = topic.and_then(|topic| read_request(topic, &entry, self.call.version, isolation));
            let mut data = failed(entry.params.partition, request.err().unwrap_or(ErrorCode::NONE));
            let mut request = request.ok();
            if let Some(ReadRequest { partition, offset, .. }) = request
                && let Some(preferred) =
                    self.view.replica_in_rack(partitions, partition, offset, &self.request.rack_id)
            {
                // Read nothing here. The client immediately fetches from the preferred replica.
                data.preferred_read_replica = broker_number(preferred);
                request = None;
            }
            outcomes.push(Outcome { entry, request, data });
        }
        outcomes
    }

    /// Fills in the results, and adds those of the session's partitions that wake during the wait.
    async fn read(
        &mut self,
        outcomes: &mut Vec<Outcome>,
        mut session: Option<&mut Session>,
    ) -> Result<(), AdmissionError> {
        let Self { call, request, .. } = *self;
        let broker = &call.shared.broker;
        let requests: Vec<_> = outcomes.iter().filter_map(|outcome| outcome.request).collect();
        call.reads_remote
            .store(requests.iter().any(|request| broker.partitions().is_remote(request)), Ordering::Relaxed);
        let quota_bytes_max = broker.security().fetch_bytes_max(&call.context);
        let resolved = outcomes.len();
        let fetch = FetchOnce {
            bytes_max: size(request.max_bytes).min(quota_bytes_max),
            bytes_min: size(request.min_bytes).min(quota_bytes_max),
            // An error or a redirect does not wait for new records.
            wait_max: if requests.len() < resolved { Duration::ZERO } else { max_wait(call, request) },
            partitions: requests,
        };
        let idle = session.as_mut().and_then(|session| session.idle.as_mut());
        let (reads, woken) = broker.partitions().fetch_or_wake(&call.context, fetch, idle).await?;
        let mut reads = reads.into_iter();
        for Outcome { request, data, .. } in outcomes.iter_mut() {
            if let Some(request) = request
                && let Some(read) = reads.next()
            {
                *data = self.encode(request, read);
            }
        }
        for ((token, request), read) in woken.into_iter().zip(reads) {
            let Some(entry) = session.as_ref().and_then(|session| session.partitions.get(token)) else {
                continue;
            };
            outcomes.push(Outcome { entry, request: Some(request), data: self.encode(&request, read) });
        }
        if isolation(request.isolation_level) != Isolation::ReadCommitted {
            outcomes.iter_mut().for_each(|outcome| outcome.data.aborted_transactions = None);
        }
        self.withhold_revoked(outcomes, resolved);
        Ok(())
    }

    fn encode(&mut self, request: &ReadRequest, read: Result<Read, FetchError>) -> PartitionData {
        let index = request.partition.partition.get().cast_signed();
        match read {
            Err(error) if error.is_not_leader() => {
                let (code, current_leader) =
                    self.hints.code_and_hint(&self.call.shared.broker, request.partition, &error);
                PartitionData { current_leader, ..failed(index, code) }
            }
            read => partition_data(index, read, self.call.version),
        }
    }

    /// Removes the records that the client has lost access to. The first `resolved` partitions were authorized when the request
    /// arrived. The end of a login causes no error code, because the client may still authenticate again and repeat the fetch.
    fn withhold_revoked(&mut self, outcomes: &mut [Outcome], resolved: usize) {
        let has_ended = self.call.shared.broker.security().check_caller(&self.call.context).is_err();
        let authorized = if self.view.permissions.refresh() || has_ended { 0 } else { resolved };
        for Outcome { entry, data, .. } in outcomes.iter_mut().skip(authorized) {
            if let Err(code) = self.find(&entry.topic, entry.topic_id) {
                *data = failed(data.partition_index, code);
            } else if has_ended {
                data.records = Some(Bytes::new());
                data.aborted_transactions.iter_mut().for_each(Vec::clear);
            }
        }
    }
}

/// Returns the first partition whose records were left out after those of another, although the client had room for them.
fn first_starved(outcomes: &[Outcome], bytes_max: usize) -> Option<TopicPartition> {
    let bytes = |outcome: &Outcome| outcome.data.records.as_ref().map_or(0, Bytes::len);
    if outcomes.iter().map(bytes).sum::<usize>() + UNUSED_BYTES_MIN > bytes_max {
        return None;
    }
    let is_empty = |outcome: &&Outcome| bytes(outcome) == 0;
    outcomes.iter().skip_while(is_empty).filter(is_empty).find_map(|Outcome { request, data, .. }| {
        let request = request.as_ref()?;
        let end = match request.isolation {
            Isolation::ReadUncommitted => data.high_watermark,
            Isolation::ReadCommitted => data.last_stable_offset,
        };
        (request.offset.get() < end).then_some(request.partition)
    })
}

/// Groups consecutive partitions of the same topic.
fn by_topic(outcomes: Vec<Outcome>) -> Vec<FetchableTopicResponse> {
    let mut topics: Vec<FetchableTopicResponse> = Vec::new();
    for Outcome { entry: Entry { topic, topic_id, .. }, data, .. } in outcomes {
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

/// The client's maximum wait, within the idle timeout and its login.
fn max_wait(call: &Call, request: &FetchRequest) -> Duration {
    let max_wait = Duration::from_millis(u64::try_from(request.max_wait_ms).unwrap_or(0));
    call.shared
        .broker
        .security()
        .wait_within_session(&call.context, max_wait.min(call.shared.options.idle_timeout))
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
