"""Runs brokers in three racks with one voter each, and measures their work."""

import json
import os
import re
import signal
import urllib.request
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from all_features.cluster import run
from all_features.tasks import Program, Supervisor
from harness import CheckFailed

RACKS = 3
VOTERS = (1, 2, 3)
# The check has its own network, so these ports are free.
FIRST_PORTS = {"kafka": 20_000, "grpc": 21_000, "internal": 22_000, "http": 23_000}
# Three times the defaults, because all brokers share one machine's cores and disk.
ELECTION_SECONDS = 3
SESSION_SECONDS = 6
WAIT_SECONDS = 600


def addresses(listener: str, brokers: Iterable[int]) -> str:
    return ",".join(f"127.0.0.1:{FIRST_PORTS[listener] + broker}" for broker in brokers)


def metrics(broker: int) -> dict[str, float]:
    """Returns nothing while the broker is not ready."""
    base = f"http://{addresses('http', [broker])}"
    try:
        urllib.request.urlopen(f"{base}/readyz", timeout=60).close()
        with urllib.request.urlopen(f"{base}/metrics?partitions=false", timeout=60) as response:
            return {name: float(value) for name, value in re.findall(r"^cairn_(\S+) (\S+)$", response.read().decode(), re.MULTILINE)}
    except OSError:
        return {}


class Cluster:
    def __init__(self, programs: Path, scratch: Path) -> None:
        self.supervisor = Supervisor()
        self.brokers: dict[int, Program] = {}
        self._programs = programs
        self._scratch = scratch
        self._ticks_by_process: dict[int, int] = {}

    def command(self, broker: int) -> list[str]:
        settings = {
            "broker-id": broker,
            "rack": f"rack-{broker % RACKS}",
            "data-dir": self._scratch / f"broker-{broker}",
            "quorum": ",".join(f"{voter}@{addresses('internal', [voter])}" for voter in VOTERS),
            **{f"listen-{listener}": addresses(listener, [broker]) for listener in FIRST_PORTS},
            "election-timeout-ms": f"{ELECTION_SECONDS}s",
            "session-timeout-ms": f"{SESSION_SECONDS}s",
        }
        return [str(self._programs / "cairn-broker"), *(f"--{key}={value}" for key, value in settings.items())]

    def add_brokers(self, count: int) -> None:
        for _ in range(count):
            broker = len(self.brokers) + 1
            self.brokers[broker] = Program(self.command(broker), self._scratch / f"broker-{broker}.log")
            self.supervisor.start([self.brokers[broker]])
        self.wait_until_in_sync(len(self.brokers))

    def admin(self, line: str) -> Any:
        """Runs `cairn`, and returns the last object that it prints."""
        output = run([str(self._programs / "cairn"), "--broker", addresses("grpc", VOTERS), "--output", "json", *line.split()])
        return json.loads(output.splitlines()[-1])

    def controller(self) -> int:
        return int(self.admin("cluster status")["controller"])

    @contextmanager
    def frozen(self, broker: int) -> Iterator[None]:
        self.brokers[broker].send(signal.SIGSTOP)
        try:
            yield
        finally:
            self.brokers[broker].send(signal.SIGCONT)

    @contextmanager
    def down(self, brokers: list[int], end: Callable[[Program], None]) -> Iterator[None]:
        self._record_cpu(brokers)
        for broker in brokers:
            end(self.brokers[broker])
        yield
        for broker in brokers:
            self.brokers[broker].start()
        self.wait_until_in_sync(brokers[-1])

    def wait_for(self, broker: int, expected: dict[str, int]) -> None:
        """Waits until the broker's metrics have these values."""

        def current() -> dict[str, float]:
            return {name: value for name, value in metrics(broker).items() if name in expected}

        if not self.supervisor.wait(lambda: current() == expected, WAIT_SECONDS, interval=1):
            raise CheckFailed(f"after {WAIT_SECONDS} s, broker {broker} reports {current()} instead of {expected}")

    def wait_until_in_sync(self, broker: int) -> None:
        self.wait_for(broker, {'brokers{state="live"}': len(self.brokers), "partitions_under_replicated": 0, "partitions_reassigning": 0})

    def logged(self, broker: int, event: str, field: str) -> list[int]:
        """Returns a field of all such events in the broker's log."""
        return [int(value) for value in re.findall(rf'event="?{event}\b.*? {field}=(\d+)', self.brokers[broker].log.read_text())]

    def fencings(self) -> Counter[int]:
        """Counts how often a controller has found each broker unresponsive."""
        return Counter(broker for voter in VOTERS for broker in self.logged(voter, "broker_unresponsive", "broker"))

    def cpu_seconds(self) -> float:
        """Includes the processes that have ended, apart from their shutdown."""
        self._record_cpu(self.brokers)
        return sum(self._ticks_by_process.values()) / os.sysconf("SC_CLK_TCK")

    def _record_cpu(self, brokers: Iterable[int]) -> None:
        for broker in brokers:
            pid = self.brokers[broker].pid()
            user, system = Path(f"/proc/{pid}/stat").read_text().split()[13:15]
            self._ticks_by_process[pid] = int(user) + int(system)


def network_bytes() -> int:
    """Returns the bytes that all brokers and clients have sent."""
    return int(Path("/proc/net/dev").read_text().split("lo:")[1].split()[0])
