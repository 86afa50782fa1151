"""A user with a password and no ACL, who keeps trying each feature. Every other workload logs in with the ACLs that it needs."""

import itertools
from http import HTTPStatus

from ..checkers import check_denials, describe
from ..cluster import Cluster
from ..history import Attempt
from ..http_client import HttpClient
from ..tasks import Loop, Task
from .feature import Feature
from .queues import QUEUE

RECORDS = [{"partition": 0, "key": "0:0", "value": "from the guest"}]
REQUESTS: list[tuple[str, str, object]] = [
    ("POST", "/api/v1/topics/shop.ledger/records", {"records": RECORDS}),
    ("GET", "/api/v1/topics/shop.ledger/records?limit=1", None),
    ("POST", "/api/v1/topics/shop.tickets/records", {"records": RECORDS, "expected_offset": 0, "append_id": "guest"}),
    ("POST", f"{QUEUE}/receive", {"topics": ["shop.jobs"]}),
    ("POST", "/subjects/shop.guest/versions", {"schema": '"string"'}),
    ("GET", "/subjects/shop.orders-value/versions/latest", None),
    ("POST", "/api/v1/acls", {"principal": "User:guest", "operation": "all", "resource_type": "cluster"}),
]


class Security(Feature):
    """Progress is a denial, which needs a login."""

    name = "security"

    def __init__(self, cluster: Cluster) -> None:
        super().__init__(partitions=1)
        self._client = HttpClient(cluster, "guest")
        self._requests = itertools.cycle(REQUESTS)
        self._attempts: list[Attempt] = []

    def producers(self) -> list[Task]:
        return [Loop(self._attempt, 0.5)]

    def _attempt(self) -> None:
        method, path, body = next(self._requests)
        status = self._client.request(method, path, body).status
        self._attempts.append(Attempt(f"{method} {path}", status))
        if status == HTTPStatus.FORBIDDEN:
            self.progress.record()

    def check(self) -> list[str]:
        return describe(check_denials(self._attempts), self.name)

    def summary(self) -> str:
        return f"{sum(attempt.status == HTTPStatus.FORBIDDEN for attempt in self._attempts)} denials"
