# Burn-rate alerts for the SLOs of docs/operate/monitoring.md, from the metrics of `cairn canary`.
# The error budgets are 0.001 for availability and 0.01 for latency.
#
# An alert needs the burn rate in a long and in a short window. The short window ends the alert soon after the errors stop.
#
#   burn rate   long   short   share of the 30-day budget   severity
#   14.4        1h     5m      2%                           critical
#   6           6h     30m     5%                           critical
#   1           3d     6h      10%                          warning
groups:
  - name: cairn-availability
    rules:
      - record: cairn:availability_errors:ratio_rate5m
        expr: |
          sum by (cairn_cluster) (rate(cairn_canary_probes_total{result="failure"}[5m]))
          / sum by (cairn_cluster) (rate(cairn_canary_probes_total[5m]))
      - record: cairn:availability_errors:ratio_rate30m
        expr: |
          sum by (cairn_cluster) (rate(cairn_canary_probes_total{result="failure"}[30m]))
          / sum by (cairn_cluster) (rate(cairn_canary_probes_total[30m]))
      - record: cairn:availability_errors:ratio_rate1h
        expr: |
          sum by (cairn_cluster) (rate(cairn_canary_probes_total{result="failure"}[1h]))
          / sum by (cairn_cluster) (rate(cairn_canary_probes_total[1h]))
      - record: cairn:availability_errors:ratio_rate6h
        expr: |
          sum by (cairn_cluster) (rate(cairn_canary_probes_total{result="failure"}[6h]))
          / sum by (cairn_cluster) (rate(cairn_canary_probes_total[6h]))
      - record: cairn:availability_errors:ratio_rate3d
        expr: |
          sum by (cairn_cluster) (rate(cairn_canary_probes_total{result="failure"}[3d]))
          / sum by (cairn_cluster) (rate(cairn_canary_probes_total[3d]))

      - alert: CairnAvailabilityBurnFast
        expr: |
          (cairn:availability_errors:ratio_rate1h > 14.4 * 0.001 and cairn:availability_errors:ratio_rate5m > 14.4 * 0.001)
          or (cairn:availability_errors:ratio_rate6h > 6 * 0.001 and cairn:availability_errors:ratio_rate30m > 6 * 0.001)
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "At this rate, cluster {{ $labels.cairn_cluster }} uses its 30-day availability budget within five days"
          runbook: docs/operate/runbook.md#availability-budget

      - alert: CairnAvailabilityBurnSlow
        expr: cairn:availability_errors:ratio_rate3d > 1 * 0.001 and cairn:availability_errors:ratio_rate6h > 1 * 0.001
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "At this rate, cluster {{ $labels.cairn_cluster }} misses its availability SLO"
          runbook: docs/operate/runbook.md#availability-budget

  - name: cairn-latency
    rules:
      - record: cairn:latency_errors:ratio_rate5m
        expr: |
          1 - sum by (cairn_cluster) (rate(cairn_canary_end_to_end_latency_seconds_bucket{le="0.25"}[5m]))
          / sum by (cairn_cluster) (rate(cairn_canary_end_to_end_latency_seconds_count[5m]))
      - record: cairn:latency_errors:ratio_rate30m
        expr: |
          1 - sum by (cairn_cluster) (rate(cairn_canary_end_to_end_latency_seconds_bucket{le="0.25"}[30m]))
          / sum by (cairn_cluster) (rate(cairn_canary_end_to_end_latency_seconds_count[30m]))
      - record: cairn:latency_errors:ratio_rate1h
        expr: |
          1 - sum by (cairn_cluster) (rate(cairn_canary_end_to_end_latency_seconds_bucket{le="0.25"}[1h]))
          / sum by (cairn_cluster) (rate(cairn_canary_end_to_end_latency_seconds_count[1h]))
      - record: cairn:latency_errors:ratio_rate6h
        expr: |
          1 - sum by (cairn_cluster) (rate(cairn_canary_end_to_end_latency_seconds_bucket{le="0.25"}[6h]))
          / sum by (cairn_cluster) (rate(cairn_canary_end_to_end_latency_seconds_count[6h]))
      - record: cairn:latency_errors:ratio_rate3d
        expr: |
          1 - sum by (cairn_cluster) (rate(cairn_canary_end_to_end_latency_seconds_bucket{le="0.25"}[3d]))
          / sum by (cairn_cluster) (rate(cairn_canary_end_to_end_latency_seconds_count[3d]))

      - alert: CairnLatencyBurnFast
        expr: |
          (cairn:latency_errors:ratio_rate1h > 14.4 * 0.01 and cairn:latency_errors:ratio_rate5m > 14.4 * 0.01)
          or (cairn:latency_errors:ratio_rate6h > 6 * 0.01 and cairn:latency_errors:ratio_rate30m > 6 * 0.01)
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "At this rate, cluster {{ $labels.cairn_cluster }} uses its 30-day latency budget within five days"
          runbook: docs/operate/runbook.md#latency-budget

      - alert: CairnLatencyBurnSlow
        expr: cairn:latency_errors:ratio_rate3d > 1 * 0.01 and cairn:latency_errors:ratio_rate6h > 1 * 0.01
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "At this rate, cluster {{ $labels.cairn_cluster }} misses its latency SLO"
          runbook: docs/operate/runbook.md#latency-budget

  - name: cairn-canary
    rules:
      - alert: CairnCanaryDown
        expr: |
          group by (cairn_cluster) (up{job=~"cairn|cairn-canary"})
          unless sum by (cairn_cluster) (rate(cairn_canary_probes_total[2m])) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "No canary probes cluster {{ $labels.cairn_cluster }}, so its SLOs are not measured"
          runbook: docs/operate/runbook.md#canary-down
