"""Rows for links, mirrors, functions, tables and tiered reads. Each program's start counts, and so do both clusters of a copy."""

import json
from collections.abc import Callable, Sequence
from functools import partial

from clusters import wait_until
from tables import row_count

from costs.bench import TIMEOUT_SECONDS, Bench, Cost, Node, Row, Way, expect
from costs.record_rows import consume

RECORDS = 40_000
REMOTE_ONLY = ("remote.storage.enable=true", "local.retention.ms=1")

# A pattern, and the partitions of each topic that it matches.
type Topics = tuple[str, dict[str, int]]
# Creates the input for a row's size. The number of its records is the size.
type Source = Callable[[Bench, int], Topics]


def records(bench: Bench, size: int) -> Topics:
    topic = bench.backlog(size, 4)
    return topic, {topic: 4}


def many_topics(bench: Bench, size: int) -> Topics:
    return bench.spread(size, True)


def many_partitions(bench: Bench, size: int) -> Topics:
    return bench.spread(size, False)


def expect_copy(bench: Bench, topics: dict[str, int], size: int) -> None:
    expect(bench.pipe([*bench.target.cairn, "consume", *topics, "--exit-at-end"]).count(b"locker"), size, "copied records")


def arrival(node: Node, topics: dict[str, int], size: int) -> Callable[[], bool]:
    """A cheap test of whether all topics have their share of the records. It requests the offsets of only the first incomplete topic."""
    pending = list(topics)
    share = size // sum(topics.values())

    def is_done() -> bool:
        while pending and min(node.kafka.offsets(pending[-1], topics[pending[-1]])) >= share:
            pending.pop()
        return not pending

    return is_done


def link_source(bench: Bench, with_kafka: bool) -> str:
    if not with_kafka:
        return f"--source={bench.node.grpc_address}"
    properties = bench.scratch / "source.properties"
    properties.write_text(f"bootstrap.servers={bench.node.addresses}\n")
    return f"--source-kafka={properties}"


def run_link(bench: Bench, name: str, topics: Topics, size: int, with_kafka: bool = False) -> Cost:
    pattern, partitions = topics
    command = [*bench.target.cairn, "link", "run", name, f"--regex={pattern}", link_source(bench, with_kafka)]
    cost = bench.measure_any(lambda: bench.serve(command, arrival(bench.target, partitions, size)))
    expect_copy(bench, partitions, size)
    return cost


def link(source: Source, bench: Bench, size: int, with_kafka: bool = False) -> Cost:
    return run_link(bench, bench.name(), source(bench, size), size, with_kafka)


def verify_link(bench: Bench, size: int) -> Cost:
    name = bench.name()
    run_link(bench, name, records(bench, size), size)
    command = [*bench.target.cairn, "link", "verify", name, link_source(bench, False), "--output=json"]
    return bench.measure(lambda: sum(topic["offsets"] for topic in json.loads(bench.pipe(command))["topics"]), size)


def consume_twice(bench: Bench, size: int) -> Cost:
    topic, _ = records(bench, size)
    return bench.measure(lambda: sum(bench.cairn("consume", topic, "--exit-at-end").count(b"\n") for _ in range(2)), 2 * size)


def pipe_copy(bench: Bench, size: int) -> Cost:
    topic, partitions = records(bench, size)
    bench.target.create_topics([topic], partitions[topic])
    cost = bench.measure_any(lambda: bench.pipe([*bench.node.cairn, "consume", topic, "--exit-at-end"], [*bench.target.cairn, "produce", topic]))
    expect_copy(bench, partitions, size)
    return cost


def mirror(source: Source, bench: Bench, size: int, flags: Sequence[str] = ()) -> Cost:
    pattern, partitions = source(bench, size)
    clusters = [f"--source={bench.node.grpc_address}", f"--target={bench.target.grpc_address}"]
    command = [str(bench.programs / "cairn"), "mirror", f"--name={bench.name()}", f"--regex={pattern}", *clusters, "--exit-at-end", *flags]
    cost = bench.measure_any(lambda: bench.pipe(command))
    expect_copy(bench, partitions, size)
    return cost


def function(source: Source, bench: Bench, size: int) -> Cost:
    """The filter parses every record and keeps it. Each run has a pool of its own."""
    [(topic, partitions)] = source(bench, size)[1].items()
    output = bench.topic(partitions)
    pool = f"--pool={output}"
    bench.cairn("function", "deploy", output, pool, f"--from={topic}", f"--to={output}", "--start=beginning", "--jq=select(.paid)")

    def is_done() -> bool:
        return bench.node.kafka.committed(f"cairn-function-{output}:{output}", topic, partitions) == size

    cost = bench.measure_any(lambda: bench.serve([*bench.node.cairn, "function", "worker", pool], is_done))
    expect(bench.cairn("consume", output, f"--count={size}").count(b"locker"), size, "outputs")
    return cost


def table(source: Source, kind: str, bench: Bench, size: int) -> Cost:
    [topic] = source(bench, size)[1]
    name = bench.name()
    folder = bench.scratch / name
    pool = f"--pool={name}"
    bench.cairn("table", "create", name, pool, f"--from={topic}", f"--to=file://{folder}", f"--format={kind}", "--commit-interval=1s")
    command = [*bench.node.cairn, "function", "worker", pool, f"--warehouse=file://{bench.scratch}"]
    cost = bench.measure_any(lambda: bench.serve(command, lambda: row_count(folder) >= size))
    expect(row_count(folder), size, "rows")
    return cost


def read_tiered(store: str | None, partitions: int | None, bench: Bench, size: int) -> Cost:
    """Reads from the store `folder` or `s3`, or from the page cache. Without `partitions`, the size is their number, and each has 100 records."""
    count = size if partitions else 100 * size
    if store is None:
        return consume(bench, bench.backlog(count, partitions or size), count)
    folder = bench.scratch / "store"
    folder.mkdir(exist_ok=True)
    bench.start("--remote-upload-interval-ms=100ms", *(bench.shared.s3 if store == "s3" else [f"--remote-store=file://{folder}"]))
    topic = bench.backlog(count, partitions or size)
    # Tiering starts after the writes, so that the objects do not depend on their timing.
    bench.cairn("topic", "alter", topic, *(f"--config={setting}" for setting in REMOTE_ONLY))

    def is_remote() -> bool:
        [status] = json.loads(bench.cairn("tier", "status", topic, "--output=json"))["topics"]
        return sum(partition["local_start"] or 0 for partition in status["partitions"]) == count

    wait_until(is_remote, "the uploads and local retention", TIMEOUT_SECONDS, 0.1)
    return consume(bench, topic, count)


def record_row(name: str, label: str, work: Callable[[Bench, int], Cost], best: Way) -> Row:
    return Row(name, RECORDS, "records", "both", Way(label, work), best)


LINK = Way("`link run`", partial(link, records))
MIRROR = Way("`mirror`", partial(mirror, records))
MIRROR_ZSTD = Way("`mirror -z zstd`", partial(mirror, records, flags=["-z", "zstd"]))
LINK_PARTITIONS = Way("`link run`, one topic", partial(link, many_partitions))
MIRROR_PARTITIONS = Way("`mirror`, one topic", partial(mirror, many_partitions))
LOCAL = Way("local read", partial(read_tiered, None, 1))
ROWS = [
    Row("link", RECORDS, "records", "both", LINK, Way("`consume` into `produce`", pipe_copy)),
    record_row("link-kafka", "`link run --source-kafka`", partial(link, records, with_kafka=True), LINK),
    record_row("link-verify", "`link verify`", verify_link, Way("`consume` twice", consume_twice)),
    Row("link-partitions", 50, "partitions", "both", LINK_PARTITIONS, MIRROR_PARTITIONS),
    Row("link-topics", 50, "topics", "both", Way("`link run`", partial(link, many_topics)), LINK_PARTITIONS),
    Row("mirror", RECORDS, "records", "both", MIRROR, LINK),
    Row("mirror-partitions", 50, "partitions", "both", MIRROR_PARTITIONS, LINK_PARTITIONS),
    Row("mirror-topics", 50, "topics", "both", Way("`mirror`", partial(mirror, many_topics)), MIRROR_PARTITIONS),
    record_row("function", "jq filter", partial(function, records), MIRROR),
    Row("function-partitions", 50, "partitions", "both", Way("jq filter", partial(function, many_partitions)), MIRROR_PARTITIONS),
    record_row("table-raw", "table, `--format raw`", partial(table, records, "raw"), MIRROR_ZSTD),
    record_row("table-json", "table, `--format json`", partial(table, records, "json"), MIRROR_ZSTD),
    Row("table-partitions", 50, "partitions", "both", Way("table", partial(table, many_partitions, "json")), MIRROR_PARTITIONS),
    Row("tiered-folder", RECORDS, "records", "broker", Way("read from a folder", partial(read_tiered, "folder", 1)), LOCAL),
    Row("tiered-s3", RECORDS, "records", "broker", Way("read from S3", partial(read_tiered, "s3", 1)), LOCAL),
    Row("tiered-partitions", 20, "partitions", "broker", Way("read from a folder", partial(read_tiered, "folder", None)), Way("local read", partial(read_tiered, None, None))),
]
