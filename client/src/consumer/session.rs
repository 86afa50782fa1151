//! A consumer's tasks. One follows routing changes. One per source broker subscribes, grants credit and receives pushed
//! batches. After a disconnect, that task reconnects and resumes at exactly the same offsets.

use super::{
    Shared,
    received::{Received, parse},
    responses::FetchResponses,
    state::FetchAction,
    truncation,
};
use crate::{
    clock,
    connection::{Traffic, describe},
    reconnect_log::ReconnectLog,
    retry::CONNECT_BACKOFF,
};
use cairn_pacing::Backoff;
use cairn_proto::v1::{FetchRequest, FetchResponse};
use std::{collections::HashMap, future::pending, sync::Arc, time::Duration};
use tokio::{
    sync::{Notify, mpsc},
    time::{MissedTickBehavior, interval_at},
};
use tracing::Instrument as _;

/// An empty request is sent this often. On a slow link the broker's ping waits behind batches, and a consumer that only receives
/// would look dead to the broker.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(2);

/// Runs until the consumer stops, then ends the record stream.
pub(super) async fn run(shared: Arc<Shared>) {
    let _guard = CloseGuard(Arc::clone(&shared));
    let stop = shared.stop.clone();
    tokio::select! {
        () = stop.cancelled() => {}
        () = drive(&shared) => {}
    }
}

/// Ends the record stream on drop, which also covers the runtime dropping the task.
struct CloseGuard(Arc<Shared>);

impl Drop for CloseGuard {
    fn drop(&mut self) {
        self.0.close();
    }
}

async fn drive(shared: &Arc<Shared>) {
    let mut tables = shared.core.routing.subscribe();
    loop {
        tables.mark_unchanged();
        let sources = {
            let mut state = shared.state.lock();
            // Read the table under the lock, so that an older table is never applied after a newer one.
            state.reroute(&shared.core.routing.table());
            state.sources()
        };
        for broker in sources {
            let started = shared.wakers.lock().contains_key(&broker);
            if !started {
                let changed = Arc::new(Notify::new());
                shared.wakers.lock().insert(broker, Arc::clone(&changed));
                let task = fetch_task(Arc::clone(shared), broker, changed);
                shared.core.spawn(task.instrument(tracing::debug_span!("fetch", broker)));
            }
        }
        shared.notify_all();
        tokio::select! {
            changed = tables.changed() => if changed.is_err() {
                return;
            },
            () = shared.installed.notified() => {}
        }
    }
}

async fn fetch_task(shared: Arc<Shared>, broker: u32, changed: Arc<Notify>) {
    let stop = shared.stop.clone();
    tokio::select! {
        () = stop.cancelled() => {}
        () = serve(&shared, broker, &changed) => {}
    }
}

async fn serve(shared: &Arc<Shared>, broker: u32, changed: &Notify) {
    let mut backoff = CONNECT_BACKOFF;
    let mut log = ReconnectLog::default();
    loop {
        while !shared.state.lock().is_needed(broker) {
            changed.notified().await;
        }
        let reason = connect(shared, broker, changed, &mut backoff, &mut log).await;
        shared.state.lock().reconnects += 1;
        tracing::debug!(%reason, "fetch stream ended");
        log.failed("fetch", &reason);
        let update = shared.core.routing.refresh_and_wait();
        // A routing update may show that the broker is back or is no longer needed.
        let _ = tokio::time::timeout(backoff.next_jittered(rand::random()), update).await;
    }
}

impl Shared {
    /// Handles a message from a broker and runs the resulting action.
    fn handle_response(self: &Arc<Self>, broker: u32, response: &FetchResponse, batches: Received) {
        let (action, subscribed) = {
            let mut state = self.state.lock();
            let subscribed = response
                .current_leader
                .as_ref()
                .and_then(|_| state.subscribed_partition(broker, response.subscription_id));
            (state.on_response(broker, response, batches, clock::now()), subscribed)
        };
        if let (Some((topic_id, partition)), Some(leader)) = (subscribed, &response.current_leader) {
            self.core.routing.apply_leader_hint(&topic_id, partition, leader);
        }
        match action {
            FetchAction::Continue => {}
            FetchAction::NotifyAll => self.notify_all(),
            FetchAction::RefreshRouting => drop(self.core.routing.refresh(None)),
            // The leader may not have a fetch task yet.
            FetchAction::ReadFromLeader => self.installed.notify_one(),
            FetchAction::FindDivergence(truncation) => {
                let policy = self.state.lock().policy();
                self.core.spawn(truncation::recover(Arc::clone(self), truncation, policy));
            }
        }
    }
}

/// Runs one fetch stream. Returns the reason why it ended.
async fn connect(
    shared: &Arc<Shared>,
    broker: u32,
    changed: &Notify,
    backoff: &mut Backoff,
    log: &mut ReconnectLog,
) -> String {
    let Some(address) = shared.core.routing.table().address(broker).cloned() else {
        return format!("broker {broker} has no address");
    };
    let slot = match shared.core.connections.stream_slot(Some(broker), &address, Traffic::Fetch) {
        Ok(slot) => slot,
        Err(error) => return error.to_string(),
    };
    // Bounded in practice: there is one message per subscription change or per quarter of the credit.
    let (requests, stream) = mpsc::unbounded_channel::<FetchRequest>();
    shared.state.lock().begin_session(broker);
    let first = shared.state.lock().next_request(broker, clock::now());
    first.into_iter().for_each(|request| drop(requests.send(request)));
    let opening = FetchResponses::open(slot.channel.clone(), stream);
    let mut responses = match shared.core.routing.refresh_while(opening).await {
        Ok(responses) => responses,
        Err(status) => return describe(&address, &status),
    };
    tracing::debug!(%address, "fetch stream opened");
    let mut keepalive = interval_at(clock::after(KEEPALIVE_INTERVAL).into(), KEEPALIVE_INTERVAL);
    keepalive.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let retry_at = shared.state.lock().next_retry(broker);
        let retry = async {
            match retry_at {
                Some(at) => tokio::time::sleep_until(at.into()).await,
                None => pending().await,
            }
        };
        tokio::select! {
            response = responses.message() => match response {
                Ok(Some(response)) => {
                    backoff.reset();
                    log.recovered();
                    let batches = parse(response.batches.clone());
                    shared.handle_response(broker, &response, batches);
                }
                Ok(None) => return format!("{address} ended the stream"),
                Err(status) => return describe(&address, &status),
            },
            () = changed.notified() => {}
            () = retry => shared.state.lock().retry(broker),
            // If the stream has ended, the next read returns the reason.
            _ = keepalive.tick() => drop(requests.send(FetchRequest::default())),
        }
        let request = shared.state.lock().next_request(broker, clock::now());
        if let Some(request) = request
            && requests.send(request).is_err()
        {
            return format!("{address} no longer accepts requests on the stream");
        }
    }
}

/// The waker of each broker's fetch task.
pub(super) type FetchWakers = HashMap<u32, Arc<Notify>>;
