//! Reads records that are only in the remote store while the store has a fault. The checker compares them with the sends.

use crate::support::failure::Failure;
use cairn_checker::{
    history::{Reader, Reading, Recorder},
    workload::FINAL_CONSUMER,
};
use cairn_client::{Client, StoreCondition, TierBroker, TierPartition, TopicAlteration};
use std::{collections::BTreeMap, ops::Range, time::Duration};
use tokio::time::{sleep, timeout};

const READER: Reader = Reader::Standalone(FINAL_CONSUMER + 1);
const LOCAL_RETENTION: &str = "local.retention.ms";
const SEGMENT_AGE: &str = "segment.ms";
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The offsets to read in each partition.
pub(super) type Ranges = BTreeMap<u32, Range<i64>>;

/// Waits until the brokers have reached the store. A new cluster rejects tiered topics before that.
pub(super) async fn wait_for_store(client: &Client, limit: Duration) -> Result<(), Failure> {
    let is_ready = |broker: &TierBroker| broker.condition == StoreCondition::Ok;
    let wait = async {
        while !client.admin().tier_status().await.is_ok_and(|status| status.brokers.iter().all(is_ready)) {
            sleep(POLL_INTERVAL).await;
        }
    };
    let failure =
        |_elapsed| Failure::failed(format!("the brokers did not reach the object store within {limit:?}"));
    timeout(limit, wait).await.map_err(failure)
}

/// A consumer of the workload's topic.
pub(super) struct ColdReader<'a> {
    pub(super) client: &'a Client,
    pub(super) topic: &'a str,
    pub(super) recorder: &'a Recorder,
}

impl ColdReader<'_> {
    /// Makes the brokers delete their copy of some records in every partition, and returns those. The records are uploaded during
    /// this call, so no earlier read has cached them.
    pub(super) async fn prepare(&self) -> Result<Ranges, Failure> {
        let admin = self.client.admin();
        let alteration = || TopicAlteration::of(self.topic);
        let before = self.partitions().await?;
        admin.alter_topic(alteration().config(LOCAL_RETENTION, "1000").config(SEGMENT_AGE, "1000")).await?;
        loop {
            sleep(POLL_INTERVAL).await;
            let ranges = before.iter().zip(self.partitions().await?).map(|(before, now)| {
                let range = before.remote_end.unwrap_or(0)..now.local_start?;
                (!range.is_empty()).then_some((now.partition, range))
            });
            if let Some(ranges) = ranges.collect::<Option<Ranges>>() {
                // The `corrupt` fault needs closed segments that stay.
                admin
                    .alter_topic(alteration().reset_config(LOCAL_RETENTION).reset_config(SEGMENT_AGE))
                    .await?;
                return Ok(ranges);
            }
        }
    }

    /// Reads the ranges, however long that takes. Fails on any error, because a fault of the store must only delay a consumer.
    pub(super) async fn read(&self, ranges: &Ranges) -> Result<(), Failure> {
        let mut builder = self.client.consumer();
        let mut readings = BTreeMap::new();
        for (partition, range) in ranges {
            builder = builder.assign_at(self.topic, *partition, range.start, None);
            readings.insert(*partition, Reading::begin(READER, *partition, range.start));
        }
        let mut consumer = builder.build().await?;
        while readings.values().zip(ranges.values()).any(|(reading, range)| reading.read_to < range.end) {
            let run =
                consumer.next_batch().await.ok_or_else(|| Failure::failed("the consumer has closed"))??;
            let Some(reading) = readings.get_mut(&run.partition_number()) else { continue };
            for record in run {
                let record = record?;
                reading.record_read(record.offset, record.key.as_deref(), record.value.as_deref());
                reading.read_to = record.offset + 1;
            }
        }
        readings.into_values().for_each(|reading| self.recorder.add_reading(reading));
        Ok(())
    }

    /// Waits until every broker reports a working store, and has uploaded the records that are committed now.
    pub(super) async fn wait_for_uploads(&self) -> Result<(), Failure> {
        let before = self.partitions().await?;
        loop {
            let status = self.client.admin().tier_status().await?;
            let now = self.partitions().await?;
            // A corrupt download stays in the status until that broker reads the object again.
            let works = |condition| matches!(condition, StoreCondition::Ok | StoreCondition::Corrupt);
            if status.brokers.iter().all(|broker| works(broker.condition))
                && before.iter().zip(now).all(|(before, now)| now.remote_end >= before.high_watermark)
            {
                return Ok(());
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn partitions(&self) -> Result<Vec<TierPartition>, Failure> {
        let mut topics = self.client.admin().tier_status().await?.topics.into_iter();
        let found = topics.find(|topic| topic.name == self.topic).map(|topic| topic.partitions);
        found.ok_or_else(|| Failure::failed(format!("topic {} was deleted during the run", self.topic)))
    }
}
