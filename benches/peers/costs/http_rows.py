"""Rows for records and queues through the HTTP API and the console."""

import html
import re
import select
import time
from collections.abc import Callable
from contextlib import closing
from functools import partial

from confluent_kafka import ShareConsumer

from costs.bench import BATCH_RECORDS, TIMEOUT_SECONDS, Bench, Cost, Row, Way, expect
from costs.wire import batch, order

REQUESTS = 50
PARTITIONS = 16
POLLS = 20
# Each maps a row's size to the number of requests, the records in each, and the size to which their values are padded.
type Shape = Callable[[int], tuple[int, int, int]]
SHAPES: dict[str, tuple[int, str, Shape]] = {
    "one": (30, "requests of one record", lambda size: (size, 1, 0)),
    "batch": (100, "records in a request", lambda size: (1, size, 0)),
    "large": (100_000, "bytes in a record", lambda size: (1, 1, size)),
}


def measure_requests(bench: Bench, requests: int, request: Callable[[], int], expected: int) -> Cost:
    """The cost of this many requests. A single one is too short for the clock, so it is repeated."""
    return bench.measure(lambda: sum(request() for _ in range(requests)), requests * expected, REQUESTS if requests == 1 else 1)


def read(shape: Shape, over_http: bool, bench: Bench, size: int) -> Cost:
    requests, records, value_bytes = shape(size)
    node = bench.node
    topic = bench.topic()
    node.write(topic, 1, batch(records, False, value_bytes))

    def request() -> int:
        response = node.http(f"GET /api/v1/topics/{topic}/records?limit={records}") if over_http else node.kafka.fetch(topic, 1)
        return response.count(b"locker")

    return measure_requests(bench, requests, request, records)


def produce(shape: Shape, over_http: bool, bench: Bench, size: int) -> Cost:
    requests, records, value_bytes = shape(size)
    node = bench.node
    topic = bench.topic()
    body = {"records": [{"value": {"text": order(number).ljust(value_bytes).decode()}} for number in range(records)]}

    def request() -> int:
        if over_http:
            return node.http(f"POST /api/v1/topics/{topic}/records", body).count(b'"written"')
        node.write(topic, 1, batch(records, False, value_bytes))
        return records

    return measure_requests(bench, requests, request, records)


def append_conditionally(bench: Bench, size: int) -> Cost:
    topic = bench.topic()

    def request(offset: int) -> int:
        body = {"records": [{"value": {"text": order(0).decode()}}], "expected_offset": offset, "append_id": str(offset)}
        return bench.node.http(f"POST /api/v1/topics/{topic}/records", body).count(b'"written"')

    return bench.measure(lambda: sum(map(request, range(size))), size)


def compressed_backlog(bench: Bench, partitions: int, batches: int, batch_records: int) -> str:
    topic = bench.topic(partitions)
    for _ in range(batches // partitions):
        bench.node.write(topic, partitions, batch(batch_records, True))
    return topic


def stream(partitions: int, query: str, bench: Bench, size: int) -> Cost:
    """The input is 16 batches of this size."""
    topic = compressed_backlog(bench, partitions, PARTITIONS, size)

    def work() -> int:
        count = 0
        with closing(bench.node.begin_get(f"/api/v1/topics/{topic}/stream?from=beginning{query}")) as connection:
            while count < PARTITIONS * size and (line := connection.reader.readline()):
                count += line.count(b"locker")
        return count

    return bench.measure(work, PARTITIONS * size)


def search(query: str, bench: Bench, size: int) -> Cost:
    """Nothing matches, so the search reads every record. It continues each page as the console's script does."""
    topic = compressed_backlog(bench, PARTITIONS, size // (2 * BATCH_RECORDS), 2 * BATCH_RECORDS)

    def work() -> int:
        passed = 0
        page = {"next": query, "remaining": ""}
        while page["remaining"] != "0":
            response = bench.node.http(f"GET /console/topics/{topic}/records{html.unescape(page['next'])}").decode()
            page = dict(re.findall(r'data-(next|passed|remaining)="([^"]*)"', response))
            passed += int(page["passed"])
        return passed

    return bench.measure(work, size)


def wait_idly(query: str, bench: Bench, size: int) -> Cost:
    """One second of waiting, without the start of the polls. Each poll must then get a new record."""
    topic = bench.topic(size)
    polls = [bench.node.begin_get(f"/api/v1/topics/{topic}/records?from=end&wait_ms=60000{query}") for _ in range(POLLS)]
    time.sleep(0.3)
    cost = bench.measure(lambda: len(select.select([poll.socket for poll in polls], [], [], 1)[0]), 0)
    bench.node.write(topic, 1, batch(1))
    expect(sum(poll.reader.read().count(b"locker") for poll in polls), POLLS, "records of the polls")
    return cost


def drain_queue(worker: Callable[[Bench, str, int], int], bench: Bench, size: int) -> Cost:
    """The queue has the name of its topic. `worker` accepts all records, and returns their number."""
    topic = bench.backlog(size)
    bench.node.start_coordinator()
    bench.cairn("queue", "config", topic, "--set=share.auto.offset.reset=earliest")
    cost = bench.measure(lambda: worker(bench, topic, size), size)
    expect(bench.cairn("consume", topic, f"--queue={topic}", "--exit-at-end"), b"", "records that were not accepted")
    return cost


def kafka_worker(bench: Bench, topic: str, size: int) -> int:
    count = 0
    deadline = time.monotonic() + TIMEOUT_SECONDS
    with closing(ShareConsumer({"bootstrap.servers": bench.node.addresses, "group.id": topic, "log_level": 0})) as consumer:
        consumer.subscribe([topic])
        while count < size and time.monotonic() < deadline:
            count += len(consumer.poll(1))
        consumer.commit_sync()
    return count


def grpc_worker(bench: Bench, topic: str, size: int) -> int:
    return bench.cairn("consume", topic, f"--queue={topic}", f"--count={size}").count(b"\n")


def http_worker(bench: Bench, topic: str, size: int) -> int:
    count = 0
    request = {"topics": [topic], "limit": BATCH_RECORDS, "wait_ms": 10_000}
    while count < size and (records := bench.node.json(f"POST /api/v1/queues/{topic}/receive", request)["records"]):
        bench.node.http(f"POST /api/v1/queues/{topic}/acknowledge", {"accept": [record["receipt"] for record in records]})
        count += len(records)
    return count


def against_kafka(verb: str, api: str, work: Callable[[Shape, bool, Bench, int], Cost]) -> list[Row]:
    return [
        Row(f"http-{verb}-{name}", size, unit, "broker", Way(f"HTTP {verb}", partial(work, shape, True)), Way(api, partial(work, shape, False)))
        for name, (size, unit, shape) in SHAPES.items()
    ]


PRODUCE_ROWS = against_kafka("produce", "Kafka `Produce`", produce)
BACKWARDS = Way("search backwards", partial(search, "?filter=absent"))
SHARE_CONSUMER = Way("librdkafka's share consumer", partial(drain_queue, kafka_worker))
LARGE_EVENTS = Way("one partition, `limit=10000`", partial(stream, 1, "&limit=10000"))
FEW_PARTITIONS = Way("8 of the partitions", partial(wait_idly, "&partitions=0-7"))
ROWS = [
    *against_kafka("read", "Kafka `Fetch`", read),
    *PRODUCE_ROWS,
    Row("http-conditional", 30, "requests of one record", "broker", Way("conditional append", append_conditionally), PRODUCE_ROWS[0].way),
    Row("http-stream", 500, "records in each zstd batch", "broker", Way("stream of 16 partitions", partial(stream, PARTITIONS, "")), LARGE_EVENTS),
    Row("http-idle", 20, "partitions", "broker", Way("20 long polls, 1 s", partial(wait_idly, "")), FEW_PARTITIONS),
    Row("search-forwards", 32_000, "records", "broker", Way("search forwards", partial(search, "?from=beginning&filter=absent")), BACKWARDS),
    Row("search-condition", 32_000, "records", "broker", Way("search with a condition", partial(search, "?condition=.amount%3C0")), BACKWARDS),
    Row("queue-grpc", 20_000, "records", "broker", Way("`consume --queue`", partial(drain_queue, grpc_worker)), SHARE_CONSUMER),
    Row("queue-http", 20_000, "records", "broker", Way("HTTP receive and acknowledge", partial(drain_queue, http_worker)), SHARE_CONSUMER),
]
