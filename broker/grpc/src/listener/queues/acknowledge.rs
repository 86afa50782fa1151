//! Applies acknowledgements by receipt, for the stream and for the `Acknowledge` call.

use super::{Failure, Handler, RECORDS_MAX, forward::Call};
use crate::listener::convert::{self, invalid};
use cairn_access::Operation;
use cairn_base::ids::{BrokerId, PartitionIndex, TopicPartition};
use cairn_proto::v1::{self, AcknowledgementType, ErrorCode};
use cairn_replication::FetchError;
use cairn_service::{
    ClusterView, Context, NotLeader as _,
    queues::{Ack, AckKind, DELAY_MAX, Durable, Locks, QueueError, QueueSession},
};
use futures_util::future::{BoxFuture, join_all};
use std::{collections::BTreeMap, time::Duration};

pub(super) type Results = Vec<v1::AcknowledgementResult>;

/// Applies the acknowledgements at once. The future gives their results when they are durable.
pub(super) fn apply(
    handler: &Handler,
    context: &Context,
    session: &QueueSession,
    acknowledgements: &[v1::Acknowledgement],
) -> Result<BoxFuture<'static, Results>, Failure> {
    let view = handler.broker().view(context)?;
    let apply_one = |acknowledgement| {
        let (partition, lock_set, ack) = parse(&view, acknowledgement)?;
        session.acknowledge(context, partition, Some(lock_set), &[ack]).map_err(failure)
    };
    let applied: Vec<Result<Durable, Failure>> = acknowledgements.iter().map(apply_one).collect();
    let confirmed = join_all(applied.into_iter().map(confirm));
    Ok(Box::pin(async move { confirmed.await.into_iter().map(result).collect() }))
}

async fn confirm(applied: Result<Durable, Failure>) -> Result<(), Failure> {
    applied?.wait().await.map_err(failure)
}

pub(super) fn check_count(acknowledgements: &[v1::Acknowledgement]) -> Result<(), Failure> {
    match acknowledgements.len() {
        ..=RECORDS_MAX => Ok(()),
        count => Err(invalid("the number of acknowledgements", count, "at most 10,000").into()),
    }
}

fn parse(
    view: &ClusterView<'_>,
    acknowledgement: &v1::Acknowledgement,
) -> Result<(TopicPartition, u64, Ack), Failure> {
    let receipt = acknowledgement.receipt.as_ref();
    let receipt =
        receipt.ok_or_else(|| invalid("receipt", "not set", "the receipt of a delivered record"))?;
    let topic = view.topic(Operation::Read, &receipt.topic)?.id;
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
    let count = u16::try_from(receipt.delivery_count);
    let count =
        count.or(Err(invalid("delivery_count", receipt.delivery_count, "that of a delivered record")))?;
    Ok((
        TopicPartition { topic, partition: PartitionIndex(receipt.partition) },
        receipt.lock_set,
        Ack { first: offset, last: offset, kind, delivery_count: Some(count) },
    ))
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

/// Serves `Acknowledge`: passes each acknowledgement to its partition's leader.
pub(super) async fn run(
    handler: &Handler,
    context: &Context,
    v1::AcknowledgeRequest { group, acknowledgements, only_local }: v1::AcknowledgeRequest,
) -> Result<v1::AcknowledgeResponse, Failure> {
    let call = Call::start(handler, context)?;
    let broker = handler.broker();
    let session = broker.queues().queue_session(context, &group, Locks::Detached)?;
    check_count(&acknowledgements)?;
    let mut by_leader: BTreeMap<BrokerId, (Vec<usize>, Vec<v1::Acknowledgement>)> = BTreeMap::new();
    let view = broker.view(context)?;
    for (index, acknowledgement) in acknowledgements.into_iter().enumerate() {
        let leader_of = |receipt: &v1::Receipt| {
            let topic = view.visible_topic(&receipt.topic)?.id;
            view.leader_of(TopicPartition { topic, partition: PartitionIndex(receipt.partition) })?
        };
        // This broker reports the error of a receipt without a leader.
        let leader = acknowledgement.receipt.as_ref().filter(|_| !only_local).and_then(leader_of);
        let (indexes, part) = by_leader.entry(leader.unwrap_or(broker.id())).or_default();
        indexes.push(index);
        part.push(acknowledgement);
    }
    drop(view);
    let parts = by_leader.into_iter().map(|(leader, (indexes, acknowledgements))| {
        let request = v1::AcknowledgeRequest { group: group.clone(), acknowledgements, only_local: true };
        let results = at_leader(&call, &session, leader, request);
        async move {
            let results = results.await.unwrap_or_else(|failure| vec![result(Err(failure)); indexes.len()]);
            indexes.into_iter().zip(results)
        }
    });
    let results: BTreeMap<_, _> = join_all(parts).await.into_iter().flatten().collect();
    Ok(v1::AcknowledgeResponse { results: results.into_values().collect(), ..Default::default() })
}

async fn at_leader(
    call: &Call<'_>,
    session: &QueueSession,
    leader: BrokerId,
    request: v1::AcknowledgeRequest,
) -> Result<Results, Failure> {
    if leader == call.handler.broker().id() {
        let results = apply(call.handler, call.context, session, &request.acknowledgements)?;
        let late = Failure::new(ErrorCode::OutcomeUnknown, "the change was not durable before the deadline");
        return tokio::time::timeout(call.time_left(), results).await.or(Err(late));
    }
    let response: v1::AcknowledgeResponse =
        call.forward(leader, "Acknowledge", request, call.time_left()).await?;
    match response.error() {
        ErrorCode::None => Ok(response.results),
        code => Err(Failure::new(code, response.message)),
    }
}
