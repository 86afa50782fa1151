//! The pause of a controlled shutdown between handing over leadership and closing the client connections.
//!
//! A Kafka consumer learns that its leader or coordinator has moved from the response to its next request, and then moves silently. If it
//! finds the connection closed instead, some clients (sarama) report an error to the application and rejoin their group.

use crate::{metadata::Handle, service::Broker};
use std::time::Duration;

/// Covers the default heartbeat interval of Kafka clients, 3 s, which is the longest gap between a group member's requests.
const LINGER_MAX: Duration = Duration::from_millis(3500);

/// Keeps serving until no Kafka consumer is connected, no other broker is left for them to move to, or the time is over. `limit`
/// shortens that time.
pub(super) async fn for_consumers(broker: &Broker, metadata: &Handle, limit: Duration) {
    let mut images = metadata.watch();
    let is_last = images
        .wait_for(|image| !image.brokers.iter().any(|(id, record)| *id != broker.id() && record.is_live()));
    tokio::select! {
        () = broker.admission().consumers_disconnected() => {}
        _ = is_last => {}
        () = tokio::time::sleep(limit.min(LINGER_MAX)) => {}
    }
}
