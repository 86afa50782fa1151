//! Minimal `Log` and `Cluster` services of the fake broker.

use super::{BrokerState, Fault};
use bytes::Bytes;
use cairn_proto::v1::{self, ErrorCode};
use parking_lot::Mutex;
use std::{collections::HashMap, pin::Pin, sync::Arc, time::Duration};
use tokio::sync::{mpsc, watch};
use tokio_stream::{Stream, StreamExt, wrappers::ReceiverStream};
use tonic::{Request, Response, Status, Streaming};

#[derive(Clone)]
pub(crate) struct Services {
    pub(crate) state: Arc<Mutex<BrokerState>>,
    pub(crate) changes: watch::Sender<u64>,
    pub(crate) id: u32,
}

type ResponseStream<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

pub(super) fn topic_id(name: &str) -> Bytes {
    let mut id = [0; 16];
    id.iter_mut().zip(name.bytes()).for_each(|(slot, byte)| *slot = byte);
    Bytes::copy_from_slice(&id)
}

impl BrokerState {
    fn partition(&mut self, id: &[u8], partition: u32) -> Option<&mut super::PartitionLog> {
        let topic = self.topics.iter_mut().find(|(name, _)| topic_id(name) == id)?;
        topic.1.get_mut(partition as usize)
    }

    /// Returns a leader hint if broker `id` is not the leader.
    fn leader_hint(&self, id: u32, topic: &[u8], partition: u32) -> Option<v1::CurrentLeader> {
        let (name, _) = self.topics.iter().find(|(name, _)| topic_id(name) == topic)?;
        let (leader, leader_epoch) = self.leader(name, partition);
        (leader != id).then(|| v1::CurrentLeader {
            leader: i32::try_from(leader).unwrap(),
            leader_epoch,
            grpc_address: self.brokers[&leader].clone(),
        })
    }
}

impl Services {
    /// Handles one request. `None` sends no response, and `Err` drops the connection.
    fn produce_one(&self, request: v1::ProduceRequest) -> Result<Option<v1::ProduceResponse>, Status> {
        let mut state = self.state.lock();
        state.requests += 1;
        if state.silent.contains(&self.id) {
            return Ok(None);
        }
        let fault = state.persistent_fault.or_else(|| state.faults.pop_front()).unwrap_or(Fault::None);
        let mut response = v1::ProduceResponse {
            request_id: request.request_id,
            append_time_ms: -1,
            message: "as told".to_owned(),
            ..v1::ProduceResponse::default()
        };
        match fault {
            Fault::Disconnect => return Err(Status::unavailable("cut")),
            Fault::Ignore => return Ok(None),
            Fault::Reject(code) => {
                response.set_error(code);
                return Ok(Some(response));
            }
            Fault::None | Fault::AppendAndFail(_) | Fault::AppendAndDisconnect => {}
        }
        if let Some(leader) = state.leader_hint(self.id, &request.topic_id, request.partition) {
            response.set_error(ErrorCode::NotLeader);
            response.current_leader = Some(leader);
            return Ok(Some(response));
        }
        if state.keys_required {
            response.refused_records = super::log::keyless_indexes(&request.batch);
        }
        if !response.refused_records.is_empty() {
            response.set_error(ErrorCode::InvalidRecord);
            return Ok(Some(response));
        }
        let result = match state.partition(&request.topic_id, request.partition) {
            Some(log) => log.append(request.batch),
            None => Err(ErrorCode::UnknownTopicOrPartition),
        };
        match result {
            Ok(base_offset) => response.base_offset = base_offset,
            Err(code) => response.set_error(code),
        }
        match fault {
            Fault::AppendAndDisconnect => Err(Status::unavailable("cut")),
            Fault::AppendAndFail(code) => {
                response.set_error(code);
                Ok(Some(response))
            }
            _ => Ok((request.acks != 2).then_some(response)),
        }
    }

    /// Builds an image of the named topics, or of all topics if `names` is empty.
    fn image(&self, names: &[String]) -> v1::WatchResponse {
        let state = self.state.lock();
        let all: Vec<String> = state.topics.keys().cloned().collect();
        let names = if names.is_empty() { &all } else { names };
        let mut image = v1::WatchResponse {
            cluster_id: "fake".to_owned(),
            brokers: state
                .brokers
                .iter()
                .map(|(id, address)| v1::BrokerEndpoint {
                    broker_id: *id,
                    grpc_address: address.clone(),
                    rack: format!("rack-{id}"),
                    ..v1::BrokerEndpoint::default()
                })
                .collect(),
            metadata_index: *self.changes.borrow(),
            ..v1::WatchResponse::default()
        };
        for name in names {
            match state.topics.get(name) {
                None => image.missing.push(name.clone()),
                Some(partitions) => image.topics.push(v1::TopicRouting {
                    name: name.clone(),
                    topic_id: topic_id(name),
                    partitions: (0..u32::try_from(partitions.len()).unwrap())
                        .map(|partition| {
                            let (leader, leader_epoch) = state.leader(name, partition);
                            let isr = state.brokers.keys().copied().collect();
                            let is_led = !state.leaderless.contains(&(name.clone(), partition));
                            let leader = if is_led { i32::try_from(leader).unwrap() } else { -1 };
                            v1::PartitionRouting { partition, leader, leader_epoch, isr }
                        })
                        .collect(),
                    max_message_bytes: state.max_message_bytes,
                }),
            }
        }
        image
    }

    /// Builds one response for each subscription that has data and credit.
    fn pushes(
        &self,
        subscriptions: &mut HashMap<u32, v1::Subscribe>,
        credit: &mut i64,
    ) -> Vec<v1::FetchResponse> {
        let mut state = self.state.lock();
        let mut pushes = Vec::new();
        let ids: Vec<u32> = subscriptions.keys().copied().collect();
        for id in ids {
            let subscription = subscriptions.get_mut(&id).unwrap();
            if let Some(mut fault) = state.fetch_fault.take() {
                fault.subscription_id = id;
                subscriptions.remove(&id);
                pushes.push(fault);
                continue;
            }
            let leader = state.leader_hint(self.id, &subscription.topic_id, subscription.partition);
            if let Some(leader) = leader.filter(|_| !subscription.from_follower) {
                let mut push = v1::FetchResponse { subscription_id: id, ..v1::FetchResponse::default() };
                push.set_error(ErrorCode::NotLeader);
                push.current_leader = Some(leader);
                subscriptions.remove(&id);
                pushes.push(push);
                continue;
            }
            *state.served.entry(self.id).or_default() += 1;
            let Some(log) = state.partition(&subscription.topic_id, subscription.partition) else { continue };
            let mut push = v1::FetchResponse {
                subscription_id: id,
                high_watermark: log.end,
                log_start_offset: log.start,
                ..v1::FetchResponse::default()
            };
            if subscription.offset < log.start || subscription.offset > log.end {
                push.set_error(ErrorCode::OffsetOutOfRange);
                subscriptions.remove(&id);
                pushes.push(push);
                continue;
            }
            if *credit <= 0 || subscription.offset == log.end {
                continue;
            }
            let batches = log.read(subscription.offset, usize::try_from(*credit).unwrap());
            subscription.offset = cairn_proto::record::Batch::parse(batches.last().unwrap().clone())
                .unwrap()
                .header()
                .next_offset();
            push.batches = batches.concat().into();
            *credit -= i64::try_from(push.batches.len()).unwrap();
            state.pushed_bytes += push.batches.len() as u64;
            pushes.push(push);
        }
        pushes
    }
}

#[tonic::async_trait]
impl v1::log_server::Log for Services {
    type ProduceStream = ResponseStream<v1::ProduceResponse>;
    type FetchStream = ResponseStream<v1::FetchResponse>;

    async fn produce(
        &self,
        request: Request<Streaming<v1::ProduceRequest>>,
    ) -> Result<Response<Self::ProduceStream>, Status> {
        let services = self.clone();
        let requests = request.into_inner();
        let responses =
            requests.map(move |request| services.produce_one(request?)).filter_map(Result::transpose);
        Ok(Response::new(Box::pin(responses)))
    }

    async fn fetch(
        &self,
        request: Request<Streaming<v1::FetchRequest>>,
    ) -> Result<Response<Self::FetchStream>, Status> {
        let services = self.clone();
        let mut requests = request.into_inner();
        let (sender, receiver) = mpsc::channel(4);
        #[expect(clippy::disallowed_methods, reason = "it ends with the runtime of this incarnation")]
        tokio::task::spawn(async move {
            let mut subscriptions = HashMap::new();
            let mut credit = 0_i64;
            loop {
                let wait = tokio::time::timeout(Duration::from_millis(2), requests.message()).await;
                match wait {
                    Ok(Ok(Some(message))) => {
                        message.unsubscribe.iter().for_each(|id| drop(subscriptions.remove(id)));
                        subscriptions.extend(
                            message
                                .subscribe
                                .into_iter()
                                .map(|subscription| (subscription.subscription_id, subscription)),
                        );
                        credit += i64::try_from(message.add_credit_bytes).unwrap();
                        services.state.lock().granted_bytes += message.add_credit_bytes;
                    }
                    Ok(_) => return,
                    Err(_) => {}
                }
                for push in services.pushes(&mut subscriptions, &mut credit) {
                    if sender.send(Ok(push)).await.is_err() {
                        return;
                    }
                }
            }
        });
        Ok(Response::new(Box::pin(ReceiverStream::new(receiver))))
    }

    async fn list_offsets(
        &self,
        request: Request<v1::ListOffsetsRequest>,
    ) -> Result<Response<v1::ListOffsetsResponse>, Status> {
        let queries = request.into_inner().queries;
        if queries.len() > super::OFFSETS_PER_REQUEST_MAX {
            let mut rejection =
                v1::OffsetAnswer { message: "too many".to_owned(), ..v1::OffsetAnswer::default() };
            rejection.set_error(ErrorCode::InvalidRequest);
            let responses = vec![rejection; queries.len()];
            return Ok(Response::new(v1::ListOffsetsResponse { answers: responses }));
        }
        let mut state = self.state.lock();
        let mut responses = Vec::new();
        for query in queries {
            let mut response = v1::OffsetAnswer { timestamp_ms: -1, ..v1::OffsetAnswer::default() };
            let mut leaderless = state.leaderless.iter();
            if leaderless.any(|(name, number)| topic_id(name) == query.topic_id && *number == query.partition)
            {
                response.set_error(ErrorCode::NotLeader);
                responses.push(response);
                continue;
            }
            match state.partition(&query.topic_id, query.partition) {
                Some(log) => {
                    response.offset = match query.at {
                        Some(v1::offset_query::At::Earliest(_)) => log.start,
                        Some(v1::offset_query::At::TimestampMs(_)) => -1,
                        _ => log.end,
                    };
                }
                None => response.set_error(ErrorCode::UnknownTopicOrPartition),
            }
            responses.push(response);
        }
        Ok(Response::new(v1::ListOffsetsResponse { answers: responses }))
    }

    async fn init_producer_id(
        &self,
        request: Request<v1::InitProducerIdRequest>,
    ) -> Result<Response<v1::InitProducerIdResponse>, Status> {
        let request = request.into_inner();
        let mut response = v1::InitProducerIdResponse::default();
        if let Some(error) = self.state.lock().producer_id_errors.pop_front() {
            response.set_error(error);
            return Ok(Response::new(response));
        }
        if request.producer_id >= 0 {
            response.producer_id = request.producer_id;
            response.producer_epoch = request.producer_epoch + 1;
        } else {
            let mut state = self.state.lock();
            state.producer_ids += 1;
            response.producer_id = state.producer_ids;
        }
        Ok(Response::new(response))
    }
}

#[tonic::async_trait]
impl v1::cluster_server::Cluster for Services {
    type WatchStream = ResponseStream<v1::WatchResponse>;

    async fn watch(&self, request: Request<v1::WatchRequest>) -> Result<Response<Self::WatchStream>, Status> {
        let names = request.into_inner().topics;
        if self.state.lock().watch_topics_max.is_some_and(|max| names.len() > max) {
            return Err(Status::out_of_range("too many names"));
        }
        let delay = self.state.lock().watch_delay.clone();
        if let Some(mut delay) = delay {
            self.state.lock().delayed_watches += 1;
            delay.opens.wait_for(|is_open| *is_open).await.ok();
            let (known, since) = names.into_iter().partition(|name| delay.topics.contains(name));
            let known: Vec<String> = known;
            let image = v1::WatchResponse {
                metadata_index: delay.metadata_index,
                missing: since,
                ..self.image(&known)
            };
            return Ok(Response::new(Box::pin(tokio_stream::once(Ok(image)).chain(tokio_stream::pending()))));
        }
        let services = self.clone();
        let changes = tokio_stream::wrappers::WatchStream::new(self.changes.subscribe());
        Ok(Response::new(Box::pin(changes.map(move |_| Ok(services.image(&names))))))
    }

    async fn status(&self, _: Request<v1::StatusRequest>) -> Result<Response<v1::StatusResponse>, Status> {
        Ok(Response::new(v1::StatusResponse {
            cluster_id: "fake".to_owned(),
            ..self.state.lock().status.clone()
        }))
    }
}
