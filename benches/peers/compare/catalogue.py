"""The tables of the report, in the order in which they are measured."""

from collections.abc import Callable
from dataclasses import dataclass

import flood
import workloads
from workloads import FLOOR, KAFKA, NATS, SYNCED_KAFKA, SYNCED_NATS, Figures, Run


@dataclass(frozen=True)
class Workload:
    """One table of the report."""

    brokers: int
    load: str
    measure: Callable[[Run], Figures]
    # The systems that take part beside Cairn.
    peers: tuple[str, ...] = ()
    # False if a timeout decides the result.
    needs_warm_up: bool = True

    @property
    def title(self) -> str:
        return f"{'One broker' if self.brokers == 1 else 'Three replicas'}: {self.load}"


SINGLE = (KAFKA, FLOOR, NATS, SYNCED_NATS)
REPLICATED = (KAFKA, NATS, SYNCED_NATS)
BOTH_KAFKAS = (KAFKA, SYNCED_KAFKA)
SMALL = "64 connections, one 200-byte record each"
BATCHES = "12 connections, five 16 KiB batches each"
LONE = "one connection, one 200-byte record"
CLIENTS = "64 franz-go clients, one 200-byte record at a time"

# Failover comes last, because a restarted JVM is cold.
WORKLOADS = {
    "flood-small-1": Workload(1, SMALL, flood.SMALL, SINGLE),
    "flood-pipeline-1": Workload(1, "one connection, five 16 KiB batches", flood.PIPELINE, SINGLE),
    "flood-batches-1": Workload(1, BATCHES, flood.BATCHES, SINGLE),
    "flood-large-1": Workload(1, "12 connections, five 256 KiB batches each", flood.LARGE, SINGLE),
    "flood-lone-1": Workload(1, LONE, flood.lone, SINGLE),
    "flood-fetch-1": Workload(1, "12 connections, one 1 MiB fetch each", flood.fetch, (KAFKA,)),
    "small-1": Workload(1, CLIENTS, workloads.small, BOTH_KAFKAS),
    "java-1": Workload(1, "`producer-perf`", workloads.java_producer, (KAFKA,)),
    "librdkafka-1": Workload(1, "librdkafka's producer", workloads.librdkafka, BOTH_KAFKAS),
    "own-1": Workload(1, "the Rust producer, 256 KiB batches", workloads.own_producer),
    "consume-1": Workload(1, "`consumer-perf`", workloads.java_consumer, (KAFKA,)),
    "partitions-1": Workload(1, "eight franz-go clients, many partitions", workloads.many_partitions),
    "bulk-partitions-1": Workload(1, "the Rust producer, many partitions", workloads.bulk_partitions),
    "flood-small-3": Workload(3, SMALL, flood.SMALL, REPLICATED),
    "flood-crowd-3": Workload(3, "512 connections, one 200-byte record each", flood.CROWD, REPLICATED),
    "flood-batches-3": Workload(3, BATCHES, flood.BATCHES, REPLICATED),
    "flood-lone-3": Workload(3, LONE, flood.lone, REPLICATED),
    "small-3": Workload(3, CLIENTS, workloads.small, BOTH_KAFKAS),
    "fixed-rate-3": Workload(3, "1,000 records/s from eight franz-go clients", workloads.fixed_rate, (KAFKA,)),
    "java-3": Workload(3, "`producer-perf`", workloads.java_producer, (KAFKA,)),
    "catch-up-3": Workload(3, "a broker catches up", workloads.catch_up),
    "failover-3": Workload(3, "the leader is killed under librdkafka", workloads.failover, (KAFKA,), needs_warm_up=False),
}
