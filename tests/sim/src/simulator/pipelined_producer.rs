//! An idempotent producer that behaves like librdkafka. It has five batches in flight from its first record, keeps reading
//! responses after an error, and treats an acknowledgement as covering all earlier batches. It restarts often under a new producer
//! id, so that logs keep receiving batches from unknown producers.

use super::{
    env::Env,
    event::{Produce, Request, Response},
    oracle::batch_id,
    producer::{IN_FLIGHT_MAX, TIMEOUT, make_batch},
    session::Session,
};
use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use cairn_base::ids::{Offset, TopicPartition};
use cairn_metadata::ClusterState;
use cairn_replication::{Acks, ProduceError};
use rand::RngExt;
use std::{collections::VecDeque, sync::Arc, time::Duration};

/// Producer ids that each client of this kind may use.
const IDS_PER_CLIENT: i64 = 10_000;

/// The state of a batch on the current connection.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Progress {
    /// Queued at the socket. Batches are sent in order, regardless of the responses that arrive meanwhile.
    Queued,
    InFlight {
        request: u64,
        since: Duration,
    },
    /// Rejected. The producer resends it once every other batch has a response.
    Failed,
}

struct Pending {
    batch: Bytes,
    progress: Progress,
}

/// One producer with `acks=all`.
pub(super) struct PipelinedProducer {
    pub(super) session: Session,
    producer_id: i64,
    next_sequence: i32,
    /// Number of batches left to create, in total and under the current producer id.
    remaining: u32,
    remaining_in_run: u32,
    /// Batches not yet reported as delivered, oldest first.
    pending: VecDeque<Pending>,
}

impl PipelinedProducer {
    pub(super) fn new(client: usize, partition: TopicPartition, env: &Env) -> Self {
        Self {
            session: Session::new(client, partition),
            producer_id: IDS_PER_CLIENT * (1 + i64::try_from(client).unwrap_or(0)),
            next_sequence: 0,
            remaining: env.settings.batches,
            remaining_in_run: 0,
            pending: VecDeque::new(),
        }
    }

    /// Whether every batch was created and delivered.
    pub(super) fn is_done(&self) -> bool {
        self.remaining == 0 && self.pending.is_empty()
    }

    /// Creates batches, and sends those that are due.
    pub(super) fn step(&mut self, image: Option<&Arc<ClusterState>>, env: &mut Env) -> Result<()> {
        let now = env.now();
        let is_timed_out = |pending: &Pending| matches!(pending.progress, Progress::InFlight { since, .. } if now.saturating_sub(since) > TIMEOUT);
        let has_failed = |pending: &Pending| pending.progress == Progress::Failed;
        if self.pending.iter().any(is_timed_out)
            || (!self.pending.is_empty() && self.pending.iter().all(has_failed))
        {
            self.reconnect(env);
        }
        if self.pending.is_empty() && self.remaining_in_run == 0 && env.random.random_bool(0.04) {
            self.restart(env);
        }
        while self.remaining_in_run > 0 && self.pending.len() < usize::try_from(IN_FLIGHT_MAX)? {
            self.remaining -= 1;
            self.remaining_in_run -= 1;
            let batch =
                make_batch(self.session.partition, self.producer_id, 0, &mut self.next_sequence, env)?;
            self.pending.push_back(Pending { batch, progress: Progress::Queued });
        }
        if self.pending.is_empty() || !self.session.connect(image, env) {
            return Ok(());
        }
        // A slow link spreads the batches in time, so that a fault can end between two of them.
        let count = if env.random.random_bool(0.2) { usize::MAX } else { 1 };
        for pending in
            self.pending.iter_mut().filter(|pending| pending.progress == Progress::Queued).take(count)
        {
            let partition = self.session.partition;
            let batch = pending.batch.clone();
            let produce = Produce { partition, leader_epoch: None, acks: Acks::All, batch };
            if let Some(request) = self.session.send(Request::Produce(produce), env) {
                pending.progress = Progress::InFlight { request, since: now };
            }
        }
        Ok(())
    }

    /// Starts a run under a new producer id. If a topic was deleted, the producer may act as one that wrote to that topic.
    fn restart(&mut self, env: &mut Env) {
        let outlived_topic = env.deletes_a_topic && env.random.random_bool(0.5);
        self.producer_id += 1;
        self.next_sequence = if outlived_topic { env.random.random_range(1..1_000) } else { 0 };
        self.remaining_in_run = env.random.random_range(IN_FLIGHT_MAX..=8).min(self.remaining);
    }

    /// Disconnects, so that the producer looks up the leader again and resends all pending batches in order.
    pub(super) fn reconnect(&mut self, env: &mut Env) {
        self.session.disconnect(Duration::from_millis(env.random.random_range(0..100)), env);
        self.pending.iter_mut().for_each(|pending| pending.progress = Progress::Queued);
    }

    /// Handles a response.
    pub(super) fn receive(&mut self, number: u64, response: Response, env: &mut Env) -> Result<()> {
        let Response::Produced(result) = response else { return Ok(()) };
        let is_match = |pending: &Pending| matches!(pending.progress, Progress::InFlight { request, .. } if request == number);
        let Some(index) = self.pending.iter().position(is_match) else { return Ok(()) };
        match result {
            Ok(produced) => self.report_delivered(index, produced.base_offset, env)?,
            Err(error @ ProduceError::OutOfOrderSequence { .. }) if index == 0 => {
                let losses = env.oracle.partition(self.session.partition).losses;
                ensure!(losses > 0, "I21: librdkafka would fail fatally at its oldest batch: {error}");
                self.pending.clear();
                self.remaining_in_run = 0;
            }
            Err(error) => {
                env.log(format_args!("c{} receives: {error}", self.session.client));
                self.pending.range_mut(index..=index).for_each(|pending| pending.progress = Progress::Failed);
            }
        }
        Ok(())
    }

    /// Reports the batch at `index` and all earlier ones as delivered. Each must be in the log, in order.
    fn report_delivered(&mut self, index: usize, base_offset: Offset, env: &mut Env) -> Result<()> {
        let oracle = env.oracle.partition(self.session.partition);
        for pending in self.pending.drain(..=index) {
            let id = batch_id(&pending.batch).context("a batch without a header")?;
            let offset = oracle.offsets.get(&id);
            ensure!(
                oracle.losses > 0 || offset.is_some_and(|offset| *offset <= base_offset.get()),
                "I21: {id:?} is reported as delivered with the batch at {base_offset}, but its offset is {offset:?}"
            );
        }
        Ok(())
    }
}
