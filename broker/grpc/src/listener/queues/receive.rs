//! The `Receive` stream: one task applies the client's requests to a session, and sends records and results.

use super::{
    Failure, Handler,
    acknowledge::{self, Results},
    deliver::Page,
};
use crate::listener::{
    call::{check_logged_in, context_of, rejection_status, shutting_down, while_logged_in},
    leader_hint::with_leader_hint,
};
use cairn_access::{Operation, QuotaKey};
use cairn_base::{
    clock::Monotonic,
    ids::{PartitionIndex, TopicId, TopicPartition},
};
use cairn_proto::v1;
use cairn_service::{
    Context,
    queues::{Fetched, Locks, QueueError, QueueSession},
};
use futures_util::{StreamExt as _, future::BoxFuture, stream::FuturesOrdered};
use std::{collections::BTreeMap, time::Duration};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Status, Streaming};

/// The stream reads no further request while this many acknowledgements await their results.
const PENDING_MAX: usize = 20_000;
/// How long one fetch waits. The stream then starts the next.
const FETCH_WAIT: Duration = Duration::from_secs(3600);
/// How long a stream may take to name its group.
const FIRST_REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) type Responses = ReceiverStream<Result<v1::ReceiveResponse, Status>>;
type ToClient = mpsc::Sender<Result<v1::ReceiveResponse, Status>>;

/// Spawns the stream's task and returns its responses.
pub(super) fn open(handler: &Handler, request: Request<Streaming<v1::ReceiveRequest>>) -> Responses {
    let context = context_of(request.extensions());
    let requests = request.into_inner();
    // A queued response holds decoded records, so there is room for only one.
    let (to_client, responses) = mpsc::channel(1);
    let owned = handler.clone();
    handler.services.streams.spawn(async move {
        let broker = owned.broker();
        let served = Box::pin(serve(&owned, &context, requests, &to_client));
        let served =
            broker.admission().draining().run_until_cancelled(while_logged_in(broker, &context, served));
        broker.metrics().streams.inc();
        let ended = served.await.unwrap_or_else(|| Err(shutting_down()));
        broker.metrics().streams.dec();
        if let Err(status) = ended {
            let _ = to_client.send(Err(status)).await;
        }
    });
    ReceiverStream::new(responses)
}

async fn serve(
    handler: &Handler,
    context: &Context,
    mut requests: Streaming<v1::ReceiveRequest>,
    to_client: &ToClient,
) -> Result<(), Status> {
    let first = tokio::time::timeout(FIRST_REQUEST_TIMEOUT, requests.message()).await;
    let first = first.or(Err(Status::deadline_exceeded("the first request must name the group")))??;
    let Some(first) = first else { return Ok(()) };
    let security = handler.broker().security();
    let mut stream = Stream {
        handler,
        context,
        to_client,
        session: handler
            .broker()
            .queues()
            .queue_session(context, &first.group, Locks::Session)
            .map_err(status)?,
        names: BTreeMap::new(),
        credit: 0,
        // Another stream of this client may have used up the quota.
        paused_until: security.pause_for(security.debt(context, QuotaKey::ConsumerByteRate)),
        pending: FuturesOrdered::new(),
        pending_count: 0,
    };
    stream.apply(first).await?;
    stream.run(requests).await
}

struct Stream<'a> {
    handler: &'a Handler,
    context: &'a Context,
    to_client: &'a ToClient,
    session: QueueSession,
    /// The names of the topics that were added.
    names: BTreeMap<TopicId, String>,
    credit: usize,
    /// A quota stops the deliveries until then.
    paused_until: Option<Monotonic>,
    /// The results of each request's acknowledgements.
    pending: FuturesOrdered<BoxFuture<'static, Results>>,
    pending_count: usize,
}

enum Event {
    Request(Option<v1::ReceiveRequest>),
    Results(Results),
    /// The outcome of a fetch, and the pause that its working time causes.
    Fetched((Result<Vec<Fetched>, QueueError>, Duration)),
}

impl Stream<'_> {
    async fn run(&mut self, mut requests: Streaming<v1::ReceiveRequest>) -> Result<(), Status> {
        let handler = self.handler;
        let context = self.context;
        let mut is_open = true;
        let security = handler.broker().security();
        while is_open || !self.pending.is_empty() {
            let limits = Page::new(handler, context, self.credit).limits();
            let paused_until = self.paused_until;
            let session = &mut self.session;
            let fetch = async {
                security.pause(context, paused_until).await;
                security.run_metered(context, Box::pin(session.fetch(context, limits, FETCH_WAIT))).await
            };
            let event = tokio::select! {
                () = self.to_client.closed() => return Ok(()),
                Some(results) = self.pending.next() => Event::Results(results),
                request = requests.message(), if is_open && self.pending_count < PENDING_MAX => Event::Request(request?),
                fetched = fetch, if is_open && self.credit > 0 => Event::Fetched(fetched),
            };
            match event {
                Event::Request(None) => is_open = false,
                Event::Request(Some(request)) => {
                    security.await_quota(context, QuotaKey::RequestPercentage).await;
                    security.run_metered(context, Box::pin(self.apply(request))).await.0?;
                }
                Event::Results(results) => {
                    self.pending_count -= results.len();
                    self.respond(v1::ReceiveResponse { results, ..Default::default() }).await;
                }
                Event::Fetched((fetched, delay)) => {
                    let delay = delay.max(self.deliver(fetched.map_err(status)?).await?);
                    self.paused_until = security.pause_for(delay);
                }
            }
        }
        Ok(())
    }

    async fn apply(&mut self, request: v1::ReceiveRequest) -> Result<(), Status> {
        let rejected = |failure: Failure| Status::invalid_argument(failure.message);
        let broker = self.handler.broker();
        let named = request.add.iter().chain(&request.remove).map(|topic| topic.partitions.len()).sum();
        broker.admission().check_subscription_count(named).map_err(|error| rejected(error.into()))?;
        acknowledge::check_count(&request.acknowledgements).map_err(rejected)?;
        let mut response = v1::ReceiveResponse::default();
        for v1::TopicPartitions { topic, partitions } in &request.add {
            for &partition in partitions {
                if let Err(failure) = self.add(topic, partition) {
                    let topic = topic.clone();
                    let (error, message) = failure.into_fields();
                    response.removed.push(v1::RemovedPartition {
                        topic,
                        partition,
                        error,
                        message,
                        current_leader: None,
                    });
                }
            }
        }
        for v1::TopicPartitions { topic, partitions } in &request.remove {
            for (&topic, _) in self.names.iter().filter(|(_, name)| *name == topic) {
                let remove = |index: &u32| {
                    self.session.remove(TopicPartition { topic, partition: PartitionIndex(*index) })
                };
                partitions.iter().for_each(remove);
            }
        }
        if request.clear_credit {
            // A cancelled fetch may have acquired records. A fetch of no records returns them to the queue.
            self.credit = 0;
            response.credit_cleared = true;
            let limits = Page::new(self.handler, self.context, 0).limits();
            Box::pin(self.session.fetch(self.context, limits, Duration::ZERO)).await.map_err(status)?;
        }
        self.credit = self.credit.saturating_add(usize::try_from(request.add_credit).unwrap_or(usize::MAX));
        if !request.acknowledgements.is_empty() {
            let results =
                acknowledge::apply(self.handler, self.context, &self.session, &request.acknowledgements);
            self.pending.push_back(results.map_err(|error| Status::unavailable(error.to_string()))?);
            self.pending_count += request.acknowledgements.len();
        }
        self.respond(response).await;
        Ok(())
    }

    fn add(&mut self, name: &str, partition: u32) -> Result<(), Failure> {
        let topic = self.handler.broker().view(self.context)?.topic(Operation::Read, name)?.id;
        self.session.add(self.context, TopicPartition { topic, partition: PartitionIndex(partition) })?;
        self.names.entry(topic).or_insert_with(|| name.to_owned());
        Ok(())
    }

    /// Sends the records that the credit allows, and removes the partitions that failed. Returns the byte quota's pause.
    async fn deliver(&mut self, fetched: Vec<Fetched>) -> Result<Duration, Status> {
        let handler = self.handler;
        let context = self.context;
        let mut page = Page::new(handler, context, self.credit);
        let mut removed = Vec::new();
        for Fetched { partition, outcome } in fetched {
            let topic = self.names.get(&partition.topic).map_or("", String::as_str);
            match outcome {
                Ok(delivered) => page.add(handler, context, &self.session, topic, partition, delivered).await,
                Err(error) => {
                    self.session.remove(partition);
                    let (error, message, current_leader) =
                        with_leader_hint(handler.broker(), context, partition, &error);
                    let topic = topic.to_owned();
                    let partition = partition.partition.get();
                    removed.push(v1::RemovedPartition { topic, partition, error, message, current_leader });
                }
            }
        }
        check_logged_in(handler.broker(), context)?;
        self.credit = self.credit.saturating_sub(page.records.len());
        self.respond(v1::ReceiveResponse { records: page.records, removed, ..Default::default() }).await;
        Ok(page.delay)
    }

    /// Sends a response unless it is empty. If the client has disconnected, the loop ends on its next iteration.
    async fn respond(&mut self, response: v1::ReceiveResponse) {
        if response != v1::ReceiveResponse::default() {
            let _ = self.to_client.send(Ok(response)).await;
        }
    }
}

/// The status for an error that ends the whole stream.
fn status(error: QueueError) -> Status {
    match error {
        QueueError::Rejected(rejection) => rejection_status(&rejection),
        error => Status::failed_precondition(error.to_string()),
    }
}
