//! Stops a voter whose directory is older than a recovery of its cluster.
//!
//! Such a voter cannot affect the recovered quorum, which has other node ids and ignores snapshots of earlier generations. But a
//! majority of old voters could elect a leader and serve stale data. So every voter polls the others. When it finds a node that is
//! not a member, it fetches that node's snapshot. A later generation of the same cluster makes it write the file `fenced` and fail.
//!
//! A voter is fenced only by what it fetches from its own peers, never by a message that it receives. A backup that is restored on
//! another host therefore cannot stop the cluster that it was taken from.

use super::{
    codec::types::{LogId, NodeId},
    contact, observer,
    shared::Shared,
    store::applier::AppliedState,
    view,
};
use crate::{MetadataError, MetadataSetup, Voter};
use cairn_base::ids::ClusterId;
use cairn_disk::{Disk, DiskErrorKind, SharedDisk, read_file, replace_file};
use cairn_metadata::Generation;
use cairn_metadata::MetadataFailure;
use futures_util::future::join_all;
use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

/// Holds the later generation as a decimal number.
const FILE: &str = "fenced";
const FILE_BYTES_MAX: usize = 64;
/// The interval between two polls, in election timeouts.
const POLL_TIMEOUTS: u32 = 2;

/// What a running voter needs to fence itself.
pub(crate) struct Fencing {
    disk: SharedDisk,
    path: PathBuf,
    /// The cluster named in the log at startup. The state machine may not have applied that entry yet.
    cluster: Option<ClusterId>,
    /// Snapshots that are being fetched.
    fetches: AtomicUsize,
}

impl Fencing {
    pub(super) fn new(setup: &MetadataSetup, cluster: Option<ClusterId>) -> Self {
        Self {
            disk: Arc::clone(&setup.disk),
            path: setup.path.clone(),
            cluster,
            fetches: AtomicUsize::new(0),
        }
    }

    /// Whether this voter may be about to be fenced. It starts no election meanwhile.
    pub(super) fn is_checking(&self) -> bool {
        self.fetches.load(Ordering::Relaxed) > 0
    }
}

pub(super) fn generation_of(last: Option<LogId>) -> Generation {
    Generation::of(last.map_or(0, |last| last.index))
}

/// The generation that fenced this directory, if one did.
pub(super) fn fenced_by(disk: &dyn Disk, directory: &Path) -> Result<Option<Generation>, MetadataError> {
    let file = directory.join(FILE);
    let bytes = match read_file(disk, &file, FILE_BYTES_MAX) {
        Err(error) if error.kind == DiskErrorKind::NotFound => return Ok(None),
        read => read?,
    };
    match String::from_utf8_lossy(&bytes).trim().parse() {
        Ok(generation) => Ok(Some(Generation(generation))),
        Err(_) => Err(MetadataError::Damaged { file, detail: "it does not hold a generation".into() }),
    }
}

/// Fails if the directory, whose log ends at `last`, was fenced and has not been recovered since.
pub(super) fn check_not_fenced(setup: &MetadataSetup, last: Option<LogId>) -> Result<(), MetadataError> {
    match fenced_by(&*setup.disk, &setup.path)?.filter(|later| *later > generation_of(last)) {
        Some(later) => Err(MetadataError::Quorum(fenced_message(&setup.path, later))),
        None => Ok(()),
    }
}

fn fenced_message(directory: &Path, later: Generation) -> String {
    format!(
        "this voter is fenced: the cluster was recovered without it (generation {later}). Copy its data directory if it may hold \
         records that the recovery lost, then remove {} and start the broker again (docs/recovery.md)",
        directory.display()
    )
}

/// Fences this voter and returns an error if another broker's snapshot shows that the cluster was recovered without it.
pub(super) fn check_snapshot(shared: &Shared, peer_state: &AppliedState) -> Result<(), String> {
    let (node, later) = (shared.node(), generation_of(peer_state.last));
    if !node.knows_cluster() || later <= generation_of(node.log.last()) {
        return Ok(());
    }
    if own_cluster(shared).is_some_and(|own| peer_state.state.cluster != Some(own)) {
        return Err("it belongs to another cluster".into());
    }
    let Fencing { disk, path, .. } = &shared.fencing;
    let write = || replace_file(&**disk, path, FILE, format!("{later}\n").as_bytes());
    if let Err(error) = node.log.store().with_reserve(write) {
        tracing::warn!("cannot record that this voter is fenced: {error}");
    }
    let reason = fenced_message(path, later);
    view::fail(shared, MetadataFailure::Rival(reason.clone()));
    Err(reason)
}

fn own_cluster(shared: &Shared) -> Option<ClusterId> {
    shared.fencing.cluster.or(shared.publisher.images.borrow().cluster)
}

/// Polls the other voters as long as the quorum runs. Also logs when the quorum is down because voters lost their directories.
pub(crate) async fn run(shared: Arc<Shared>) {
    if shared.node.subscribe().wait_for(|node| !node.is_single_voter).await.is_err() {
        return;
    }
    // A node id never moves to another generation, so one check of each is enough.
    let (mut cleared, mut reported) = (BTreeSet::new(), Vec::new());
    loop {
        if shared.node().knows_cluster() {
            let others = shared.other_voters();
            let checked = join_all(others.iter().map(|voter| check_peer(&shared, voter, &cleared))).await;
            cleared.extend(checked.into_iter().flatten());
            contact::report_empty_voters(&shared, &mut reported).await;
        }
        tokio::time::sleep(shared.options.election_timeout * POLL_TIMEOUTS).await;
    }
}

/// Checks the snapshot of the node at a voter's address, unless that node is known. Returns its id if it is harmless.
async fn check_peer(shared: &Shared, voter: &Voter, cleared: &BTreeSet<NodeId>) -> Option<NodeId> {
    let timeout = shared.options.election_timeout;
    let peer = shared.identify(voter, timeout).await?;
    let is_member = shared.node().members().membership().get_node(&peer.node).is_some();
    if is_member || !peer.knows_cluster || cleared.contains(&peer.node) {
        return None;
    }
    let fetch = async {
        let address = shared.network.find_address(peer.node, voter, timeout).await?;
        observer::fetch_snapshot(shared, &shared.network.peer_at(voter, &address), own_cluster(shared))
            .await
            .ok()
    };
    shared.fencing.fetches.fetch_add(1, Ordering::Relaxed);
    let harmless = fetch
        .await
        .is_some_and(|peer_state| peer_state.last.is_some() && check_snapshot(shared, &peer_state).is_ok());
    shared.fencing.fetches.fetch_sub(1, Ordering::Relaxed);
    harmless.then_some(peer.node)
}
