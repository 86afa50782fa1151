//! A group member's heartbeat task. Each heartbeat long-polls the coordinator for assignment changes. The consumer
//! applies a change at the application's next poll, and the following heartbeat confirms it.

use super::{
    GroupConsumer, Inbound, Options, Shared, begin, commits,
    membership::{Place, Stay},
};
use crate::{
    ConsumeError, GroupError,
    client::Handle,
    clock,
    consumer::{Consumer, ReadOptions},
    coordinator::{Attempt, Coordinator},
    retry::Backoff,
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
const WAITS_OF_A_SESSION: u32 = 3;
/// How long a stopping member tries to leave the group. It keeps the client alive for that time.
const LEAVE_WITHIN: Duration = Duration::from_secs(2);

/// The final commit before revoked partitions are released.
type Finishing = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Joins a group and starts the member's tasks.
pub(super) async fn join(
    client: Arc<Handle>,
    group: String,
    reading: ReadOptions,
    options: Options,
) -> Result<GroupConsumer, ConsumeError> {
    let core = &client.core;
    let reading = ReadOptions { policy: options.reset.when_out_of_range(), ..reading };
    let consumer = Consumer::start(Arc::clone(&client), Vec::new(), reading);
    let (wanted, requests) = mpsc::unbounded_channel();
    let coordinator = Coordinator::new(Arc::clone(core), group);
    let shared = Arc::new(Shared::new(coordinator, options, &consumer));
    let sent = clock::now();
    let give_up = clock::after(core.options.request_timeout);
    // Do not long-poll: if no partition is free, that would only delay the first response.
    let request = GroupHeartbeatRequest { wait_ms: 0, ..shared.heartbeat() };
    let answer = shared.coordinator.ask(give_up, |mut client| {
        let request = request.clone();
        async move { client.heartbeat(request).await }
    });
    let answer: GroupHeartbeatResponse = answer.await?;
    take(&shared, sent, answer);
    let committer = core.spawn(commits::run(Arc::clone(&shared), requests));
    core.spawn(run(Arc::clone(&shared), wanted.downgrade(), committer));
    Ok(GroupConsumer::new(consumer, shared, wanted))
}

/// Sends heartbeats until the consumer stops, then leaves the group.
async fn run(
    shared: Arc<Shared>,
    wanted: mpsc::WeakUnboundedSender<commits::Wanted>,
    committer: JoinHandle<()>,
) {
    let failed = tokio::select! {
        () = shared.stop.cancelled() => None,
        error = follow(&shared, &wanted) => Some(error),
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
    let no_longer = async move {
        tokio::time::sleep(LEAVE_WITHIN).await;
        drop(client);
        pending().await
    };
    tokio::select! {
        () = shared.core().stop.cancelled() => {}
        () = leave => {}
        () = no_longer => {}
    }
}

async fn leave(shared: &Shared) {
    let request = LeaveGroupRequest {
        group: shared.coordinator.group.clone(),
        member_id: shared.state.lock().membership.member_id().to_owned(),
    };
    let left =
        shared.coordinator.attempt(LEAVE_WITHIN, |mut client| async move { client.leave(request).await });
    if let Ok(Err(error)) = tokio::time::timeout(LEAVE_WITHIN, left).await {
        tracing::debug!(?error, "failed to leave the group");
    }
    shared.left.notify_one();
}

/// Runs the heartbeat loop. Returns only on a fatal error.
async fn follow(shared: &Arc<Shared>, wanted: &mpsc::WeakUnboundedSender<commits::Wanted>) -> GroupError {
    let mut backoff = Backoff::retrying();
    let mut finishing: Option<(Finishing, Stay)> = None;
    loop {
        // Do not rejoin until the application polls: a stalled application would get partitions and not read them.
        while shared.state.lock().is_left_behind {
            shared.changed.notified().await;
        }
        if let Some((offsets, epoch)) = shared.state.lock().given_up.take() {
            finishing = Some((finish(wanted, offsets), epoch));
        }
        let sent = clock::now();
        let request = shared.heartbeat();
        let timeout = shared.options.session_timeout * 2 / WAITS_OF_A_SESSION;
        let call =
            shared.coordinator.attempt(timeout, |mut client| async move { client.heartbeat(request).await });
        let finished = async {
            match &mut finishing {
                Some((finishing, epoch)) => {
                    finishing.await;
                    *epoch
                }
                None => pending().await,
            }
        };
        let answer = tokio::select! {
            answer = call => answer,
            // The heartbeat in flight is outdated. Cancel it, because its response must not be applied.
            () = shared.changed.notified() => continue,
            epoch = finished => {
                finishing = None;
                shared.state.lock().membership.released(epoch);
                continue;
            }
        };
        match heard(shared, sent, answer) {
            Heard::Answered => backoff.reset(),
            Heard::Nothing => tokio::time::sleep(backoff.wait(rand::random())).await,
            Heard::Lost => finishing = None,
            Heard::Refused(error) => return error,
        }
    }
}

enum Heard {
    Answered,
    Nothing,
    Lost,
    Refused(GroupError),
}

fn heard(shared: &Arc<Shared>, sent: Instant, answer: Result<GroupHeartbeatResponse, Attempt>) -> Heard {
    match answer {
        Ok(answer) => {
            take(shared, sent, answer);
            Heard::Answered
        }
        Err(Attempt::Again(reason)) => {
            tracing::debug!(group = shared.coordinator.group, %reason, "heartbeat failed");
            Heard::Nothing
        }
        Err(Attempt::Refused(ErrorCode::UnknownMember, _)) => {
            let lost = {
                let mut state = shared.state.lock();
                (state.given_up, state.is_left_behind) = (None, true);
                state.membership.lost(super::shared::new_member_id())
            };
            shared.push(Inbound::Lost(lost));
            Heard::Lost
        }
        Err(Attempt::Refused(code, reason)) => Heard::Refused(shared.coordinator.refusal(code, reason)),
    }
}

/// Applies a heartbeat response.
fn take(shared: &Arc<Shared>, sent: Instant, answer: GroupHeartbeatResponse) {
    let news = answer.changed.then(|| (answer.member_epoch, places(answer.assigned)));
    let change = shared.state.lock().membership.answered(sent, news);
    if let Some(epoch) = change.epoch.filter(|_| !change.revoked.is_empty()) {
        shared.push(Inbound::Revoked(change.revoked, epoch));
    }
    if !change.added.is_empty() {
        shared.core().spawn(begin::run(Arc::clone(shared), change.added));
    }
    // The consumer holds back records while the session may have expired, so wake it.
    shared.wake();
}

fn places(assigned: Vec<AssignedTopic>) -> Vec<Place> {
    let of_topic = |topic: AssignedTopic| {
        let name: Arc<str> = topic.name.into();
        topic.partitions.into_iter().map(move |partition| Place {
            partition: super::GroupPartition { topic: Arc::clone(&name), partition },
            topic_id: topic.topic_id.clone(),
        })
    };
    assigned.into_iter().flat_map(of_topic).collect()
}

/// Commits the positions of revoked partitions. If that fails, the next owner receives the records again.
fn finish(wanted: &mpsc::WeakUnboundedSender<commits::Wanted>, offsets: commits::Offsets) -> Finishing {
    let has_some = !offsets.is_empty();
    // Queue the commit even if it is empty: commits complete in order, so this waits for the application's own.
    let commit = wanted.upgrade().map(|wanted| commits::Commit::new(&wanted, offsets));
    Box::pin(async move {
        if let Some(commit) = commit
            && let Err(error) = commit.await
            && has_some
        {
            tracing::warn!(
                "failed to commit revoked partitions, so their next owner will read records again: {error}"
            );
        }
    })
}
