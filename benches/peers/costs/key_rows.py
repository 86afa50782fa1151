"""Rows for the search by key, through the command line and the HTTP API."""

import json
from functools import partial
from urllib.parse import quote

from costs.bench import BATCH_RECORDS, Bench, Cost, Row, Way
from costs.record_rows import measure_consumer

RECORDS = 100_000
PARTITIONS = 8
# The keys repeat after this many records.
KEYS = BATCH_RECORDS
KEY_SCHEMA = json.dumps({"type": "record", "name": "Key", "fields": [{"name": "id", "type": "long"}]})


def key(kind: str, number: int) -> str:
    return f"order-{number}" if kind == "text" else f'{{"id":{number}}}'


def keyed_backlog(kind: str, bench: Bench, size: int) -> str:
    topic = bench.topic(PARTITIONS)
    lines = bench.shared.lines(size, lambda order: key(kind, json.loads(order)["id"]).encode() + b"|" + order)
    if kind == "avro":
        bench.node.json(f"POST /subjects/{topic}-key/versions", {"schema": KEY_SCHEMA})
    bench.cairn("produce", topic, lines, "-K|", *(["--key-schema=latest"] if kind == "avro" else []))
    return topic


def consume_all(kind: str, bench: Bench, size: int) -> Cost:
    flags = ["--decode=key-schema"] if kind == "avro" else []
    return measure_consumer(bench, [*bench.node.cairn, "consume", keyed_backlog(kind, bench, size), "--exit-at-end", *flags], size)


def consume_key(kind: str, bench: Bench, size: int) -> Cost:
    return measure_consumer(bench, [*bench.node.cairn, "consume", keyed_backlog(kind, bench, size), f"--key={key(kind, 7)}"], size // KEYS)


def search_key(bench: Bench, size: int) -> Cost:
    request = f"GET /api/v1/topics/{keyed_backlog('text', bench, size)}/search?key={quote(key('text', 7))}"

    def work() -> int:
        page = bench.node.json(request)
        found = len(page["records"])
        while page["cursor"]:
            page = bench.node.json(f"{request}&cursor={page['cursor']}")
            found += len(page["records"])
        return found

    return bench.measure(work, size // KEYS)


def find_row(kind: str) -> Row:
    return Row(f"find-{kind}", RECORDS, "records", "both", Way("`consume --key`", partial(consume_key, kind)), Way("`consume`", partial(consume_all, kind)))


ROWS = [
    *map(find_row, ("text", "json", "avro")),
    Row("find-http", RECORDS, "records", "both", Way("HTTP search by key", search_key), Way("`consume`", partial(consume_all, "text"))),
]
