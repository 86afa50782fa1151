//! Reads the other brokers' clocks, responds to their polls, saves the time and logs problems. Each broker polls its
//! sources directly, so the result does not depend on the controller.

use super::{
    agreement::{ClockPoll, ClockReading},
    clock::ClusterClock,
    sources::{self, Candidate},
};
use crate::{
    BoxStream, Handle, PeerAddress, PeerStreamKind, PeerStreamServer, PeerTransport, TransportError,
};
use bytes::Bytes;
use cairn_base::{clock::Clock, ids::BrokerId};
use cairn_disk::dir::{ClockFile, SavedClock};
use cairn_values::format;
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::{
    sync::mpsc,
    task::JoinSet,
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;

const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// The time limit for a response, and therefore the largest error of a reading.
const POLL_TIMEOUT: Duration = Duration::from_secs(2);

impl PeerStreamServer for ClusterClock {
    fn serve_stream(&self, _: Bytes, _: BoxStream<Bytes>) -> BoxStream<Result<Bytes, String>> {
        let response = serde_json::to_vec(&self.reading());
        Box::pin(tokio_stream::once(response.map(Bytes::from).map_err(|error| error.to_string())))
    }
}

impl ClusterClock {
    /// Responds to other brokers' polls from now on.
    pub fn serve(self: &Arc<Self>, metadata: &Handle) {
        metadata.register_stream_server(PeerStreamKind::Clock, Arc::clone(self) as _);
    }
}

/// Keeps a [`ClusterClock`] up to date.
#[derive(Clone)]
pub struct ClockPoller {
    /// This broker.
    pub broker: BrokerId,
    /// Its clock.
    pub clock: Arc<ClusterClock>,
    /// Its `clock` file.
    pub file: ClockFile,
    /// Its metadata, which must contain its registration.
    pub metadata: Handle,
    /// The transport to other brokers; `None` for a single broker.
    pub transport: Option<Arc<dyn PeerTransport>>,
}

impl ClockPoller {
    /// Sets the clock at startup. Waits for a frozen broker only if the others do not agree.
    pub async fn synchronize(&self) {
        self.clock.update(&self.poll(true).await);
    }

    /// Polls until `stop` is cancelled.
    pub async fn run(self, stop: CancellationToken) {
        let mut logged = Logged::default();
        let mut last_saved = None;
        // Polls never wait for the disk.
        let mut saving = JoinSet::new();
        let rounds = async {
            loop {
                logged.log_changes(&self.clock);
                if saving.is_empty()
                    && let Some(saved) = self.clock.saved_if_due(last_saved.as_ref())
                {
                    last_saved = Some(saved.clone());
                    let this = self.clone();
                    saving.spawn_blocking(move || this.save(&saved));
                }
                sleep(POLL_INTERVAL).await;
                saving.try_join_next();
                self.clock.update(&self.poll(false).await);
            }
        };
        stop.run_until_cancelled(rounds).await;
        // The write must end before the directory is unlocked.
        saving.join_next().await;
    }

    /// Writes the file, which happens after every poll while a jump is pending. Blocks.
    fn save(&self, saved: &SavedClock) {
        // An outdated file only delays deletion, and the storage layer reports a full or failed disk.
        if let Err(error) = self.file.write(saved) {
            tracing::debug!("cannot save the time: {error}");
        }
    }

    async fn poll(&self, ends_early: bool) -> ClockPoll {
        let image = self.metadata.image();
        let voters = self.metadata.quorum().borrow().voters.clone();
        let mut addresses: BTreeMap<_, _> =
            voters.into_iter().map(|voter| (voter.broker, voter.address)).collect();
        for (broker, record) in image.brokers.iter() {
            addresses.insert(*broker, record.endpoints.internal.clone().unwrap_or_default());
        }
        addresses.remove(&self.broker);
        let candidates = addresses.keys().map(|&broker| {
            let record = image.broker(broker);
            let rack = record.and_then(|record| record.rack.as_deref());
            Candidate { broker, is_fenced: record.is_none_or(|record| record.fenced), rack }
        });
        let own_rack = image.broker(self.broker).and_then(|record| record.rack.as_deref());
        let sources = sources::choose(own_rack, candidates);
        addresses.retain(|broker, _| sources.contains(broker));
        let mut responses: FuturesUnordered<_> = addresses
            .into_iter()
            .map(|(broker, address)| self.read(PeerAddress { address, broker, cluster: image.cluster }))
            .collect();
        let mut poll = ClockPoll { silent: responses.len(), ..ClockPoll::default() };
        while let Some(response) = responses.next().await {
            match response {
                Some(Ok(reading)) => poll.readings.push(reading),
                Some(Err(_)) | None => continue,
            }
            poll.silent -= 1;
            if ends_early && self.clock.is_decisive(&poll) {
                break;
            }
        }
        poll
    }

    /// Returns `None` if no valid response arrives in time.
    async fn read(&self, peer: PeerAddress) -> Option<Result<ClockReading, TransportError>> {
        let (sender, request) = mpsc::channel(1);
        sender.try_send(PeerStreamKind::Clock.first_message(&[])).ok()?;
        drop(sender);
        let sent = self.clock.now_with_suspend();
        // Read the end of the stream too, because dropping an open stream resets it.
        let responses = self.transport.as_ref()?.open_peer_stream(&peer, request).take(2).collect::<Vec<_>>();
        let reading = match timeout(POLL_TIMEOUT, responses).await.ok()?.into_iter().next()? {
            Ok(response) => self.clock.receive(serde_json::from_slice(&response).ok()?),
            Err(error) => return Some(Err(error)),
        };
        // A process that was frozen finds the response before it notices the timeout.
        (self.clock.now_with_suspend().since(sent) <= POLL_TIMEOUT).then_some(Ok(reading))
    }
}

/// The conditions that the broker has warned of.
#[derive(Default)]
struct Logged {
    is_wrong: bool,
    is_delayed: bool,
}

impl Logged {
    fn log_changes(&mut self, clock: &ClusterClock) {
        let offset_ms = clock.machine_ms().saturating_sub(clock.wall_ms());
        match (offset_ms.abs() > clock.options.tolerance_ms, self.is_wrong) {
            (true, false) => {
                self.is_wrong = true;
                tracing::warn!(
                    event = "clock_skewed",
                    offset_ms,
                    "this machine's clock is {} {} the cluster's time, which the broker uses instead: check the \
                     time synchronization of the brokers' machines",
                    format::duration(offset_ms.unsigned_abs()),
                    if offset_ms > 0 { "ahead of" } else { "behind" }
                );
            }
            (false, true) => {
                self.is_wrong = false;
                tracing::info!(
                    event = "clock_recovered",
                    "this machine's clock shows the cluster's time again"
                );
            }
            _ => {}
        }
        match (clock.deletion_problem(), self.is_delayed) {
            (Some(problem), false) => {
                self.is_delayed = true;
                tracing::warn!(event = "age_deletion_delayed", "{problem}");
            }
            (None, true) => {
                self.is_delayed = false;
                tracing::info!(
                    event = "age_deletion_resumed",
                    "deletion by age follows the current time again"
                );
            }
            _ => {}
        }
    }
}
