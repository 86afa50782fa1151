# The Datadog Agent's OpenMetrics check for the broker on the same host.
# Install it as conf.d/openmetrics.d/cairn.yaml in the Agent's configuration directory.
init_config:

instances:
  - openmetrics_endpoint: http://127.0.0.1:9644/metrics?partitions=false
    namespace: cairn
    raw_metric_prefix: cairn_
    tags:
      - cairn_cluster:main
    # Datadog reserves the tag `version` for unified service tagging.
    rename_labels:
      version: cairn_version
      cluster: cairn_cluster_id
    histogram_buckets_as_distributions: true
    collect_counters_with_distributions: true
    # The Agent drops the series beyond this limit. A broker has five series for each topic.
    max_returned_metrics: 10000
    # Each series is a custom metric, so this list is a selection from docs/reference/metrics.md.
    # Counters are listed without _total, and arrive as cairn.NAME.count.
    metrics:
      # Every broker reports these for the whole cluster: aggregate them with max.
      - brokers
      - broker_fenced
      - partitions_unwritable
      - partitions_unreadable
      - partitions_offline
      - partitions_under_min_isr
      - partitions_under_replicated
      - loss_events
      # Broker and replication
      - build_info
      - ready
      - quorum_contact
      - controller_active
      - leader_partitions
      - leader_elections
      - isr_shrinks
      - isr_expands
      - follower_lag_seconds
      # Requests
      - requests
      - request_errors
      - produce_duration_seconds
      - connections
      # Storage
      - directory_healthy
      - directory_size_bytes
      - directory_free_bytes
      - damaged_ranges
      - fsync_duration_seconds
      - fsync_in_flight_seconds
      # Topics, groups and queues
      - topic_produced_bytes
      - topic_produced_records
      - topic_fetched_bytes
      - topic_fetched_records
      - topic_size_bytes
      - group_lag_records
      - group_lag_seconds
      - group_members
      - group_rebalances
      - queue_workers
      - queue_waiting_records
      - queue_unfinished_records
      - queue_oldest_record_seconds
      - queue_record_failures_max
      - queue_dead_records
      - queue_dead_jobs
      - queue_full_partitions
      # Process
      - process_cpu_seconds
      - process_resident_memory_bytes
      - process_open_fds
      - process_max_fds
