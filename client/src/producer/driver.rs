//! A producer's driver task. It runs the linger, retry and delivery timers, follows routing changes, requests new
//! producer identities, and starts a task for each broker that has work.

use super::{Shared, identity, session, window::Identity};
use crate::clock;
use std::{future::pending, sync::Arc};
use tracing::Instrument as _;

/// Runs until the producer stops. However it stops, all pending deliveries are resolved.
pub(super) async fn run(shared: Arc<Shared>) {
    let _guard = StopGuard(Arc::clone(&shared));
    let stop = shared.stop.clone();
    tokio::select! {
        () = stop.cancelled() => {}
        () = drive(&shared) => {}
    }
}

/// Stops the producer on drop, which also covers the runtime dropping the task.
struct StopGuard(Arc<Shared>);

impl Drop for StopGuard {
    fn drop(&mut self) {
        self.0.abort_with_warning();
    }
}

async fn drive(shared: &Arc<Shared>) {
    let mut tables = shared.core.routing.subscribe();
    let identity = renewal(shared, None);
    tokio::pin!(identity);
    let mut is_renewing = false;
    loop {
        let mut brokers = Vec::new();
        let (next, exhausted) = shared.change(|state, effects| {
            brokers.append(&mut state.brokers_to_start);
            (state.run_timers(clock::now(), effects), state.exhausted_identity)
        });
        for broker in brokers {
            let span = tracing::debug_span!("produce", broker);
            let session = session::run(Arc::clone(shared), broker).instrument(span);
            shared.core.spawn(shared.sessions.track_future(session));
        }
        if !is_renewing && exhausted.is_some() {
            identity.set(renewal(shared, exhausted));
            is_renewing = true;
        }
        let timer = async {
            match next {
                Some(next) => tokio::time::sleep_until(next.into()).await,
                None => pending().await,
            }
        };
        tokio::select! {
            () = shared.driver.notified() => {}
            () = timer => {}
            update = tables.changed() => {
                if update.is_err() {
                    return;
                }
                // Read the table under the lock, so that an older table is never applied after a newer one.
                shared.change(|state, effects| state.reroute(&shared.core.routing.table(), effects));
            }
            identity = &mut identity, if is_renewing => {
                is_renewing = false;
                shared.change(|state, effects| state.renew(identity, effects));
            }
        }
    }
}

async fn renewal(shared: &Arc<Shared>, exhausted: Option<Identity>) -> Identity {
    match exhausted {
        Some(exhausted) => identity::renew(&shared.core, exhausted).await,
        None => pending().await,
    }
}
