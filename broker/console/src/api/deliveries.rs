//! Receives and acknowledges the records of a queue. The partitions' leaders hold the locks, so any broker serves any request.

use super::consume::Record;
use crate::{
    Backend,
    body::JsonBody,
    caller::{Caller, off_thread},
    methods::{ACKNOWLEDGE, QUEUE_HEARTBEAT, TAKE},
    outcomes::FailedReceipt,
    problem::{Problem, Result},
};
use axum::{
    extract::Path,
    http::{StatusCode, header},
    response::{IntoResponse as _, Response},
};
use cairn_proto::v1::{self, AcknowledgementType, ErrorCode};
use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeSet,
    hash::{DefaultHasher, Hash as _, Hasher as _},
    time::Duration,
};
use utoipa::ToSchema;

/// The most records or receipts in one request.
const RECORDS_MAX: u32 = 10_000;
const TOPICS_MAX: usize = 100;
const WORKER_BYTES_MAX: usize = 64;
/// Below the default session timeout, so that a waiting worker stays a member of the queue.
const WAIT_MS_MAX: u32 = 30_000;

#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ReceiveRequest {
    #[schema(min_items = 1, max_items = 100)]
    topics: Vec<String>,
    /// The most records to lock. The default is 1.
    #[schema(minimum = 1, maximum = 10_000)]
    limit: Option<u32>,
    /// How long to wait if there is no record. The default is 0.
    #[schema(maximum = 30_000)]
    wait_ms: Option<u32>,
    /// Names the worker in the queue's list of members. Workers with the same name, user, host, client id and topics count as one.
    #[schema(max_length = 64)]
    worker: Option<String>,
}

#[derive(Debug, Serialize, ToSchema)]
struct Deliveries {
    records: Vec<Delivery>,
}

#[derive(Debug, Serialize, ToSchema)]
struct Delivery {
    /// Identifies this delivery in an acknowledgement. Treat it as opaque.
    receipt: String,
    /// 1 for the first delivery.
    delivery_count: u32,
    /// How long the lock lasts, from the delivery and from each renewal.
    lock_ms: u32,
    topic: String,
    #[serde(flatten)]
    record: Record,
}

/// Receipts, by what to do with their records.
#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Acknowledgements {
    /// These records are done.
    accept: Vec<String>,
    /// Deliver these records again. At the delivery limit, the same as `reject`.
    release: Vec<String>,
    /// These records become dead jobs, which the queue keeps until they are redriven or discarded.
    reject: Vec<String>,
    /// Restart the locks of these records.
    renew: Vec<String>,
    /// The time before the released records are delivered again. The default follows `share.redelivery.backoff.ms`.
    #[schema(maximum = 900_000)]
    delay_ms: Option<u32>,
}

fn receipt_text(receipt: &v1::Receipt) -> String {
    let v1::Receipt { topic, partition, offset, lock_set, delivery_count, .. } = receipt;
    format!("{topic}:{partition}:{offset}:{lock_set}:{delivery_count}")
}

fn parse_receipt(text: &str) -> Option<v1::Receipt> {
    let mut parts = text.split(':');
    let receipt = v1::Receipt {
        topic: parts.next()?.into(),
        partition: parts.next()?.parse().ok()?,
        offset: parts.next()?.parse().ok()?,
        lock_set: parts.next()?.parse().ok()?,
        delivery_count: parts.next()?.parse().ok()?,
    };
    parts.next().is_none().then_some(receipt)
}

impl From<v1::QueueRecord> for Delivery {
    fn from(delivered: v1::QueueRecord) -> Self {
        let receipt = delivered.receipt.unwrap_or_default();
        let record = delivered.record.unwrap_or_default();
        Self {
            receipt: receipt_text(&receipt),
            delivery_count: receipt.delivery_count,
            lock_ms: delivered.lock_ms,
            record: Record::new(receipt.partition, record, [None, None], false),
            topic: receipt.topic,
        }
    }
}

impl ReceiveRequest {
    fn check(&self) -> Result<()> {
        let detail = if !(1..=TOPICS_MAX).contains(&self.topics.len()) {
            format!("topics must have from 1 to {TOPICS_MAX} names")
        } else if self.limit.is_some_and(|limit| !(1..=RECORDS_MAX).contains(&limit)) {
            format!("limit must be from 1 to {RECORDS_MAX}")
        } else if self.wait_ms.is_some_and(|wait_ms| wait_ms > WAIT_MS_MAX) {
            format!("wait_ms must be at most {WAIT_MS_MAX}")
        } else if self.worker.as_ref().is_some_and(|worker| worker.len() > WORKER_BYTES_MAX) {
            format!("worker must have at most {WORKER_BYTES_MAX} bytes")
        } else {
            return Ok(());
        };
        Err(Problem::invalid(detail))
    }
}

/// The same on every broker, so that a worker's requests refresh one session. The hash covers all that the coordinator
/// stores about a member. Otherwise two workers would keep replacing each other's record, with a write for each request.
fn member_id(worker: Option<&str>, sender: &dyn Backend, topics: &[String]) -> String {
    let mut hasher = DefaultHasher::new();
    (sender.principal(), sender.origin(), topics).hash(&mut hasher);
    format!("{}-{:016x}", worker.unwrap_or("http"), hasher.finish())
}

/// Receive records from a queue
///
/// Locks and returns some records. Acknowledge each one before its lock ends, or the queue delivers it again. The first request
/// creates the queue, which starts where its setting `share.auto.offset.reset` says: by default, at the beginning of the topics.
#[utoipa::path(post, path = "/queues/{queue}/receive", request_body = ReceiveRequest,
    responses((status = 200, description = "The records, possibly none.", body = Deliveries)))]
pub(super) async fn receive(
    caller: Caller,
    Path(group): Path<String>,
    JsonBody(request, memory): JsonBody<ReceiveRequest>,
) -> Result<Response> {
    request.check()?;
    let ReceiveRequest { topics, limit, wait_ms, worker } = request;
    let topics = Vec::from_iter(BTreeSet::from_iter(topics));
    let wait_ms = wait_ms.unwrap_or(0);
    for topic in &topics {
        caller.routing(topic).await?;
    }
    drop(memory);
    let permit = (wait_ms > 0).then(|| caller.shared.waits.try_acquire()).transpose();
    let _permit = permit.or(Err(Problem::busy("long polls and streams")))?;
    // As a member, the worker is visible to operators, and they cannot reset or delete the queue while it works.
    let member_id = member_id(worker.as_deref(), &*caller.backend, &topics);
    let join = v1::QueueHeartbeatRequest {
        group: group.clone(),
        member_id,
        member_epoch: 0,
        topics: topics.clone(),
    };
    caller.call_coordinator(&group, QUEUE_HEARTBEAT, join).await?;
    let take =
        v1::TakeRequest { group, topics, max_records: limit.unwrap_or(1), wait_ms, ..Default::default() };
    let timeout = caller.shared.site.request_timeout + Duration::from_millis(wait_ms.into());
    let taken = caller.call_with(None, timeout, TAKE, take).await?.records;
    // The records count against the response memory until they are dropped, so keep them while their copies exist.
    let encode = move || {
        serde_json::to_string(&Deliveries { records: taken.iter().cloned().map(Into::into).collect() })
    };
    let body = off_thread(encode).await?.map_err(Problem::internal)?;
    Ok(([(header::CONTENT_TYPE, "application/json")], body).into_response())
}

impl Acknowledgements {
    /// Returns the receipts, and the acknowledgement of each.
    fn parse(self) -> Result<(Vec<String>, Vec<v1::Acknowledgement>)> {
        let Self { accept, release, reject, renew, delay_ms } = self;
        if delay_ms.is_some() && release.is_empty() {
            return Err(Problem::invalid("delay_ms applies only to the receipts in release"));
        }
        let lists = [
            (accept, AcknowledgementType::Accept, None),
            (release, AcknowledgementType::Release, delay_ms),
            (reject, AcknowledgementType::Reject, None),
            (renew, AcknowledgementType::Renew, None),
        ];
        if !(1..=RECORDS_MAX as usize).contains(&lists.iter().map(|(texts, ..)| texts.len()).sum()) {
            let detail =
                format!("accept, release, reject and renew must have 1 to {RECORDS_MAX} receipts in all");
            return Err(Problem::invalid(detail));
        }
        let mut all = Vec::new();
        let mut seen = BTreeSet::new();
        for (texts, kind, delay_ms) in lists {
            for text in texts {
                let invalid =
                    || Problem::invalid(format!("{text:?} is not the receipt of a received record"));
                let receipt = Some(parse_receipt(&text).ok_or_else(invalid)?);
                if !seen.insert(text.clone()) {
                    return Err(Problem::invalid(format!("the request has the receipt {text:?} twice")));
                }
                all.push((text, v1::Acknowledgement { receipt, r#type: kind.into(), delay_ms }));
            }
        }
        Ok(all.into_iter().unzip())
    }
}

/// Fails unless every acknowledgement was confirmed. An unknown outcome decides the status, because it needs the most care.
fn check_results(receipts: Vec<String>, results: &[v1::AcknowledgementResult]) -> Result<()> {
    if results.len() != receipts.len() {
        return Err(Problem::new(
            ErrorCode::OutcomeUnknown,
            "the broker did not return a result for each receipt",
        ));
    }
    let mut failed = Vec::new();
    let mut worst = None::<Problem>;
    for (receipt, result) in receipts.into_iter().zip(results) {
        let Err(problem) = Problem::check(result.error, &result.message) else { continue };
        failed.push(FailedReceipt { receipt, error: problem.error });
        if worst.is_none() || problem.is(ErrorCode::OutcomeUnknown) {
            worst = Some(problem);
        }
    }
    let Some(worst) = worst else { return Ok(()) };
    // A repeated request would find that the locks of the confirmed receipts have ended.
    let retryable = worst.retryable && failed.len() == results.len();
    Err(Problem { retryable, failed: Some(failed.into()), ..worst })
}

/// Acknowledge records of a queue
///
/// Responds once the changes are durable. Receipts fail independently: an error's `failed` lists those that were not confirmed,
/// and the others took effect.
#[utoipa::path(post, path = "/queues/{queue}/acknowledge", request_body = Acknowledgements,
    responses((status = 204, description = "Every acknowledgement took effect.")))]
pub(super) async fn acknowledge(
    caller: Caller,
    Path(group): Path<String>,
    JsonBody(request, _memory): JsonBody<Acknowledgements>,
) -> Result<StatusCode> {
    let (receipts, acknowledgements) = request.parse()?;
    let request = v1::AcknowledgeRequest { group, acknowledgements, ..Default::default() };
    check_results(receipts, &caller.call(ACKNOWLEDGE, request).await?.results)?;
    Ok(StatusCode::NO_CONTENT)
}
