//! [`TransactionalProducer`]: the state that outlives one transaction, and the requests that end a transaction.
//!
//! ```text
//! Idle ─► Open ─► Committing ─► Idle
//!          │          │ must abort
//!          └──────────┴─► Aborting ─► Idle          Committing and Aborting may also end in Fenced
//! ```
//!
//! Invariants: the identity changes only when the coordinator confirms the end of a transaction. After a commit was
//! requested, an abort is sent only if the coordinator has rejected the commit. A task sends each of these requests, so
//! that cancelling a caller's future loses no response.

use super::{
    Transaction, TransactionError,
    responses::{self, Ending},
};
use crate::{
    Producer, ProducerStatistics,
    aborts::AbortLog,
    client_core::Handle,
    clock,
    connection::transactions_client,
    consumer::group::ConsumedOffsets,
    coordinator::{Coordinator, RequestError},
    producer::Identity,
};
use cairn_proto::v1::{EndTransactionRequest, ProducerIdentity};
use std::{pin::pin, sync::Arc, time::Duration};
use tokio::task::JoinHandle;
use tracing::{Instrument as _, Span};

/// How long a commit or an abort keeps the client running after the application has dropped all its handles.
const CLIENT_HOLD: Duration = Duration::from_secs(2);

/// Where the producer is in its current transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Phase {
    /// Nothing was sent under the current identity.
    Idle,
    Open,
    Committing,
    Aborting,
    Fenced {
        reason: String,
        may_have_committed: bool,
    },
}

/// Writes records and consumer offsets in transactions, one transaction at a time.
///
/// The records of a transaction become visible to [`ReadCommitted`](crate::Isolation::ReadCommitted) consumers only if it
/// commits. Create the producer with [`ProducerBuilder::transactional`](crate::ProducerBuilder::transactional).
///
/// ```no_run
/// # async fn example() -> Result<(), cairn_client::Error> {
/// use cairn_client::{Client, Record};
///
/// let client = Client::connect("127.0.0.1:9095").await?;
/// let mut producer = client.producer().transactional("transfers-1").build().await?;
/// let mut transaction = producer.begin();
/// transaction.send(Record::to("debits").key("alice").value("10")).await?;
/// transaction.send(Record::to("credits").key("bob").value("10")).await?;
/// transaction.commit().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct TransactionalProducer {
    client: Arc<Handle>,
    coordinator: Arc<Coordinator>,
    pub(super) producer: Producer,
    identity: Identity,
    phase: Phase,
    /// The task that is committing or aborting.
    ending: Option<JoinHandle<Ending>>,
    /// The offsets that the current transaction has added.
    pub(super) offsets: Vec<ConsumedOffsets>,
    /// Whether the newest transaction is known to have committed.
    has_committed: bool,
    /// The newest transaction began while an earlier commit had no result, so all its calls failed.
    began_too_early: bool,
    pub(super) aborts: AbortLog,
    /// The span of the open transaction.
    pub(super) span: Span,
}

impl TransactionalProducer {
    pub(super) fn new(
        client: Arc<Handle>,
        coordinator: Coordinator,
        producer: Producer,
        identity: Identity,
    ) -> Self {
        Self {
            aborts: AbortLog::new(Arc::clone(&client.core.aborts)),
            span: Span::none(),
            client,
            coordinator: Arc::new(coordinator),
            producer,
            identity,
            phase: Phase::Idle,
            ending: None,
            offsets: Vec::new(),
            has_committed: false,
            began_too_early: false,
        }
    }

    /// Returns the transactional id.
    #[must_use]
    pub fn transactional_id(&self) -> &str {
        &self.coordinator.name
    }

    /// Returns the use of the buffer, and the totals of records and retries in all transactions.
    #[must_use]
    pub fn statistics(&self) -> ProducerStatistics {
        self.producer.statistics()
    }

    /// Begins a transaction. This sends no request: the coordinator opens the transaction with its first record or offset.
    pub fn begin(&mut self) -> Transaction<'_> {
        // A transaction is still open here only if it was leaked.
        self.start_abort();
        self.has_committed = false;
        self.began_too_early = self.phase == Phase::Committing;
        self.aborts.on_begin();
        self.span = tracing::debug_span!("transaction", transactional_id = self.transactional_id());
        Transaction::new(self)
    }

    /// Handles the drop of a transaction, and aborts it unless its commit was requested.
    pub(super) fn on_drop(&mut self) {
        self.start_abort();
        self.aborts.on_end();
        self.span = Span::none();
    }

    /// Determines the outcome of the newest transaction, after [`Transaction::commit`] returned
    /// [`OutcomeUnknown`](TransactionError::OutcomeUnknown) or was cancelled. Repeats the commit request if necessary.
    /// Cancel-safe.
    ///
    /// # Errors
    /// The same as for `commit`. A transaction that began while an earlier commit had no result has written nothing. The call
    /// then completes the earlier commit, and fails with [`Aborted`](TransactionError::Aborted) even if that one succeeds.
    pub async fn retry_commit(&mut self) -> Result<(), TransactionError> {
        match self.phase {
            Phase::Committing if self.began_too_early => {
                self.finish_commit().await?;
                let reason = "it began before the previous transaction had committed";
                Err(TransactionError::Aborted { reason: reason.to_owned() })
            }
            Phase::Committing => self.finish_commit().await,
            _ if self.has_committed => Ok(()),
            Phase::Fenced { ref reason, may_have_committed } => {
                Err(TransactionError::Fenced { reason: reason.clone(), may_have_committed })
            }
            _ => Err(TransactionError::Aborted { reason: "it ended without a commit".to_owned() }),
        }
    }

    /// Waits for the abort of a dropped transaction, and stops the producer. Call it before
    /// [`Client::close`](crate::Client::close), or that transaction may block consumers until its timeout.
    ///
    /// # Errors
    /// Fails if the abort is not confirmed, the producer is fenced, or the outcome of a commit is still unknown.
    pub async fn close(mut self) -> Result<(), TransactionError> {
        self.start_abort();
        self.prepare().await
    }

    /// Returns the identity of the current transaction.
    pub(super) fn identity(&self) -> ProducerIdentity {
        ProducerIdentity {
            producer_id: self.identity.producer_id,
            producer_epoch: self.identity.epoch.into(),
        }
    }

    /// Returns a handle for the coordinator of `group`.
    pub(super) fn group_coordinator(&self, group: &str) -> Coordinator {
        Coordinator::new(Arc::clone(&self.coordinator.core), group.to_owned())
    }

    /// Waits for a pending abort, after which the producer may send. Fails if it may not.
    pub(super) async fn prepare(&mut self) -> Result<(), TransactionError> {
        match &self.phase {
            Phase::Idle | Phase::Open => Ok(()),
            Phase::Aborting => self.finish().await,
            Phase::Committing => Err(TransactionError::OutcomeUnknown {
                reason: "the previous transaction's commit has no result yet".to_owned(),
            }),
            Phase::Fenced { reason, .. } => {
                Err(TransactionError::Fenced { reason: reason.clone(), may_have_committed: false })
            }
        }
    }

    /// Records that a record or an offset may have reached a broker.
    pub(super) fn mark_open(&mut self) {
        self.phase = Phase::Open;
    }

    /// Starts to abort the open transaction, if there is one.
    pub(super) fn start_abort(&mut self) {
        if self.phase == Phase::Open {
            self.producer.discard_transaction();
            self.offsets.clear();
            self.phase = Phase::Aborting;
            self.ending = Some(self.spawn_end(false));
        }
    }

    /// Aborts the open transaction because of `cause`. Returns `cause`, unless the abort shows that the producer is fenced.
    pub(super) async fn abort_after(&mut self, cause: TransactionError) -> TransactionError {
        self.start_abort();
        match self.prepare().await {
            Err(fenced @ TransactionError::Fenced { .. }) => fenced,
            _ => cause,
        }
    }

    /// Commits the current transaction. All its records must have been acknowledged.
    pub(super) async fn commit(&mut self) -> Result<(), TransactionError> {
        self.aborts.on_commit_requested();
        if self.phase == Phase::Idle {
            self.has_committed = true;
            self.aborts.on_committed();
            return Ok(());
        }
        self.phase = Phase::Committing;
        self.ending = Some(self.spawn_end(false));
        self.finish_commit().await
    }

    async fn finish_commit(&mut self) -> Result<(), TransactionError> {
        match self.finish().await {
            Err(cause) if self.phase == Phase::Open => Err(self.abort_after(cause).await),
            result => result,
        }
    }

    /// Waits for the commit or the abort and applies its result. Repeats the request if the last one got no result.
    async fn finish(&mut self) -> Result<(), TransactionError> {
        let is_commit = self.phase == Phase::Committing;
        let task = self.ending.take().unwrap_or_else(|| self.spawn_end(true));
        // The task fails only if its runtime shuts down.
        let ending = self.ending.insert(task).await;
        self.ending = None;
        match ending.unwrap_or_else(|_cancelled| interpret(is_commit, Err(RequestError::Closed), true)) {
            Ending::Ended(identity) => {
                self.producer.restart_sequences(identity);
                self.identity = identity;
                self.phase = Phase::Idle;
                self.has_committed = is_commit && !self.began_too_early;
                if is_commit {
                    self.aborts.on_committed();
                }
                // An abort has already removed its offsets.
                self.offsets.drain(..).for_each(ConsumedOffsets::on_commit);
                Ok(())
            }
            Ending::MustAbort(cause) => {
                self.phase = Phase::Open;
                Err(cause)
            }
            Ending::Fenced { reason, may_have_committed } => {
                self.phase = Phase::Fenced { reason: reason.clone(), may_have_committed };
                Err(TransactionError::Fenced { reason, may_have_committed })
            }
            Ending::Unresolved(error) => Err(error),
        }
    }

    /// Starts the request that the phase calls for. `is_repeat` means that an earlier request got no result.
    fn spawn_end(&self, is_repeat: bool) -> JoinHandle<Ending> {
        let request = EndTransactionRequest {
            transactional_id: self.coordinator.name.clone(),
            producer: Some(self.identity()),
            commit: self.phase == Phase::Committing,
        };
        let client = Arc::clone(&self.client);
        let coordinator = Arc::clone(&self.coordinator);
        let end = async move {
            let mut end = pin!(end_transaction(&coordinator, &request, is_repeat));
            if let Ok(ending) = tokio::time::timeout(CLIENT_HOLD, &mut end).await {
                return ending;
            }
            drop(client);
            end.await
        };
        self.client.core.spawn(end.instrument(self.span.clone()))
    }
}

async fn end_transaction(
    coordinator: &Coordinator,
    request: &EndTransactionRequest,
    is_repeat: bool,
) -> Ending {
    let mut attempts = 0;
    let response = coordinator.call(clock::after(coordinator.core.options.request_timeout), |channel| {
        attempts += 1;
        let request = request.clone();
        async move { transactions_client(channel).end_transaction(request).await }
    });
    let response = response.await;
    let ending = interpret(request.commit, response, is_repeat || attempts > 1);
    let action = if request.commit { "commit" } else { "abort" };
    tracing::debug!(attempts, result = ?ending, "the request to {action} a transaction has completed");
    ending
}

fn interpret(is_commit: bool, response: responses::Response, is_repeat: bool) -> Ending {
    if is_commit { responses::of_commit(response, is_repeat) } else { responses::of_abort(response) }
}
