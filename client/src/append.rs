//! Conditional appends. The broker recognizes a repeated request by its id, so the client sends it until its outcome is known.

use crate::{
    Delivered, ProduceError, Record,
    client_core::Handle,
    clock,
    connection::{CallError, call},
    retry::{RETRY_BACKOFF, code_of, is_retryable},
    routing::{RouteError, RoutingTable},
};
use cairn_proto::v1::{self, ErrorCode, appends_client::AppendsClient};
use std::{sync::Arc, time::Duration};
use tonic::Request;

const TIMEOUT_DEFAULT: Duration = Duration::from_secs(120);

/// A conditional append wrote nothing, or its outcome is unknown.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum AppendError {
    /// The partition does not end at the expected offset, so nothing was written. Read up to `end_offset`, and decide again.
    #[error(
        "the partition ends at offset {end_offset}, not at the expected offset {expected_offset}; nothing was written"
    )]
    #[non_exhaustive]
    Conflict {
        /// The offset that the first record had to get.
        expected_offset: i64,
        /// The offset that the partition's next record would have got. Everything before it is committed.
        end_offset: i64,
        /// Whether another write holds the expected offset. Otherwise that offset lies past the end or its record was deleted,
        /// and the broker cannot tell whether another [`Append`] with the same [`id`](Append::id) has succeeded.
        is_final: bool,
    },
    /// The records may have been written. Call [`Append::send`] again to find out; that creates no duplicate.
    #[error("the outcome of append {id:?} is unknown ({reason}): repeat it with the same id")]
    #[non_exhaustive]
    OutcomeUnknown {
        /// The append's id.
        id: String,
        /// The last error.
        reason: String,
    },
    /// The records were not written, for another reason than a conflict.
    #[error(transparent)]
    Failed(#[from] ProduceError),
}

impl AppendError {
    /// Whether a new append of the same records at the same offset is safe and may succeed. After
    /// [`OutcomeUnknown`](Self::OutcomeUnknown), repeat the same [`Append`] instead.
    #[must_use]
    pub fn retryable(&self) -> bool {
        matches!(self, Self::Failed(error) if error.retryable())
    }
}

/// A write that succeeds only at its expected offset. [`Client::append_at`](crate::Client::append_at) creates it.
///
/// ```no_run
/// # use cairn_client::{AppendError, Client, Record};
/// # async fn example(client: Client) -> Result<(), AppendError> {
/// match client.append_at(7, [Record::to("account").value("withdraw 10")]).send().await {
///     Ok(_) => println!("stored at offset 7"),
///     Err(AppendError::Conflict { end_offset, .. }) => println!("read up to {end_offset} first"),
///     Err(error) => return Err(error),
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
#[must_use = "an append does nothing until `send` is called"]
pub struct Append {
    client: Arc<Handle>,
    expected_offset: i64,
    records: Vec<Record>,
    id: String,
    timeout: Duration,
    /// Whether an attempt may have been appended.
    may_be_written: bool,
}

/// Why an attempt did not succeed.
enum Setback {
    Conflict(v1::OffsetConflict),
    Unknown(String),
    /// The attempt wrote nothing, and another one may succeed.
    Transient(String),
    Failed(ProduceError),
}

impl Append {
    pub(crate) fn new(client: Arc<Handle>, expected_offset: i64, records: Vec<Record>) -> Self {
        let id = format!("{:032x}", rand::random::<u128>());
        Self { client, expected_offset, records, id, timeout: TIMEOUT_DEFAULT, may_be_written: false }
    }

    /// Sets the id by which the broker recognizes a retry: 1 to 128 bytes that no other write uses. The default is random. Set it
    /// if another process may have to repeat the write. The first record stores it in the header `cairn-append-id`.
    ///
    /// # Examples
    /// ```no_run
    /// use cairn_client::Record;
    ///
    /// # async fn example(client: cairn_client::Client) -> Result<(), cairn_client::Error> {
    /// // If the application crashes and repeats this append, the broker recognizes the retry.
    /// let withdrawal = Record::to("account").value("withdraw 10");
    /// client.append_at(7, [withdrawal]).id("withdrawal-4711").send().await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn id(mut self, id: impl Into<String>) -> Self {
        self.id = id.into();
        self
    }

    /// Sets how long [`send`](Self::send) retries. Default 2 minutes.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Writes all records as one batch, or none. Returns once every in-sync replica has stored them, and retries through
    /// failovers. It is safe to call again, also after its future was dropped: the records are written at most once.
    ///
    /// # Errors
    /// See [`AppendError`].
    pub async fn send(&mut self) -> Result<Vec<Delivered>, AppendError> {
        let (topic, request) = self.request()?;
        let deadline = clock::after(self.timeout);
        let mut backoff = RETRY_BACKOFF;
        let mut attempts = 0;
        let setback = loop {
            // Set first, because the caller may drop this future.
            let was_written = std::mem::replace(&mut self.may_be_written, true);
            let time_left = deadline.saturating_duration_since(clock::now());
            let setback = match self.attempt(&request, attempts, time_left).await {
                Ok(results) => return Ok(results.iter().map(|result| delivered(&topic, result)).collect()),
                Err(setback) => setback,
            };
            self.may_be_written = was_written || matches!(setback, Setback::Unknown(_));
            let wait = backoff.next_jittered(rand::random());
            if matches!(setback, Setback::Conflict(_) | Setback::Failed(_)) || clock::now() + wait >= deadline
            {
                break setback;
            }
            attempts += 1;
            tokio::time::sleep(wait).await;
        };
        Err(self.error(setback))
    }

    fn request(&self) -> Result<(Arc<str>, v1::AppendRequest), ProduceError> {
        let first = self
            .records
            .first()
            .filter(|first| self.records.iter().all(|record| record.topic == first.topic));
        let topic = first.map(|first| Arc::clone(&first.topic)).ok_or_else(|| {
            ProduceError::InvalidOptions(
                "a conditional append needs at least one record, and one topic for all".into(),
            )
        })?;
        let request = v1::AppendRequest {
            topic: topic.to_string(),
            records: self.records.iter().map(new_record).collect(),
            expected_offset: Some(self.expected_offset),
            append_id: self.id.clone(),
        };
        Ok((topic, request))
    }

    /// Only a final conflict proves that the earlier attempts have failed too.
    fn error(&self, setback: Setback) -> AppendError {
        let expected_offset = self.expected_offset;
        let reason = match setback {
            Setback::Conflict(v1::OffsetConflict { end_offset, is_final })
                if is_final || !self.may_be_written =>
            {
                return AppendError::Conflict { expected_offset, end_offset, is_final };
            }
            Setback::Failed(error) if !self.may_be_written => return error.into(),
            Setback::Transient(reason) if !self.may_be_written => {
                return ProduceError::TimedOut { timeout: self.timeout, reason }.into();
            }
            Setback::Conflict(_) => format!("the partition has no record at offset {expected_offset}"),
            Setback::Failed(error) => error.to_string(),
            Setback::Unknown(reason) | Setback::Transient(reason) => reason,
        };
        AppendError::OutcomeUnknown { id: self.id.clone(), reason }
    }

    /// Sends the request once. Every second attempt goes to the leader, and the others to each broker in turn, which forwards it.
    async fn attempt(
        &self,
        request: &v1::AppendRequest,
        attempts: usize,
        time_left: Duration,
    ) -> Result<Vec<v1::SendResult>, Setback> {
        let core = &self.client.core;
        let topic = request.topic.as_str();
        let partition = request.records.first().and_then(|record| record.partition).unwrap_or(0);
        self.check_route(topic, partition, time_left).await?;
        let leader_in = |table: &RoutingTable| table.topic(topic)?.partition(partition)?.leader;
        let mut tables = core.routing.subscribe();
        let table = core.routing.table();
        let leader = leader_in(&table);
        let direct = leader.filter(|_| attempts.is_multiple_of(2)).and_then(|leader| table.address(leader));
        let address = direct
            .map(ToString::to_string)
            .or_else(|| core.addresses().into_iter().cycle().nth(attempts / 2));
        let address = address.unwrap_or_default();
        let channel =
            core.connections.channel(&address).map_err(|error| Setback::Transient(error.to_string()))?;
        let timeout = time_left.min(core.options.request_timeout);
        let mut request = Request::new(request.clone());
        request.set_timeout(timeout);
        let response = async { AppendsClient::new(channel).append(request).await };
        let is_replaced = |table: &Arc<RoutingTable>| {
            leader.is_some() && leader_in(table).is_some_and(|new| Some(new) != leader)
        };
        let response = tokio::select! {
            biased;
            response = Box::pin(call(&address, timeout, response)) => response,
            () = core.stop.cancelled() => Err(CallError::OutcomeUnknown("the client was closed".into())),
            // A leader that is cut off may not learn of its successor before the deadline.
            _ = tables.wait_for(is_replaced) => Err(CallError::OutcomeUnknown("the leader changed".into())),
        };
        classify(response)
    }

    async fn check_route(&self, topic: &str, partition: u32, time_left: Duration) -> Result<(), Setback> {
        let core = &self.client.core;
        if core.stop.is_cancelled() {
            return Err(Setback::Failed(ProduceError::Closed));
        }
        let route = tokio::time::timeout(time_left, core.route_to(topic, Some(partition))).await;
        let error = match route.unwrap_or_else(|_| Err(RouteError::Unreachable("no broker responded".into())))
        {
            Ok(route) if partition < route.partition_count() => return Ok(()),
            Ok(route) => ProduceError::UnknownPartition {
                topic: topic.into(),
                partition,
                partitions: route.partition_count(),
            },
            Err(RouteError::Unreachable(reason)) => return Err(Setback::Transient(reason)),
            Err(RouteError::Missing) => ProduceError::UnknownTopic { topic: topic.into() },
            Err(RouteError::Denied(reason)) => rejection(ErrorCode::NotAuthorized, reason),
            Err(RouteError::Closed) => ProduceError::Closed,
        };
        Err(Setback::Failed(error))
    }
}

fn classify(response: Result<v1::AppendResponse, CallError>) -> Result<Vec<v1::SendResult>, Setback> {
    let response = response.map_err(|error| match error {
        CallError::NotSent(reason) => Setback::Transient(reason),
        CallError::OutcomeUnknown(reason) => Setback::Unknown(reason),
        CallError::Rejected(code, reason) => Setback::Failed(rejection(code, reason)),
    })?;
    Err(match (code_of(response.error), response.conflict) {
        (ErrorCode::None, _) => return Ok(response.results),
        (_, Some(conflict)) => Setback::Conflict(conflict),
        (ErrorCode::OutcomeUnknown | ErrorCode::Unknown, None) => Setback::Unknown(response.message),
        // The route is checked again, so a deleted topic ends the retries.
        (ErrorCode::UnknownTopicOrPartition | ErrorCode::StorageFailed, None) => {
            Setback::Transient(response.message)
        }
        (code, None) if is_retryable(code) => Setback::Transient(response.message),
        (code, None) => Setback::Failed(rejection(code, response.message)),
    })
}

fn rejection(code: ErrorCode, reason: String) -> ProduceError {
    ProduceError::Rejected { code, reason, retryable: false }
}

fn new_record(record: &Record) -> v1::NewRecord {
    let headers = record.headers.iter().map(|(key, value)| {
        let header = v1::RecordHeader { value: value.clone(), ..Default::default() };
        match str::from_utf8(key) {
            Ok(key) => v1::RecordHeader { key: key.to_owned(), ..header },
            Err(_) => v1::RecordHeader { raw_key: key.to_vec().into(), ..header },
        }
    });
    v1::NewRecord {
        key: record.key.clone(),
        value: record.value.clone(),
        headers: headers.collect(),
        timestamp_ms: record.timestamp_ms,
        partition: record.partition,
    }
}

fn delivered(topic: &Arc<str>, result: &v1::SendResult) -> Delivered {
    let v1::SendResult { partition, offset, timestamp_ms, .. } = *result;
    Delivered { topic: Arc::clone(topic), partition, offset, timestamp_ms }
}
