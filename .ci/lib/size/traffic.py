"""The clients: a steady workload over gRPC, and a few records in every partition over the Kafka protocol."""

from collections import defaultdict
from collections.abc import Iterator
from contextlib import closing, contextmanager

from all_features.tasks import Loop
from confluent_kafka import Consumer, Producer, TopicPartition
from harness import TIMEOUT_SECONDS, CheckFailed

from .cluster import VOTERS, Cluster, addresses

TOPIC_PARTITIONS = 100
KAFKA_SETTINGS = {"bootstrap.servers": addresses("kafka", VOTERS), "log_level": "2"}


@contextmanager
def verified_traffic(cluster: Cluster) -> Iterator[None]:
    """Repeats `cairn verify cluster`, which fails if a record is lost, repeated or reordered. Every write must succeed too."""

    def verify() -> None:
        result = cluster.admin(f"verify cluster --duration=30s --partitions={2 * len(cluster.brokers)} --producers=2 --rate=10")
        if result["acknowledged"] != result["sent"]:
            raise CheckFailed(f"some writes failed: {result}")

    tasks = cluster.supervisor.start([Loop(verify, 0)])
    try:
        # The command creates its topic and group first.
        cluster.supervisor.sleep(4)
        yield
    finally:
        cluster.supervisor.stop(tasks)


class Topics:
    """The topics that give the cluster its size."""

    def __init__(self, cluster: Cluster, partitions: int) -> None:
        names = [f"events-{number}" for number in range(partitions // TOPIC_PARTITIONS)]
        cluster.admin(f"topic create --partitions={TOPIC_PARTITIONS} --replicas=3 {' '.join(names)}")
        self.partitions = [(name, index) for name in names for index in range(TOPIC_PARTITIONS)]
        self.end_offset = 0
        self._cluster = cluster

    def append_to_all(self) -> None:
        producer = Producer({**KAFKA_SETTINGS, "enable.idempotence": True})
        errors: list[object] = []
        for topic, index in self.partitions:
            producer.produce(topic, value_at(topic, index, self.end_offset), partition=index, on_delivery=lambda error, _: errors.append(error))
        producer.flush(TIMEOUT_SECONDS)
        if errors.count(None) != len(self.partitions):
            raise CheckFailed(f"only {errors.count(None)} partitions accepted a record: {set(map(str, errors))}")
        self.end_offset += 1

    def verify(self) -> None:
        """Requires each partition to have exactly its records."""
        values: dict[object, list[object]] = defaultdict(list)
        with closing(Consumer({**KAFKA_SETTINGS, "group.id": "size", "enable.auto.commit": False})) as consumer:
            consumer.assign([TopicPartition(topic, index, 0) for topic, index in self.partitions])

            def has_read_all() -> bool:
                records = consumer.consume(100_000, 1)
                for record in records:
                    values[record.topic(), record.partition()].append(record.value())
                return not records and sum(map(len, values.values())) >= self.end_offset * len(self.partitions)

            self._cluster.supervisor.wait(has_read_all, TIMEOUT_SECONDS)
        for topic, index in self.partitions:
            if values[topic, index] != [value_at(topic, index, offset) for offset in range(self.end_offset)]:
                raise CheckFailed(f"{topic}/{index} should have {self.end_offset} records, and has {values[topic, index]}")


def value_at(topic: str, index: int, offset: int) -> bytes:
    return f"{topic}/{index}/{offset}".encode()
