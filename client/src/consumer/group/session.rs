//! A group member's heartbeat task. Each heartbeat long-polls the coordinator for assignment changes. The consumer
//! applies a change at the application's next poll, and the following heartbeat confirms it.

use super::{
    GroupConsumer, Inbound, Options, Shared, commit_task,
    membership::{AssignmentId, PartitionKey},
    start_offsets,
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

/// A heartbeat waits at the coordinator for the session timeout divided by this number.
const HEARTBEATS_PER_SESSION: u32 = 3;
/// How long a stopping member tries to leave the group. It keeps the client alive for that time.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(2);

/// The final commit before revoked partitions are released.
type FinalCommit = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Joins a group and starts the member's tasks.
pub(super) async fn join(
    client: Arc<Handle>,
    group: String,
    read_options: ReadOptions,
    options: Options,
) -> Result<GroupConsumer, ConsumeError> {
    let core = &client.core;
    let read_options = ReadOptions { policy: options.reset.out_of_range_policy(), ..read_options };
    let consumer = Consumer::start(Arc::clone(&client), Vec::new(), read_options);
    let (commit_queue, requests) = mpsc::unbounded_channel();
    let coordinator = Coordinator::new(Arc::clone(core), group);
    let shared = Arc::new(Shared::new(coordinator, options, &consumer));
    let sent = clock::now();
    let deadline = clock::after(core.options.request_timeout);
    // Do not long-poll: if no partition is free, that would only delay the first response.
    let request = GroupHeartbeatRequest { wait_ms: 0, ..shared.heartbeat() };
    let response = shared.coordinator.request(deadline, |mut client| {
        let request = request.clone();
        async move { client.heartbeat(request).await }
    });
    let response: GroupHeartbeatResponse = response.await?;
    apply_heartbeat(&shared, sent, response);
    let committer = core.spawn(commit_task::run(Arc::clone(&shared), requests));
    core.spawn(run(Arc::clone(&shared), commit_queue.downgrade(), committer));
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
        error = heartbeat_loop(&shared, &commit_queue) => Some(error),
    };
    if let Some(error) = failed {
        shared.push(Inbound::Failed(error));
        return;
    }
    shared.wake();
    // Finish pending commits before another member can resume from them.
    let leave = async {
        let _ = committer.await;
        if shared.options.instance_id.is_none() {
            leave(&shared).await;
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

async fn leave(shared: &Shared) {
    let request = LeaveGroupRequest {
        group: shared.coordinator.name.clone(),
        member_id: shared.state.lock().membership.member_id().to_owned(),
    };
    let left =
        shared.coordinator.attempt(LEAVE_TIMEOUT, |mut client| async move { client.leave(request).await });
    if let Ok(Err(error)) = tokio::time::timeout(LEAVE_TIMEOUT, left).await {
        tracing::debug!(?error, "failed to leave the group");
    }
    shared.left.notify_one();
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
        let call =
            shared.coordinator.attempt(timeout, |mut client| async move { client.heartbeat(request).await });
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
                shared.state.lock().membership.confirm_release(epoch);
                continue;
            }
        };
        match handle_heartbeat(shared, sent, response) {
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
    response: Result<GroupHeartbeatResponse, AttemptError>,
) -> HeartbeatResult {
    match response {
        Ok(response) => {
            apply_heartbeat(shared, sent, response);
            HeartbeatResult::Accepted
        }
        Err(AttemptError::Retry(reason)) => {
            tracing::debug!(group = shared.coordinator.name, %reason, "heartbeat failed");
            HeartbeatResult::Retry
        }
        Err(AttemptError::Rejected(ErrorCode::UnknownMember, _)) => {
            let lost = {
                let mut state = shared.state.lock();
                state.released = None;
                state.is_evicted = true;
                state.membership.reset(super::shared::new_member_id())
            };
            shared.push(Inbound::Lost(lost));
            HeartbeatResult::Lost
        }
        Err(AttemptError::Rejected(code, reason)) => {
            HeartbeatResult::Rejected(shared.coordinator.rejection(code, reason))
        }
    }
}

/// Applies a heartbeat response.
fn apply_heartbeat(shared: &Arc<Shared>, sent: Instant, response: GroupHeartbeatResponse) {
    let update = response.changed.then(|| (response.member_epoch, partition_keys(response.assigned)));
    let change = shared.state.lock().membership.on_heartbeat(sent, update);
    if let Some(epoch) = change.epoch.filter(|_| !change.revoked.is_empty()) {
        shared.push(Inbound::Revoked(change.revoked, epoch));
    }
    if !change.added.is_empty() {
        shared.core().spawn(start_offsets::run(Arc::clone(shared), change.added));
    }
    // The consumer holds back records while the session may have expired, so wake it.
    shared.wake();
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
