//! A writer with optimistic concurrency. It writes at the end that it last learned, repeats a write until its outcome is known,
//! and after a conflict reads the expected offset to recognize its own batch, as the gRPC listener does.
//!
//! Its checks hold until the partition records a loss:
//! * A1: a write succeeds only at its expected offset, so at most one of those that race for an offset succeeds.
//! * A2: a conflict reports a committed end, which is not below anything that was committed before the request.
//! * A3: a repeated write succeeds if an earlier attempt was committed, unless its first record has been deleted. That holds
//!   also if the repetition is encoded differently and is no longer valid.

use super::{
    env::Env,
    event::{Produce, Request, Response},
    oracle::BatchId,
    producer::TIMEOUT,
    session::Session,
};
use anyhow::{Result, ensure};
use bytes::Bytes;
use cairn_base::ids::{Offset, TopicPartition};
use cairn_metadata::ClusterState;
use cairn_record::{BatchBuilder, BatchHeader, BatchOptions};
use cairn_replication::{
    APPEND_DIGEST_HEADER, APPEND_ID_HEADER, Acks, FetchError, Isolation, ProduceError, ReadRequest,
    StoredWrite, identify_write,
};
use rand::RngExt;
use std::{sync::Arc, time::Duration};

/// The key of all records in a compacted topic. No other producer uses it.
const KEY: u8 = u8::MAX;
/// The digest of every request, because all have the same content.
const DIGEST: &[u8] = b"digest";
const YEAR_MS: i64 = 365 * 24 * 3_600_000;

/// How conditional writes ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ConditionalCounts {
    /// Writes that succeeded.
    pub written: u64,
    /// Those of them that a retry found in the log.
    pub recognized: u64,
    /// Writes that ended with a conflict.
    pub conflicts: u64,
}

impl ConditionalCounts {
    pub(super) fn plus(self, other: Self) -> Self {
        Self {
            written: self.written + other.written,
            recognized: self.recognized + other.recognized,
            conflicts: self.conflicts + other.conflicts,
        }
    }
}

#[derive(Clone)]
struct Write {
    id: BatchId,
    /// The batch of the latest attempt: `original` or `changed`.
    batch: Bytes,
    original: Bytes,
    /// The same request after a change of the topic's schema and settings: it has other values, and no leader accepts it.
    changed: Bytes,
    is_sent: bool,
    expected: Offset,
}

struct InFlight {
    number: u64,
    sent_at: Duration,
    /// What was committed when the request was sent.
    committed: Offset,
}

/// One writer.
pub(super) struct ConditionalWriter {
    pub(super) session: Session,
    /// The last end that a broker reported.
    end: Offset,
    /// The number of writes so far, and the number to make.
    started: i16,
    total: u32,
    write: Option<Write>,
    in_flight: Option<InFlight>,
}

impl ConditionalWriter {
    pub(super) fn new(client: usize, partition: TopicPartition, env: &Env) -> Self {
        let session = Session::new(client, partition);
        let total = env.settings.batches;
        Self { session, end: Offset::ZERO, started: 0, total, write: None, in_flight: None }
    }

    pub(super) fn is_done(&self) -> bool {
        self.write.is_none() && u32::from(self.started.unsigned_abs()) == self.total
    }

    /// Starts a write, or sends the current one again.
    pub(super) fn step(&mut self, image: Option<&Arc<ClusterState>>, env: &mut Env) -> Result<()> {
        if self.in_flight.as_ref().is_some_and(|request| env.now().saturating_sub(request.sent_at) > TIMEOUT)
        {
            self.reconnect(env);
        }
        // While a leader is cut off, some writers go to its successor and others stay connected to it.
        let is_slow = env.settings.stale_resolvers && env.now() < env.settings.fault_phase;
        if self.write.is_none() && !self.is_done() && env.random.random_bool(if is_slow { 0.01 } else { 0.3 })
        {
            self.write = Some(self.new_write(env)?);
            if is_slow && env.random.random_bool(0.5) {
                self.reconnect(env);
            }
        }
        if let Some(write) = &mut self.write
            && self.in_flight.is_none()
            && self.session.connect(image, env)
        {
            let is_changed = write.is_sent && env.random.random_bool(0.3);
            write.batch = if is_changed { write.changed.clone() } else { write.original.clone() };
            write.is_sent = true;
            let batch = write.batch.clone();
            let expected = write.expected;
            let produce =
                Produce { partition: self.session.partition, leader_epoch: None, acks: Acks::All, batch };
            self.send(Request::ProduceAt(produce, expected), env);
        }
        Ok(())
    }

    /// The oracle identifies a batch by its producer fields, so each write has its own producer epoch. The leader's check for
    /// duplicates never sees a retry, which fails the condition first.
    fn new_write(&mut self, env: &mut Env) -> Result<Write> {
        self.started += 1;
        let id = (1_000 + i64::try_from(self.session.client)?, self.started, 0);
        let options = BatchOptions {
            producer_id: id.0,
            producer_epoch: id.1,
            base_sequence: 0,
            ..BatchOptions::default()
        };
        let append_id = format!("{id:?}");
        let now_ms = 1_700_000_000_000 + i64::try_from(env.now().as_millis())?;
        let is_compacted = env.oracle.partition(self.session.partition).is_compacted;
        let key = is_compacted.then_some([KEY].as_slice());
        let further_records = env.random.random_range(0..3_u8);
        let headers = [(APPEND_DIGEST_HEADER, Some(DIGEST)), (APPEND_ID_HEADER, Some(append_id.as_bytes()))];
        // All writers send the same values, so only the id distinguishes them.
        let build = |timestamp_ms: i64, value: &[u8]| {
            let mut builder = BatchBuilder::new(options);
            builder.append(timestamp_ms, key, Some(value), &headers)?;
            for _ in 0..further_records {
                builder.append(timestamp_ms, key, Some(value), &[])?;
            }
            builder.finish()
        };
        let batch = build(now_ms, b"value")?;
        let changed = build(now_ms + 100 * YEAR_MS, b"encoded again")?;
        let oracle = env.oracle.partition(self.session.partition);
        oracle.sent.insert(id, BatchHeader::parse(&batch)?.crc);
        oracle.keys.extend(is_compacted.then_some((id, KEY)));
        // Writers that have read everything committed race for the same offset.
        let expected = match env.random.random_range(0..10_u8) {
            0 => Offset(self.end.get() + 2),
            1..=5 => oracle.high_watermark,
            _ => self.end,
        };
        Ok(Write { id, original: batch.clone(), batch, changed, is_sent: false, expected })
    }

    fn send(&mut self, request: Request, env: &mut Env) {
        let sent_at = env.now();
        let committed = env.oracle.partition(self.session.partition).high_watermark;
        self.in_flight =
            self.session.send(request, env).map(|number| InFlight { number, sent_at, committed });
    }

    /// Drops the connection. The next step repeats the write.
    pub(super) fn reconnect(&mut self, env: &mut Env) {
        self.in_flight = None;
        let pause = Duration::from_millis(env.random.random_range(20..300));
        self.session.disconnect(pause, env);
    }

    fn has_loss(&self, env: &Env) -> bool {
        env.quorum
            .latest()
            .partition(self.session.partition)
            .is_none_or(|record| !record.loss_events.is_empty())
    }

    /// Handles a response.
    pub(super) fn receive(&mut self, number: u64, response: Response, env: &mut Env) -> Result<()> {
        let request = self.in_flight.take_if(|request| request.number == number);
        let Some((request, write)) = request.zip(self.write.clone()) else { return Ok(()) };
        let expected = write.expected;
        let stored = match response {
            Response::Produced(Ok(produced)) => {
                let base = produced.base_offset;
                ensure!(base == expected, "A1: a write that expected offset {expected} succeeded at {base}");
                // Sometimes the response is lost.
                if env.random.random_bool(0.8) {
                    self.end = produced.end_offset;
                    self.succeed(&write, env)?;
                }
                return Ok(());
            }
            Response::Produced(Err(ProduceError::OffsetConflict { end, .. })) => {
                return self.on_conflict(expected, end, request.committed, env);
            }
            Response::Produced(Err(ProduceError::InvalidTimestamp { .. })) => {
                let is_stored = env.oracle.partition(self.session.partition).offsets.contains_key(&write.id);
                ensure!(
                    !is_stored || expected >= request.committed || self.has_loss(env),
                    "A3: {:?} is rejected as invalid, although it is committed at {expected}",
                    write.id
                );
                return Ok(());
            }
            Response::Fetched(Ok(read)) if !read.batches.is_empty() => {
                let digest = (!env.settings.ignores_append_digests).then_some(DIGEST);
                identify_write(write.batch.clone(), digest, expected.get(), read.batches)
            }
            Response::Fetched(Err(FetchError::OutOfRange { start, .. })) if start > expected => {
                StoredWrite::Unknown
            }
            _ => {
                self.reconnect(env);
                return Ok(());
            }
        };
        self.on_stored_write(&write, &stored, env)
    }

    fn on_conflict(
        &mut self,
        expected: Offset,
        end: Offset,
        committed_before: Offset,
        env: &mut Env,
    ) -> Result<()> {
        let partition = self.session.partition;
        let committed = env.oracle.partition(partition).high_watermark;
        ensure!(
            self.has_loss(env) || (end != expected && (committed_before..=committed).contains(&end)),
            "A2: a conflict at {expected} reports the end {end}, but the committed end went from {committed_before} to {committed}"
        );
        self.end = end;
        if end < expected {
            env.oracle.conditional.conflicts += 1;
            self.write = None;
            return Ok(());
        }
        let read = ReadRequest {
            partition,
            offset: expected,
            leader_epoch: None,
            last_epoch: None,
            bytes_max: 1,
            from_follower: false,
            isolation: Isolation::ReadUncommitted,
        };
        self.send(Request::Fetch(read), env);
        Ok(())
    }

    fn on_stored_write(&mut self, write: &Write, stored: &StoredWrite, env: &mut Env) -> Result<()> {
        let has_loss = self.has_loss(env);
        let oracle = env.oracle.partition(self.session.partition);
        let committed_at = oracle.offsets.get(&write.id).copied();
        let is_right = match stored {
            StoredWrite::Same(_) => committed_at == Some(write.expected.get()),
            StoredWrite::Other => committed_at.is_none(),
            StoredWrite::Unknown => oracle.is_compacted || write.expected < oracle.delete_requested_to,
            StoredWrite::ReusedId => false,
        };
        ensure!(
            has_loss || is_right,
            "A3: {:?} finds {stored:?} at {}, and is committed at {committed_at:?}",
            write.id,
            write.expected
        );
        if matches!(stored, StoredWrite::Same(_)) {
            env.oracle.conditional.recognized += 1;
            return self.succeed(write, env);
        }
        env.oracle.conditional.conflicts += 1;
        self.write = None;
        Ok(())
    }

    fn succeed(&mut self, Write { id, expected, .. }: &Write, env: &mut Env) -> Result<()> {
        let other = env.oracle.partition(self.session.partition).winners.insert(*expected, *id);
        ensure!(
            other.is_none() || self.has_loss(env),
            "A1: both {other:?} and {id:?} succeeded at offset {expected}"
        );
        env.oracle.conditional.written += 1;
        self.write = None;
        Ok(())
    }
}
