"""Starts and stops the clusters under test, on loopback."""

import subprocess
import time
from abc import ABC, abstractmethod
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
LAUNCHER = ROOT / "tests/interop/kafka/launcher.py"
KAFKA_PORT = 19092
CAIRN_PORT = 19500


def run(*command: str | Path) -> str:
    """Returns the command's standard output. Raises an error with its standard error if it fails."""
    result = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)
    if result.returncode:
        raise RuntimeError(f"{' '.join(map(str, command))} failed:\n{result.stderr[-4000:]}")
    return result.stdout


def cpu_seconds(pid: int) -> float:
    """Reads the process's CPU clock, which includes threads that have ended."""
    return time.clock_gettime(~pid << 3 | 2)


class Cluster(ABC):
    """Brokers numbered from 1."""

    size: int
    addresses: str
    pids: dict[int, int]

    def cpu_seconds(self) -> float:
        return sum(map(cpu_seconds, self.pids.values()))

    @abstractmethod
    def resume(self, broker: int) -> None:
        """Starts a killed broker again."""

    @abstractmethod
    def close(self) -> None:
        """Kills the brokers."""


class Kafka(Cluster):
    """Apache Kafka with its default settings."""

    def __init__(self, size: int, directory: Path) -> None:
        self.size, self.launcher = size, ["env", f"KAFKA_PEER_DIR={directory}", str(LAUNCHER)]
        self.addresses = run(*self.launcher, "start", "--brokers", str(size), "--port", str(KAFKA_PORT)).strip()
        self.read_pids()

    def read_pids(self) -> None:
        self.pids = {int(number): int(pid) for number, pid in map(str.split, run(*self.launcher, "pids").splitlines())}

    def resume(self, broker: int) -> None:
        run(*self.launcher, "resume", str(broker))
        self.read_pids()

    def close(self) -> None:
        run(*self.launcher, "clean")


class Cairn(Cluster):
    """Cairn with its default settings. `broker` is the command that starts one, and `index` selects the ports."""

    def __init__(self, size: int, directory: Path, broker: list[str], index: int) -> None:
        self.size, self.directory, self.broker = size, directory, broker
        self.ports = {number: CAIRN_PORT + 30 * index + 10 * (number - 1) for number in range(1, size + 1)}
        self.addresses = ",".join(f"127.0.0.1:{port + 2}" for port in self.ports.values())
        self.grpc_address = f"127.0.0.1:{self.ports[1] + 1}"
        self.pids = {}
        self.processes: list[subprocess.Popen[bytes]] = []
        directory.mkdir()
        for number in self.ports:
            self.resume(number)

    def resume(self, broker: int) -> None:
        command = [*self.broker, f"--broker-id={broker}", f"--data-dir={self.directory / str(broker)}", "--listen-http=off"]
        for offset, listener in enumerate(("grpc", "kafka", "internal"), 1):
            command.append(f"--listen-{listener}=127.0.0.1:{self.ports[broker] + offset}")
        # The launcher sets the same for Kafka.
        command.append("--group-initial-rebalance-delay-ms=0")
        if self.size > 1:
            command.append("--quorum=" + ",".join(f"{number}@127.0.0.1:{port + 3}" for number, port in self.ports.items()))
        with open(self.directory / f"{broker}.log", "a") as log:
            self.processes.append(subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log))
        self.pids[broker] = self.processes[-1].pid

    def close(self) -> None:
        for process in self.processes:
            process.kill()
            process.wait()
