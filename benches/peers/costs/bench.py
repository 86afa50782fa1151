"""What a row consists of, and the brokers, programs and clocks with which it is measured."""

import functools
import itertools
import json
import os
import random
import resource
import socket
import subprocess
import tempfile
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack, closing, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Literal

from clusters import CAIRN_PORT, wait_until
from distant_s3 import distant_s3
from functions import family_cpu_seconds
from schemas import Broker, Connection

from costs.wire import KafkaConnection, batch, order

TIMEOUT_SECONDS = 120
BATCH_RECORDS = 1000
# The brokers are idle once they use less than this share of a core for this long.
IDLE_SHARE, IDLE_SECONDS = 0.03, 0.02
IDLE_WAIT_SECONDS = 3
# These select ports after those of the other benchmarks, and before the ephemeral ones.
PORT_INDEXES = range(20, 400)
LISTENERS = 4

Command = Sequence[str | Path]
Side = Literal["broker", "client", "both"]
# CPU seconds.
Cost = dict[Side, float]


@dataclass(frozen=True)
class Way:
    """One path for some work. `run` prepares an input of the given size, measures the work, and verifies its result."""

    label: str
    run: Callable[[Bench, int], Cost]


@dataclass(frozen=True)
class Row:
    name: str
    # The small input, and what it counts. The large one is ten times that.
    size: int
    unit: str
    side: Side
    way: Way
    # The cheapest path for the same work. "constant" means that the work does not depend on the input, so its best path is the small input.
    best: Way | Literal["constant"] | None = None


def expect(found: object, expected: object, what: str) -> None:
    if found != expected:
        raise RuntimeError(f"{what}: expected {expected}, found {found}")


def free_ports() -> tuple[int, int]:
    """Returns a broker's index and its first port. The choice is random, so that simultaneous runs do not reach each other's brokers."""
    for index in random.sample(PORT_INDEXES, len(PORT_INDEXES)):
        first = CAIRN_PORT + 30 * index
        with suppress(OSError):
            for port in range(first, first + LISTENERS):
                socket.create_server(("127.0.0.1", port)).close()
            return index, first
    raise RuntimeError("there are no free ports")


class Node(Broker):
    """A running cluster of one broker, with a connection to its HTTP listener and one to its Kafka listener."""

    def __init__(self, programs: Path, directory: Path, flags: Sequence[str]) -> None:
        super().__init__(1, directory, [str(programs / "cairn-broker"), *flags], free_ports()[0])
        self.cairn = [str(programs / "cairn"), "--profile=", f"--broker={self.grpc_address}"]
        self.connections = ExitStack()

    def open(self) -> None:
        self.start_and_get("/readyz")
        self.http = self.connections.enter_context(self.connect()).http
        self.kafka = self.connections.enter_context(closing(KafkaConnection(self.ports[1] + 2)))

    def close(self) -> None:
        self.connections.close()
        super().close()

    def json(self, request: str, body: object = None) -> Any:
        return json.loads(self.http(request, body))

    def begin_get(self, path: str) -> Connection:
        """Sends a request on a new connection, and leaves the response to the caller."""
        connection = self.connections.enter_context(self.connect())
        connection.socket.sendall(f"GET {path} HTTP/1.0\r\nHost: localhost\r\n\r\n".encode())
        return connection

    def create_topics(self, names: Sequence[str], partitions: int = 1, settings: Sequence[str] = ()) -> None:
        expect(self.kafka.create_topics(names, partitions, settings), len(names), "created topics")
        wait_until(lambda: -1 not in self.kafka.offsets(names[-1], partitions), "the leaders", interval=0.005)

    def write(self, topic: str, partitions: int, records: bytes) -> None:
        expect(self.kafka.produce(topic, range(partitions), records), [], "failed partitions")

    def count(self, topic: str, partitions: int = 1) -> int:
        """The sum of the end offsets, which includes the markers of transactions."""
        return sum(self.kafka.offsets(topic, partitions))

    def start_coordinator(self) -> None:
        """Creates the offsets topic, which would otherwise count as the first group's work."""
        wait_until(lambda: self.kafka.has_coordinator("any"), "the group coordinator", interval=0.005)


class Shared:
    """What the measurements of all builds share."""

    def __init__(self, stack: ExitStack) -> None:
        self.stack = stack
        self.scratch = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="cairn-costs-")))

    @functools.cached_property
    def s3(self) -> list[str]:
        return self.stack.enter_context(distant_s3(self.scratch / "s3"))

    def lines(self, count: int, encode: Callable[[bytes], bytes] = bytes) -> Path:
        """A file with one order in each line."""
        block = b"".join(encode(order(number)) + b"\n" for number in range(BATCH_RECORDS))
        file = self.scratch / f"lines-{count}-{hash(block):x}"
        if not file.exists():
            file.write_bytes(block * (count // BATCH_RECORDS))
        return file


class Bench:
    """New brokers for one path of one build. Its runs have rising sizes, so a run may extend the state of the previous one."""

    def __init__(self, stack: ExitStack, shared: Shared, programs: Path) -> None:
        self.stack = stack
        self.shared = shared
        self.programs = programs
        self.scratch = Path(stack.enter_context(tempfile.TemporaryDirectory(dir=shared.scratch)))
        self.nodes: dict[int, Node] = {}
        self.services: list[subprocess.Popen[bytes]] = []
        self.numbers = itertools.count()
        self.totals: dict[str, int] = {}
        stack.callback(self.stop_services)

    def start(self, *flags: str, index: int = 0) -> Node:
        """Returns the broker with this index. Only the first call starts it, with its flags."""
        if index not in self.nodes:
            node = Node(self.programs, self.scratch / f"broker-{index}", flags)
            self.nodes[index] = self.stack.enter_context(closing(node))
            node.open()
        return self.nodes[index]

    @property
    def node(self) -> Node:
        return self.start()

    @property
    def target(self) -> Node:
        """A second cluster, for copies."""
        return self.start(index=1)

    def name(self) -> str:
        """A name that is not in use, and is no prefix of another."""
        return f"run{next(self.numbers)}x"

    def grow(self, kind: str, total: int) -> range:
        """The numbers of the objects that the caller must add, so that there are `total` of this kind."""
        missing = range(self.totals.get(kind, 0), total)
        self.totals[kind] = total
        return missing

    def topic(self, partitions: int = 1, settings: Sequence[str] = ()) -> str:
        name = self.name()
        self.node.create_topics([name], partitions, settings)
        return name

    def backlog(self, records: int, partitions: int = 1, settings: Sequence[str] = ()) -> str:
        """A new topic with this many orders, evenly in its partitions, in uncompressed batches."""
        topic = self.topic(partitions, settings)
        count = min(BATCH_RECORDS, records // partitions)
        for _ in range(records // partitions // count):
            self.node.write(topic, partitions, batch(count))
        return topic

    def spread(self, count: int, as_topics: bool) -> tuple[str, dict[str, int]]:
        """Creates `count` partitions with one record each, as one topic or as many. Returns their pattern, and each topic's partitions."""
        prefix = self.name()
        partitions = 1 if as_topics else count
        names = [f"{prefix}-{number}" for number in range(count // partitions)]
        self.node.create_topics(names, partitions)
        if as_topics:
            self.node.kafka.produce_each([(name, batch(1)) for name in names])
        else:
            self.node.write(names[0], partitions, batch(1))
        return f"{prefix}-.*", dict.fromkeys(names, partitions)

    def pipe(self, *commands: Command) -> bytes:
        """Runs a pipeline to its end, and returns its output."""
        with ExitStack() as stack:
            output = stack.enter_context(tempfile.TemporaryFile(dir=self.scratch))
            errors = stack.enter_context(tempfile.TemporaryFile(dir=self.scratch))
            processes: list[subprocess.Popen[bytes]] = []
            for command in commands:
                source = processes[-1].stdout if processes else subprocess.DEVNULL
                sink = output if command is commands[-1] else subprocess.PIPE
                processes.append(stack.enter_context(subprocess.Popen(command, stdin=source, stdout=sink, stderr=errors)))
                stack.callback(processes[-1].kill)
            for process, command in reversed(list(zip(processes, commands, strict=True))):
                if process.wait(TIMEOUT_SECONDS):
                    errors.seek(0)
                    raise RuntimeError(f"{' '.join(map(str, command))[:400]} failed:\n{errors.read()[-2000:].decode(errors='replace')}")
            output.seek(0)
            return output.read()

    def cairn(self, *words: str | Path) -> bytes:
        return self.pipe([*self.node.cairn, *words])

    def serve(self, command: Command, is_done: Callable[[], object]) -> None:
        """Starts a program that does not end by itself, and waits for its result. `measure` stops it."""
        log = self.scratch / f"{self.name()}.log"
        with log.open("w") as output:
            process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=output, stderr=output)
        self.services.append(process)
        try:
            wait_until(lambda: process.poll() is not None or is_done(), "its result", TIMEOUT_SECONDS)
            expect(process.poll(), None, "exit code")
        except (RuntimeError, TimeoutError) as error:
            raise RuntimeError(f"{' '.join(map(str, command))}: {error}\n{log.read_text()[-2000:]}") from error

    def stop_services(self) -> None:
        while self.services:
            process = self.services.pop()
            process.kill()
            process.wait()

    def broker_seconds(self) -> float:
        return sum(node.cpu_seconds() for node in self.nodes.values())

    def client_seconds(self) -> float:
        """Counts the programs of `pipe` and `serve`, but not this process."""
        ended = resource.getrusage(resource.RUSAGE_CHILDREN)
        return ended.ru_utime + ended.ru_stime + sum(family_cpu_seconds(process.pid) for process in self.services)

    def wait_until_idle(self) -> float:
        """Returns the brokers' CPU time at the moment when they became idle."""
        deadline = time.monotonic() + IDLE_WAIT_SECONDS
        while True:
            before = self.broker_seconds()
            time.sleep(IDLE_SECONDS)
            if self.broker_seconds() - before < IDLE_SHARE * IDLE_SECONDS or time.monotonic() > deadline:
                return before

    def measure[T](self, work: Callable[[], T], expected: T, repeats: int = 1) -> Cost:
        """Returns the cost of one call of `work`, which must return `expected`."""
        return self.measure_any(lambda: expect(work(), expected, "the result"), repeats)

    def measure_any(self, work: Callable[[], object], repeats: int = 1) -> Cost:
        """Like `measure`, for work that the caller verifies. The cost includes what the brokers do until they are idle again."""
        self.wait_until_idle()
        client = self.client_seconds()
        broker = self.broker_seconds()
        for _ in range(repeats):
            work()
        client = (self.client_seconds() - client) / repeats
        self.stop_services()
        broker = (self.wait_until_idle() - broker) / repeats
        return {"broker": broker, "client": client, "both": broker + client}


def forget_settings() -> None:
    """Removes the environment variables that would configure the programs."""
    for variable in [name for name in os.environ if name.startswith("CAIRN_")]:
        del os.environ[variable]
