//! The produce stream. One task reads requests as memory allows, and the thread that completes a batch sends its reply.
//! If the client half-closes, it still receives every reply. If it disconnects, appended batches stay in the log.

use super::{
    Services,
    call::{keepalive_interval, rejection_status, shutting_down, transactional_id, while_logged_in},
    convert::{self, InvalidField},
    error_code::ToErrorCode,
    leader_hint::{HintedError, with_leader_hint},
    server::{MessageMemory, UNRESERVED_BYTES_MAX},
};
use crate::peers::Messages;
use cairn_access::{Operation, QuotaKey};
use cairn_base::{clock::Monotonic, ids::TopicPartition};
use cairn_proto::{keepalive, v1};
use cairn_replication::{Acks, ProduceError, ProduceRequest, Produced};
use cairn_service as service;
use cairn_service::{AdmissionError, Broker, ProduceSession, ReplySlot};
use std::{
    pin::Pin,
    sync::{Arc, OnceLock},
    task::{Context, Poll, ready},
    time::Duration,
};
use tokio::{
    sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel},
    time::{Sleep, sleep},
};
use tokio_stream::Stream;
use tonic::{Status, metadata::MetadataMap};

/// A queued reply. It holds its request's slot until it is taken, which bounds the channel.
type Reply = (v1::ProduceResponse, ReplySlot);

/// The replies of one stream.
pub(super) struct ProduceReplies {
    replies: UnboundedReceiver<Reply>,
    end: Arc<OnceLock<Status>>,
    ended: bool,
    /// The interval and timer of [`keepalive`] replies, if the client requested them.
    keepalive: Option<(Duration, Pin<Box<Sleep>>)>,
}

impl ProduceReplies {
    fn poll_keepalive(&mut self, context: &mut Context<'_>) -> Poll<v1::ProduceResponse> {
        let Some((interval, timer)) = &mut self.keepalive else { return Poll::Pending };
        ready!(timer.as_mut().poll(context));
        timer.set(sleep(*interval));
        Poll::Ready(v1::ProduceResponse {
            request_id: keepalive::REQUEST_ID,
            ..v1::ProduceResponse::default()
        })
    }
}

impl Stream for ProduceReplies {
    type Item = Result<v1::ProduceResponse, Status>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        match self.replies.poll_recv(context) {
            Poll::Ready(Some((reply, _slot))) => return Poll::Ready(Some(Ok(reply))),
            Poll::Pending => return self.poll_keepalive(context).map(|reply| Some(Ok(reply))),
            Poll::Ready(None) => {}
        }
        // All replies are sent. If the broker ended the stream, report the reason once.
        if std::mem::replace(&mut self.ended, true) {
            return Poll::Ready(None);
        }
        Poll::Ready(self.end.get().cloned().map(Err))
    }
}

/// Spawns the task that reads requests, and returns the reply stream.
pub(super) fn open(
    services: &Services,
    context: service::Context,
    metadata: &MetadataMap,
    requests: Messages<v1::ProduceRequest>,
    memory: Option<MessageMemory>,
) -> Result<ProduceReplies, Status> {
    let session = match transactional_id(metadata)? {
        Some(id) => services.broker.partitions().produce_in_transactions(&context, &id),
        None => services.broker.partitions().produce(&context),
    };
    let session = session.map_err(|rejection| rejection_status(&rejection))?;
    let (to_client, replies) = unbounded_channel();
    let end = Arc::new(OnceLock::new());
    let reader =
        Reader { services: services.clone(), context: Arc::new(context), session, memory, to_client };
    let reason = Arc::clone(&end);
    services.streams.spawn(async move {
        if let Err(status) = reader.run(requests).await {
            // Set the status before the last sender drops, so that the reply stream finds it when it ends.
            let _ = reason.set(status);
        }
    });
    let keepalive = keepalive_interval(metadata).map(|interval| (interval, Box::pin(sleep(interval))));
    Ok(ProduceReplies { replies, end, ended: false, keepalive })
}

struct Reader {
    services: Services,
    context: Arc<service::Context>,
    session: ProduceSession,
    /// `None` for a stream from another broker.
    memory: Option<MessageMemory>,
    to_client: UnboundedSender<Reply>,
}

impl Reader {
    /// Reads requests until the stream ends. An error becomes the stream's status after its last reply.
    async fn run(&self, mut requests: Messages<v1::ProduceRequest>) -> Result<(), Status> {
        let streams = self.services.broker.metrics().streams.clone();
        streams.inc();
        let outcome = while_logged_in(&self.services.broker, &self.context, self.read(&mut requests)).await;
        streams.dec();
        outcome
    }

    async fn read(&self, requests: &mut Messages<v1::ProduceRequest>) -> Result<(), Status> {
        let draining = self.services.broker.admission().draining();
        // The first branch is usually ready, so only a waiting stream polls the others.
        while !draining.is_cancelled() {
            let slot = tokio::select! {
                biased;
                slot = self.session.reserve_slot() => slot,
                () = draining.cancelled() => break,
                () = self.to_client.closed() => return Ok(()),
            };
            let Some(slot) = slot else { break };
            let request = tokio::select! {
                biased;
                received = self.receive(requests) => received?,
                () = draining.cancelled() => break,
                () = self.to_client.closed() => return Ok(()),
            };
            let Some(request) = request else { return Ok(()) };
            let security = self.services.broker.security();
            let bytes = request.batch.len();
            let ((), delay) = security.run_metered(&self.context, self.handle(request, slot)).await;
            if let Some(memory) = &self.memory {
                memory.release();
            }
            let delay = delay.max(security.charge_bytes(&self.context, QuotaKey::ProducerByteRate, bytes));
            if let Some(end) = security.pause_for(delay) {
                Box::pin(draining.run_until_cancelled(security.pause(&self.context, Some(end)))).await;
            }
        }
        Err(shutting_down())
    }

    /// Reads the next request. The stream waits for its own limit before the request reserves shared memory, so that a partition
    /// that cannot commit blocks no other stream.
    async fn receive(
        &self,
        requests: &mut Messages<v1::ProduceRequest>,
    ) -> Result<Option<v1::ProduceRequest>, Status> {
        match requests.message_up_to(UNRESERVED_BYTES_MAX).await? {
            Ok(request) => Ok(request),
            Err(bytes) => {
                self.session.wait_for_room(bytes).await;
                requests.message().await
            }
        }
    }

    async fn handle(&self, request: v1::ProduceRequest, slot: ReplySlot) {
        let replier = Replier {
            broker: self.services.broker.clone(),
            context: Arc::clone(&self.context),
            to_client: self.to_client.clone(),
            request_id: request.request_id,
            received_at: self.services.broker.clock().now(),
            slot,
        };
        let request = match parse_request(request) {
            Ok(request) => request,
            Err(error) => return replier.reject(&error),
        };
        let partition = request.partition;
        let no_ack = request.acks == Acks::None;
        if let Err(error) = self.session.authorize(&self.context) {
            return replier.reject(&error);
        }
        if let Err(error) =
            self.services.broker.authorize_topic(&self.context, Operation::Write, partition.topic)
        {
            self.services.broker.partitions().record_rejection(&request.batch);
            return replier.reject(&error);
        }
        match self.session.permits(request.batch.len()).await {
            Ok(permits) => {
                let done = move |outcome| replier.respond(partition, outcome, no_ack);
                self.session.send_with(permits, request, done);
            }
            Err(AdmissionError::ShuttingDown) => {
                replier.respond(partition, Err(ProduceError::ShuttingDown), no_ack)
            }
            Err(rejection) => {
                let code = v1::ErrorCode::BatchTooLarge;
                replier.send_error(
                    code.as_str_name(),
                    (code.into(), rejection.to_string(), None),
                    Vec::new(),
                );
            }
        }
    }
}

/// Sends the one reply of a request.
struct Replier {
    broker: Broker,
    context: Arc<service::Context>,
    to_client: UnboundedSender<Reply>,
    request_id: u64,
    received_at: Monotonic,
    slot: ReplySlot,
}

impl Replier {
    fn respond(self, partition: TopicPartition, outcome: Result<Produced, ProduceError>, no_ack: bool) {
        match outcome {
            Ok(_) if no_ack => self.count(None),
            Ok(produced) => {
                self.count(None);
                let reply = v1::ProduceResponse {
                    request_id: self.request_id,
                    error: v1::ErrorCode::None.into(),
                    message: String::new(),
                    base_offset: produced.base_offset.get(),
                    append_time_ms: produced.append_time_ms.unwrap_or(-1),
                    log_start_offset: produced.log_start.get(),
                    leader_epoch: produced.leader_epoch.get(),
                    current_leader: None,
                    refused_records: Vec::new(),
                };
                self.send(reply);
            }
            Err(error) => {
                self.broker.partitions().record_invalid_batch(&self.context, partition.topic, &error);
                let hinted = with_leader_hint(&self.broker, &self.context, partition, &error);
                self.send_error(error.code().as_str_name(), hinted, error.records().to_vec());
            }
        }
    }

    fn reject(self, error: &impl ToErrorCode) {
        let (code, message) = error.code_and_message();
        self.send_error(error.code().as_str_name(), (code, message, None), Vec::new());
    }

    fn send_error(self, name: &'static str, hinted: HintedError, refused_records: Vec<i32>) {
        let (code, message, current_leader) = hinted;
        self.broker.metrics().count_error("produce", name);
        self.count(Some(name));
        let reply = v1::ProduceResponse {
            request_id: self.request_id,
            error: code,
            message,
            base_offset: -1,
            append_time_ms: -1,
            log_start_offset: -1,
            leader_epoch: -1,
            current_leader,
            refused_records,
        };
        self.send(reply);
    }

    fn count(&self, error: Option<&'static str>) {
        self.broker
            .reports()
            .requests()
            .grpc
            .produce
            .record(self.broker.clock().now().since(self.received_at), error);
    }

    fn send(self, reply: v1::ProduceResponse) {
        // The send fails if the client has disconnected. The appended batch stays in the log.
        let _ = self.to_client.send((reply, self.slot));
    }
}

fn parse_request(request: v1::ProduceRequest) -> Result<ProduceRequest, InvalidField> {
    let acks = match v1::Acks::try_from(request.acks) {
        Ok(v1::Acks::All) => Acks::All,
        Ok(v1::Acks::Leader) => Acks::Leader,
        Ok(v1::Acks::None) => Acks::None,
        Err(_) => return Err(convert::invalid("acks", request.acks, "0 (all), 1 (leader) or 2 (none)")),
    };
    Ok(ProduceRequest {
        partition: convert::topic_partition(&request.topic_id, request.partition)?,
        leader_epoch: convert::epoch("leader_epoch", request.leader_epoch)?,
        acks,
        batch: request.batch,
    })
}
