"""The workloads in which one of three brokers becomes slow under a light load, but stays alive."""

import contextlib
import json
import os
import signal
import threading
import time
from collections.abc import Callable, Iterator
from dataclasses import replace

import network
from clusters import LOAD, Kafka, generator, progress
from volume import Limits
from warm_up import compilers_first
from workloads import Figures, Run, System

SLOW_BROKER = 3
PARTITIONS = 30
FLAGS: dict[str, object] = {"clients": 1, "partitions": PARTITIONS, "keyed": True, "size": 1000, "rate": 3000, "linger": "2ms", "end-to-end": True}
KAFKA_WARM_UP_SECONDS = 60
RAMP_UP_SECONDS = 3
HEALTHY_SECONDS = 10
# The time from the start of the fault to the start of the measurement.
REACTION_SECONDS = 5

# Slows SLOW_BROKER down during the block.
Fault = Callable[[System], contextlib.AbstractContextManager[None]]


def disk(limits: Limits) -> Fault:
    @contextlib.contextmanager
    def fault(system: System) -> Iterator[None]:
        volume = system.volumes[SLOW_BROKER - 1]
        replace(volume, limits=limits).set_limited(True)
        try:
            yield
        finally:
            volume.set_limited(True)

    return fault


@contextlib.contextmanager
def stutter(system: System) -> Iterator[None]:
    """Pauses the process for 0.4 s of each second, as a CPU quota would."""
    pid, ended = system.cluster.pids[SLOW_BROKER], threading.Event()

    def pause_repeatedly() -> None:
        while not ended.is_set():
            os.kill(pid, signal.SIGSTOP)
            ended.wait(0.4)
            os.kill(pid, signal.SIGCONT)
            ended.wait(0.6)

    thread = threading.Thread(target=pause_repeatedly)
    thread.start()
    try:
        yield
    finally:
        ended.set()
        thread.join()


def link(system: System) -> contextlib.AbstractContextManager[None]:
    return network.limited(system.cluster.hosts, megabits_per_second=10)


def warm_up(kafka: Kafka, bench: Run, limit: float) -> None:
    seconds = min(limit, KAFKA_WARM_UP_SECONDS)
    progress(f"warming up Kafka with the same load for {seconds:g} s")
    with compilers_first(kafka), bench.topic(PARTITIONS) as topic, bench.load(topic, {**FLAGS, "duration": f"{seconds}s"}):
        pass


def latencies_with(fault: Fault, bench: Run, topic: str) -> Figures:
    """The fault begins during the generator's warm-up, so that it hits established connections under load.

    It ends with the measurement, because a cluster that cannot keep up might otherwise not deliver its backlog before the producer's timeout.
    """
    timing = {"warm-up": f"{RAMP_UP_SECONDS + REACTION_SECONDS}s", "duration": f"{bench.seconds}s"}
    flags = {"brokers": bench.system.cluster.addresses, "topic": topic, **FLAGS, **timing}
    with generator(LOAD, *(f"-{name}={value}" for name, value in flags.items()), "produce") as (_, next_line):
        time.sleep(RAMP_UP_SECONDS)
        with fault(bench.system):
            began = time.monotonic()
            next_line()
            progress(f"measuring from {time.monotonic() - began:.1f} s after the fault")
            time.sleep(bench.seconds)
        figures: Figures = json.loads(next_line())
    return figures


def measure(fault: Fault, bench: Run) -> Figures:
    """Fails unless the consumer receives every record. The cluster is not fit for another turn afterwards."""
    topic = "slow-machine"
    bench.system.cluster.create(topic, PARTITIONS, bench.system.settings)
    with bench.load(topic, {**FLAGS, "warm-up": f"{RAMP_UP_SECONDS}s", "duration": f"{HEALTHY_SECONDS}s"}) as healthy:
        pass
    phases = {"with the fault": latencies_with(fault, bench, topic), "before": healthy}
    return {f"{name} {phase}, ms": figures[name] for phase, figures in phases.items() for name in ("p99", "p50")}
