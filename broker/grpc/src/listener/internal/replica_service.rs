//! Serves the leader's side of replication streams. One task per stream handles all its partitions. Large batches go
//! from the segment's memory map to the socket without a copy.

use super::InternalServices;
use crate::{
    listener::push_body::{PushBody, WithBatches},
    peers::{self, Messages, NotifyWaker},
};
use bytes::Bytes;
use cairn_base::ids::{BrokerEpoch, BrokerId};
use cairn_proto::internal_v1::{self as wire, replica_server::ReplicaServer};
use cairn_replication::stream::{Push, ReplicaSender};
use std::{
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};
use tokio::sync::{Notify, mpsc};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::{
    Status,
    body::Body,
    codegen::{BoxFuture, Service, http},
    server::NamedService,
};

/// The size limit of a report, which names each of a broker's partitions at most once.
const REPORT_BYTES_MAX: usize = 64 << 20;
/// Record bytes sent per round, before the follower's reports are processed.
const ROUND_BYTES: usize = 1 << 20;
/// Maximum pushes queued between a stream's task and its socket.
const QUEUED_MAX: usize = 64;
/// While at most this many bytes are in flight, the next round waits for the follower's report, as in Nagle's algorithm. The
/// follower is syncing and could not commit them sooner, and one large round costs both sides less than many small ones.
const SMALL_ROUND_BYTES: u64 = 32 << 10;
/// The longest wait for that report, so that a distant follower still gets several rounds in each round trip.
const REPORT_WAIT: Duration = Duration::from_millis(2);
/// How often a log that is blocked on disk I/O is polled.
const BLOCKED_RETRY: Duration = Duration::from_millis(5);

type ToFollower = mpsc::Sender<Result<wire::Push, Status>>;

/// The gRPC service that serves replication streams.
#[derive(Clone, Debug)]
pub(super) struct ReplicaService {
    services: InternalServices,
    stop: CancellationToken,
}

impl ReplicaService {
    pub(super) fn new(services: InternalServices, stop: CancellationToken) -> Self {
        Self { services, stop }
    }

    /// Returns the response body only for an accepted stream. The follower takes the response headers as proof that it has its
    /// leader back: it prepares every partition, and stops delaying Metadata responses.
    async fn open(self, request: http::Request<Body>) -> Result<Body, Status> {
        let Self { services, stop } = self;
        let reports = Messages::new(request.into_body(), REPORT_BYTES_MAX);
        let stream = until_stopped(&stop, FollowerStream::accept(&services, reports)).await?;
        let (to_follower, pushes) = mpsc::channel(QUEUED_MAX);
        services.streams.spawn(async move {
            if let Err(status) = until_stopped(&stop, stream.run(&to_follower)).await {
                tracing::debug!("replication stream to a follower ended: {status}");
                let _ = to_follower.send(Err(status)).await;
            }
        });
        Ok(Body::new(PushBody::new(ReceiverStream::new(pushes))))
    }
}

async fn until_stopped<T>(
    stop: &CancellationToken,
    work: impl Future<Output = Result<T, Status>>,
) -> Result<T, Status> {
    let outcome = stop.run_until_cancelled(work).await;
    outcome.unwrap_or_else(|| Err(Status::unavailable("this broker is shutting down")))
}

impl Service<http::Request<Body>> for ReplicaService {
    type Response = http::Response<Body>;
    type Error = !;
    type Future = BoxFuture<Self::Response, !>;

    fn poll_ready(&mut self, _context: &mut Context<'_>) -> Poll<Result<(), !>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let service = self.clone();
        Box::pin(async move {
            let body = match request.uri().path() {
                peers::REPLICATE_PATH => service.open(request).await,
                _ => Err(Status::unimplemented("no such method")),
            };
            Ok(body.map_or_else(Status::into_http, super::super::streams::response))
        })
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

/// The stream to one follower. Receiving reports, sending from memory and sending from disk run concurrently.
struct FollowerStream {
    sender: Arc<ReplicaSender>,
    waker: Arc<NotifyWaker>,
    reports: Messages<wire::Report>,
}

impl FollowerStream {
    async fn accept(
        services: &InternalServices,
        mut reports: Messages<wire::Report>,
    ) -> Result<Self, Status> {
        let first = reports.message().await?.unwrap_or_default();
        let replicas = services.partitions()?;
        let (follower, epoch) = check_opening(services, first.opening.as_ref())?;
        let waker = Arc::new(NotifyWaker::default());
        let sender = replicas.open_sender(follower, epoch, Arc::clone(&waker) as _).ok_or_else(|| {
            Status::failed_precondition(format!("a newer process has registered as broker {follower}"))
        })?;
        let sender = Arc::new(sender);
        handle_report(&sender, first)?;
        Ok(Self { sender, waker, reports })
    }

    async fn run(self, to_follower: &ToFollower) -> Result<(), Status> {
        let Self { sender, waker, reports } = self;
        let drained = Notify::new();
        tokio::select! {
            ended = receive(&sender, reports, &drained) => ended,
            ended = send_from_memory(&sender, &waker, &drained, to_follower) => ended,
            ended = send_from_disk(&sender, &waker, to_follower) => ended,
        }
    }
}

/// Checks that the stream is meant for this broker and cluster. Returns the follower's id and epoch.
fn check_opening(
    services: &InternalServices,
    opening: Option<&wire::Opening>,
) -> Result<(BrokerId, BrokerEpoch), Status> {
    let opening =
        opening.ok_or_else(|| Status::invalid_argument("the first report does not identify its sender"))?;
    let image = services.metadata.image();
    if image.cluster.is_none_or(|cluster| cluster.as_bytes().as_slice() != opening.cluster_id.as_ref()) {
        return Err(Status::failed_precondition("this broker belongs to another cluster"));
    }
    if BrokerId(opening.leader) != services.broker {
        return Err(Status::failed_precondition(format!("this is broker {}", services.broker)));
    }
    Ok((BrokerId(opening.follower), BrokerEpoch(opening.follower_epoch)))
}

fn handle_report(sender: &ReplicaSender, report: wire::Report) -> Result<(), Status> {
    sender
        .receive(peers::decode_report(report).map_err(|error| Status::invalid_argument(error.to_string()))?);
    Ok(())
}

/// Notifies `drained` whenever a report leaves nothing in flight.
async fn receive(
    sender: &ReplicaSender,
    mut reports: Messages<wire::Report>,
    drained: &Notify,
) -> Result<(), Status> {
    while let Some(report) = reports.message().await? {
        handle_report(sender, report)?;
        if sender.bytes_in_flight() == 0 {
            drained.notify_waiters();
        }
    }
    Ok(())
}

async fn send_from_memory(
    sender: &ReplicaSender,
    waker: &NotifyWaker,
    drained: &Notify,
    to_follower: &ToFollower,
) -> Result<(), Status> {
    loop {
        let pushes = sender.next(ROUND_BYTES);
        if pushes.is_empty() {
            if sender.has_ended() {
                return Err(Status::aborted("the follower has opened another replication stream"));
            }
            if sender.is_blocked() {
                // Poll the blocked log again, even without a wake.
                let _ = tokio::time::timeout(BLOCKED_RETRY, waker.notified()).await;
            } else {
                waker.notified().await;
            }
        }
        let has_sent = !pushes.is_empty();
        send(to_follower, pushes).await?;
        if has_sent && (1..=SMALL_ROUND_BYTES).contains(&sender.bytes_in_flight()) {
            let limit = tokio::time::sleep(REPORT_WAIT);
            let overdue = async {
                // Registering the timer wakes another thread, so that waits until there is more to send.
                if sender.sleep_if_idle() {
                    waker.notified().await;
                }
                limit.await;
            };
            tokio::select! {
                biased;
                () = drained.notified() => {}
                () = overdue => {}
            }
        }
    }
}

async fn send_from_disk(
    sender: &Arc<ReplicaSender>,
    waker: &NotifyWaker,
    to_follower: &ToFollower,
) -> Result<(), Status> {
    loop {
        waker.notified_cold().await;
        loop {
            let reader = Arc::clone(sender);
            let read = tokio::task::spawn_blocking(move || reader.next_cold(ROUND_BYTES)).await;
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
        let sent = to_follower.send(Ok(peers::encode_push(push))).await;
        sent.map_err(|_gone| Status::cancelled("the follower disconnected"))?;
    }
    Ok(())
}
