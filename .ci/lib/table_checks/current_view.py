"""Runs the view that `cairn table describe` prints in DuckDB, on the records that make the current state hard to find."""

import base64
import json
import time
from collections.abc import Sequence
from typing import Any, NamedTuple

import duckdb
from all_features.cluster import ADMIN
from all_features.kafka_clients import settings
from confluent_kafka import Producer
from harness import TIMEOUT_SECONDS

from .feed import Warehouse
from .readers import duckdb_extensions
from .site import Site, expect
from .stores import Folder

PLACEHOLDER = "__debezium_unavailable_value"
# Debezium's placeholder in each of the row's types.
UNCHANGED: dict[str, Any] = {"note": PLACEHOLDER, "scores": [float(byte) for byte in PLACEHOLDER.encode()], "photo": base64.b64encode(PLACEHOLDER.encode()).decode()}
ROW_FIELDS = [
    {"field": "id", "type": "int32"},
    {"field": "note", "type": "string"},
    {"field": "scores", "type": "array", "items": {"type": "double"}},
    {"field": "photo", "type": "bytes"},
]
EVENT_FIELDS = [
    {"field": "after", "type": "struct", "fields": ROW_FIELDS},
    {"field": "source", "type": "struct", "fields": [{"field": "lsn", "type": "int64"}, {"field": "ts_ms", "type": "int64"}, {"field": "table", "type": "string"}]},
    {"field": "op", "type": "string"},
]


class Record(NamedTuple):
    key: str | None
    value: Any
    partition: int = 0
    # Otherwise each record has a later timestamp than the one before it.
    age_ms: int = 0


def check(site: Site) -> None:
    warehouse = Warehouse(site, Folder(site.directories.scratch))

    def enveloped(record: Record) -> Record:
        return record._replace(value=record.value and {"schema": {"type": "struct", "fields": EVENT_FIELDS}, "payload": record.value})

    current = [(1, "long", [1.5], b"a"), (3, PLACEHOLDER, [1.5], b"a"), (4, None, [1.5], b"a"), (7, "long", [1.5], b"a")]
    current += [(8, "new", [1.5], b"a"), (9, "new", [1.5], b"a")]
    _check_view(warehouse, "typed-events", [enveloped(record) for record in _events()], "id, note, scores, photo", current)
    from_text = "(after ->> 'id')::int, after ->> 'note', (after -> 'scores')::double[], from_base64(after ->> 'photo')"
    _check_view(warehouse, "text-events", _events(), from_text, current)

    rows = [
        # A row's own `op` deletes nothing.
        Record("kept", {"n": 1, "op": "d", 'odd "name"': 1}),
        Record("deleted", {"n": 2}),
        Record("deleted", None),
        Record("empty", {}),
        Record(None, {"n": 3}),
        Record("marked", {"n": 4, "__deleted": "false"}),
        Record("marked", {"n": 4, "__deleted": "true"}),
        Record("skewed", {"n": 5}),
        Record("skewed", {"n": 6}, age_ms=60_000),
        Record('{"a": 1, "b": 2}', {"n": 7}),
        Record('{"b":2,"a":1}', {"n": 8}),
    ]
    expected = [("empty", None), ("kept", 1), ("skewed", 6), ('{"b":2,"a":1}', 8)]
    _check_view(warehouse, "rows", rows, "decode(_key), n", expected)


def _events() -> list[Record]:
    def event(op: str, number: int | None, lsn: int, partition: int = 0, table: str = "t", **changes: Any) -> Record:
        row = {"id": number, "note": "long", "scores": [1.5], "photo": "YQ=="} | changes
        value = {"after": None if op in "dt" else row, "source": {"lsn": lsn, "ts_ms": lsn, "table": table}, "op": op}
        return Record(None if number is None else json.dumps({"id": number}), value, partition)

    return [
        # The truncation precedes row 7 in the database, although not in the topic. The second one is of another table.
        event("c", 6, lsn=1, partition=1),
        event("c", 7, lsn=3, partition=1),
        event("t", None, lsn=2),
        # The key moves to another partition.
        event("c", 1, lsn=4, partition=1),
        event("u", 1, lsn=5, **UNCHANGED),
        event("c", 2, lsn=6),
        event("d", 2, lsn=7),
        # A new row inherits nothing from a deleted one.
        event("c", 3, lsn=8),
        Record('{"id": 3}', None),
        event("c", 3, lsn=9, note=PLACEHOLDER),
        event("c", 4, lsn=10),
        event("u", 4, lsn=11, note=None),
        event("t", None, lsn=12, table="other"),
        # A redrive writes an old event after a newer one.
        event("u", 8, lsn=14, note="new"),
        event("c", 8, lsn=13)._replace(age_ms=60_000),
        # Only the producer's clock goes back.
        event("c", 9, lsn=15),
        event("u", 9, lsn=16, note="new")._replace(age_ms=60_000),
    ]


def _check_view(warehouse: Warehouse, name: str, records: Sequence[Record], columns: str, expected: Sequence[object]) -> None:
    site = warehouse.site
    site.cluster.admin("topic", "create", name, "--partitions=2")
    producer = Producer(settings(site.cluster, ADMIN))
    for timestamp, record in enumerate(records, int(time.time() * 1000)):
        value = None if record.value is None else json.dumps(record.value)
        producer.produce(name, value, record.key, record.partition, timestamp=timestamp - record.age_ms)
    expect(producer.flush(TIMEOUT_SECONDS) == 0, f"cannot write to {name}")
    site.create_table(name, name, [*warehouse.destination(name), "--format=json"])
    table = site.wait_for_rows(name, len(records))

    database = duckdb.connect(config={"autoinstall_known_extensions": False})
    for extension in duckdb_extensions():
        database.execute(f"load '{extension}'")
    database.execute(table["current_view"])
    actual = database.execute(f'select {columns} from "{name}_current" order by 1').fetchall()
    expect(actual == expected, f"the view of {name} has {actual} instead of {expected}")
    site.report(f"{name}: the view has the {len(actual)} current rows")
