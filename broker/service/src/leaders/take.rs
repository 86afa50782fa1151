//! Takes queue records from any leader. A call waits on all leaders of its topics without acquiring, and then acquires on one
//! leader at a time, so it never locks more records than the caller has requested.

use super::{call::LeaderCall, failure::Failure};
use crate::{
    AdmissionError,
    queues::{Delivered, FetchLimits, Locks, QueueSession},
    retry::{Cutoff, Retry},
};
use cairn_access::{Operation, QuotaKey};
use cairn_base::ids::{BrokerId, PartitionIndex, TopicPartition};
use cairn_pacing::Backoff;
use cairn_proto::v1::{self, ErrorCode};
use futures_util::{StreamExt as _, future::BoxFuture, stream::FuturesUnordered};
use prost::Message as _;
use std::{
    collections::BTreeSet,
    future::pending,
    ops::ControlFlow::{Break, Continue},
    time::Duration,
};

/// The longest wait on the leaders, after which the call looks them up again.
const ROUND_MAX: Duration = Duration::from_secs(2);
/// The time that a leader gets beyond the wait. It may have to open the queue's state.
const LEADER_TIMEOUT: Duration = Duration::from_secs(5);
/// The wait of most calls in [`grace`].
const GRACE_MIN: Duration = Duration::from_millis(100);
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// Decodes the batches that this broker has acquired for one response.
pub trait TakePage: Send {
    /// What the page may still take.
    fn limits(&self) -> FetchLimits;

    /// Adds the records that fit, and returns the others to the queue.
    fn add<'a>(
        &'a mut self,
        session: &'a QueueSession,
        topic: &'a str,
        partition: TopicPartition,
        delivered: Delivered,
    ) -> BoxFuture<'a, ()>;

    /// The records that were added.
    fn records(&mut self) -> &mut Vec<v1::QueueRecord>;
}

impl LeaderCall<'_> {
    /// Acquires up to `request.max_records` records, which is at least one. The request names each topic once. `new_page`
    /// creates a page for a given number of records.
    pub async fn take<P: TakePage>(
        &self,
        request: &v1::TakeRequest,
        new_page: impl Fn(u32) -> P + Sync,
    ) -> Result<v1::TakeResponse, Failure> {
        let take = &Take { call: self, request, new_page };
        let wait_left = self.start_wait(Duration::from_millis(request.wait_ms.into()));
        if request.only_local {
            return take.locally(request, wait_left()).await;
        }
        let next_wait = move || wait_left().min(ROUND_MAX);
        let attempt = |previous: Option<Failure>| async move {
            // The first round does not wait, so that every leader that has records can get a share of the calls.
            let mut wait = if previous.is_some() { next_wait() } else { Duration::ZERO };
            loop {
                // Every further round would fail, and the shutdown waits for this call.
                if self.leaders.base.admission.draining().is_cancelled() {
                    return Break(Err(Failure::from(AdmissionError::ShuttingDown)));
                }
                match Box::pin(take.run_round(wait)).await {
                    Ok(taken) if !taken.ready && taken.records.is_empty() && !wait_left().is_zero() => {
                        wait = next_wait();
                    }
                    // An empty response would claim that the missing leader has no records.
                    Err(failure) if is_transient(failure.code) => return Continue(failure),
                    outcome => return Break(outcome),
                }
            }
        };
        let retry = Retry {
            base: &self.leaders.base,
            backoff: Backoff::new(RETRY_DELAY, RETRY_DELAY),
            deadline: self.deadline,
            cutoff: Cutoff::BeforeDeadline,
        };
        let outcome = retry.run(attempt, || self.is_retry_futile(self.started), |_| pending()).await;
        outcome.unwrap_or_else(|gave_up| {
            Err(Failure::new(ErrorCode::TimedOut, format!("timed out: {}", gave_up.error)))
        })
    }
}

struct Take<'a, N> {
    call: &'a LeaderCall<'a>,
    request: &'a v1::TakeRequest,
    new_page: N,
}

impl<P: TakePage, N: Fn(u32) -> P + Sync> Take<'_, N> {
    /// Waits up to `wait` for a leader with records, and takes them. Fails only if it has none.
    async fn run_round(&self, wait: Duration) -> Result<v1::TakeResponse, Failure> {
        let Self { call, request, .. } = *self;
        let base = &call.leaders.base;
        let mut leaders = BTreeSet::new();
        let mut failure = None;
        for name in &request.topics {
            let topic = call.leaders.topic(call.context, Operation::Read, name).await?;
            for (index, record) in topic.partitions.iter().enumerate() {
                match record.leader {
                    Some(leader) => drop(leaders.insert(leader)),
                    None => {
                        failure =
                            Some(Failure::new(ErrorCode::NotLeader, format!("{name}/{index} has no leader")));
                    }
                }
            }
        }
        let (mut ready, wait) = match leaders.len() {
            1 if !request.only_wait => (Vec::from_iter(leaders), wait),
            _ => (self.find_ready(leaders, wait, &mut failure).await, Duration::ZERO),
        };
        let mut response = v1::TakeResponse::default();
        if request.only_wait {
            response.ready = !std::mem::take(&mut ready).is_empty();
        }
        let first = self.random_index().checked_rem(ready.len());
        ready.rotate_left(first.unwrap_or(0));
        // A response ends with its first last attempt, or one record that crashes its worker would make others dead too.
        let delivery_limit =
            u32::from(base.view(call.context)?.share_settings(&request.group).delivery_limit);
        let is_last_attempt = |record: &v1::QueueRecord| {
            record.receipt.as_ref().is_some_and(|receipt| receipt.delivery_count >= delivery_limit.max(2))
        };
        for leader in ready {
            if response.records.last().is_some_and(is_last_attempt) {
                break;
            }
            let count = u32::try_from(response.records.len()).unwrap_or(u32::MAX);
            let max_records = request.max_records.saturating_sub(count);
            if max_records == 0 || response.encoded_len() >= base.limits().fetch_response_bytes {
                break;
            }
            match self.at_leader(leader, v1::TakeRequest { max_records, ..request.clone() }, wait).await {
                Ok(taken) => response.records.extend(taken.records),
                Err(error) => failure = Some(error),
            }
        }
        failure.filter(|_| !response.ready && response.records.is_empty()).map_or(Ok(response), Err)
    }

    /// Returns the leaders that may have records, sorted by id.
    async fn find_ready(
        &self,
        leaders: BTreeSet<BrokerId>,
        wait: Duration,
        failure: &mut Option<Failure>,
    ) -> Vec<BrokerId> {
        let probe = |leader| async move {
            let request = v1::TakeRequest { only_wait: true, ..self.request.clone() };
            (leader, self.at_leader(leader, request, wait).await)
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
        let grace =
            if wait.is_zero() { grace(self.random_index(), self.call.time_left()) } else { Duration::ZERO };
        let others = async {
            while let Some(probed) = probes.next().await {
                record(probed);
            }
        };
        // The call goes on without the leaders that have not responded by then.
        self.call.leaders.base.with_timeout(grace, others).await;
        ready.sort_unstable();
        ready
    }

    async fn at_leader(
        &self,
        leader: BrokerId,
        request: v1::TakeRequest,
        wait: Duration,
    ) -> Result<v1::TakeResponse, Failure> {
        if leader == self.call.leaders.base.id {
            return Box::pin(self.locally(&request, wait)).await;
        }
        let wait_ms = u32::try_from(wait.as_millis()).unwrap_or(u32::MAX);
        let request = v1::TakeRequest { wait_ms, only_local: true, ..request };
        let response: v1::TakeResponse =
            self.call.delegate(leader, "Take", request, wait + LEADER_TIMEOUT).await?;
        match response.error() {
            ErrorCode::None => Ok(response),
            code => Err(Failure::new(code, response.message)),
        }
    }

    /// Takes from the partitions that this broker leads.
    async fn locally(&self, request: &v1::TakeRequest, wait: Duration) -> Result<v1::TakeResponse, Failure> {
        let call = self.call;
        let LeaderCall { leaders, context, .. } = *call;
        let mut session = leaders.queues.queue_session(context, &request.group, Locks::Detached)?;
        let mut topics = Vec::new();
        for name in &request.topics {
            let topic = leaders.topic(context, Operation::Read, name).await?;
            for (index, record) in (0..).zip(&topic.partitions) {
                if record.leader == Some(leaders.base.id) {
                    session
                        .add(context, TopicPartition { topic: topic.id, partition: PartitionIndex(index) })?;
                }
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
        let throttled =
            |_| Failure::new(ErrorCode::Throttled, "this client exceeds its quota consumer_byte_rate");
        call.await_quota(QuotaKey::ConsumerByteRate).await.map_err(throttled)?;
        session.begin_at(self.random_index()).await;
        let mut page = (self.new_page)(request.max_records);
        let mut failure: Option<Failure> = None;
        let mut wait = wait.min(call.time_left());
        // A fetch may acquire only records that cannot be decoded, which the page releases.
        while page.records().is_empty() && !call.time_left().is_zero() {
            let limits = page.limits();
            let fetched = session.fetch(context, limits, wait).await?;
            let mut has_acquired = false;
            for fetched in fetched {
                let topic = topics.iter().find(|topic| topic.id == fetched.partition.topic);
                let name = topic.map_or("", |topic| topic.name.as_str());
                match fetched.outcome {
                    Ok(delivered) => {
                        has_acquired = true;
                        page.add(&session, name, fetched.partition, delivered).await;
                    }
                    Err(error) => failure = Some(error.into()),
                }
            }
            if !has_acquired {
                break;
            }
            wait = Duration::ZERO;
        }
        let records = std::mem::take(page.records());
        if records.is_empty() {
            failure.map_or(Ok(()), Err)?;
            session.check_prepared()?;
        }
        Ok(v1::TakeResponse { records, ..Default::default() })
    }

    /// Chooses the grace, and what goes first. A counter could stay in step with a worker's calls, and skip some.
    fn random_index(&self) -> usize {
        // The low bits of an id hold neither its version nor its variant.
        let id = self.call.leaders.base.host.random_id().as_u128();
        usize::try_from(id & u128::from(u32::MAX)).unwrap_or(0)
    }
}

/// Returns how long the first round waits for the other leaders once one has records. A quarter of the calls wait four times as long
/// as the others, a quarter of those again, and so on. A slow leader therefore gets a share of the calls, and most calls keep
/// their rate beside one that does not respond. Taking records from a late leader needs as long again, so the result is at most a
/// quarter of the call's time. A leader that is slower than that delivers only while the others have no records.
fn grace(random: usize, time_left: Duration) -> Duration {
    let factor = 4_u32.saturating_pow(random.trailing_zeros() / 2);
    GRACE_MIN.saturating_mul(factor).min(LEADER_TIMEOUT).min(time_left / 4)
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
