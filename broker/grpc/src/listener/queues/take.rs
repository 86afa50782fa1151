//! The `Take` call. It waits on all leaders of the topics without acquiring, and then acquires on one leader at a time, so it never
//! locks more records than the caller has requested.

use super::{Failure, Handler, RECORDS_MAX, deliver::Page, forward::Call};
use crate::listener::convert::{invalid, saturating_u32};
use cairn_access::{Operation, QuotaKey};
use cairn_base::ids::{BrokerId, PartitionIndex, TopicPartition};
use cairn_metadata::Topic;
use cairn_proto::v1::{self, ErrorCode};
use cairn_service::{Context, TopicAccessError, queues::Locks};
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use prost::Message as _;
use std::{
    collections::BTreeSet,
    hash::{BuildHasher as _, RandomState},
    sync::Arc,
    time::Duration,
};
use tokio::time::{sleep, timeout};

/// The longest wait on the leaders, after which the call looks them up again.
const ROUND_MAX: Duration = Duration::from_secs(2);
/// The time that a leader gets beyond the wait. It may have to open the queue's state.
const LEADER_TIMEOUT: Duration = Duration::from_secs(5);
/// The wait of most calls in [`grace`].
const GRACE_MIN: Duration = Duration::from_millis(100);
const RETRY_DELAY: Duration = Duration::from_millis(50);

pub(super) async fn run(
    handler: &Handler,
    context: &Context,
    mut request: v1::TakeRequest,
) -> Result<v1::TakeResponse, Failure> {
    let call = Call::start(handler, context)?;
    let broker = handler.broker();
    // This checks the permission, also on a broker that leads none of the partitions.
    broker.queues().queue_session(context, &request.group, Locks::Detached)?;
    broker.admission().check_item_count(request.topics.len())?;
    if request.topics.is_empty() {
        return Err(invalid("topics", "empty", "at least one name").into());
    }
    if request.max_records > saturating_u32(RECORDS_MAX) {
        return Err(invalid("max_records", request.max_records, "at most 10,000").into());
    }
    request.max_records = request.max_records.max(1);
    request.topics = Vec::from_iter(BTreeSet::from_iter(request.topics));
    // Leave time to return an empty response before the deadline.
    let time_left = call.time_left();
    let wait = Duration::from_millis(request.wait_ms.into()).min(time_left - time_left / 10);
    let wait = broker.security().wait_within_session(context, wait);
    if request.only_local {
        return take_locally(&call, &request, wait).await;
    }
    let wait_left = || call.time_left().saturating_sub(time_left - wait);
    let mut round = Duration::ZERO;
    loop {
        match Box::pin(run_round(&call, &request, round)).await {
            Ok(response) if response.ready || !response.records.is_empty() || wait_left().is_zero() => {
                return Ok(response);
            }
            Ok(_) => {}
            // An empty response would claim that the missing leader has no records.
            Err(failure)
                if is_transient(failure.code)
                    && call.time_left() > 2 * RETRY_DELAY
                    && !call.is_retry_futile() =>
            {
                sleep(RETRY_DELAY).await;
            }
            Err(failure) if is_transient(failure.code) => {
                return Err(Failure::new(ErrorCode::TimedOut, format!("timed out: {}", failure.message)));
            }
            Err(failure) => return Err(failure),
        }
        round = wait_left().min(ROUND_MAX);
    }
}

/// Returns a topic that the caller may read.
pub(super) async fn topic(handler: &Handler, context: &Context, name: &str) -> Result<Arc<Topic>, Failure> {
    match handler.broker().view(context)?.topic(Operation::Read, name) {
        Err(TopicAccessError::Unknown) => {}
        found => return Ok(Arc::clone(found?)),
    }
    // This waits briefly for a topic that was just created through another broker.
    Ok(handler.broker().admin().describe_topic(context, name).await?.topic)
}

/// Waits up to `wait` for a leader with records, and takes them. Fails only if it has none.
async fn run_round(
    call: &Call<'_>,
    request: &v1::TakeRequest,
    wait: Duration,
) -> Result<v1::TakeResponse, Failure> {
    let mut leaders = BTreeSet::new();
    let mut failure = None;
    for name in &request.topics {
        let topic = topic(call.handler, call.context, name).await?;
        for (index, record) in topic.partitions.iter().enumerate() {
            match record.leader {
                Some(leader) => drop(leaders.insert(leader)),
                None => {
                    failure =
                        Some(Failure::new(ErrorCode::NotLeader, format!("{name}/{index} has no leader")))
                }
            }
        }
    }
    let (mut ready, wait) = match leaders.len() {
        1 if !request.only_wait => (Vec::from_iter(leaders), wait),
        _ => (find_ready(call, request, leaders, wait, &mut failure).await, Duration::ZERO),
    };
    let mut response = v1::TakeResponse::default();
    if request.only_wait {
        response.ready = !std::mem::take(&mut ready).is_empty();
    }
    let first = random_index().checked_rem(ready.len());
    ready.rotate_left(first.unwrap_or(0));
    // A response ends with its first last attempt, or one record that crashes its worker would make others dead too.
    let delivery_limit =
        u32::from(call.handler.broker().view(call.context)?.share_settings(&request.group).delivery_limit);
    let is_last_attempt = |record: &v1::QueueRecord| {
        record.receipt.as_ref().is_some_and(|receipt| receipt.delivery_count >= delivery_limit.max(2))
    };
    for leader in ready {
        if response.records.last().is_some_and(is_last_attempt) {
            break;
        }
        let max_records = request.max_records.saturating_sub(saturating_u32(response.records.len()));
        if max_records == 0 || response.encoded_len() >= call.handler.broker().limits().fetch_response_bytes {
            break;
        }
        match at_leader(call, leader, v1::TakeRequest { max_records, ..request.clone() }, wait).await {
            Ok(taken) => response.records.extend(taken.records),
            Err(error) => failure = Some(error),
        }
    }
    failure.filter(|_| !response.ready && response.records.is_empty()).map_or(Ok(response), Err)
}

/// Returns the leaders that may have records, sorted by id.
async fn find_ready(
    call: &Call<'_>,
    request: &v1::TakeRequest,
    leaders: BTreeSet<BrokerId>,
    wait: Duration,
    failure: &mut Option<Failure>,
) -> Vec<BrokerId> {
    let probe = |leader| async move {
        (leader, at_leader(call, leader, v1::TakeRequest { only_wait: true, ..request.clone() }, wait).await)
    };
    let mut probes = leaders.into_iter().map(probe).collect::<FuturesUnordered<_>>();
    let mut ready = Vec::new();
    let mut record = |(leader, result): (BrokerId, Result<v1::TakeResponse, Failure>)| {
        match result {
            Ok(response) => ready.extend(response.ready.then_some(leader)),
            Err(error) => *failure = Some(error),
        }
        !ready.is_empty()
    };
    while let Some(probed) = probes.next().await {
        if record(probed) {
            break;
        }
    }
    let grace = if wait.is_zero() { grace(random_index(), call.time_left()) } else { Duration::ZERO };
    let others = async {
        while let Some(probed) = probes.next().await {
            record(probed);
        }
    };
    // The call goes on without the leaders that have not responded by then.
    timeout(grace, others).await.unwrap_or(());
    ready.sort_unstable();
    ready
}

/// Returns how long the first round waits for the other leaders once one has records. A quarter of the calls wait four times as long
/// as the others, a quarter of those again, and so on. A slow leader therefore gets a share of the calls, and most calls keep
/// their rate beside one that does not respond. Taking records from a late leader needs as long again, so the result is at most a
/// quarter of the call's time. A leader that is slower than that delivers only while the others have no records.
fn grace(random: usize, time_left: Duration) -> Duration {
    let factor = 4_u32.saturating_pow(random.trailing_zeros() / 2);
    GRACE_MIN.saturating_mul(factor).min(LEADER_TIMEOUT).min(time_left / 4)
}

async fn at_leader(
    call: &Call<'_>,
    leader: BrokerId,
    request: v1::TakeRequest,
    wait: Duration,
) -> Result<v1::TakeResponse, Failure> {
    if leader == call.handler.broker().id() {
        return Box::pin(take_locally(call, &request, wait)).await;
    }
    let wait_ms = u32::try_from(wait.as_millis()).unwrap_or(u32::MAX);
    let request = v1::TakeRequest { wait_ms, only_local: true, ..request };
    let response: v1::TakeResponse = call.forward(leader, "Take", request, wait + LEADER_TIMEOUT).await?;
    match response.error() {
        ErrorCode::None => Ok(response),
        code => Err(Failure::new(code, response.message)),
    }
}

/// Takes from the partitions that this broker leads.
async fn take_locally(
    call: &Call<'_>,
    request: &v1::TakeRequest,
    wait: Duration,
) -> Result<v1::TakeResponse, Failure> {
    let handler = call.handler;
    let context = call.context;
    let broker = call.handler.broker();
    let mut session = broker.queues().queue_session(context, &request.group, Locks::Detached)?;
    let mut topics = Vec::new();
    for name in &request.topics {
        let topic = topic(handler, context, name).await?;
        for (index, _) in
            (0..).zip(&topic.partitions).filter(|(_, record)| record.leader == Some(broker.id()))
        {
            session.add(context, TopicPartition { topic: topic.id, partition: PartitionIndex(index) })?;
        }
        topics.push(topic);
    }
    if request.only_wait {
        let ready = session.ready(context, wait).await?;
        if !ready {
            session.check_prepared()?;
        }
        return Ok(v1::TakeResponse { ready, ..Default::default() });
    }
    let quota = broker.security().await_quota(context, QuotaKey::ConsumerByteRate);
    let throttled = Failure::new(ErrorCode::Throttled, "this client exceeds its quota consumer_byte_rate");
    timeout(call.time_left(), quota).await.or(Err(throttled))?;
    session.begin_at(random_index()).await;
    let mut page = Page::new(handler, context, usize::try_from(request.max_records).unwrap_or(RECORDS_MAX));
    let mut failure: Option<Failure> = None;
    let mut wait = wait.min(call.time_left());
    // A fetch may acquire only records that cannot be decoded, which the page releases.
    while page.records.is_empty() && !call.time_left().is_zero() {
        let fetched = session.fetch(context, page.limits(), wait).await?;
        let mut has_acquired = false;
        for fetched in fetched {
            let topic = topics.iter().find(|topic| topic.id == fetched.partition.topic);
            let name = topic.map_or("", |topic| topic.name.as_str());
            match fetched.outcome {
                Ok(delivered) => {
                    has_acquired = true;
                    page.add(handler, context, &session, name, fetched.partition, delivered).await;
                }
                Err(error) => failure = Some(error.into()),
            }
        }
        if !has_acquired {
            break;
        }
        wait = Duration::ZERO;
    }
    if page.records.is_empty() {
        failure.map_or(Ok(()), Err)?;
        session.check_prepared()?;
    }
    Ok(v1::TakeResponse { records: page.records, ..Default::default() })
}

/// Chooses the grace, and what goes first. A counter could stay in step with a worker's calls, and skip some.
fn random_index() -> usize {
    usize::try_from(RandomState::new().hash_one(()) >> 32).unwrap_or(0)
}

/// Whether a later round, or another leader, may succeed. The locks of a lost response expire.
fn is_transient(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::NotLeader
            | ErrorCode::FencedLeaderEpoch
            | ErrorCode::UnknownLeaderEpoch
            | ErrorCode::OffsetNotAvailable
            | ErrorCode::CoordinatorNotReady
            | ErrorCode::OutcomeUnknown
            | ErrorCode::ShuttingDown
            | ErrorCode::Throttled
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_leader_that_responds_in_time_gets_a_share_of_the_calls() {
        let time_left = Duration::from_secs(30);
        for (delay_ms, calls) in [(100, 64), (400, 16), (1_600, 4), (5_000, 1), (5_001, 0)] {
            let waits = |random: &usize| grace(*random, time_left) >= Duration::from_millis(delay_ms);
            assert_eq!((0..64).filter(waits).count(), calls, "{delay_ms} ms");
        }
    }

    #[test]
    fn grace_leaves_time_to_take_the_records() {
        assert_eq!(grace(0, Duration::from_secs(1)), Duration::from_millis(250));
    }
}
