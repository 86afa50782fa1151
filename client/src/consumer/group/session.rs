//! A group member's heartbeat task. Each heartbeat long-polls the coordinator for assignment changes. The consumer
//! applies a change at the application's next poll, and the following heartbeat confirms it. The task also leaves the
//! group for an application that has stopped polling.

use super::{
    GroupConsumer, Inbound, Options, Shared, commit_task,
    membership::{AssignmentId, PartitionKey},
    start_offsets,
    subscription::Subscription,
    watchdog::{CHECKS_PER_TIMEOUT, TIMEOUTS_MAX, Watchdog},
};
use crate::{
    ConsumeError, GroupError,
    client_core::Handle,
    clock,
    consumer::{Consumer, ReadOptions},
    coordinator::{AttemptError, Coordinator},
    retry::RETRY_BACKOFF,
};
use cairn_proto::v1::{
    AssignedTopic, ErrorCode, GroupHeartbeatRequest, GroupHeartbeatResponse, LeaveGroupRequest,
};
use std::{
    future::pending,
    pin::Pin,
    sync::Arc,
    time::{Duration, Instant},
};
use tokio::{sync::mpsc, task::JoinHandle};
use tracing::Instrument as _;

/// A heartbeat waits at the coordinator for the session timeout divided by this number.
const HEARTBEATS_PER_SESSION: u32 = 3;
/// How long a stopping member tries to leave the group. It keeps the client alive for that time.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(2);
/// How the rejection ends if a broker that ignores the pattern receives no topic names.
const NO_TOPICS_SUFFIX: &str = "topics, got 0";

/// The final commit before revoked partitions are released.
type FinalCommit = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Joins a group and starts the member's tasks.
pub(super) async fn join(
    client: Arc<Handle>,
    group: String,
    read_options: ReadOptions,
    mut options: Options,
    subscription: Subscription,
) -> Result<GroupConsumer, ConsumeError> {
    let core = &client.core;
    let span = tracing::debug_span!("group_member", group);
    let consumer = Consumer::start(Arc::clone(&client), Vec::new(), read_options);
    let (commit_queue, requests) = mpsc::unbounded_channel();
    let coordinator = Coordinator::new(Arc::clone(core), group);
    if let Some(existing) = &mut options.existing {
        *existing = start_offsets::existing_topics(&client, &coordinator, &subscription).await?;
    }
    let shared = Arc::new(Shared::new(coordinator, options, subscription, &consumer));
    let sent = clock::now();
    let deadline = clock::after(core.options.request_timeout);
    // Do not long-poll: if no partition is free, that would only delay the first response.
    let request = GroupHeartbeatRequest { wait_ms: 0, ..shared.heartbeat() };
    let response = shared.coordinator.request(deadline, |mut client| {
        let request = request.clone();
        async move { client.heartbeat(request).await }
    });
    let response: GroupHeartbeatResponse = match response.instrument(span.clone()).await {
        Ok(response) if ignores_pattern(&request, &response) => {
            leave(&shared, request.member_id).await;
            return Err(patterns_unsupported(&shared).into());
        }
        Ok(response) => response,
        Err(error) => return Err(explain_rejection(&shared, &request, error).into()),
    };
    span.in_scope(|| apply_heartbeat(&shared, sent, &request, response));
    let committer = core.spawn(commit_task::run(Arc::clone(&shared), requests).instrument(span.clone()));
    core.spawn(run(Arc::clone(&shared), commit_queue.downgrade(), committer).instrument(span));
    Ok(GroupConsumer::new(consumer, shared, commit_queue))
}

/// Sends heartbeats until the consumer stops, then leaves the group.
async fn run(
    shared: Arc<Shared>,
    commit_queue: mpsc::WeakUnboundedSender<commit_task::CommitRequest>,
    committer: JoinHandle<()>,
) {
    let failed = tokio::select! {
        () = shared.stop.cancelled() => None,
        error = stay_in_group(&shared, &commit_queue) => Some(error),
    };
    if let Some(error) = failed {
        tracing::debug!(%error, "membership ended");
        shared.push(Inbound::Failed(error.clone()));
        if let Some(proposal) = &mut shared.state.lock().proposal {
            proposal.decide(Err(error));
        }
        return;
    }
    shared.wake();
    // Finish pending commits before another member can resume from them.
    let leave = async {
        let _ = committer.await;
        if shared.options.instance_id.is_none() {
            let member_id = shared.state.lock().membership.member_id().to_owned();
            leave(&shared, member_id).await;
            shared.left.notify_one();
        }
    };
    let client = shared.client.lock().take();
    let release_client = async move {
        tokio::time::sleep(LEAVE_TIMEOUT).await;
        drop(client);
        pending().await
    };
    tokio::select! {
        () = shared.core().stop.cancelled() => {}
        () = leave => {}
        () = release_client => {}
    }
}

async fn leave(shared: &Shared, member_id: String) {
    tracing::debug!(member_id, "leaving the group");
    let request = LeaveGroupRequest { group: shared.coordinator.name.clone(), member_id };
    let left =
        shared.coordinator.attempt(LEAVE_TIMEOUT, |mut client| async move { client.leave(request).await });
    if let Ok(Err(error)) = tokio::time::timeout(LEAVE_TIMEOUT, left).await {
        tracing::debug!(?error, "failed to leave the group");
    }
}

/// Sends heartbeats, and leaves the group whenever the processing timeout expires. Returns only on a fatal error.
async fn stay_in_group(
    shared: &Arc<Shared>,
    commit_queue: &mpsc::WeakUnboundedSender<commit_task::CommitRequest>,
) -> GroupError {
    let group = &shared.coordinator.name;
    let timeout = shared.options.processing_timeout;
    let mut watchdog = Watchdog::default();
    loop {
        tokio::select! {
            error = heartbeat_loop(shared, commit_queue) => return error,
            () = wait_for_processing_timeout(shared, &mut watchdog) => {}
        }
        tracing::warn!(
            group,
            "leaving the group, because the application has not requested a record within the processing_timeout \
             of {timeout:?}; uncommitted records will be delivered again"
        );
        let member_id = shared.state.lock().membership.member_id().to_owned();
        // Stop returning and committing records before another member can own them.
        shared.evict();
        // A static member leaves too. If the request fails, the session expires instead.
        leave(shared, member_id).await;
        if watchdog.is_exhausted() {
            return GroupError::InvalidOptions(format!(
                "this member of group {group:?} exceeded its processing_timeout of {timeout:?} {TIMEOUTS_MAX} times \
                 in a row: raise `processing_timeout`, or request the next record sooner"
            ));
        }
    }
}

async fn wait_for_processing_timeout(shared: &Shared, watchdog: &mut Watchdog) {
    let interval = shared.options.processing_timeout.min(clock::FOREVER) / CHECKS_PER_TIMEOUT;
    loop {
        tokio::time::sleep(interval).await;
        let is_member = !shared.state.lock().is_evicted;
        if is_member && watchdog.check(&shared.activity) {
            return;
        }
        shared.wake();
    }
}

/// Runs the heartbeat loop. Returns only on a fatal error.
async fn heartbeat_loop(
    shared: &Arc<Shared>,
    commit_queue: &mpsc::WeakUnboundedSender<commit_task::CommitRequest>,
) -> GroupError {
    let mut backoff = RETRY_BACKOFF;
    let mut final_commit: Option<(FinalCommit, AssignmentId)> = None;
    loop {
        // Do not rejoin until the application polls: a stalled application would get partitions and not read them.
        while shared.state.lock().is_evicted {
            shared.changed.notified().await;
        }
        if let Some((offsets, epoch)) = shared.state.lock().released.take() {
            final_commit = Some((commit_revoked(commit_queue, offsets), epoch));
        }
        let sent = clock::now();
        let request = shared.heartbeat();
        let timeout = shared.options.session_timeout * 2 / HEARTBEATS_PER_SESSION;
        let message = request.clone();
        let call =
            shared.coordinator.attempt(timeout, |mut client| async move { client.heartbeat(message).await });
        let finished = async {
            match &mut final_commit {
                Some((final_commit, epoch)) => {
                    final_commit.await;
                    *epoch
                }
                None => pending().await,
            }
        };
        let response = tokio::select! {
            response = call => response,
            // The heartbeat in flight is outdated. Cancel it, because its response must not be applied.
            () = shared.changed.notified() => continue,
            epoch = finished => {
                final_commit = None;
                tracing::debug!("revoked partitions released");
                shared.state.lock().membership.confirm_release(epoch);
                continue;
            }
        };
        match handle_heartbeat(shared, sent, &request, response) {
            HeartbeatResult::Accepted => backoff.reset(),
            HeartbeatResult::Retry => tokio::time::sleep(backoff.next_jittered(rand::random())).await,
            HeartbeatResult::Lost => final_commit = None,
            HeartbeatResult::Rejected(error) => return error,
        }
    }
}

enum HeartbeatResult {
    Accepted,
    Retry,
    Lost,
    Rejected(GroupError),
}

fn handle_heartbeat(
    shared: &Arc<Shared>,
    sent: Instant,
    request: &GroupHeartbeatRequest,
    response: Result<GroupHeartbeatResponse, AttemptError>,
) -> HeartbeatResult {
    match response {
        Ok(response) if ignores_pattern(request, &response) => {
            reject(shared, request, patterns_unsupported(shared))
        }
        Ok(response) => {
            apply_heartbeat(shared, sent, request, response);
            HeartbeatResult::Accepted
        }
        Err(AttemptError::Retry(reason)) => {
            tracing::debug!(group = shared.coordinator.name, %reason, "heartbeat failed");
            HeartbeatResult::Retry
        }
        Err(AttemptError::Rejected(ErrorCode::UnknownMember, _)) => {
            tracing::debug!(member_id = request.member_id, "the coordinator has removed this member");
            shared.evict();
            HeartbeatResult::Lost
        }
        Err(AttemptError::Rejected(code, reason)) => {
            let error = explain_rejection(shared, request, shared.coordinator.rejection(code, reason));
            reject(shared, request, error)
        }
    }
}

/// Returns to the previous subscription if a waiting caller proposed the rejected one. Any other rejection is fatal.
fn reject(shared: &Shared, request: &GroupHeartbeatRequest, error: GroupError) -> HeartbeatResult {
    let proposal = shared.state.lock().take_proposal(request);
    match proposal.is_some_and(|mut proposal| proposal.decide(Err(error.clone()))) {
        true => HeartbeatResult::Retry,
        false => HeartbeatResult::Rejected(error),
    }
}

fn ignores_pattern(request: &GroupHeartbeatRequest, response: &GroupHeartbeatResponse) -> bool {
    !request.pattern.is_empty() && !response.supports_pattern
}

fn patterns_unsupported(shared: &Shared) -> GroupError {
    let reason = "the group's coordinator does not support patterns: upgrade the brokers, or name the topics";
    shared.coordinator.rejection(ErrorCode::InvalidRequest, reason.to_owned())
}

/// Replaces the misleading rejection of a broker that has ignored the pattern.
fn explain_rejection(shared: &Shared, request: &GroupHeartbeatRequest, error: GroupError) -> GroupError {
    match &error {
        GroupError::Rejected { reason, .. }
            if !request.pattern.is_empty() && reason.ends_with(NO_TOPICS_SUFFIX) =>
        {
            patterns_unsupported(shared)
        }
        _ => error,
    }
}

/// Applies the response to an accepted heartbeat.
fn apply_heartbeat(
    shared: &Arc<Shared>,
    sent: Instant,
    request: &GroupHeartbeatRequest,
    response: GroupHeartbeatResponse,
) {
    if request.known_epoch == 0 && response.changed {
        tracing::debug!(member_id = request.member_id, ?request.topics, request.pattern, "joined the group");
    }
    let member_epoch = response.member_epoch;
    let update = response.changed.then(|| (response.member_epoch, partition_keys(response.assigned)));
    let change = shared.state.lock().membership.on_heartbeat(sent, update);
    if let Some(epoch) = change.epoch.filter(|_| !change.revoked.is_empty()) {
        tracing::debug!(member_epoch, partitions = names(&change.revoked), "partitions revoked");
        shared.push(Inbound::Revoked(change.revoked, epoch));
    }
    if !change.added.is_empty() {
        let keys = change.added.iter().map(|(key, _)| key);
        tracing::debug!(member_epoch, partitions = names(keys), "partitions assigned");
        shared.core().spawn(start_offsets::run(Arc::clone(shared), change.added).in_current_span());
    }
    shared.state.lock().on_accepted(request);
    // The consumer holds back records while the session may have expired, so wake it.
    shared.wake();
}

fn names<'a>(keys: impl IntoIterator<Item = &'a PartitionKey>) -> String {
    keys.into_iter().map(|key| key.partition.to_string()).collect::<Vec<_>>().join(", ")
}

fn partition_keys(assigned: Vec<AssignedTopic>) -> Vec<PartitionKey> {
    let of_topic = |topic: AssignedTopic| {
        let name: Arc<str> = topic.name.into();
        topic.partitions.into_iter().map(move |partition| PartitionKey {
            partition: super::GroupPartition { topic: Arc::clone(&name), partition },
            topic_id: topic.topic_id.clone(),
        })
    };
    assigned.into_iter().flat_map(of_topic).collect()
}

/// Commits the positions of revoked partitions. If that fails, the next owner receives the records again.
fn commit_revoked(
    commit_queue: &mpsc::WeakUnboundedSender<commit_task::CommitRequest>,
    offsets: commit_task::Offsets,
) -> FinalCommit {
    let has_offsets = !offsets.is_empty();
    // Queue the commit even if it is empty: commits complete in order, so this waits for the application's own.
    let commit = commit_queue.upgrade().map(|commit_queue| commit_task::Commit::new(&commit_queue, offsets));
    Box::pin(async move {
        if let Some(commit) = commit
            && let Err(error) = commit.await
            && has_offsets
        {
            tracing::warn!(
                "failed to commit revoked partitions, so their next owner will read records again: {error}"
            );
        }
    })
}
