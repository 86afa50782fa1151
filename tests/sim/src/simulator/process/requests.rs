//! Serves the requests of producers and consumers.

use super::Process;
use crate::simulator::{
    env::Env,
    event::{Message, Request, Response},
    network::ConnectionId,
    oracle::{BatchId, batch_id},
};
use cairn_base::ids::TopicPartition;
use cairn_replication::{Acks, OffsetQuery, Produced, Residency};
use parking_lot::Mutex;
use std::sync::Arc;

/// A response that is waiting to be sent.
pub(super) struct PendingResponse {
    connection: ConnectionId,
    number: u64,
    response: Response,
    /// For acks=all, the acknowledged batch, which must never be lost.
    ack: Option<(TopicPartition, BatchId, Produced)>,
}

pub(super) type Outbox = Arc<Mutex<Vec<PendingResponse>>>;

impl Process {
    pub(super) fn handle_request(
        &mut self,
        connection: ConnectionId,
        number: u64,
        request: Request,
        env: &mut Env,
    ) {
        let respond = {
            let outbox = Arc::clone(&self.outbox);
            move |response, ack| outbox.lock().push(PendingResponse { connection, number, response, ack })
        };
        match (request, self.tier.as_ref().map(|tier| (tier, tier.service.clone()))) {
            (Request::Produce(request), _) => {
                let partition = request.partition;
                let acks = request.acks;
                let batch = batch_id(&request.batch);
                let done = move |result: Result<Produced, _>| {
                    let acknowledged = result.as_ref().ok().filter(|_| acks == Acks::All);
                    let ack = acknowledged.zip(batch).map(|(produced, batch)| (partition, batch, *produced));
                    respond(Response::Produced(result), ack);
                };
                self.replicas.produce(request.into(), Box::new(done));
                self.schedule_commit(0, env);
            }
            (Request::ProduceAt(request, expected), _) => {
                let partition = request.partition;
                let batch = batch_id(&request.batch);
                let done = move |result: Result<Produced, _>| {
                    let ack = result
                        .as_ref()
                        .ok()
                        .zip(batch)
                        .map(|(produced, batch)| (partition, batch, *produced));
                    respond(Response::Produced(result), ack);
                };
                self.replicas.produce_at(request.into(), Some(expected), None, None, Box::new(done));
                self.schedule_commit(0, env);
            }
            (Request::Fetch(request), None) => {
                respond(Response::Fetched(self.replicas.read(&request, Residency::MayBlock)), None)
            }
            (Request::Fetch(request), Some((tier, service))) => {
                tier.spawn(async move { respond(Response::Fetched(service.fetch(&request).await), None) })
            }
            (Request::Latest(partition), _) => respond(
                Response::Latest(self.replicas.list_offset(partition, OffsetQuery::Latest, None)),
                None,
            ),
            (Request::Lookup(partition, query, epoch), None) => respond(
                Response::Lookup(query, self.replicas.list_offset(partition, query, Some(epoch))),
                None,
            ),
            (Request::Lookup(partition, query, epoch), Some((tier, service))) => tier.spawn(async move {
                respond(Response::Lookup(query, service.list_offset(partition, query, epoch).await), None);
            }),
            (Request::DeleteRecords(partition, before), None) => {
                let done = move |result| respond(Response::Deleted(result), None);
                self.replicas.delete_records(partition, before, Box::new(done));
            }
            (Request::DeleteRecords(partition, before), Some((tier, service))) => tier.spawn(async move {
                respond(Response::Deleted(service.delete_records(partition, before).await), None);
            }),
        }
    }

    pub(super) fn send_responses(&self, env: &mut Env) {
        let responses = std::mem::take(&mut *self.outbox.lock());
        for PendingResponse { connection, number, response, ack } in responses {
            if let Some((partition, batch, produced)) = ack {
                env.oracle.acknowledge(partition, batch, produced);
            }
            env.send(connection, self.endpoint(), Message::Response(number, response));
        }
    }
}
