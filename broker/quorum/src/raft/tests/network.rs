//! An in-memory network of brokers, keyed by address. A disconnected link drops messages silently, like an unreachable
//! host. An address without a listener refuses immediately, like a closed port.

use crate::{BoxFuture, BoxStream, Handle, PeerTransport, TransportError};
use bytes::Bytes;
use parking_lot::Mutex;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use tokio::sync::mpsc;
use tokio_stream::{StreamExt, wrappers::ReceiverStream};

#[derive(Default)]
pub(crate) struct Network {
    listening: Mutex<BTreeMap<String, Handle>>,
    isolated: Mutex<BTreeSet<String>>,
    walled_in: Mutex<BTreeSet<String>>,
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

    /// Blocks all calls to this address. Its outgoing calls still get responses.
    pub(crate) fn wall_in(&self, address: &str) {
        self.walled_in.lock().insert(address.into());
    }

    pub(crate) fn remove_walls(&self) {
        self.walled_in.lock().clear();
    }

    fn is_cut(&self, from: &str, to: &str) -> bool {
        let isolated = self.isolated.lock();
        isolated.contains(from) || isolated.contains(to) || self.walled_in.lock().contains(to)
    }
}

/// One broker's outgoing transport.
pub(crate) struct Wire {
    pub(crate) from: String,
    pub(crate) network: Arc<Network>,
}

fn unanswered(address: &str) -> TransportError {
    TransportError::Unanswered { address: address.into(), detail: "the link is cut".into() }
}

impl PeerTransport for Wire {
    fn call(
        &self,
        address: &str,
        message: Bytes,
        patience: Duration,
    ) -> BoxFuture<Result<Bytes, TransportError>> {
        let (network, from, to) = (Arc::clone(&self.network), self.from.clone(), address.to_string());
        Box::pin(async move {
            if network.is_cut(&from, &to) {
                tokio::time::sleep(patience).await;
                return Err(unanswered(&to));
            }
            let handle = network.listening.lock().get(&to).cloned();
            let Some(handle) = handle else {
                return Err(TransportError::Unreachable { address: to, detail: "nobody listens".into() });
            };
            let answer = tokio::time::timeout(patience, handle.serve(message)).await;
            match answer {
                Ok(Ok(reply)) if !network.is_cut(&from, &to) => Ok(reply),
                Ok(Err(refusal)) => Err(TransportError::Refused(refusal)),
                _ => Err(unanswered(&to)),
            }
        })
    }

    fn converse(
        &self,
        address: &str,
        outgoing: mpsc::Receiver<Bytes>,
    ) -> BoxStream<Result<Bytes, TransportError>> {
        let (network, from, to) = (Arc::clone(&self.network), self.from.clone(), address.to_string());
        let handle = network.listening.lock().get(&to).cloned();
        let Some(handle) = handle.filter(|_| !network.is_cut(&from, &to)) else {
            return Box::pin(tokio_stream::once(Err(unanswered(&to))));
        };
        let answers = handle.serve_conversation(Box::pin(ReceiverStream::new(outgoing)));
        Box::pin(answers.map(move |answer| match answer {
            _ if network.is_cut(&from, &to) => Err(unanswered(&to)),
            Ok(frame) => Ok(frame),
            Err(why) => Err(TransportError::Refused(why)),
        }))
    }

    fn is_closed(&self, address: &str) -> BoxFuture<bool> {
        let is_cut = self.network.is_cut(&self.from, address);
        let is_closed = !is_cut && !self.network.listening.lock().contains_key(address);
        Box::pin(std::future::ready(is_closed))
    }
}
