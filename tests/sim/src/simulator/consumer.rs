//! A consumer of one partition. It reads from the beginning to the end and checks every response against the committed
//! log.

use super::{
    event::{Reply, Request},
    session::Session,
    stage::Stage,
};
use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use cairn_base::ids::{LeaderEpoch, Offset, TopicPartition};
use cairn_metadata::ClusterState;
use cairn_record::{Batch, BatchHeader};
use cairn_replication::{FetchError, Read, ReadRequest};
use rand::Rng;
use std::{sync::Arc, time::Duration};

const TIMEOUT: Duration = Duration::from_millis(1_500);

/// One consumer.
pub(super) struct Consumer {
    pub(super) session: Session,
    position: Offset,
    /// The leader epoch of the record before `position`.
    last_epoch: Option<LeaderEpoch>,
    /// The highest high watermark received.
    told: Offset,
    asked: Option<(u64, Duration)>,
}

impl Consumer {
    pub(super) fn new(client: usize, partition: TopicPartition) -> Self {
        let (position, told) = (Offset::ZERO, Offset::ZERO);
        Self { session: Session::new(client, partition), position, last_epoch: None, told, asked: None }
    }

    /// Whether the consumer has read all committed records.
    pub(super) fn is_done(&self, stage: &Stage) -> bool {
        let truth = stage.truth.partitions.get(&self.session.partition);
        truth.is_none_or(|truth| self.position >= truth.high_watermark)
    }

    /// Returns the position, for failure messages.
    pub(super) fn position(&self) -> Offset {
        self.position
    }

    /// Sends the next request, if none is in flight.
    pub(super) fn work(&mut self, image: Option<&Arc<ClusterState>>, stage: &mut Stage) {
        let now = stage.now();
        if self.asked.is_some_and(|(_, at)| now.saturating_sub(at) > TIMEOUT) {
            self.broken(stage);
        }
        if self.asked.is_some() || !self.session.connect(image, stage) {
            return;
        }
        let partition = self.session.partition;
        let deletes = stage.random.random_bool(stage.settings.deletes);
        let request = match stage.random.random_range(0..40_u8) {
            _ if deletes => {
                let truth = stage.truth.partition(partition);
                truth.deleted_below = truth.deleted_below.max(self.position);
                Request::DeleteRecords(partition, Some(self.position))
            }
            1..=4 => Request::Latest(partition),
            _ => Request::Fetch(ReadRequest {
                partition,
                offset: self.position,
                leader_epoch: Some(self.session.epoch),
                last_epoch: self.last_epoch,
                bytes_max: stage.random.random_range(1..4_000),
                from_follower: false,
            }),
        };
        self.asked = self.session.ask(request, stage).map(|number| (number, now));
    }

    /// Handles a lost connection.
    pub(super) fn broken(&mut self, stage: &mut Stage) {
        self.asked = None;
        let pause = Duration::from_millis(stage.random.random_range(20..200));
        self.session.leave(pause, stage);
    }

    /// Handles a response.
    pub(super) fn receive(&mut self, number: u64, reply: Reply, stage: &mut Stage) -> Result<()> {
        if self.asked.take_if(|(asked, _)| *asked == number).is_none() {
            return Ok(());
        }
        match reply {
            Reply::Fetched(Ok(read)) => self.read(&read, stage),
            Reply::Latest(Ok(answer)) => self.hear(answer.offset.unwrap_or_default(), stage),
            Reply::Fetched(Err(error)) => self.refused(&error, stage),
            Reply::Latest(Err(_)) => {
                self.broken(stage);
                Ok(())
            }
            Reply::Deleted(Ok(start)) => {
                let truth = stage.truth.partition(self.session.partition);
                let allowed = truth.deleted_below;
                ensure!(start <= allowed, "I38: deleted up to {start}, but the request was for {allowed}");
                truth.deleted_to = truth.deleted_to.max(start);
                Ok(())
            }
            Reply::Deleted(Err(_)) | Reply::Produced(_) => Ok(()),
        }
    }

    /// Checks a received high watermark. It must never decrease, whichever broker reports it (I12, I20).
    fn hear(&mut self, high_watermark: Offset, stage: &mut Stage) -> Result<()> {
        let truth = stage.truth.partition(self.session.partition);
        let is_known = high_watermark <= truth.high_watermark;
        ensure!(
            is_known,
            "I28: high watermark {high_watermark} was reported, but only {} is committed",
            truth.high_watermark
        );
        ensure!(
            high_watermark >= self.told || truth.losses > 0,
            "I20: the latest offset was {} and is now {high_watermark}",
            self.told
        );
        self.told = high_watermark;
        Ok(())
    }

    fn read(&mut self, read: &Read, stage: &mut Stage) -> Result<()> {
        self.hear(read.high_watermark, stage)?;
        self.session.epoch = self.session.epoch.max(read.leader_epoch);
        let seen = headers(read.batches.clone())?;
        let truth = stage.truth.partition(self.session.partition);
        let first = seen.first().map_or(self.position, |first| Offset(first.base_offset));
        ensure!(
            first <= self.position || truth.is_compacted,
            "I27: the read starts at {first}, but the request was for {}",
            self.position
        );
        let checked = truth.check(&seen, first.min(self.position), read.next_offset);
        checked.with_context(|| format!("I7, I27: read at {}", self.position))?;
        self.last_epoch = seen.last().map(|last| LeaderEpoch(last.leader_epoch)).or(self.last_epoch);
        self.position = read.next_offset;
        stage.truth.reads += seen.len() as u64;
        Ok(())
    }

    fn refused(&mut self, error: &FetchError, stage: &mut Stage) -> Result<()> {
        let truth = stage.truth.partition(self.session.partition);
        match error {
            FetchError::OutOfRange { start, .. }
                if *start > self.position && *start <= truth.deleted_below =>
            {
                self.position = *start;
                self.last_epoch = None;
            }
            FetchError::OutOfRange { .. } | FetchError::Truncated { .. } if truth.losses > 0 => {
                self.position = self.position.min(truth.high_watermark);
                self.last_epoch = None;
            }
            FetchError::OutOfRange { .. } | FetchError::Truncated { .. } => {
                bail!("I31: a consumer at {} (epoch {:?}) received: {error}", self.position, self.last_epoch)
            }
            _ => self.broken(stage),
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
