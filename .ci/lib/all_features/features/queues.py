"""Two HTTP workers that accept, release and reject the jobs of a tiered topic."""

import logging
import time
from collections import defaultdict
from functools import partial
from http import HTTPStatus
from typing import Any

from ..checkers import check_log, check_queue, describe
from ..cluster import Cluster
from ..history import QueueHistory, number_of
from ..http_client import HttpClient, parse_record
from ..kafka_clients import Topic, Writer, padded
from ..tasks import Loop, Task
from .feature import Feature
from .records import TIERED_RECORDS

QUEUE = "/api/v1/queues/shop.workers"
_log = logging.getLogger(__name__)


class Queues(Feature):
    """Progress is a confirmed accept or rejection."""

    name = "queues"

    def __init__(self, cluster: Cluster) -> None:
        super().__init__()
        self._cluster = cluster
        self._jobs = Topic(cluster, "shop.jobs")
        self._dead_letters = Topic(cluster, "shop.dead-jobs", partitions=1)
        self._history = QueueHistory()
        self._client = HttpClient(cluster, "shop")

    def producers(self) -> list[Task]:
        return [Writer(self._jobs, padded, TIERED_RECORDS)]

    def consumers(self) -> list[Task]:
        return [Loop(partial(self._work, HttpClient(self._cluster, "shop"), name), 0.7) for name in ("first", "second")]

    def _work(self, client: HttpClient, name: str) -> None:
        requested = time.monotonic()
        response = client.request("POST", f"{QUEUE}/receive", {"topics": [self._jobs.name], "limit": 20, "wait_ms": 500, "worker": name})
        if response.succeeded() and (deliveries := response.body["records"]):
            self._history.deliveries += [(parse_record(delivery).key, requested) for delivery in deliveries]
            self._acknowledge(client, deliveries)

    def _acknowledge(self, client: HttpClient, deliveries: list[Any]) -> None:
        receipts = defaultdict(list)
        finished = {}
        for delivery in deliveries:
            job = parse_record(delivery)
            action = _action(number_of(job.key), delivery["delivery_count"])
            receipts[action].append(delivery["receipt"])
            if action != "release":
                finished[delivery["receipt"]] = job
                (self._history.accepted if action == "accept" else self._history.rejected).add(job.key)

        response = client.request("POST", f"{QUEUE}/acknowledge", receipts)
        failed = {failure["receipt"] for failure in response.body.get("failed") or []}
        if failed:
            _log.warning("%d of %d acknowledgements failed: %s", len(failed), len(deliveries), response.body["detail"])
        if failed or response.succeeded():
            for receipt, job in finished.items():
                if receipt not in failed:
                    self._history.confirmations.append((job.key, time.monotonic()))
                    self.progress.record(job.partition)

    def is_drained(self) -> bool:
        response = self._client.request("GET", QUEUE)
        return response.status == HTTPStatus.OK and response.body["records"]["waiting"] == response.body["records"]["unfinished"] == 0

    def check(self) -> list[str]:
        jobs = self._jobs.read()
        return describe(check_log(self._jobs.acknowledged, jobs) | check_queue(jobs, self._history, self._dead_letters.read()), self.name)

    def summary(self) -> str:
        return f"{len(self._jobs.acknowledged)} jobs, {len(self._history.deliveries)} deliveries, {len(self._history.rejected)} rejected"


def _action(number: int, delivery_count: int) -> str:
    if number % 10 == 5 and delivery_count == 1:
        return "release"
    return "reject" if number % 25 == 24 else "accept"
