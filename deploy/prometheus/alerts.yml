# Alerts on the metrics of brokers, links and tables. A critical alert needs action now, and a warning within a working day.
#
# Every broker reports the cluster's gauges. The rules take their maximum over the brokers that have quorum contact,
# because the others report stale values.
groups:
  - name: cairn-brokers
    rules:
      - alert: CairnClusterUnreachable
        expr: max by (cairn_cluster) (up{job="cairn"}) == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Prometheus can scrape no broker of cluster {{ $labels.cairn_cluster }}"
          runbook: docs/operate/runbook.md#cluster-unreachable

      # Service discovery drops a deleted or pending pod, so its `up` series ends instead of becoming 0.
      - alert: CairnClusterMissing
        expr: count by (cairn_cluster) (count_over_time(up{job="cairn"}[1d])) unless count by (cairn_cluster) (up{job="cairn"})
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "All brokers of cluster {{ $labels.cairn_cluster }} have disappeared from service discovery"
          runbook: docs/operate/runbook.md#cluster-missing

      - alert: CairnBrokerDown
        expr: max by (cairn_cluster, broker) (cairn_broker_fenced and on (cairn_cluster, instance) cairn_quorum_contact == 1) == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Broker {{ $labels.broker }} of cluster {{ $labels.cairn_cluster }} is down"
          runbook: docs/operate/runbook.md#broker-down

      - alert: CairnScrapeFailed
        expr: up{job="cairn"} == 0 and on (cairn_cluster) up{job="cairn"} == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Prometheus cannot scrape {{ $labels.instance }}"
          runbook: docs/operate/runbook.md#scrape-failed

      - alert: CairnCrashLoop
        expr: changes(process_start_time_seconds{job="cairn"}[10m]) >= 3
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} restarted {{ $value }} times in ten minutes"
          runbook: docs/operate/runbook.md#crash-loop

      - alert: CairnOpenFilesHigh
        expr: process_open_fds{job="cairn"} / process_max_fds > 0.9
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its limit of open files"
          runbook: docs/operate/runbook.md#open-files-high

      - alert: CairnClientStateHigh
        expr: cairn_state_largest_client_bytes / ignoring (client) group_left cairn_state_memory_limit_bytes > 0.125
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.client }} holds {{ $value | humanizePercentage }} of the memory for {{ $labels.kind }} on {{ $labels.instance }}"
          runbook: docs/operate/runbook.md#state-memory

      - alert: CairnStateMemoryHigh
        expr: cairn_state_memory_bytes / cairn_state_memory_limit_bytes > 0.5
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its memory for {{ $labels.kind }}"
          runbook: docs/operate/runbook.md#state-memory

      # Stays on for ten minutes after a burst, like the doctor's finding.
      - alert: CairnConnectionsRejected
        expr: increase(cairn_connections_refused_total[10m]) > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has rejected connections in the last ten minutes"
          runbook: docs/operate/runbook.md#connections-exhausted

      # The delay allows for an issuer that renews a certificate 30 days before it expires.
      - alert: CairnCertificateExpiring
        expr: 3 * 86400 <= (cairn_certificate_expiry_timestamp_seconds - time()) < 30 * 86400
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.path }} on {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          description: "`cairn security renew` renews generated certificates without an outage."
          runbook: docs/operate/runbook.md#certificate-expiring

      - alert: CairnCertificateExpiryImminent
        expr: cairn_certificate_expiry_timestamp_seconds - time() < 3 * 86400
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.path }} on {{ $labels.instance }} expires within three days, or has expired"
          description: "`cairn security renew` renews generated certificates without an outage."
          runbook: docs/operate/runbook.md#certificate-expiring

      - alert: CairnClockSkewed
        expr: abs(cairn_clock_offset_seconds) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "The clock of {{ $labels.instance }} differs from the cluster's time by {{ $value | humanizeDuration }}"
          runbook: docs/operate/runbook.md#clock-skew

      # A broker accepts a jump after an hour, so the operator must learn of it well before that.
      - alert: CairnAgeDeletionDelayed
        expr: cairn_age_deletion_delayed == 1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} cannot confirm the time, and delays deletion by age: check the brokers' clocks"
          runbook: docs/operate/runbook.md#broker-problem

      - alert: CairnMixedVersions
        expr: count by (cairn_cluster) (count by (cairn_cluster, version) (cairn_build_info)) > 1
        for: 2h
        labels:
          severity: warning
        annotations:
          summary: "The brokers of cluster {{ $labels.cairn_cluster }} run {{ $value }} versions"
          runbook: docs/operate/runbook.md#mixed-versions

  - name: cairn-quorum-and-partitions
    rules:
      - alert: CairnQuorumLost
        expr: max by (cairn_cluster) (cairn_quorum_contact) == 0
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "The metadata quorum of cluster {{ $labels.cairn_cluster }} has no leader"
          runbook: docs/operate/runbook.md#quorum-lost

      - alert: CairnBrokerDemoted
        expr: max by (cairn_cluster, broker) (cairn_broker_demoted and on (cairn_cluster, instance) cairn_quorum_contact == 1) == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Broker {{ $labels.broker }} of cluster {{ $labels.cairn_cluster }} is demoted, so its partitions may have less redundancy"
          runbook: docs/operate/runbook.md#broker-demoted

      - alert: CairnBrokerIsolated
        expr: cairn_quorum_contact == 0 and on (cairn_cluster) cairn_quorum_contact == 1
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} cannot reach the metadata quorum"
          runbook: docs/operate/runbook.md#link-down

      - alert: CairnTooFewVoters
        expr: max by (cairn_cluster) (cairn_quorum_voters) < 3 and max by (cairn_cluster) (cairn_brokers{state="live"}) >= 3
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "The metadata quorum of cluster {{ $labels.cairn_cluster }} does not survive the loss of one voter"
          runbook: docs/operate/runbook.md#too-few-voters

      # The next two rules use what the brokers observe, or the metadata of brokers that lack those gauges. If no broker has
      # quorum contact, the one that sees the fewest failures decides.
      - alert: CairnPartitionsOffline
        expr: |
          max by (cairn_cluster) ((cairn_partitions_unreadable or cairn_partitions_offline) and on (cairn_cluster, instance) cairn_quorum_contact == 1) > 0
          or (min by (cairn_cluster) (cairn_partitions_unreadable) > 0 and max by (cairn_cluster) (cairn_quorum_contact) == 0)
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "{{ $value }} partitions of cluster {{ $labels.cairn_cluster }} have no leader"
          runbook: docs/operate/runbook.md#partitions-offline

      - alert: CairnPartitionsUnderMinIsr
        expr: |
          max by (cairn_cluster) ((cairn_partitions_unwritable or cairn_partitions_under_min_isr) and on (cairn_cluster, instance) cairn_quorum_contact == 1) > 0
          or (min by (cairn_cluster) (cairn_partitions_unwritable) > 0 and max by (cairn_cluster) (cairn_quorum_contact) == 0)
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $value }} partitions of cluster {{ $labels.cairn_cluster }} reject writes with acks=all"
          runbook: docs/operate/runbook.md#partitions-degraded

      # CairnBrokerDown and CairnBrokerDemoted cover the partitions of their brokers.
      - alert: CairnPartitionsUnderReplicated
        expr: |
          max by (cairn_cluster) (cairn_partitions_under_replicated and on (cairn_cluster, instance) cairn_quorum_contact == 1) > 0
          unless max by (cairn_cluster) (cairn_broker_fenced and on (cairn_cluster, instance) cairn_quorum_contact == 1) == 1
          unless max by (cairn_cluster) (cairn_broker_demoted and on (cairn_cluster, instance) cairn_quorum_contact == 1) == 1
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} partitions of cluster {{ $labels.cairn_cluster }} have a replica that is out of sync"
          runbook: docs/operate/runbook.md#partitions-degraded

      # Compares the cluster's values, so that a broker that replays old events does not raise the alert.
      - alert: CairnRecordsMayBeLost
        expr: |
          max by (cairn_cluster) (cairn_loss_events)
          > max by (cairn_cluster) (min_over_time(cairn_loss_events[1h]))
        labels:
          severity: critical
        annotations:
          summary: "An election in cluster {{ $labels.cairn_cluster }} may have lost acknowledged records"
          runbook: docs/operate/runbook.md#records-may-be-lost

  - name: cairn-disks
    rules:
      - alert: CairnDiskFailed
        expr: cairn_directory_healthy == 0
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "The data directory of {{ $labels.instance }} has failed or is missing"
          runbook: docs/operate/runbook.md#disk-failed

      # A deleted directory reports a size of 0, and raises CairnDiskFailed.
      - alert: CairnDiskFull
        expr: cairn_directory_free_bytes < 256 * 1024 * 1024 unless cairn_directory_size_bytes == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanize1024 }}B of disk space left"
          runbook: docs/operate/runbook.md#disk-full

      - alert: CairnDiskLow
        expr: cairn_directory_free_bytes / cairn_directory_size_bytes < 0.1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "The disk of {{ $labels.instance }} has {{ $value | humanizePercentage }} of its space left"
          runbook: docs/operate/runbook.md#disk-low

      # Logs grow until retention starts, so a trend counts only on a disk that is more than 60% full.
      - alert: CairnDiskFilling
        expr: |
          predict_linear(cairn_directory_free_bytes[6h], 24 * 3600) < 0
          and cairn_directory_free_bytes / cairn_directory_size_bytes < 0.4
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "The disk of {{ $labels.instance }} will be full within a day"
          runbook: docs/operate/runbook.md#disk-filling

      - alert: CairnDiskCorrupt
        expr: cairn_damaged_ranges > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} has {{ $value }} corrupt record ranges"
          runbook: docs/operate/runbook.md#disk-corrupt

      - alert: CairnDiskHung
        expr: cairn_fsync_in_flight_seconds > 10
        labels:
          severity: critical
        annotations:
          summary: "A write or sync on {{ $labels.instance }} has been running for {{ $value | humanizeDuration }}"
          runbook: docs/operate/runbook.md#disk-slow

      - alert: CairnDiskSlow
        expr: rate(cairn_fsync_duration_seconds_sum[5m]) / rate(cairn_fsync_duration_seconds_count[5m]) > 0.1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "A sync on {{ $labels.instance }} takes {{ $value | humanizeDuration }} on average"
          runbook: docs/operate/runbook.md#disk-slow

      # A disk may alternate between its two limits, so the rule adds them up. The label names each limit that prevails.
      - alert: CairnDiskSaturated
        expr: |
          avg_over_time(cairn_disk_saturated[10m]) > 0.4
          and ignoring (limit) sum without (limit) (avg_over_time(cairn_disk_saturated[10m])) > 0.8
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "The disk {{ $labels.directory }} of {{ $labels.instance }} is saturated, limited by {{ $labels.limit }}"
          description: "`cairn doctor` and the broker's page in the console name the topics and clients that use it."
          runbook: docs/operate/runbook.md#disk-saturated

  - name: cairn-tiering
    rules:
      - alert: CairnTierStoreFailing
        expr: count by (cairn_cluster, condition) (cairn_tier_store_condition{condition=~"down|full|denied"})
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "The remote store of cluster {{ $labels.cairn_cluster }} has the condition {{ $labels.condition }}"
          runbook: docs/operate/runbook.md#tier-stalled

      # The delay allows for the rolling restart that adds a store.
      - alert: CairnTierWrongStore
        expr: cairn_tier_store_condition{condition=~"wrong-store|no-store"}
        for: 15m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} does not use the remote store of its cluster"
          runbook: docs/operate/runbook.md#tier-wrong-store

      - alert: CairnTierNotOwner
        expr: count by (cairn_cluster) (cairn_tier_store_condition{condition="not-owner"})
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "Cluster {{ $labels.cairn_cluster }} does not own its objects in the remote store, and uploads nothing"
          runbook: docs/operate/runbook.md#tier-not-owner

      - alert: CairnTierCorrupt
        expr: sum by (cairn_cluster) (increase(cairn_tier_corrupt_reads_total[30m])) > 0
        labels:
          severity: critical
        annotations:
          summary: "Objects in the remote store of cluster {{ $labels.cairn_cluster }} are corrupt or missing"
          runbook: docs/operate/runbook.md#tier-corrupt

      - alert: CairnTierBackupStale
        expr: max by (cairn_cluster) (cairn_tier_backup_stale) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The backup of cluster {{ $labels.cairn_cluster }} is missing or too old"
          runbook: docs/operate/runbook.md#tier-backup-stale

      - alert: CairnTierSlow
        expr: count by (cairn_cluster) (count_over_time(cairn_tier_store_condition{condition="slow"}[3m]))
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "The remote store of cluster {{ $labels.cairn_cluster }} is slow"
          runbook: docs/operate/runbook.md#tier-slow

      - alert: CairnTierStalled
        expr: |
          max by (cairn_cluster) (cairn_tier_upload_lag_seconds > 900 or cairn_tier_backup_lag_seconds > 900)
          unless on (cairn_cluster) ALERTS{alertname=~"CairnTierStoreFailing|CairnTierWrongStore", alertstate="firing"}
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Uploads of cluster {{ $labels.cairn_cluster }} are {{ $value | humanizeDuration }} late"
          runbook: docs/operate/runbook.md#tier-stalled

      - alert: CairnTierNotAdopted
        expr: max by (cairn_cluster) (cairn_tier_adoption_pending) == 1
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "Cluster {{ $labels.cairn_cluster }} has not adopted its objects in the remote store"
          runbook: docs/operate/runbook.md#tier-not-adopted

  - name: cairn-groups
    rules:
      # A group that has had no member for a day counts as unused.
      - alert: CairnConsumerLag
        expr: |
          max by (cairn_cluster, group, topic) (cairn_group_lag_seconds) > 600
          and on (cairn_cluster, group) max_over_time(cairn_group_members[1d]) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Group {{ $labels.group }} is {{ $value | humanizeDuration }} behind in topic {{ $labels.topic }}"
          runbook: docs/operate/runbook.md#consumer-lag

      # One deployment of the consumers leaves the window before the alert fires.
      - alert: CairnRebalanceStorm
        expr: sum by (cairn_cluster, group) (increase(cairn_group_rebalances_total[10m])) > 12
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Group {{ $labels.group }} rebalances repeatedly"
          runbook: docs/operate/runbook.md#rebalance-storm

  - name: cairn-queues
    rules:
      - alert: CairnQueueWithoutWorkers
        expr: |
          max by (cairn_cluster, group) (cairn_queue_oldest_record_seconds) > 300
          and max by (cairn_cluster, group) (cairn_queue_workers) == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Queue {{ $labels.group }} has no workers, and its oldest record is {{ $value | humanizeDuration }} old"
          runbook: docs/operate/runbook.md#queue-without-workers

      - alert: CairnRecordFailing
        expr: max by (cairn_cluster, group, topic) (cairn_queue_record_failures_max) >= 3
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "A record of topic {{ $labels.topic }} has failed {{ $value }} times in queue {{ $labels.group }}"
          runbook: docs/operate/runbook.md#record-failing

      - alert: CairnDeadLettersGrowing
        expr: sum by (cairn_cluster, group) (increase(cairn_queue_dead_records_total[15m])) > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "Queue {{ $labels.group }} has given up on records in the last 15 minutes"
          runbook: docs/operate/runbook.md#dead-letters-growing

      - alert: CairnDeadJobs
        expr: sum by (cairn_cluster, group) (max by (cairn_cluster, group, topic) (cairn_queue_dead_jobs)) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "Queue {{ $labels.group }} has {{ $value }} dead jobs, which wait for a redrive"
          runbook: docs/operate/runbook.md#dead-jobs

      - alert: CairnDeadJobsFull
        expr: max by (cairn_cluster, group, topic) (cairn_queue_full_partitions) > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "Queue {{ $labels.group }} has no room for more dead jobs, and delivers no new records of topic {{ $labels.topic }}"
          runbook: docs/operate/runbook.md#dead-jobs-full

      - alert: CairnDeadLettersBlocked
        expr: max by (cairn_cluster, group) (cairn_queue_pending_dead_letters) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Queue {{ $labels.group }} cannot write its dead letters"
          runbook: docs/operate/runbook.md#dead-letters-blocked

      - alert: CairnQueueRecordsLost
        expr: sum by (cairn_cluster, group, topic) (increase(cairn_queue_lost_records_total[1h])) > 0
        labels:
          severity: warning
        annotations:
          summary: "Retention deleted records of topic {{ $labels.topic }} before queue {{ $labels.group }} finished them"
          runbook: docs/operate/runbook.md#retention-risk

  # These metrics come from `cairn link run --listen`, and not from the brokers.
  - name: cairn-links
    rules:
      - alert: CairnLinkNotRunning
        expr: up{job="cairn-link"} == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Prometheus cannot scrape link {{ $labels.instance }}"
          runbook: docs/operate/runbook.md#link-not-running

      # Each written source is one of the problems, and has its own alert.
      - alert: CairnLinkFailing
        expr: |
          cairn_link_problems > 0
          unless cairn_link_problems == count without (topic) (cairn_link_source_written)
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Link {{ $labels.instance }} keeps failing, or has stopped a topic"
          runbook: docs/operate/runbook.md#link-failing

      # The timestamp is 0 during the first copy, which gets a day.
      - alert: CairnLinkLagging
        expr: |
          time() - (cairn_link_caught_up_timestamp_seconds > 0) > 300
          or (cairn_link_caught_up_timestamp_seconds == 0 and cairn_link_caught_up_timestamp_seconds offset 1d)
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Link {{ $labels.instance }} is more than five minutes behind its source"
          runbook: docs/operate/runbook.md#link-lagging

      # A link finds most losses at startup, so the counter's first sample may already include them.
      - alert: CairnLinkRecordsLost
        expr: |
          increase(cairn_link_losses_total[1h]) > 0
          or (cairn_link_losses_total > 0 unless cairn_link_losses_total offset 1h)
        labels:
          severity: warning
        annotations:
          summary: "The source of link {{ $labels.instance }} removed records before they were copied"
          runbook: docs/operate/runbook.md#link-records-lost

      - alert: CairnLinkSourceWritten
        expr: cairn_link_source_written == 1
        labels:
          severity: critical
        annotations:
          summary: "A producer has written to the source of topic {{ $labels.topic }} after its promotion"
          runbook: docs/operate/runbook.md#link-source-written

  # These metrics come from `cairn function worker --listen`. A table's series move to another worker when its writer changes.
  - name: cairn-tables
    rules:
      - alert: CairnTableWorkerDown
        expr: up{job="cairn-worker"} == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Prometheus cannot scrape worker {{ $labels.instance }}"
          runbook: docs/operate/runbook.md#table-no-worker

      - alert: CairnTableFailing
        expr: max by (cairn_cluster, pool, table) (cairn_table_failing) == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Table {{ $labels.table }} of pool {{ $labels.pool }} keeps failing, or has stopped"
          runbook: docs/operate/runbook.md#table-failing

      - alert: CairnTableLagging
        expr: |
          max by (cairn_cluster, pool, table) (cairn_table_delay_seconds > cairn_table_delay_limit_seconds)
          unless max by (cairn_cluster, pool, table) (cairn_table_failing) == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Table {{ $labels.table }} of pool {{ $labels.pool }} lags behind its topic"
          runbook: docs/operate/runbook.md#table-lagging

      # The table stores this total, and a worker finds most losses before its first scrape.
      - alert: CairnTableRecordsLost
        expr: |
          max by (cairn_cluster, pool, table) (cairn_table_losses_total) > 0
          unless max by (cairn_cluster, pool, table) (cairn_table_losses_total)
            <= max by (cairn_cluster, pool, table) (max_over_time(cairn_table_losses_total[1d] offset 1h))
        labels:
          severity: warning
        annotations:
          summary: "Table {{ $labels.table }} of pool {{ $labels.pool }} differs from its topic"
          runbook: docs/operate/runbook.md#table-input-lost
