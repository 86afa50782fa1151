//! Runs one operation on a partition's leader, which is this broker or another one, and follows leader changes until
//! the call's deadline. A broker that has lost the quorum learns of no change, and gives up sooner.
//!
//! Invariant: a batch is sent again only if the previous attempt certainly did not append it. Every other failure of an
//! append is reported as `OUTCOME_UNKNOWN`.

use super::{Call, Failure};
use crate::{
    listener::{convert::saturating_u32, error_code::ToErrorCode as _},
    peers::ForwardError,
};
use bytes::Bytes;
use cairn_base::ids::{LeaderEpoch, Offset, TopicPartition};
use cairn_proto::v1::{self, ErrorCode, offset_query::At};
use cairn_quorum::PeerAddress;
use cairn_replication::{Acks, FetchError, Isolation, OffsetQuery, ProduceRequest, ReadRequest};
use cairn_service::{AdmissionError, FetchOnce, NotLeader, OffsetRequest, audit::WriteAudit};
use std::{
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};
use tokio::time::{sleep, timeout};

const BACKOFF_MIN: Duration = Duration::from_millis(5);
const BACKOFF_MAX: Duration = Duration::from_millis(200);

/// An acknowledged batch.
#[derive(Clone, Copy, Debug)]
pub(super) struct Appended {
    pub(super) base_offset: i64,
    pub(super) append_time_ms: Option<i64>,
}

/// Where a read starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Position {
    pub(crate) offset: i64,
    /// The leader epoch of the preceding record.
    pub(crate) last_epoch: Option<i32>,
}

/// An offset to look up.
#[derive(Clone, Copy, Debug)]
pub(super) enum Lookup {
    Earliest,
    Latest,
    Timestamp(i64),
}

/// Where a partition's leader is.
pub(super) enum Route {
    Local,
    Remote(PeerAddress),
}

impl Call<'_> {
    /// Appends a batch with `acks=all`.
    pub(super) async fn append(&self, partition: TopicPartition, batch: Bytes) -> Result<Appended, Failure> {
        // Whether the current attempt has handed the batch to a leader.
        let sent = &AtomicBool::new(false);
        let attempt = |route: Route| {
            let batch = batch.clone();
            async move {
                let outcome = match route {
                    Route::Local => self.append_locally(partition, batch, sent).await,
                    Route::Remote(leader) => {
                        let audit =
                            self.broker().partitions().audit_forwarded(&self.context, partition, &batch);
                        let outcome = self.append_remotely(&leader, partition, batch, sent).await;
                        WriteAudit::finish(audit, &outcome, is_rejection);
                        outcome
                    }
                };
                sent.store(false, Ordering::Relaxed);
                outcome
            }
        };
        self.on_leader(partition, attempt).await.map_err(|failure| match failure.code {
            _ if sent.load(Ordering::Relaxed) => outcome_unknown("no acknowledgement before the deadline"),
            ErrorCode::NotEnoughReplicasAfterAppend => outcome_unknown("too few replicas stayed in sync"),
            // The leader's own message advises a retry with the same sequence, which plain records do not have.
            ErrorCode::OutcomeUnknown => {
                outcome_unknown("the leader failed, changed or did not respond in time")
            }
            ErrorCode::BatchTooLarge => {
                let advice = "a request's records for one partition form one batch, so send fewer at a time";
                Failure::new(failure.code, format!("{}; {advice}", failure.message))
            }
            _ => failure,
        })
    }

    async fn append_locally(
        &self,
        partition: TopicPartition,
        batch: Bytes,
        sent: &AtomicBool,
    ) -> Result<Appended, Failure> {
        let batch = self.broker().admission().request_memory(batch.len()).await?.attach(batch);
        let request = ProduceRequest { partition, leader_epoch: None, acks: Acks::All, batch };
        let mut pending = self.broker().partitions().produce_batches(&self.context, vec![request])?;
        sent.store(true, Ordering::Relaxed);
        pending.wait(self.time_left()).await;
        let outcome = pending.take().pop().flatten().ok_or_else(|| outcome_unknown("timed out"))?;
        let produced = outcome.inspect_err(|error| {
            self.broker().partitions().record_invalid_batch(&self.context, partition.topic, error)
        })?;
        Ok(Appended { base_offset: produced.base_offset.get(), append_time_ms: produced.append_time_ms })
    }

    async fn append_remotely(
        &self,
        leader: &PeerAddress,
        partition: TopicPartition,
        batch: Bytes,
        sent: &AtomicBool,
    ) -> Result<Appended, Failure> {
        let request = v1::ProduceRequest {
            request_id: 0,
            topic_id: topic_id(partition),
            partition: partition.partition.get(),
            acks: v1::Acks::All.into(),
            leader_epoch: -1,
            batch,
        };
        let response = self.handler.leaders.produce(leader, request, || sent.store(true, Ordering::Relaxed));
        let response = response.await.map_err(|error| forward_failure(&leader.address, error))?;
        check(response.error, &response.message)?;
        let append_time_ms = (response.append_time_ms != -1).then_some(response.append_time_ms);
        Ok(Appended { base_offset: response.base_offset, append_time_ms })
    }

    /// Looks up an offset. Returns `None` if no record matches.
    pub(super) async fn look_up(
        &self,
        partition: TopicPartition,
        at: Lookup,
    ) -> Result<Option<i64>, Failure> {
        let (query, at) = match at {
            Lookup::Earliest => (OffsetQuery::Earliest, At::Earliest(true)),
            Lookup::Latest => (OffsetQuery::Latest, At::Latest(true)),
            Lookup::Timestamp(ms) => (OffsetQuery::Timestamp(ms), At::TimestampMs(ms)),
        };
        let attempt = |route: Route| async move {
            let Route::Remote(leader) = route else {
                let request = OffsetRequest {
                    partition,
                    leader_epoch: None,
                    query,
                    isolation: Isolation::ReadCommitted,
                };
                let mut results =
                    self.broker().partitions().list_offsets(&self.context, vec![request]).await?;
                let found = results.pop().unwrap_or(Err(FetchError::NotAvailable))?;
                return Ok(found.offset.map(Offset::get));
            };
            let query = v1::OffsetQuery {
                topic_id: topic_id(partition),
                partition: partition.partition.get(),
                leader_epoch: -1,
                isolation: v1::Isolation::ReadCommitted.into(),
                at: Some(at),
            };
            let found = self.handler.leaders.list_offset(&leader, query).await;
            let found = found.map_err(|error| forward_failure(&leader.address, error))?;
            check(found.error, &found.message)?;
            Ok((found.offset >= 0).then_some(found.offset))
        };
        self.on_leader(partition, attempt).await
    }

    /// Reads about `bytes_max` of batches, and waits up to `wait()` if there are none. An error that has details, such
    /// as the valid range, is returned in the response.
    pub(super) async fn fetch(
        &self,
        partition: TopicPartition,
        position: Position,
        bytes_max: usize,
        wait: &(impl Fn() -> Duration + Sync),
    ) -> Result<v1::FetchResponse, Failure> {
        self.fetch_with(Isolation::ReadCommitted, partition, position, bytes_max, wait).await
    }

    /// Like [`Self::fetch`], at any isolation level.
    pub(super) async fn fetch_with(
        &self,
        isolation: Isolation,
        partition: TopicPartition,
        position: Position,
        bytes_max: usize,
        wait: &(impl Fn() -> Duration + Sync),
    ) -> Result<v1::FetchResponse, Failure> {
        let wire_isolation = match isolation {
            Isolation::ReadCommitted => v1::Isolation::ReadCommitted,
            Isolation::ReadUncommitted => v1::Isolation::ReadUncommitted,
        };
        let attempt = |route: Route| async move {
            let response = match route {
                Route::Local => self.fetch_locally(isolation, partition, position, bytes_max, wait()).await?,
                Route::Remote(leader) => {
                    let subscribe = v1::Subscribe {
                        isolation: wire_isolation.into(),
                        topic_id: topic_id(partition),
                        partition: partition.partition.get(),
                        offset: position.offset,
                        leader_epoch: -1,
                        last_epoch: position.last_epoch.unwrap_or(-1),
                        batch_bytes_max: saturating_u32(bytes_max),
                        ..v1::Subscribe::default()
                    };
                    let response = self.handler.leaders.fetch(&leader, subscribe, wait());
                    let response = self.broker().admission().draining().run_until_cancelled(response).await;
                    response
                        .ok_or(AdmissionError::ShuttingDown)?
                        .map_err(|error| forward_failure(&leader.address, error))?
                }
            };
            if !matches!(response.error(), ErrorCode::OffsetOutOfRange | ErrorCode::Damaged) {
                check(response.error, &response.message)?;
            }
            Ok(response)
        };
        self.on_leader(partition, attempt).await
    }

    async fn fetch_locally(
        &self,
        isolation: Isolation,
        partition: TopicPartition,
        position: Position,
        bytes_max: usize,
        wait_max: Duration,
    ) -> Result<v1::FetchResponse, Failure> {
        let request = ReadRequest {
            partition,
            offset: Offset(position.offset),
            leader_epoch: None,
            last_epoch: position.last_epoch.map(LeaderEpoch),
            bytes_max,
            from_follower: false,
            isolation,
        };
        let fetch = FetchOnce { partitions: vec![request], bytes_max, bytes_min: 1, wait_max };
        let outcome = self.broker().partitions().fetch_once(&self.context, fetch).await?.pop();
        let mut response =
            v1::FetchResponse { log_start_offset: -1, high_watermark: -1, ..Default::default() };
        match outcome.unwrap_or(Err(FetchError::NotAvailable)) {
            Ok(read) => {
                let metrics = self.broker().metrics();
                metrics.fetch_responses.inc();
                metrics.fetch_bytes.inc_by(u64::try_from(read.batches.len()).unwrap_or(u64::MAX));
                response.log_start_offset = read.log_start.get();
                response.high_watermark = read.high_watermark.get();
                response.aborted = crate::listener::convert::aborted(&read.aborted);
                response.batches = read.batches;
            }
            Err(error) if error.is_not_leader() => {
                return Err(Failure::new(ErrorCode::NotLeader, error.to_string()));
            }
            Err(error) => {
                (response.error, response.message) = error.code_and_message();
                if let FetchError::OutOfRange { start, end, .. } = error {
                    response.log_start_offset = start.get();
                    response.high_watermark = end.get();
                } else if let FetchError::Damaged { from, to, .. } = error {
                    response.damaged_from = from.get();
                    response.damaged_to = to.get();
                }
            }
        }
        Ok(response)
    }

    /// Repeats `attempt` on the current leader until it succeeds or fails permanently, the deadline passes, or retries are futile.
    pub(super) async fn on_leader<T, F>(
        &self,
        partition: TopicPartition,
        attempt: impl Fn(Route) -> F,
    ) -> Result<T, Failure>
    where
        F: Future<Output = Result<T, Failure>>,
    {
        let started = self.broker().clock().now();
        let mut backoff = BACKOFF_MIN;
        let mut reason = "the leader did not respond".to_owned();
        while !self.time_left().is_zero() {
            match self.route(partition)? {
                None => reason = "the partition has no leader".into(),
                Some(route) => match timeout(self.time_left(), attempt(route)).await {
                    Ok(Err(failure)) if is_transient(failure.code) => reason = failure.message,
                    Ok(outcome) => return outcome,
                    Err(_elapsed) => break,
                },
            }
            if self.broker().is_retry_futile(started) {
                reason.push_str("; this broker has lost the metadata quorum, so try another broker");
                break;
            }
            sleep(backoff.min(self.time_left())).await;
            backoff = (backoff * 2).min(BACKOFF_MAX);
        }
        Err(Failure::new(
            ErrorCode::TimedOut,
            format!("timed out on partition {}: {reason}", partition.partition.get()),
        ))
    }

    /// Returns the route to the leader, or `None` while there is no leader.
    fn route(&self, partition: TopicPartition) -> Result<Option<Route>, Failure> {
        let view = self.broker().view(&self.context)?;
        let deleted = || Failure::new(ErrorCode::UnknownTopicOrPartition, "the topic was deleted");
        let remote = |leader| {
            let address = view.broker(leader)?.endpoints.internal.clone()?;
            Some(Route::Remote(PeerAddress { address, broker: leader, cluster: self.broker().cluster_id() }))
        };
        Ok(match view.leader_of(partition).ok_or_else(deleted)? {
            Some(leader) if leader == self.broker().id() => Some(Route::Local),
            leader => leader.and_then(remote),
        })
    }

    pub(super) fn is_leader(&self, partition: TopicPartition) -> bool {
        matches!(self.route(partition), Ok(Some(Route::Local)))
    }
}

/// Whether a failed attempt has certainly not appended its batch.
pub(super) fn is_rejection(failure: &Failure) -> bool {
    !matches!(failure.code, ErrorCode::OutcomeUnknown | ErrorCode::NotEnoughReplicasAfterAppend)
}

/// Whether the attempt had no effect, and a later one or one on another leader may succeed.
fn is_transient(code: ErrorCode) -> bool {
    matches!(
        code,
        // The leader may not have applied the topic's creation yet. `route` detects a deletion.
        ErrorCode::UnknownTopicOrPartition
            | ErrorCode::NotLeader
            | ErrorCode::OffsetNotAvailable
            | ErrorCode::NotEnoughReplicas
            | ErrorCode::ShuttingDown
            | ErrorCode::Throttled
    )
}

pub(super) fn check(error: i32, message: &str) -> Result<(), Failure> {
    match ErrorCode::try_from(error).unwrap_or(ErrorCode::Unknown) {
        ErrorCode::None => Ok(()),
        code => Err(Failure::new(code, message)),
    }
}

pub(super) fn forward_failure(address: &str, error: ForwardError) -> Failure {
    match error {
        ForwardError::Unreachable(reason) => {
            let message = format!("cannot reach the leader at its advertised address {address}: {reason}");
            Failure::new(ErrorCode::NotLeader, message)
        }
        ForwardError::TooLarge(reason) => Failure::new(ErrorCode::BatchTooLarge, reason),
        ForwardError::Interrupted => outcome_unknown("the connection to the leader broke"),
    }
}

fn outcome_unknown(reason: &str) -> Failure {
    let message = format!("outcome unknown ({reason}): sending these records again may duplicate them");
    Failure::new(ErrorCode::OutcomeUnknown, message)
}

pub(super) fn topic_id(partition: TopicPartition) -> Bytes {
    Bytes::copy_from_slice(partition.topic.as_bytes())
}
