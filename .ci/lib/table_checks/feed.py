"""Writes a topic whose table is then compared with it."""

import struct
import time
from collections.abc import Callable, Mapping, Sequence
from typing import Any

from all_features.checkers import describe
from all_features.cluster import ADMIN
from all_features.http_client import HttpClient
from all_features.kafka_clients import Topic, settings
from confluent_kafka import Producer
from harness import PARTITIONS, TIMEOUT_SECONDS
from pyiceberg.table import Table

from .comparison import check_columns, check_readers, expected_rows
from .readers import Row, load
from .site import COMMIT_INTERVAL, Site, expect
from .stores import Store

RECORD_BYTES_MAX = 32 << 20
ABORTED_BYTES_MAX = 1 << 20
HOUR_MS = 3_600_000
KEYS = (None, b"", b"key", b"\xff\0")
HEADERS: tuple[list[Any], ...] = ([], [("trace", b"\xff")], [("twice", b"1"), ("twice", None), ("größer", b"")])


class Warehouse:
    """A worker, and where it puts tables. With a catalog, the tables are in the namespace `shop`."""

    def __init__(self, site: Site, store: Store, flags: Sequence[str] = ()) -> None:
        self.site = site
        self.store = store
        self.worker = site.start_worker("worker", [*store.worker_flags(), *flags])
        self._catalog_flags = [flag for flag in flags if flag.startswith("--catalog=")]
        # Returns PyIceberg's view of a table, given its name.
        self.load: Callable[[str], Table] = lambda name: load(store, f"{store.warehouse}/{name}")

    def destination(self, name: str) -> list[str]:
        return [f"--to=shop.{name}", *self._catalog_flags] if self._catalog_flags else [f"--to={self.store.url(self.store.warehouse)}/{name}"]


class Feed:
    """A topic and its table, which have the same name."""

    def __init__(self, warehouse: Warehouse, name: str, topic_settings: Sequence[str] = (), compression: str = "lz4") -> None:
        self._warehouse = warehouse
        self._site = warehouse.site
        self._name = name
        cluster = self._site.cluster
        options = [f"--config={setting}" for setting in (f"max.message.bytes={RECORD_BYTES_MAX}", *topic_settings)]
        cluster.admin("topic", "create", name, f"--partitions={PARTITIONS}", *options)
        limits = {"message.max.bytes": RECORD_BYTES_MAX, "batch.size": 48_000, "socket.timeout.ms": 60_000, "transaction.timeout.ms": 300_000}
        self._producer = Producer(settings(cluster, ADMIN) | limits | {"transactional.id": name, "compression.type": compression})
        self._producer.init_transactions(TIMEOUT_SECONDS)
        self._columns: dict[bytes, Row] = {}
        self._count = 0

    def create_table(self, *flags: str, interval: str = COMMIT_INTERVAL) -> None:
        self._site.create_table(self._name, self._name, [*self._warehouse.destination(self._name), *flags], interval)

    def register(self, schema_type: str, schema: str) -> bytes:
        """Returns the start of a value with this schema."""
        self._site.cluster.admin("schema", "config", f"{self._name}-value", "--compatibility=none")
        client = HttpClient(self._site.cluster, ADMIN)
        for _ in range(20):
            response = client.request("POST", f"/subjects/{self._name}-value/versions", {"schemaType": schema_type, "schema": schema})
            if response.succeeded():
                break
            self._site.supervisor.sleep(1)
        expect(response.succeeded(), f"the registry is unavailable: {response}")
        return struct.pack(">BI", 0, response.body["id"])

    def write(self, records: Mapping[bytes, Row], age_max_ms: int = HOUR_MS) -> None:
        """Commits these values, whose columns the mapping has, and a tombstone. An aborted transaction precedes and follows them."""
        self._columns |= records
        self._count += len(records) + 1
        aborted = [value for value in records if len(value) < ABORTED_BYTES_MAX][:5] + [b'{"aborted": true}']
        self._run_transaction(aborted, self._producer.abort_transaction)
        self._run_transaction([*records, None], self._producer.commit_transaction, age_max_ms)
        self._run_transaction(aborted, self._producer.abort_transaction)

    def _run_transaction(self, values: Sequence[bytes | None], end: Callable[[float], None], age_max_ms: int = HOUR_MS) -> None:
        random = self._site.random
        self._producer.begin_transaction()
        for value in values:
            timestamp = int(time.time() * 1000) - random.randrange(age_max_ms)
            partition = random.randrange(PARTITIONS)
            self._producer.produce(self._name, value, random.choice(KEYS), partition, timestamp=timestamp, headers=random.choice(HEADERS))
        # An abort discards the records that the client has not sent yet.
        expect(self._producer.flush(TIMEOUT_SECONDS) == 0, f"cannot write to {self._name}")
        end(TIMEOUT_SECONDS)

    def wait(self) -> Any:
        """Waits until the table has every record, and returns its description."""
        return self._site.wait_for_rows(self._name, self._count)

    def check(self, columns: Mapping[str, str]) -> Table:
        """Requires these columns besides the fixed ones, and the topic's records from every reader."""
        counters = self.wait()["counters"]
        rows = expected_rows(Topic(self._site.cluster, self._name), self._columns.__getitem__)
        expect(len(rows) == self._count, f"a consumer read {len(rows)} of the {self._count} records of {self._name}")
        table = self._warehouse.load(self._name)
        problems = describe(check_columns(table, columns), self._name) + check_readers(self._warehouse.store, table, rows)
        totals = {"rows": len(rows), "errors": sum("_error" in row for row in rows), "losses": 0}
        if not totals.items() <= counters.items():
            problems.append(f"{self._name} reports {counters} instead of {totals}")
        expect(not problems, "\n".join(problems))
        self._site.report(f"{self._name}: all readers agree with a consumer on {len(rows)} rows in {len(columns)} columns, with {totals['errors']} errors")
        return table
