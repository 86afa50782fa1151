//! An idempotent producer of one partition. It has up to five batches in flight and resends each with the same sequence
//! until it gets a response. The checkers require the cluster to honour every acknowledgement.

use super::{
    clock::WALL_START_MS,
    env::Env,
    event::{Produce, Request, Response},
    oracle::batch_id,
    session::Session,
};
use anyhow::{Result, bail, ensure};
use bytes::Bytes;
use cairn_base::ids::TopicPartition;
use cairn_metadata::ClusterState;
use cairn_record::{BatchBuilder, BatchHeader, BatchOptions};
use cairn_replication::{Acks, ProduceError};
use rand::{Rng, RngExt, seq::IndexedRandom};
use std::{collections::VecDeque, sync::Arc, time::Duration};

/// Size of the send window, counted from the oldest unacknowledged batch. A broker remembers this many batches.
pub(super) const IN_FLIGHT_MAX: u32 = 5;
pub(super) const TIMEOUT: Duration = Duration::from_millis(2_000);
/// Number of active keys in a compacted topic. It is small so that most records are soon superseded.
const KEYS: u8 = 8;

struct Pending {
    batch: Bytes,
    /// The number of batches left to create when this one was created, including this one.
    remaining: u32,
    /// Number of the request on the current connection, and when it was sent.
    request: Option<(u64, Duration)>,
}

/// One producer.
pub(super) struct Producer {
    pub(super) session: Session,
    acks: Acks,
    producer_id: i64,
    producer_epoch: i16,
    next_sequence: i32,
    /// Number of batches left to create.
    remaining: u32,
    pending: VecDeque<Pending>,
}

impl Producer {
    pub(super) fn new(client: usize, partition: TopicPartition, env: &mut Env) -> Self {
        let kinds = [Acks::All, Acks::All, Acks::All, Acks::Leader, Acks::None];
        Self {
            session: Session::new(client, partition),
            acks: kinds.choose(&mut env.random).copied().unwrap_or(Acks::All),
            producer_id: 1_000 + i64::try_from(client).unwrap_or(0),
            producer_epoch: 0,
            next_sequence: 0,
            remaining: env.settings.batches,
            pending: VecDeque::new(),
        }
    }

    /// Whether all batches were sent and acknowledged.
    pub(super) fn is_done(&self) -> bool {
        self.remaining == 0 && self.pending.is_empty()
    }

    /// Creates batches, and sends those that are due.
    pub(super) fn step(&mut self, image: Option<&Arc<ClusterState>>, env: &mut Env) -> Result<()> {
        let now = env.now();
        let is_timed_out =
            |pending: &Pending| pending.request.is_some_and(|(_, at)| now.saturating_sub(at) > TIMEOUT);
        if self.pending.iter().any(is_timed_out) {
            self.reconnect(env);
        }
        // Produce slowly, so that records are in flight throughout the fault phase.
        while self.remaining > 0 && self.has_room() && env.random.random_bool(0.15) {
            let remaining = self.remaining;
            self.remaining -= 1;
            let batch = make_batch(
                self.session.partition,
                self.producer_id,
                self.producer_epoch,
                &mut self.next_sequence,
                env,
            )?;
            self.pending.push_back(Pending { batch, remaining, request: None });
        }
        if self.pending.is_empty() || !self.session.connect(image, env) {
            return Ok(());
        }
        for pending in self.pending.iter_mut().filter(|pending| pending.request.is_none()) {
            let leader_epoch = env.random.random_bool(0.5).then_some(self.session.epoch);
            let partition = self.session.partition;
            let acks = self.acks;
            let produce = Produce { partition, leader_epoch, acks, batch: pending.batch.clone() };
            pending.request = self.session.send(Request::Produce(produce), env).map(|number| (number, now));
        }
        Ok(())
    }

    fn has_room(&self) -> bool {
        self.pending.front().is_none_or(|oldest| oldest.remaining - self.remaining < IN_FLIGHT_MAX)
    }

    /// Reconnects and resends all unacknowledged batches in order.
    fn reconnect(&mut self, env: &mut Env) {
        let pause = Duration::from_millis(env.random.random_range(20..300));
        self.session.disconnect(pause, env);
        self.pending.iter_mut().for_each(|pending| pending.request = None);
    }

    /// Handles a lost connection.
    pub(super) fn on_disconnect(&mut self, env: &mut Env) {
        self.reconnect(env);
    }

    /// Handles a response.
    pub(super) fn receive(&mut self, number: u64, response: Response, env: &mut Env) -> Result<()> {
        let Response::Produced(result) = response else { return Ok(()) };
        let is_match = |pending: &Pending| pending.request.is_some_and(|(request, _)| request == number);
        let Some(index) = self.pending.iter().position(is_match) else { return Ok(()) };
        match result {
            Ok(produced) => {
                self.session.epoch = self.session.epoch.max(produced.leader_epoch);
                self.pending.remove(index);
            }
            Err(ProduceError::OutOfOrderSequence { sequence, expected, .. }) if index == 0 => {
                // Everything before it was acknowledged, so it must be in the log.
                ensure!(
                    self.acks != Acks::All || env.oracle.partition(self.session.partition).losses > 0,
                    "I21: a producer with acks=all sent {sequence}, and the leader expects {expected}"
                );
                self.bump_epoch();
            }
            Err(ProduceError::ProducerFenced { .. }) => {
                bail!("a producer was fenced although no other producer has its id")
            }
            Err(error) => {
                env.log(format_args!("c{} receives: {error}", self.session.client));
                self.reconnect(env);
            }
        }
        Ok(())
    }

    /// Bumps the producer epoch and abandons the batches in flight, whose outcome is unknown.
    fn bump_epoch(&mut self) {
        self.producer_epoch += 1;
        self.next_sequence = 0;
        self.pending.clear();
    }
}

/// Creates a producer's next batch, advances its sequence, and records the batch as sent.
pub(super) fn make_batch(
    partition: TopicPartition,
    producer_id: i64,
    producer_epoch: i16,
    next_sequence: &mut i32,
    env: &mut Env,
) -> Result<Bytes> {
    let options = BatchOptions {
        producer_id,
        producer_epoch,
        base_sequence: *next_sequence,
        ..BatchOptions::default()
    };
    let mut builder = BatchBuilder::new(options);
    let created_ms = WALL_START_MS + i64::try_from(env.now().as_millis())?;
    // Right, absent, in seconds, slightly or very old, and in the future.
    let timestamps = [
        created_ms,
        -1,
        created_ms / 1_000,
        created_ms - 5_000,
        created_ms - 864_000_000,
        created_ms + 5_000,
    ];
    let wrong_ms = env.settings.wrong_timestamps.then(|| timestamps.choose(&mut env.random)).flatten();
    let timestamp_ms = wrong_ms.copied().unwrap_or(created_ms);
    let is_compacted = env.oracle.partition(partition).is_compacted;
    // The range of active keys shifts every second, so that some tombstones remain the last record of their key.
    let first_key = u8::try_from(env.now().as_secs() % 200)?;
    let key = is_compacted.then(|| first_key + env.random.random_range(0..KEYS));
    let is_tombstone = is_compacted && env.random.random_bool(0.3);
    for _ in 0..env.random.random_range(1..=3_u8) {
        let mut value = vec![0; env.random.random_range(8..400)];
        env.random.fill_bytes(&mut value);
        let value = (!is_tombstone).then_some(value.as_slice());
        builder.append(timestamp_ms, key.as_ref().map(std::slice::from_ref), value, &[])?;
        *next_sequence += 1;
    }
    let batch = builder.finish()?;
    let header = BatchHeader::parse(&batch)?;
    if let Some(id) = batch_id(&batch) {
        let oracle = env.oracle.partition(partition);
        oracle.sent.insert(id, header.crc);
        oracle.created_ms.insert(id, created_ms);
        oracle.keys.extend(key.map(|key| (id, key)));
        oracle.tombstones.extend(is_tombstone.then_some(id));
    }
    Ok(batch)
}
