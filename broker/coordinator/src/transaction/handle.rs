//! The transaction coordinator's API for the rest of the broker, and its background task.

use super::{
    Allocation, ID_BYTES_MAX, Identity, Outgoing, Request, TRANSACTION_TOPIC, TransactionDescription,
    TransactionError,
    calls::ReplyTo,
    resolver::{Resolver, SCAN_EVERY},
    shard::{Responder, Shard, ShardContext, ShardState, Shared},
};
use crate::{CoordinatorParts, partitioned::ShardWorker};
use cairn_base::{
    clock::Monotonic,
    ids::{PartitionIndex, ProducerId},
};
use cairn_replication::{CallKind, PeerCall};
use std::sync::{Arc, atomic::Ordering};
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;

/// A handle to the transaction coordinator. Cheap to clone.
#[derive(Clone)]
pub struct TransactionCoordinator {
    pub(super) context: Arc<ShardContext>,
}

impl std::fmt::Debug for TransactionCoordinator {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("TransactionCoordinator").finish_non_exhaustive()
    }
}

/// The transactions that this broker has decided since it started, and those that are open now.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TransactionCounts {
    /// Committed by their producers.
    pub committed: u64,
    /// Aborted by their producers.
    pub aborted: u64,
    /// Aborted after their timeout.
    pub timed_out: u64,
    /// Aborted by a new instance or an operator.
    pub fenced: u64,
    /// Open now.
    pub open: usize,
}

/// The transaction coordinator's background task.
pub struct TransactionWorker {
    shards: ShardWorker<ShardState>,
    scanner: Scanner,
}

/// Checks the open transactions of the partitions that this broker leads.
struct Scanner {
    context: Arc<ShardContext>,
    resolver: Resolver,
    scan_at: Monotonic,
}

impl TransactionCoordinator {
    /// Creates a coordinator with no shards. The caller must run the worker and send the outgoing calls. The current image
    /// must include this broker's registration, and with it every producer id from before the startup.
    pub fn new(parts: &CoordinatorParts) -> (Self, TransactionWorker, mpsc::UnboundedReceiver<Outgoing>) {
        let (outgoing, calls) = mpsc::unbounded_channel();
        let grants = outgoing.clone();
        // Once the receiver is dropped the broker is shutting down, and its partitions fail the waiting batches.
        let request_grant =
            move |call, ticket| drop(grants.send(Outgoing { call, reply_to: ReplyTo::Partition(ticket) }));
        parts.replicas.request_grants_with(Box::new(request_grant));
        let budget = parts.budgets.transactional_ids.clone();
        let startup_floor = parts.images.borrow().next_producer;
        let shared = Shared {
            budget,
            startup_floor,
            planted: parts.groups.planted,
            outgoing,
            decided: Default::default(),
        };
        let shards = ShardWorker::new(parts.host(), shared);
        let context = Arc::clone(&shards.context);
        let scanner = Scanner {
            context: Arc::clone(&context),
            resolver: Resolver::default(),
            scan_at: Monotonic::default(),
        };
        (Self { context }, TransactionWorker { shards, scanner }, calls)
    }

    /// Returns the partition of the transaction topic that stores the id, or `None` until that topic exists.
    ///
    /// # Errors
    /// The id is empty or too long.
    pub fn partition_of(&self, id: &str) -> Result<Option<PartitionIndex>, TransactionError> {
        let is_valid = (1..=ID_BYTES_MAX).contains(&id.len());
        if is_valid { Ok(self.context.partition_of(id)) } else { Err(TransactionError::InvalidId) }
    }

    /// Waits until the topic exists, and this broker has loaded the id's shard or does not lead it.
    pub async fn ready(&self, id: &str) {
        self.context.ready(id).await;
    }

    /// Handles a request; its effect is durable when this returns. After [`TransactionError::NeedsProducerId`], pass a newly
    /// allocated producer id as `allocated`.
    ///
    /// # Errors
    /// See [`TransactionError`].
    pub async fn request(
        &self,
        id: &str,
        request: Request,
        mut allocated: Option<Allocation>,
    ) -> Result<Identity, TransactionError> {
        let shard = self.shard(id)?;
        let (sender, receiver) = oneshot::channel();
        if let Some(Allocation { producer_id, .. }) = &mut allocated {
            *producer_id = producer_id.for_transactions(shard.partition.partition);
        }
        self.update(&shard, true, |state, now, now_ms| {
            let waiter = state.register(Responder::Client(sender));
            state.ids.request(waiter, id.into(), request, allocated.as_ref(), now, now_ms);
        })?;
        receiver.await.unwrap_or(Err(TransactionError::NotCoordinator))
    }

    /// Describes a transactional id. Returns `None` if it is unknown.
    ///
    /// # Errors
    /// See [`TransactionError`].
    pub async fn describe(&self, id: &str) -> Result<Option<TransactionDescription>, TransactionError> {
        let shard = self.shard(id)?;
        // Prove before reading, or a replaced coordinator could report a state that its successor has changed.
        if !self.context.prove(&shard).await {
            return Err(TransactionError::NotCoordinator);
        }
        self.update(&shard, false, |state, now, _| state.ids.describe(id, now))
    }

    /// Describes all ids that this broker coordinates, in order.
    ///
    /// # Errors
    /// A shard is still loading.
    pub fn list(&self) -> Result<Vec<TransactionDescription>, TransactionError> {
        let mut all = Vec::new();
        for shard in self.context.shards() {
            self.update(&shard, false, |state, now, _| all.extend(state.ids.describe_all(now)))?;
        }
        all.sort_by(|first, second| first.transactional_id.cmp(&second.transactional_id));
        Ok(all)
    }

    /// Returns the counts for metrics. Skips shards that are still loading.
    pub fn counts(&self) -> TransactionCounts {
        let decided = self.context.options.decided.each_ref().map(|count| count.load(Ordering::Relaxed));
        let [committed, aborted, timed_out, fenced] = decided;
        let open_in = |shard| self.update(shard, false, |state, _, _| state.ids.open_count()).ok();
        let open = self.context.shards().iter().filter_map(open_in).sum();
        TransactionCounts { committed, aborted, timed_out, fenced, open }
    }

    fn shard(&self, id: &str) -> Result<Arc<Shard>, TransactionError> {
        let partition = self.partition_of(id)?;
        partition
            .and_then(|partition| self.context.serving_shard(partition))
            .ok_or(TransactionError::NotCoordinator)
    }

    /// Runs `change` under the lock of a loaded shard, with the monotonic time and the wall-clock time. With `performs`,
    /// it then performs the effects.
    pub(super) fn update<T>(
        &self,
        shard: &Arc<Shard>,
        performs: bool,
        change: impl FnOnce(&mut ShardState, Monotonic, i64) -> T,
    ) -> Result<T, TransactionError> {
        let clock = &self.context.host.clock;
        let mut state = shard.state.lock();
        if !state.is_loaded {
            return Err(TransactionError::Loading);
        }
        let before = state.ids.next_deadline();
        let result = change(&mut state, clock.now(), clock.wall_ms());
        if performs {
            state.perform(shard, &self.context);
        }
        self.context.wake_if_earlier(before, state.ids.next_deadline());
        Ok(result)
    }
}

impl TransactionWorker {
    /// Coordinates until `resign` is cancelled, then fails all pending requests, and returns once `stop` is cancelled.
    pub async fn run(self, resign: CancellationToken, stop: CancellationToken) {
        tokio::join!(self.shards.run(&resign, &stop), resign.run_until_cancelled(self.scanner.run()));
    }

    /// Does all work that is due, for a caller without a runtime. Returns whether a request may have completed.
    pub fn step(&mut self) -> bool {
        self.scanner.scan();
        self.shards.step()
    }
}

impl Scanner {
    async fn run(mut self) {
        // A cluster that never had a transaction needs no timer.
        let mut images = self.context.host.images.clone();
        let _ = images.wait_for(|image| image.topic_by_name(TRANSACTION_TOPIC).is_some()).await;
        loop {
            self.scan();
            tokio::time::sleep(SCAN_EVERY).await;
        }
    }

    fn scan(&mut self) {
        let host = &self.context.host;
        let now = self.context.host.clock.now();
        if now < self.scan_at {
            return;
        }
        self.scan_at = Monotonic(now.0 + SCAN_EVERY / 2);
        let due = self.resolver.scan(&host.replicas.open_transactions(), now);
        for (partition, open) in due.to_resolve {
            let kind = CallKind::Resolve { epoch: open.epoch };
            let call = PeerCall { partition, producer_id: ProducerId(open.producer_id), kind };
            let _ = self.context.options.outgoing.send(Outgoing { call, reply_to: ReplyTo::Resolver(open) });
        }
        for (producer_id, partitions) in due.to_report {
            let (image, Some(first)) = (host.images.borrow(), partitions.first()) else { continue };
            tracing::warn!(
                event = "transaction_long_running",
                producer_id,
                topic = image.topic(first.topic).map(|topic| topic.name.as_str()),
                partition = first.partition.get(),
                partitions = partitions.len(),
                "a transaction has held back read_committed consumers for a minute: see `cairn transaction list`"
            );
        }
    }
}
