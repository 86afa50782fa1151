//! Passes the requests of this workload, and those of other brokers, to the real `Transactions` and `Groups`.

use super::{
    GROUP, History,
    peers::{PeerRequest, PeerResponse},
    rpc::{Request, Response},
};
use crate::simulator::{listener::Listener, queues::QueueListener};
use cairn_base::{
    clock::Monotonic,
    ids::{Offset, TopicPartition},
};
use cairn_coordinator::{
    CommittedOffsets, Coordinator, CoordinatorError, StableOffsets,
    groups::{MemberRef, PartitionKey},
    transaction::{self, TransactionError},
};
use cairn_replication::{Acks, Isolation, OffsetQuery, ProduceRequest, ReadRequest};
use cairn_service::{Context, GroupCallError, Groups, TransactionCallError, TransactionRef, Transactions};
use std::{cell::RefCell, collections::BTreeMap, rc::Rc, time::Duration};

/// A request stops waiting for its coordinator before its client sends the next one. A Kafka connection keeps that order too.
const DEADLINE: Duration = Duration::from_millis(500);
/// Most clients wait only this long for offsets to become stable, so that they often see unstable ones.
const STABLE_WAIT: Duration = Duration::from_millis(2);

/// The listener of one process.
pub(super) struct CoordinationListener {
    pub(super) listener: Listener,
    pub(super) transactions: Transactions,
    pub(super) groups: Groups,
    pub(super) queues: QueueListener,
    /// Only the checks use it.
    pub(super) coordinator: Coordinator,
    pub(super) history: Rc<RefCell<History>>,
    /// The transactional commits in flight, each with its partition, and the time when a fetch first reported that as stable.
    pub(super) committing: RefCell<BTreeMap<u64, (PartitionKey, Option<Monotonic>)>>,
}

impl CoordinationListener {
    pub(super) async fn serve(&self, number: u64, request: Request) -> Response {
        let Self { listener, groups, .. } = self;
        let is_init = matches!(request, Request::Transaction(_, transaction::Request::Init { .. }));
        let context = &listener.context_with(if is_init { 2 * DEADLINE } else { DEADLINE });
        match request {
            Request::Transaction(id, request) => {
                let result = self.transactions.transaction_request(context, &id, request).await;
                Response::Transaction(result.map_err(|error| match error {
                    TransactionCallError::Coordinator(error) => error,
                    _ => TransactionError::NotCoordinator,
                }))
            }
            Request::Produce(produce, writer) => {
                Response::Produced(listener.produce(produce.into(), Some(writer)).await)
            }
            Request::Fetch(partition, offset) => Response::Fetched(
                listener.fetch(read_committed(partition, offset), number.is_multiple_of(2)).await,
            ),
            Request::Latest(partition) => {
                Response::Latest(listener.list_offset(partition, OffsetQuery::Latest, None).await)
            }
            Request::DeleteRecords(partition) => {
                let _ = listener.delete_records(partition, None).await;
                Response::Committed(Ok(Vec::new()))
            }
            Request::Commit { group, member, producer, offsets } => {
                let holders =
                    if group == GROUP { self.history.borrow().holders(&offsets) } else { Vec::new() };
                let committed = match &producer {
                    Some((id, producer, registers)) => {
                        let transaction = TransactionRef { id, producer: *producer, registers: *registers };
                        self.commit_in_transaction(context, group, &member, transaction, offsets).await
                    }
                    None => groups.commit_offsets(context, group, &member, offsets).await,
                };
                Response::Committed(converted(committed).map(|()| holders))
            }
            Request::StableOffsets => {
                Response::StableOffsets(converted(self.stable_offsets(context, number).await))
            }
            Request::Join(request) => {
                Response::Joined(converted(groups.join_group(context, GROUP, request, None).await))
            }
            Request::Sync(request) => {
                Response::Synced(converted(groups.sync_group(context, GROUP, request, None).await))
            }
            Request::ClassicHeartbeat(member) => {
                Response::ClassicHeartbeat(converted(groups.heartbeat(context, GROUP, &member).await))
            }
            Request::NativeHeartbeat(heartbeat) => Response::NativeHeartbeat(converted(
                groups.native_heartbeat(context, GROUP, heartbeat, None).await,
            )),
            Request::ConsumerHeartbeat(heartbeat) => Response::ConsumerHeartbeat(converted(
                groups.consumer_heartbeat(context, GROUP, heartbeat).await,
            )),
            Request::Queue(request) => Response::Queue(self.queues.serve(context, request).await),
        }
    }

    pub(super) async fn serve_peer(&self, request: PeerRequest) -> PeerResponse {
        match request {
            PeerRequest::Transactions(calls) => {
                let results = self.transactions.serve_calls(calls.clone()).await;
                calls
                    .iter()
                    .zip(&results)
                    .for_each(|(call, result)| self.history.borrow_mut().on_result(call, result));
                PeerResponse::Transactions(results)
            }
            PeerRequest::Shares(calls) => PeerResponse::Shares(self.queues.serve_calls(calls).await),
            PeerRequest::DeadLetters(partition, batch) => {
                let request = ProduceRequest { partition, leader_epoch: None, acks: Acks::All, batch };
                let result = self.listener.produce(request, None).await;
                PeerResponse::DeadLetters(result.map(drop).map_err(|error| error.to_string()))
            }
        }
    }

    /// T8: no fetch reports the partition as stable while the coordinator works on the commit.
    async fn commit_in_transaction(
        &self,
        context: &Context,
        group: &str,
        member: &MemberRef,
        transaction: TransactionRef<'_>,
        offsets: CommittedOffsets,
    ) -> Result<(), GroupCallError> {
        let number = self.history.borrow_mut().next_number();
        // A commit that waits for the coordinator to load has not begun.
        let begins_now = group == GROUP && self.coordinator.stable_offsets(GROUP, Some(&[])).is_ok();
        let key = offsets.keys().next().filter(|_| begins_now).cloned();
        self.committing.borrow_mut().extend(key.map(|key| (number, (key, None))));
        let result = self
            .transactions
            .commit_offsets_in_transaction(context, group, member, transaction, offsets)
            .await;
        // The record and an abort marker after it can become durable together. A fetch may then run before this task gets its result.
        if let Some((key, Some(stable_at))) = self.committing.borrow_mut().remove(&number)
            && stable_at < self.listener.now()
            && result.is_ok()
        {
            self.history.borrow_mut().report(format!("T8: {key:?} was stable during a transactional commit"));
        }
        result
    }

    async fn stable_offsets(&self, context: &Context, number: u64) -> Result<StableOffsets, GroupCallError> {
        self.groups.wait_for_group(context, GROUP).await?;
        let context =
            self.listener.context_with(if number.is_multiple_of(8) { DEADLINE } else { STABLE_WAIT });
        let found = self.groups.stable_offsets(&context, GROUP, None).await?;
        for (key, stable_at) in self.committing.borrow_mut().values_mut() {
            if !found.unstable.contains(key) {
                stable_at.get_or_insert(self.listener.now());
            }
        }
        Ok(found)
    }
}

fn converted<T>(result: Result<T, GroupCallError>) -> Result<T, CoordinatorError> {
    result.map_err(|error| match error {
        GroupCallError::Coordinator(error) => error,
        other => CoordinatorError::NotAvailable(other.to_string()),
    })
}

fn read_committed(partition: TopicPartition, offset: Offset) -> ReadRequest {
    ReadRequest {
        partition,
        offset,
        leader_epoch: None,
        last_epoch: None,
        bytes_max: 1 << 10,
        from_follower: false,
        isolation: Isolation::ReadCommitted,
    }
}
