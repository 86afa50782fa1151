//! The commit task. It sends commits in order, merging those that queued up in the meantime and splitting them into as
//! many requests as needed. A commit that gets no response, as during a broker restart, is retried until the request
//! timeout.

use super::{
    Shared,
    membership::{Place, Stay},
};
use crate::{GroupError, clock, consumer::position::Position};
use cairn_proto::v1::{CommitOffsetsRequest, CommitOffsetsResponse, OffsetToCommit, RefusedOffset};
use std::{
    collections::{BTreeMap, BTreeSet},
    pin::Pin,
    sync::{Arc, atomic::Ordering},
    task::{Context, Poll},
    time::Instant,
};
use tokio::sync::{
    mpsc,
    oneshot::{self, error::TryRecvError},
};

/// Maximum offsets per request. A coordinator rejects more than `offset-queries-max`, and writes each request as one
/// batch.
const OFFSETS_AT_ONCE: usize = 1000;

/// The position to commit for each partition, with the assignment in which it was reached.
pub(super) type Offsets = BTreeMap<Place, (Stay, Position)>;

/// A commit request, queued for the commit task.
#[derive(Debug)]
pub(super) struct Wanted {
    offsets: Offsets,
    answer: oneshot::Sender<Result<(), GroupError>>,
}

/// A pending offset commit. Await it to get the result. Dropping it does not cancel the commit.
#[derive(Debug)]
#[must_use = "the commit runs in the background; await it to get the result, or drop it"]
pub struct Commit {
    answer: oneshot::Receiver<Result<(), GroupError>>,
}

impl Commit {
    pub(super) fn new(wanted: &mpsc::UnboundedSender<Wanted>, offsets: Offsets) -> Self {
        let (answer, answered) = oneshot::channel();
        // If the task has ended, the sender is dropped and the commit resolves to `Closed`.
        let _ = wanted.send(Wanted { offsets, answer });
        Self { answer: answered }
    }

    /// Returns the result if it is available. Must not be called again after it has returned one.
    pub(super) fn outcome(&mut self) -> Option<Result<(), GroupError>> {
        match self.answer.try_recv() {
            Ok(outcome) => Some(outcome),
            Err(TryRecvError::Empty) => None,
            Err(TryRecvError::Closed) => Some(Err(GroupError::Closed)),
        }
    }
}

impl Future for Commit {
    type Output = Result<(), GroupError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.answer).poll(context).map(|answer| answer.unwrap_or(Err(GroupError::Closed)))
    }
}

/// Runs until all senders are dropped and the queued commits have been sent.
pub(super) async fn run(shared: Arc<Shared>, mut wanted: mpsc::UnboundedReceiver<Wanted>) {
    let mut number = 0;
    let interval = shared.options.auto_commit.unwrap_or(clock::FOR_EVER);
    let mut ticks = tokio::time::interval(interval.min(clock::FOR_EVER));
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        let first = tokio::select! {
            biased;
            () = shared.core().stop.cancelled() => return,
            first = wanted.recv() => first,
            _ = ticks.tick() => {
                // The application's next poll starts the commit, because only then is it known which records are
                // processed.
                shared.commit_is_due.store(true, Ordering::Relaxed);
                shared.wake();
                continue;
            }
        };
        let Some(first) = first else { return };
        let mut together = vec![first];
        while let Ok(next) = wanted.try_recv() {
            together.push(next);
        }
        commit(&shared, together, &mut number).await;
    }
}

async fn commit(shared: &Shared, together: Vec<Wanted>, number: &mut u64) {
    let mut offsets = Offsets::new();
    for wanted in &together {
        offsets.extend(wanted.offsets.iter().map(|(place, offset)| (place.clone(), *offset)));
    }
    let outcome = send_all(shared, &offsets, number).await;
    for Wanted { offsets, answer } in together {
        let refused = |refused: &BTreeSet<String>| -> Vec<String> {
            let ours = offsets.keys().map(|place| place.partition.to_string());
            ours.filter(|name| refused.contains(name)).collect()
        };
        let result = match &outcome {
            Err(error) => Err(error.clone()),
            Ok(all) => match refused(all) {
                none if none.is_empty() => Ok(()),
                partitions => Err(GroupError::NotAssigned { partitions }),
            },
        };
        // The caller may have dropped the `Commit`.
        let _ = answer.send(result);
    }
}

/// Commits all offsets and returns the rejected partitions.
async fn send_all(
    shared: &Shared,
    offsets: &Offsets,
    number: &mut u64,
) -> Result<BTreeSet<String>, GroupError> {
    let give_up = clock::after(shared.core().options.request_timeout);
    let offsets: Vec<_> = offsets.iter().collect();
    let mut refused = BTreeSet::new();
    for some in offsets.chunks(OFFSETS_AT_ONCE) {
        refused.extend(send(shared, some, give_up, number).await?);
    }
    Ok(refused)
}

/// Sends one request and returns the rejected partitions.
async fn send(
    shared: &Shared,
    offsets: &[(&Place, &(Stay, Position))],
    give_up: Instant,
    number: &mut u64,
) -> Result<Vec<String>, GroupError> {
    let to_commit = |(place, (_, position)): (&Place, &(Stay, Position))| OffsetToCommit {
        topic: place.partition.topic.to_string(),
        topic_id: place.topic_id.clone(),
        partition: place.partition.partition,
        offset: position.offset,
        leader_epoch: position.last_epoch,
        metadata: String::new(),
    };
    let (request, earlier) = {
        let membership = &shared.state.lock().membership;
        // The member may have been removed and have rejoined. Committing positions from before that would rewind the
        // group.
        let (ours, earlier): (Vec<_>, Vec<_>) =
            offsets.iter().copied().partition(|(place, (stay, _))| membership.may_commit(place, *stay));
        let request = CommitOffsetsRequest {
            group: shared.coordinator.group.clone(),
            member_id: membership.member_id().to_owned(),
            member_epoch: membership.epochs().1,
            commit_number: 0,
            offsets: ours.into_iter().map(to_commit).collect(),
        };
        (request, earlier)
    };
    let earlier = earlier.into_iter().map(|(place, _)| place.partition.to_string());
    if request.offsets.is_empty() {
        return Ok(earlier.collect());
    }
    let answer: Result<CommitOffsetsResponse, GroupError> = shared
        .coordinator
        .ask(give_up, |mut client| {
            // Number each attempt, so that a delayed one cannot overwrite a later one.
            *number += 1;
            let request = CommitOffsetsRequest { commit_number: *number, ..request.clone() };
            async move { client.commit_offsets(request).await }
        })
        .await;
    match answer {
        Ok(answer) => {
            let name = |one: RefusedOffset| format!("{}/{}", one.topic, one.partition);
            Ok(earlier.chain(answer.refused.into_iter().map(name)).collect())
        }
        // The membership has ended, so all partitions now belong to other members.
        Err(GroupError::Refused { code: "UNKNOWN_MEMBER" | "STALE_MEMBER_EPOCH", .. }) => {
            Ok(offsets.iter().map(|(place, _)| place.partition.to_string()).collect())
        }
        Err(error) => Err(error),
    }
}
