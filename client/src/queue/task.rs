//! The task of a queue's member. It sends heartbeats, follows the routing, and runs one `Receive` stream for each leader.

use super::{Shared, state::LinkId};
use crate::{
    GroupError, clock,
    connection::{Traffic, describe, queues_client},
    coordinator::RequestError,
    reconnect_log::ReconnectLog,
};
use cairn_proto::v1::{ErrorCode, QueueHeartbeatRequest, QueueHeartbeatResponse, ReceiveRequest};
use futures_util::{
    StreamExt as _,
    stream::{self, FuturesUnordered},
};
use std::{cell::RefCell, collections::BTreeSet, sync::Arc, time::Duration};
use tokio::time::{MissedTickBehavior, interval, sleep, timeout};
use tokio_util::sync::CancellationToken;

/// How often the task renews locks, returns records and retries.
const TICK: Duration = Duration::from_millis(50);
/// How long a closing member tries to leave the queue. Otherwise its session expires.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(2);
const HEARTBEAT_INTERVAL_MIN: Duration = Duration::from_millis(50);

/// Ends the consumer on drop, which also covers the runtime dropping the task.
pub(super) struct EndGuard(pub(super) Arc<Shared>);

impl Drop for EndGuard {
    fn drop(&mut self) {
        self.0.state.lock().end(None);
        self.0.ended.cancel();
    }
}

/// Runs until the consumer has closed, the queue has rejected it, or the client has stopped.
pub(super) async fn run(guard: EndGuard, joined: QueueHeartbeatResponse) {
    let shared = &guard.0;
    let member = async {
        let error = tokio::select! {
            error = Box::pin(stay_member(shared, joined)) => Some(error.into()),
            () = Box::pin(receive(shared)) => None,
        };
        shared.state.lock().end(error);
        let _ = timeout(LEAVE_TIMEOUT, Box::pin(heartbeat(shared, -1, LEAVE_TIMEOUT))).await;
    };
    shared.core().stop.run_until_cancelled(member).await;
}

/// Sends a heartbeat, and retries it for up to `limit`.
pub(super) async fn heartbeat(
    shared: &Shared,
    member_epoch: i32,
    limit: Duration,
) -> Result<QueueHeartbeatResponse, RequestError> {
    let request = QueueHeartbeatRequest {
        group: shared.coordinator.name.clone(),
        member_id: shared.member_id.clone(),
        member_epoch,
        topics: shared.topics.clone(),
    };
    let call = shared.coordinator.call(clock::after(limit), |channel| {
        let request = request.clone();
        async move { queues_client(channel).heartbeat(request).await }
    });
    call.await
}

/// Applies assignments and sends heartbeats. Locks do not depend on the membership, so the streams continue while the coordinator
/// is unavailable.
async fn stay_member(shared: &Shared, mut last: QueueHeartbeatResponse) -> GroupError {
    loop {
        if std::mem::take(&mut last.changed) {
            let assigned =
                last.assigned.drain(..).map(|topic| (topic.name.into(), topic.partitions)).collect();
            if std::mem::replace(&mut shared.state.lock().assigned, Clone::clone(&assigned)) != assigned {
                shared.changed.notify_one();
            }
        }
        sleep(Duration::from_millis(last.heartbeat_interval_ms.into()).max(HEARTBEAT_INTERVAL_MIN)).await;
        match heartbeat(shared, last.member_epoch, shared.core().options.request_timeout).await {
            Ok(response) => last = response,
            Err(RequestError::Rejected(ErrorCode::UnknownMember, _)) => last.member_epoch = 0,
            Err(RequestError::Unreachable(reason)) => {
                tracing::warn!(group = shared.coordinator.name, "heartbeat failed, retrying: {reason}");
            }
            Err(error) => return shared.coordinator.queue_error(error),
        }
    }
}

/// Runs the streams until the consumer has closed.
async fn receive(shared: &Arc<Shared>) {
    let core = shared.core();
    let mut tables = core.routing.subscribe();
    let mut streams = FuturesUnordered::new();
    let mut ticks = interval(TICK);
    let mut log = ReconnectLog::default();
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut is_outdated = true;
    while !shared.state.lock().is_drained() {
        if is_outdated {
            streams.extend(route(shared).into_iter().map(|(id, abort)| run_stream(shared, id, abort)));
        }
        is_outdated = tokio::select! {
            Ok(()) = tables.changed() => true,
            () = shared.changed.notified() => true,
            _ = ticks.tick() => shared.state.lock().tick(core.options.request_timeout, clock::now()),
            Some((id, had_responded, reason)) = streams.next() => {
                if had_responded {
                    log.recovered();
                }
                log.failed("queue", &reason);
                core.routing.refresh(None);
                shared.state.lock().on_stream_ended(id, clock::now());
                false
            }
        };
    }
}

/// Applies the current routing, and requests the routes that it lacks.
fn route(shared: &Shared) -> Vec<(LinkId, CancellationToken)> {
    let routing = &shared.core().routing;
    let unknown = RefCell::new(BTreeSet::new());
    let table = routing.table();
    let mut state = shared.state.lock();
    let opened = state.route(|topic, partition| {
        let route = table.topic(topic).and_then(|route| route.partition(partition));
        if route.is_none() {
            unknown.borrow_mut().insert(topic.to_owned());
        }
        route?.leader
    });
    for topic in unknown.into_inner() {
        routing.refresh(Some(&topic));
        state.back_off(clock::now());
    }
    opened
}

/// Runs one stream. Returns whether the broker ever responded, and why the stream ended.
async fn run_stream(shared: &Arc<Shared>, id: LinkId, abort: CancellationToken) -> (LinkId, bool, String) {
    let mut had_responded = false;
    let reason = abort.run_until_cancelled(Box::pin(exchange(shared, id, &mut had_responded))).await;
    let late = || format!("broker {} did not confirm an acknowledgement in time", id.broker);
    (id, had_responded, reason.unwrap_or_else(late))
}

async fn exchange(shared: &Arc<Shared>, id: LinkId, had_responded: &mut bool) -> String {
    let core = shared.core();
    let Some(address) = core.routing.table().address(id.broker).cloned() else {
        return format!("broker {} has no address", id.broker);
    };
    let slot = match core.connections.stream_slot(Some(id.broker), &address, Traffic::Fetch) {
        Ok(slot) => slot,
        Err(error) => return error.to_string(),
    };
    let first = ReceiveRequest { group: shared.coordinator.name.clone(), ..ReceiveRequest::default() };
    let source = Arc::clone(shared);
    let later = stream::poll_fn(move |context| source.state.lock().poll_request(id, context.waker()));
    let requests = stream::iter([first]).chain(later);
    let mut client = queues_client(slot.channel.clone());
    let mut responses = match core.routing.refresh_while(client.receive(requests)).await {
        Ok(responses) => responses.into_inner(),
        Err(status) => return describe(&address, &status),
    };
    loop {
        let response = match responses.message().await {
            Ok(Some(response)) => response,
            Ok(None) => return format!("{address} ended the stream"),
            Err(status) => return describe(&address, &status),
        };
        *had_responded = true;
        for removed in &response.removed {
            match (&removed.current_leader, core.routing.table().topic(&removed.topic)) {
                (Some(leader), Some(topic)) => {
                    core.routing.apply_leader_hint(&topic.topic_id, removed.partition, leader);
                }
                _ => drop(core.routing.refresh(None)),
            }
        }
        shared.state.lock().on_response(id, response, clock::now());
    }
}
