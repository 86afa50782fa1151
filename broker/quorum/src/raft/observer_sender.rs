//! Streams committed metadata to observers, the brokers outside the quorum. Any voter can serve the stream, so the
//! leader's load does not grow with the number of brokers.

use super::{
    codec::{
        messages::BATCH_BYTES,
        observer_frames::{Frame, Opening},
        types::{LogId, next_index},
    },
    node::Node,
    shared::Shared,
    store::applier::Machine,
};
use crate::{BoxStream, snapshot};
use bytes::Bytes;
use std::sync::Arc;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

/// Maximum number of frames buffered for a slow observer.
const FRAMES_MAX: usize = 4;

type Frames = mpsc::Sender<Result<Bytes, String>>;

/// Starts serving one observer's stream.
pub(crate) fn begin(shared: &Arc<Shared>, opening: Bytes) -> BoxStream<Result<Bytes, String>> {
    let (frames, told) = mpsc::channel(FRAMES_MAX);
    let task = Arc::clone(shared);
    shared.spawn(async move {
        let ended = match Opening::decode(opening) {
            Ok(opening) => tell(&task, &opening, &frames).await,
            Err(problem) => Err(problem.to_string()),
        };
        if let Err(why) = ended {
            // The observer may have disconnected.
            let _ = frames.send(Err(why)).await;
        }
    });
    Box::pin(ReceiverStream::new(told))
}

/// Streams until the observer disconnects or this broker stops being a valid source.
async fn tell(shared: &Shared, opening: &Opening, frames: &Frames) -> Result<(), String> {
    let node = shared.node();
    let cluster = node.machine.machine().state.cluster;
    if opening.cluster.is_some() && cluster.is_some() && opening.cluster != cluster {
        return Err("this broker belongs to another cluster".into());
    }
    let timeout = shared.options.election_timeout;
    let (mut applied, mut views) = (node.machine.applied(), shared.view.subscribe());
    let mut next = match &opening.last {
        Some(last) if has(&node, last) => Some(last.index + 1),
        _ => None,
    };
    loop {
        if !node.is_fed(shared.now(), timeout) {
            return Err("this broker has no contact with the quorum's leader".into());
        }
        let end = *applied.borrow_and_update();
        while next.is_none_or(|next| next < end) {
            let entries = match next {
                Some(next) => node.log.read(next, end, BATCH_BYTES).map_err(|error| error.to_string())?,
                None => Vec::new(),
            };
            let follows = entries.first().is_some_and(|first| Some(first.log_id.index) == next);
            next = match (follows, entries.last()) {
                (true, Some(last)) => {
                    let next = next_index(Some(&last.log_id));
                    if !send(frames, &Frame::Entries(entries)).await {
                        return Ok(());
                    }
                    Some(next)
                }
                // The entries were purged after a snapshot, or the observer has no state yet.
                _ => match send_snapshot(&node, frames).await? {
                    Some(next) => Some(next),
                    None => return Ok(()),
                },
            };
        }
        // Send the view last: an observer that knows the leader starts proposing, and needs the state first.
        let view = views.borrow_and_update().clone();
        if !send(frames, &Frame::View(view)).await {
            return Ok(());
        }
        tokio::select! {
            changed = applied.changed() => changed.map_err(|error| error.to_string())?,
            changed = views.changed() => changed.map_err(|error| error.to_string())?,
            () = tokio::time::sleep(timeout) => {}
            () = frames.closed() => return Ok(()),
        }
    }
}

/// Whether the observer's last entry is in this voter's log and committed.
fn has(node: &Node, last: &LogId) -> bool {
    let known = node.log.read(last.index, last.index + 1, 1).unwrap_or_default();
    last.index < *node.machine.applied().borrow() && known.first().is_some_and(|entry| entry.log_id == *last)
}

async fn send(frames: &Frames, frame: &Frame) -> bool {
    frames.send(Ok(frame.encode())).await.is_ok()
}

/// Sends a snapshot in parts and returns the next index after it, or `None` if the observer disconnected.
async fn send_snapshot(node: &Node, frames: &Frames) -> Result<Option<u64>, String> {
    let machine: Machine = node.machine.machine();
    let next = next_index(machine.last.as_ref());
    let encoded = tokio::task::spawn_blocking(move || {
        Bytes::from(snapshot::encode(&machine.state, machine.point().as_ref()))
    });
    let file = encoded.await.map_err(|error| error.to_string())?;
    let total = file.len();
    for offset in (0..total).step_by(BATCH_BYTES) {
        let bytes = file.slice(offset..total.min(offset + BATCH_BYTES));
        let part = Frame::Snapshot { offset: offset as u64, total: total as u64, bytes };
        if !send(frames, &part).await {
            return Ok(None);
        }
    }
    Ok(Some(next))
}
