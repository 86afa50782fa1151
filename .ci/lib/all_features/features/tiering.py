"""Reads of records that only the store has."""

import random
from functools import partial

from harness import PARTITIONS

from ..checkers import check_reads, describe
from ..cluster import Cluster
from ..history import Record
from ..http_client import HttpClient
from ..kafka_clients import Topic
from ..schedule import Kind
from ..tasks import Loop, Task
from .feature import Feature


class Tiering(Feature):
    name = "tiered reads"
    dependencies = (Kind.STORE,)

    def __init__(self, cluster: Cluster, topic: Topic) -> None:
        super().__init__()
        self._cluster = cluster
        self._topic = topic
        self._local_starts = [0] * PARTITIONS
        self._reads: list[Record] = []

    def find_remote_records(self) -> bool:
        """Updates the offsets to read. Returns whether every leader has deleted records that it had uploaded."""
        topic = next(topic for topic in self._cluster.tier_status()["topics"] if topic["name"] == self._topic.name)
        starts = [partition["local_start"] or 0 for partition in topic["partitions"]]
        self._local_starts = list(map(max, self._local_starts, starts))
        return all(self._local_starts)

    def consumers(self) -> list[Task]:
        return [Loop(partial(self._read, HttpClient(self._cluster, "shop"), partition), 1) for partition in range(PARTITIONS)]

    def _read(self, client: HttpClient, partition: int) -> None:
        if local_start := self._local_starts[partition]:
            records = client.read(self._topic.name, partition, random.randrange(local_start), limit=2)
            self._reads += records
            if records:
                self.progress.record(partition)

    def check(self) -> list[str]:
        self._cluster.admin("tier", "verify")
        return describe(check_reads(self._reads, self._topic.acknowledged), self.name)

    def summary(self) -> str:
        return f"{len(self._reads)} records"
