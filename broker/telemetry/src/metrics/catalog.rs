//! Declares every metric with its name, help text and labels. Both a scrape and `docs/reference/metrics.md` are written from these
//! declarations. Released names never change.

use super::{
    BrokerState, ClusterValues, GroupValues, LagValues, Metrics, PartitionScrape, QueueValues, Scrape,
    Snapshot, TierValues, TopicValues, TransactionValues,
    writer::{
        Counter, Gauge,
        Label::{Number, Text},
        Writer,
    },
};
use cairn_replication::{DiskLimit, DiskLoad, Traffic};
use std::fmt;

/// Writes all metrics.
pub(super) fn write(out: &mut Writer<'_>, metrics: &Metrics, snapshot: &Snapshot) -> fmt::Result {
    cluster(out, &snapshot.cluster, snapshot.scrape.loss_events)?;
    broker(out, snapshot)?;
    replication(out, snapshot)?;
    requests(out, metrics, snapshot)?;
    traffic(out, metrics, snapshot)?;
    storage(out, snapshot)?;
    disk_load(out, &snapshot.disk_loads)?;
    tier(out, &snapshot.tier)?;
    topics(out, &snapshot.topics.kept)?;
    groups(out, &snapshot.groups.kept, &snapshot.lags.kept)?;
    queues(out, &snapshot.queues.kept, &snapshot.queue_topics.kept)?;
    transactions(out, &snapshot.transactions)?;
    schemas(out, snapshot)?;
    security(out, metrics, snapshot)?;
    memory(out, snapshot)?;
    process(out, snapshot)?;
    partitions(out, if snapshot.omit_partitions { &[] } else { &snapshot.scrape.partitions })
}

#[rustfmt::skip]
fn cluster(out: &mut Writer<'_>, cluster: &ClusterValues, loss_events: u64) -> fmt::Result {
    out.section("Cluster", "Every broker reports these for the whole cluster. Aggregate them with `max`, never with `sum`.")?;
    let count = |state| cluster.brokers.iter().filter(|(_, other)| *other == state).count();
    let states = [("live", BrokerState::Live), ("shutting_down", BrokerState::ShuttingDown), ("fenced", BrokerState::Fenced)];
    let states = states.map(|(name, state)| ([Text(name)], Gauge(count(state))));
    out.family("cairn_brokers", "Registered brokers by state: live, shutting_down or fenced. A stopped or dead broker is fenced", ["state"], states)?;
    let fenced = cluster.brokers.iter().map(|(id, state)| ([Number(id.get())], flag(*state == BrokerState::Fenced)));
    out.family("cairn_broker_fenced", "1 for each fenced broker, 0 for the others", ["broker"], fenced)?;
    let demoted = cluster.brokers.iter().map(|(id, _)| ([Number(id.get())], flag(cluster.demoted.contains(id))));
    out.family("cairn_broker_demoted", "1 for each demoted broker, 0 for the others", ["broker"], demoted)?;
    out.single("cairn_brokers_unreachable", "Unfenced brokers that do not respond to this broker while it has no quorum contact", Gauge(cluster.unreachable_brokers))?;
    out.single("cairn_topics", "Topics, including internal ones", Gauge(cluster.topics))?;
    out.single("cairn_cluster_partitions", "Partitions of all topics", Gauge(cluster.partitions))?;
    out.single("cairn_partitions_unwritable", "Partitions in which writes with acks=all fail. Stays current without a quorum", Gauge(cluster.unwritable))?;
    out.single("cairn_partitions_unreadable", "Partitions without a leader that responds. Stays current without a quorum", Gauge(cluster.unreadable))?;
    out.single("cairn_partitions_offline", "Partitions without a leader", Gauge(cluster.offline))?;
    out.single("cairn_partitions_under_min_isr", "Partitions with fewer in-sync replicas than min.insync.replicas", Gauge(cluster.under_min_isr))?;
    out.single("cairn_partitions_under_replicated", "Partitions with a replica outside the ISR, other than one that a reassignment is adding", Gauge(cluster.under_replicated))?;
    out.single("cairn_partitions_reassigning", "Partitions that are being reassigned", Gauge(cluster.reassigning))?;
    out.single("cairn_partitions_not_on_preferred_leader", "Partitions whose leader is not their first replica", Gauge(cluster.not_on_preferred_leader))?;
    out.single("cairn_loss_events", "Elections in the cluster after which acknowledged records may be missing", Gauge(loss_events))?;
    let controller = cluster.controller.map_or(-1, |id| i64::from(id.get()));
    out.single("cairn_controller_id", "Broker id of the controller, or -1 if this broker is in contact with none", Gauge(controller))?;
    out.single("cairn_quorum_term", "Term of the metadata quorum, which rises with each controller election", Gauge(cluster.term))?;
    out.single("cairn_quorum_voters", "Voters of the metadata quorum", Gauge(cluster.voters))?;
    out.single("cairn_rebalancing", "1 while a rebalance is in progress", flag(cluster.is_rebalancing))?;
    out.optional("cairn_recommended_brokers", "Brokers that the cluster's data and traffic need. Only the controller reports it", cluster.recommended_brokers.map(Gauge))?;
    out.single("cairn_feature_level", "Feature level of the cluster", Gauge(cluster.feature_level))
}

#[rustfmt::skip]
fn broker(out: &mut Writer<'_>, snapshot: &Snapshot) -> fmt::Result {
    let Snapshot { scrape, topics, groups, lags, queues, queue_topics, .. } = snapshot;
    out.section("Broker", "The state of the scraped broker.")?;
    let build = [Text(env!("CARGO_PKG_VERSION")), Number(snapshot.broker.get()), Text(&snapshot.cluster_id)];
    out.family("cairn_build_info", "Always 1. The labels give the version, the broker id and the cluster id", ["version", "broker", "cluster"], [(build, flag(true))])?;
    out.single("cairn_ready", "1 when the broker is serving requests", flag(scrape.ready))?;
    out.single("cairn_quorum_contact", "1 while in contact with the metadata quorum", flag(scrape.has_quorum_contact))?;
    out.single("cairn_controller_active", "1 on the controller. The sum over all brokers should be 1", flag(snapshot.is_controller))?;
    out.single("cairn_uptime_ms", "Milliseconds since startup", Gauge(scrape.uptime_ms))?;
    out.single("cairn_metadata_index", "Newest applied metadata command", Gauge(scrape.metadata_index))?;
    let omitted = [("topic", topics.omitted), ("group", groups.omitted), ("group_topic", lags.omitted), ("queue", queues.omitted), ("queue_topic", queue_topics.omitted)];
    let omitted = omitted.map(|(kind, count)| ([Text(kind)], Gauge(count)));
    out.family("cairn_series_omitted", "Entries that the cardinality limit left out of this scrape, by kind: topic, group, group_topic, queue or queue_topic", ["kind"], omitted)
}

#[rustfmt::skip]
fn replication(out: &mut Writer<'_>, snapshot: &Snapshot) -> fmt::Result {
    let Snapshot { changes, followers, .. } = snapshot;
    out.section("Replication", "Only a partition's leader counts its elections, ISR changes and follower lag, so `sum` gives the cluster's total.")?;
    out.single("cairn_partitions", "Partitions with a replica on this broker", Gauge(snapshot.scrape.partitions.len()))?;
    out.single("cairn_leader_partitions", "Partitions that this broker leads", Gauge(snapshot.leader_partitions))?;
    out.single("cairn_leader_elections_total", "Elections of this broker as the leader of an existing partition", Counter(changes.elections))?;
    out.single("cairn_isr_shrinks_total", "Replicas that left an ISR", Counter(changes.isr_shrinks))?;
    out.single("cairn_isr_expands_total", "Replicas that joined an ISR", Counter(changes.isr_expands))?;
    let records = followers.iter().map(|(id, lag)| ([Number(id.get())], Gauge(lag.records)));
    out.family("cairn_follower_lag_records", "Records that the follower has not replicated. A lower bound if it has not contacted this leader since the election", ["follower"], records)?;
    let seconds = followers.iter().map(|(id, lag)| ([Number(id.get())], Gauge(lag.time.as_secs_f64())));
    out.family("cairn_follower_lag_seconds", "Longest time since the follower was caught up in a partition. Aggregate with max", ["follower"], seconds)
}

#[rustfmt::skip]
fn requests(out: &mut Writer<'_>, metrics: &Metrics, snapshot: &Snapshot) -> fmt::Result {
    let apis = &snapshot.requests;
    out.section("Requests", "`listener` is `kafka` or `grpc`, and `api` is the name of the Kafka API or the gRPC method.")?;
    let counts = apis.iter().map(|api| ([Text(api.listener), Text(&api.api)], Counter(api.requests)));
    out.family("cairn_requests_total", "Completed requests. On gRPC streams, each produced batch and each pushed response counts as one", ["listener", "api"], counts)?;
    let errors = apis.iter().flat_map(|api| {
        api.errors.iter().map(move |(error, count)| ([Text(api.listener), Text(&api.api), Text(error)], Counter(*count)))
    });
    out.family("cairn_request_errors_total", "Requests that failed in whole or in part, by the first error code of the response", ["listener", "api", "error"], errors)?;
    let timed = apis.iter().filter(|api| (api.listener, &*api.api) != ("grpc", "Fetch"));
    let durations = timed.map(|api| ([Text(api.listener), Text(&api.api)], api.durations));
    out.family("cairn_request_duration_seconds", "Time to handle a request, including waits for replication, records or group members", ["listener", "api"], durations)?;
    out.live("cairn_errors_total", "Errors of individual partitions in produce and fetch responses", &["operation", "error"], &metrics.errors)?;
    out.live("cairn_connections", "Connections of clients and of other brokers", &[], &metrics.connections)?;
    let libraries = snapshot.libraries.iter().map(|([name, version], count)| ([Text(name), Text(version)], Gauge(*count)));
    out.family("cairn_client_connections", "Open connections of clients, by the library that they announce. The 100 most common versions have their own series, and the library `(other)` has the rest", ["library", "version"], libraries)?;
    out.live("cairn_connections_refused_total", "Connections rejected because connection-memory-bytes-max, connections-max or the limit of open files was reached", &[], &metrics.connections_rejected)?;
    out.live("cairn_streams", "Open gRPC produce and fetch streams", &[], &metrics.streams)
}

#[rustfmt::skip]
fn traffic(out: &mut Writer<'_>, metrics: &Metrics, snapshot: &Snapshot) -> fmt::Result {
    out.section("Traffic", "The scraped broker's traffic with clients, on both listeners.")?;
    out.live("cairn_produce_requests_total", "Batches received", &[], &metrics.produce_requests)?;
    out.live("cairn_produce_bytes_total", "Bytes of batches received", &[], &metrics.produce_bytes)?;
    out.single("cairn_produce_records_total", "Records appended as the leader, including those of internal topics", Counter(snapshot.produced_records))?;
    if let Some(histogram) = &metrics.produce_seconds {
        out.live("cairn_produce_duration_seconds", "Time from the admission of a batch to its response", &[], histogram)?;
    }
    out.live("cairn_fetch_responses_total", "Responses sent to consumers", &[], &metrics.fetch_responses)?;
    out.live("cairn_fetch_bytes_total", "Bytes of batches sent to consumers", &[], &metrics.fetch_bytes)?;
    out.live("cairn_cold_reads_total", "Reads that waited for the disk", &[], &metrics.cold_reads)?;
    out.single("cairn_request_memory_bytes", "Bytes of batches not yet appended to their logs", Gauge(snapshot.scrape.request_memory_bytes))
}

#[rustfmt::skip]
fn storage(out: &mut Writer<'_>, snapshot: &Snapshot) -> fmt::Result {
    let scrape: &Scrape = &snapshot.scrape;
    out.section("Storage", "The scraped broker's data directories. The size and the free space are those of the one with the least free space.")?;
    out.single("cairn_directory_healthy", "1 when every data directory accepts appends", flag(scrape.directory_healthy))?;
    out.single("cairn_directory_size_bytes", "Size of the file system", Gauge(snapshot.directory_size_bytes))?;
    out.single("cairn_directory_free_bytes", "Space left on the file system", Gauge(scrape.free_bytes))?;
    out.single("cairn_log_bytes", "Bytes of all logs", Gauge(scrape.log_bytes))?;
    out.single("cairn_age_deletion_delayed", "1 while deletion by age waits because the time is not confirmed", flag(snapshot.is_age_deletion_delayed))?;
    out.single("cairn_clock_offset_seconds", "The machine's clock minus the cluster's time; 0 while they agree to within 5 s", Gauge(snapshot.clock_offset_ms / 1000))?;
    out.single("cairn_fsync_duration_seconds", "Duration of the syncs that commit records", snapshot.syncs.durations)?;
    let in_flight = snapshot.syncs.in_flight.unwrap_or_default().as_secs_f64();
    out.single("cairn_fsync_in_flight_seconds", "Age of the running journal write or sync, or 0. Keeps rising while the disk hangs", Gauge(in_flight))?;
    out.single("cairn_journal_uncheckpointed_bytes", "Journal bytes that a restart would read", Gauge(scrape.journal_uncheckpointed_bytes))?;
    out.single("cairn_damaged_ranges", "Corrupt record ranges that cannot be served", Gauge(scrape.damaged_ranges))?;
    out.single("cairn_scrub_passes_total", "Completed scrub passes over all records", Counter(scrape.scrub_passes))?;
    out.single("cairn_scrub_read_bytes_total", "Bytes read by the scrubber", Counter(scrape.scrub_read_bytes))?;
    out.single("cairn_compaction_waiting", "Partitions that may be due for compaction", Gauge(scrape.compaction_waiting))?;
    out.single("cairn_compaction_rounds_total", "Rounds of compaction over a partition", Counter(scrape.compaction_rounds))?;
    out.single("cairn_compaction_read_bytes_total", "Bytes read by compaction", Counter(scrape.compaction_read_bytes))?;
    out.single("cairn_compaction_written_bytes_total", "Bytes written by compaction", Counter(scrape.compaction_written_bytes))?;
    out.single("cairn_compaction_freed_bytes_total", "Bytes freed by compaction", Counter(scrape.compaction_freed_bytes))?;
    out.single("cairn_compaction_segments_left_alone_total", "Segments that compaction skipped because they are corrupt", Counter(scrape.compaction_segments_skipped))
}

#[rustfmt::skip]
fn disk_load(out: &mut Writer<'_>, loads: &[(String, DiskLoad)]) -> fmt::Result {
    out.section("Disk load", "Means over about the last ten seconds, for each data directory. See [disk-saturated](../operate/runbook.md#disk-saturated).")?;
    let limits = [("bytes", DiskLimit::Bytes), ("operations", DiskLimit::Operations)];
    let saturated = loads.iter().flat_map(|(path, load)| limits.map(|(name, limit)| ([Text(path), Text(name)], flag(load.saturated_by == Some(limit)))));
    let fractions = |read: fn(&DiskLoad) -> f64| loads.iter().map(move |(path, load)| ([Text(path)], Gauge(read(load))));
    let rates = |read: fn(&DiskLoad) -> u64| loads.iter().map(move |(path, load)| ([Text(path)], Gauge(read(load))));
    out.family("cairn_disk_saturated", "1 while the disk is saturated, by what limits it: bytes or operations", ["directory", "limit"], saturated)?;
    out.family("cairn_disk_busy_ratio", "Share of the time in which a commit waited for the disk", ["directory"], fractions(|load| f64::from(load.busy_percent) / 100.0))?;
    out.family("cairn_disk_commit_seconds", "Mean duration of a commit", ["directory"], fractions(|load| load.commit_time.as_secs_f64()))?;
    out.family("cairn_disk_bytes_per_second", "Bytes that the broker writes to the disk and reads from it", ["directory"], rates(|load| load.bytes_per_second))?;
    out.family("cairn_disk_operations_per_second", "Operations that the broker issues to the disk", ["directory"], rates(|load| load.operations_per_second))
}

#[rustfmt::skip]
fn tier(out: &mut Writer<'_>, tier: &TierValues) -> fmt::Result {
    out.section("Tiered storage", "These have samples only with a [remote store](../operate/tiering.md). Only a partition's leader counts it.")?;
    let used = tier.condition.map(|_| tier);
    let condition = tier.condition.map(|condition| ([Text(condition)], flag(true)));
    out.family("cairn_tier_store_condition", "Always 1. The label is ok, unchecked, slow, down, full, denied, corrupt, stale-backup, not-owner, wrong-store or no-store", ["condition"], condition)?;
    out.optional("cairn_tier_adoption_pending", "1 while a restored or recovered cluster has not adopted its objects", used.map(|tier| flag(tier.needs_adoption)))?;
    out.optional("cairn_tier_upload_lag_seconds", "How long the oldest unfinished upload has been due", used.map(|tier| Gauge(tier.upload_lag.as_secs_f64())))?;
    out.optional("cairn_tier_backup_lag_seconds", "How long attempts to back up changed metadata have failed. Only the controller reports it", tier.backup_lag.map(|lag| Gauge(lag.as_secs_f64())))?;
    out.optional("cairn_tier_backup_stale", "1 while the backup of the metadata is missing or stale, or the backup is older than remote-backup-age-max-ms", used.map(|tier| flag(tier.is_backup_stale)))?;
    out.optional("cairn_tier_pending_records", "Committed records of tiered and backed-up topics that are not in the store yet", used.map(|tier| Gauge(tier.pending_records)))?;
    out.optional("cairn_tier_stored_bytes", "Bytes of records in the store", used.map(|tier| Gauge(tier.stored_bytes)))?;
    let durations = tier.durations.iter().map(|(operation, durations)| ([Text(operation)], *durations));
    out.family("cairn_tier_request_duration_seconds", "Time of a request to the store, by operation: put, get, list or delete", ["operation"], durations)?;
    let errors = tier.errors.iter().map(|(error, count)| ([Text(error)], Counter(*count)));
    out.family("cairn_tier_request_errors_total", "Requests to the store that failed after their retries: not_found, no_bucket, denied, full, timeout, corrupt, unavailable, rejected, exists or archived", ["error"], errors)?;
    out.optional("cairn_tier_uploaded_bytes_total", "Bytes written to the store", used.map(|tier| Counter(tier.uploaded_bytes)))?;
    out.optional("cairn_tier_downloaded_bytes_total", "Bytes read from the store", used.map(|tier| Counter(tier.downloaded_bytes)))?;
    out.optional("cairn_tier_corrupt_reads_total", "Reads that found an object missing or corrupt", used.map(|tier| Counter(tier.corrupt_reads)))?;
    out.optional("cairn_tier_cache_bytes", "Memory that the cache of remote reads uses", used.map(|tier| Gauge(tier.cache_bytes)))?;
    out.optional("cairn_tier_cache_limit_bytes", "The value of remote-cache-bytes", used.map(|tier| Gauge(tier.cache_bytes_max)))?;
    let lookups = used.into_iter().flat_map(|tier| [("hit", tier.cache_hits), ("miss", tier.cache_misses)]);
    out.family("cairn_tier_cache_lookups_total", "Lookups in that cache, by result: hit or miss", ["result"], lookups.map(|(result, count)| ([Text(result)], Counter(count))))
}

#[rustfmt::skip]
fn topics(out: &mut Writer<'_>, topics: &[TopicValues]) -> fmt::Result {
    out.section("Topics", "Each broker reports its own part of a topic. Use `sum by (topic)`. The produced and fetched bytes exclude replication.")?;
    let count = |read: fn(&Traffic) -> u64| topics.iter().map(move |topic| ([Text(&topic.topic)], Counter(read(&topic.traffic))));
    out.family("cairn_topic_produced_bytes_total", "Bytes of batches appended as the leader, excluding duplicates", ["topic"], count(|traffic| traffic.produced_bytes))?;
    out.family("cairn_topic_produced_records_total", "Records appended as the leader, excluding duplicates", ["topic"], count(|traffic| traffic.produced_records))?;
    out.family("cairn_topic_fetched_bytes_total", "Bytes of batches sent to consumers", ["topic"], count(|traffic| traffic.fetched_bytes))?;
    out.family("cairn_topic_fetched_records_total", "Records sent to consumers. Counts offsets, so it includes records that compaction removed", ["topic"], count(|traffic| traffic.fetched_records))?;
    out.family("cairn_topic_replicated_bytes_total", "Bytes of batches appended as a follower", ["topic"], count(|traffic| traffic.replicated_bytes))?;
    out.family("cairn_topic_cold_read_bytes_total", "Bytes of the reads that waited for the disk, for consumers and for followers", ["topic"], count(|traffic| traffic.cold_read_bytes))?;
    let sizes = topics.iter().map(|topic| ([Text(&topic.topic)], Gauge(topic.size_bytes)));
    out.family("cairn_topic_size_bytes", "Bytes of the topic's replicas on this broker", ["topic"], sizes)
}

#[rustfmt::skip]
fn transactions(out: &mut Writer<'_>, values: &TransactionValues) -> fmt::Result {
    out.section("Transactions", "The first two come from a transaction's coordinator, and the others from the leaders of its partitions.")?;
    let counts = &values.counts;
    let outcomes = [("committed", counts.committed), ("aborted", counts.aborted), ("timed_out", counts.timed_out), ("fenced", counts.fenced)];
    let outcomes = outcomes.map(|(outcome, count)| ([Text(outcome)], Counter(count)));
    out.family("cairn_transactions_total", "Ended transactions by outcome: committed, aborted by the producer, timed_out, or fenced by a new instance or an operator", ["outcome"], outcomes)?;
    out.single("cairn_transactions_open", "Open transactions", Gauge(counts.open))?;
    out.single("cairn_transaction_oldest_open_seconds", "Age of the oldest transaction that holds back a last stable offset, or 0 if there is none", Gauge(values.oldest_open.as_secs_f64()))?;
    out.single("cairn_last_stable_offset_lag_records", "Committed offsets that open transactions hide from read_committed consumers, summed over the partitions", Gauge(values.unstable_records))
}

#[rustfmt::skip]
fn groups(out: &mut Writer<'_>, groups: &[GroupValues], lags: &[LagValues]) -> fmt::Result {
    out.section("Consumer groups", "Only a group's coordinator reports it, for all its partitions. See [group lag](../operate/monitoring.md#group-lag).")?;
    let records = lags.iter().filter_map(|lag| Some(([Text(&lag.group), Text(&lag.topic)], Gauge(lag.records?))));
    out.family("cairn_group_lag_records", "Readable records after the committed offsets, summed over the partitions", ["group", "topic"], records)?;
    let seconds = lags.iter().filter_map(|lag| Some(([Text(&lag.group), Text(&lag.topic)], Gauge(lag.age?.as_secs_f64()))));
    out.family("cairn_group_lag_seconds", "Age of the oldest record after the committed offsets, or 0 if there is none. Aggregate with max", ["group", "topic"], seconds)?;
    let unknown = lags.iter().map(|lag| ([Text(&lag.group), Text(&lag.topic)], Gauge(lag.unknown_partitions)));
    out.family("cairn_group_lag_unknown_partitions", "Partitions that the lag leaves out, because no leader has reported their offsets", ["group", "topic"], unknown)?;
    let beyond = lags.iter().map(|lag| ([Text(&lag.group), Text(&lag.topic)], Gauge(lag.offsets_beyond_end)));
    out.family("cairn_group_offsets_beyond_end", "Partitions that the lag leaves out, because the committed offset is beyond their end", ["group", "topic"], beyond)?;
    let members = groups.iter().map(|group| ([Text(&group.group)], Gauge(group.members)));
    out.family("cairn_group_members", "Members of the group", ["group"], members)?;
    let rebalances = groups.iter().map(|group| ([Text(&group.group)], Counter(group.rebalances)));
    out.family("cairn_group_rebalances_total", "Rebalances since this broker became the group's coordinator", ["group"], rebalances)
}

#[rustfmt::skip]
fn queues(out: &mut Writer<'_>, queues: &[GroupValues], topics: &[QueueValues]) -> fmt::Result {
    out.section("Queues", "Only a [queue's](../build/queues.md#monitoring) coordinator reports it, from its durable state. The metrics of consumer groups omit queues.")?;
    let workers = queues.iter().map(|queue| ([Text(&queue.group)], Gauge(queue.members)));
    out.family("cairn_queue_workers", "Members of the queue", ["group"], workers)?;
    let labels = ["group", "topic"];
    let gauges = |read: fn(&QueueValues) -> Option<u64>| {
        topics.iter().filter_map(move |queue| Some(([Text(&queue.group), Text(&queue.topic)], Gauge(read(queue)?))))
    };
    out.family("cairn_queue_waiting_records", "Records that were not delivered yet, or are in their first delivery", labels, gauges(|queue| queue.waiting))?;
    out.family("cairn_queue_unfinished_records", "Records that were delivered, and are not yet accepted or dead", labels, gauges(|queue| Some(queue.unfinished)))?;
    let ages = topics.iter().filter_map(|queue| Some(([Text(&queue.group), Text(&queue.topic)], Gauge(queue.age?.as_secs_f64()))));
    out.family("cairn_queue_oldest_record_seconds", "Age of the oldest waiting or unfinished record, or 0 if there is none. Aggregate with max", labels, ages)?;
    out.family("cairn_queue_unknown_partitions", "Partitions that the waiting records and their age leave out, because no leader has reported their offsets", labels, gauges(|queue| Some(queue.unknown_partitions)))?;
    out.family("cairn_queue_record_failures_max", "Most failed deliveries of one unfinished record. Aggregate with max", labels, gauges(|queue| Some(queue.highest_delivery_count)))?;
    out.family("cairn_queue_pending_dead_letters", "Dead records whose dead letter is not written yet", labels, gauges(|queue| Some(queue.pending_dead_letters)))?;
    out.family("cairn_queue_dead_jobs", "Records that are dead now, and wait for a redrive or a discard", labels, gauges(|queue| Some(queue.dead_jobs)))?;
    out.family("cairn_queue_full_partitions", "Partitions that deliver no new records until dead jobs are redriven or discarded", labels, gauges(|queue| Some(queue.full_partitions)))?;
    let counters = |read: fn(&QueueValues) -> u64| topics.iter().map(move |queue| ([Text(&queue.group), Text(&queue.topic)], Counter(read(queue))));
    out.family("cairn_queue_dead_records_total", "Records that were rejected or reached the delivery limit", labels, counters(|queue| queue.dead))?;
    out.family("cairn_queue_lost_records_total", "Records that retention deleted before they were finished", labels, counters(|queue| queue.lost))
}

#[rustfmt::skip]
fn schemas(out: &mut Writer<'_>, snapshot: &Snapshot) -> fmt::Result {
    let counts = snapshot.schemas.as_ref();
    out.section("Schema registry", "Only the registry's leader reports these, once it has loaded `_schemas`. Requests count as gRPC requests on the broker that receives them.")?;
    out.optional("cairn_schema_registry_subjects", "Subjects with a version that is not deleted", counts.map(|counts| Gauge(counts.subjects)))?;
    out.optional("cairn_schema_registry_versions", "Versions of all subjects, including soft-deleted ones", counts.map(|counts| Gauge(counts.versions)))?;
    out.optional("cairn_schema_registry_schemas", "Distinct schema ids", counts.map(|counts| Gauge(counts.schemas)))?;
    out.optional("cairn_schema_registry_size_bytes", "Estimated memory of the registry's state, which its size limit applies to", counts.map(|counts| Gauge(counts.bytes)))
}

#[rustfmt::skip]
fn security(out: &mut Writer<'_>, metrics: &Metrics, snapshot: &Snapshot) -> fmt::Result {
    out.section("Security", "See [security](../operate/security.md).")?;
    let logins = [("succeeded", &metrics.logins), ("failed", &metrics.login_failures)].map(|(outcome, count)| ([Text(outcome)], Counter(count.get())));
    out.family("cairn_logins_total", "Attempts to authenticate, by outcome: succeeded or failed", ["outcome"], logins)?;
    let denials = [("enforce", &metrics.denials), ("audit", &metrics.audited_denials)].map(|(mode, count)| ([Text(mode)], Counter(count.get())));
    out.family("cairn_access_denials_total", "Operations that no ACL allowed, by ACL mode: enforce, or audit, which lets them pass", ["mode"], denials)?;
    let throttled = std::time::Duration::from_micros(metrics.throttled_micros.get());
    out.single("cairn_quota_throttle_seconds_total", "Total length of the pauses that quotas imposed on clients", Counter(throttled.as_secs_f64()))?;
    let expiries = snapshot.certificates.iter().map(|(path, expiry)| ([Text(path)], Gauge(*expiry)));
    out.family("cairn_certificate_expiry_timestamp_seconds", "Unix time at which the loaded certificate or CA file expires", ["path"], expiries)
}

#[rustfmt::skip]
fn memory(out: &mut Writer<'_>, snapshot: &Snapshot) -> fmt::Result {
    let budgets = || snapshot.budgets.iter();
    out.section("Memory", "`kind` names a [budget for client state](../operate/sizing.md#client-state).")?;
    out.optional("cairn_memory_anonymous_bytes", "The broker's own resident memory, without mapped files", snapshot.process.as_ref().map(|usage| Gauge(usage.anonymous_bytes)))?;
    out.family("cairn_state_memory_bytes", "Estimated size of the state", ["kind"], budgets().map(|usage| ([Text(usage.kind)], Gauge(usage.bytes))))?;
    out.family("cairn_state_memory_limit_bytes", "Size of the budget. Rejections begin at three quarters of it", ["kind"], budgets().map(|usage| ([Text(usage.kind)], Gauge(usage.bytes_max))))?;
    out.family("cairn_state_rejections_total", "Attempts to add state that the budget rejected", ["kind"], budgets().map(|usage| ([Text(usage.kind)], Counter(usage.rejections))))?;
    // Small clients would take turns as the largest, and each would add a series.
    let largest: Vec<_> = budgets().filter_map(|usage| {
        let (client, bytes) = usage.largest.as_ref().filter(|(_, bytes)| *bytes > usage.bytes_max / 100)?;
        Some((usage.kind, client.to_string(), *bytes))
    }).collect();
    let largest = largest.iter().map(|(kind, client, bytes)| ([Text(kind), Text(client)], Gauge(*bytes)));
    out.family("cairn_state_largest_client_bytes", "State of the client that holds the most, if that is more than a hundredth of the budget", ["kind", "client"], largest)
}

#[rustfmt::skip]
fn process(out: &mut Writer<'_>, snapshot: &Snapshot) -> fmt::Result {
    let usage = snapshot.process.as_ref();
    out.section("Process", "The standard process metrics. All but the start time need `/proc`.")?;
    out.optional("process_cpu_seconds_total", "User and system CPU time", usage.map(|usage| Counter(usage.cpu.as_secs_f64())))?;
    out.optional("process_resident_memory_bytes", "Resident memory, including mapped pages of segments", usage.map(|usage| Gauge(usage.resident_bytes)))?;
    out.optional("process_virtual_memory_bytes", "Virtual memory, including mapped segments", usage.map(|usage| Gauge(usage.virtual_bytes)))?;
    out.optional("process_threads", "Threads", usage.map(|usage| Gauge(usage.threads)))?;
    out.optional("process_open_fds", "Open file descriptors", usage.map(|usage| Gauge(usage.open_files)))?;
    out.optional("process_max_fds", "Limit of open file descriptors", usage.and_then(|usage| usage.open_files_max).map(Gauge))?;
    out.single("process_start_time_seconds", "Unix time at which the broker started", Gauge(snapshot.start_time.as_secs_f64()))
}

#[rustfmt::skip]
fn partitions(out: &mut Writer<'_>, partitions: &[PartitionScrape]) -> fmt::Result {
    out.section("Partitions", "One series for each replica on the scraped broker. `/metrics?partitions=false` leaves them out.")?;
    let series = |read: fn(&PartitionScrape) -> i64| {
        partitions.iter().map(move |replica| ([Text(&replica.topic), Number(replica.partition)], Gauge(read(replica))))
    };
    let labels = ["topic", "partition"];
    out.family("cairn_partition_log_start_offset", "First offset of the partition", labels, series(|replica| replica.log_start_offset))?;
    out.family("cairn_partition_high_watermark", "Exclusive end of what consumers may read", labels, series(|replica| replica.high_watermark))?;
    out.family("cairn_partition_log_end_offset", "Exclusive end of the log", labels, series(|replica| replica.log_end_offset))?;
    out.family("cairn_partition_size_bytes", "Bytes of the log", labels, series(|replica| i64::try_from(replica.size_bytes).unwrap_or(i64::MAX)))
}

fn flag(is_set: bool) -> Gauge<u32> {
    Gauge(is_set.into())
}
