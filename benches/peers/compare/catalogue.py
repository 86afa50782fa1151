"""The tables of the report, in the order in which they are measured."""

from collections.abc import Callable
from dataclasses import dataclass, replace
from functools import partial

import background
import flood
import on_volumes
import slow_machine
import workloads
from volume import Limits
from workloads import (
    ASYNC_CAIRN,
    FLOOR,
    KAFKA,
    NATS,
    SYNCED_KAFKA,
    SYNCED_NATS,
    Figures,
    Run,
)


@dataclass(frozen=True)
class Workload:
    """One table of the report."""

    brokers: int
    load: str
    measure: Callable[[Run], Figures]
    # The systems that take part beside Cairn.
    peers: tuple[str, ...] = ()
    # False if a timeout or a volume decides the result.
    needs_warm_up: bool = True
    # The length of a measurement.
    seconds: float = 2
    # Whether each broker has a volume, in place of the local disk.
    has_volumes: bool = False
    # Whether each cluster first takes an unmeasured turn of keyed records.
    is_keyed: bool = False
    # Whether one broker becomes slow. Each turn then has a new cluster, because a cluster remembers which broker was slow.
    has_slow_broker: bool = False
    # Whether that broker has a network namespace of its own.
    has_link: bool = False

    @property
    def title(self) -> str:
        return f"{'One broker' if self.brokers == 1 else 'Three replicas'}: {self.load}"


SINGLE = (ASYNC_CAIRN, KAFKA, FLOOR, NATS, SYNCED_NATS)
REPLICATED = (ASYNC_CAIRN, KAFKA, NATS, SYNCED_NATS)
BOTH_KAFKAS = (KAFKA, SYNCED_KAFKA)
SMALL = "64 connections, one 200-byte record each"
BATCHES = "12 connections, five 16 KiB batches each"
LONE = "one connection, one 200-byte record"
CLIENTS = "64 franz-go clients, one 200-byte record at a time"
STEADY = "10,000 records/s to 100 partitions, end to end"


def on_volume(brokers: int, load: str, measure: Callable[[Run], Figures], peers: tuple[str, ...] = (), seconds: float = 15) -> Workload:
    return Workload(brokers, load, measure, peers, needs_warm_up=False, seconds=seconds, has_volumes=True)


def keyed(brokers: int, load: str, measure: Callable[[Run], Figures]) -> Workload:
    return replace(on_volume(brokers, f"keyed, {load}", measure, (KAFKA,) if brokers == 1 else (), seconds=60), is_keyed=True)


def slow(load: str, fault: slow_machine.Fault, has_volumes: bool = False, has_link: bool = False) -> Workload:
    measure = partial(slow_machine.measure, fault)
    return Workload(3, load, measure, (KAFKA,), needs_warm_up=False, seconds=60, has_volumes=has_volumes, has_slow_broker=True, has_link=has_link)


def volume_rows(brokers: int) -> dict[str, Workload]:
    """The row with the most partitions comes last, because its topic takes the longest to delete."""
    loads = {count: ("16 KiB batches", flood.BATCHES) for count in (4, 12, 200)} | {2000: ("1 KiB records", flood.Shape(1, record_bytes=1024))}
    return {
        f"volume-{count}-{brokers}": on_volume(
            brokers,
            f"{'a volume' if brokers == 1 else 'volumes'}, {count:,} partitions, {size}",
            partial(on_volumes.throughput, replace(shape, connections=count, partitions=count)),
            (ASYNC_CAIRN, KAFKA),
        )
        for count, (size, shape) in loads.items()
    }


# Neighbours share their clusters where they can. Failover is the last on its clusters, because a restarted JVM is cold. So is the
# backlog, which stays on its volume.
WORKLOADS = {
    "flood-small-1": Workload(1, SMALL, flood.SMALL, SINGLE),
    "flood-pipeline-1": Workload(1, "one connection, five 16 KiB batches", flood.PIPELINE, SINGLE),
    "flood-batches-1": Workload(1, BATCHES, flood.BATCHES, SINGLE),
    "flood-large-1": Workload(1, "12 connections, five 256 KiB batches each", flood.LARGE, SINGLE),
    "flood-lone-1": Workload(1, LONE, flood.lone, SINGLE),
    "flood-fetch-1": Workload(1, "12 connections, one 1 MiB fetch each", flood.fetch, (KAFKA,)),
    "steady-1": Workload(1, STEADY, workloads.steady, (ASYNC_CAIRN, KAFKA), seconds=10),
    "small-1": Workload(1, CLIENTS, workloads.small, BOTH_KAFKAS),
    "java-1": Workload(1, "`producer-perf`", workloads.java_producer, (KAFKA,)),
    "librdkafka-1": Workload(1, "librdkafka's producer", workloads.librdkafka, BOTH_KAFKAS),
    "own-1": Workload(1, "the Rust producer, 256 KiB batches", workloads.own_producer),
    "consume-1": Workload(1, "`consumer-perf`", workloads.java_consumer, (KAFKA,)),
    "partitions-1": Workload(1, "eight franz-go clients, many partitions", workloads.many_partitions),
    "bulk-partitions-1": Workload(1, "the Rust producer, many partitions", workloads.bulk_partitions),
    "pause-1": Workload(1, "50 MB/s to 5,000 partitions", background.longest_pause, seconds=60),
    "cold-idle-1": Workload(1, "a cold read on an idle disk", background.idle_cold_read),
    "restart-1": Workload(1, "startup with 1,000 active partitions", background.restart),
    "flood-small-3": Workload(3, SMALL, flood.SMALL, REPLICATED),
    "flood-crowd-3": Workload(3, "512 connections, one 200-byte record each", flood.CROWD, REPLICATED),
    "flood-batches-3": Workload(3, BATCHES, flood.BATCHES, REPLICATED),
    "flood-lone-3": Workload(3, LONE, flood.lone, REPLICATED),
    "steady-3": Workload(3, STEADY, workloads.steady, (ASYNC_CAIRN, KAFKA), seconds=10),
    "small-3": Workload(3, CLIENTS, workloads.small, BOTH_KAFKAS),
    "fixed-rate-3": Workload(3, "1,000 records/s from eight franz-go clients", workloads.fixed_rate, (KAFKA,)),
    "java-3": Workload(3, "`producer-perf`", workloads.java_producer, (KAFKA,)),
    "catch-up-3": Workload(3, "a broker catches up", workloads.catch_up),
    "failover-3": Workload(3, "the leader is killed under librdkafka", workloads.failover, (KAFKA,), needs_warm_up=False),
    "cold-read-1": on_volume(1, "a cold read of 1,000 partitions on a volume", on_volumes.cold_read, seconds=10),
    **volume_rows(1),
    "fairness-3": on_volume(3, "a light producer on saturated volumes", on_volumes.fairness),
    **volume_rows(3),
    "keyed-1": keyed(1, "10 MB/s to 100 partitions", background.KEYED),
    "keyed-half-1": keyed(1, "22 MB/s to 100 partitions", background.HALF),
    "keyed-many-producers-1": keyed(1, "8 MB/s from 100 producers", background.MANY_PRODUCERS),
    "keyed-retention-1": keyed(1, "10 MB/s while retention deletes segments", background.RETENTION),
    "keyed-many-partitions-1": keyed(1, "8 MB/s to 1,000 partitions", background.MANY_PARTITIONS),
    "keyed-backlog-1": keyed(1, "12 MB/s while a consumer reads a backlog", background.backlog),
    "keyed-catch-up-3": keyed(3, "10 MB/s while a broker catches up", background.catch_up),
    "rejoin-3": on_volume(3, "15 MB/s while a broker catches up from the leaders' disks", background.rejoin, seconds=60),
    "slow-disk-30ms-3": slow("one disk takes 30 ms for each operation", slow_machine.disk(Limits(delay_seconds=0.03)), has_volumes=True),
    "slow-disk-200ms-3": slow("one disk takes 200 ms for each operation", slow_machine.disk(Limits(delay_seconds=0.2)), has_volumes=True),
    "slow-disk-4mb-3": slow("one disk transfers 4 MB/s", slow_machine.disk(Limits(bytes_per_second=4e6)), has_volumes=True),
    "slow-stutter-3": slow("one broker pauses for 0.4 s of each second", slow_machine.stutter),
    "slow-link-3": slow("one broker's link carries 10 Mbit/s", slow_machine.link, has_link=True),
}
