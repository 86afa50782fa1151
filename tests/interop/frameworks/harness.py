"""The parts of the exactly-once check that all frameworks share: processes, brokers, the workload and the consumers."""

import os
import random
import re
import socket
import subprocess
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterable
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Self

from confluent_kafka import (
    OFFSET_BEGINNING,
    Consumer,
    KafkaError,
    KafkaException,
    TopicPartition,
)
from confluent_kafka.admin import AdminClient
from confluent_kafka.cimpl import NewTopic

BROKERS = (1, 2, 3)
PARTITIONS = 3
KEYS = 1000
RECORDS_PER_SECOND = 300
DOWN_SECONDS = (0.2, 2.5)
HEALTHY_SECONDS = (1.0, 2.0)
TIMEOUT_SECONDS = 120


class CheckFailed(Exception):
    pass


def free_addresses(count: int) -> list[str]:
    """Returns ports below the range of outgoing connections, which could otherwise take a killed broker's port."""
    addresses: list[str] = []
    for port in random.sample(range(20_000, 32_000), 1_000):
        try:
            socket.create_server(("127.0.0.1", port)).close()
        except OSError:
            continue
        addresses.append(f"127.0.0.1:{port}")
        if len(addresses) == count:
            return addresses
    raise CheckFailed("no free ports")


class Process:
    """A program that appends its output to a log and must run until it is killed."""

    def __init__(self, command: list[str], log: Path) -> None:
        self.log = log
        environment = {name: value for name, value in os.environ.items() if not name.startswith("CAIRN_")}
        with log.open("a") as output:
            self.child = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=output, stderr=output, env=environment)

    def check_running(self) -> None:
        if (status := self.child.poll()) is not None:
            lines = self.log.read_text().splitlines()
            errors = [line for line in lines if re.search("ERROR|Caused by|panicked", line)]
            raise CheckFailed("\n".join([f"{self.log.stem} exited with status {status}:", *(errors or lines)[-10:]]))

    def kill(self) -> None:
        self.child.kill()
        self.child.wait()


class Background:
    """Runs `work` in a thread for the duration of a `with` block."""

    def __init__(self) -> None:
        self.stopping = threading.Event()
        self.result: Future[None]

    def work(self) -> None:
        raise NotImplementedError

    def check_running(self) -> None:
        """Raises the thread's exception, if it has failed."""
        if self.result.done():
            self.result.result()

    def stop(self) -> None:
        self.stopping.set()
        self.result.result()

    def __enter__(self) -> Self:
        executor = ThreadPoolExecutor(1)
        self.result = executor.submit(self.work)
        executor.shutdown(wait=False)
        return self

    def __exit__(self, *_: object) -> None:
        self.stopping.set()
        self.result.exception()


class Cluster:
    """Three Cairn brokers."""

    def __init__(self, programs: Path, scratch: Path, logs: Path) -> None:
        self.programs, self.scratch, self.logs = programs, scratch, logs
        addresses = iter(free_addresses(3 * len(BROKERS)))
        self.kafka, self.grpc, self.internal = ({n: next(addresses) for n in BROKERS} for _ in range(3))
        self.bootstrap = ",".join(self.kafka.values())
        self.brokers: dict[int, Process] = {}

    def start(self, numbers: Iterable[int]) -> None:
        """Starts these brokers and waits until all replicas are in sync."""
        for number in numbers:
            flags = {
                "broker-id": number,
                "data-dir": self.scratch / f"broker-{number}",
                "listen-kafka": self.kafka[number],
                "listen-grpc": self.grpc[number],
                "listen-internal": self.internal[number],
                "listen-http": "off",
                "quorum": ",".join(f"{n}@{address}" for n, address in self.internal.items()),
                "compaction-interval-ms": 500,
                "group-initial-rebalance-delay-ms": 0,
            }
            command = [str(self.programs / "cairn-broker"), *(f"--{name}={value}" for name, value in flags.items())]
            self.brokers[number] = Process(command, self.logs / f"broker-{number}.log")
        command = [str(self.programs / "cairn"), "--broker", ",".join(self.grpc.values())]
        command += ["cluster", "health", "--wait", f"{TIMEOUT_SECONDS}s"]
        health = subprocess.run(command, check=False, capture_output=True, text=True)
        self.check_running()
        if health.returncode != 0:
            raise CheckFailed(f"the cluster is not healthy: {health.stdout}{health.stderr}")

    def check_running(self) -> None:
        for broker in self.brokers.values():
            broker.check_running()

    def client_settings(self) -> dict[str, str | int | float | bool]:
        return {"bootstrap.servers": self.bootstrap, "log_level": 0, "reconnect.backoff.max.ms": 500}

    def create_topic(self, topic: str) -> None:
        admin = AdminClient(self.client_settings())
        admin.create_topics([NewTopic(topic, PARTITIONS, len(BROKERS))])[topic].result(TIMEOUT_SECONDS)

    def consumer(self, isolation: str) -> Consumer:
        settings = {"group.id": "unused", "enable.auto.commit": False, "enable.partition.eof": True, "auto.offset.reset": "error"}
        return Consumer({**self.client_settings(), **settings, "isolation.level": isolation, "fetch.wait.max.ms": 100})

    def end_offsets(self, topic: str, isolation: str) -> list[int]:
        with closing(self.consumer(isolation)) as consumer:
            return [consumer.get_watermark_offsets(TopicPartition(topic, n), TIMEOUT_SECONDS)[1] for n in range(PARTITIONS)]

    def is_stable(self, topic: str) -> bool:
        """Whether the last stable offsets have reached the high watermarks. False while a leadership moves."""
        try:
            return self.end_offsets(topic, "read_committed") == self.end_offsets(topic, "read_uncommitted")
        except KafkaException as error:
            if error.args[0].code() != KafkaError.NOT_LEADER_FOR_PARTITION:
                raise
            return False

    def close(self) -> None:
        for broker in self.brokers.values():
            broker.kill()


class Reader(Background):
    """Reads the values of a topic from its beginning."""

    def __init__(self, cluster: Cluster, topic: str, isolation: str) -> None:
        super().__init__()
        self.cluster, self.topic, self.isolation = cluster, topic, isolation
        self.values: list[str] = []
        self.finished_partitions: set[int | None] = set()

    def work(self) -> None:
        with closing(self.cluster.consumer(self.isolation)) as consumer:
            consumer.assign([TopicPartition(self.topic, n, OFFSET_BEGINNING) for n in range(PARTITIONS)])
            while not self.stopping.is_set():
                for message in consumer.consume(1000, 0.1):
                    if (error := message.error()) is None:
                        self.values.append((message.value() or b"").decode("latin-1"))
                    elif error.code() == KafkaError._PARTITION_EOF:
                        self.finished_partitions.add(message.partition())
                    else:
                        raise KafkaException(error)

    def has_reached_end(self) -> bool:
        self.check_running()
        return len(self.finished_partitions) == PARTITIONS


class BrokerKiller(Background):
    """Kills one broker at a time with SIGKILL and restarts it. Each round kills every broker, in random order."""

    def __init__(self, cluster: Cluster, output: Reader) -> None:
        super().__init__()
        self.cluster, self.output = cluster, output
        self.output_at_kills: list[int] = []

    def work(self) -> None:
        remaining: list[int] = []
        while not self.stopping.wait(random.uniform(*HEALTHY_SECONDS)):
            remaining = remaining or random.sample(BROKERS, len(BROKERS))
            number = remaining.pop()
            self.cluster.check_running()
            self.cluster.brokers[number].kill()
            self.output_at_kills.append(len(self.output.values))
            with (self.cluster.logs / "kills.log").open("a") as log:
                print(time.strftime("%T"), f"killed broker {number} at {self.output_at_kills[-1]} committed records", file=log)
            time.sleep(random.uniform(*DOWN_SECONDS))
            self.cluster.start([number])

    def kills_during_output(self, first: int = 0) -> int:
        """Counts the kills, from index `first`, where the committed output grew both since the previous kill and afterwards."""
        sizes = [0, *self.output_at_kills, len(self.output.values)]
        return sum(sizes[n - 1] < sizes[n] < sizes[n + 1] for n in range(first + 1, len(sizes) - 1))


class Workload(Background):
    """Generates records at a steady rate. The expected output of each is "KEY NUMBER COUNT", where COUNT counts the key's records.

    A few keys are frequent, so compaction has records to remove. Most are rare, so their counts are in compacted segments.
    """

    def __init__(self, feed: Callable[[int, int, int], None]) -> None:
        super().__init__()
        self.feed = feed
        self.expected: list[str] = []

    def work(self) -> None:
        counts: Counter[int] = Counter()
        while not self.stopping.wait(0.05):
            for _ in range(RECORDS_PER_SECOND // 20):
                key, number = int(KEYS * random.random() ** 3), len(self.expected)
                counts[key] += 1
                self.expected.append(f"{key} {number} {counts[key]}")
                self.feed(key, number, counts[key])


def check_output(actual: list[str], expected: list[str], *, complete: bool) -> None:
    """Fails unless each key's records are the expected ones, in order. Unless `complete`, a key's last records may be missing."""
    # Other threads append to both lists, and `expected` grows first.
    actual = actual.copy()
    known, seen = set(expected), Counter(actual)
    problems = {
        "duplicated": [record for record, times in seen.items() if times > 1],
        "unexpected": [record for record in seen if record not in known],
        "lost": [record for record in expected if record not in seen] if complete else [],
        "after a gap or out of order": [],
    }
    last_counts: Counter[str] = Counter()
    for record in filter(known.__contains__, seen):
        key, _, count = record.split()
        if int(count) != last_counts[key] + 1:
            problems["after a gap or out of order"].append(record)
        last_counts[key] = int(count)
    if found := [f"{len(records)} {kind}, such as {records[:3]}" for kind, records in problems.items() if records]:
        raise CheckFailed(f"the committed output has {len(actual)} records: {'; '.join(found)}")


class Run:
    """Owns the resources of one framework's run, and watches all of them whenever the check waits."""

    def __init__(self, stack: ExitStack, cluster: Cluster) -> None:
        self.stack, self.cluster = stack, cluster
        self.checks: list[Callable[[], None]] = []
        self.started = time.monotonic()

    def watch(self, task: Background) -> None:
        self.stack.enter_context(task)
        self.checks.append(task.check_running)

    def report(self, message: str) -> None:
        print(f"{time.monotonic() - self.started:5.0f} s  {message}", flush=True)

    def wait_for(self, what: str, condition: Callable[[], object]) -> None:
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while True:
            for check in self.checks:
                check()
            if condition():
                return
            if time.monotonic() > deadline:
                raise CheckFailed(f"waited {TIMEOUT_SECONDS} s for {what}")
            time.sleep(0.25)

    def read_committed(self, topic: str) -> list[str]:
        with Reader(self.cluster, topic, "read_committed") as reader:
            self.wait_for(f"the end of {topic}", reader.has_reached_end)
        return reader.values
