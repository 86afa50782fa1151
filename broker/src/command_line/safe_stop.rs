//! Implements `safe-stop-timeout-ms`: after a stop request, the broker keeps serving until the cluster can do without it.

use super::signals::Signals;
use crate::service::Broker;
use std::time::Duration;
use tokio::time::{sleep, timeout};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The shortest wait. When a whole cluster is stopped, it lets every broker finish its check before the first one shuts down.
const WAIT_MIN: Duration = Duration::from_secs(2);

/// Waits for a stop request and for the demoted brokers that the stop needs, and returns the request's name. Unless
/// `limit` is zero, it also waits until `/safe-to-stop?allow-downtime=true` would succeed, `limit` has passed, or
/// another request arrives.
pub(super) async fn wait_for_request(signals: &mut Signals, broker: Broker, limit: Duration) -> &'static str {
    let name = signals.next().await;
    tokio::select! {
        biased;
        () = wait_until_safe(&broker, limit) => name,
        second = signals.next() => second,
    }
}

async fn wait_until_safe(broker: &Broker, limit: Duration) {
    if limit.is_zero() {
        for reason in broker.reports().recall_demoted().await {
            tracing::warn!("stopping although writes may pause: {reason}");
        }
        return;
    }
    broker.readiness().set_stop_pending();
    let (checked, ()) = tokio::join!(timeout(limit, poll_until_safe(broker)), sleep(WAIT_MIN.min(limit)));
    if checked.is_err() {
        tracing::warn!("still not safe to stop after {limit:?} (safe-stop-timeout-ms): stopping anyway");
    }
}

async fn poll_until_safe(broker: &Broker) {
    let mut logged = Vec::new();
    loop {
        // The check reports the brokers that are still missing.
        broker.reports().recall_demoted().await;
        let reasons = broker.reports().reasons_not_to_stop(true).await;
        if reasons.is_empty() {
            return;
        }
        if reasons != logged {
            tracing::warn!("delaying the shutdown until it is safe: {}", reasons.join("; "));
            logged = reasons;
        }
        sleep(POLL_INTERVAL).await;
    }
}
