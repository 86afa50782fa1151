"""Writes the Grafana dashboards cluster.json, topics.json, groups.json and queues.json.

Usage:
    pip install -r requirements.txt
    python generate.py DIRECTORY

The queries leave out the selector of the chosen cluster. `select` adds it to every metric.
"""

import json
import re
import sys
from pathlib import Path

from grafana_foundation_sdk.builders import (
    common,
    dashboard,
    prometheus,
    stat,
    timeseries,
)
from grafana_foundation_sdk.cog.encoder import JSONEncoder
from grafana_foundation_sdk.models import common as options
from grafana_foundation_sdk.models import dashboard as model

SOURCE = model.DataSourceRef(type_val="prometheus", uid="${datasource}")
METRIC = re.compile(r"\b((?:cairn|process)_\w+)(?:\{([^}]*)\})?")


def select(query: str) -> str:
    """Restricts every metric in the query to the chosen cluster."""

    def restrict(metric: re.Match[str]) -> str:
        matchers = ['cairn_cluster="$cluster"']
        if metric[1].startswith("process_"):
            matchers.append('job="cairn"')
        if metric[2]:
            matchers.append(metric[2])
        return f"{metric[1]}{{{', '.join(matchers)}}}"

    return METRIC.sub(restrict, query)


def rate(metric: str, by: str) -> str:
    return f"sum by ({by}) (rate({metric}[$__rate_interval]))"


def p99(histogram: str, by: str) -> str:
    return f"histogram_quantile(0.99, {rate(f'{histogram}_bucket', f'le, {by}')})"


def cluster_gauge(metric: str) -> str:
    """Returns the query for a gauge that every broker reports. It ignores brokers with a stale view."""
    return f"max({metric} and on (instance) cairn_quorum_contact == 1)"


def observed(metric: str, older: str) -> str:
    """Returns the query for an observed gauge, which stays current without a quorum. Brokers that lack it supply `older`."""
    return cluster_gauge(f"({metric} or {older})") + f" or min({metric})"


def number(title: str, query: str, unit: str = "short", red_from: float | None = None) -> stat.Panel:
    """Returns a panel with the query's current value."""
    steps = [model.Threshold(color="text" if red_from is None else "green")]
    if red_from is not None:
        steps.append(model.Threshold(value=red_from, color="red"))
    # Without this mapping, a missing value has the colour of the first step.
    unknown = model.ValueMappingResult(text="unknown", color="orange")
    missing = model.DashboardSpecialValueMapOptions(match=model.SpecialValueMatch.NULL_AND_NAN, result=unknown)
    return (
        stat.Panel()
        .title(title)
        .datasource(SOURCE)
        .with_target(prometheus.Dataquery().ref_id("A").expr(select(query)).instant())
        .unit(unit)
        .thresholds(dashboard.ThresholdsConfig().mode(model.ThresholdsMode.ABSOLUTE).steps(steps))
        .mappings([model.SpecialValueMap(options=missing)])
        .reduce_options(common.ReduceDataOptions().calcs(["lastNotNull"]))
        .span(4)
        .height(4)
    )


def graph(title: str, unit: str, queries: dict[str, str]) -> timeseries.Panel:
    """Returns a time series panel. `queries` maps each legend to its query."""
    legend = common.VizLegendOptions().show_legend(True).placement(options.LegendPlacement.BOTTOM)
    panel = timeseries.Panel().title(title).datasource(SOURCE).unit(unit).min(0).legend(legend).span(8).height(8)
    for index, (name, query) in enumerate(queries.items()):
        panel.with_target(prometheus.Dataquery().ref_id(chr(ord("A") + index)).expr(select(query)).legend_format(name))
    return panel


Rows = dict[str, list[stat.Panel | timeseries.Panel]]


def cluster_rows() -> Rows:
    broker = "{{instance}}"
    probes = "sum(rate(cairn_canary_probes_total%s[$__range]))"
    latency = "sum(rate(cairn_canary_end_to_end_latency_seconds_%s[$__range]))"
    failed = probes % '{result="failure"}' + " / " + probes % ""
    slow = "1 - " + latency % 'bucket{le="0.25"}' + " / " + latency % "count"
    return {
        "Health": [
            number("Unwritable partitions", observed("cairn_partitions_unwritable", "cairn_partitions_under_min_isr"), red_from=1),
            number("Unreadable partitions", observed("cairn_partitions_unreadable", "cairn_partitions_offline"), red_from=1),
            number("Live brokers", cluster_gauge('cairn_brokers{state="live"}')),
            number("Fenced brokers", cluster_gauge('cairn_brokers{state="fenced"}'), red_from=1),
            number("Brokers without quorum contact", "sum(1 - cairn_quorum_contact)", red_from=1),
            number("Under-replicated partitions", cluster_gauge("cairn_partitions_under_replicated"), red_from=1),
        ],
        "SLOs, from the canary": [
            number("Failed probes in the time range", failed, "percentunit", 0.001).height(8),
            number("Probes over 250 ms in the time range", slow, "percentunit", 0.01).height(8),
            graph("Probes", "ops", {"{{result}}": rate("cairn_canary_probes_total", "result")}),
            graph("End-to-end latency, p99", "s", {"broker {{broker}}": p99("cairn_canary_end_to_end_latency_seconds", "broker")}),
        ],
        "Requests": [
            graph("Bytes produced", "Bps", {broker: rate("cairn_produce_bytes_total", "instance")}),
            graph("Bytes fetched", "Bps", {broker: rate("cairn_fetch_bytes_total", "instance")}),
            graph("Produce latency, p99", "s", {broker: p99("cairn_produce_duration_seconds", "instance")}),
            graph("Requests", "reqps", {"{{listener}} {{api}}": rate("cairn_requests_total", "listener, api")}),
            graph("Errors", "reqps", {"{{api}} {{error}}": rate("cairn_request_errors_total", "api, error")}),
            graph("Connections", "short", {broker: "cairn_connections"}),
        ],
        "Replication": [
            graph("Partitions led", "short", {broker: "cairn_leader_partitions"}),
            graph("Follower lag", "s", {"broker {{follower}}": "max by (follower) (cairn_follower_lag_seconds)"}),
            graph(
                "Elections and ISR changes",
                "ops",
                {
                    "elections": "sum(rate(cairn_leader_elections_total[$__rate_interval]))",
                    "ISR shrinks": "sum(rate(cairn_isr_shrinks_total[$__rate_interval]))",
                    "ISR expansions": "sum(rate(cairn_isr_expands_total[$__rate_interval]))",
                },
            ),
        ],
        "Resources": [
            graph("Disk space in use", "percentunit", {broker: "1 - cairn_directory_free_bytes / cairn_directory_size_bytes"}),
            graph("Size of the logs", "bytes", {broker: "cairn_log_bytes"}),
            graph("Sync latency, p99", "s", {broker: p99("cairn_fsync_duration_seconds", "instance")}),
            graph("CPU cores in use", "short", {broker: rate("process_cpu_seconds_total", "instance")}),
            graph("Memory without mapped files", "bytes", {broker: "cairn_memory_anonymous_bytes"}),
            graph("Open files, of the limit", "percentunit", {broker: "process_open_fds / process_max_fds"}),
        ],
        "Disk load": disk_panels(),
        "Tiered storage": tier_panels(),
    }


def disk_panels() -> list[stat.Panel | timeseries.Panel]:
    disk = "{{instance}} {{directory}}"
    topic = "{{topic}} on {{instance}}"
    produced = rate("cairn_topic_produced_bytes_total", "instance, topic")
    replicated = rate("cairn_topic_replicated_bytes_total", "instance, topic")
    read = rate("cairn_topic_cold_read_bytes_total", "instance, topic")
    return [
        graph("Saturated disks, by limit", "short", {"{{limit}}": "sum by (limit) (cairn_disk_saturated)"}),
        graph("Disk busy", "percentunit", {disk: "cairn_disk_busy_ratio"}),
        graph("Commit time", "s", {disk: "cairn_disk_commit_seconds"}),
        graph("Disk throughput", "Bps", {disk: "cairn_disk_bytes_per_second"}),
        graph("Disk operations", "iops", {disk: "cairn_disk_operations_per_second"}),
        graph("Heaviest topics, written and read", "Bps", {topic: f"topk(10, {produced} + {replicated} + {read})"}),
    ]


def tier_panels() -> list[stat.Panel | timeseries.Panel]:
    broker = "{{instance}}"
    transfers = {name: f"sum(rate(cairn_tier_{name}_bytes_total[$__rate_interval]))" for name in ("uploaded", "downloaded")}
    return [
        graph("Brokers, by the store's condition", "short", {"{{condition}}": "sum by (condition) (cairn_tier_store_condition)"}),
        graph("Upload lag", "s", {broker: "cairn_tier_upload_lag_seconds", "metadata": "max(cairn_tier_backup_lag_seconds)"}),
        graph("Records not uploaded yet", "short", {broker: "cairn_tier_pending_records"}),
        graph("Store traffic", "Bps", transfers),
        graph("Store latency, p99", "s", {"{{operation}}": p99("cairn_tier_request_duration_seconds", "operation")}),
        graph("Store errors", "reqps", {"{{error}}": rate("cairn_tier_request_errors_total", "error")}),
        graph("Size in the store", "bytes", {"records": "sum(cairn_tier_stored_bytes)"}),
        graph("Read cache in use", "percentunit", {broker: "cairn_tier_cache_bytes / cairn_tier_cache_limit_bytes"}),
        graph("Read cache lookups", "ops", {"{{result}}": rate("cairn_tier_cache_lookups_total", "result")}),
    ]


def topic_rows() -> Rows:
    def traffic(title: str, unit: str, name: str) -> timeseries.Panel:
        return graph(title, unit, {"{{topic}}": rate(f'cairn_topic_{name}_total{{topic=~"$topic"}}', "topic")})

    size = 'cairn_topic_size_bytes{topic=~"$topic"}'
    return {
        "Producers": [
            traffic("Records produced", "cps", "produced_records"),
            traffic("Bytes produced", "Bps", "produced_bytes"),
            graph(
                "Bytes produced, by leader",
                "Bps",
                {"{{instance}}": rate('cairn_topic_produced_bytes_total{topic=~"$topic"}', "instance")},
            ),
        ],
        "Consumers": [
            traffic("Records fetched", "cps", "fetched_records"),
            traffic("Bytes fetched", "Bps", "fetched_bytes"),
            graph("Lag, by group", "short", {"{{group}}": 'sum by (group) (cairn_group_lag_records{topic=~"$topic"})'}),
        ],
        "Storage": [
            graph("Size of all replicas", "bytes", {"{{topic}}": f"sum by (topic) ({size})"}).span(12),
            graph("Size, by broker", "bytes", {"{{instance}}": f"sum by (instance) ({size})"}).span(12),
        ],
    }


def group_rows() -> Rows:
    chosen = '{group=~"$group"}'

    def lag(title: str, unit: str, name: str) -> timeseries.Panel:
        # Two brokers can report a group while its coordinator moves, so these queries do not sum.
        return graph(title, unit, {"{{group}} in {{topic}}": f"max by (group, topic) (cairn_group_lag_{name}{chosen})"})

    rebalances = f"sum by (group) (increase(cairn_group_rebalances_total{chosen}[10m]))"
    return {
        "Lag": [
            lag("Unread records", "short", "records"),
            lag("Age of the oldest unread record", "s", "seconds"),
            lag("Partitions with unknown lag", "short", "unknown_partitions"),
        ],
        "Membership": [
            graph("Members", "short", {"{{group}}": f"max by (group) (cairn_group_members{chosen})"}).span(12),
            graph("Rebalances in ten minutes", "short", {"{{group}}": rebalances}).span(12),
        ],
    }


def queue_rows() -> Rows:
    chosen = '{group=~"$group"}'

    def by_topic(title: str, unit: str, name: str) -> timeseries.Panel:
        return graph(title, unit, {"{{group}} in {{topic}}": f"max by (group, topic) (cairn_queue_{name}{chosen})"})

    dead = f"sum by (group) (increase(cairn_queue_dead_records_total{chosen}[10m]))"
    return {
        "Backlog": [
            by_topic("Waiting records", "short", "waiting_records"),
            by_topic("Age of the oldest record", "s", "oldest_record_seconds"),
            graph("Workers", "short", {"{{group}}": f"max by (group) (cairn_queue_workers{chosen})"}),
        ],
        "Failures": [
            by_topic("Unfinished records", "short", "unfinished_records").span(12),
            by_topic("Most failures of one record", "short", "record_failures_max").span(12),
        ],
        "Dead jobs": [
            by_topic("Dead jobs", "short", "dead_jobs"),
            graph("Dead records in ten minutes", "short", {"{{group}}": dead}),
            by_topic("Partitions that dead jobs have stopped", "short", "full_partitions"),
        ],
    }


def variable(name: str, label: str, selector: str) -> dashboard.QueryVariable:
    """Returns a variable that offers the values of a label."""
    return (
        dashboard.QueryVariable(name)
        .label(name.title())
        .datasource(SOURCE)
        .query(f"label_values({selector}, {label})")
        .refresh(model.VariableRefresh.ON_TIME_RANGE_CHANGED)
        .sort(model.VariableSort.ALPHABETICAL_ASC)
    )


def filter_variable(label: str, metric: str) -> dashboard.QueryVariable:
    """Returns a variable that selects any number of a label's values, and all of them at first."""
    everything = model.VariableOption(text="All", value="$__all")
    return variable(label, label, select(metric)).multi(True).include_all(True).all_value(".+").current(everything)


def render(name: str, rows: Rows, filters: list[dashboard.QueryVariable]) -> str:
    """Returns a dashboard's JSON."""
    others = dashboard.DashboardLink("Cairn").type(model.DashboardLinkType.DASHBOARDS).tags(["cairn"])
    board = (
        dashboard.Dashboard(f"Cairn {name}")
        .uid(f"cairn-{name}")
        .tags(["cairn"])
        .time("now-1h", "now")
        .refresh("30s")
        .tooltip(model.DashboardCursorSync.CROSSHAIR)
        .link(others.include_vars(True).keep_time(True))
        .with_variable(dashboard.DatasourceVariable("datasource").label("Data source").type("prometheus"))
        .with_variable(variable("cluster", "cairn_cluster", "cairn_ready"))
    )
    for item in filters:
        board.with_variable(item)
    for title, panels in rows.items():
        board.with_row(dashboard.Row(title))
        for panel in panels:
            board.with_panel(panel)
    document = json.loads(JSONEncoder().encode(board.build()))
    for index, entry in enumerate(document["panels"], start=1):
        entry["id"] = index
    for entry in document["templating"]["list"]:
        del entry["id"]  # The SDK gives all variables the same placeholder.
    return json.dumps(document, indent=1, sort_keys=True) + "\n"


def main() -> None:
    for name, rows, filters in [
        ("cluster", cluster_rows(), []),
        ("topics", topic_rows(), [filter_variable("topic", "cairn_topic_size_bytes")]),
        ("groups", group_rows(), [filter_variable("group", "cairn_group_members")]),
        ("queues", queue_rows(), [filter_variable("group", "cairn_queue_workers")]),
    ]:
        (Path(sys.argv[1]) / f"{name}.json").write_text(render(name, rows, filters))


if __name__ == "__main__":
    main()
