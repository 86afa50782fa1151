"""Writes and reads topics with librdkafka, over SASL_SSL."""

import logging
import time
from collections.abc import Callable
from contextlib import closing
from dataclasses import dataclass, field

from confluent_kafka import (
    OFFSET_BEGINNING,
    Consumer,
    KafkaError,
    KafkaException,
    Message,
    Producer,
    TopicPartition,
)
from harness import PARTITIONS, TIMEOUT_SECONDS, Background, CheckFailed

from .cluster import ADMIN, KAFKA_PORT, Cluster
from .history import Record, make_key, partition_of
from .pauses import Progress

WRITE_INTERVAL_SECONDS = 0.5


def settings(cluster: Cluster, user: str) -> dict[str, object]:
    """The timeouts are short, so that a pause measures the cluster instead of the client's backoff."""
    return {
        "bootstrap.servers": ",".join(f"{address}:{KAFKA_PORT}" for address in cluster.addresses),
        "security.protocol": "SASL_SSL",
        "ssl.ca.location": str(cluster.ca_file),
        "sasl.mechanism": "SCRAM-SHA-256",
        "sasl.username": user,
        "sasl.password": cluster.password(user),
        "socket.timeout.ms": 5000,
        "socket.connection.setup.timeout.ms": 10_000,
        "reconnect.backoff.max.ms": 500,
        "topic.metadata.refresh.interval.ms": 2000,
        "metadata.max.age.ms": 60_000,
        "logger": logging.getLogger("librdkafka"),
    }


def padded(number: int) -> bytes:
    """Returns a value of 4 KB, which fills the segments of a tiered topic."""
    return f"{number:09} ".encode() * 400


@dataclass
class Topic:
    """A topic, with what its `Writer` and its `Follower` have seen. Both continue here when they start again."""

    cluster: Cluster
    name: str
    partitions: int = PARTITIONS
    acknowledged: list[Record] = field(default_factory=list)
    received: list[Record] = field(default_factory=list)

    def read(self) -> list[Record]:
        return [record for record in map(_record, self.read_messages()) if record]

    def read_messages(self) -> list[Message]:
        """Reads the committed records with a new consumer."""
        messages = []
        unfinished = set(range(self.partitions))
        deadline = time.monotonic() + TIMEOUT_SECONDS
        with closing(self.open_consumer({})) as consumer:
            while unfinished:
                if time.monotonic() > deadline:
                    raise CheckFailed(f"a consumer did not reach the end of {self.name}, partitions {sorted(unfinished)}")
                for message in consumer.consume(1000, 0.1):
                    if _is_record(message):
                        messages.append(message)
                    elif (error := message.error()) and error.code() == KafkaError._PARTITION_EOF:
                        unfinished.discard(message.partition() or 0)
        return messages

    def open_consumer(self, positions: dict[int, int]) -> Consumer:
        options = {
            "group.id": "unused",
            "enable.auto.commit": False,
            "enable.partition.eof": True,
            "auto.offset.reset": "error",
            "isolation.level": "read_committed",
            "check.crcs": True,
            # Avoids a deadlock in librdkafka: see "A cluster without a quorum" in docs/reference/kafka.md.
            "metadata.recovery.strategy": "none",
        }
        consumer = Consumer(settings(self.cluster, ADMIN) | options)
        consumer.assign([TopicPartition(self.name, index, positions.get(index, OFFSET_BEGINNING)) for index in range(self.partitions)])
        return consumer

    def received_keys(self) -> set[str]:
        return {record.key for record in self.received}

    def acknowledged_keys(self) -> set[str]:
        return {record.key for record in self.acknowledged}


class Writer(Background):
    """Writes numbered records to every partition with an idempotent producer, which retries indefinitely.

    The writer starts with a burst until each partition has `minimum` records.
    """

    def __init__(self, topic: Topic, value: Callable[[int], bytes], minimum: int = 0) -> None:
        super().__init__()
        self._topic = topic
        self._value = value
        self._minimum = minimum

    def work(self) -> None:
        options = {"enable.idempotence": True, "message.timeout.ms": 0, "batch.size": 48_000}
        producer = Producer(settings(self._topic.cluster, "shop") | options)
        number = len(self._topic.acknowledged) // PARTITIONS
        while not self.stopping.wait(0 if number < self._minimum else WRITE_INTERVAL_SECONDS):
            for partition in range(PARTITIONS):
                key = make_key(partition, number)
                producer.produce(self._topic.name, self._value(number), key, partition, on_delivery=self._record_result)
            producer.poll(0)
            number += 1
        if unacknowledged := producer.flush(TIMEOUT_SECONDS):
            raise CheckFailed(f"{unacknowledged} writes to {self._topic.name} got no acknowledgement")

    def _record_result(self, error: KafkaError | None, message: Message) -> None:
        if error or not (record := _record(message)):
            raise CheckFailed(f"a write to {self._topic.name} failed: {error}")
        self._topic.acknowledged.append(record)


class Follower(Background):
    """Reads committed records as they arrive. Each is progress for the partition to which its writer sent it."""

    def __init__(self, topic: Topic, progress: Progress | None = None) -> None:
        super().__init__()
        self._topic = topic
        self._progress = progress

    def work(self) -> None:
        positions = {record.partition: record.offset + 1 for record in self._topic.received}
        with closing(self._topic.open_consumer(positions)) as consumer:
            while not self.stopping.is_set():
                for record in filter(None, map(_record, consumer.consume(1000, 0.1))):
                    self._topic.received.append(record)
                    if self._progress:
                        self._progress.record(partition_of(record.key))


def _is_record(message: Message) -> bool:
    """Returns False for an event or an error after which the consumer continues at its position."""
    error = message.error()
    if error and (error.fatal() or error.code() in (KafkaError._AUTO_OFFSET_RESET, KafkaError._LOG_TRUNCATION, KafkaError._BAD_MSG)):
        raise KafkaException(error)
    return not error


def _record(message: Message) -> Record | None:
    if not _is_record(message):
        return None
    return Record(message.partition() or 0, message.offset() or 0, (message.key() or b"").decode(), message.value() or b"")
