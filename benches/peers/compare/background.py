"""The workloads that show the cost of a broker's background work: keyed records at a fixed rate, cold reads and restarts."""

import contextlib
import json
import math
import signal
import socket
import time
from collections.abc import Iterator
from dataclasses import dataclass, replace

import flood
import page_cache
from clusters import Cairn, Cluster, Kafka, progress, run, wait_until
from on_volumes import MB, create, fill_cold_topic
from workloads import MIB, Figures, Run

RECORD_BYTES = 1024
RAMP_UP_SECONDS = 2
# The length of a cluster's first, unmeasured turn, in which Cairn's journal grows and the JVM compiles.
CAIRN_WARM_UP_SECONDS, KAFKA_WARM_UP_SECONDS = 15, 50
# More than a volume can read beside the producers, so that the backlog outlasts the turn.
BACKLOG_BYTES_PER_SECOND = 40 * MB
BACKLOG_TOPIC = "backlog"
HAS_BACKLOG: set[Cluster] = set()


@dataclass(frozen=True)
class Keyed:
    """Open-loop producers of keyed records, and one consumer at the tail."""

    partitions: int = 100
    records_per_second: int = 10_000
    clients: int = 4
    settings: tuple[str, ...] = ()

    @contextlib.contextmanager
    def running(self, bench: Run, topic: str, waits: bool = True) -> Iterator[Figures]:
        """Runs during the block, or with `waits` for a turn. Then fills in the figures. Fails unless the consumer receives every record."""
        cluster, volume, figures = bench.system.cluster, bench.system.volumes[0], Figures()
        flags: dict[str, object] = {
            "clients": self.clients,
            "rate": self.records_per_second,
            "size": RECORD_BYTES,
            "keyed": True,
            "linger": "5ms",
            "end-to-end": True,
            "warm-up": f"{RAMP_UP_SECONDS}s",
            "duration": f"{bench.seconds}s" if waits else "1h",
        }
        before = volume.traffic()
        with bench.load(topic, flags, waits) as result:
            cpu, started = cluster.cpu_seconds(), time.monotonic()
            yield figures
        cores = (cluster.cpu_seconds() - cpu) / (time.monotonic() - started)
        run("sync", "-f", volume.directory)
        produced = (result["records"] + RAMP_UP_SECONDS * self.records_per_second) * RECORD_BYTES
        figures.update({f"{name}, ms": result[name] for name in ("p99", "p50", "p99.9")})
        figures["bytes written per byte produced"] = (volume.traffic() - before).written_bytes / produced
        figures["broker CPU, cores"] = cores

    def __call__(self, bench: Run) -> Figures:
        with self.running(bench, create(bench, self.partitions, self.settings)) as figures:
            pass
        return figures


KEYED = Keyed()
HALF = Keyed(records_per_second=22_000)
MANY_PRODUCERS = Keyed(records_per_second=8000, clients=100)
MANY_PARTITIONS = Keyed(partitions=1000, records_per_second=8000)
RETENTION = Keyed(partitions=12, settings=(f"segment.bytes={4 * MIB}", f"retention.bytes={4 * MIB}"))


def warm_up(bench: Run, limit: float) -> None:
    seconds = min(limit, KAFKA_WARM_UP_SECONDS if isinstance(bench.system.cluster, Kafka) else CAIRN_WARM_UP_SECONDS)
    progress(f"warming up {bench.system.name} with keyed records for {seconds:g} s")
    KEYED(replace(bench, seconds=seconds))


def batches_for(total_bytes: float) -> int:
    """The number of large batches in each partition of a topic of this size."""
    return math.ceil(total_bytes / (flood.LARGE.partitions * flood.LARGE.records * RECORD_BYTES))


def backlog(bench: Run) -> Figures:
    """All turns on a cluster read the same backlog."""
    cluster, (volume,) = bench.system.cluster, bench.system.volumes
    if cluster not in HAS_BACKLOG:
        cluster.create(BACKLOG_TOPIC, flood.PARTITIONS, ())
        fill_cold_topic(bench, BACKLOG_TOPIC, flood.LARGE, batches_for(BACKLOG_BYTES_PER_SECOND * bench.seconds))
        HAS_BACKLOG.add(cluster)
    page_cache.evict(cluster)
    live = Keyed(records_per_second=12_000)
    reader: dict[str, object] = {"clients": 1, "partitions": flood.PARTITIONS, "duration": f"{bench.seconds}s"}
    with live.running(bench, create(bench, live.partitions)) as figures:
        before = volume.traffic()
        with bench.load(BACKLOG_TOPIC, reader, command="read") as read:
            pass
        read_bytes = (volume.traffic() - before).read_bytes
    return figures | {"backlog drained, MB/s": read["bytes"] / MB / read["seconds"], "read from the volume, MB/s": read_bytes / MB / read["seconds"]}


def in_sync_percent(cluster: Cairn, topics: tuple[str, ...]) -> float:
    """The share of the topics' partitions whose replicas are all in sync."""
    metadata = json.loads(run("kcat", "-LJ", "-b", cluster.addresses.split(",")[0]))
    partitions = [partition for topic in metadata["topics"] if topic["topic"] in topics for partition in topic["partitions"]]
    return 100 * sum(len(partition["isrs"]) == cluster.size for partition in partitions) / len(partitions)


def catch_up(bench: Run) -> Figures:
    """Broker 3 misses a third of the bytes of a turn. The measurement lasts from its startup until it is in sync, or for a turn."""
    cluster, missed_bytes = bench.system.cluster, KEYED.records_per_second * RECORD_BYTES * bench.seconds / 3
    assert isinstance(cluster, Cairn)
    missed, live = create(bench, flood.PARTITIONS), create(bench, KEYED.partitions)
    cluster.stop(3, signal.SIGTERM)
    flood.LARGE.generate(cluster, "produce", missed, requests=batches_for(missed_bytes), ramp_up=0, seconds=600)
    page_cache.evict(cluster)
    with KEYED.running(bench, live, waits=False) as figures:
        started = time.monotonic()
        cluster.resume(3)
        while (percent := in_sync_percent(cluster, (missed, live))) < 100 and time.monotonic() - started < bench.seconds:
            time.sleep(0.5)
        seconds = time.monotonic() - started
    run(bench.cairn, "--broker", cluster.grpc_address, "cluster", "health", "--wait", "10m")
    return figures | {"measured time, s": seconds, "partitions in sync by then, %": percent}


def rejoin(bench: Run) -> Figures:
    """Broker 3 is stopped for a sixth of a turn. The leaders' segments are evicted until it is in sync, as if it had missed more than their memory."""
    cluster, partitions, size = bench.system.cluster, 6, 64 << 10
    assert isinstance(cluster, Cairn)
    topic = create(bench, partitions)
    flags: dict[str, object] = {"clients": 4, "partitions": partitions, "size": size, "rate": int(15 * MB / size), "duration": "1h"}
    with bench.load(topic, flags, waits=False) as result:
        cluster.stop(3, signal.SIGTERM)
        time.sleep(bench.seconds / 6)
        started = time.monotonic()
        cluster.resume(3)
        while (percent := in_sync_percent(cluster, (topic,))) < 100 and time.monotonic() - started < bench.seconds:
            for leader in (1, 2):
                page_cache.evict_clean_segments(cluster, leader)
            time.sleep(0.5)
        seconds = time.monotonic() - started
    run(bench.cairn, "--broker", cluster.grpc_address, "cluster", "health", "--wait", "10m")
    return {"p99, ms": result["p99"], "p50, ms": result["p50"], "measured time, s": seconds, "partitions in sync by then, %": percent}


def longest_pause(bench: Run) -> Figures:
    partitions, size = 5000, 4096
    flags: dict[str, object] = {"clients": 1, "partitions": partitions, "size": size, "rate": int(50 * MB / size), "duration": f"{bench.seconds}s"}
    with bench.topic(partitions) as topic, bench.load(topic, flags) as result:
        pass
    return {"longest pause, ms": result["longest gap"], **{f"{name}, ms": result[name] for name in ("p99", "p50", "maximum")}}


def idle_cold_read(bench: Run) -> Figures:
    """One connection reads one partition once."""
    cluster, writer = bench.system.cluster, replace(flood.LARGE, connections=1, partitions=1)
    # A fetch of 1 MiB returns three of these batches. The generator derives its offsets from the record size.
    fetched = 3 * writer.records
    reader, fetches = flood.Shape(connections=1, partitions=1, record_bytes=math.ceil(MIB / fetched)), math.ceil(bench.records / fetched)
    with bench.topic(1) as topic:
        writer.write(cluster, topic, requests=3 * fetches, ramp_up=0, seconds=600)
        # Cold reads yield for a while after the last commit.
        time.sleep(10)
        page_cache.evict(cluster)
        result = reader.generate(cluster, "fetch", topic, end_offset=fetches * fetched, requests=fetches, ramp_up=0, seconds=600)
    return {"MiB/s": result.response_bytes / MIB / result.seconds, "broker CPU, s/GB": result.cpu_seconds / result.response_bytes * 1e9}


def restart(bench: Run) -> Figures:
    """Times each startup until the broker reports that it is healthy."""
    cluster, figures = bench.system.cluster, Figures()
    assert isinstance(cluster, Cairn)
    shape = flood.Shape(connections=1000, partitions=1000, record_bytes=4096)
    stops = {"SIGKILL": (signal.SIGKILL, False), "SIGKILL, empty page cache": (signal.SIGKILL, True), "SIGTERM": (signal.SIGTERM, False)}
    with bench.topic(shape.partitions) as topic:
        for label, (number, evicts) in stops.items():
            shape.generate(cluster, "produce", topic, seconds=bench.seconds)
            cluster.stop(1, number)
            if evicts:
                page_cache.evict_files(cluster.data_directory(1))
            started = time.monotonic()
            cluster.resume(1)
            wait_until(lambda: is_healthy(bench, cluster), "the broker to start", interval=0.005)
            figures[f"after {label}, ms"] = (time.monotonic() - started) * 1000
    return figures


def is_healthy(bench: Run, cluster: Cairn) -> bool:
    """Connects first, because the command line would back off from a closed port."""
    host, port = cluster.grpc_address.split(":")
    try:
        socket.create_connection((host, int(port))).close()
        run(bench.cairn, "--broker", cluster.grpc_address, "cluster", "health")
    except (ConnectionError, RuntimeError):
        return False
    return True
