//! Collects cosignatures, in a task that the sealer never waits for.
//!
//! The task works in rounds. A round offers the same checkpoint of each tree to all witnesses, and stores it with their
//! cosignatures in a file of its own. A busy tree therefore has a checkpoint that satisfies a quorum, although newer ones follow.

mod client;

pub use client::Witness;

use crate::{
    COSIGNED_FILE, Origin, SealError, SignedCheckpoint, WitnessKey,
    disk::{Batch, FileSystem, read_file},
    event::Reporter,
    store::Published,
};
use client::{Failure, Http};
use futures_util::{StreamExt as _, future::join_all, stream};
use std::{collections::BTreeMap, path::Path, sync::Arc, time::Duration};
use tokio::{
    sync::watch,
    task::spawn_blocking,
    time::{Instant, timeout},
};

/// The pause before the task calls a witness again that has failed.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// How long a stored checkpoint takes precedence over newer ones with fewer cosignatures. A short outage of one witness thus
/// leaves the proofs of earlier records intact, and a long one does not hide the other witnesses' work.
const PRECEDENCE: Duration = Duration::from_secs(300);
const CONCURRENT_REQUESTS: usize = 8;
const STORING: &str = "storing cosignatures";

/// The latest checkpoint of each origin.
pub(crate) type Checkpoints = BTreeMap<Origin, Arc<Published>>;

/// One witness, and what it has cosigned.
struct Peer {
    witness: Witness,
    /// The size that the witness is believed to have for each origin.
    sizes: BTreeMap<Origin, u64>,
    /// When to call it again after a failure of the connection.
    retry_at: Instant,
    /// When to offer it an origin again that it has rejected.
    rejected: BTreeMap<Origin, Instant>,
}

/// The checkpoint of one tree that the witnesses are being offered.
struct Candidate {
    published: Arc<Published>,
    /// The checkpoint with the cosignatures so far.
    note: SignedCheckpoint,
    /// The indexes of the witnesses that have cosigned it.
    signers: Vec<usize>,
    is_stored: bool,
    /// The number of cosignatures in the tree's file, and since when newer checkpoints have had fewer.
    stored: (usize, Option<Instant>),
}

/// The task that calls the witnesses.
pub(crate) struct Cosigner {
    http: Http,
    peers: Vec<Peer>,
    latest: watch::Receiver<Checkpoints>,
    candidates: BTreeMap<Origin, Candidate>,
    reporter: Arc<Reporter>,
}

impl Cosigner {
    pub(crate) fn new(
        witnesses: Vec<Witness>,
        latest: watch::Receiver<Checkpoints>,
        reporter: Arc<Reporter>,
    ) -> Result<Self, SealError> {
        let http = Http::new(&witnesses)?;
        let retry_at = Instant::now();
        let peer = |witness| Peer { witness, sizes: BTreeMap::new(), retry_at, rejected: BTreeMap::new() };
        Ok(Self {
            http,
            peers: witnesses.into_iter().map(peer).collect(),
            latest,
            candidates: BTreeMap::new(),
            reporter,
        })
    }

    /// Runs until the channel of checkpoints is closed, and then for one more round.
    pub(crate) async fn run(mut self) {
        loop {
            let is_last = matches!(timeout(RETRY_INTERVAL, self.latest.changed()).await, Ok(Err(_)));
            self.update_candidates().await;
            let http = &self.http;
            let candidates = &self.candidates;
            let reporter = &*self.reporter;
            let mut passes = Vec::new();
            for (index, peer) in self.peers.iter_mut().enumerate() {
                let wanted = candidates.values().filter(|candidate| !candidate.signers.contains(&index));
                let wanted = wanted.map(|candidate| Arc::clone(&candidate.published)).collect();
                passes.push(peer.offer(http, wanted, is_last, reporter));
            }
            let responses = join_all(passes).await;
            for (index, (responses, peer)) in responses.into_iter().zip(&self.peers).enumerate() {
                for (origin, response) in responses {
                    if let Some(candidate) = self.candidates.get_mut(&origin)
                        && candidate.note.add_cosignature(response.as_bytes(), &peer.witness.key).is_ok()
                    {
                        candidate.signers.push(index);
                        candidate.is_stored = false;
                    }
                }
            }
            self.store().await;
            if is_last {
                return;
            }
        }
    }

    async fn update_candidates(&mut self) {
        let latest = self.latest.borrow_and_update().clone();
        for (origin, published) in latest {
            let stored = match self.candidates.get(&origin) {
                Some(known) if Arc::ptr_eq(&known.published, &published) => continue,
                Some(known) => known.stored,
                None => {
                    let keys: Vec<WitnessKey> =
                        self.peers.iter().map(|peer| peer.witness.key.clone()).collect();
                    let dir = published.dir.clone();
                    (
                        spawn_blocking(move || stored_cosignatures(&dir, &keys))
                            .await
                            .ok()
                            .flatten()
                            .unwrap_or(0),
                        None,
                    )
                }
            };
            let note = published.signed.clone();
            self.candidates
                .insert(origin, Candidate { published, note, signers: Vec::new(), is_stored: true, stored });
        }
    }

    /// Writes the checkpoints that have new cosignatures.
    async fn store(&mut self) {
        let now = Instant::now();
        let mut due = Vec::new();
        let mut texts = Vec::new();
        for candidate in self.candidates.values_mut().filter(|candidate| !candidate.is_stored) {
            let (count, fewer_since) = &mut candidate.stored;
            if candidate.signers.len() >= *count || now >= *fewer_since.get_or_insert(now) + PRECEDENCE {
                texts.push((candidate.note.to_string(), candidate.published.dir.clone()));
                due.push(candidate);
            }
        }
        if due.is_empty() {
            return;
        }
        let write = move || {
            let mut batch = Batch::new(&FileSystem);
            batch.replace(COSIGNED_FILE, &texts).and_then(|()| batch.sync())
        };
        match spawn_blocking(write).await {
            Ok(Ok(())) => {
                for candidate in due {
                    candidate.is_stored = true;
                    candidate.stored = (candidate.signers.len(), None);
                }
                self.reporter.resolve(STORING);
            }
            Ok(Err(error)) => self.reporter.problem(STORING, error),
            Err(error) => self.reporter.problem(STORING, error),
        }
    }
}

impl Peer {
    /// Offers checkpoints until the connection fails. Returns each origin with the response that holds its valid cosignature.
    /// The last round ignores the pauses after failures.
    async fn offer(
        &mut self,
        http: &Http,
        wanted: Vec<Arc<Published>>,
        is_last: bool,
        reporter: &Reporter,
    ) -> Vec<(Origin, String)> {
        let now = Instant::now();
        let witness = &self.witness;
        let mut requests = Vec::new();
        for published in wanted {
            let origin = published.checkpoint().origin.clone();
            if is_last || (self.retry_at <= now && self.rejected.get(&origin).is_none_or(|at| *at <= now)) {
                let old = self.sizes.get(&origin).copied().unwrap_or(0);
                requests.push(async move {
                    (http.cosign(witness, &published, old).await, published.checkpoint().size, origin)
                });
            }
        }
        let mut requests = stream::iter(requests).buffer_unordered(CONCURRENT_REQUESTS);
        let mut responses = Vec::new();
        let calling = format!("calling witness {}", witness.key.name());
        while let Some((result, size, origin)) = requests.next().await {
            let cosigning = format!("{calling} for {origin}");
            match result {
                Ok(response) => {
                    reporter.resolve(&cosigning);
                    self.sizes.insert(origin.clone(), size);
                    responses.push((origin, response));
                }
                Err(Failure::Rejected(reason)) => {
                    reporter.problem(&cosigning, reason);
                    self.rejected.insert(origin, Instant::now() + RETRY_INTERVAL);
                }
                Err(Failure::Unavailable(reason)) => {
                    reporter.problem(&calling, reason);
                    self.retry_at = Instant::now() + RETRY_INTERVAL;
                    break;
                }
            }
            reporter.resolve(&calling);
        }
        responses
    }
}

/// Returns how many of these witnesses have cosigned the checkpoint that an earlier process stored.
fn stored_cosignatures(tree_dir: &Path, keys: &[WitnessKey]) -> Option<usize> {
    let bytes = read_file(&tree_dir.join(COSIGNED_FILE), SignedCheckpoint::MAX_BYTES).ok()??;
    Some(SignedCheckpoint::parse(&bytes).ok()?.cosignatures(keys).len())
}

#[cfg(test)]
mod tests;
