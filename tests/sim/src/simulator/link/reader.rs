//! A consumer of the copy at one isolation level. It often returns to earlier offsets, and reads the whole log once more after
//! the promotion and the last fault. An open foreign transaction would keep a `read_committed` reader from finishing (M3).

use super::source::DECOMPRESS_LIMIT;
use crate::simulator::{
    env::Env,
    event::{Request, Response},
    oracle::PartitionOracle,
    producer::TIMEOUT,
    session::Session,
};
use anyhow::{Context as _, Result, ensure};
use cairn_base::ids::{Offset, TopicPartition};
use cairn_metadata::ClusterState;
use cairn_record::{
    Batch, Record,
    import::{AbortedFilter, AbortedTransaction},
};
use cairn_replication::{FetchError, Isolation, Read, ReadRequest};
use rand::RngExt;
use std::{collections::BTreeMap, sync::Arc, time::Duration};

/// One reader.
pub(in crate::simulator) struct Reader {
    pub(in crate::simulator) session: Session,
    pub(in crate::simulator) position: Offset,
    isolation: Isolation,
    in_flight: Option<(u64, Duration)>,
    /// Whether the last pass over the whole log has yet to begin.
    owes_reread: bool,
}

impl Reader {
    pub(super) fn new(client: usize, partition: TopicPartition, isolation: Isolation) -> Self {
        let session = Session::new(client, partition);
        Self { session, position: Offset::ZERO, isolation, in_flight: None, owes_reread: true }
    }

    /// Whether the last pass has reached the high watermark.
    pub(in crate::simulator) fn is_done(&self, env: &Env) -> bool {
        let oracle = env.oracle.partitions.get(&self.session.partition);
        !self.owes_reread && oracle.is_none_or(|oracle| self.position >= oracle.high_watermark)
    }

    /// Sends the next fetch, if there is something to read and none is in flight.
    pub(in crate::simulator) fn step(&mut self, image: Option<&Arc<ClusterState>>, env: &mut Env) {
        let now = env.now();
        if self.in_flight.is_some_and(|(_, sent_at)| now.saturating_sub(sent_at) > TIMEOUT) {
            self.reconnect(env);
        }
        if self.in_flight.is_some() || !self.session.connect(image, env) {
            return;
        }
        self.revisit(env);
        let partition = self.session.partition;
        if self.position >= env.oracle.partition(partition).high_watermark {
            return;
        }
        let request = ReadRequest {
            partition,
            offset: self.position,
            leader_epoch: Some(self.session.epoch),
            last_epoch: None,
            bytes_max: env.random.random_range(1..4_000),
            from_follower: false,
            isolation: self.isolation,
        };
        self.in_flight = self.session.send(Request::Fetch(request), env).map(|number| (number, now));
    }

    /// Sometimes moves the position back, which may put it inside a batch or a gap.
    fn revisit(&mut self, env: &mut Env) {
        if !self.owes_reread {
            return;
        }
        let is_store_healed = env.settings.tier.is_none() || env.tiering.healed_at.is_some();
        let is_healed = env.now() > env.settings.fault_phase && is_store_healed;
        let link = env.oracle.partition(self.session.partition).link.as_ref();
        if is_healed && link.is_some_and(|link| link.promoted_epoch.is_some()) {
            self.owes_reread = false;
            self.position = Offset::ZERO;
        } else if env.random.random_bool(0.04) {
            self.position = Offset((self.position.get() - env.random.random_range(1..60_i64)).max(0));
        }
    }

    /// Drops the connection.
    pub(in crate::simulator) fn reconnect(&mut self, env: &mut Env) {
        self.in_flight = None;
        let pause = Duration::from_millis(env.random.random_range(20..200));
        self.session.disconnect(pause, env);
    }

    /// Handles a response.
    pub(in crate::simulator) fn receive(
        &mut self,
        number: u64,
        response: Response,
        env: &mut Env,
    ) -> Result<()> {
        if self.in_flight.take_if(|(expected, _)| *expected == number).is_none() {
            return Ok(());
        }
        let partition = self.session.partition;
        let latest = env.quorum.latest();
        let last_loss = latest.partition(partition).and_then(|record| record.loss_events.last());
        let position = self.position;
        match response {
            // The oracle has forgotten the records that a leader served before a loss.
            Response::Fetched(Ok(read))
                if last_loss.is_none_or(|loss| read.leader_epoch >= loss.leader_epoch) =>
            {
                let checked = self.check(&read, env.oracle.partition(partition));
                checked.with_context(|| format!("{:?} at {position}", self.isolation))?;
                self.session.epoch = self.session.epoch.max(read.leader_epoch);
                self.position = read.next_offset;
                env.oracle.reads += 1;
            }
            Response::Fetched(Err(FetchError::OutOfRange { start, .. })) if start > position => {
                let deleted_to = env.oracle.partition(partition).deleted_to();
                ensure!(
                    start <= deleted_to,
                    "M1: the copy starts at {start}, but its source at {deleted_to}"
                );
                self.position = start;
            }
            Response::Fetched(Err(error @ FetchError::OutOfRange { .. })) => {
                ensure!(last_loss.is_some(), "I31: a reader at {position} received: {error}");
                self.position = Offset::ZERO;
            }
            _ => self.reconnect(env),
        }
        Ok(())
    }

    fn check(&self, read: &Read, oracle: &mut PartitionOracle) -> Result<()> {
        ensure!(
            (self.position..=oracle.high_watermark.max(self.position)).contains(&read.next_offset),
            "I28: the read ends at {}, and {} is committed",
            read.next_offset,
            oracle.high_watermark
        );
        let delivered = self.deliver(read, oracle)?;
        let link = oracle.link.as_mut().context("no link")?;
        link.check_read(delivered, self.position.get()..read.next_offset.get(), self.isolation)
    }

    /// Filters a response as a Kafka client does, after comparing its batches with the committed ones.
    fn deliver(&self, read: &Read, oracle: &PartitionOracle) -> Result<BTreeMap<i64, Record>> {
        let aborted = read.aborted.iter().map(|one| AbortedTransaction {
            producer_id: one.producer_id,
            first_offset: one.first_offset.get(),
        });
        let mut filter = AbortedFilter::new(aborted.collect());
        let mut delivered = BTreeMap::new();
        let mut rest = read.batches.clone();
        while let Some(batch) = Batch::split_first(&mut rest)? {
            let header = batch.header();
            let committed = oracle.committed.get(&header.base_offset);
            ensure!(
                batch.crc_ok() && committed == Some(header),
                "I7: read {header:?}, committed {committed:?}"
            );
            if filter.is_aborted(&batch) || header.is_control() {
                continue;
            }
            for record in batch.records(DECOMPRESS_LIMIT)? {
                let record = record?;
                delivered.insert(record.offset, record);
            }
        }
        Ok(delivered.split_off(&self.position.get()))
    }
}
