//! The quorum's thread. It has its own small runtime, so that a burst of data traffic cannot delay a vote or a
//! heartbeat. Calls to the metadata store are short on this thread; work that blocks on the disk runs elsewhere.

use super::{
    commit,
    commit_queue::{self, Submissions},
    divergence_poll, election, formation, forwarder,
    network::Network,
    node::{Node, NodeParts},
    observer,
    proposals::Limits,
    shared::Shared,
    store::{applier::StatePublisher, fence_file::Fencing, flushes::Flushes, open},
    view, voter_poll,
};
use crate::{MetadataError, MetadataSetup, QuorumView, Voter};
use cairn_metadata::{MetadataFailure, ProposeError};
use parking_lot::Mutex;
use std::{
    sync::{Arc, mpsc},
    thread::{self, JoinHandle},
    time::Duration,
};
use tokio::sync::{oneshot, watch};
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use uuid::Uuid;

/// Maximum bytes of pending proposals on one broker.
const PROPOSAL_BYTES_MAX: usize = 64 << 20;

/// This broker's running part of the quorum.
pub(crate) struct Started {
    pub(crate) shared: Arc<Shared>,
    /// Stops the quorum thread when signalled or dropped.
    pub(crate) close_sender: oneshot::Sender<()>,
    pub(crate) thread: JoinHandle<()>,
}

/// Opens the directory on the new thread and returns when it is open.
pub(crate) fn start(
    setup: MetadataSetup,
    failures: watch::Sender<Option<MetadataFailure>>,
) -> Result<Started, MetadataError> {
    let (opened, result) = mpsc::sync_channel(1);
    let (close_sender, closed) = oneshot::channel();
    let thread_error = |error: std::io::Error| MetadataError::Thread(error.to_string());
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .thread_name("metadata-disk")
        .build()
        .map_err(thread_error)?;
    let thread = thread::Builder::new()
        .name("metadata".into())
        .spawn(move || {
            let handle = runtime.handle().clone();
            runtime.block_on(async move {
                match open(setup, failures, handle).await {
                    Ok(shared) => {
                        if opened.send(Ok(Arc::clone(&shared))).is_ok() {
                            // A dropped sender also means stop: its owner is gone.
                            let _ = closed.await;
                        }
                        close(&shared).await;
                    }
                    Err(error) => {
                        // `start` is waiting for this result.
                        let _ = opened.send(Err(error));
                    }
                }
            });
        })
        .map_err(thread_error)?;
    let ended = || MetadataError::Thread("the thread exited during startup".into());
    let shared = result.recv().map_err(|_ended| ended())??;
    Ok(Started { shared, close_sender, thread })
}

async fn open(
    setup: MetadataSetup,
    failures: watch::Sender<Option<MetadataFailure>>,
    runtime: tokio::runtime::Handle,
) -> Result<Arc<Shared>, MetadataError> {
    let incarnation = Uuid::new_v4().as_u64_pair().0;
    let limits = Limits { proposals_max: setup.options.proposals_max, bytes_max: PROPOSAL_BYTES_MAX };
    let publisher = Arc::new(StatePublisher::new(incarnation, limits));
    let flushes = Arc::new(Flushes::new(failures));
    let opened = open::open(&setup, &flushes, &publisher)?;
    let is_single_voter = opened.is_single_voter;
    let now = setup.clock.now();
    let fencing = Fencing::new(&setup, opened.cluster);
    let parts = NodeParts { id: opened.id, log: opened.log, machine: opened.machine, is_single_voter };
    let me = Voter { broker: setup.broker, address: setup.address };
    let (queue, submissions) = commit_queue::queue();
    // The network resolves addresses through `Shared`, which can be built only after the Raft core has started.
    let shared_slot: Arc<std::sync::OnceLock<std::sync::Weak<Shared>>> = Arc::default();
    let network = network(setup.transport, Arc::clone(&shared_slot), setup.options.election_timeout);
    let node = Node::start(parts, network.clone(), &setup.options, now).await?;
    let shared = Arc::new(Shared {
        me,
        configured_voters: setup.voters,
        network,
        options: setup.options,
        clock: setup.clock,
        publisher,
        flushes,
        fencing,
        view: watch::Sender::new(QuorumView::default()),
        leader_log: Mutex::default(),
        last_observed: Mutex::new(now),
        node: Arc::new(node),
        queue,
        membership_lock: tokio::sync::Mutex::new(()),
        runtime,
        tasks: TaskTracker::new(),
        stop: CancellationToken::new(),
    });
    // This is the only place that sets it.
    let _ = shared_slot.set(Arc::downgrade(&shared));
    view::refresh(&shared, &shared.node());
    spawn_tasks(&shared, submissions, incarnation);
    Ok(shared)
}

fn spawn_tasks(shared: &Arc<Shared>, submissions: Submissions, incarnation: u64) {
    shared.spawn(commit::run(Arc::clone(shared), submissions));
    shared.spawn(forwarder::run(Arc::clone(shared), incarnation));
    shared.spawn(view::run(Arc::clone(shared)));
    if shared.network.transport.is_none() {
        return;
    }
    shared.spawn(voter_poll::run(Arc::clone(shared)));
    shared.spawn(divergence_poll::run(Arc::clone(shared)));
    shared.spawn(election::run(Arc::clone(shared)));
    shared.spawn(observer::run(Arc::clone(shared)));
    // Runs on unlisted brokers too: the metadata determines the voters, and any voter may have lost its disk.
    shared.spawn(formation::run(Arc::clone(shared)));
}

fn network(
    transport: Option<Arc<dyn crate::PeerTransport>>,
    shared: Arc<std::sync::OnceLock<std::sync::Weak<Shared>>>,
    election_timeout: Duration,
) -> Network {
    let owner = Arc::clone(&shared);
    let cluster = move || owner.get()?.upgrade()?.publisher.images.borrow().cluster;
    let addresses = move |voter: &Voter| match shared.get().and_then(std::sync::Weak::upgrade) {
        Some(shared) => shared.addresses_of(voter),
        None => vec![voter.address.clone()],
    };
    Network::new(transport, Arc::new(addresses), Arc::new(cluster), election_timeout)
}

/// Completes the proposals in flight and makes everything durable.
async fn close(shared: &Arc<Shared>) {
    let started = shared.now();
    let timeout = if shared.node().is_single_voter() {
        Duration::from_secs(10)
    } else {
        shared.options.election_timeout
    };
    // Wait before stopping the tasks, because they forward and commit the pending proposals.
    while shared.publisher.proposals.lock().len() > 0 && shared.now().since(started) < timeout {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    shared.stop.cancel();
    shared.tasks.close();
    shared.tasks.wait().await;
    shared.publisher.proposals.lock().fail_all(&ProposeError::Closed, &ProposeError::Unanswered);
    let node = shared.node();
    // The result only says whether the core's task was joined. A core that waits for disk space cannot be joined.
    let _ = tokio::time::timeout(timeout, node.raft.shutdown()).await;
    if let Err(failure) = node.log.close() {
        shared.flushes.fail(failure.into());
    }
}
