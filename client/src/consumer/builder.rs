//! [`ConsumerBuilder`]: collects the options and the partitions, and starts a consumer.

use super::{
    Consumer, LogEnd, ReadOptions,
    group::GroupConsumerBuilder,
    start::{Selection, negative_offset, resolve_start, route_error, routes},
    state::AssignedPartition,
};
use crate::{
    ConsumeError, Isolation, OutOfRange, StartAt,
    admin::Admin,
    client_core::{Core, Handle},
    config::FETCH_BUFFER_BYTES_DEFAULT,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

/// While the leaders report no end offsets, `build` checks this often whether the cluster has lost its quorum.
const QUORUM_CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Configures and creates a [`Consumer`].
///
/// ```no_run
/// use cairn_client::{OutOfRange, StartAt};
///
/// # async fn example(client: cairn_client::Client) -> Result<(), cairn_client::Error> {
/// // Start 100 offsets before the end of two partitions, and skip records that retention deletes first.
/// let builder = client.consumer().assign("orders", [0, 1]).from(StartAt::FromEnd(100));
/// let consumer = builder.out_of_range(OutOfRange::Earliest).build().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
#[must_use = "a builder does nothing until `build` is called"]
pub struct ConsumerBuilder {
    client: Arc<Handle>,
    /// The assigned partitions per topic. `None` means all partitions.
    topics: BTreeMap<String, Option<BTreeSet<u32>>>,
    /// The partitions that have their own start offset, with the leader epoch of the preceding record.
    resumed: BTreeMap<(String, u32), (i64, Option<i32>)>,
    start: Option<StartAt>,
    out_of_range: Option<OutOfRange>,
    read_options: ReadOptions,
}

impl ConsumerBuilder {
    pub(crate) fn new(client: Arc<Handle>) -> Self {
        Self {
            client,
            topics: BTreeMap::new(),
            resumed: BTreeMap::new(),
            start: None,
            out_of_range: None,
            read_options: ReadOptions {
                buffer_bytes: FETCH_BUFFER_BYTES_DEFAULT,
                policy: OutOfRange::default(),
                isolation: Isolation::default(),
                rack: String::new(),
            },
        }
    }

    /// Switches to building a member of the named consumer group, whose coordinator assigns the partitions.
    ///
    /// The options set so far carry over. [`from`](Self::from) sets where the group starts in a partition without a
    /// committed offset, and must be `Beginning` (a group's default) or `End`. `build` fails for any other start, and if
    /// partitions were assigned. With `End`, topics and partitions that are created after `build` start at their beginning.
    /// So does a topic without committed offsets that a [pattern](GroupConsumerBuilder::pattern) adds to a group that has some.
    pub fn group(self, name: impl Into<String>) -> GroupConsumerBuilder {
        let has_partitions = !self.topics.is_empty() || !self.resumed.is_empty();
        let Self { client, start, out_of_range, read_options, .. } = self;
        GroupConsumerBuilder::new(client, name.into(), read_options, start, out_of_range, has_partitions)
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

    /// Assigns one partition and starts it at `offset`, whatever [`from`](Self::from) sets. Use it for positions that the
    /// application stores itself.
    ///
    /// `leader_epoch` is that of the record before `offset`, from [`RecordRun::leader_epochs`](crate::RecordRun::leader_epochs).
    /// With it, the consumer detects a log that was truncated below `offset` and has grown again. `build` does not contact
    /// the partition's leader, so its end offset and high watermark are -1 until the broker first reports them.
    pub fn assign_at(
        mut self,
        topic: impl Into<String>,
        partition: u32,
        offset: i64,
        leader_epoch: Option<i32>,
    ) -> Self {
        self.resumed.insert((topic.into(), partition), (offset, leader_epoch));
        self
    }

    /// Sets where to start in every partition. Default [`StartAt::End`].
    pub fn from(mut self, start: StartAt) -> Self {
        self.start = Some(start);
        self
    }

    /// Sets the policy for an offset that is outside the log. Default [`OutOfRange::Error`].
    pub fn out_of_range(mut self, policy: OutOfRange) -> Self {
        self.out_of_range = Some(policy);
        self.read_options.policy = policy;
        self
    }

    /// Sets which records of transactions the consumer returns. Default [`Isolation::ReadCommitted`].
    pub fn isolation(mut self, isolation: Isolation) -> Self {
        self.read_options.isolation = isolation;
        self
    }

    /// Sets how many bytes brokers may push ahead of the application. Default 16 MiB.
    pub fn buffer_bytes(mut self, buffer_bytes: usize) -> Self {
        self.read_options.buffer_bytes = buffer_bytes;
        self
    }

    /// Sets the consumer's rack, matching the brokers' `rack` setting. The consumer reads from an in-sync replica in
    /// that rack if there is one. By default it reads from the leader.
    pub fn rack(mut self, rack: impl Into<String>) -> Self {
        self.read_options.rack = rack.into();
        self
    }

    /// Looks up the partitions and their start offsets, and starts the consumer.
    ///
    /// [`StartAt::Beginning`] and [`StartAt::Offset`] also work on the last running broker of a cluster. See
    /// [`Consumer::started_without_quorum`].
    ///
    /// # Errors
    /// Fails if an option is invalid, a topic or partition does not exist, or no broker responds within the request
    /// timeout.
    pub async fn build(self) -> Result<Consumer, ConsumeError> {
        if self.read_options.buffer_bytes == 0 {
            return Err(ConsumeError::InvalidOptions("buffer_bytes must be at least 1".to_owned()));
        }
        let core = &self.client.core;
        let resumed = self.resumed.keys().map(|(topic, _)| topic);
        let mut names: Vec<&str> = self.topics.keys().chain(resumed).map(String::as_str).collect();
        names.dedup();
        let routes = Box::pin(routes(core, &names)).await?;
        let mut numbers = Vec::with_capacity(self.topics.len());
        for ((topic, chosen), route) in self.topics.iter().zip(&routes) {
            let mut chosen: Vec<u32> = match chosen {
                Some(chosen) => chosen.iter().copied().collect(),
                None => (0..route.partition_count()).collect(),
            };
            chosen.retain(|partition| !self.resumed.contains_key(&(topic.clone(), *partition)));
            numbers.push(chosen);
        }
        let selected: Vec<Selection<'_>> =
            self.topics.keys().map(String::as_str).zip(numbers.iter().map(Vec::as_slice)).collect();
        let proved =
            resolve_start(core, &selected, self.start.unwrap_or_default(), self.read_options.isolation);
        let (starts, started_without_quorum) = tokio::select! {
            biased;
            starts = Box::pin(proved) => (starts?, false),
            starts = Box::pin(self.wait_for_unproved_start(&selected)) => (starts, true),
        };
        let mut partitions = Vec::with_capacity(starts.len());
        let mut starts = starts.into_iter();
        for (route, chosen) in routes.iter().zip(&numbers) {
            for (partition, (offset, end)) in chosen.iter().zip(&mut starts) {
                let mut entry = AssignedPartition::new(route, *partition, offset, end);
                entry.started_without_quorum = started_without_quorum;
                partitions.push(entry);
            }
        }
        for ((topic, partition), (offset, leader_epoch)) in &self.resumed {
            partitions.push(resume_at(core, topic, *partition, *offset, *leader_epoch).await?);
        }
        if partitions.is_empty() {
            let text = "no partition is assigned: call `assign` or `assign_all`".to_owned();
            return Err(ConsumeError::InvalidOptions(text));
        }
        Ok(Consumer::start(self.client, partitions, self.read_options))
    }

    /// Completes only if the start does not depend on the log end, and no reachable broker has a quorum.
    async fn wait_for_unproved_start(&self, selected: &[Selection<'_>]) -> Vec<(i64, LogEnd)> {
        let offset = match self.start.unwrap_or_default() {
            StartAt::Beginning => None,
            StartAt::Offset(offset) => Some(offset),
            _ => return std::future::pending().await,
        };
        let admin = Admin::new(Arc::clone(&self.client));
        let timeout = self.client.core.options.request_timeout;
        let interval = QUORUM_CHECK_INTERVAL.min(timeout / 4);
        'check: loop {
            tokio::time::sleep(interval).await;
            let mut starts = Vec::new();
            for (topic, partitions) in selected {
                let has_quorum = admin.sync_routes(topic).await.unwrap_or(true);
                if !has_quorum && let Some(found) = unproved_start(&admin, topic, partitions, offset).await {
                    starts.extend(found);
                } else {
                    continue 'check;
                }
            }
            return starts;
        }
    }
}

/// Takes the start offsets and log ends from the topic's description, which needs no leadership proof. Returns `None` if a
/// leader is down, or if `offset` is after the end: only a proved leader may reject an offset.
async fn unproved_start(
    admin: &Admin,
    topic: &str,
    partitions: &[u32],
    offset: Option<i64>,
) -> Option<Vec<(i64, LogEnd)>> {
    let described = admin.describe_topic(topic).await.ok()?.partitions;
    let mut starts = Vec::with_capacity(partitions.len());
    for partition in partitions {
        let found = described.iter().find(|found| found.partition == *partition)?;
        let high_watermark = found.high_watermark?;
        let start = offset.or(found.log_start_offset).filter(|start| *start <= high_watermark)?;
        starts.push((start, LogEnd { high_watermark, last_stable: high_watermark }));
    }
    Some(starts)
}

impl Consumer {
    /// Returns whether `build` took end offsets from a broker that had no quorum and could not prove its leadership.
    ///
    /// Other brokers may then have later records. Until the broker first pushes records, [`end_offset`](Self::end_offset)
    /// also ignores open transactions. The records that the consumer returns are committed in either case.
    #[must_use]
    pub fn started_without_quorum(&self) -> bool {
        self.shared.state.lock().partitions.iter().any(|entry| entry.started_without_quorum)
    }
}

/// Returns the state of a partition that starts at a stored position.
async fn resume_at(
    core: &Core,
    topic: &str,
    partition: u32,
    offset: i64,
    leader_epoch: Option<i32>,
) -> Result<AssignedPartition, ConsumeError> {
    if offset < 0 {
        return Err(negative_offset(offset));
    }
    let route = core.route_to(topic, Some(partition)).await.map_err(|error| route_error(topic, error))?;
    if route.partition(partition).is_none() {
        let topic = topic.to_owned();
        let partitions = route.partition_count();
        return Err(ConsumeError::UnknownPartition { topic, partition, partitions });
    }
    let assigned = AssignedPartition::new(&route, partition, offset, LogEnd::UNKNOWN);
    Ok(assigned.with_last_epoch(leader_epoch.unwrap_or(-1)))
}
