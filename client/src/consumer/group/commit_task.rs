//! The commit task. It sends commits in order, merging those that queued up in the meantime and splitting them into as
//! many requests as needed. A commit that gets no response, as during a broker restart, is retried until the request
//! timeout.
//!
//! Each retry of a commit gets a new number. Otherwise a delayed first attempt could arrive later and move the offsets
//! back.

use super::{
    Shared,
    membership::{AssignmentId, PartitionKey},
};
use crate::{GroupError, clock, consumer::position::Position};
use cairn_proto::v1::{
    CommitOffsetsRequest, CommitOffsetsResponse, ErrorCode, OffsetToCommit, RefusedOffset,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll},
    time::Instant,
};
use tokio::sync::{
    mpsc,
    oneshot::{self, error::TryRecvError},
};

/// Maximum offsets per request. A coordinator rejects more than `offset-queries-max`, and writes each request as one
/// batch.
pub(crate) const OFFSETS_PER_REQUEST_MAX: usize = 1000;

/// The position to commit for each partition, with the assignment in which it was reached.
pub(super) type Offsets = BTreeMap<PartitionKey, (AssignmentId, Position)>;

/// A commit request, queued for the commit task.
#[derive(Debug)]
pub(super) struct CommitRequest {
    offsets: Offsets,
    /// Set before the reply if all offsets were committed.
    succeeded: Arc<AtomicBool>,
    reply: oneshot::Sender<Result<(), GroupError>>,
}

/// A pending offset commit. Await it to get the result. Dropping it does not cancel the commit.
#[derive(Debug)]
#[must_use = "the commit runs in the background; await it to get the result, or drop it"]
pub struct Commit {
    reply: oneshot::Receiver<Result<(), GroupError>>,
}

impl Commit {
    pub(super) fn new(queue: &mpsc::UnboundedSender<CommitRequest>, offsets: Offsets) -> Self {
        Self::observed(queue, offsets, Arc::default())
    }

    /// Queues a commit that sets `succeeded` if it succeeds, even if the caller has dropped it.
    pub(super) fn observed(
        queue: &mpsc::UnboundedSender<CommitRequest>,
        offsets: Offsets,
        succeeded: Arc<AtomicBool>,
    ) -> Self {
        let (reply, receiver) = oneshot::channel();
        // If the task has ended, the sender is dropped and the commit resolves to `Closed`.
        let _ = queue.send(CommitRequest { offsets, succeeded, reply });
        Self { reply: receiver }
    }

    /// Returns a commit that has failed without a request.
    pub(super) fn failed(error: GroupError) -> Self {
        let (reply, receiver) = oneshot::channel();
        let _ = reply.send(Err(error));
        Self { reply: receiver }
    }

    /// Returns the result if it is available. Must not be called again after it has returned one.
    pub(super) fn outcome(&mut self) -> Option<Result<(), GroupError>> {
        match self.reply.try_recv() {
            Ok(outcome) => Some(outcome),
            Err(TryRecvError::Empty) => None,
            Err(TryRecvError::Closed) => Some(Err(GroupError::Closed)),
        }
    }
}

impl Future for Commit {
    type Output = Result<(), GroupError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.reply).poll(context).map(|reply| reply.unwrap_or(Err(GroupError::Closed)))
    }
}

/// Runs until all senders are dropped and the queued commits have been sent.
pub(super) async fn run(shared: Arc<Shared>, mut queue: mpsc::UnboundedReceiver<CommitRequest>) {
    let mut number = 0;
    let interval = shared.options.auto_commit.unwrap_or(clock::FOREVER);
    let mut ticks = tokio::time::interval(interval.min(clock::FOREVER));
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        let first = tokio::select! {
            biased;
            () = shared.core().stop.cancelled() => return,
            first = queue.recv() => first,
            _ = ticks.tick() => {
                // The application's next poll starts the commit, because only then is it known which records are
                // finished.
                shared.commit_is_due.store(true, Ordering::Relaxed);
                shared.wake();
                continue;
            }
        };
        let Some(first) = first else { return };
        let mut batch = vec![first];
        while let Ok(next) = queue.try_recv() {
            batch.push(next);
        }
        commit(&shared, batch, &mut number).await;
    }
}

async fn commit(shared: &Shared, batch: Vec<CommitRequest>, number: &mut u64) {
    let mut offsets = Offsets::new();
    for request in &batch {
        offsets.extend(request.offsets.iter().map(|(key, offset)| (key.clone(), *offset)));
    }
    let outcome = send_all(shared, &offsets, number).await;
    for CommitRequest { offsets, succeeded, reply } in batch {
        let rejected = |rejected: &BTreeSet<String>| -> Vec<String> {
            let owned = offsets.keys().map(|key| key.partition.to_string());
            owned.filter(|name| rejected.contains(name)).collect()
        };
        let result = match &outcome {
            Err(error) => Err(error.clone()),
            Ok(all) => match rejected(all) {
                none if none.is_empty() => Ok(()),
                partitions => Err(GroupError::NotAssigned { partitions }),
            },
        };
        succeeded.store(result.is_ok(), Ordering::Release);
        // The caller may have dropped the `Commit`.
        let _ = reply.send(result);
    }
}

/// Commits all offsets and returns the rejected partitions.
async fn send_all(
    shared: &Shared,
    offsets: &Offsets,
    number: &mut u64,
) -> Result<BTreeSet<String>, GroupError> {
    let deadline = clock::after(shared.core().options.request_timeout);
    let offsets: Vec<_> = offsets.iter().collect();
    let mut rejected = BTreeSet::new();
    for chunk in offsets.chunks(OFFSETS_PER_REQUEST_MAX) {
        rejected.extend(send(shared, chunk, deadline, number).await?);
    }
    Ok(rejected)
}

pub(super) fn offset_to_commit(key: &PartitionKey, position: Position) -> OffsetToCommit {
    OffsetToCommit {
        topic: key.partition.topic.to_string(),
        topic_id: key.topic_id.clone(),
        partition: key.partition.partition,
        offset: position.offset,
        leader_epoch: position.last_epoch,
        metadata: String::new(),
    }
}

/// Sends one request and returns the rejected partitions.
async fn send(
    shared: &Shared,
    offsets: &[(&PartitionKey, &(AssignmentId, Position))],
    deadline: Instant,
    number: &mut u64,
) -> Result<Vec<String>, GroupError> {
    let (request, stale) = {
        let membership = &shared.state.lock().membership;
        // The member may have been removed and have rejoined. Committing positions from before that would rewind the
        // group.
        let (owned, stale): (Vec<_>, Vec<_>) = offsets
            .iter()
            .copied()
            .partition(|(key, (assignment, _))| membership.may_commit(key, *assignment));
        let request = CommitOffsetsRequest {
            group: shared.coordinator.name.clone(),
            member_id: membership.member_id().to_owned(),
            member_epoch: membership.epochs().1,
            commit_number: 0,
            offsets: owned.into_iter().map(|(key, (_, position))| offset_to_commit(key, *position)).collect(),
        };
        (request, stale)
    };
    let stale = stale.into_iter().map(|(key, _)| key.partition.to_string());
    if request.offsets.is_empty() {
        return Ok(stale.collect());
    }
    let response: Result<CommitOffsetsResponse, GroupError> = shared
        .coordinator
        .request(deadline, |mut client| {
            // Number each attempt, so that a delayed one cannot overwrite a later one.
            *number += 1;
            let request = CommitOffsetsRequest { commit_number: *number, ..request.clone() };
            async move { client.commit_offsets(request).await }
        })
        .await;
    match response {
        Ok(response) => {
            let name = |entry: RefusedOffset| format!("{}/{}", entry.topic, entry.partition);
            Ok(stale.chain(response.refused.into_iter().map(name)).collect())
        }
        // The membership has ended, so all partitions now belong to other members.
        Err(GroupError::Rejected {
            code: ErrorCode::UnknownMember | ErrorCode::StaleMemberEpoch, ..
        }) => Ok(offsets.iter().map(|(key, _)| key.partition.to_string()).collect()),
        Err(error) => Err(error),
    }
}
