//! An in-memory broker with fault injection. It can reject a batch, append it without responding, drop the connection,
//! or crash and restart on the same port. Appended records survive a crash.

#![expect(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "only tests use it, and a panic fails them"
)]

mod admin;
mod clock;
mod groups;
mod log;
mod services;
mod transactions;

use cairn_proto::v1::{self, ErrorCode};
use parking_lot::Mutex;
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    net::{Ipv4Addr, SocketAddr},
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
};
use tokio::{
    net::TcpListener,
    runtime::{Handle, Runtime},
    sync::watch,
};
use tonic::transport::Server;

pub(crate) use groups::MemberAction;
pub(crate) use log::PartitionLog;

/// The minimum that HTTP/2 recommends.
pub(crate) const STREAMS_PER_CONNECTION_MAX: u32 = 100;

/// Maximum offsets that one request may query or commit.
const OFFSETS_PER_REQUEST_MAX: usize = 1000;

/// The fault to inject into one produce request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// Reject with this code without appending.
    Reject(ErrorCode),
    /// Append, then respond with this code.
    AppendAndFail(ErrorCode),
    /// Append, then drop the connection without responding.
    AppendAndDisconnect,
    /// Drop the connection without appending.
    Disconnect,
    /// Neither append nor respond.
    Ignore,
    /// Serve the request normally.
    None,
}

/// The state that survives a crash.
#[derive(Debug, Default)]
pub(crate) struct BrokerState {
    pub(crate) topics: BTreeMap<String, Vec<PartitionLog>>,
    pub(crate) faults: VecDeque<Fault>,
    /// While set, this fault applies to every request.
    pub(crate) persistent_fault: Option<Fault>,
    pub(crate) fetch_fault: Option<v1::FetchResponse>,
    pub(crate) producer_ids: i64,
    /// The errors to return for the next `InitProducerId` requests.
    pub(crate) producer_id_errors: VecDeque<ErrorCode>,
    pub(crate) requests: usize,
    pub(crate) max_message_bytes: u32,
    /// Reject records without a key, as a compacted topic does.
    pub(crate) keys_required: bool,
    /// Total bytes pushed to consumers. `granted_bytes` is the total credit that they granted.
    pub(crate) pushed_bytes: u64,
    pub(crate) granted_bytes: u64,
    /// The address of each broker, by id.
    pub(crate) brokers: BTreeMap<u32, String>,
    /// The leader and epoch by topic and partition. The default is broker 0 in epoch 1.
    pub(crate) leaders: BTreeMap<(String, u32), (u32, i32)>,
    /// Partitions without a leader.
    pub(crate) leaderless: BTreeSet<(String, u32)>,
    /// Brokers that accept produce requests and never respond.
    pub(crate) silent: BTreeSet<u32>,
    /// How often each broker has polled a subscription.
    pub(crate) served: BTreeMap<u32, u64>,
    /// If set, watches are not notified of new leaders and partitions.
    pub(crate) mute_watches: bool,
    /// Maximum topics per watch, if limited.
    pub(crate) watch_topics_max: Option<usize>,
    /// The status response, except for the cluster id.
    pub(crate) status: v1::StatusResponse,
    pub(crate) watch_delay: Option<WatchDelay>,
    /// The number of watches that have been delayed.
    pub(crate) delayed_watches: usize,
    pub(crate) groups: groups::Groups,
    /// The runtime of each running broker, by id.
    runtimes: BTreeMap<u32, Handle>,
}

/// Delays new watches until `opens` is true, then sends them the stale image from when the delay began.
#[derive(Clone, Debug)]
pub(crate) struct WatchDelay {
    metadata_index: u64,
    topics: BTreeSet<String>,
    opens: watch::Receiver<bool>,
}

impl BrokerState {
    /// Returns a partition's leader and leader epoch.
    pub(crate) fn leader(&self, topic: &str, partition: u32) -> (u32, i32) {
        self.leaders.get(&(topic.to_owned(), partition)).copied().unwrap_or((0, 1))
    }
}

/// Returns port 0 of a loopback address that no other test uses, so that no test can take a port that another has closed.
pub(crate) fn unique_address() -> SocketAddr {
    static NEXT: AtomicU32 = AtomicU32::new(Ipv4Addr::new(127, 1, 0, 1).to_bits());
    (Ipv4Addr::from_bits(NEXT.fetch_add(1, Ordering::Relaxed)), 0).into()
}

/// One broker. It runs in its own runtime, so that it can be killed abruptly.
pub(crate) struct FakeBroker {
    runtime: Option<Runtime>,
    pub(crate) state: Arc<Mutex<BrokerState>>,
    changes: watch::Sender<u64>,
    address: SocketAddr,
    id: u32,
}

impl FakeBroker {
    pub(crate) fn start(topics: &[(&str, usize)]) -> Self {
        let mut state = BrokerState { max_message_bytes: 1 << 20, ..BrokerState::default() };
        for (name, partitions) in topics {
            state.topics.insert((*name).to_owned(), vec![PartitionLog::default(); *partitions]);
        }
        let mut broker = Self {
            runtime: None,
            state: Arc::new(Mutex::new(state)),
            changes: watch::Sender::new(0),
            address: unique_address(),
            id: 0,
        };
        broker.restart();
        broker
    }

    /// Starts several brokers that share their logs, as if each held a replica of every partition.
    pub(crate) fn cluster(brokers: u32, topics: &[(&str, usize)]) -> Vec<Self> {
        let first = Self::start(topics);
        let state = Arc::clone(&first.state);
        let changes = first.changes.clone();
        let others = (1..brokers).map(|id| {
            let state = Arc::clone(&state);
            let changes = changes.clone();
            let address = unique_address();
            let mut broker = Self { runtime: None, state, changes, address, id };
            broker.restart();
            broker
        });
        let others: Vec<Self> = others.collect();
        std::iter::once(first).chain(others).collect()
    }

    /// Makes another broker the leader, in the next epoch.
    pub(crate) fn move_leader(&self, topic: &str, partition: u32, to: u32) {
        let mut state = self.state.lock();
        let (_, epoch) = state.leader(topic, partition);
        state.leaders.insert((topic.to_owned(), partition), (to, epoch + 1));
        let notifies = !state.mute_watches;
        drop(state);
        if notifies {
            self.changes.send_modify(|version| *version += 1);
        }
    }

    /// Sets whether a partition has no leader.
    pub(crate) fn set_leaderless(&self, topic: &str, partition: u32, is_leaderless: bool) {
        let key = (topic.to_owned(), partition);
        let leaderless = &mut self.state.lock().leaderless;
        let _ = if is_leaderless { leaderless.insert(key) } else { leaderless.remove(&key) };
        self.changes.send_modify(|version| *version += 1);
    }

    /// Delays new watches. The returned closure releases them.
    pub(crate) fn hold_watches(&self) -> impl FnOnce() {
        let (open, opens) = watch::channel(false);
        let mut state = self.state.lock();
        let topics = state.topics.keys().cloned().collect();
        state.watch_delay = Some(WatchDelay { metadata_index: *self.changes.borrow(), topics, opens });
        let state = Arc::clone(&self.state);
        move || {
            state.lock().watch_delay = None;
            open.send_replace(true);
        }
    }

    pub(crate) fn address(&self) -> String {
        self.address.to_string()
    }

    /// Crashes the broker: all connections break and responses in flight are lost.
    pub(crate) fn kill(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            self.state.lock().runtimes.remove(&self.id);
            // The drop waits until the sockets are closed, which Tokio forbids inside the test's runtime.
            std::thread::spawn(move || drop(runtime)).join().unwrap();
        }
    }

    pub(crate) fn restart(&mut self) {
        self.kill();
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let listener = runtime.block_on_nested(TcpListener::bind(self.address)).unwrap();
        self.address = listener.local_addr().unwrap();
        let services =
            services::Services { state: Arc::clone(&self.state), changes: self.changes.clone(), id: self.id };
        self.state.lock().brokers.insert(self.id, self.address.to_string());
        runtime.spawn(async move {
            let incoming = tokio_stream::wrappers::TcpListenerStream::new(listener);
            let log = v1::log_server::LogServer::new(services.clone()).max_decoding_message_size(64 << 20);
            let served = Server::builder()
                .max_concurrent_streams(STREAMS_PER_CONNECTION_MAX)
                .add_service(log)
                .add_service(v1::cluster_server::ClusterServer::new(services.clone()))
                .add_service(v1::groups_server::GroupsServer::new(services.clone()))
                .add_service(v1::transactions_server::TransactionsServer::new(services.clone()))
                .add_service(v1::admin_server::AdminServer::new(services))
                .serve_with_incoming(incoming)
                .await;
            drop(served);
        });
        self.state.lock().runtimes.insert(self.id, runtime.handle().clone());
        self.runtime = Some(runtime);
    }

    pub(crate) fn queue_faults(&self, faults: &[Fault]) {
        self.state.lock().faults.extend(faults);
    }

    pub(crate) fn set_persistent_fault(&self, fault: Option<Fault>) {
        self.state.lock().persistent_fault = fault;
    }

    /// The values of all records of a partition, in order.
    pub(crate) fn values(&self, topic: &str, partition: usize) -> Vec<String> {
        self.state.lock().topics[topic][partition].values()
    }

    pub(crate) fn requests(&self) -> usize {
        self.state.lock().requests
    }
}

impl Drop for FakeBroker {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Blocks on a future of this runtime from inside another runtime.
trait BlockOnNested {
    fn block_on_nested<T: Send + 'static>(&self, future: impl Future<Output = T> + Send + 'static) -> T;
}

impl BlockOnNested for Runtime {
    fn block_on_nested<T: Send + 'static>(&self, future: impl Future<Output = T> + Send + 'static) -> T {
        let (sender, receiver) = std::sync::mpsc::channel();
        self.spawn(async move { sender.send(future.await).ok() });
        receiver.recv().unwrap()
    }
}
