//! An in-memory network of brokers, keyed by address. A disconnected link drops messages silently, like an unreachable
//! host. An address without a listener refuses immediately, like a closed port.

use crate::{
    BoxFuture, BoxStream, Handle, PeerAddress, PeerTransport, TransportError, raft::codec::messages::Request,
};
use bytes::Bytes;
use parking_lot::Mutex;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::sync::mpsc;
use tokio_stream::{StreamExt, wrappers::ReceiverStream};

#[derive(Default)]
pub(crate) struct Network {
    listening: Mutex<BTreeMap<String, Handle>>,
    isolated: Mutex<BTreeSet<String>>,
    frozen: Mutex<BTreeSet<String>>,
    inbound_blocked: Mutex<BTreeSet<String>>,
    has_dropped_snapshot: AtomicBool,
    round_trip: Mutex<Duration>,
}

impl Network {
    pub(crate) fn listen(&self, address: &str, handle: Handle) {
        self.listening.lock().insert(address.into(), handle);
    }

    pub(crate) fn close(&self, address: &str) {
        self.listening.lock().remove(address);
    }

    pub(crate) fn isolate(&self, address: &str, isolated: bool) {
        let mut all = self.isolated.lock();
        if isolated {
            all.insert(address.into());
        } else {
            all.remove(address);
        }
    }

    /// Isolates an address, and leaves the streams from it open and silent.
    pub(crate) fn freeze(&self, address: &str) {
        self.frozen.lock().insert(address.into());
        self.isolate(address, true);
    }

    /// Blocks all calls to this address. Its outgoing calls still get responses.
    pub(crate) fn block_inbound(&self, address: &str) {
        self.inbound_blocked.lock().insert(address.into());
    }

    pub(crate) fn unblock_inbound(&self) {
        self.inbound_blocked.lock().clear();
    }

    /// Delays every call by `round_trip`.
    pub(crate) fn set_round_trip(&self, round_trip: Duration) {
        *self.round_trip.lock() = round_trip;
    }

    /// Whether a disconnected link has dropped a part of a snapshot.
    pub(crate) fn has_dropped_snapshot(&self) -> bool {
        self.has_dropped_snapshot.load(Ordering::Relaxed)
    }

    fn is_blocked(&self, from: &str, to: &str) -> bool {
        let isolated = self.isolated.lock();
        isolated.contains(from) || isolated.contains(to) || self.inbound_blocked.lock().contains(to)
    }
}

/// One broker's outgoing transport.
pub(crate) struct MemoryTransport {
    pub(crate) from: String,
    pub(crate) network: Arc<Network>,
}

fn no_response(address: &str) -> TransportError {
    TransportError::NoResponse { address: address.into(), detail: "the link is cut".into() }
}

impl PeerTransport for MemoryTransport {
    fn call(
        &self,
        peer: &PeerAddress,
        message: Bytes,
        timeout: Duration,
    ) -> BoxFuture<Result<Bytes, TransportError>> {
        let network = Arc::clone(&self.network);
        let from = self.from.clone();
        let to = peer.address.clone();
        Box::pin(async move {
            if network.is_blocked(&from, &to) {
                let request = Request::decode(message);
                if matches!(request, Ok(Request::Snapshot(..))) {
                    network.has_dropped_snapshot.store(true, Ordering::Relaxed);
                }
                // These wait while probes succeed. A connection that works again delivers or fails its earlier requests.
                let ends_with_outage = matches!(request, Ok(Request::Vote(..) | Request::Append(..)));
                let outage = async {
                    while !ends_with_outage || network.is_blocked(&from, &to) {
                        tokio::time::sleep(Duration::from_millis(20)).await;
                    }
                };
                let _ = tokio::time::timeout(timeout, outage).await;
                return Err(no_response(&to));
            }
            let round_trip = *network.round_trip.lock();
            if !round_trip.is_zero() {
                tokio::time::sleep(round_trip).await;
            }
            let handle = network.listening.lock().get(&to).cloned();
            let Some(handle) = handle else {
                return Err(TransportError::Unreachable { address: to, detail: "nobody listens".into() });
            };
            let response = tokio::time::timeout(timeout, handle.serve(message)).await;
            match response {
                Ok(Ok(reply)) if !network.is_blocked(&from, &to) => Ok(reply),
                Ok(Err(rejection)) => Err(TransportError::Rejected(rejection)),
                _ => Err(no_response(&to)),
            }
        })
    }

    fn open_peer_stream(
        &self,
        peer: &PeerAddress,
        outgoing: mpsc::Receiver<Bytes>,
    ) -> BoxStream<Result<Bytes, TransportError>> {
        let network = Arc::clone(&self.network);
        let from = self.from.clone();
        let to = peer.address.clone();
        let handle = network.listening.lock().get(&to).cloned();
        let Some(handle) = handle.filter(|_| !network.is_blocked(&from, &to)) else {
            return Box::pin(tokio_stream::once(Err(no_response(&to))));
        };
        let responses = handle.serve_peer_stream(Box::pin(ReceiverStream::new(outgoing)));
        Box::pin(responses.then(move |response| -> BoxFuture<_> {
            Box::pin(std::future::ready(match response {
                _ if network.frozen.lock().contains(&to) => return Box::pin(std::future::pending()),
                _ if network.is_blocked(&from, &to) => Err(no_response(&to)),
                Ok(frame) => Ok(frame),
                Err(reason) => Err(TransportError::Rejected(reason)),
            }))
        }))
    }

    fn is_port_closed(&self, address: &str) -> BoxFuture<bool> {
        let is_blocked = self.network.is_blocked(&self.from, address);
        let is_closed = !is_blocked && !self.network.listening.lock().contains_key(address);
        Box::pin(std::future::ready(is_closed))
    }
}
