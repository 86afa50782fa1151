//! A consumer of one partition. It reads from the beginning to the end and checks every response against the committed
//! log.

mod rereads;

use super::{
    env::Env,
    event::{Request, Response},
    session::Session,
};
use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use cairn_base::ids::{LeaderEpoch, Offset, TopicPartition};
use cairn_metadata::ClusterState;
use cairn_record::{Batch, BatchHeader};
use cairn_replication::{FetchError, Isolation, Read, ReadRequest};
use rand::RngExt;
use std::{sync::Arc, time::Duration};

const TIMEOUT: Duration = Duration::from_millis(1_500);

/// One consumer.
pub(super) struct Consumer {
    pub(super) session: Session,
    position: Offset,
    /// The leader epoch of the record before `position`.
    last_epoch: Option<LeaderEpoch>,
    /// The highest high watermark received.
    high_watermark_seen: Offset,
    in_flight: Option<(u64, Duration)>,
    /// Whether the last pass over the whole log has yet to begin.
    owes_reread: bool,
}

impl Consumer {
    pub(super) fn new(client: usize, partition: TopicPartition, env: &Env) -> Self {
        let position = Offset::ZERO;
        let high_watermark_seen = Offset::ZERO;
        Self {
            session: Session::new(client, partition),
            position,
            last_epoch: None,
            high_watermark_seen,
            in_flight: None,
            owes_reread: env.settings.tier.is_some(),
        }
    }

    /// Whether the consumer has read all committed records.
    pub(super) fn is_done(&self, env: &Env) -> bool {
        let oracle = env.oracle.partitions.get(&self.session.partition);
        !self.owes_reread && oracle.is_none_or(|oracle| self.position >= oracle.high_watermark)
    }

    /// Returns the position, for failure messages.
    pub(super) fn position(&self) -> Offset {
        self.position
    }

    /// Sends the next request, if none is in flight.
    pub(super) fn step(&mut self, image: Option<&Arc<ClusterState>>, env: &mut Env) {
        let now = env.now();
        if self.in_flight.is_some_and(|(_, at)| now.saturating_sub(at) > TIMEOUT) {
            self.reconnect(env);
        }
        if self.in_flight.is_some() || env.is_outcome_open() || !self.session.connect(image, env) {
            return;
        }
        let request = self.revisit(env).unwrap_or_else(|| self.next_request(env));
        self.in_flight = self.session.send(request, env).map(|number| (number, now));
    }

    fn next_request(&self, env: &mut Env) -> Request {
        let partition = self.session.partition;
        let deletes = env.random.random_bool(env.settings.delete_probability);
        match env.random.random_range(0..40_u8) {
            _ if deletes => {
                let oracle = env.oracle.partition(partition);
                oracle.delete_requested_to = oracle.delete_requested_to.max(self.position);
                oracle.tier.requested_to = oracle.tier.requested_to.max(self.position);
                Request::DeleteRecords(partition, Some(self.position))
            }
            1..=4 => Request::Latest(partition),
            _ => Request::Fetch(ReadRequest {
                partition,
                offset: self.position,
                leader_epoch: Some(self.session.epoch),
                last_epoch: self.last_epoch,
                bytes_max: env.random.random_range(1..4_000),
                from_follower: false,
                isolation: if env.settings.transactions {
                    Isolation::ReadCommitted
                } else {
                    Isolation::ReadUncommitted
                },
            }),
        }
    }

    /// Handles a lost connection.
    pub(super) fn reconnect(&mut self, env: &mut Env) {
        self.in_flight = None;
        let pause = Duration::from_millis(env.random.random_range(20..200));
        self.session.disconnect(pause, env);
    }

    /// Handles a response.
    pub(super) fn receive(&mut self, number: u64, reply: Response, env: &mut Env) -> Result<()> {
        if self.in_flight.take_if(|(expected, _)| *expected == number).is_none() {
            return Ok(());
        }
        match reply {
            Response::Fetched(Ok(read)) => self.read(&read, env),
            Response::Latest(Ok(response)) => {
                self.check_high_watermark(response.offset.unwrap_or_default(), env)
            }
            Response::Fetched(Err(error)) => self.on_fetch_error(&error, env),
            Response::Lookup(query, Ok(found)) => self.check_lookup(query, found, env),
            Response::Latest(Err(_)) | Response::Lookup(_, Err(_)) => {
                self.reconnect(env);
                Ok(())
            }
            Response::Deleted(Ok(start)) => {
                let oracle = env.oracle.partition(self.session.partition);
                let allowed = oracle.delete_requested_to;
                ensure!(start <= allowed, "I38: deleted up to {start}, but the request was for {allowed}");
                oracle.delete_acked_to = oracle.delete_acked_to.max(start);
                Ok(())
            }
            Response::Deleted(Err(_)) | Response::Produced(_) | Response::Imported(_) => Ok(()),
        }
    }

    /// Checks a received high watermark. It must never decrease, whichever broker reports it (I12, I20).
    fn check_high_watermark(&mut self, high_watermark: Offset, env: &mut Env) -> Result<()> {
        let oracle = env.oracle.partition(self.session.partition);
        let is_known = high_watermark <= oracle.high_watermark;
        ensure!(
            is_known,
            "I28: high watermark {high_watermark} was reported, but only {} is committed",
            oracle.high_watermark
        );
        ensure!(
            high_watermark >= self.high_watermark_seen || oracle.losses > 0,
            "I20: the latest offset was {} and is now {high_watermark}",
            self.high_watermark_seen
        );
        self.high_watermark_seen = high_watermark;
        Ok(())
    }

    fn read(&mut self, read: &Read, env: &mut Env) -> Result<()> {
        self.check_high_watermark(read.high_watermark, env)?;
        self.session.epoch = self.session.epoch.max(read.leader_epoch);
        let seen = headers(read.batches.clone())?;
        let oracle = env.oracle.partition(self.session.partition);
        let first = seen.first().map_or(self.position, |first| Offset(first.base_offset));
        ensure!(
            first <= self.position || oracle.is_compacted,
            "I27: the read starts at {first}, but the request was for {}",
            self.position
        );
        let checked = oracle.check(&seen, first.min(self.position), read.next_offset);
        checked.with_context(|| format!("I7, I27: read at {}", self.position))?;
        if oracle.has_transactions {
            oracle.model.check_read(
                read.batches.clone(),
                &read.aborted,
                self.position..read.next_offset,
                oracle.is_compacted,
            )?;
        }
        self.last_epoch = seen.last().map(|last| LeaderEpoch(last.leader_epoch)).or(self.last_epoch);
        self.position = read.next_offset;
        env.oracle.reads += seen.len() as u64;
        Ok(())
    }

    fn on_fetch_error(&mut self, error: &FetchError, env: &mut Env) -> Result<()> {
        let oracle = env.oracle.partition(self.session.partition);
        match error {
            FetchError::OutOfRange { start, .. }
                if *start > self.position && *start <= oracle.deleted_to() =>
            {
                self.position = *start;
                self.last_epoch = None;
            }
            FetchError::OutOfRange { start, .. } if *start > self.position => {
                bail!(
                    "I27: a consumer at {} must skip to {start}, past records that were not deleted",
                    self.position
                )
            }
            FetchError::OutOfRange { .. } | FetchError::Truncated { .. } if oracle.losses > 0 => {
                self.position = self.position.min(oracle.high_watermark);
                self.last_epoch = None;
            }
            FetchError::OutOfRange { .. } | FetchError::Truncated { .. } => {
                bail!("I31: a consumer at {} (epoch {:?}) received: {error}", self.position, self.last_epoch)
            }
            _ => self.reconnect(env),
        }
        Ok(())
    }
}

/// Returns the headers of whole batches, and verifies their checksums (I36).
pub(super) fn headers(mut bytes: Bytes) -> Result<Vec<BatchHeader>> {
    let mut headers = Vec::new();
    while let Some(batch) = Batch::split_first(&mut bytes)? {
        ensure!(batch.crc_ok(), "I36: corrupt bytes were served: {:?}", batch.header());
        headers.push(*batch.header());
    }
    Ok(headers)
}
