//! Sums up where a topic has a key, and writes the tombstones for those places.

use crate::support::{
    failure::Failure, key_search::require_complete, progress::Progress, session::Session, table::counted,
};
use bytes::Bytes;
use cairn_client::{Admin, ConsumedRecord, Isolation, Record, SearchKey, TopicDescription};
use std::collections::{BTreeMap, BTreeSet};

/// The records of one key, including those of open and aborted transactions.
#[derive(Default)]
pub(super) struct Matches {
    /// The number of records that are not tombstones.
    pub(super) values: u64,
    /// The greatest timestamp of those.
    pub(super) newest_ms: i64,
    /// The offset of each partition's last record.
    pub(super) last_offsets: BTreeMap<u32, i64>,
    /// The partitions that have a value.
    value_partitions: BTreeSet<u32>,
    /// The last record of each stored key in each partition. Compaction compares bytes, so each needs its own tombstone.
    latest: BTreeMap<(u32, Bytes), ConsumedRecord>,
}

impl Matches {
    pub(super) async fn find(
        admin: &Admin,
        topic: &TopicDescription,
        key: &SearchKey,
    ) -> Result<Self, Failure> {
        let name = &topic.summary.name;
        let partitions = Vec::from_iter(0..topic.summary.partitions);
        let search = admin.find_key(name, &partitions, key.clone(), Isolation::ReadUncommitted).await?;
        let mut search = search.without_values();
        let bar = Progress::records(0);
        let mut matches = Self::default();
        while let Some(records) = search.next().await? {
            records.into_iter().for_each(|record| matches.add(record));
            let (searched, total) = search.progress();
            bar.set(searched, total);
        }
        require_complete(name, &search)?;
        Ok(matches)
    }

    fn add(&mut self, record: ConsumedRecord) {
        if record.value.is_some() {
            self.values += 1;
            self.newest_ms = self.newest_ms.max(record.timestamp_ms);
            self.value_partitions.insert(record.partition);
        }
        self.last_offsets.insert(record.partition, record.offset);
        self.latest.insert((record.partition, record.key.clone().unwrap_or_default()), record);
    }

    /// The number of different stored keys.
    pub(super) fn encodings(&self) -> usize {
        self.latest.keys().map(|(_, key)| key).collect::<BTreeSet<_>>().len()
    }

    /// Whether a tombstone follows every value.
    pub(super) fn is_deleted(&self) -> bool {
        self.latest.values().all(|record| record.value.is_none())
    }

    pub(super) fn describe(&self) -> String {
        if self.values == 0 {
            return "no value of the key".into();
        }
        let partitions = counted(self.value_partitions.len() as u64, "partition");
        format!("{} of the key in {partitions}", counted(self.values, "value"))
    }

    /// Writes a tombstone also after an existing one, which may be aborted or have personal data in its headers.
    pub(super) async fn write_tombstones(&self, session: &Session, topic: &str) -> Result<(), Failure> {
        if self.latest.is_empty() {
            return Ok(());
        }
        let producer = session.client.producer().build().await?;
        for ((partition, key), latest) in &self.latest {
            let tombstone = Record::to(topic).partition(*partition).key(key.clone()).null_value();
            // The search returns only the header with the key's schema id, which validation and decoders need.
            let tombstone = latest.headers.iter().fold(tombstone, Record::raw_header);
            producer.send_and_wait(tombstone).await.map_err(|error| {
                let failure = Failure::from(error);
                let message =
                    format!("cannot write a tombstone to partition {partition}: {}", failure.message);
                Failure::new(failure.exit, message).advise(
                    "the erasure has not started; remove the cause and run this command again. A key from before \
                     confluent.key.schema.validation was set needs that setting off",
                )
            })?;
        }
        Ok(())
    }
}
