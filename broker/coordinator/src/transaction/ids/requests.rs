//! Handles the requests of producers and operators, and the calls of partition leaders.

use super::{ENTRY_BYTES, Entry, Held, Ids, MarkerWait, Response};
use crate::{
    CoordinatorBug,
    group::Waiter,
    transaction::{
        Allocation, Identity, Request, TransactionError,
        state::{Outcome, Rejection, State},
    },
};
use cairn_base::{
    clock::Monotonic,
    ids::{ProducerId, TopicPartition},
};
use cairn_replication::{CallKind, PeerCall, PeerResult};
use std::{collections::BTreeSet, sync::Arc, time::Duration};

/// How long a response waits for markers before it becomes [`TransactionError::Concurrent`].
const MARKER_WAIT: Duration = Duration::from_secs(1);
const UNKNOWN_ID: Rejection = (TransactionError::UnknownProducer, true);

impl Ids {
    /// Handles a request. `allocation` has an unused producer id of this shard. The response is an effect.
    pub(in crate::transaction) fn request(
        &mut self,
        waiter: Waiter,
        id: Arc<str>,
        request: Request,
        allocation: Option<&Allocation>,
        now: Monotonic,
        now_ms: i64,
    ) {
        let fresh = allocation.map(|allocation| allocation.producer_id);
        let (result, awaited) = match request {
            Request::Init { timeout, current } => {
                (self.init(&id, current, timeout, allocation, now_ms), Some(None))
            }
            // A leader may still hold the previous transaction's grant, which has the same epoch. Only the marker ends it.
            Request::Register { producer, partitions, connection } => {
                let registered = self.register(&id, producer, connection, &partitions, now, now_ms);
                (registered.map(|()| producer), Some(Some(partitions)))
            }
            Request::End { producer, commits, connection } => {
                (self.end(&id, producer, connection, commits, fresh), None)
            }
            Request::Abort => (self.abort(&id), None),
        };
        let markers = awaited.filter(|_| result.is_ok()).map(|partitions| MarkerWait {
            id: Arc::clone(&id),
            number_max: self.entries.get(&id).map_or(0, |entry| entry.state.decided()),
            partitions,
            until: Monotonic(now.0 + MARKER_WAIT),
        });
        // A request that changes nothing looks like a repetition, but may belong to a transaction that a successor began.
        let is_repeated =
            result.is_ok() && self.entries.get(&id).is_some_and(|entry| entry.version <= self.written);
        let needs_proof = matches!(result, Err((_, true)))
            || (is_repeated && !self.planted.is(CoordinatorBug::RepeatWithoutProof));
        let version = self.version_for(Some(&id), needs_proof);
        let response = Response::Client(result.map_err(|(error, _)| error));
        self.held.push(Held { waiter, response, version, markers, needs_proof });
        self.release(now);
    }

    fn init(
        &mut self,
        id: &Arc<str>,
        current: Option<Identity>,
        timeout: Duration,
        allocation: Option<&Allocation>,
        now_ms: i64,
    ) -> Result<Identity, Rejection> {
        let fresh = allocation.map(|allocation| allocation.producer_id);
        let startup_floor = self.startup_floor;
        let initialized = self.update(id, |Entry { state, .. }| {
            let was_open = state.open.is_some();
            let changed = state.init(current, timeout, fresh, startup_floor);
            changed.map(|is_changed| (state.identity, is_changed, was_open))
        });
        let Some((identity, is_changed, was_open)) = initialized.transpose()? else {
            let Allocation { producer_id, client } =
                allocation.ok_or((TransactionError::NeedsProducerId, false))?;
            let charge =
                self.budget.admit(client, ENTRY_BYTES + id.len()).map_err(|error| (error.into(), false))?;
            let state = State::new(*producer_id, timeout);
            let identity = state.identity;
            self.entries.insert(Arc::clone(id), Entry::new(state, now_ms, self.coordinator_epoch, charge));
            self.record_change(id);
            return Ok(identity);
        };
        if is_changed && was_open {
            self.record_decision(id);
        } else if is_changed {
            self.record_change(id);
        }
        Ok(identity)
    }

    fn register(
        &mut self,
        id: &Arc<str>,
        producer: Identity,
        connection: u64,
        partitions: &BTreeSet<TopicPartition>,
        now: Monotonic,
        now_ms: i64,
    ) -> Result<(), Rejection> {
        let registered = self.update(id, |entry| {
            let is_changed = entry.state.register(producer, partitions, now_ms)?;
            if is_changed && entry.abort_at.is_none() {
                entry.abort_at = Some(Monotonic(now.0 + entry.state.timeout));
                entry.opened_on = connection;
            }
            Ok(is_changed)
        });
        if registered.unwrap_or(Err(UNKNOWN_ID))? {
            self.record_change(id);
        }
        Ok(())
    }

    fn end(
        &mut self,
        id: &Arc<str>,
        producer: Identity,
        connection: Option<u64>,
        commits: bool,
        fresh: Option<ProducerId>,
    ) -> Result<Identity, Rejection> {
        let tells_current = self.planted.is(CoordinatorBug::FencedToldEpoch);
        let ended = self.update(id, |Entry { state, opened_on, .. }| {
            let is_open = state.open.is_some() && state.identity == producer;
            if is_open && connection.is_some_and(|connection| connection < *opened_on) {
                return Err((TransactionError::StaleConnection, false));
            }
            let (next, is_changed) = state.end(producer, commits, connection.is_none(), fresh)?;
            Ok((if tells_current { state.identity } else { next }, is_changed))
        });
        let (next, is_changed) = ended.unwrap_or(Err(UNKNOWN_ID))?;
        if is_changed {
            self.record_decision(id);
        }
        Ok(next)
    }

    fn abort(&mut self, id: &Arc<str>) -> Result<Identity, Rejection> {
        let aborted = self.update(id, |Entry { state, .. }| {
            state.open.as_ref().ok_or((TransactionError::NothingOpen, true))?;
            state.force_abort(Outcome::Fenced);
            Ok(state.identity)
        });
        let identity = aborted.unwrap_or(Err(UNKNOWN_ID))?;
        self.record_decision(id);
        Ok(identity)
    }

    /// Handles a leader's call. The result is an effect.
    pub(in crate::transaction) fn call(
        &mut self,
        waiter: Waiter,
        call: &PeerCall,
        now: Monotonic,
        now_ms: i64,
    ) {
        let PeerCall { partition, producer_id, .. } = *call;
        let (id, (result, needs_proof)) = match &call.kind {
            CallKind::Grant { transactional_id: id, epoch, registers } => {
                let producer = Identity { producer_id, epoch: *epoch };
                (Some(Arc::clone(id)), self.grant(id, producer, partition, *registers, now, now_ms))
            }
            CallKind::Resolve { epoch } => {
                let id = self.by_producer.get(&producer_id).cloned();
                let entry = id.as_ref().and_then(|id| self.entries.get(id));
                let producer = Identity { producer_id, epoch: *epoch };
                match entry.is_some_and(|entry| entry.state.will_mark(producer, partition)) {
                    true => (id, (PeerResult::Wait, false)),
                    false => (id, (PeerResult::Abort, !self.planted.is(CoordinatorBug::AbortWithoutProof))),
                }
            }
            CallKind::Mark(_) => (None, (PeerResult::Unavailable, false)),
        };
        let version = self.version_for(id.as_ref(), needs_proof);
        self.held.push(Held {
            waiter,
            response: Response::Peer(result),
            version,
            markers: None,
            needs_proof,
        });
        self.release(now);
    }

    /// Returns the result of a grant call, and whether it needs a leadership proof.
    fn grant(
        &mut self,
        id: &Arc<str>,
        producer: Identity,
        partition: TopicPartition,
        registers: bool,
        now: Monotonic,
        now_ms: i64,
    ) -> (PeerResult, bool) {
        let partitions = registers.then_some(partition).into_iter().collect();
        let checked = self.register(id, producer, 0, &partitions, now, now_ms);
        let state =
            self.entries.get(id).map(|entry| &entry.state).filter(|state| state.is_registered(partition));
        match (checked, state) {
            (Ok(()), Some(state)) => {
                let marks =
                    state.marks(producer.producer_id, partition, state.number, self.coordinator_epoch);
                (PeerResult::Granted { number: state.number, marks }, false)
            }
            (Ok(()), None) => (PeerResult::NotRegistered, true),
            (Err((TransactionError::Concurrent, _)), _) => (PeerResult::Unavailable, false),
            (Err((TransactionError::TooManyPartitions, _)), _) => (PeerResult::NotRegistered, true),
            (Err((_, needs_proof)), _) => (PeerResult::Fenced, needs_proof),
        }
    }

    /// Returns the write that a response about this id must wait for.
    fn version_for(&self, id: Option<&Arc<str>>, needs_proof: bool) -> u64 {
        if needs_proof {
            // The response may rest on the absence of an id, whose deletion can be in any write.
            return self.written + u64::from(!self.changed.is_empty());
        }
        id.and_then(|id| self.entries.get(id)).map_or(0, |entry| entry.version)
    }
}
