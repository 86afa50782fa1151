# Run with `promtool test rules alerts.test.yml`. Each expectation lists all alerts that fire at that time.
rule_files: [alerts.yml]
evaluation_interval: 1m

tests:
  - name: a dead broker raises one alert, and a short restart raises none
    interval: 1m
    input_series:
      - {series: 'cairn_quorum_contact{job="cairn", cairn_cluster="a", instance="b1"}', values: 1x40}
      - {series: 'cairn_quorum_contact{job="cairn", cairn_cluster="a", instance="b2"}', values: 1x40}
      - {series: 'cairn_broker_fenced{job="cairn", cairn_cluster="a", instance="b1", broker="3"}', values: 0 1 0 1x26 0x10}
      - {series: 'cairn_broker_fenced{job="cairn", cairn_cluster="a", instance="b2", broker="3"}', values: 0 1 0 1x26 0x10}
      - {series: 'cairn_partitions_under_replicated{job="cairn", cairn_cluster="a", instance="b1"}', values: 0 9 0 9x26 0x10}
    promql_expr_test:
      - expr: &firing max without (alertstate, job, severity) (ALERTS{alertstate="firing"})
        eval_time: 1m
        exp_samples: []
      - expr: *firing
        eval_time: 25m
        exp_samples:
          - {labels: '{alertname="CairnBrokerDown", cairn_cluster="a", broker="3"}', value: 1}
      - expr: *firing
        eval_time: 30m
        exp_samples: []

  - name: a demoted broker raises one alert, and a short demotion raises none
    interval: 1m
    input_series:
      - {series: 'cairn_quorum_contact{job="cairn", cairn_cluster="a", instance="b1"}', values: 1x30}
      - {series: 'cairn_broker_demoted{job="cairn", cairn_cluster="a", instance="b1", broker="3"}', values: 1 1 0 1x27}
      - {series: 'cairn_partitions_under_replicated{job="cairn", cairn_cluster="a", instance="b1"}', values: 9 9 0 9x27}
    promql_expr_test:
      - expr: *firing
        eval_time: 6m
        exp_samples: []
      - expr: *firing
        eval_time: 25m
        exp_samples:
          - {labels: '{alertname="CairnBrokerDemoted", cairn_cluster="a", broker="3"}', value: 1}

  - name: the stale gauges of an isolated broker are ignored
    interval: 1m
    input_series:
      - {series: 'cairn_quorum_contact{job="cairn", cairn_cluster="a", instance="b1"}', values: 0x20}
      - {series: 'cairn_quorum_contact{job="cairn", cairn_cluster="a", instance="b2"}', values: 1x20}
      - {series: 'cairn_broker_fenced{job="cairn", cairn_cluster="a", instance="b1", broker="3"}', values: 1x20}
      - {series: 'cairn_partitions_offline{job="cairn", cairn_cluster="a", instance="b1"}', values: 4x20}
      - {series: 'cairn_partitions_under_min_isr{job="cairn", cairn_cluster="a", instance="b1"}', values: 4x20}
      - {series: 'cairn_partitions_unwritable{job="cairn", cairn_cluster="a", instance="b1"}', values: 4x20}
      - {series: 'cairn_partitions_under_replicated{job="cairn", cairn_cluster="a", instance="b1"}', values: 4x20}
    promql_expr_test:
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="CairnBrokerIsolated", cairn_cluster="a", instance="b1"}', value: 1}

  - name: the quorum is lost in one of two clusters
    interval: 1m
    input_series:
      - {series: 'cairn_quorum_contact{job="cairn", cairn_cluster="a", instance="b1"}', values: 1 0x5}
      - {series: 'cairn_quorum_contact{job="cairn", cairn_cluster="a", instance="b2"}', values: 1 0x5}
      - {series: 'cairn_quorum_contact{job="cairn", cairn_cluster="b", instance="b3"}', values: 1x6}
    promql_expr_test:
      - expr: *firing
        eval_time: 0m
        exp_samples: []
      - expr: *firing
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="CairnQuorumLost", cairn_cluster="a"}', value: 1}

  - name: two of three brokers die, and the metadata shows no fault
    interval: 1m
    input_series:
      - {series: 'cairn_quorum_contact{job="cairn", cairn_cluster="a", instance="b1"}', values: 0x5}
      - {series: 'cairn_partitions_offline{job="cairn", cairn_cluster="a", instance="b1"}', values: 0x5}
      - {series: 'cairn_partitions_unreadable{job="cairn", cairn_cluster="a", instance="b1"}', values: 2x5}
      - {series: 'cairn_partitions_unwritable{job="cairn", cairn_cluster="a", instance="b1"}', values: 3x5}
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="CairnQuorumLost", cairn_cluster="a"}', value: 1}
          - {labels: '{alertname="CairnPartitionsOffline", cairn_cluster="a"}', value: 1}
          - {labels: '{alertname="CairnPartitionsUnderMinIsr", cairn_cluster="a"}', value: 1}

  - name: one voter is too few for three brokers, but not for one
    interval: 1m
    input_series:
      - {series: 'cairn_quorum_voters{job="cairn", cairn_cluster="a", instance="b1"}', values: 1x20}
      - {series: 'cairn_brokers{job="cairn", cairn_cluster="a", instance="b1", state="live"}', values: 3x20}
      - {series: 'cairn_quorum_voters{job="cairn", cairn_cluster="b", instance="b2"}', values: 1x20}
      - {series: 'cairn_brokers{job="cairn", cairn_cluster="b", instance="b2", state="live"}', values: 1x20}
    promql_expr_test:
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="CairnTooFewVoters", cairn_cluster="a"}', value: 1}

  - name: scrapes fail for one broker, then for all
    interval: 1m
    input_series:
      - {series: 'up{job="cairn", cairn_cluster="a", instance="b1"}', values: 0x20}
      - {series: 'up{job="cairn", cairn_cluster="a", instance="b2"}', values: 1x9 0x10}
    promql_expr_test:
      - expr: *firing
        eval_time: 4m
        exp_samples: []
      - expr: *firing
        eval_time: 6m
        exp_samples:
          - {labels: '{alertname="CairnScrapeFailed", cairn_cluster="a", instance="b1"}', value: 1}
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="CairnClusterUnreachable", cairn_cluster="a"}', value: 1}

  - name: the third restart in ten minutes is a crash loop
    interval: 1m
    input_series:
      - {series: 'process_start_time_seconds{job="cairn", cairn_cluster="a", instance="b1"}', values: 0 60 120 180x20}
    promql_expr_test:
      - expr: *firing
        eval_time: 2m
        exp_samples: []
      - expr: *firing
        eval_time: 3m
        exp_samples:
          - {labels: '{alertname="CairnCrashLoop", cairn_cluster="a", instance="b1"}', value: 1}
      - expr: *firing
        eval_time: 15m
        exp_samples: []

  - name: open files approach the limit
    interval: 1m
    input_series:
      - {series: 'process_open_fds{job="cairn", cairn_cluster="a", instance="b1"}', values: 800x9 950x10}
      - {series: 'process_max_fds{job="cairn", cairn_cluster="a", instance="b1"}', values: 1000x20}
    promql_expr_test:
      - expr: *firing
        eval_time: 9m
        exp_samples: []
      - expr: *firing
        eval_time: 16m
        exp_samples:
          - {labels: '{alertname="CairnOpenFilesHigh", cairn_cluster="a", instance="b1"}', value: 1}

  - name: a client fills a memory budget
    interval: 1m
    input_series:
      - {series: 'cairn_state_memory_limit_bytes{job="cairn", cairn_cluster="a", instance="b1", kind="producers"}', values: 100x60}
      - {series: 'cairn_state_memory_bytes{job="cairn", cairn_cluster="a", instance="b1", kind="producers"}', values: 0+1x60}
      - {series: 'cairn_state_largest_client_bytes{job="cairn", cairn_cluster="a", instance="b1", kind="producers", client="job"}', values: 0+1x60}
    promql_expr_test:
      - expr: *firing
        eval_time: 12m
        exp_samples: []
      - expr: *firing
        eval_time: 1h
        exp_samples:
          - {labels: '{alertname="CairnClientStateHigh", cairn_cluster="a", instance="b1", kind="producers", client="job"}', value: 1}
          - {labels: '{alertname="CairnStateMemoryHigh", cairn_cluster="a", instance="b1", kind="producers"}', value: 1}

  - name: a burst of rejected connections is reported after it has ended
    interval: 1m
    input_series:
      - {series: 'cairn_connections_refused_total{job="cairn", cairn_cluster="a", instance="b1"}', values: 0x4 50x20}
    promql_expr_test:
      - expr: *firing
        eval_time: 4m
        exp_samples: []
      - expr: *firing
        eval_time: 12m
        exp_samples:
          - {labels: '{alertname="CairnConnectionsRejected", cairn_cluster="a", instance="b1"}', value: 1}
      - expr: *firing
        eval_time: 16m
        exp_samples: []

  - name: an upgrade is left unfinished
    interval: 1m
    input_series:
      - {series: 'cairn_build_info{job="cairn", cairn_cluster="a", instance="b1", version="1"}', values: 1x130}
      - {series: 'cairn_build_info{job="cairn", cairn_cluster="a", instance="b2", version="2"}', values: 1x130}
      - {series: 'cairn_build_info{job="cairn", cairn_cluster="b", instance="b3", version="1"}', values: 1x130}
      - {series: 'cairn_build_info{job="cairn", cairn_cluster="b", instance="b4", version="1"}', values: 1x130}
    promql_expr_test:
      - expr: *firing
        eval_time: 1h
        exp_samples: []
      - expr: *firing
        eval_time: 125m
        exp_samples:
          - {labels: '{alertname="CairnMixedVersions", cairn_cluster="a"}', value: 1}

  - name: partitions degrade in steps
    interval: 1m
    input_series:
      - {series: 'cairn_quorum_contact{job="cairn", cairn_cluster="a", instance="b1"}', values: 1x30}
      - {series: 'cairn_partitions_under_replicated{job="cairn", cairn_cluster="a", instance="b1"}', values: 2x30}
      - {series: 'cairn_partitions_under_min_isr{job="cairn", cairn_cluster="a", instance="b1"}', values: 0x19 2x10}
      - {series: 'cairn_partitions_offline{job="cairn", cairn_cluster="a", instance="b1"}', values: 0x24 2x5}
    promql_expr_test:
      - expr: *firing
        eval_time: 10m
        exp_samples: []
      - expr: *firing
        eval_time: 22m
        exp_samples:
          - {labels: '{alertname="CairnPartitionsUnderReplicated", cairn_cluster="a"}', value: 1}
          - {labels: '{alertname="CairnPartitionsUnderMinIsr", cairn_cluster="a"}', value: 1}
      - expr: *firing
        eval_time: 27m
        exp_samples:
          - {labels: '{alertname="CairnPartitionsUnderReplicated", cairn_cluster="a"}', value: 1}
          - {labels: '{alertname="CairnPartitionsUnderMinIsr", cairn_cluster="a"}', value: 1}
          - {labels: '{alertname="CairnPartitionsOffline", cairn_cluster="a"}', value: 1}

  - name: a new loss event alerts for an hour, and a replayed one does not
    interval: 1m
    input_series:
      - {series: 'cairn_loss_events{job="cairn", cairn_cluster="a", instance="b1"}', values: 1x9 2x80}
      - {series: 'cairn_loss_events{job="cairn", cairn_cluster="a", instance="b2"}', values: 1 1 0 1x6 2x80}
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
        exp_samples: []
      - expr: *firing
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="CairnRecordsMayBeLost", cairn_cluster="a"}', value: 1}
      - expr: *firing
        eval_time: 75m
        exp_samples: []

  - name: a disk hangs, returns corrupt records and fails
    interval: 1m
    input_series:
      - {series: 'cairn_fsync_in_flight_seconds{job="cairn", cairn_cluster="a", instance="b1"}', values: 1 30 0x10}
      - {series: 'cairn_damaged_ranges{job="cairn", cairn_cluster="a", instance="b1"}', values: 0 0 1 1 0x8}
      - {series: 'cairn_directory_healthy{job="cairn", cairn_cluster="a", instance="b1"}', values: 1x5 0x6}
    promql_expr_test:
      - expr: *firing
        eval_time: 0m
        exp_samples: []
      - expr: *firing
        eval_time: 1m
        exp_samples:
          - {labels: '{alertname="CairnDiskHung", cairn_cluster="a", instance="b1"}', value: 1}
      - expr: *firing
        eval_time: 3m
        exp_samples:
          - {labels: '{alertname="CairnDiskCorrupt", cairn_cluster="a", instance="b1"}', value: 1}
      - expr: *firing
        eval_time: 8m
        exp_samples:
          - {labels: '{alertname="CairnDiskFailed", cairn_cluster="a", instance="b1"}', value: 1}

  - name: one of three disks is slow, and one is idle
    interval: 1m
    input_series:
      - {series: 'cairn_fsync_duration_seconds_sum{job="cairn", cairn_cluster="a", instance="b1"}', values: 0+20x20}
      - {series: 'cairn_fsync_duration_seconds_count{job="cairn", cairn_cluster="a", instance="b1"}', values: 0+100x20}
      - {series: 'cairn_fsync_duration_seconds_sum{job="cairn", cairn_cluster="a", instance="b2"}', values: 0+1x20}
      - {series: 'cairn_fsync_duration_seconds_count{job="cairn", cairn_cluster="a", instance="b2"}', values: 0+100x20}
      - {series: 'cairn_fsync_duration_seconds_sum{job="cairn", cairn_cluster="a", instance="b3"}', values: 0+0x20}
      - {series: 'cairn_fsync_duration_seconds_count{job="cairn", cairn_cluster="a", instance="b3"}', values: 0+0x20}
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
        exp_samples: []
      - expr: *firing
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="CairnDiskSlow", cairn_cluster="a", instance="b1"}', value: 1}

  - name: one disk lacks bytes, one mostly operations, and one has a short burst
    interval: 1m
    input_series:
      - {series: 'cairn_disk_saturated{job="cairn", cairn_cluster="a", instance="b1", directory="/d", limit="bytes"}', values: 1x20 0x10}
      - {series: 'cairn_disk_saturated{job="cairn", cairn_cluster="a", instance="b1", directory="/d", limit="operations"}', values: 0x31}
      - {series: 'cairn_disk_saturated{job="cairn", cairn_cluster="a", instance="b2", directory="/d", limit="bytes"}', values: 0 0 0 1 0 0 0 1 0 0 0 1 0 0 0 1 0 0 0 1 0 0x10}
      - {series: 'cairn_disk_saturated{job="cairn", cairn_cluster="a", instance="b2", directory="/d", limit="operations"}', values: 1 1 1 0 1 1 1 0 1 1 1 0 1 1 1 0 1 1 1 0 1 0x10}
      - {series: 'cairn_disk_saturated{job="cairn", cairn_cluster="a", instance="b3", directory="/d", limit="bytes"}', values: 0x4 1x5 0x20}
      - {series: 'cairn_disk_saturated{job="cairn", cairn_cluster="a", instance="b3", directory="/d", limit="operations"}', values: 0x31}
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
        exp_samples: []
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="CairnDiskSaturated", cairn_cluster="a", instance="b1", directory="/d", limit="bytes"}', value: 1}
          - {labels: '{alertname="CairnDiskSaturated", cairn_cluster="a", instance="b2", directory="/d", limit="operations"}', value: 1}
      - expr: *firing
        eval_time: 25m
        exp_samples: []

  - name: a deleted directory is not a full disk
    interval: 1m
    input_series:
      - {series: 'cairn_directory_healthy{job="cairn", cairn_cluster="a", instance="b1"}', values: 0x20}
      - {series: 'cairn_directory_free_bytes{job="cairn", cairn_cluster="a", instance="b1"}', values: 0x20}
      - {series: 'cairn_directory_size_bytes{job="cairn", cairn_cluster="a", instance="b1"}', values: 0x20}
    promql_expr_test:
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="CairnDiskFailed", cairn_cluster="a", instance="b1"}', value: 1}

  - name: a disk loses 0.1% of its space each minute
    interval: 1m
    input_series:
      - {series: 'cairn_directory_free_bytes{job="cairn", cairn_cluster="a", instance="b1"}', values: 60e9-1e8x600}
      - {series: 'cairn_directory_size_bytes{job="cairn", cairn_cluster="a", instance="b1"}', values: 100e9x600}
    promql_expr_test:
      - expr: *firing
        eval_time: 3h
        exp_samples: []
      - expr: *firing
        eval_time: 5h
        exp_samples:
          - {labels: '{alertname="CairnDiskFilling", cairn_cluster="a", instance="b1"}', value: 1}
      - expr: *firing
        eval_time: 9h
        exp_samples:
          - {labels: '{alertname="CairnDiskFilling", cairn_cluster="a", instance="b1"}', value: 1}
          - {labels: '{alertname="CairnDiskLow", cairn_cluster="a", instance="b1"}', value: 1}
      - expr: *firing
        eval_time: 10h
        exp_samples:
          - {labels: '{alertname="CairnDiskFilling", cairn_cluster="a", instance="b1"}', value: 1}
          - {labels: '{alertname="CairnDiskLow", cairn_cluster="a", instance="b1"}', value: 1}
          - {labels: '{alertname="CairnDiskFull", cairn_cluster="a", instance="b1"}', value: 1}

  - name: lag alerts for a group whose members left, but not for an unused group
    interval: 1m
    input_series:
      - {series: 'cairn_group_lag_seconds{job="cairn", cairn_cluster="a", instance="b1", group="g", topic="t"}', values: 0+60x20}
      - {series: 'cairn_group_lag_seconds{job="cairn", cairn_cluster="a", instance="b1", group="unused", topic="t"}', values: 0+60x20}
      - {series: 'cairn_group_members{job="cairn", cairn_cluster="a", instance="b1", group="g"}', values: 2 0x19}
      - {series: 'cairn_group_members{job="cairn", cairn_cluster="a", instance="b1", group="unused"}', values: 0x20}
    promql_expr_test:
      - expr: *firing
        eval_time: 10m
        exp_samples: []
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="CairnConsumerLag", cairn_cluster="a", group="g", topic="t"}', value: 1}

  - name: queues alert on lasting faults, and not on an empty queue, a restart or old dead records
    interval: 1m
    input_series:
      - {series: 'cairn_queue_workers{job="cairn", cairn_cluster="a", instance="b1", group="alone"}', values: 0x30}
      - {series: 'cairn_queue_oldest_record_seconds{job="cairn", cairn_cluster="a", instance="b1", group="alone", topic="t"}', values: 0+60x30}
      - {series: 'cairn_queue_workers{job="cairn", cairn_cluster="a", instance="b1", group="empty"}', values: 0x30}
      - {series: 'cairn_queue_oldest_record_seconds{job="cairn", cairn_cluster="a", instance="b1", group="empty", topic="t"}', values: 0x30}
      - {series: 'cairn_queue_workers{job="cairn", cairn_cluster="a", instance="b1", group="restarted"}', values: 1x8 0x2 1x18}
      - {series: 'cairn_queue_oldest_record_seconds{job="cairn", cairn_cluster="a", instance="b1", group="restarted", topic="t"}', values: 0+60x30}
      - {series: 'cairn_queue_record_failures_max{job="cairn", cairn_cluster="a", instance="b1", group="failing", topic="t"}', values: 0x4 3x25}
      - {series: 'cairn_queue_record_failures_max{job="cairn", cairn_cluster="a", instance="b1", group="restarted", topic="t"}', values: 2x30}
      - {series: 'cairn_queue_dead_records_total{job="cairn", cairn_cluster="a", instance="b1", group="dying", topic="t"}', values: 7x7 8x22}
      - {series: 'cairn_queue_dead_records_total{job="cairn", cairn_cluster="a", instance="b1", group="empty", topic="t"}', values: 7x30}
      - {series: 'cairn_queue_dead_jobs{job="cairn", cairn_cluster="a", instance="b1", group="dying", topic="t"}', values: 0x7 1x22}
      - {series: 'cairn_queue_full_partitions{job="cairn", cairn_cluster="a", instance="b1", group="dying", topic="t"}', values: 0x20 1x9}
      - {series: 'cairn_queue_pending_dead_letters{job="cairn", cairn_cluster="a", instance="b1", group="blocked", topic="t"}', values: 1x30}
      - {series: 'cairn_queue_lost_records_total{job="cairn", cairn_cluster="a", instance="b1", group="slow", topic="t"}', values: 0x7 5x22}
    promql_expr_test:
      - expr: *firing
        eval_time: 7m
        exp_samples: []
      - expr: *firing
        eval_time: 11m
        exp_samples:
          - {labels: '{alertname="CairnQueueWithoutWorkers", cairn_cluster="a", group="alone"}', value: 1}
          - {labels: '{alertname="CairnRecordFailing", cairn_cluster="a", group="failing", topic="t"}', value: 1}
          - {labels: '{alertname="CairnDeadLettersBlocked", cairn_cluster="a", group="blocked"}', value: 1}
          - {labels: '{alertname="CairnQueueRecordsLost", cairn_cluster="a", group="slow", topic="t"}', value: 1}
          - {labels: '{alertname="CairnDeadLettersGrowing", cairn_cluster="a", group="dying"}', value: 1}
      - expr: *firing
        eval_time: 28m
        exp_samples:
          - {labels: '{alertname="CairnQueueWithoutWorkers", cairn_cluster="a", group="alone"}', value: 1}
          - {labels: '{alertname="CairnRecordFailing", cairn_cluster="a", group="failing", topic="t"}', value: 1}
          - {labels: '{alertname="CairnDeadLettersBlocked", cairn_cluster="a", group="blocked"}', value: 1}
          - {labels: '{alertname="CairnQueueRecordsLost", cairn_cluster="a", group="slow", topic="t"}', value: 1}
          - {labels: '{alertname="CairnDeadJobs", cairn_cluster="a", group="dying"}', value: 1}
          - {labels: '{alertname="CairnDeadJobsFull", cairn_cluster="a", group="dying", topic="t"}', value: 1}

  - name: continuous rebalances alert, and one deployment does not
    interval: 1m
    input_series:
      - {series: 'cairn_group_rebalances_total{job="cairn", cairn_cluster="a", instance="b1", group="g"}', values: 0+3x30}
      - {series: 'cairn_group_rebalances_total{job="cairn", cairn_cluster="a", instance="b1", group="deployed"}', values: 0x9 20x20}
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
        exp_samples: []
      - expr: *firing
        eval_time: 19m
        exp_samples:
          - {labels: '{alertname="CairnRebalanceStorm", cairn_cluster="a", group="g"}', value: 1}
      - expr: *firing
        eval_time: 21m
        exp_samples:
          - {labels: '{alertname="CairnRebalanceStorm", cairn_cluster="a", group="g"}', value: 1}

  - name: a cluster without targets raises an alert, and a scale-down raises none
    interval: 1m
    input_series:
      - {series: 'up{job="cairn", cairn_cluster="a", instance="b1"}', values: 1x5 stale _x20 1x5}
      - {series: 'up{job="cairn", cairn_cluster="b", instance="b2"}', values: 1x5 stale}
      - {series: 'up{job="cairn", cairn_cluster="b", instance="b3"}', values: 1x30}
    promql_expr_test:
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="CairnClusterMissing", cairn_cluster="a"}', value: 1}
      - expr: *firing
        eval_time: 30m
        exp_samples: []

  - name: certificates that expire in 40 days, 10 days and one day
    interval: 1m
    input_series:
      - {series: 'cairn_certificate_expiry_timestamp_seconds{path="a"}', values: 3456000x70}
      - {series: 'cairn_certificate_expiry_timestamp_seconds{path="b"}', values: 864000x70}
      - {series: 'cairn_certificate_expiry_timestamp_seconds{path="c"}', values: 86400x70}
    promql_expr_test:
      - expr: *firing
        eval_time: 70m
        exp_samples:
          - {labels: '{alertname="CairnCertificateExpiring", path="b"}', value: 1}
          - {labels: '{alertname="CairnCertificateExpiryImminent", path="c"}', value: 1}

  - name: each fault of a store raises one alert, and a short outage raises none
    interval: 1m
    input_series:
      - {series: 'cairn_tier_store_condition{cairn_cluster="a", instance="b1", condition="down"}', values: 1x30}
      - {series: 'cairn_tier_store_condition{cairn_cluster="a", instance="b2", condition="down"}', values: 1x30}
      - {series: 'cairn_tier_upload_lag_seconds{cairn_cluster="a", instance="b1"}', values: 0+60x30}
      - {series: 'cairn_tier_store_condition{cairn_cluster="b", instance="b1", condition="full"}', values: 1x30}
      - {series: 'cairn_tier_store_condition{cairn_cluster="c", instance="b1", condition="denied"}', values: 1x30}
      - {series: 'cairn_tier_store_condition{cairn_cluster="d", instance="b1", condition="slow"}', values: 1x30}
      - {series: 'cairn_tier_store_condition{cairn_cluster="e", instance="b1", condition="wrong-store"}', values: 1x30}
      - {series: 'cairn_tier_store_condition{cairn_cluster="o", instance="b1", condition="not-owner"}', values: 1x30}
      - {series: 'cairn_tier_corrupt_reads_total{cairn_cluster="f", instance="b1"}', values: 0x10 1x20}
      - {series: 'cairn_tier_store_condition{cairn_cluster="g", instance="b1", condition="down"}', values: _x21 1x3 stale}
    promql_expr_test:
      - expr: *firing
        eval_time: 4m
        exp_samples: []
      - expr: *firing
        eval_time: 25m
        exp_samples:
          - {labels: '{alertname="CairnTierStoreFailing", cairn_cluster="a", condition="down"}', value: 1}
          - {labels: '{alertname="CairnTierStoreFailing", cairn_cluster="b", condition="full"}', value: 1}
          - {labels: '{alertname="CairnTierStoreFailing", cairn_cluster="c", condition="denied"}', value: 1}
          - {labels: '{alertname="CairnTierSlow", cairn_cluster="d"}', value: 1}
          - {labels: '{alertname="CairnTierWrongStore", cairn_cluster="e", instance="b1", condition="wrong-store"}', value: 1}
          - {labels: '{alertname="CairnTierNotOwner", cairn_cluster="o"}', value: 1}
          - {labels: '{alertname="CairnTierCorrupt", cairn_cluster="f"}', value: 1}

  - name: late uploads, a late backup and a forgotten adoption
    interval: 1m
    input_series:
      - {series: 'cairn_tier_upload_lag_seconds{cairn_cluster="a", instance="b1"}', values: 0+60x70}
      - {series: 'cairn_tier_upload_lag_seconds{cairn_cluster="b", instance="b1"}', values: 0x70}
      - {series: 'cairn_tier_backup_lag_seconds{cairn_cluster="b", instance="b1"}', values: 0+60x70}
      - {series: 'cairn_tier_adoption_pending{cairn_cluster="c", instance="b1"}', values: 1x70}
      - {series: 'cairn_tier_backup_stale{cairn_cluster="d", instance="b1"}', values: 0x20 1x50}
    promql_expr_test:
      - expr: *firing
        eval_time: 15m
        exp_samples: []
      - expr: *firing
        eval_time: 65m
        exp_samples:
          - {labels: '{alertname="CairnTierStalled", cairn_cluster="a"}', value: 1}
          - {labels: '{alertname="CairnTierStalled", cairn_cluster="b"}', value: 1}
          - {labels: '{alertname="CairnTierNotAdopted", cairn_cluster="c"}', value: 1}
          - {labels: '{alertname="CairnTierBackupStale", cairn_cluster="d"}', value: 1}

  - name: each fault of a link raises one alert, and a restart or a short failure raises none
    interval: 1m
    input_series:
      - {series: 'up{job="cairn-link", instance="healthy"}', values: 1x17 0x2 1x10}
      - {series: 'cairn_link_problems{instance="healthy"}', values: 0x17 1x2 0x10}
      - {series: 'cairn_link_caught_up_timestamp_seconds{instance="healthy"}', values: 1+60x30}
      - {series: 'up{job="cairn-link", instance="down"}', values: 1x9 0x20}
      - {series: 'cairn_link_problems{instance="failing"}', values: 0x9 1x20}
      - {series: 'cairn_link_caught_up_timestamp_seconds{instance="slow"}', values: 1+20x30}
      - {series: 'cairn_link_problems{instance="written"}', values: 0x9 1x20}
      - {series: 'cairn_link_source_written{instance="written", topic="t"}', values: _x10 1x20}
      - {series: 'cairn_link_problems{instance="both"}', values: 0x9 2x20}
      - {series: 'cairn_link_source_written{instance="both", topic="t"}', values: _x10 1x20}
    promql_expr_test:
      - expr: *firing
        eval_time: 9m
        exp_samples: []
      - expr: *firing
        eval_time: 20m
        exp_samples:
          - {labels: '{alertname="CairnLinkNotRunning", instance="down"}', value: 1}
          - {labels: '{alertname="CairnLinkFailing", instance="failing"}', value: 1}
          - {labels: '{alertname="CairnLinkLagging", instance="slow"}', value: 1}
          - {labels: '{alertname="CairnLinkSourceWritten", instance="written", topic="t"}', value: 1}
          - {labels: '{alertname="CairnLinkFailing", instance="both"}', value: 1}
          - {labels: '{alertname="CairnLinkSourceWritten", instance="both", topic="t"}', value: 1}

  - name: a link's loss raises an alert for an hour, even if it precedes the first scrape, and a first copy gets a day
    interval: 5m
    input_series:
      - {series: 'cairn_link_losses_total{instance="running"}', values: 0x13 1x20}
      - {series: 'cairn_link_losses_total{instance="started"}', values: _x14 1x20}
      - {series: 'cairn_link_caught_up_timestamp_seconds{instance="first"}', values: 0x300}
    promql_expr_test:
      - expr: *firing
        eval_time: 80m
        exp_samples:
          - {labels: '{alertname="CairnLinkRecordsLost", instance="running"}', value: 1}
          - {labels: '{alertname="CairnLinkRecordsLost", instance="started"}', value: 1}
      - expr: *firing
        eval_time: 140m
        exp_samples: []
      - expr: *firing
        eval_time: 1450m
        exp_samples:
          - {labels: '{alertname="CairnLinkLagging", instance="first"}', value: 1}

  - name: a wrong clock and an unconfirmed time raise alerts if they last
    interval: 1m
    input_series:
      - {series: 'cairn_clock_offset_seconds{instance="slow"}', values: -60x20}
      - {series: 'cairn_clock_offset_seconds{instance="corrected"}', values: 60x5 0x15}
      - {series: 'cairn_age_deletion_delayed{instance="waiting"}', values: 1x20}
    promql_expr_test:
      - expr: *firing
        eval_time: 5m
        exp_samples: []
      - expr: *firing
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="CairnClockSkewed", instance="slow"}', value: 1}
          - {labels: '{alertname="CairnAgeDeletionDelayed", instance="waiting"}', value: 1}

  - name: each fault of a table raises one alert, and a new writer does not repeat an old loss
    interval: 5m
    input_series:
      - {series: 'up{job="cairn-worker", instance="down"}', values: 1x14 0x15}
      - {series: 'cairn_table_failing{table="failing", instance="a"}', values: 0x14 1x15}
      - {series: 'cairn_table_delay_seconds{table="failing", instance="a"}', values: 0x14 2000x15}
      - {series: 'cairn_table_delay_limit_seconds{table="failing", instance="a"}', values: 1500x30}
      - {series: 'cairn_table_delay_seconds{table="slow", instance="a"}', values: 900x14 2000x15}
      - {series: 'cairn_table_delay_limit_seconds{table="slow", instance="a"}', values: 1500x30}
      - {series: 'cairn_table_losses_total{table="moved", instance="a"}', values: 1x14}
      - {series: 'cairn_table_losses_total{table="moved", instance="b"}', values: _x15 1x15}
      - {series: 'cairn_table_losses_total{table="lossy", instance="a"}', values: 1x5}
      - {series: 'cairn_table_losses_total{table="lossy", instance="b"}', values: _x15 2x15}
    promql_expr_test:
      - expr: *firing
        eval_time: 65m
        exp_samples: []
      - expr: *firing
        eval_time: 90m
        exp_samples:
          - {labels: '{alertname="CairnTableWorkerDown", instance="down"}', value: 1}
          - {labels: '{alertname="CairnTableFailing", table="failing"}', value: 1}
          - {labels: '{alertname="CairnTableLagging", table="slow"}', value: 1}
          - {labels: '{alertname="CairnTableRecordsLost", table="lossy"}', value: 1}
