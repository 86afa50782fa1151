//! Keeps a replication stream to every other live broker, over which this broker follows the partitions that the other
//! leads. A lost stream is reopened after a short delay, and records that were in flight are requested again from the
//! log ends.
//!
//! ```text
//!  leader ─► gRPC stream ─► ReplicaReceiver::try_receive (small appends, never waits for the disk)
//!                        └► appenders, two threads per stream: ReplicaReceiver::receive (all other pushes)
//!  leader ◄─ gRPC stream ◄─ ReplicaReceiver::report ◄─ waker, notified after each sync
//! ```

use super::{
    Messages,
    appenders::Appenders,
    channels::{Channels, Purpose},
    convert,
    waker::NotifyWaker,
};
use bytes::Bytes;
use cairn_base::ids::{BrokerEpoch, BrokerId, ClusterId};
use cairn_metadata::ClusterState;
use cairn_pacing::Backoff;
use cairn_proto::internal_v1 as wire;
use cairn_quorum::PeerAddress;
use cairn_replication::{
    Replicas,
    stream::{Push, ReplicaReceiver},
};
use cairn_service::Certificates;
use futures_util::future::BoxFuture;
use std::{
    collections::{BTreeMap, BTreeSet},
    future::poll_fn,
    sync::Arc,
    time::Duration,
};
use tokio::{
    sync::{mpsc, watch},
    task::{AbortHandle, JoinSet},
};
use tokio_stream::{StreamExt as _, wrappers::ReceiverStream};
use tokio_util::sync::CancellationToken;
use tonic::{
    Status,
    body::Body,
    codec::{BufferSettings, EncodeBody},
    codegen::{Service as _, http},
};
use tonic_prost::ProstEncoder;

/// The method that carries records to followers.
pub(crate) const REPLICATE_PATH: &str = "/cairn.internal.v1.Replica/Replicate";

/// Delay before a lost link is reopened. It doubles after each attempt that fails immediately.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_millis(500));
/// Size limit of a push. The largest one carries the state of all of a log's producers to a new replica. Memory is allocated only
/// as its frames arrive.
const PUSH_BYTES_MAX: usize = 1 << 30;
/// Pushes that arrive together go to the append threads together, up to this many.
const ROUND_PUSHES_MAX: usize = 256;

/// Opens and maintains this broker's links to leaders.
#[derive(Clone, Debug)]
pub struct ReplicationStreams {
    /// This broker's id.
    pub broker: BrokerId,
    /// This process's broker epoch.
    pub epoch: BrokerEpoch,
    /// The cluster's id.
    pub cluster: ClusterId,
    /// This broker's partitions.
    pub replicas: Replicas,
    /// Open connections.
    channels: Channels,
}

/// One registration of another broker.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Peer {
    broker: BrokerId,
    epoch: BrokerEpoch,
    address: String,
}

impl ReplicationStreams {
    /// Creates the links for this incarnation of the broker.
    pub fn new(
        broker: BrokerId,
        epoch: BrokerEpoch,
        cluster: ClusterId,
        replicas: Replicas,
        certificates: Certificates,
    ) -> Self {
        Self { broker, epoch, cluster, replicas, channels: Channels::new(certificates) }
    }

    /// Maintains the links that the current image requires, until `stop` is cancelled.
    pub fn run(
        self,
        images: watch::Receiver<Arc<ClusterState>>,
        stop: CancellationToken,
    ) -> BoxFuture<'static, ()> {
        Box::pin(self.follow_images(images, stop))
    }

    async fn follow_images(self, mut images: watch::Receiver<Arc<ClusterState>>, stop: CancellationToken) {
        let mut tasks = JoinSet::new();
        let mut streams: BTreeMap<Peer, AbortHandle> = BTreeMap::new();
        let mut was_fenced = true;
        images.mark_changed();
        loop {
            tokio::select! {
                () = stop.cancelled() => return,
                changed = images.changed() => if changed.is_err() { return },
            }
            let image = Arc::clone(&images.borrow_and_update());
            let wanted = self.wanted_peers(&image);
            let is_fenced = image.broker(self.broker).is_some_and(|record| record.fenced);
            // This broker's heartbeats were lost for a while, so any of its connections may be dead too.
            let was_cut_off = is_fenced && !was_fenced;
            was_fenced = is_fenced;
            streams.retain(|peer, task| {
                let keep = wanted.contains(peer) && !was_cut_off;
                if !keep {
                    task.abort();
                    // The connection may have died silently, and the next link must not wait for that to be detected.
                    self.channels.evict(&peer.address, Purpose::Records);
                }
                keep
            });
            for peer in wanted {
                streams
                    .entry(peer)
                    .or_insert_with_key(|peer| tasks.spawn(self.clone().maintain(peer.clone())));
            }
            while tasks.try_join_next().is_some() {}
        }
    }

    /// Returns every other broker that may be a leader.
    fn wanted_peers(&self, image: &ClusterState) -> BTreeSet<Peer> {
        let others = image.brokers.iter().filter(|(id, record)| **id != self.broker && !record.fenced);
        let peer = |(id, record): (&BrokerId, &cairn_metadata::BrokerRecord)| {
            let address = record.endpoints.internal.clone()?;
            Some(Peer { broker: *id, epoch: record.epoch, address })
        };
        others.filter_map(peer).collect()
    }

    /// Runs one link, and reopens it whenever it ends.
    async fn maintain(self, peer: Peer) {
        let mut failures = 0_u32;
        loop {
            let mut was_open = false;
            if let Err(status) = self.run_stream(&peer, &mut was_open).await {
                tracing::debug!("the link to broker {} ended: {status}", peer.broker);
            }
            failures = if was_open { 0 } else { failures.saturating_add(1) };
            if !was_open {
                self.channels.evict(&peer.address, Purpose::Records);
            }
            tokio::time::sleep(BACKOFF.delay(failures)).await;
        }
    }

    async fn run_stream(&self, peer: &Peer, was_open: &mut bool) -> Result<(), Status> {
        let (reports, outgoing) = mpsc::channel(1);
        let opening = wire::Opening {
            cluster_id: Bytes::copy_from_slice(self.cluster.as_bytes()),
            follower: self.broker.get(),
            follower_epoch: self.epoch.get(),
            leader: peer.broker.get(),
        };
        let first = wire::Report { opening: Some(opening), ..wire::Report::default() };
        // The channel has room for it.
        let _ = reports.try_send(first);
        let mut pushes = self.open(peer, outgoing).await?;
        let notify = Arc::new(NotifyWaker::default());
        let replicas = self.replicas.clone();
        let leader = peer.broker;
        let epoch = peer.epoch;
        let waker = Arc::clone(&notify);
        let receiver =
            tokio::task::spawn_blocking(move || replicas.open_receiver(leader, epoch, waker)).await;
        let receiver = Arc::new(receiver.map_err(to_status)?);
        let applier = Arc::clone(&receiver);
        let checker = Arc::clone(&receiver);
        let room_for = move |push: &Push| checker.room_for(push);
        let appenders = Appenders::start(peer.broker, room_for, move |pushes| applier.receive(pushes))
            .map_err(|error| Status::resource_exhausted(format!("cannot start an append thread: {error}")))?;
        *was_open = true;
        let ended = tokio::select! {
            ended = receive(&mut pushes, &receiver, &appenders) => ended,
            ended = report(&receiver, &notify, &reports) => ended,
        };
        // Finish the queued appends before a new link reads the log ends.
        appenders.finish().await;
        ended
    }

    async fn open(
        &self,
        peer: &Peer,
        reports: mpsc::Receiver<wire::Report>,
    ) -> Result<Messages<wire::Push>, Status> {
        let peer =
            PeerAddress { address: peer.address.clone(), broker: peer.broker, cluster: Some(self.cluster) };
        let mut channel = self.channels.get(&peer, Purpose::Records).map_err(Status::unavailable)?;
        poll_fn(|context| channel.poll_ready(context)).await.map_err(to_status)?;
        let encoder = ProstEncoder::new(BufferSettings::default());
        let reports = ReceiverStream::new(reports).map(Ok);
        let request = http::Request::post(REPLICATE_PATH)
            .version(http::Version::HTTP_2)
            .header(http::header::TE, "trailers")
            .header(http::header::CONTENT_TYPE, "application/grpc")
            .body(Body::new(EncodeBody::new_client(encoder, reports, None, None)))
            .map_err(to_status)?;
        let response = channel.call(request).await.map_err(to_status)?;
        match Status::from_header_map(response.headers()) {
            Some(status) if status.code() != tonic::Code::Ok => Err(status),
            _ => Ok(Messages::new(response.into_body(), PUSH_BYTES_MAX)),
        }
    }
}

fn to_status(error: impl Into<tonic::codegen::StdError>) -> Status {
    Status::from_error(error.into())
}

async fn receive(
    pushes: &mut Messages<wire::Push>,
    receiver: &ReplicaReceiver,
    appenders: &Appenders,
) -> Result<(), Status> {
    let decode = |push| convert::decode_push(push).map_err(|error| Status::internal(error.to_string()));
    while let Some(first) = pushes.message().await? {
        let mut round = vec![decode(first)?];
        while round.len() < ROUND_PUSHES_MAX
            && let Some(push) = pushes.buffered()?
        {
            round.push(decode(push)?);
        }
        receiver.try_receive(&mut round, |partition| appenders.is_idle(partition));
        appenders.enqueue(round).await;
    }
    Err(Status::unavailable("the leader closed the link"))
}

async fn report(
    receiver: &ReplicaReceiver,
    notify: &NotifyWaker,
    reports: &mpsc::Sender<wire::Report>,
) -> Result<(), Status> {
    loop {
        // Reserve the slot first, so that changes made while waiting for it go into the same report.
        let permit = reports.reserve().await.map_err(|_gone| Status::unavailable("the leader is gone"))?;
        let report = loop {
            match receiver.report() {
                Some(report) => break report,
                // Aborting a task does not cancel its `open_receiver`, which can thus run after that of its successor.
                None if receiver.has_ended() => {
                    return Err(Status::aborted("another stream has replaced this one"));
                }
                None => notify.notified().await,
            }
        };
        permit.send(convert::encode_report(report));
    }
}
