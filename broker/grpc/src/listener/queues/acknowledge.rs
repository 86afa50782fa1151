//! Applies acknowledgements by receipt, for the stream and for the `Acknowledge` call.

mod runs;

use super::{Failure, Handler, RECORDS_MAX};
use crate::listener::convert::{self, invalid};
use cairn_access::Operation;
use cairn_base::ids::{PartitionIndex, TopicId, TopicPartition};
use cairn_proto::v1::{self, AcknowledgementType, ErrorCode};
use cairn_replication::FetchError;
use cairn_service::{
    AdmissionError, ClusterView, Context, NotLeader as _,
    queues::{Ack, AckKind, DELAY_MAX, Durable, Locks, QueueError, QueueSession},
};
use futures_util::future::BoxFuture;
use runs::Item;
use std::{
    collections::{BTreeMap, btree_map::Entry},
    time::Duration,
};

pub(super) type Results = Vec<v1::AcknowledgementResult>;

/// Applies the acknowledgements at once. The future gives their results when they are durable.
pub(super) fn apply(
    handler: &Handler,
    context: &Context,
    session: &QueueSession,
    acknowledgements: &[v1::Acknowledgement],
) -> Result<BoxFuture<'static, Results>, AdmissionError> {
    let view = handler.broker().view(context)?;
    let mut topics = BTreeMap::new();
    let mut outcomes = vec![Ok(()); acknowledgements.len()];
    let mut items = Vec::with_capacity(acknowledgements.len());
    for (index, (acknowledgement, outcome)) in acknowledgements.iter().zip(&mut outcomes).enumerate() {
        match parse(&view, &mut topics, index, acknowledgement) {
            Ok(item) => items.push(item),
            Err(failure) => *outcome = Err(failure),
        }
    }
    let applied = runs::apply(&mut items, |partition, lock_set, acks| {
        session.acknowledge(context, partition, Some(lock_set), acks)
    });
    Ok(Box::pin(async move {
        // All writes and proofs have started, so waiting for one delays no other.
        for (run, applied) in applied {
            let Err(failure) = confirm(applied).await else { continue };
            for item in items.get(run).unwrap_or_default() {
                if let Some(outcome) = outcomes.get_mut(item.index) {
                    *outcome = Err(failure.clone());
                }
            }
        }
        outcomes.into_iter().map(result).collect()
    }))
}

async fn confirm(applied: Result<Durable, QueueError>) -> Result<(), Failure> {
    applied.map_err(failure)?.wait().await.map_err(failure)
}

pub(super) fn check_count(acknowledgements: &[v1::Acknowledgement]) -> Result<(), Failure> {
    match acknowledgements.len() {
        ..=RECORDS_MAX => Ok(()),
        count => Err(invalid("the number of acknowledgements", count, "at most 10,000").into()),
    }
}

/// `topics` holds the topics that the request's earlier acknowledgements have resolved and authorized.
fn parse<'a>(
    view: &ClusterView<'_>,
    topics: &mut BTreeMap<&'a str, TopicId>,
    index: usize,
    acknowledgement: &'a v1::Acknowledgement,
) -> Result<Item, Failure> {
    let receipt = acknowledgement.receipt.as_ref();
    let receipt =
        receipt.ok_or_else(|| invalid("receipt", "not set", "the receipt of a delivered record"))?;
    let topic = match topics.entry(&receipt.topic) {
        Entry::Occupied(known) => *known.get(),
        Entry::Vacant(unknown) => *unknown.insert(view.topic(Operation::Read, &receipt.topic)?.id),
    };
    let kind = match (acknowledgement.r#type(), acknowledgement.delay_ms) {
        (AcknowledgementType::Release, Some(delay_ms)) if u128::from(delay_ms) > DELAY_MAX.as_millis() => {
            return Err(invalid("delay_ms", delay_ms, "at most 15 minutes").into());
        }
        (AcknowledgementType::Release, delay) => {
            AckKind::Release(delay.map(u64::from).map(Duration::from_millis))
        }
        (_, Some(delay_ms)) => return Err(invalid("delay_ms", delay_ms, "none, except with RELEASE").into()),
        (AcknowledgementType::Accept, None) => AckKind::Accept,
        (AcknowledgementType::Reject, None) => AckKind::Reject,
        (AcknowledgementType::Renew, None) => AckKind::Renew,
        (AcknowledgementType::Return, None) => AckKind::Return,
        _ => {
            return Err(
                invalid("type", acknowledgement.r#type, "ACCEPT, RELEASE, REJECT, RENEW or RETURN").into()
            );
        }
    };
    let offset = convert::offset("offset", receipt.offset)?;
    let Ok(count) = u16::try_from(receipt.delivery_count) else {
        return Err(invalid("delivery_count", receipt.delivery_count, "that of a delivered record").into());
    };
    Ok(Item {
        index,
        partition: TopicPartition { topic, partition: PartitionIndex(receipt.partition) },
        lock_set: receipt.lock_set,
        ack: Ack { first: offset, last: offset, kind, delivery_count: Some(count) },
    })
}

/// Locks end with their leader's epoch, so every error about the leadership means the same to a worker.
fn failure(error: QueueError) -> Failure {
    let is_other_epoch = matches!(
        error,
        QueueError::Read(FetchError::FencedLeaderEpoch { .. } | FetchError::UnknownLeaderEpoch { .. })
    );
    match is_other_epoch || error.is_not_leader() {
        true => {
            Failure::new(ErrorCode::NotAssigned, "the lock has ended, because the partition's leader changed")
        }
        false => error.into(),
    }
}

fn result(outcome: Result<(), Failure>) -> v1::AcknowledgementResult {
    let (error, message) = outcome.err().map(Failure::into_fields).unwrap_or_default();
    v1::AcknowledgementResult { error, message }
}

/// Serves `Acknowledge`.
pub(super) async fn run(
    handler: &Handler,
    context: &Context,
    request: v1::AcknowledgeRequest,
) -> Result<v1::AcknowledgeResponse, Failure> {
    let broker = handler.broker();
    let call = broker.leaders().start_call(context)?;
    let session = broker.queues().queue_session(context, &request.group, Locks::Detached)?;
    check_count(&request.acknowledgements)?;
    let apply_here = |part: &[v1::Acknowledgement]| apply(handler, context, &session, part);
    let results = call.acknowledge(request, &apply_here, |failure| result(Err(failure.into()))).await?;
    Ok(v1::AcknowledgeResponse { results, ..Default::default() })
}
