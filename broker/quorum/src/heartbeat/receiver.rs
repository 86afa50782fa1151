//! The controller side of heartbeats: validates the sender, records its liveness and responds. A broker that does not
//! lead the quorum rejects heartbeats, so that the sender looks for the leader.

use super::{HeartbeatRequest, HeartbeatResponse, decode_heartbeat, encode};
use crate::{BoxStream, PeerStreamServer, QuorumView};
use bytes::Bytes;
use cairn_base::{clock::SharedClock, ids::BrokerId};
use cairn_metadata::{ClusterState, Heartbeat, Liveness, SessionStatus, plan::LevelHolders};
use parking_lot::Mutex;
use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};
use tokio::sync::{Notify, watch};
use tokio_stream::StreamExt;

/// State shared by all heartbeat streams and the controller loop.
pub(crate) struct Receiver {
    pub(crate) images: watch::Receiver<Arc<ClusterState>>,
    pub(crate) quorum: watch::Receiver<QuorumView>,
    pub(crate) clock: SharedClock,
    /// The current term's liveness state; `None` while this broker is not the controller.
    pub(crate) liveness: Mutex<Option<Liveness>>,
    /// Wakes the controller loop after a change that may need a new plan.
    pub(crate) changed: Notify,
    pub(crate) next_stream_id: AtomicU64,
}

/// One heartbeat stream. Dropping it records the connection as lost.
struct HeartbeatStream {
    receiver: Arc<Receiver>,
    stream_id: u64,
    broker: Option<BrokerId>,
}

impl PeerStreamServer for Arc<Receiver> {
    fn serve_stream(
        &self,
        first_message: Bytes,
        incoming: BoxStream<Bytes>,
    ) -> BoxStream<Result<Bytes, String>> {
        let stream_id = self.next_stream_id.fetch_add(1, Ordering::Relaxed);
        let mut stream = HeartbeatStream { receiver: Arc::clone(self), stream_id, broker: None };
        let messages = tokio_stream::once(first_message).chain(incoming);
        let mut is_ended = false;
        let responses = messages.map_while(move |message| {
            // An error ends the stream.
            let response = (!is_ended).then(|| stream.handle_heartbeat(&message));
            is_ended = matches!(response, Some(Err(_)) | None);
            response
        });
        Box::pin(responses)
    }
}

impl HeartbeatStream {
    fn handle_heartbeat(&mut self, message: &[u8]) -> Result<Bytes, String> {
        let HeartbeatRequest { heartbeat, links, delays } = decode_heartbeat(message)?;
        let receiver = &self.receiver;
        if !receiver.quorum.borrow().is_leader {
            return Err("this broker is not the controller".into());
        }
        let voters: Vec<_> = receiver.quorum.borrow().voters.iter().map(|voter| voter.broker).collect();
        let state = receiver.images.borrow().clone();
        check_epoch(&state, &heartbeat)?;
        let now = receiver.clock.now();
        let mut liveness = receiver.liveness.lock();
        let Some(liveness) = liveness.as_mut() else {
            return Err("this broker is not yet the controller".into());
        };
        let broker = heartbeat.broker;
        let epoch = heartbeat.epoch;
        let disk_before = liveness.last_heartbeat(broker, epoch).map(|last| last.disk);
        let is_new = liveness.status(broker, epoch, now) != SessionStatus::Alive
            || disk_before != Some(heartbeat.disk);
        liveness.record_heartbeat(self.stream_id, heartbeat, now);
        liveness.record_delays(&heartbeat, delays);
        let has_new_links = liveness.record_links(&heartbeat, links, now);
        self.broker = Some(broker);
        if is_new || has_new_links || state.broker(broker).is_some_and(|record| record.fenced) {
            receiver.changed.notify_one();
        }
        let applied = state.brokers.iter().filter_map(|(broker, record)| {
            Some((*broker, liveness.last_heartbeat(*broker, record.epoch)?.applied))
        });
        Ok(encode(&HeartbeatResponse {
            applied_by_broker: applied.collect(),
            applied_everywhere: liveness.applied_everywhere(&state, now),
            level_holders: Some(LevelHolders::find(&state, &voters, liveness, now)),
            expects_higher_level: true,
        }))
    }
}

/// Rejects a heartbeat that does not match the registration. An unknown sender may be ahead of this controller's image;
/// a sender with an older epoch is a different process.
fn check_epoch(state: &ClusterState, heartbeat: &Heartbeat) -> Result<(), String> {
    let Heartbeat { broker, epoch, .. } = heartbeat;
    match state.broker(*broker) {
        Some(record) if record.epoch == *epoch => Ok(()),
        Some(record) => Err(format!("broker {broker} epoch {epoch} is stale, it is {}", record.epoch)),
        None => Err(format!("broker {broker} is not registered")),
    }
}

impl Drop for HeartbeatStream {
    fn drop(&mut self) {
        let Some(broker) = self.broker else { return };
        let now = self.receiver.clock.now();
        if let Some(liveness) = self.receiver.liveness.lock().as_mut() {
            liveness.record_disconnect(self.stream_id, broker, now);
        }
        self.receiver.changed.notify_one();
    }
}
