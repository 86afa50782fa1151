//! The leader's side of replica links, as they are served: large batches go from the segment's map to the socket, and each link has
//! one task for all of its partitions.

use super::InternalServices;
use crate::{
    ids::{BrokerEpoch, BrokerId},
    listener::grpc::pushes::{Pushes, WithBatches},
    peers::{self, LinkBell, Messages},
    replication::link::{Feed, Push},
};
use bytes::Bytes;
use cairn_proto::internal_v1::{self as wire, replica_server::ReplicaServer};
use std::{
    convert::Infallible,
    future::ready,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::{
    Status,
    body::Body,
    codegen::{BoxFuture, Service, http},
    server::NamedService,
};

/// A report names every partition of a broker once at most.
const REPORT_BYTES_MAX: usize = 64 << 20;
/// Of records in one round: then the follower's reports are looked at.
const ROUND_BYTES: usize = 1 << 20;
/// Pushes between a link's task and its socket.
const QUEUED_MAX: usize = 64;
/// A log that waits for the disk is looked at again after this.
const HELD_UP_RETRY: Duration = Duration::from_millis(5);

type ToFollower = mpsc::Sender<Result<wire::Push, Status>>;

/// See the module.
#[derive(Clone, Debug)]
pub(super) struct ReplicaService {
    services: InternalServices,
    stop: CancellationToken,
}

impl ReplicaService {
    pub(super) fn new(services: InternalServices, stop: CancellationToken) -> Self {
        Self { services, stop }
    }

    fn open(&self, request: http::Request<Body>) -> Body {
        let (to_follower, pushes) = mpsc::channel(QUEUED_MAX);
        let reports = Messages::new(request.into_body(), REPORT_BYTES_MAX);
        let (services, stop) = (self.services.clone(), self.stop.clone());
        self.services.links.spawn(async move {
            let link = Link { to_follower: to_follower.clone(), reports };
            let outcome = tokio::select! {
                outcome = link.run(&services) => outcome,
                () = stop.cancelled() => Err(Status::unavailable("this broker stops")),
            };
            if let Err(status) = outcome {
                tracing::debug!("a link to a follower ended: {status}");
                let _ = to_follower.send(Err(status)).await;
            }
        });
        Body::new(Pushes::new(ReceiverStream::new(pushes)))
    }
}

impl Service<http::Request<Body>> for ReplicaService {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<Self::Response, Infallible>;

    fn poll_ready(&mut self, _context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let response = match request.uri().path() {
            peers::REPLICATE_PATH => super::super::streams::response(self.open(request)),
            _ => Status::unimplemented("no such method").into_http(),
        };
        Box::pin(ready(Ok(response)))
    }
}

impl NamedService for ReplicaService {
    const NAME: &'static str = ReplicaServer::<()>::NAME;
}

impl WithBatches for wire::Push {
    const BATCHES_TAG: u32 = 15;
    const COPIED_BYTES_MAX: usize = 48 << 10;

    fn take_batches(&mut self) -> Bytes {
        std::mem::take(&mut self.batches)
    }
}

/// One follower. Its reports, what is in memory and what has to come from the disk go on beside each other.
struct Link {
    to_follower: ToFollower,
    reports: Messages<wire::Report>,
}

impl Link {
    async fn run(mut self, services: &InternalServices) -> Result<(), Status> {
        let Some(first) = self.reports.message().await? else { return Ok(()) };
        let (follower, epoch) = check_opening(services, first.opening.as_ref())?;
        let bell = Arc::new(LinkBell::default());
        let replicas = services.partitions()?;
        let feed = replicas.feed(follower, epoch, Arc::clone(&bell) as _).ok_or_else(|| {
            Status::failed_precondition(format!("another process has registered as broker {follower} since"))
        })?;
        let feed = Arc::new(feed);
        take(&feed, first)?;
        let Self { to_follower, reports } = self;
        tokio::select! {
            ended = receive(&feed, reports) => ended,
            ended = send_from_memory(&feed, &bell, &to_follower) => ended,
            ended = send_from_disk(&feed, &bell, &to_follower) => ended,
        }
    }
}

/// Who calls, if it is meant for this broker.
fn check_opening(
    services: &InternalServices,
    opening: Option<&wire::Opening>,
) -> Result<(BrokerId, BrokerEpoch), Status> {
    let opening =
        opening.ok_or_else(|| Status::invalid_argument("the first report does not say who sends it"))?;
    let image = services.metadata.image();
    if image.cluster.is_none_or(|cluster| cluster.as_bytes().as_slice() != opening.cluster_id.as_ref()) {
        return Err(Status::failed_precondition("this broker belongs to another cluster"));
    }
    if BrokerId(opening.leader) != services.broker {
        return Err(Status::failed_precondition(format!("this is broker {}", services.broker)));
    }
    Ok((BrokerId(opening.follower), BrokerEpoch(opening.follower_epoch)))
}

fn take(feed: &Feed, report: wire::Report) -> Result<(), Status> {
    feed.receive(peers::report(report).map_err(|error| Status::invalid_argument(error.to_string()))?);
    Ok(())
}

async fn receive(feed: &Feed, mut reports: Messages<wire::Report>) -> Result<(), Status> {
    while let Some(report) = reports.message().await? {
        take(feed, report)?;
    }
    Ok(())
}

async fn send_from_memory(feed: &Feed, bell: &LinkBell, to_follower: &ToFollower) -> Result<(), Status> {
    loop {
        let pushes = feed.next(ROUND_BYTES);
        if pushes.is_empty() {
            if feed.has_ended() {
                return Err(Status::aborted("the follower has begun another link"));
            }
            if feed.is_held_up() {
                // Rung or not, it is looked at again.
                let _ = tokio::time::timeout(HELD_UP_RETRY, bell.rung()).await;
            } else {
                bell.rung().await;
            }
        }
        send(to_follower, pushes).await?;
    }
}

async fn send_from_disk(feed: &Arc<Feed>, bell: &LinkBell, to_follower: &ToFollower) -> Result<(), Status> {
    loop {
        bell.rung_cold().await;
        loop {
            let reading = Arc::clone(feed);
            let read = tokio::task::spawn_blocking(move || reading.next_cold(ROUND_BYTES)).await;
            let pushes = read.map_err(|error| Status::internal(error.to_string()))?;
            if pushes.is_empty() {
                break;
            }
            send(to_follower, pushes).await?;
        }
    }
}

async fn send(to_follower: &ToFollower, pushes: Vec<Push>) -> Result<(), Status> {
    for push in pushes {
        let sent = to_follower.send(Ok(peers::push_message(push))).await;
        sent.map_err(|_gone| Status::cancelled("the follower is gone"))?;
    }
    Ok(())
}
