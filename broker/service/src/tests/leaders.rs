//! Tests which calls [`Leaders`] sends again, with a leader that responds from a script.

use super::{
    fixture::{Fixture, TIMEOUT},
    requests::OPEN,
    scripted_leaders::{
        ScriptedLeaders,
        Step::{self, Interrupted, Respond, Silent, Unreachable},
    },
};
use crate::{
    Context,
    fixture::{PARTITION, three_brokers},
    leaders::{ConditionalWrite, Failure, LeaderCall, Leaders, TakePage},
    queues::{Delivered, FetchLimits, QueueSession},
};
use bytes::Bytes;
use cairn_base::{
    clock::Monotonic,
    ids::{BrokerId, TopicPartition},
};
use cairn_proto::v1::{self, ErrorCode};
use cairn_replication::StoredWrite;
use futures_util::future::BoxFuture;
use std::{future::ready, sync::Arc, time::Duration};
use tokio::sync::watch;

const SUCCESS: Step = Respond(ErrorCode::None);

/// Runs `write` on a broker that does not lead [`PARTITION`]. Returns its error code and the number of attempts.
async fn run(
    broker: &Fixture,
    script: &[Step],
    write: impl AsyncFn(&LeaderCall<'_>) -> Result<(), Failure>,
) -> (ErrorCode, usize) {
    let mut topics = broker.admin().topics.clone();
    topics.base.id = BrokerId(2);
    topics.base.images = watch::channel(Arc::new(three_brokers())).1;
    let peers = ScriptedLeaders::default();
    peers.0.lock().extend(script);
    let leaders =
        Leaders::new(topics, broker.partitions().clone(), broker.queues().clone(), Box::new(peers.clone()));
    let timeout = if matches!(script, [Silent, ..]) { Duration::from_secs(1) } else { TIMEOUT };
    let context =
        Context { deadline: Some(Monotonic(broker.clock().now().0 + timeout)), ..broker.root.clone() };
    let result = write(&leaders.start_call(&context).unwrap()).await;
    let steps_left = peers.0.lock().len();
    (result.err().map_or(ErrorCode::None, |failure| failure.code), script.len() - steps_left)
}

async fn append(call: &LeaderCall<'_>) -> Result<(), Failure> {
    call.append(PARTITION, Bytes::new()).await.map(drop)
}

async fn append_at(call: &LeaderCall<'_>) -> Result<(), Failure> {
    let write = ConditionalWrite { partition: PARTITION, expected: 0 };
    call.append_at(write, &Bytes::new(), &|_| ready(Ok(StoredWrite::Unknown))).await.map(drop)
}

#[tokio::test]
async fn append_is_retried_only_after_a_transient_rejection() {
    let broker = Fixture::start().await;
    let transient = [Unreachable, Respond(ErrorCode::NotLeader), Respond(ErrorCode::Throttled), SUCCESS];
    assert_eq!(run(&broker, &transient, append).await, (ErrorCode::None, 4));
    let permanent = [Respond(ErrorCode::InvalidRecord), SUCCESS];
    assert_eq!(run(&broker, &permanent, append).await, (ErrorCode::InvalidRecord, 1));
    broker.stop().await;
}

#[tokio::test]
async fn append_with_an_unknown_outcome_is_not_repeated() {
    let broker = Fixture::start().await;
    let responses = [ErrorCode::OutcomeUnknown, ErrorCode::NotEnoughReplicasAfterAppend].map(Respond);
    for step in [Interrupted, Silent].into_iter().chain(responses) {
        assert_eq!(run(&broker, &[step, SUCCESS], append).await, (ErrorCode::OutcomeUnknown, 1), "{step:?}");
    }
    broker.stop().await;
}

#[tokio::test]
async fn conditional_append_stays_unknown_until_an_attempt_succeeds() {
    let broker = Fixture::start().await;
    assert_eq!(run(&broker, &[Interrupted, SUCCESS], append_at).await, (ErrorCode::None, 2));
    let rejection = Respond(ErrorCode::InvalidRecord);
    assert_eq!(run(&broker, &[Interrupted, rejection], append_at).await, (ErrorCode::OutcomeUnknown, 2));
    assert_eq!(run(&broker, &[Unreachable, rejection], append_at).await, (ErrorCode::InvalidRecord, 2));
    broker.stop().await;
}

/// The page of a call that acquires nothing.
struct EmptyPage(Vec<v1::QueueRecord>);

impl TakePage for EmptyPage {
    fn limits(&self) -> FetchLimits {
        unreachable!("the call fetches nothing")
    }

    fn add<'a>(
        &'a mut self,
        _: &'a QueueSession,
        _: &'a str,
        _: TopicPartition,
        _: Delivered,
    ) -> BoxFuture<'a, ()> {
        unreachable!("the call fetches nothing")
    }

    fn records(&mut self) -> &mut Vec<v1::QueueRecord> {
        &mut self.0
    }
}

#[tokio::test]
async fn take_is_not_retried_once_this_broker_shuts_down() {
    let broker = Fixture::start().await;
    let deadline = Some(Monotonic(broker.clock().now().0 + Duration::from_secs(2)));
    let context = Context { deadline, ..broker.root.clone() };
    let request = v1::TakeRequest {
        group: "workers".into(),
        topics: vec![OPEN.into()],
        max_records: 1,
        ..Default::default()
    };
    let call = broker.leaders().start_call(&context).unwrap();
    broker.admission().close();
    let failure = call.take(&request, |_| EmptyPage(Vec::new())).await.unwrap_err();
    assert_eq!(failure.code, ErrorCode::ShuttingDown);
    broker.stop().await;
}
