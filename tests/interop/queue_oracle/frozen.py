"""Freezes the broker that coordinates the share groups while their workers have a backlog, and measures the pauses.

A request to the frozen broker ends only by the client's timeout, and librdkafka fetches from no other broker meanwhile. So
with default settings only the partitions of the other brokers, which have their own workers, must continue.
"""

import os
import signal
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from itertools import pairwise

from trial import SETUP_SECONDS, Job, Trial, until

PARTITIONS = 3
FREEZE_SECONDS = 25
PAUSE_SECONDS_MAX = 10
JOB_MS = 200
JOBS_PER_WORKER = 90


@dataclass(frozen=True)
class Setup:
    client: str
    workers: int = PARTITIONS
    socket_timeout_ms: int = 0

    def name(self) -> str:
        return f"frozen-{self.client}" + ("-short-timeout" if self.socket_timeout_ms else "")


def setups(clients: list[str]) -> list[Setup]:
    short_timeout = [Setup("librdkafka", workers=1, socket_timeout_ms=3000)] if "librdkafka" in clients else []
    return [*map(Setup, clients), *short_timeout]


def prepare(trial: Trial, setup: Setup) -> None:
    trial.create(PARTITIONS, "earliest")
    trial.join(setup.workers, records_max=1, socket_timeout_ms=setup.socket_timeout_ms)


def send_backlog(trial: Trial, setup: Setup) -> None:
    numbers = range(JOBS_PER_WORKER * setup.workers)
    jobs = (Job(str(number), number % PARTITIONS, milliseconds=JOB_MS) for number in numbers)
    trial.send(jobs, trial.producer(batch_records=1))


def has_begun(trial: Trial) -> bool:
    return len({int(job) % PARTITIONS for job in trial.counts()}) == PARTITIONS


def has_backlog(trial: Trial) -> bool:
    return len({int(job) % PARTITIONS for job in trial.required - trial.counts()}) == PARTITIONS


def longest_pause(trial: Trial, partition: int) -> float:
    """The longest time between the first runs of two of the partition's jobs."""
    first: dict[str, float] = {}
    for run in trial.workers.runs(trial.name):
        if int(run.job) % PARTITIONS == partition:
            first.setdefault(run.job, run.at)
    return max((later - earlier for earlier, later in pairwise(first.values())), default=0)


def freeze(trials: dict[Setup, Trial], pids: list[int]) -> list[str]:
    """Prints the pauses, and returns the problems. All groups must have the same coordinator."""
    (coordinator,) = {group.coordinator for trial in trials.values() if (group := trial.group())}
    leaders = {setup: trial.leaders() for setup, trial in trials.items()}
    with ThreadPoolExecutor(len(trials)) as threads:
        list(threads.map(send_backlog, trials.values(), trials))
    if not until(SETUP_SECONDS, lambda: all(map(has_begun, trials.values())), interval=0.1):
        return ["some partitions delivered nothing before the freeze"]
    if not all(map(has_backlog, trials.values())):
        return ["some partitions were finished before the freeze: repeat the check on a quieter machine"]
    os.kill(pids[coordinator - 1], signal.SIGSTOP)
    try:
        time.sleep(FREEZE_SECONDS)
    finally:
        os.kill(pids[coordinator - 1], signal.SIGCONT)

    problems = []
    print(f"\nThe longest pause of each partition while the coordinator is frozen for {FREEZE_SECONDS} s (* it was the leader):")
    for setup, trial in trials.items():
        trial.finish(seconds=60, quiet_seconds=0)
        if missing := trial.required - trial.counts():
            problems.append(f"{trial.name}: {len(missing)} jobs never ran")
        cells = []
        for partition, leader in sorted(leaders[setup].items()):
            pause = longest_pause(trial, partition)
            cells.append(f"{pause:5.1f} s{'*' if leader == coordinator else ' '}")
            must_continue = leader != coordinator or setup.socket_timeout_ms > 0
            if must_continue and pause > PAUSE_SECONDS_MAX + setup.socket_timeout_ms / 1000:
                problems.append(f"{trial.name}: partition {partition} paused for {pause:.1f} s")
        print(f"{trial.name:34}", *cells)
    return problems
