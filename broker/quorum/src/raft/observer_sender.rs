//! Streams committed metadata to observers, the brokers outside the quorum. Any voter can serve the stream, so the
//! leader's load does not grow with the number of brokers.

use super::{
    codec::{
        messages::BATCH_BYTES,
        observer_frames::{FollowRequest, Frame},
        types::{Entry, next_index},
    },
    node::Node,
    shared::Shared,
    store::applier::AppliedState,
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
pub(crate) fn serve_observer(shared: &Arc<Shared>, request: Bytes) -> BoxStream<Result<Bytes, String>> {
    let (frames, receiver) = mpsc::channel(FRAMES_MAX);
    let task = Arc::clone(shared);
    shared.spawn(async move {
        let ended = match FollowRequest::decode(request) {
            Ok(request) => stream_metadata(&task, &request, &frames).await,
            Err(error) => Err(error.to_string()),
        };
        if let Err(reason) = ended {
            // The observer may have disconnected.
            let _ = frames.send(Err(reason)).await;
        }
    });
    Box::pin(ReceiverStream::new(receiver))
}

/// Streams until the observer disconnects or this broker stops being a valid source.
async fn stream_metadata(shared: &Shared, request: &FollowRequest, frames: &Frames) -> Result<(), String> {
    let node = shared.node();
    let cluster = node.machine.applied_copy().state.cluster;
    if request.cluster.is_some() && cluster.is_some() && request.cluster != cluster {
        return Err("this broker belongs to another cluster".into());
    }
    let timeout = shared.options.election_timeout;
    let mut applied = node.machine.applied();
    let mut views = shared.view.subscribe();
    let own_entry = request.last.and_then(|last| committed_entry(&node, last.index));
    let mut next = own_entry.map(|entry| {
        // If the entries differ, the quorum has forgotten the observer's. It learns that from this voter's entry.
        entry.log_id.index + u64::from(Some(entry.log_id) == request.last)
    });
    loop {
        if !node.receives_commits(shared.now(), timeout) {
            return Err("this broker has no contact with the quorum's leader".into());
        }
        let end = *applied.borrow_and_update();
        while next.is_none_or(|next| next < end) {
            let entries = match next {
                Some(next) if is_log_committed(&node, end) => {
                    node.log.read(next, end, BATCH_BYTES).map_err(|error| error.to_string())?
                }
                _ => Vec::new(),
            };
            let is_contiguous = entries.first().is_some_and(|first| Some(first.log_id.index) == next);
            next = match (is_contiguous, entries.last()) {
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
            () = tokio::time::sleep(shared.options.timeouts().observer_keepalive()) => {}
            () = frames.closed() => return Ok(()),
        }
    }
}

/// Whether the log's entries before `applied_end` are the applied ones. Between the installation of a snapshot and the purge, the log
/// ends before the snapshot, and may still hold entries that were never committed.
fn is_log_committed(node: &Node, applied_end: u64) -> bool {
    next_index(node.log.last().as_ref()) >= applied_end
}

/// The entry at `index`, if it is committed and still in this voter's log.
fn committed_entry(node: &Node, index: u64) -> Option<Entry> {
    let end = *node.machine.applied().borrow();
    if index >= end || !is_log_committed(node, end) {
        return None;
    }
    node.log.read(index, index + 1, 1).ok()?.into_iter().next()
}

async fn send(frames: &Frames, frame: &Frame) -> bool {
    frames.send(Ok(frame.encode())).await.is_ok()
}

/// Sends a snapshot in parts and returns the next index after it, or `None` if the observer disconnected.
async fn send_snapshot(node: &Node, frames: &Frames) -> Result<Option<u64>, String> {
    let machine: AppliedState = node.machine.applied_copy();
    let next = next_index(machine.last.as_ref());
    let encoded = tokio::task::spawn_blocking(move || {
        Bytes::from(snapshot::encode(&machine.state, machine.position().as_ref()))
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
