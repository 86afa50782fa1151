//! Collects the values of a metrics scrape from the broker's components.

use super::{
    cluster_metrics::cluster_values, group_lag::GroupStats, milliseconds, queue_metrics::queue_by_topic,
    quorum::quorum_view,
};
use crate::Status;
use cairn_base::ids::{TopicId, TopicPartition};
use cairn_metadata::ClusterState;
use cairn_replication::{Replicas, ReplicasStatus};
use cairn_telemetry::metrics::{
    ClusterValues, Format, GroupValues, LagValues, Limited, PartitionScrape, ProcessUsage, QueueValues,
    RequestMeters, Scrape, Snapshot, TopicValues,
};
use std::{
    collections::{BTreeMap, HashSet},
    fmt,
    time::Duration,
};

/// Cumulative totals since startup.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    /// Completed syncs that committed records.
    pub syncs: u64,
    /// The total duration of those syncs.
    pub sync_time: Duration,
    /// How long the current journal write or sync has been running, if there is one.
    pub sync_in_flight: Option<Duration>,
    /// Completed produce requests on both listeners.
    pub produces: u64,
    /// The total duration of those requests.
    pub produce_time: Duration,
    /// Records that this broker appended as a leader.
    pub records: u64,
}

impl Totals {
    pub(crate) fn read(replicas: &Replicas, requests: &RequestMeters) -> Self {
        let syncs = replicas.sync_stats();
        let produces = requests.produce_durations();
        Self {
            syncs: syncs.durations.count,
            sync_time: syncs.durations.sum,
            sync_in_flight: syncs.in_flight,
            produces: produces.count,
            produce_time: produces.sum,
            records: replicas.produced_records(),
        }
    }
}

impl Status {
    /// Returns the totals since startup. Takes no lock and never blocks.
    pub fn totals(&self) -> Totals {
        Totals::read(&self.replicas, self.requests())
    }

    /// The request counters of the client listeners.
    pub fn requests(&self) -> &RequestMeters {
        &self.requests
    }

    /// Returns one scrape of all metrics, as OpenMetrics text.
    ///
    /// # Errors
    /// Never in practice.
    pub async fn scrape(&self) -> Result<String, fmt::Error> {
        self.scrape_as(Format::OpenMetrics, true).await
    }

    /// Returns one scrape in `format`, with or without the series of individual partitions.
    pub async fn scrape_as(&self, format: Format, with_partitions: bool) -> Result<String, fmt::Error> {
        let ((groups, omitted_groups), availability) =
            tokio::join!(self.group_stats_and_omitted(), self.observe_availability());
        let this = self.clone();
        let availability = availability.or(Err(fmt::Error))?;
        let recommended_brokers = self.balancer.progress().await.recommended_brokers;
        let render = move || {
            let mut snapshot =
                Snapshot { omit_partitions: !with_partitions, ..this.snapshot(groups, omitted_groups) };
            snapshot.cluster.recommended_brokers = recommended_brokers;
            snapshot.cluster.unreachable_brokers = availability.unreachable.len();
            for topic in &availability.topics {
                snapshot.cluster.unwritable += topic.unwritable.len();
                snapshot.cluster.unreadable += topic.unreadable.len();
            }
            this.metrics.render_snapshot(snapshot).map(|text| format.convert(text))
        };
        tokio::task::spawn_blocking(render).await.unwrap_or(Err(fmt::Error))
    }

    /// Reads all values. Blocks.
    fn snapshot(&self, groups: Vec<GroupStats>, omitted_groups: usize) -> Snapshot {
        let image = self.base.image();
        let status = self.replicas.status();
        let quorum = quorum_view(&self.metadata);
        let (partitions, topics) = self.replica_values(&image);
        let scrape = Scrape { partitions, ..self.broker_values(&image, &status) };
        // Without contact, the last known leader may no longer be the controller.
        let controller = quorum.leader.filter(|_| scrape.has_quorum_contact);
        let directory = self.directories.fullest().0;
        let now_ms = self.base.clock.wall_ms();
        let clock_offset_ms = self.base.clock.machine_ms().saturating_sub(now_ms);
        let (queues, groups): (Vec<_>, Vec<_>) = groups.into_iter().partition(|group| group.is_queue);
        let queue_topics = queues.iter().flat_map(|queue| queue_by_topic(queue, &image, now_ms)).collect();
        let lags = groups.iter().flat_map(|group| lag_by_topic(group, &image, now_ms)).collect();
        let live: HashSet<&String> = groups
            .iter()
            .chain(&queues)
            .filter(|group| group.members > 0)
            .map(|group| &group.group)
            .collect();
        // Abandoned groups have the most lag, so those without members stay in the order of their last use.
        let lags = Limited::new(lags, |lag: &LagValues| live.contains(&lag.group).then_some(lag.records));
        let queue_topics = Limited::new(queue_topics, |queue: &QueueValues| {
            (live.contains(&queue.group), queue.unfinished, queue.waiting)
        });
        let group_values =
            |GroupStats { group, members, rebalances, .. }| GroupValues { group, members, rebalances };
        let changes = *self.partition_changes.lock();
        Snapshot {
            scrape,
            omit_partitions: false,
            broker: self.base.id,
            cluster_id: image.cluster.map(|cluster| cluster.to_string()).unwrap_or_default(),
            cluster: ClusterValues {
                controller,
                term: quorum.term,
                voters: quorum.voters.len(),
                ..cluster_values(&image)
            },
            is_controller: controller == Some(self.base.id),
            leader_partitions: status.leading,
            changes,
            followers: self.replicas.follower_lag(),
            produced_records: self.replicas.produced_records(),
            syncs: self.replicas.sync_stats(),
            disk_loads: self.directories.loads(&self.replicas),
            directory_size_bytes: directory.total_bytes().unwrap_or(0),
            clock_offset_ms,
            is_age_deletion_delayed: self.base.clock.deletion_problem().is_some(),
            requests: self.requests().totals(),
            libraries: self.base.security().clients().libraries(self.base.clock.now()),
            topics: Limited::new(topics, |topic| {
                (topic.traffic.produced_bytes + topic.traffic.fetched_bytes, topic.size_bytes)
            }),
            groups: Limited::new(groups.into_iter().map(group_values).collect(), |group| group.members)
                .and_omitted(omitted_groups),
            lags: lags.and_omitted(omitted_groups),
            queues: Limited::new(queues.into_iter().map(group_values).collect(), |queue| queue.members),
            queue_topics,
            transactions: self.transactions.transaction_values(),
            schemas: self.schema_registry.loaded().map(|snapshot| snapshot.counts()),
            tier: self.tier_values(&image),
            certificates: self.base.security().certificates().expiries(),
            budgets: self.base.admission.budgets().usage().into(),
            process: ProcessUsage::read(),
            start_time: self.start_time,
        }
    }

    /// Returns the values of the replicas on this broker, and of their topics.
    fn replica_values(&self, image: &ClusterState) -> (Vec<PartitionScrape>, Vec<TopicValues>) {
        let mut partitions = Vec::new();
        let mut topics = Vec::new();
        for (id, traffic) in self.replicas.topic_traffic() {
            let Some(topic) = image.topic(id) else { continue };
            let mut size_bytes = 0;
            for (partition, _) in topic.numbered() {
                let Some(state) = self.replicas.describe(TopicPartition { topic: id, partition }) else {
                    continue;
                };
                size_bytes += state.size_bytes;
                partitions.push(PartitionScrape {
                    topic: topic.name.clone(),
                    partition: partition.get(),
                    log_start_offset: state.log_start.get(),
                    high_watermark: state.high_watermark.get(),
                    log_end_offset: state.log_end.get(),
                    size_bytes: state.size_bytes,
                });
            }
            topics.push(TopicValues { topic: topic.name.clone(), traffic, size_bytes });
        }
        (partitions, topics)
    }

    fn broker_values(&self, image: &ClusterState, status: &ReplicasStatus) -> Scrape {
        let count = |value: usize| u64::try_from(value).unwrap_or(u64::MAX);
        let records = image.topics.values().flat_map(|topic| &topic.partitions);
        let compaction = status.store.compaction;
        Scrape {
            ready: self.readiness.not_ready_reason().is_none()
                && self.readiness.pending_stop_reason().is_none()
                && status.failure.is_none()
                && self.replicas.stall_reason().is_none()
                && self.catch_up_reason(false).is_none(),
            directory_healthy: status.directories.iter().all(|directory| directory.failure.is_none())
                && self.directories.missing().is_empty(),
            has_quorum_contact: self.metadata.has_quorum_contact(),
            uptime_ms: milliseconds(self.base.clock.now().since(self.started)),
            metadata_index: image.index.get(),
            free_bytes: self.directories.fullest().1,
            log_bytes: status.store.log_bytes,
            journal_uncheckpointed_bytes: status.store.journal_bytes_uncheckpointed,
            request_memory_bytes: count(self.base.admission.request_memory_used()),
            compaction_rounds: compaction.rounds,
            compaction_read_bytes: compaction.bytes_read,
            compaction_written_bytes: compaction.bytes_written,
            compaction_freed_bytes: compaction.bytes_freed,
            compaction_segments_skipped: compaction.segments_left_alone,
            compaction_waiting: count(compaction.logs_waiting),
            scrub_passes: status.store.scrub.passes,
            scrub_read_bytes: status.store.scrub.bytes_read,
            damaged_ranges: count(status.store.damaged.len()),
            loss_events: count(records.map(|record| record.loss_events.len()).sum()),
            partitions: Vec::new(),
        }
    }
}

/// Aggregates a group's lag over the partitions of each topic.
fn lag_by_topic(group: &GroupStats, image: &ClusterState, now_ms: i64) -> Vec<LagValues> {
    let mut topics = BTreeMap::<TopicId, LagValues>::new();
    for lag in &group.partitions {
        let values = topics.entry(lag.partition.topic).or_default();
        if lag.is_beyond_end() {
            values.offsets_beyond_end += 1;
            continue;
        }
        values.records = Some(values.records.unwrap_or(0) + lag.records());
        values.age = values.age.max(lag.age(now_ms));
    }
    for partition in &group.unknown {
        topics.entry(partition.topic).or_default().unknown_partitions += 1;
    }
    let named = |(id, values)| {
        Some(LagValues { group: group.group.clone(), topic: image.topic(id)?.name.clone(), ..values })
    };
    topics.into_iter().filter_map(named).collect()
}
