//! Carries the requests of producers and consumers to the listener, and their responses back.

use super::Process;
use crate::simulator::{
    env::Env,
    event::{Message, Request, Response},
    listener::Listener,
    network::ConnectionId,
    oracle::{BatchId, batch_id},
};
use cairn_base::ids::TopicPartition;
use cairn_replication::{Acks, OffsetQuery, Produced};
use std::{cell::RefCell, rc::Rc};

/// A response that is waiting to be sent.
pub(super) struct PendingResponse {
    connection: ConnectionId,
    number: u64,
    response: Response,
    /// For acks=all, the acknowledged batch, which must never be lost.
    ack: Option<(TopicPartition, BatchId, Produced)>,
}

pub(super) type Outbox = Rc<RefCell<Vec<PendingResponse>>>;

impl Process {
    pub(super) fn handle_request(
        &mut self,
        connection: ConnectionId,
        number: u64,
        request: Request,
        env: &mut Env,
    ) {
        let appended = match &request {
            Request::Produce(produce) | Request::ProduceAt(produce, _) => {
                self.schedule_commit(0, env);
                batch_id(&produce.batch)
                    .filter(|_| produce.acks == Acks::All)
                    .map(|batch| (produce.partition, batch))
            }
            Request::Import(_) => {
                self.schedule_commit(0, env);
                None
            }
            _ => None,
        };
        let outbox = Rc::clone(&self.outbox);
        let listener = self.listener.clone();
        self.runtime.spawn(async move {
            let response = serve(&listener, number, request).await;
            let ack = match (&response, appended) {
                (Response::Produced(Ok(produced)), Some((partition, batch))) => {
                    Some((partition, batch, *produced))
                }
                _ => None,
            };
            outbox.borrow_mut().push(PendingResponse { connection, number, response, ack });
        });
    }

    pub(super) fn send_responses(&mut self, env: &mut Env) {
        let responses = std::mem::take(&mut *self.outbox.borrow_mut());
        for PendingResponse { connection, number, response, ack } in responses {
            if matches!(response, Response::Produced(Ok(_))) {
                self.acknowledged_at = env.now();
            }
            if let Some((partition, batch, produced)) = ack {
                env.oracle.acknowledge(partition, batch, produced);
            }
            env.send(connection, self.endpoint(), Message::Response(number, response));
        }
    }
}

async fn serve(listener: &Listener, number: u64, request: Request) -> Response {
    match request {
        Request::Produce(produce) => Response::Produced(listener.produce(produce.into(), None).await),
        Request::ProduceAt(produce, expected) => {
            Response::Produced(listener.produce_at(produce.into(), expected).await)
        }
        Request::Fetch(read) => Response::Fetched(listener.fetch(read, number.is_multiple_of(2)).await),
        Request::Latest(partition) => {
            Response::Latest(listener.list_offset(partition, OffsetQuery::Latest, None).await)
        }
        Request::Lookup(partition, query, epoch) => {
            Response::Lookup(query, listener.list_offset(partition, query, Some(epoch)).await)
        }
        Request::DeleteRecords(partition, before) => {
            Response::Deleted(listener.delete_records(partition, before).await)
        }
        Request::Import(request) => Response::Imported(listener.import(*request).await),
    }
}
