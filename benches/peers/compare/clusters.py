"""Starts and stops the clusters under test, by default on loopback."""

import contextlib
import json
import os
import re
import signal
import subprocess
import sys
import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
LAUNCHER = ROOT / "tests/interop/kafka/launcher.py"
TARGET = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target")).resolve()
LOAD = TARGET / "interop/go/load"
FLOOD = TARGET / "flood/release/flood"
KAFKA_PORT = 19092
CAIRN_PORT = 19500
STOP_SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)


def progress(message: str) -> None:
    print(f"{time.strftime('%T')} {message}", file=sys.stderr)


def stop_on_signals() -> None:
    """The first signal raises KeyboardInterrupt. Later ones do nothing, so that the cleanup completes."""

    def stop(_number: int, _frame: object) -> None:
        for each in STOP_SIGNALS:
            signal.signal(each, lambda _number, _frame: None)
        raise KeyboardInterrupt

    for each in STOP_SIGNALS:
        signal.signal(each, stop)


def run(*command: str | Path) -> str:
    """Returns the command's standard output. Raises an error with its standard error if it fails."""
    result = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)
    if result.returncode:
        raise RuntimeError(f"{' '.join(map(str, command))} failed:\n{result.stderr[-4000:]}")
    return result.stdout


@contextlib.contextmanager
def generator(*command: str | Path) -> Iterator[tuple[subprocess.Popen[str], Callable[[], str]]]:
    """Runs a load generator, at most until the block ends. Yields the process, and a function that reads its next line or fails."""
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:

        def next_line() -> str:
            if process.stdout is None or not (line := process.stdout.readline()):
                raise RuntimeError(f"{' '.join(map(str, command))[:400]} failed")
            return line

        try:
            yield process, next_line
        finally:
            process.kill()


def cpu_seconds(pid: int) -> float:
    """Reads the process's CPU clock, which includes threads that have ended."""
    return time.clock_gettime(~pid << 3 | 2)


def wait_until(condition: Callable[[], object], event: str, seconds: float = 60, interval: float = 0.05) -> None:
    deadline = time.monotonic() + seconds
    while not condition():
        if time.monotonic() > deadline:
            raise TimeoutError(f"timed out waiting for {event}")
        time.sleep(interval)


@dataclass(frozen=True)
class Hosts:
    """Where the brokers of a cluster run."""

    # {broker} stands for the broker's number.
    address: str = "127.0.0.1"
    # The network namespace of each broker that does not share that of this process.
    namespaces: dict[int, Path] = field(default_factory=dict)

    def host(self, broker: int) -> str:
        return self.address.format(broker=broker)

    def prefix(self, broker: int) -> list[str]:
        """The words that make a command run in the broker's network namespace."""
        return ["nsenter", f"--net={self.namespaces[broker]}"] if broker in self.namespaces else []


LOOPBACK = Hosts()


class Cluster(ABC):
    """Brokers numbered from 1."""

    addresses: str
    # The generator's command for writing to this cluster.
    write_command = "produce"

    def __init__(self, size: int, directory: Path, hosts: Hosts = LOOPBACK) -> None:
        self.size, self.directory, self.hosts = size, directory, hosts
        self.pids: dict[int, int] = {}
        self.processes: list[subprocess.Popen[bytes]] = []
        directory.mkdir()

    def cpu_seconds(self) -> float:
        return sum(map(cpu_seconds, self.pids.values()))

    def data_directory(self, broker: int) -> Path:
        return self.directory / str(broker)

    def spawn(self, broker: int, *command: str | Path) -> None:
        with open(self.directory / f"{broker}.out", "a") as log:
            self.processes.append(subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log))
        self.pids[broker] = self.processes[-1].pid

    def start(self) -> None:
        for broker in range(1, self.size + 1):
            self.resume(broker)

    def close(self) -> None:
        """Kills the brokers."""
        for process in self.processes:
            process.kill()
            process.wait()

    def has_files(self, topic: str) -> bool:
        return any(f"{topic}-" in name for _, directories, _ in os.walk(self.directory) for name in directories)

    @abstractmethod
    def resume(self, broker: int) -> None:
        """Starts a broker that is not running."""

    @abstractmethod
    def create(self, topic: str, partitions: int, settings: tuple[str, ...]) -> None:
        """Creates a topic with a replica on every broker, and waits until it accepts records."""

    @abstractmethod
    def delete(self, topic: str, partitions: int) -> None:
        """Deletes a topic. The brokers may remove its files later."""

    @abstractmethod
    def leader_ports(self, topic: str, partitions: int) -> list[int]:
        """The client port of each partition's leader."""

    @abstractmethod
    def end_offsets(self, topic: str, partitions: int) -> list[int]:
        """Each partition's log end offset. Empty if the cluster keeps no logs."""


class Floor(Cluster):
    """A server that only syncs requests and acknowledges them."""

    def resume(self, broker: int) -> None:
        self.spawn(broker, FLOOD, "floor", self.directory / "ring")
        output = self.directory / f"{broker}.out"
        wait_until(lambda: output.read_text().endswith("\n"), "the floor to start")
        self.port = int(output.read_text())

    def create(self, topic: str, partitions: int, settings: tuple[str, ...]) -> None:
        """The floor accepts any topic."""

    def delete(self, topic: str, partitions: int) -> None:
        """The floor's file has a fixed size."""

    def leader_ports(self, topic: str, partitions: int) -> list[int]:
        return [self.port] * partitions

    def end_offsets(self, topic: str, partitions: int) -> list[int]:
        return []


class KafkaProtocolCluster(Cluster):
    """A cluster that Kafka's clients can administer."""

    def create(self, topic: str, partitions: int, settings: tuple[str, ...]) -> None:
        flags = [f"-brokers={self.addresses}", f"-topic={topic}", f"-partitions={partitions}", f"-replicas={self.size}"]
        run(LOAD, *flags, "create", f"min.insync.replicas={min(self.size, 2)}", *settings)

    def delete(self, topic: str, partitions: int) -> None:
        run(LOAD, f"-brokers={self.addresses}", f"-topic={topic}", "delete")

    def leader_ports(self, topic: str, partitions: int) -> list[int]:
        metadata = json.loads(run("kcat", "-LJ", "-b", self.addresses, "-t", topic))
        ports = {broker["id"]: int(broker["name"].split(":")[-1]) for broker in metadata["brokers"]}
        leaders = {each["partition"]: each["leader"] for each in metadata["topics"][0]["partitions"]}
        return [ports[leaders[partition]] for partition in range(partitions)]

    def end_offsets(self, topic: str, partitions: int) -> list[int]:
        output = run("kcat", "-Q", "-b", self.addresses, *(f"-t{topic}:{partition}:-1" for partition in range(partitions)))
        offsets = dict(re.findall(r"\[(\d+)\] offset (\d+)", output))
        return [int(offsets[str(partition)]) for partition in range(partitions)]


class Kafka(KafkaProtocolCluster):
    """Apache Kafka with its default settings, except that it removes a deleted topic's files at once, and for `overrides`."""

    def __init__(self, size: int, directory: Path, overrides: tuple[str, ...] = (), hosts: Hosts = LOOPBACK) -> None:
        super().__init__(size, directory, hosts)
        self.overrides = overrides
        self.launcher = ["env", f"KAFKA_PEER_DIR={directory}", str(LAUNCHER)]

    def start(self) -> None:
        settings = [f"--set={each}" for each in ("log.segment.delete.delay.ms=100", "log.initial.task.delay.ms=100", *self.overrides)]
        hosts = [f"--host={self.hosts.address}", *(f"--namespace={broker}={file}" for broker, file in self.hosts.namespaces.items())]
        self.addresses = run(*self.launcher, "start", "--brokers", str(self.size), "--port", str(KAFKA_PORT), *hosts, *settings).strip()
        self.read_pids()

    def data_directory(self, broker: int) -> Path:
        return self.directory / f"run/{broker}/data"

    def compiler_seconds(self) -> dict[int, float]:
        """The CPU time of each thread of the JIT compilers, by thread id."""
        threads = {}
        for task in (task for pid in self.pids.values() for task in Path(f"/proc/{pid}/task").iterdir()):
            with contextlib.suppress(FileNotFoundError, ProcessLookupError):
                name, fields = (task / "stat").read_text().rsplit(")", 1)
                if "CompilerThre" in name:
                    user, system = fields.split()[11:13]
                    threads[int(task.name)] = (int(user) + int(system)) / os.sysconf("SC_CLK_TCK")
        return threads

    def read_pids(self) -> None:
        self.pids = {int(number): int(pid) for number, pid in map(str.split, run(*self.launcher, "pids").splitlines())}

    def resume(self, broker: int) -> None:
        run(*self.launcher, "resume", str(broker))
        self.read_pids()

    def close(self) -> None:
        run(*self.launcher, "clean")


class Cairn(KafkaProtocolCluster):
    """Cairn with its default settings. `broker` is the command that starts one, and `index` selects the ports."""

    # Whether each broker serves HTTP on its first port.
    has_http = False

    def __init__(self, size: int, directory: Path, broker: list[str], index: int, hosts: Hosts = LOOPBACK) -> None:
        super().__init__(size, directory, hosts)
        self.broker = broker
        self.ports = {number: CAIRN_PORT + 30 * index + 10 * (number - 1) for number in range(1, size + 1)}
        self.addresses = ",".join(f"{hosts.host(number)}:{port + 2}" for number, port in self.ports.items())
        self.grpc_address = f"{hosts.host(1)}:{self.ports[1] + 1}"
        # The log directories of each topic. Their names are numbers.
        self.logs: dict[str, set[Path]] = {}

    def create(self, topic: str, partitions: int, settings: tuple[str, ...]) -> None:
        before = set(self.directory.glob("*/data/logs/*"))
        super().create(topic, partitions, settings)
        self.logs[topic] = set(self.directory.glob("*/data/logs/*")) - before

    def stop(self, broker: int, number: signal.Signals) -> None:
        """Signals a broker, and waits until it has exited."""
        pid = self.pids.pop(broker)
        process = next(process for process in reversed(self.processes) if process.pid == pid)
        process.send_signal(number)
        process.wait()

    def has_files(self, topic: str) -> bool:
        return any(log.exists() for log in self.logs[topic])

    def resume(self, broker: int) -> None:
        host = self.hosts.host(broker)
        http = f"{host}:{self.ports[broker]}" if self.has_http else "off"
        command = [*self.broker, f"--broker-id={broker}", f"--data-dir={self.data_directory(broker)}", f"--listen-http={http}"]
        for offset, listener in enumerate(("grpc", "kafka", "internal"), 1):
            command.append(f"--listen-{listener}={host}:{self.ports[broker] + offset}")
        if self.hosts != LOOPBACK:
            command.append("--insecure")
        # The launcher sets the same for Kafka.
        command.append("--group-initial-rebalance-delay-ms=0")
        if self.size > 1:
            command.append("--quorum=" + ",".join(f"{number}@{self.hosts.host(number)}:{port + 3}" for number, port in self.ports.items()))
        self.spawn(broker, *self.hosts.prefix(broker), *command)
