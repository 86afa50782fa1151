//! Opens a queue: gets its state and a token from the coordinator, and fits that state to this leader's log.

use super::{
    error::QueueError,
    observation::QueueEvent,
    queue::{Open, Phase, Queue, SlowRead},
    schedule::AT_ONCE,
};
use crate::{EpochRequest, Queues, ServiceBug};
use cairn_base::{
    clock::Monotonic,
    ids::{LeaderEpoch, Offset, TopicPartition},
};
use cairn_coordinator::share::{
    Opened,
    delivery::{Delivery, Snapshot},
};
use cairn_metadata::group_config::OffsetReset;
use cairn_replication::{FetchError, OffsetQuery};
use std::{sync::Arc, time::Duration};
use tokio::sync::watch;

const RETRY_AFTER: Duration = Duration::from_millis(50);
/// The estimate for a queue's first read.
const BYTES_PER_RECORD: usize = 1 << 10;

impl Queues {
    /// Takes a queue from [`Phase::Opening`] to open, or back to closed.
    pub(super) async fn open_queue(&self, queue: Arc<Queue>) {
        let began = self.base.clock.now();
        let opened = loop {
            match self.try_open(&queue).await {
                Err(error)
                    if is_transient(&error)
                        && self.base.clock.now().since(began) < self.options.opens_fail_for =>
                {
                    self.base.sleep(RETRY_AFTER).await;
                }
                opened => break opened,
            }
        };
        let mut state = queue.state.lock();
        match opened {
            Ok(open) => {
                state.phase = Phase::Open(Box::new(open));
                state.failure = None;
                queue.schedule_by(&mut state, AT_ONCE);
                queue.prepared.notify_waiters();
            }
            Err(error) => queue.close(self, &mut state, Some(error)),
        }
    }

    async fn try_open(&self, queue: &Queue) -> Result<Open, QueueError> {
        let partition = queue.partition;
        let image = self.base.image();
        let (epoch, log_start) = self.leadership(partition, None)?;
        let settings = queue.settings(&image)?;
        // The coordinator stores the starts that the settings choose. A partition that has no state even then was added
        // later, or the setting is `earliest`.
        let uses_settings = self.base.planted.is(ServiceBug::JoinBeforeStart)
            || self.base.planted.is(ServiceBug::AddedPartitionStartsAtEnd)
            || self.base.planted.is(ServiceBug::StartSearchedOnEveryOpen);
        let share_settings = image.share_settings(&queue.group);
        let start = match uses_settings && share_settings.offset_reset != OffsetReset::Earliest {
            true => {
                self.find_start(partition, self.start_time(&share_settings), settings.isolation).await?.offset
            }
            false => log_start,
        };
        let Opened { token, snapshot } = self.open_share_state(&queue.group, partition, epoch, start).await?;
        let valid_end = self.valid_end(partition, epoch, &snapshot).await?;
        // Only a loss of records may lower the stored end. A deposed leader's log is merely behind.
        let needs_proof = valid_end < snapshot.end && !self.base.planted.is(ServiceBug::ClampWithoutProof);
        if needs_proof && self.start_proof(partition, epoch).await.is_err() {
            return Err(FetchError::NotLeader.into());
        }
        let (_, log_start) = self.leadership(partition, Some(epoch))?;
        let now = self.queue_time();
        let open = Open {
            delivery: Delivery::open(
                &snapshot,
                epoch,
                log_start..valid_end,
                settings,
                self.options.planted,
                now,
            ),
            token,
            lock_set: self.base.host.random_id().as_u64_pair().1,
            configured: image.index,
            durable: watch::Sender::new(0),
            failing_since: None,
            review_at: Monotonic(now.monotonic.0 + self.options.review_after),
            slow_read: SlowRead::None,
            bytes_per_record: BYTES_PER_RECORD,
            is_sending_letters: false,
            letter_failures: 0,
        };
        self.observe(queue, &open, now, || QueueEvent::Opened(snapshot));
        Ok(open)
    }

    /// The offset up to which this log has the records that the snapshot refers to.
    async fn valid_end(
        &self,
        partition: TopicPartition,
        epoch: LeaderEpoch,
        snapshot: &Snapshot,
    ) -> Result<Offset, FetchError> {
        let latest = self.replicas.list_offset(partition, OffsetQuery::Latest, Some(epoch))?;
        let high_watermark = latest.offset.ok_or(FetchError::NotAvailable)?;
        let Some(stored) = snapshot.leader_epoch.filter(|stored| *stored < epoch) else {
            return Ok(high_watermark);
        };
        let end = self
            .partitions
            .epoch_end(EpochRequest { partition, leader_epoch: Some(epoch), epoch: stored })
            .await;
        match end {
            Ok(end) => Ok(end.map_or(high_watermark, |(_, end)| end.min(high_watermark))),
            // Only the store knows where that epoch ended, but it cannot have ended below a committed record without a loss.
            Err(FetchError::Remote(_)) if !self.has_lost_records_since(partition, stored) => {
                Ok(high_watermark)
            }
            Err(error) => Err(error),
        }
    }

    fn has_lost_records_since(&self, partition: TopicPartition, epoch: LeaderEpoch) -> bool {
        let image = self.base.newest_image();
        image
            .partition(partition)
            .is_none_or(|record| record.loss_events.iter().any(|loss| loss.leader_epoch > epoch))
    }
}

fn is_transient(error: &QueueError) -> bool {
    matches!(
        error,
        QueueError::Unavailable(_)
            | QueueError::Read(
                FetchError::NotAvailable | FetchError::FencedLeaderEpoch { .. } | FetchError::Remote(_)
            )
    )
}
