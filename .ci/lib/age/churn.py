"""Clients that use everything once and never clean up, and one ledger whose records must outlast them."""

import json
import urllib.request
from typing import Any

from harness import TIMEOUT_SECONDS, CheckFailed
from size.cluster import VOTERS, addresses

from . import wire
from .cluster import AgingCluster

# What one round creates.
PRODUCERS = 200
GROUPS = 100
MEMBERS = 5
TRANSACTIONAL_IDS = 50
QUEUES = 3
SESSIONS = 4
SESSION_PARTITIONS = 500


def call_http(path: str, body: object = None) -> Any:
    data = None if body is None else json.dumps(body).encode()
    request = urllib.request.Request(f"http://{addresses('http', [1])}/api/v1/{path}", data, {"Content-Type": "application/json"})
    with urllib.request.urlopen(request, timeout=TIMEOUT_SECONDS) as response:
        return json.load(response)


class Churn:
    def __init__(self, cluster: AgingCluster) -> None:
        self._cluster = cluster
        self._rounds = 0
        cluster.admin("topic create events --partitions=1 --replicas=3")
        # A group is deleted only once the log starts after its offset.
        cluster.admin("topic create purged --partitions=1 --replicas=3")
        call_http("topics/purged/records", {"records": [{}]})
        cluster.admin("topic purge purged")
        cluster.admin("topic create ledger --partitions=1 --replicas=3 --config=retention.ms=-1 --config=segment.ms=100000000000")
        wire.complete(wire.find_coordinator(of_transactions=kind) for kind in (False, True))

    def run_round(self) -> None:
        """The transactional ids change only with the date, because their expiry is fixed at a week."""
        name = f"round-{self._rounds:03}"
        now_ms = self._cluster.now_ms()
        self._cluster.admin(f"topic create {name} --partitions=2 --replicas=3")
        responses = wire.complete([wire.init_producer()] * PRODUCERS)
        batches = [wire.first_batch(int.from_bytes(response[6:14]), now_ms, name.encode()) for response in responses]
        wire.complete(wire.produce("events", batch) for batch in batches)
        # The ledger must recognize the second batch as a retry.
        wire.complete(wire.produce(topic, batches[0]) for topic in ("ledger", "ledger", name))
        wire.complete(wire.commit_offset(f"{name}-group-{number}", "purged") for number in range(GROUPS))
        wire.complete(wire.join_group(f"{name}-member-{number}") for number in range(MEMBERS))
        wire.complete(wire.init_producer(f"day-{self._cluster.days:03}-{number}") for number in range(TRANSACTIONAL_IDS))
        for number in range(QUEUES):
            call_http(f"queues/{name}-queue-{number}/receive", {"topics": [name], "wait_ms": 0})
            call_http(f"queues/{name}-queue-{number}")
        for broker in VOTERS:
            for response in wire.exchange(broker, [wire.open_fetch_session(name, SESSION_PARTITIONS)] * SESSIONS):
                if not any(response[wire.SESSION_ID_AT :][:4]):
                    raise CheckFailed(f"broker {broker} has no room for a fetch session")
        # A queue expires only after its topics are gone.
        self._cluster.admin(f"topic delete {name} --yes")
        self._rounds += 1

    def remains(self) -> dict[str, float]:
        return {"producers": wire.count_producers("events"), "groups": wire.count_groups(), "transactional ids": wire.count_transactional_ids()}

    def verify_ledger(self) -> None:
        values: list[str] = []
        page = call_http("topics/ledger/records")
        while page["records"]:
            values += [record["value"]["text"] for record in page["records"]]
            page = call_http(f"topics/ledger/records?cursor={page['cursor']}")
        if values != [f"round-{number:03}" for number in range(self._rounds)]:
            raise CheckFailed(f"the ledger should have one record for each of {self._rounds} rounds, and has {values}")
