//! Minimal `Log` and `Cluster` services of the fake broker.

use super::{Fault, Memory};
use bytes::Bytes;
use cairn_proto::v1::{self, ErrorCode};
use parking_lot::Mutex;
use std::{collections::HashMap, pin::Pin, sync::Arc, time::Duration};
use tokio::sync::{mpsc, watch};
use tokio_stream::{Stream, StreamExt, wrappers::ReceiverStream};
use tonic::{Request, Response, Status, Streaming};

#[derive(Clone)]
pub(crate) struct Services {
    pub(crate) memory: Arc<Mutex<Memory>>,
    pub(crate) changes: watch::Sender<u64>,
    pub(crate) id: u32,
}

type Answers<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

pub(super) fn topic_id(name: &str) -> Bytes {
    let mut id = [0; 16];
    id.iter_mut().zip(name.bytes()).for_each(|(place, byte)| *place = byte);
    Bytes::copy_from_slice(&id)
}

impl Memory {
    fn partition(&mut self, id: &[u8], partition: u32) -> Option<&mut super::PartitionLog> {
        let topic = self.topics.iter_mut().find(|(name, _)| topic_id(name) == id)?;
        topic.1.get_mut(partition as usize)
    }

    /// Returns a leader hint if broker `id` is not the leader.
    fn elsewhere(&self, id: u32, topic: &[u8], partition: u32) -> Option<v1::CurrentLeader> {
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
        let mut memory = self.memory.lock();
        memory.requests += 1;
        if memory.silent.contains(&self.id) {
            return Ok(None);
        }
        let fault = memory.standing_fault.or_else(|| memory.faults.pop_front()).unwrap_or(Fault::None);
        let mut answer = v1::ProduceResponse {
            request_id: request.request_id,
            append_time_ms: -1,
            message: "as told".to_owned(),
            ..v1::ProduceResponse::default()
        };
        match fault {
            Fault::Cut => return Err(Status::unavailable("cut")),
            Fault::Swallow => return Ok(None),
            Fault::Refuse(code) => {
                answer.set_error(code);
                return Ok(Some(answer));
            }
            Fault::None | Fault::AppendAndSay(_) | Fault::AppendAndCut => {}
        }
        if let Some(leader) = memory.elsewhere(self.id, &request.topic_id, request.partition) {
            answer.set_error(ErrorCode::NotLeader);
            answer.current_leader = Some(leader);
            return Ok(Some(answer));
        }
        if memory.keys_required {
            answer.refused_records = super::log::without_a_key(&request.batch);
        }
        if !answer.refused_records.is_empty() {
            answer.set_error(ErrorCode::InvalidRecord);
            return Ok(Some(answer));
        }
        let result = match memory.partition(&request.topic_id, request.partition) {
            Some(log) => log.append(request.batch),
            None => Err(ErrorCode::UnknownTopicOrPartition),
        };
        match result {
            Ok(base_offset) => answer.base_offset = base_offset,
            Err(code) => answer.set_error(code),
        }
        match fault {
            Fault::AppendAndCut => Err(Status::unavailable("cut")),
            Fault::AppendAndSay(code) => {
                answer.set_error(code);
                Ok(Some(answer))
            }
            _ => Ok((request.acks != 2).then_some(answer)),
        }
    }

    /// Builds an image of the named topics, or of all topics if `names` is empty.
    fn image(&self, names: &[String]) -> v1::WatchResponse {
        let memory = self.memory.lock();
        let all: Vec<String> = memory.topics.keys().cloned().collect();
        let names = if names.is_empty() { &all } else { names };
        let mut image = v1::WatchResponse {
            cluster_id: "fake".to_owned(),
            brokers: memory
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
            match memory.topics.get(name) {
                None => image.missing.push(name.clone()),
                Some(partitions) => image.topics.push(v1::TopicRouting {
                    name: name.clone(),
                    topic_id: topic_id(name),
                    partitions: (0..u32::try_from(partitions.len()).unwrap())
                        .map(|partition| {
                            let (leader, leader_epoch) = memory.leader(name, partition);
                            let isr = memory.brokers.keys().copied().collect();
                            let is_led = !memory.leaderless.contains(&(name.clone(), partition));
                            let leader = if is_led { i32::try_from(leader).unwrap() } else { -1 };
                            v1::PartitionRouting { partition, leader, leader_epoch, isr }
                        })
                        .collect(),
                    max_message_bytes: memory.max_message_bytes,
                }),
            }
        }
        image
    }

    /// Builds one response for each subscription that has data and credit.
    fn pushes(&self, places: &mut HashMap<u32, v1::Subscribe>, credit: &mut i64) -> Vec<v1::FetchResponse> {
        let mut memory = self.memory.lock();
        let mut pushes = Vec::new();
        let ids: Vec<u32> = places.keys().copied().collect();
        for id in ids {
            let place = places.get_mut(&id).unwrap();
            if let Some(mut fault) = memory.fetch_fault.take() {
                fault.subscription_id = id;
                places.remove(&id);
                pushes.push(fault);
                continue;
            }
            let leader = memory.elsewhere(self.id, &place.topic_id, place.partition);
            if let Some(leader) = leader.filter(|_| !place.from_follower) {
                let mut push = v1::FetchResponse { subscription_id: id, ..v1::FetchResponse::default() };
                push.set_error(ErrorCode::NotLeader);
                push.current_leader = Some(leader);
                places.remove(&id);
                pushes.push(push);
                continue;
            }
            *memory.served.entry(self.id).or_default() += 1;
            let Some(log) = memory.partition(&place.topic_id, place.partition) else { continue };
            let mut push = v1::FetchResponse {
                subscription_id: id,
                high_watermark: log.end,
                log_start_offset: log.start,
                ..v1::FetchResponse::default()
            };
            if place.offset < log.start || place.offset > log.end {
                push.set_error(ErrorCode::OffsetOutOfRange);
                places.remove(&id);
                pushes.push(push);
                continue;
            }
            if *credit <= 0 || place.offset == log.end {
                continue;
            }
            let batches = log.read(place.offset, usize::try_from(*credit).unwrap());
            place.offset = cairn_proto::record::Batch::parse(batches.last().unwrap().clone())
                .unwrap()
                .header()
                .next_offset();
            push.batches = batches.concat().into();
            *credit -= i64::try_from(push.batches.len()).unwrap();
            memory.pushed_bytes += push.batches.len() as u64;
            pushes.push(push);
        }
        pushes
    }
}

#[tonic::async_trait]
impl v1::log_server::Log for Services {
    type ProduceStream = Answers<v1::ProduceResponse>;
    type FetchStream = Answers<v1::FetchResponse>;

    async fn produce(
        &self,
        request: Request<Streaming<v1::ProduceRequest>>,
    ) -> Result<Response<Self::ProduceStream>, Status> {
        let services = self.clone();
        let requests = request.into_inner();
        let answers =
            requests.map(move |request| services.produce_one(request?)).filter_map(Result::transpose);
        Ok(Response::new(Box::pin(answers)))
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
            let mut places = HashMap::new();
            let mut credit = 0_i64;
            loop {
                let wait = tokio::time::timeout(Duration::from_millis(2), requests.message()).await;
                match wait {
                    Ok(Ok(Some(told))) => {
                        told.unsubscribe.iter().for_each(|id| drop(places.remove(id)));
                        places.extend(told.subscribe.into_iter().map(|place| (place.subscription_id, place)));
                        credit += i64::try_from(told.add_credit_bytes).unwrap();
                        services.memory.lock().granted_bytes += told.add_credit_bytes;
                    }
                    Ok(_) => return,
                    Err(_) => {}
                }
                for push in services.pushes(&mut places, &mut credit) {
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
            let mut refusal =
                v1::OffsetAnswer { message: "too many".to_owned(), ..v1::OffsetAnswer::default() };
            refusal.set_error(ErrorCode::InvalidRequest);
            let answers = vec![refusal; queries.len()];
            return Ok(Response::new(v1::ListOffsetsResponse { answers }));
        }
        let mut memory = self.memory.lock();
        let mut answers = Vec::new();
        for query in queries {
            let mut answer = v1::OffsetAnswer { timestamp_ms: -1, ..v1::OffsetAnswer::default() };
            let mut leaderless = memory.leaderless.iter();
            if leaderless.any(|(name, number)| topic_id(name) == query.topic_id && *number == query.partition)
            {
                answer.set_error(ErrorCode::NotLeader);
                answers.push(answer);
                continue;
            }
            match memory.partition(&query.topic_id, query.partition) {
                Some(log) => {
                    answer.offset = match query.at {
                        Some(v1::offset_query::At::Earliest(_)) => log.start,
                        Some(v1::offset_query::At::TimestampMs(_)) => -1,
                        _ => log.end,
                    };
                }
                None => answer.set_error(ErrorCode::UnknownTopicOrPartition),
            }
            answers.push(answer);
        }
        Ok(Response::new(v1::ListOffsetsResponse { answers }))
    }

    async fn init_producer_id(
        &self,
        request: Request<v1::InitProducerIdRequest>,
    ) -> Result<Response<v1::InitProducerIdResponse>, Status> {
        let asked = request.into_inner();
        let mut answer = v1::InitProducerIdResponse::default();
        if let Some(error) = self.memory.lock().producer_id_errors.pop_front() {
            answer.set_error(error);
            return Ok(Response::new(answer));
        }
        if asked.producer_id >= 0 {
            (answer.producer_id, answer.producer_epoch) = (asked.producer_id, asked.producer_epoch + 1);
        } else {
            let mut memory = self.memory.lock();
            memory.producer_ids += 1;
            answer.producer_id = memory.producer_ids;
        }
        Ok(Response::new(answer))
    }
}

#[tonic::async_trait]
impl v1::cluster_server::Cluster for Services {
    type WatchStream = Answers<v1::WatchResponse>;

    async fn watch(&self, request: Request<v1::WatchRequest>) -> Result<Response<Self::WatchStream>, Status> {
        let names = request.into_inner().topics;
        if self.memory.lock().watch_topics_max.is_some_and(|max| names.len() > max) {
            return Err(Status::resource_exhausted("too many names (watch-topics-max)"));
        }
        let late = self.memory.lock().late.clone();
        if let Some(mut late) = late {
            self.memory.lock().late_watches += 1;
            late.opens.wait_for(|is_open| *is_open).await.ok();
            let (known, since) = names.into_iter().partition(|name| late.topics.contains(name));
            let known: Vec<String> = known;
            let image = v1::WatchResponse {
                metadata_index: late.metadata_index,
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
            ..self.memory.lock().status.clone()
        }))
    }
}
