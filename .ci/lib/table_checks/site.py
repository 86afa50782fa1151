"""One scenario's cluster, workers and tables."""

import json
import time
from collections.abc import Callable, Sequence
from functools import cached_property
from pathlib import Path
from random import Random
from typing import Any

from all_features import network
from all_features.checkers import Anomalies, describe
from all_features.cluster import ADMIN, Cluster, Directories, try_run
from all_features.tasks import Program, Supervisor
from harness import TIMEOUT_SECONDS, CheckFailed

DEFAULT_POOL = "default"
# The shortest interval. After 60 small commits, a table gets one every 1.5 s.
COMMIT_INTERVAL = "100ms"


def expect(condition: object, problem: str) -> None:
    if not condition:
        raise CheckFailed(problem)


def expect_none(anomalies: Anomalies, subject: str) -> None:
    problems = describe(anomalies, subject)
    expect(not problems, "\n".join(problems))


class Site:
    """A scenario may leave its programs running."""

    def __init__(self, directories: Directories, tools: Path, seed: int) -> None:
        self.directories = directories
        self.tools = tools
        self.random = Random(seed)
        self.supervisor = Supervisor()

    @cached_property
    def cluster(self) -> Cluster:
        """Has one broker, unless the scenario has called `start_cluster`."""
        network.create([1])
        return self.start_cluster([1])

    def start_cluster(self, hosts: Sequence[int]) -> Cluster:
        self.cluster = Cluster("main", hosts, self.directories)
        self.supervisor.start(self.cluster.create_brokers())
        self.cluster.wait_until_healthy()
        return self.cluster

    def start(self, name: str, command: Sequence[str | Path]) -> Program:
        program = Program([str(word) for word in command], self.directories.logs / f"{name}.log")
        self.supervisor.start([program])
        return program

    def start_worker(self, name: str, flags: Sequence[str], host: int | None = None) -> Program:
        command = self.cluster.command(ADMIN, "function", "worker", f"--name={name}", *flags)
        return self.start(name, [*(network.enter(host) if host else []), *command])

    def create_table(self, name: str, topic: str, flags: Sequence[str], interval: str = COMMIT_INTERVAL) -> None:
        self.cluster.admin("table", "create", name, f"--from={topic}", f"--commit-interval={interval}", *flags)

    def wait_for_table(self, name: str, what: str, condition: Callable[[Any], object], pool: str = DEFAULT_POOL) -> Any:
        """Waits until the output of `cairn table describe` meets the condition, and returns that output."""
        command = self.cluster.command(ADMIN, "--output=json", "table", "describe", name, f"--pool={pool}")
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while True:
            done = try_run(command)
            if done.returncode == 0 and condition(description := json.loads(done.stdout)):
                return description
            expect(time.monotonic() < deadline, f"waited {TIMEOUT_SECONDS} s for {what} in the table {name}:\n{done.stdout}{done.stderr}")
            self.supervisor.sleep(0.5)

    def wait_for_rows(self, name: str, count: int, pool: str = DEFAULT_POOL) -> Any:
        """Waits until the table has read its whole topic."""

        def is_complete(table: Any) -> bool:
            return bool(table["state"] == "running" and table["lag"] == 0 and table["counters"]["rows"] >= count)

        return self.wait_for_table(name, f"{count} rows", is_complete, pool)

    def report(self, message: str) -> None:
        self.supervisor.report(message)
