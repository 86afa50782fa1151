//! [`ConsumerBuilder`], and the lookup of each partition's start offset.

use super::{Consumer, ReadOptions, group::GroupConsumerBuilder, state::Assigned};
use crate::{
    ConsumeError, OffsetAt, OutOfRange, StartAt,
    admin::{OffsetsError, leader_offsets},
    client::{Core, Handle},
    config::FETCH_BUFFER_BYTES_DEFAULT,
    retry::code_name,
    routing::RouteError,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// Configures and creates a [`Consumer`].
#[derive(Clone, Debug)]
#[must_use = "a builder does nothing until `build` is called"]
pub struct ConsumerBuilder {
    client: Arc<Handle>,
    /// The assigned partitions per topic. `None` means all partitions.
    topics: BTreeMap<String, Option<BTreeSet<u32>>>,
    start: StartAt,
    reading: ReadOptions,
}

impl ConsumerBuilder {
    pub(crate) fn new(client: Arc<Handle>) -> Self {
        Self {
            client,
            topics: BTreeMap::new(),
            start: StartAt::default(),
            reading: ReadOptions {
                buffer_bytes: FETCH_BUFFER_BYTES_DEFAULT,
                policy: OutOfRange::default(),
                rack: String::new(),
            },
        }
    }

    /// Switches to building a member of the named consumer group, whose coordinator assigns the partitions. Of the
    /// options set so far, only the buffer size and the rack carry over.
    pub fn group(self, name: impl Into<String>) -> GroupConsumerBuilder {
        GroupConsumerBuilder::new(self.client, name.into(), self.reading)
    }

    /// Assigns these partitions of a topic to the consumer.
    pub fn assign(mut self, topic: impl Into<String>, partitions: impl IntoIterator<Item = u32>) -> Self {
        if let Some(assigned) = self.topics.entry(topic.into()).or_insert_with(|| Some(BTreeSet::new())) {
            assigned.extend(partitions);
        }
        self
    }

    /// Assigns all partitions that the topic has when `build` is called.
    pub fn assign_all(mut self, topic: impl Into<String>) -> Self {
        self.topics.insert(topic.into(), None);
        self
    }

    /// Sets where to start in every partition. Default [`StartAt::End`].
    pub fn from(mut self, start: StartAt) -> Self {
        self.start = start;
        self
    }

    /// Sets the policy for an offset that is outside the log. Default [`OutOfRange::Error`].
    pub fn out_of_range(mut self, policy: OutOfRange) -> Self {
        self.reading.policy = policy;
        self
    }

    /// Sets how many bytes brokers may push ahead of the application. Default 16 MiB.
    pub fn buffer_bytes(mut self, buffer_bytes: usize) -> Self {
        self.reading.buffer_bytes = buffer_bytes;
        self
    }

    /// Sets the consumer's rack, matching the brokers' `rack` setting. The consumer reads from an in-sync replica in
    /// that rack if there is one. By default it reads from the leader.
    pub fn rack(mut self, rack: impl Into<String>) -> Self {
        self.reading.rack = rack.into();
        self
    }

    /// Looks up the partitions and their start offsets, and starts the consumer.
    ///
    /// # Errors
    /// Fails if an option is invalid, a topic or partition does not exist, or no broker responds within the request
    /// timeout.
    pub async fn build(self) -> Result<Consumer, ConsumeError> {
        if self.reading.buffer_bytes == 0 {
            return Err(ConsumeError::InvalidOptions("buffer_bytes must be at least 1".to_owned()));
        }
        let core = &self.client.core;
        let mut partitions = Vec::new();
        for (topic, chosen) in &self.topics {
            let route = core.route(topic).await.map_err(|error| no_route(topic, error))?;
            let chosen: Vec<u32> = match chosen {
                Some(chosen) => chosen.iter().copied().collect(),
                None => (0..route.partition_count()).collect(),
            };
            let starts = resolve(core, topic, &chosen, self.start).await?;
            let assigned = chosen.iter().zip(starts);
            partitions.extend(assigned.map(|(partition, (offset, high_watermark))| {
                Assigned::new(&route, *partition, offset, high_watermark)
            }));
        }
        if partitions.is_empty() {
            let text = "no partition is assigned: call `assign` or `assign_all`".to_owned();
            return Err(ConsumeError::InvalidOptions(text));
        }
        Ok(Consumer::start(self.client, partitions, self.reading))
    }
}

/// Returns the offset to start at and the high watermark of each partition.
pub(super) async fn resolve(
    core: &Core,
    topic: &str,
    partitions: &[u32],
    start: StartAt,
) -> Result<Vec<(i64, i64)>, ConsumeError> {
    let ask = async |at| {
        let queries: Vec<_> = partitions.iter().map(|partition| (*partition, at)).collect();
        let answers = leader_offsets(core, topic, &queries).await;
        let answers = answers.map_err(|error| no_offset(topic, partitions, error))?;
        Ok::<Vec<Option<i64>>, ConsumeError>(answers.into_iter().map(|answer| answer.offset).collect())
    };
    let ends: Vec<i64> = ask(OffsetAt::Latest).await?.into_iter().map(|end| end.unwrap_or(0)).collect();
    let starts: Vec<i64> = match start {
        StartAt::End => ends.clone(),
        StartAt::Offset(offset) if offset < 0 => {
            return Err(ConsumeError::InvalidOptions(format!(
                "offset {offset} is negative: it must be 0 or greater"
            )));
        }
        StartAt::Offset(offset) => vec![offset; ends.len()],
        StartAt::Beginning => ask(OffsetAt::Earliest).await?.into_iter().map(|at| at.unwrap_or(0)).collect(),
        StartAt::FromEnd(count) => {
            let earliest = ask(OffsetAt::Earliest).await?;
            let count = i64::try_from(count).unwrap_or(i64::MAX);
            let pairs = ends.iter().zip(earliest);
            pairs.map(|(end, earliest)| end.saturating_sub(count).max(earliest.unwrap_or(0))).collect()
        }
        StartAt::Timestamp(timestamp_ms) => {
            let found = ask(OffsetAt::Timestamp(timestamp_ms)).await?;
            ends.iter().zip(found).map(|(end, found)| found.unwrap_or(*end)).collect()
        }
    };
    Ok(starts.into_iter().zip(ends).collect())
}

pub(super) fn no_route(topic: &str, error: RouteError) -> ConsumeError {
    match error {
        RouteError::Missing => ConsumeError::UnknownTopic { topic: topic.to_owned() },
        RouteError::Unreachable(reason) => ConsumeError::Unreachable(reason),
        RouteError::Closed => ConsumeError::Closed,
    }
}

pub(crate) fn no_offset(topic: &str, partitions: &[u32], error: OffsetsError) -> ConsumeError {
    match error {
        OffsetsError::Route(error) => no_route(topic, error),
        OffsetsError::UnknownPartition { partition, partitions } => {
            ConsumeError::UnknownPartition { topic: topic.to_owned(), partition, partitions }
        }
        OffsetsError::Unreachable(reason) => ConsumeError::Unreachable(reason),
        OffsetsError::Refused { code, reason } => ConsumeError::Refused {
            topic: topic.to_owned(),
            partition: partitions.first().copied().unwrap_or(0),
            code: code_name(code),
            reason,
        },
    }
}
