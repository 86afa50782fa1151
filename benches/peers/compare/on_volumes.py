"""The workloads in which each broker has a volume of its own, from volume.py."""

import contextlib
import signal
import time
from collections.abc import Iterator
from dataclasses import replace
from functools import partial

import flood
import page_cache
from clusters import Cairn, Kafka, progress, run, wait_until
from volume import DIRTY_BYTES, Traffic, trim, unlimited
from warm_up import compilers_first, is_warm, with_compiler_cores
from workloads import TOPIC_NUMBERS, Figures, Run, System

MB = 1e6
RAMP_UP_SECONDS_MAX = 15
# Kafka's warm-up ends at this multiple of a volume's bandwidth. The time limit also bounds the memory that its records take.
WARM_RATE_FACTOR, WARM_UP_SECONDS_MAX = 1.2, 60
# The saturating producers beside the light one. They have more bytes in flight than a broker queues.
HEAVY = replace(flood.LARGE, connections=48, partitions=48)
LIGHT: dict[str, object] = {"clients": 1, "partitions": 3, "rate": 20, "warm-up": "0s", "duration": "1h"}
TAIL: dict[str, object] = {"clients": 1, "partitions": 1, "rate": 500, "size": 1024, "end-to-end": True, "warm-up": "500ms"}
# Writes 1 MiB to each partition.
COLD, COLD_BATCHES = replace(flood.BATCHES, connections=1000, partitions=1000, in_flight=1, records=64), 16
COLD_READERS = 4


def administration(system: System) -> contextlib.AbstractContextManager[None]:
    """Speeds up Kafka's work on topics. Cairn keeps the limits, because it adapts to the disk that it observes."""
    return unlimited(system.volumes if isinstance(system.cluster, Kafka) else [])


def delete(system: System, topic: str, partitions: int) -> None:
    with administration(system):
        system.cluster.delete(topic, partitions)
        wait_until(lambda: not system.cluster.has_files(topic), f"{system.name} to remove the files of {topic}", seconds=120)
    trim(system.volumes)


def create(bench: Run, partitions: int, settings: tuple[str, ...] = ()) -> str:
    """Returns a new topic, which lasts until the next turn begins."""
    topic, system = f"bench-{next(TOPIC_NUMBERS)}", bench.system
    with administration(system):
        system.cluster.create(topic, partitions, (*system.settings, *settings))
        bench.before_next_turn.append(partial(delete, system, topic, partitions))
        run("sync", "-f", *(volume.directory for volume in system.volumes))
    return topic


def warm_up(kafka: Kafka, bench: Run, limit: float) -> None:
    """Runs without the volumes' limits, until Kafka is faster than a volume or has stopped getting faster."""
    topic, volumes = create(bench, flood.PARTITIONS), bench.system.volumes
    deadline = time.monotonic() + min(limit, WARM_UP_SECONDS_MAX)
    rates: list[float] = []
    cores: list[float] = []

    def measure() -> Figures:
        result = flood.BATCHES.generate(kafka, "produce", topic, ramp_up=0, seconds=2)
        return {"bytes/s": result.requests * result.batch_bytes / result.seconds}

    with unlimited(volumes), compilers_first(kafka):
        while time.monotonic() < deadline:
            figures, used = with_compiler_cores(kafka, measure)
            rates.append(figures["bytes/s"])
            cores.append(used)
            progress(f"Kafka's warm-up: {rates[-1] / MB:.1f} MB/s, compilers on {used:.2f} cores")
            if rates[-1] > WARM_RATE_FACTOR * volumes[0].limits.bytes_per_second or is_warm(rates, cores):
                return
    progress("warning: Kafka is slower than a volume, and may still be getting faster")


def ramp_up(system: System) -> None:
    """Waits until each volume has worked for as long as it needs to write its share of the page cache. By then, a load that is faster
    than the volume has filled that share."""
    ends = [(volume, volume.busy_seconds() + DIRTY_BYTES / volume.limits.bytes_per_second) for volume in system.volumes]
    try:
        wait_until(lambda: all(volume.busy_seconds() >= end for volume, end in ends), "a busy volume", RAMP_UP_SECONDS_MAX)
    except TimeoutError:
        progress(f"warning: {system.name} leaves a volume mostly idle, so something else limits it")


def saturate(bench: Run, shape: flood.Shape, topic: str, beside: contextlib.AbstractContextManager[Figures]) -> tuple[Figures, Figures]:
    """Returns the figures of the saturating load, and those of the load that runs `beside` it after the ramp-up."""
    system, traffic, other = bench.system, list[Traffic](), list[Figures]()

    @contextlib.contextmanager
    def window() -> Iterator[None]:
        ramp_up(system)
        with beside as figures:
            before = [volume.traffic() for volume in system.volumes]
            yield
            traffic.extend(volume.traffic() - earlier for volume, earlier in zip(system.volumes, before, strict=True))
        other.append(figures)

    result = shape.write(system.cluster, topic, window(), seconds=bench.seconds)
    stored, written = result.requests * result.batch_bytes, sum(each.written_bytes for each in traffic) / len(traffic)
    operations = sum(each.operations for each in traffic) / len(traffic)
    usage = f"{written / MB / result.seconds:.1f} MB/s, {operations / result.seconds:,.0f} operations/s"
    progress(f"each volume: {usage}; brokers: {result.cpu_seconds / result.seconds:.2f} cores")
    return {"MB/s": stored / MB / result.seconds, "bytes written per byte stored": written / stored, "p99, ms": result.p99_ms}, other[0]


def throughput(shape: flood.Shape, bench: Run) -> Figures:
    return saturate(bench, shape, create(bench, shape.partitions), contextlib.nullcontext({}))[0]


def fairness(bench: Run) -> Figures:
    heavy, light = create(bench, HEAVY.partitions), create(bench, 3)
    alone, _ = saturate(bench, HEAVY, heavy, contextlib.nullcontext({}))
    shared, latency = saturate(bench, HEAVY, heavy, bench.load(light, LIGHT, waits=False))
    return {
        **{f"light producer's {name}, ms": latency[name] for name in ("p99", "p50", "maximum")},
        "heavy producers alone, MB/s": alone["MB/s"],
        "heavy producers beside it, MB/s": shared["MB/s"],
        "beside it ÷ alone": shared["MB/s"] / alone["MB/s"],
    }


def fill_cold_topic(bench: Run, topic: str, shape: flood.Shape, batches: int) -> None:
    """Writes without the volume's limits. Restarts Cairn, so that it keeps no measurements of that faster disk."""
    cluster, (volume,) = bench.system.cluster, bench.system.volumes
    progress("filling the cold topic")
    with unlimited([volume]):
        shape.generate(cluster, "produce", topic, requests=batches, ramp_up=0, seconds=600)
        if isinstance(cluster, Cairn):
            cluster.stop(1, signal.SIGTERM)
        page_cache.evict_files(volume.directory)
    if not isinstance(cluster, Cairn):
        return
    progress("restarting the broker")
    cluster.resume(1)
    run(bench.cairn, "--broker", cluster.grpc_address, "cluster", "health", "--wait", "1m")
    # The broker's own work after a startup must not count as the usual state.
    for _ in range(50):
        before = volume.busy_seconds()
        time.sleep(0.2)
        if volume.busy_seconds() - before < 0.02:
            return
    progress("warning: the volume is busy without a load")


def cold_read(bench: Run) -> Figures:
    cold, tail, (volume,) = create(bench, COLD.partitions), create(bench, 1), bench.system.volumes
    fill_cold_topic(bench, cold, COLD, COLD_BATCHES)
    with bench.load(tail, {**TAIL, "duration": f"{bench.seconds}s"}) as usual:
        pass
    readers: dict[str, object] = {"clients": COLD_READERS, "partitions": COLD.partitions, "duration": f"{bench.seconds}s"}
    with bench.load(tail, {**TAIL, "duration": "1h"}, waits=False) as during, bench.load(cold, readers, command="read") as read:
        before = volume.traffic()
    return {
        "tail consumer's p99 meanwhile, ms": during["p99"],
        "tail consumer's p99 before, ms": usual["p99"],
        "cold read, MB/s": read["bytes"] / MB / read["seconds"],
        "read from the volume, MB/s": (volume.traffic() - before).read_bytes / MB / read["seconds"],
        "p99 meanwhile ÷ before": during["p99"] / usual["p99"],
    }
