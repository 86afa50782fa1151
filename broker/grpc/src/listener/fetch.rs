//! The fetch stream: one task applies the client's requests to a session and sends the session's responses.

use super::{
    Services,
    call::{check_logged_in, rejection_status, shutting_down, while_logged_in},
    convert,
    error_code::{CodeAndMessage, ToErrorCode},
    leader_hint::with_leader_hint,
};
use crate::peers::Messages;
use cairn_access::{Operation, QuotaKey};
use cairn_base::clock::Monotonic;
use cairn_proto::v1;
use cairn_replication::{FetchError, ReadRequest};
use cairn_service::{
    Context, FetchSession, Push, Subscription, leaders::encode_aborted, response_memory::SendProgress,
};
use std::{sync::Arc, time::Duration};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

/// Maximum responses queued between the session and the socket. It is small because each response can be large.
const RESPONSES_QUEUED_MAX: usize = 2;

/// The stream of responses to the client.
pub(super) type FetchResponses = ReceiverStream<Result<v1::FetchResponse, Status>>;
type ToClient = mpsc::Sender<Result<v1::FetchResponse, Status>>;

/// Spawns the session's task and returns its response stream.
pub(super) fn open(
    services: &Services,
    context: Context,
    requests: Messages<v1::FetchRequest>,
    progress: Option<Arc<SendProgress>>,
) -> Result<FetchResponses, Status> {
    let session =
        services.broker.partitions().fetch(&context).map_err(|rejection| rejection_status(&rejection))?;
    let (to_client, responses) = mpsc::channel(RESPONSES_QUEUED_MAX);
    let mut task = FetchTask {
        services: services.clone(),
        context: context.clone(),
        session,
        to_client,
        progress,
        open: true,
        paused_until: None,
    };
    let broker = services.broker.clone();
    services.streams.spawn(async move {
        let streams = broker.metrics().streams.clone();
        streams.inc();
        if let Err(status) = while_logged_in(&broker, &context, task.run(requests)).await {
            let _ = task.to_client.send(Err(status)).await;
        }
        streams.dec();
    });
    Ok(ReceiverStream::new(responses))
}

struct FetchTask {
    services: Services,
    context: Context,
    session: FetchSession,
    to_client: ToClient,
    /// `None` on the internal listener.
    progress: Option<Arc<SendProgress>>,
    /// The client has not half-closed the stream.
    open: bool,
    /// A quota stops the responses until then.
    paused_until: Option<Monotonic>,
}

enum Event {
    Request(Option<v1::FetchRequest>),
    /// A response, and the pause that its working time causes.
    Push((Push, Duration)),
    Disconnected,
}

impl FetchTask {
    async fn run(&mut self, mut requests: Messages<v1::FetchRequest>) -> Result<(), Status> {
        let draining = self.services.broker.admission().draining().clone();
        // Another stream of this client may have used up the quota.
        let security = self.services.broker.security();
        self.paused_until = security.pause_for(security.debt(&self.context, QuotaKey::ConsumerByteRate));
        // A half-closed client cannot grant more credit, so the stream ends when the credit runs out.
        while self.open || self.session.has_credit() {
            let security = self.services.broker.security();
            let next_push = async {
                security.pause(&self.context, self.paused_until).await;
                security.run_metered(&self.context, self.session.next()).await
            };
            let event = tokio::select! {
                biased;
                () = draining.cancelled() => return Err(shutting_down()),
                () = self.to_client.closed() => Event::Disconnected,
                request = requests.message(), if self.open => Event::Request(request?),
                push = next_push => Event::Push(push),
            };
            match event {
                Event::Disconnected => return Ok(()),
                Event::Request(None) => self.open = false,
                Event::Request(Some(request)) => self.apply(request).await,
                Event::Push((push, delay)) => {
                    check_logged_in(&self.services.broker, &self.context)?;
                    self.deliver(push, delay).await;
                }
            }
        }
        Ok(())
    }

    async fn apply(&mut self, request: v1::FetchRequest) {
        for id in request.unsubscribe {
            self.session.unsubscribe(id);
        }
        for subscribe in request.subscribe {
            let id = subscribe.subscription_id;
            if let Err(error) = self.subscribe(&subscribe) {
                self.end_subscription(id, error).await;
            }
        }
        self.session.add_credit(request.add_credit_bytes);
    }

    fn subscribe(&mut self, subscribe: &v1::Subscribe) -> Result<(), CodeAndMessage> {
        let broker = &self.services.broker;
        let mut subscription = parse_subscription(subscribe).map_err(|error| error.code_and_message())?;
        let authorized =
            broker.authorize_topic(&self.context, Operation::Read, subscription.request.partition.topic);
        authorized.map_err(|error| error.code_and_message())?;
        let requested = Some(subscription.bytes_requested)
            .filter(|bytes| *bytes > 0)
            .unwrap_or(broker.limits().fetch_response_bytes);
        subscription.bytes_requested = requested.min(broker.security().fetch_bytes_max(&self.context));
        self.session.subscribe(subscription).map_err(|rejection| rejection.code_and_message())
    }

    async fn end_subscription(&mut self, id: u32, failure: CodeAndMessage) {
        let (error, message) = failure;
        self.session.unsubscribe(id);
        self.respond(v1::FetchResponse { error, message, ..empty(id) }).await;
    }

    /// Sends a response unless the client has lost its permission since it subscribed.
    async fn deliver(&mut self, push: Push, delay: Duration) {
        let broker = &self.services.broker;
        let bytes = push.outcome.as_ref().map_or(0, |read| read.batches.len());
        if let Err(error) = broker.authorize_topic(&self.context, Operation::Read, push.partition.topic) {
            self.session.add_credit(bytes as u64);
            return self.end_subscription(push.subscription, error.code_and_message()).await;
        }
        let delay =
            delay.max(broker.security().charge_bytes(&self.context, QuotaKey::ConsumerByteRate, bytes));
        self.paused_until = broker.security().pause_for(delay);
        self.send(push).await;
    }

    async fn send(&self, push: Push) {
        let Push { subscription, partition, outcome, is_remote } = push;
        let metrics = self.services.broker.metrics();
        let error = outcome.as_ref().err().map(|error| error.code().as_str_name());
        self.services.broker.reports().requests().grpc.fetch.record_push(error);
        let response = match outcome {
            Ok(read) => {
                metrics.fetch_responses.inc();
                metrics.fetch_bytes.inc_by(u64::try_from(read.batches.len()).unwrap_or(u64::MAX));
                v1::FetchResponse {
                    high_watermark: read.high_watermark.get(),
                    last_stable_offset: read.last_stable_offset.get(),
                    log_start_offset: read.log_start.get(),
                    leader_epoch: read.leader_epoch.get(),
                    aborted: encode_aborted(&read.aborted),
                    arrival: read.arrival.map(Into::into),
                    batches: match (&self.progress, self.services.broker.tier()) {
                        (Some(progress), Some(tier)) if is_remote => {
                            progress.track_remote(read.batches, tier)
                        }
                        _ => read.batches,
                    },
                    ..empty(subscription)
                }
            }
            Err(error) => {
                metrics.count_error("fetch", error.code().as_str_name());
                let (damaged_from, damaged_to) = match &error {
                    FetchError::Damaged { from, to, .. } => (from.get(), to.get()),
                    _ => (0, 0),
                };
                // A client that resets its offset automatically seeks to one of these two.
                let (log_start_offset, high_watermark) = match &error {
                    FetchError::OutOfRange { start, end, .. } => (start.get(), end.get()),
                    _ => (-1, -1),
                };
                let (code, message, current_leader) =
                    with_leader_hint(&self.services.broker, &self.context, partition, &error);
                v1::FetchResponse {
                    error: code,
                    message,
                    high_watermark,
                    log_start_offset,
                    damaged_from,
                    damaged_to,
                    current_leader,
                    ..empty(subscription)
                }
            }
        };
        self.respond(response).await;
    }

    async fn respond(&self, response: v1::FetchResponse) {
        // If the client has disconnected, the loop ends on its next iteration.
        let _ = self.to_client.send(Ok(response)).await;
    }
}

/// A response with only the subscription id set.
fn empty(subscription_id: u32) -> v1::FetchResponse {
    v1::FetchResponse {
        subscription_id,
        high_watermark: -1,
        last_stable_offset: -1,
        log_start_offset: -1,
        leader_epoch: -1,
        ..v1::FetchResponse::default()
    }
}

fn parse_subscription(subscribe: &v1::Subscribe) -> Result<Subscription, convert::InvalidField> {
    Ok(Subscription {
        id: subscribe.subscription_id,
        bytes_requested: usize::try_from(subscribe.batch_bytes_max).unwrap_or(usize::MAX),
        request: ReadRequest {
            partition: convert::topic_partition(&subscribe.topic_id, subscribe.partition)?,
            offset: convert::offset("offset", subscribe.offset)?,
            leader_epoch: convert::epoch("leader_epoch", subscribe.leader_epoch)?,
            last_epoch: convert::epoch("last_epoch", subscribe.last_epoch)?,
            from_follower: subscribe.from_follower,
            isolation: convert::isolation(subscribe.isolation)?,
            bytes_max: 0,
        },
    })
}
