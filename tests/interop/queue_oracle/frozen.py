"""Freezes a broker while the workers of share groups have a backlog, and measures the pauses.

librdkafka's workers must continue on all partitions. A busy worker of Java or franz-go waits for its acknowledgement on the
frozen broker until its own timeout, so with those only the partitions of the other brokers must continue. Java's worker
must also continue once a frozen leader has thawed. No job of the other brokers may run twice.
"""

import math
import os
import signal
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from itertools import pairwise

from trial import SETUP_SECONDS, Job, Trial, until

# Each broker leads a partition, and one of them also coordinates the groups.
ROLES = ("leader", "coordinator")
PARTITIONS = 3
FREEZE_SECONDS = 25
PAUSE_SECONDS_MAX = 10
# Without a coordinator, a worker is prompted by closing its idle connections, which can take several attempts.
SWEEPS_SECONDS = 8
# Longer than a fetch waits for records: 5 s in franz-go, and 0.5 s in the other clients.
SETTLE_SECONDS = 6
JOB_MS = 200
JOBS_PER_WORKER = 90


@dataclass(frozen=True)
class Setup:
    client: str
    workers: int = PARTITIONS
    socket_timeout_ms: int = 0

    def name(self, role: str) -> str:
        return f"frozen-{role}-{self.client}-{self.workers}" + ("-short-timeout" if self.socket_timeout_ms else "")

    def pause_seconds_max(self, role: str, was_on_frozen_broker: bool) -> float:
        # A lone worker waits for the frozen broker before it fetches from the others.
        if not was_on_frozen_broker and self.workers == PARTITIONS:
            return PAUSE_SECONDS_MAX
        # The thawed leader's response must end the wait of `commitSync`.
        if self.client == "java" and role == "leader":
            return FREEZE_SECONDS + PAUSE_SECONDS_MAX
        if self.client != "librdkafka":
            return math.inf
        return PAUSE_SECONDS_MAX + (SWEEPS_SECONDS if role == "coordinator" else 0)


def setups(clients: list[str]) -> list[Setup]:
    lone = [Setup("librdkafka", workers=1), Setup("librdkafka", workers=1, socket_timeout_ms=3000)]
    return [*map(Setup, clients), *(lone if "librdkafka" in clients else [])]


def prepare(trial: Trial, setup: Setup) -> None:
    trial.create(PARTITIONS, "earliest")
    trial.join(setup.workers, records_max=1, socket_timeout_ms=setup.socket_timeout_ms)
    # The first worker to join briefly has all partitions, and its fetches outlast that assignment. If they acquired jobs of
    # the backlog, the worker of another broker's partition would have to acknowledge one on the frozen broker.
    time.sleep(SETTLE_SECONDS)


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


def freeze(trials: dict[Setup, Trial], role: str, pids: list[int]) -> list[str]:
    """Prints the pauses, and returns the problems. All groups must have the same coordinator."""
    (coordinator,) = {group.coordinator for trial in trials.values() if (group := trial.group())}
    frozen = coordinator if role == "coordinator" else coordinator % len(pids) + 1
    leaders = {setup: trial.leaders() for setup, trial in trials.items()}
    with ThreadPoolExecutor(len(trials)) as threads:
        list(threads.map(send_backlog, trials.values(), trials))
    if not until(SETUP_SECONDS, lambda: all(map(has_begun, trials.values())), interval=0.1):
        return ["some partitions delivered nothing before the freeze"]
    if not all(map(has_backlog, trials.values())):
        return ["some partitions were finished before the freeze: repeat the check on a quieter machine"]
    os.kill(pids[frozen - 1], signal.SIGSTOP)
    try:
        time.sleep(FREEZE_SECONDS)
    finally:
        os.kill(pids[frozen - 1], signal.SIGCONT)

    problems = []
    print(f"\nThe longest pause of each partition while a {role} is frozen for {FREEZE_SECONDS} s (* it was the leader):")
    for setup, trial in trials.items():
        trial.finish(seconds=60, quiet_seconds=0)
        if missing := trial.required - trial.counts():
            problems.append(f"{trial.name}: {len(missing)} jobs never ran")
        repeated = [job for job in trial.counts() - trial.required if leaders[setup][int(job) % PARTITIONS] != frozen]
        if repeated:
            problems.append(f"{trial.name}: these jobs of the other brokers ran again: {repeated[:10]}")
        cells = []
        for partition, leader in sorted(leaders[setup].items()):
            pause = longest_pause(trial, partition)
            cells.append(f"{pause:5.1f} s{'*' if leader == frozen else ' '}")
            if pause > setup.pause_seconds_max(role, leader == frozen):
                problems.append(f"{trial.name}: partition {partition} paused for {pause:.1f} s")
        print(f"{trial.name:46}", *cells)
    return problems
