"""One client's workers in one scenario: their topic and share group, the jobs that were sent, and how often those ran."""

import time
from collections import Counter
from collections.abc import Callable, Iterable
from dataclasses import dataclass

from confluent_kafka import (
    Consumer,
    KafkaError,
    KafkaException,
    Producer,
    TopicPartition,
)
from confluent_kafka.admin import (  # type: ignore[attr-defined]
    AdminClient,
    AlterConfigOpType,
    ConfigEntry,
    ConfigResource,
    ResourceType,
)
from confluent_kafka.cimpl import NewPartitions, NewTopic
from describe import Group, describe
from workers import Workers

SETUP_SECONDS = 120


@dataclass(frozen=True)
class Job:
    name: str
    partition: int = 0
    # One for each delivery that the job must get.
    actions: tuple[str, ...] = ("accept",)
    milliseconds: int = 0
    key: str | None = None


def until(seconds: float, condition: Callable[[], bool], interval: float = 0.5) -> bool:
    deadline = time.monotonic() + seconds
    while not condition():
        if time.monotonic() > deadline:
            return False
        time.sleep(interval)
    return True


class Trial:
    def __init__(self, name: str, bootstrap: str, admin: AdminClient, workers: Workers) -> None:
        self.name = name
        self.bootstrap = bootstrap
        self.admin = admin
        self.workers = workers
        # How often each job must run. Any other must not run.
        self.required: Counter[str] = Counter()

    def require(self, what: str, condition: Callable[[], bool], interval: float = 0.5) -> None:
        if not until(SETUP_SECONDS, condition, interval):
            raise TimeoutError(f"{self.name}: timed out waiting until {what}")

    def create(self, partitions: int, start: str, lock_ms: int = 30_000, topic: dict[str, str] | None = None) -> None:
        # Brokers apply changes in order, so one that has the topic has the group's settings.
        settings = {"share.auto.offset.reset": start, "share.record.lock.duration.ms": str(lock_ms)}
        self._configure({**settings, "share.isolation.level": "read_uncommitted"})
        try:
            self._configure({"share.redelivery.backoff.ms": "0"})
        except KafkaException as error:
            # Kafka lacks this setting, and always redelivers at once.
            if error.args[0].code() not in (KafkaError.INVALID_CONFIG, KafkaError.INVALID_REQUEST):
                raise
        self.admin.create_topics([NewTopic(self.name, partitions, 3, config=topic or {})])[self.name].result()
        self.require("the topic has leaders", lambda: len(self.leaders()) == partitions)

    def _configure(self, settings: dict[str, str]) -> None:
        entries = [ConfigEntry(name, value, incremental_operation=AlterConfigOpType.SET) for name, value in settings.items()]
        group = ConfigResource(ResourceType.GROUP, self.name, incremental_configs=entries)
        for altered in self.admin.incremental_alter_configs([group]).values():
            altered.result()

    def add_partition(self) -> None:
        count = len(self.leaders()) + 1
        self.admin.create_partitions([NewPartitions(self.name, count)])[self.name].result()
        self.require("the new partition has a leader", lambda: len(self.leaders()) == count, interval=0.05)

    def leaders(self) -> dict[int, int]:
        """The leader of each partition that has one."""
        topic = self.admin.list_topics(timeout=SETUP_SECONDS).topics.get(self.name)
        partitions = topic.partitions.values() if topic else []
        return {partition.id: partition.leader for partition in partitions if partition.leader >= 0}

    def group(self) -> Group | None:
        return describe(self.bootstrap.split(","), self.name)

    def join(self, count: int, records_max: int = 0, socket_timeout_ms: int = 0, interval: float = 0.5) -> None:
        """Starts workers, and waits until each has its partitions."""
        for _ in range(count):
            self.workers.start(self.name, records_max, socket_timeout_ms)
        self.require("the workers have joined", lambda: (self.group() or Group(0, 0)).assigned_members == count, interval)

    def producer(self, batch_records: int = 10_000) -> Producer:
        """Returns a producer that knows the topic. It sends only full batches until it is flushed."""
        settings = {"enable.idempotence": True, "linger.ms": 60_000, "batch.num.messages": batch_records}
        producer = Producer({"bootstrap.servers": self.bootstrap, "log_level": 0, **settings})
        count = len(self.leaders())

        def knows_partitions() -> bool:
            return len(producer.list_topics(self.name, SETUP_SECONDS).topics[self.name].partitions) >= count

        self.require("the producer knows the partitions", knows_partitions, interval=0.05)
        return producer

    def send(self, jobs: Iterable[Job], producer: Producer | None = None, must_run: bool = True) -> None:
        producer = self.producer() if producer is None else producer
        results: list[KafkaError | None] = []
        for job in jobs:
            value = " ".join([job.name, str(job.milliseconds), *job.actions])
            producer.produce(self.name, value, job.key, job.partition, on_delivery=lambda error, _: results.append(error))
            if must_run:
                self.required[job.name] = len(job.actions)
        if producer.flush(SETUP_SECONDS) or any(results):
            raise RuntimeError(f"{self.name}: cannot send the jobs: {next(filter(None, results), 'timeout')}")

    def first_offset(self) -> int | None:
        """The offset of the first record in partition 0."""
        consumer = Consumer({"bootstrap.servers": self.bootstrap, "group.id": "unused", "enable.auto.commit": False})
        consumer.assign([TopicPartition(self.name, 0, 0)])
        message = consumer.poll(10)
        consumer.close()
        return None if message is None else message.offset()

    def counts(self) -> Counter[str]:
        return Counter(run.job for run in self.workers.runs(self.name))

    def finish(self, seconds: float, quiet_seconds: float) -> None:
        """Waits for the required runs, and then until no job has run for a while."""
        until(seconds, lambda: self.counts() >= self.required)
        began = time.monotonic()

        def is_quiet() -> bool:
            return time.monotonic() - max([began, *(run.at for run in self.workers.runs(self.name))]) > quiet_seconds

        until(seconds, is_quiet)
