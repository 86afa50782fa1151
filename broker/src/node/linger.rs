//! The part of a controlled shutdown between handing over leadership and closing the client connections.
//!
//! A Kafka client learns that its leader or coordinator has moved from the response to its next request, and then moves silently. If it
//! finds the connection closed instead, some clients (sarama) report an error to the application and rejoin their group.

use cairn_base::ids::BrokerEpoch;
use cairn_metadata::{BrokerRecord, ClusterState, Command};
use cairn_quorum::Handle;
use cairn_service::Broker;
use std::{sync::Arc, time::Duration};
use tokio::time::{sleep, timeout};

/// Covers the default heartbeat interval of Kafka clients, 3 s, which is the longest gap between a group member's requests.
const LINGER_MAX: Duration = Duration::from_millis(3500);
/// The broker stays in Metadata responses this long after the handover. librdkafka refreshes its metadata about 100 ms after a
/// rejection, and stalls for up to a second if the response that names the new leader no longer lists the old one.
const LISTED_FOR: Duration = Duration::from_millis(500);
/// If the quorum takes longer, the controller fences the broker after its process has ended.
const FENCE_TIMEOUT: Duration = Duration::from_secs(1);

/// Fences this broker, which removes it from Metadata responses, and keeps serving until no Kafka consumer is connected. Returns early
/// after `limit`, or when no other broker is left for clients to move to.
pub(super) async fn wait_for_consumers(broker: &Broker, metadata: &Handle, limit: Duration) {
    let leaving = metadata.image().broker(broker.id()).filter(|own| own.shutting_down).map(|own| own.epoch);
    let Some(epoch) = leaving else { return };
    let mut images = metadata.watch();
    let is_last = |image: &Arc<ClusterState>| !image.brokers.values().any(BrokerRecord::is_live);
    tokio::select! {
        () = fence_and_wait(broker, metadata, epoch) => {}
        _ = images.wait_for(is_last) => {}
        () = sleep(limit.min(LINGER_MAX)) => {}
    }
}

async fn fence_and_wait(broker: &Broker, metadata: &Handle, epoch: BrokerEpoch) {
    sleep(LISTED_FOR).await;
    let fenced =
        timeout(FENCE_TIMEOUT, metadata.propose(Command::FenceBroker { broker: broker.id(), epoch }));
    if !matches!(fenced.await, Ok(Ok(_))) {
        tracing::debug!("this broker could not fence itself; the controller will once the process has ended");
    }
    broker.admission().consumers_disconnected().await;
}
