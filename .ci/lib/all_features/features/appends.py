"""Two writers that race on each partition with conditional appends over HTTP, and repeat earlier appends."""

import itertools
import random
from http import HTTPStatus

from harness import PARTITIONS

from ..checkers import check_appends, describe
from ..cluster import Cluster
from ..history import AppendHistory, Record, Retry, make_key
from ..http_client import HttpClient, Response
from ..kafka_clients import Topic
from ..pauses import Progress
from ..tasks import Loop, Task
from .feature import Feature

TOPIC = "shop.tickets"
# Append ids are unique across all writers.
_numbers = itertools.count()


class Appends(Feature):
    name = "conditional appends"

    def __init__(self, cluster: Cluster) -> None:
        super().__init__()
        self._topic = Topic(cluster, TOPIC)
        self._history = AppendHistory()
        partitions = [*range(PARTITIONS)] * 2
        self._writers = [_Writer(HttpClient(cluster, "shop"), partition, self._history, self.progress) for partition in partitions]

    def producers(self) -> list[Task]:
        return [Loop(writer.step, random.uniform(0.7, 1.3)) for writer in self._writers]

    def check(self) -> list[str]:
        return describe(check_appends(self._history, self._topic.read()), self.name)

    def summary(self) -> str:
        history = self._history
        return f"{len(history.successes)} appends, {len(history.conflicts)} conflicts, {len(history.retries)} retries"


class _Writer:
    def __init__(self, client: HttpClient, partition: int, history: AppendHistory, progress: Progress) -> None:
        self._client = client
        self._partition = partition
        self._history = history
        self._progress = progress
        # The last record that this writer has read or written. It starts before the log.
        self._last = Record(partition, -1, "", b"")
        # An append whose outcome is still unknown.
        self._pending: Record | None = None

    def step(self) -> None:
        if self._history.successes and random.random() < 0.2:
            self._retry(random.choice(self._history.successes))
        key = make_key(self._partition, next(_numbers))
        record = self._pending or Record(self._partition, self._last.offset + 1, key, self._last.key.encode())
        self._pending = record
        response = self._send(record)
        if response.status == HTTPStatus.CONFLICT:
            if response.body["conflict"]["is_final"]:
                self._history.conflicts.add(record.key)
                self._pending = None
                self._last = [self._last, *self._client.read(TOPIC, self._partition, record.offset, limit=1000)][-1]
        elif response.succeeded():
            self._history.successes.append(record._replace(offset=response.body["results"][0]["offset"]))
            self._progress.record(self._partition)
            self._pending = None
            self._last = record

    def _retry(self, record: Record) -> None:
        response = self._send(record)
        if not response.is_unavailable():
            offset = response.body["results"][0]["offset"] if response.status == HTTPStatus.OK else None
            self._history.retries.append(Retry(record, offset))

    def _send(self, record: Record) -> Response:
        records = [{"partition": record.partition, "key": record.key, "value": record.value.decode()}]
        body = {"expected_offset": record.offset, "append_id": record.key, "records": records}
        return self._client.request("POST", f"/api/v1/topics/{TOPIC}/records", body)
