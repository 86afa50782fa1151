//! Connects the transactional ids of a shard to their partition, to the waiting requests and to other brokers.

use super::{
    Identity, TRANSACTION_TOPIC, TransactionError,
    calls::{Outgoing, ReplyTo},
    ids::{Effect, Ids, Response},
    record,
    state::Outcome,
};
use crate::{
    Planted,
    batch::Record,
    group::Waiter,
    partitioned::{self, Context, Machine},
};
use cairn_base::{
    budget::Budget,
    clock::{Monotonic, SharedClock},
    ids::{LeaderEpoch, PartitionIndex, ProducerId},
};
use cairn_record::BatchHeader;
use cairn_replication::{PeerResult, ProduceError, Produced};
use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::sync::{mpsc::UnboundedSender, oneshot};

pub(super) type Shard = partitioned::Shard<ShardState>;
pub(super) type ShardContext = Context<ShardState>;

/// A write is split into batches of about this size, well below the topic's limit.
const BATCH_BYTES: usize = 256 << 10;

/// What all shards share.
pub(super) struct Shared {
    pub(super) budget: Budget,
    /// The cluster's next producer id when this broker started.
    pub(super) startup_floor: ProducerId,
    pub(super) planted: Planted,
    pub(super) outgoing: UnboundedSender<Outgoing>,
    /// Durable decisions since the broker started, at the index of their [`Outcome`].
    pub(super) decided: [AtomicU64; 4],
}

/// Receives the response to a request. Dropping it reports that the shard was unloaded.
pub(super) enum Responder {
    Client(oneshot::Sender<Result<Identity, TransactionError>>),
    Peer(oneshot::Sender<PeerResult>),
}

/// The state that the shard's lock protects.
pub(super) struct ShardState {
    pub(super) ids: Ids,
    responders: BTreeMap<Waiter, Responder>,
    next_waiter: u64,
    /// Whether the state may differ from the log. It has no effects from then on.
    has_resigned: bool,
}

impl ShardState {
    /// Registers a pending request.
    pub(super) fn register(&mut self, responder: Responder) -> Waiter {
        self.next_waiter += 1;
        self.responders.insert(Waiter(self.next_waiter), responder);
        Waiter(self.next_waiter)
    }

    /// Performs the effects of all calls so far.
    pub(super) fn perform(&mut self, shard: &Arc<Shard>, context: &ShardContext) {
        if self.has_resigned {
            return;
        }
        for effect in self.ids.take_effects(context.host.clock.wall_ms()) {
            match effect {
                Effect::Write(version, records) => {
                    write(shard, context, version, &records, self.ids.write_ends_transaction())
                }
                Effect::Respond(waiter, response) => respond(self.responders.remove(&waiter), response),
                Effect::RespondAfterProof(waiter, response) => {
                    let responder = self.responders.remove(&waiter);
                    let done = Box::new(move || respond(responder, response));
                    context.host.replicas.after_proof(shard.partition, shard.leader_epoch, done);
                }
                Effect::Mark(id, call) => {
                    let reply_to = ReplyTo::Shard(Arc::downgrade(shard), id);
                    let _ = context.options.outgoing.send(Outgoing { call, reply_to });
                }
                Effect::Decided(id, outcome) => {
                    if let Some(count) = context.options.decided.get(outcome as usize) {
                        count.fetch_add(1, Ordering::Relaxed);
                    }
                    if outcome == Outcome::TimedOut {
                        let transactional_id = &*id;
                        tracing::warn!(
                            event = "transaction_timed_out",
                            transactional_id,
                            "aborted a transaction that exceeded its timeout"
                        );
                    }
                }
            }
        }
    }
}

/// Writes records in as many batches as needed. The last one reports the version.
fn write(shard: &Arc<Shard>, context: &ShardContext, version: u64, records: &[Record], is_decision: bool) {
    let mut bytes = 0;
    let mut batches = records
        .split_inclusive(|record| {
            bytes += record.key.len() + record.value.as_ref().map_or(0, |value| value.len());
            bytes >= BATCH_BYTES && std::mem::take(&mut bytes) > 0
        })
        .peekable();
    while let Some(batch) = batches.next() {
        let version = batches.peek().is_none().then_some(version);
        if is_decision {
            shard.write_decision(context, batch, version);
        } else {
            shard.write(context, batch, version);
        }
    }
}

fn respond(responder: Option<Responder>, response: Response) {
    // A send fails if the requester is no longer waiting.
    match (responder, response) {
        (Some(Responder::Client(sender)), Response::Client(result)) => drop(sender.send(result)),
        (Some(Responder::Peer(sender)), Response::Peer(result)) => drop(sender.send(result)),
        _ => {}
    }
}

impl Machine for ShardState {
    const TOPIC: &'static str = TRANSACTION_TOPIC;
    /// A skipped decision would tear its transaction.
    const SKIPS_DAMAGE: bool = false;
    type Options = Shared;
    type AfterWrite = Option<u64>;

    fn new(shared: &Shared, _: PartitionIndex, leader_epoch: LeaderEpoch) -> Self {
        let ids = Ids::new(leader_epoch.get(), shared.startup_floor, shared.planted, shared.budget.clone());
        Self { ids, responders: BTreeMap::new(), next_waiter: 0, has_resigned: false }
    }

    fn replay(
        &mut self,
        batch: &BatchHeader,
        stored: &cairn_record::Record,
        _: &SharedClock,
    ) -> Result<(), String> {
        let Some(key) = &stored.key else { return Ok(()) };
        let (id, state) = record::decode(key, stored.value.as_ref()).map_err(|error| error.to_string())?;
        self.ids.replay(&id, state, stored.timestamp_ms, batch.leader_epoch);
        Ok(())
    }

    fn finish_loading(&mut self, shard: &Arc<Shard>, context: &ShardContext) {
        // Without a confirmed time, each open transaction gets its whole timeout again.
        let now_ms = context.host.clock.ages().map_or(0, |ages| ages.now_ms);
        self.ids.finish_replay(context.host.clock.now(), now_ms);
        let image = Arc::clone(&context.host.images.borrow());
        let losses = image.partition(shard.partition).into_iter().flat_map(|record| &record.loss_events);
        let last_loss =
            losses.map(|loss| loss.leader_epoch).filter(|epoch| *epoch <= shard.leader_epoch).max();
        let ids = last_loss.map_or(0, |epoch| self.ids.retire_before(epoch.get()));
        if ids > 0 {
            tracing::warn!(partition = %shard.partition, ids,
                "the state of these transactional ids may have lost records: fencing their producers, which must be restarted");
            self.perform(shard, context);
        }
    }

    fn on_written(
        &mut self,
        shard: &Arc<Shard>,
        context: &ShardContext,
        version: Option<u64>,
        result: Result<Produced, ProduceError>,
    ) -> bool {
        if let Err(error) = result {
            tracing::debug!(partition = %shard.partition, "cannot write the state of a transaction, loading it again: {error}");
            self.resign();
            return true;
        }
        if let Some(version) = version {
            self.ids.on_durable(version, context.host.clock.now());
            self.perform(shard, context);
        }
        false
    }

    fn next_deadline(&self) -> Option<Monotonic> {
        self.ids.next_deadline()
    }

    fn tick(&mut self, shard: &Arc<Shard>, context: &ShardContext) {
        self.ids.tick(context.host.clock.now());
        self.perform(shard, context);
    }

    /// A sweep is cheap, and expired ids must not fill the memory budget for long after a restart.
    fn expire_every(_: &Shared) -> Duration {
        Duration::from_secs(30)
    }

    fn expire(&mut self, shard: &Arc<Shard>, context: &ShardContext) {
        if let Some(age_ms) = context.ages() {
            self.ids.expire(age_ms);
            self.perform(shard, context);
        }
    }

    fn resign(&mut self) {
        self.has_resigned = true;
        self.responders.clear();
    }
}
