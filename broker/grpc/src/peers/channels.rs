//! gRPC channels to the other brokers. They use large frames, `TCP_NODELAY`, and keep-alive pings that detect a peer
//! that vanished silently. A channel connects on first use and reconnects after a failure. A channel that reached the wrong
//! broker is replaced.

use super::dialer::Dialer;
use cairn_metadata::Timeouts;
use cairn_proto::identity::CheckedChannel;
use cairn_quorum::PeerAddress;
use cairn_service::Certificates;
use parking_lot::Mutex;
use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use tonic::transport::{self, Endpoint};

/// A channel whose calls only the expected broker accepts.
pub(super) type Channel = CheckedChannel<transport::Channel>;

/// HTTP/2 frame size. The default is only 16 KiB.
const FRAME_BYTES_MAX: u32 = 1 << 20;
const STREAM_WINDOW_BYTES: u32 = 8 << 20;
const CONNECTION_WINDOW_BYTES: u32 = 16 << 20;
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(1);
/// Callers retry many times a second, so only one in this many misrouted connections is logged.
const MISROUTED_PER_WARNING: u64 = 100;

/// What a channel carries. Each purpose has its own connection, so that records never delay a vote or a heartbeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Purpose {
    /// The quorum's messages and heartbeats.
    Metadata,
    /// Large metadata messages: snapshots, batches of entries, and the stream that brokers outside the quorum follow.
    BulkMetadata,
    /// Records replicated to this broker.
    Records,
}

impl Purpose {
    /// How long the peer may take to respond to a keep-alive ping. The ping queues behind records in flight, which take
    /// seconds on a slow link. Heartbeats detect a dead sender, but if only the path between two brokers is lost,
    /// producers wait for this timeout.
    fn keep_alive_timeout(self) -> Duration {
        match self {
            Self::Metadata => Timeouts::PING,
            Self::BulkMetadata | Self::Records => Duration::from_secs(6),
        }
    }
}

/// All channels of one broker. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(super) struct Channels {
    open: Arc<Mutex<HashMap<(String, Purpose), Channel>>>,
    /// How many connections have reached the wrong broker.
    misrouted: Arc<AtomicU64>,
    dialer: Dialer,
}

impl Channels {
    pub(super) fn new(certificates: Certificates) -> Self {
        Self { dialer: Dialer(certificates), ..Self::default() }
    }

    /// Returns the channel to this broker.
    ///
    /// # Errors
    /// A description of the problem, if the address is invalid.
    pub(super) fn get(&self, peer: &PeerAddress, purpose: Purpose) -> Result<Channel, String> {
        let mut open = self.open.lock();
        let address = &peer.address;
        let key = (address.clone(), purpose);
        if let Some(channel) = open.get(&key) {
            let Some(mismatch) = channel.mismatch() else { return Ok(expecting(channel, peer)) };
            if self.misrouted.fetch_add(1, Ordering::Relaxed).is_multiple_of(MISROUTED_PER_WARNING) {
                tracing::warn!("reconnecting to {address}: {mismatch}");
            }
        }
        let channel = Endpoint::from_shared(format!("http://{address}"))
            .map_err(|error| format!("{address}: {error}"))?
            .max_frame_size(FRAME_BYTES_MAX)
            .initial_stream_window_size(STREAM_WINDOW_BYTES)
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            .http2_keep_alive_interval(KEEP_ALIVE_INTERVAL)
            .keep_alive_timeout(purpose.keep_alive_timeout())
            .connect_with_connector_lazy(self.dialer.clone());
        let channel = expecting(&Channel::new(channel), peer);
        open.insert(key, channel.clone());
        Ok(channel)
    }

    /// Drops a failed channel. The next use resolves the address again and reconnects.
    pub(super) fn evict(&self, address: &str, purpose: Purpose) {
        self.open.lock().remove(&(address.to_owned(), purpose));
    }
}

/// Returns a clone of `channel` whose calls are meant for `peer`.
pub(super) fn expecting(channel: &Channel, peer: &PeerAddress) -> Channel {
    channel.expecting(peer.cluster.map(|cluster| cluster.to_string()).as_deref(), Some(peer.broker.get()))
}
