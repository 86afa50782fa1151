//! The Kafka protocol listener: decodes request frames, calls [`Broker`] and encodes the responses. Kafka wire types do
//! not leave this crate.
//!
//! ```text
//! accept ─► TLS, login ─► FrameReader: limits, memory ─► decode ─► Produce: queued at once, responses sent in order
//!                                                               ├► OffsetCommit: submitted in order, syncs shared
//!                                                               └► others: one at a time, through `handlers`
//! ```
//!
//! Invariants: responses are sent in request order. No memory is allocated for a declared length until it passes the
//! size limit and admission. Malformed input closes its own connection and affects no other.
//!
//! The listener ignores bytes after the end of a request, because librdkafka and kafka-go send some. Other users of the
//! decoder reject them.

mod call;
mod close_reason;
mod config_resource;
mod connection;
mod data_path;
mod dispatch;
mod error_code;
mod fetch_sessions;
mod frame_reader;
mod frozen_brokers;
mod handlers;
mod known_codes;
mod leader_hint;
mod login;
mod metadata_refresh;
mod metering;
mod mutation_quota;
mod names;
mod pending_commits;
mod timer;

use cairn_base::clock::Monotonic;
use cairn_service::{
    Broker,
    accept::{ConnectionLimits, accept_clients},
    queues::member_sessions::ShareSessions,
    socket::BoundListener,
};
use close_reason::CloseReason;
use connection::Connection;
use fetch_sessions::FetchSessions;
use frozen_brokers::FrozenBrokers;
use futures_util::future::BoxFuture;
use metering::ApiMeters;
use parking_lot::Mutex;
use std::{
    collections::HashMap,
    mem::{Discriminant, discriminant},
    sync::Arc,
    time::Duration,
};
use tokio::task::JoinSet;
use tokio_stream::StreamExt as _;
use tokio_util::sync::CancellationToken;

/// Limits and timeouts of this listener. Each has a configuration key, which defines its default and range.
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "each field is documented in the configuration key table")]
pub struct KafkaOptions {
    pub connections: ConnectionLimits,
    pub request_bytes_max: usize,
    pub request_timeout: Duration,
    pub idle_timeout: Duration,
    pub auto_create_topics: bool,
}

/// State shared by the Kafka connections.
#[derive(Debug)]
struct Shared {
    broker: Broker,
    options: KafkaOptions,
    fetch_sessions: FetchSessions,
    share_sessions: ShareSessions,
    frozen_brokers: FrozenBrokers,
    meters: ApiMeters,
    /// Counts the connections so far.
    connections: std::sync::atomic::AtomicU64,
    /// When each kind of closed connection last caused a warning.
    warned_at: Mutex<HashMap<Discriminant<CloseReason>, Monotonic>>,
}

/// The minimum interval between warnings of one kind.
const WARN_INTERVAL: Duration = Duration::from_secs(60);

impl Shared {
    /// Rate-limits the warning about a closed connection, because clients retry several times per second.
    fn should_warn(&self, reason: &CloseReason) -> bool {
        let now = self.broker.clock().now();
        let mut warned_at = self.warned_at.lock();
        let is_due = warned_at.get(&discriminant(reason)).is_none_or(|at| now.since(*at) >= WARN_INTERVAL);
        if is_due {
            warned_at.insert(discriminant(reason), now);
        }
        is_due
    }
}

/// Serves until `stop` is cancelled and the last connection has ended. Dropping the future aborts all connections.
///
/// # Errors
/// Never fails: the failure of a single connection is not an error.
pub fn serve(
    listeners: Vec<BoundListener>,
    broker: Broker,
    options: KafkaOptions,
    stop: CancellationToken,
) -> BoxFuture<'static, Result<(), String>> {
    // Boxed, so that the handlers are compiled in this crate and not in each caller.
    Box::pin(run_server(listeners, broker, options, stop))
}

async fn run_server(
    listeners: Vec<BoundListener>,
    broker: Broker,
    options: KafkaOptions,
    stop: CancellationToken,
) -> Result<(), String> {
    // The protocol has no unsolicited responses, so an excess connection is simply closed.
    let mut accepted =
        accept_clients(listeners, &options.connections, &[], &[], broker.metrics(), broker.security());
    let fetch_sessions = FetchSessions::new(broker.admission().budgets().sessions.clone());
    let warned_at = Mutex::default();
    let shared = Arc::new(Shared {
        meters: ApiMeters::new(&broker),
        connections: Default::default(),
        broker,
        options,
        fetch_sessions,
        share_sessions: ShareSessions::default(),
        frozen_brokers: FrozenBrokers::default(),
        warned_at,
    });
    let mut connections = JoinSet::new();
    connections.spawn(frozen_brokers::watch(Arc::clone(&shared), stop.clone()));
    loop {
        let accepted = tokio::select! {
            biased;
            () = stop.cancelled() => break,
            Some(_ended) = connections.join_next(), if !connections.is_empty() => continue,
            accepted = accepted.next() => accepted,
        };
        if let Some((stream, mut slot, client)) = accepted {
            slot.mark_silent(&shared.options.connections);
            let shared = Arc::clone(&shared);
            connections.spawn(async move {
                Connection::run(shared, stream, client, &mut slot).await;
                drop(slot);
            });
        }
    }
    // Stop accepting. Admission control is draining, so each open connection ends after its last response.
    drop(accepted);
    while connections.join_next().await.is_some() {}
    Ok(())
}
