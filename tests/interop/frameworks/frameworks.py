"""Starts, feeds and recovers the application of each framework."""

import json
import re
from abc import ABC, abstractmethod
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

from confluent_kafka import KafkaError, Message, Producer
from harness import (
    PARTITIONS,
    TIMEOUT_SECONDS,
    CheckFailed,
    Process,
    Reader,
    Run,
    free_addresses,
)

JVM_OPTIONS = [
    "-Xmx384m",
    "-XX:+UseSerialGC",
    "-XX:TieredStopAtLevel=1",
    "-Dorg.slf4j.simpleLogger.showDateTime=true",
    "-Dorg.slf4j.simpleLogger.dateTimeFormat=HH:mm:ss.SSS",
]


class Framework(ABC):
    """An application that writes the workload's expected output to the topic "output"."""

    name: str

    def __init__(self, run: Run, tools: Path, output: Reader) -> None:
        self.run, self.tools, self.output = run, tools, output
        self.scratch, self.bootstrap = run.cluster.scratch, run.cluster.bootstrap
        self.stall_file = self.scratch / "stall"
        self.starts = 0
        self.process: Process

    @abstractmethod
    def feed(self, key: int, number: int, count: int) -> None:
        """Adds a record to the application's input."""

    @abstractmethod
    def start(self) -> None:
        """Starts the application, the first time or after a crash."""

    @abstractmethod
    def before_crash(self) -> None:
        """Waits for the conditions in which the application must crash, and stalls it."""

    @abstractmethod
    def after_recovery(self) -> None:
        """Checks how the application recovered."""

    def check_running(self) -> None:
        self.process.check_running()

    def launch(self, *arguments: str) -> None:
        self.starts += 1
        options = [f"-Dstall.file={self.stall_file}", f"-Djava.io.tmpdir={self.scratch}"]
        command = ["java", *JVM_OPTIONS, *options, "-cp", f"{self.tools}/classes:{self.tools}/jars/*", *arguments]
        self.process = Process(command, self.run.cluster.logs / f"{self.name}-{self.starts}.log")
        self.run.stack.callback(self.process.kill)

    def printed(self, pattern: str) -> list[Any]:
        """Returns the pattern's groups for each matching line that the current process has printed."""
        return re.findall(f"^{pattern}\n", self.process.log.read_text(), re.MULTILINE)

    def stalled_records(self) -> list[str]:
        return self.printed("stalled after (.*)")

    def stall(self) -> None:
        self.stall_file.touch()
        self.run.wait_for("the application to stall", self.stalled_records)

    def crash(self) -> None:
        self.process.kill()
        self.stall_file.unlink()


class Counter(Framework):
    """An application that reads "KEY NUMBER" from the topic "input" and keeps the counts in its state."""

    def __init__(self, run: Run, tools: Path, output: Reader) -> None:
        super().__init__(run, tools, output)
        run.cluster.create_topic("input")
        self.producer = Producer({**run.cluster.client_settings(), "enable.idempotence": True})

    def feed(self, key: int, number: int, count: int) -> None:
        self.producer.produce("input", key=str(key), value=f"{key} {number}", on_delivery=self.check_delivery)
        self.producer.poll(0)

    @staticmethod
    def check_delivery(error: KafkaError | None, _: Message) -> None:
        if error is not None:
            raise CheckFailed(f"cannot write the input: {error}")


class Streams(Counter):
    name = "streams"
    CHANGELOG = "counter-counts-changelog"
    committed_at_crash = 0

    def start(self) -> None:
        # An empty state directory forces a complete restore.
        self.launch("StreamsCounter", self.bootstrap, str(self.scratch / f"state-{self.starts}"))

    def before_crash(self) -> None:
        # Each output record has one changelog record, until compaction removes it.
        self.run.wait_for(
            "compaction of the changelog",
            lambda: 0.75 * len(self.output.values) > len(self.run.read_committed(self.CHANGELOG)),
        )
        self.stall()
        self.committed_at_crash = len(self.output.values)

    def first_restores(self) -> dict[str, int]:
        return {partition: int(n) for partition, n in reversed(self.printed(r"restored partition (\d+) from (\d+) records"))}

    def after_recovery(self) -> None:
        self.run.wait_for("the restore of every partition", lambda: len(self.first_restores()) == PARTITIONS)
        restored, written = sum(self.first_restores().values()), self.committed_at_crash
        if not 0 < restored < written:
            raise CheckFailed(f"the store was not restored from a compacted changelog: it read {restored} of {written} updates")
        self.run.report(f"restored the store from {restored} changelog records, compacted from at least {written}")


class Flink(Counter):
    name = "flink"
    checkpoint: int | None = None

    def checkpoint_metadata(self) -> list[str]:
        return [path.as_uri() for path in self.scratch.glob(f"checkpoints/*/chk-{self.checkpoint}/_metadata")]

    def start(self) -> None:
        recovery = [] if self.checkpoint is None else self.checkpoint_metadata()
        self.launch("FlinkCounter", self.bootstrap, (self.scratch / "checkpoints").as_uri(), *recovery)

    def before_crash(self) -> None:
        self.stall()
        # The stalled task takes no further snapshot, so this checkpoint is the last one.
        self.checkpoint = int(self.printed(r"not committing checkpoint (\d+)")[0])
        self.run.wait_for(f"checkpoint {self.checkpoint}", self.checkpoint_metadata)

    def after_recovery(self) -> None:
        if not self.printed(f"recovered from checkpoint {self.checkpoint}"):
            raise CheckFailed(f"the job did not recover from checkpoint {self.checkpoint}")
        self.run.report(f"recovered from checkpoint {self.checkpoint}, which had uncommitted transactions")


class Connect(Framework):
    name = "connect"

    def __init__(self, run: Run, tools: Path, output: Reader) -> None:
        super().__init__(run, tools, output)
        [self.address] = free_addresses(1)
        self.files = [run.stack.enter_context((self.scratch / f"input-{n}").open("w", buffering=1)) for n in range(PARTITIONS)]

    def feed(self, key: int, number: int, count: int) -> None:
        self.files[key % len(self.files)].write(f"{key} {number} {count}\n")

    def start(self) -> None:
        settings = {
            "bootstrap.servers": self.bootstrap,
            "group.id": "connect",
            "exactly.once.source.support": "enabled",
            "listeners": f"http://{self.address}",
            "plugin.discovery": "service_load",
            "key.converter": "org.apache.kafka.connect.storage.StringConverter",
            "value.converter": "org.apache.kafka.connect.storage.StringConverter",
            "config.storage.topic": "connect-configs",
            "offset.storage.topic": "connect-offsets",
            "offset.storage.partitions": PARTITIONS,
            "status.storage.topic": "connect-status",
            "status.storage.partitions": 1,
            # The new worker takes over the killed worker's tasks as early as possible.
            "session.timeout.ms": 6000,
            "heartbeat.interval.ms": 1000,
            "scheduled.rebalance.max.delay.ms": 0,
        }
        properties = self.scratch / "connect.properties"
        properties.write_text("".join(f"{name}={value}\n" for name, value in settings.items()))
        self.launch("org.apache.kafka.connect.cli.ConnectDistributed", str(properties))
        if self.starts == 1:
            self.configure(tasks=2)

    def request(self, method: str, path: str, body: object = None) -> Any:
        """Returns the worker's response, or None while the worker is starting or rebalancing."""
        connection = HTTPConnection(self.address, timeout=TIMEOUT_SECONDS)
        try:
            connection.request(method, path, None if body is None else json.dumps(body), {"Content-Type": "application/json"})
            response = connection.getresponse()
            text = response.read().decode()
        except ConnectionError:
            return None
        finally:
            connection.close()
        if response.status == 400:
            raise CheckFailed(f"Connect rejected {method} {path}: {text}")
        return json.loads(text) if response.status < 300 else None

    def configure(self, tasks: int) -> None:
        settings = {
            "connector.class": "LineSource",
            "tasks.max": str(tasks),
            "files": ",".join(file.name for file in self.files),
            "exactly.once.support": "required",
            "transaction.boundary": "connector",
        }
        self.run.wait_for("Connect to accept the connector", lambda: self.request("PUT", "/connectors/lines/config", settings))

    def task_states(self) -> list[str]:
        tasks = (self.request("GET", "/connectors/lines/status") or {}).get("tasks", [])
        for task in tasks:
            if task["state"] == "FAILED":
                raise CheckFailed(f"task {task['id']} failed: {task['trace']}")
        return [task["state"] for task in tasks]

    def check_running(self) -> None:
        super().check_running()
        self.task_states()

    def before_crash(self) -> None:
        self.stall()

    def after_recovery(self) -> None:
        # Before it starts a new generation of tasks, the worker fences the old producers with its admin client.
        self.configure(tasks=3)
        self.run.wait_for("three running tasks", lambda: self.task_states() == ["RUNNING"] * 3)
        self.run.report("replaced the connector's two tasks with three")
