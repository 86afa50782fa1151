"""Migrates topics from Apache Kafka to Cairn with MirrorMaker 2, and compares partitions, settings and records.

Each topic sets every topic setting that Kafka describes. Cairn keeps automatic topic creation on, so a rejected
setting shows as a topic with one partition and default settings.
"""

import argparse
import os
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from confluent_kafka import (
    OFFSET_BEGINNING,
    Consumer,
    KafkaError,
    KafkaException,
    Producer,
    TopicPartition,
)
from confluent_kafka.admin import (
    AdminClient,
    AlterConfigOpType,
    ConfigEntry,
    ConfigResource,
    ConfigSource,
    NewTopic,
)

TIMEOUT_SECONDS = 300
RECORDS_PER_PARTITION = 200

# Every value differs from Kafka's default, except where that would need tiered storage.
SETTINGS = {
    "cleanup.policy": "compact,delete",
    "compression.gzip.level": "6",
    "compression.lz4.level": "12",
    "compression.type": "zstd",
    "compression.zstd.level": "-5",
    "delete.retention.ms": "3600000",
    "errors.deadletterqueue.group.enable": "true",
    "file.delete.delay.ms": "1000",
    "flush.messages": "1000",
    "flush.ms": "500",
    "follower.replication.throttled.replicas": "0:1,1:1",
    "index.interval.bytes": "0",
    "leader.replication.throttled.replicas": "*",
    "local.retention.bytes": "1000000",
    "local.retention.ms": "3600000",
    "max.compaction.lag.ms": "172800000",
    "max.decompressed.message.bytes": "104857600",
    "max.message.bytes": "10485760",
    "message.timestamp.after.max.ms": "7200000",
    "message.timestamp.before.max.ms": "86400000",
    "message.timestamp.type": "LogAppendTime",
    "min.cleanable.dirty.ratio": "0.25",
    "min.compaction.lag.ms": "86400000",
    "min.insync.replicas": "1",
    "preallocate": "true",
    "remote.copy.lag.bytes": "1000",
    "remote.copy.lag.ms": "1000",
    "remote.log.copy.disable": "true",
    "remote.log.delete.on.disable": "true",
    "remote.storage.enable": "false",
    "retention.bytes": "1073741824",
    "retention.ms": "2592000000",
    "segment.bytes": "16777216",
    "segment.index.bytes": "65536",
    "segment.jitter.ms": "60000",
    "segment.ms": "86400000",
    "unclean.leader.election.enable": "true",
}
EXTREMES = SETTINGS | {
    "cleanup.policy": "",
    "compression.type": "producer",
    "follower.replication.throttled.replicas": "",
    "max.message.bytes": "2147483647",
    "message.timestamp.type": "CreateTime",
    "preallocate": " FALSE ",
    "retention.bytes": "-9223372036854775808",
    "retention.ms": " -1",
}
# The partition count and settings of each topic.
TOPICS = {"copy-tuned": (5, SETTINGS), "copy-extremes": (3, EXTREMES)}

MIRROR_MAKER_PROPERTIES = """
clusters = kafka, cairn
kafka.bootstrap.servers = {kafka}
cairn.bootstrap.servers = {cairn}
kafka->cairn.enabled = true
kafka->cairn.topics = copy-.*
replication.policy.class = org.apache.kafka.connect.mirror.IdentityReplicationPolicy
# By default, MirrorMaker does not copy some of the settings.
config.properties.exclude = none
sync.topic.configs.interval.seconds = 2
sync.topic.acls.enabled = false
emit.heartbeats.enabled = false
replication.factor = 1
checkpoints.topic.replication.factor = 1
offset-syncs.topic.replication.factor = 1
offset.storage.replication.factor = 1
status.storage.replication.factor = 1
config.storage.replication.factor = 1
"""


class Cluster:
    """Reads and writes one cluster through the Kafka protocol."""

    def __init__(self, address: str) -> None:
        self.config = {"bootstrap.servers": address, "log_level": 0}
        self.admin = AdminClient(self.config)

    def partition_count(self, topic: str) -> int:
        # Listing all topics creates none.
        found = self.admin.list_topics(timeout=TIMEOUT_SECONDS).topics.get(topic)
        return len(found.partitions) if found else 0

    def describe(self, topic: str) -> dict[str, ConfigEntry]:
        resource = ConfigResource("topic", topic)
        return self.admin.describe_configs([resource])[resource].result(TIMEOUT_SECONDS)

    def own_settings(self, topic: str) -> dict[str, str]:
        entries = self.describe(topic).values()
        return {e.name: e.value for e in entries if ConfigSource(e.source) == ConfigSource.DYNAMIC_TOPIC_CONFIG}

    def fill(self, topic: str, partitions: int) -> None:
        producer, errors = Producer(self.config), []
        for number in range(partitions * RECORDS_PER_PARTITION):
            producer.produce(
                topic,
                partition=number % partitions,
                key=f"key {number}",
                value=None if number % 7 == 0 else os.urandom(number),
                headers={"number": str(number)},
                on_delivery=lambda error, _: errors.append(error) if error else None,
            )
        if producer.flush(TIMEOUT_SECONDS) or errors:
            sys.exit(f"cannot fill {topic}: {errors[:1]}")

    def records(self, topic: str, partitions: int) -> list[tuple[object, ...]]:
        """Returns all records in the order of partition and offset, with the timestamps that a producer set."""
        consumer = Consumer(self.config | {"group.id": "unused", "enable.auto.commit": False, "enable.partition.eof": True})
        consumer.assign([TopicPartition(topic, partition, OFFSET_BEGINNING) for partition in range(partitions)])
        records, finished = [], set()
        while len(finished) < partitions:
            message = consumer.poll(TIMEOUT_SECONDS)
            if message is None:
                sys.exit(f"timed out reading {topic}")
            if message.error() is None:
                kind, timestamp = message.timestamp()
                is_create_time = TOPICS[topic][1]["message.timestamp.type"] == "CreateTime"
                content = (message.key(), message.value(), message.headers(), kind, is_create_time and timestamp)
                records.append((message.partition(), message.offset(), *content))
            elif message.error().code() == KafkaError._PARTITION_EOF:
                finished.add(message.partition())
            else:
                raise KafkaException(message.error())
        consumer.close()
        return sorted(records, key=lambda record: record[:2])


def difference(kafka: Cluster, cairn: Cluster, topic: str) -> str | None:
    """Describes the first way in which Cairn's topic differs from Kafka's."""
    partitions, copied_partitions = TOPICS[topic][0], cairn.partition_count(topic)
    if copied_partitions != partitions:
        return f"{topic} has {copied_partitions} partitions instead of {partitions}"
    settings, copied_settings = kafka.own_settings(topic), cairn.own_settings(topic)
    if copied_settings != settings:
        return f"{topic} differs in these settings: {sorted(settings.items() ^ copied_settings.items())}"
    records, copied_records = kafka.records(topic, partitions), cairn.records(topic, partitions)
    if len(records) != partitions * RECORDS_PER_PARTITION or copied_records != records:
        return f"{topic} has different records: {len(copied_records)} in Cairn and {len(records)} in Kafka"
    return None


def wait_for(problem: Callable[[], str | None], timeout: float) -> None:
    """Polls until there is no problem, and otherwise exits with the last one."""
    deadline = time.monotonic() + timeout
    while (found := problem()) is not None:
        if time.monotonic() > deadline:
            sys.exit(f"FAILED: {found}")
        time.sleep(1)


def free_ports(count: int) -> int:
    """Returns the first of `count` consecutive free ports, below the range of outgoing connections."""
    for first in range(20_000 + os.getpid() % 1_000 * 10, 32_000, count):
        try:
            with ExitStack() as stack:
                for port in range(first, first + count):
                    stack.enter_context(socket.socket()).bind(("127.0.0.1", port))
            return first
        except OSError:
            continue
    sys.exit("no free ports")


@contextmanager
def running(command: list[str], log: Path) -> Iterator[None]:
    """Runs a program for the duration of the block, and prints the end of its log if the block fails."""
    environment = {name: value for name, value in os.environ.items() if not name.startswith("CAIRN_")}
    with log.open("w") as output:
        process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=output, stderr=output, env=environment)
    try:
        yield
    except BaseException:
        print(f"--- {log.name}\n{log.read_text()[-4000:]}", file=sys.stderr)
        raise
    finally:
        process.kill()
        process.wait()


def create_source_topics(kafka: Cluster) -> None:
    for topic, (partitions, settings) in TOPICS.items():
        kafka.admin.create_topics([NewTopic(topic, partitions, 1, config=settings)])[topic].result(TIMEOUT_SECONDS)
        kafka.fill(topic, partitions)
        if unset := kafka.describe(topic).keys() - kafka.own_settings(topic).keys():
            sys.exit(f"Kafka has topic settings that this check does not set: {sorted(unset)}")


def change_source_settings(kafka: Cluster, topic: str) -> None:
    changes = [
        ConfigEntry("segment.jitter.ms", "1", incremental_operation=AlterConfigOpType.SET),
        ConfigEntry("preallocate", None, incremental_operation=AlterConfigOpType.DELETE),
    ]
    resource = ConfigResource("topic", topic, incremental_configs=changes)
    kafka.admin.incremental_alter_configs([resource])[resource].result(TIMEOUT_SECONDS)
    wait_for(lambda: "Kafka kept a setting" if "preallocate" in kafka.own_settings(topic) else None, TIMEOUT_SECONDS)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--kafka", required=True, help="the script that runs Apache Kafka")
    parser.add_argument("--cairn", required=True, help="the directory that has cairn-broker")
    parser.add_argument("--jars", required=True, help="the directory that has MirrorMaker's jars")
    parser.add_argument("--timeout", type=float, default=TIMEOUT_SECONDS, help="seconds to wait for each copy")
    arguments = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    port = free_ports(3)
    kafka_address, cairn_address = f"127.0.0.1:{port}", f"127.0.0.1:{port + 2}"
    with ExitStack() as stack:
        scratch = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="cairn-mirror-maker-")))
        subprocess.run([arguments.kafka, "clean"], check=True)
        stack.callback(subprocess.run, [arguments.kafka, "clean"], check=False)
        subprocess.run([arguments.kafka, "start", "--port", str(port), "--heap", "512m"], check=True)
        broker = [f"{arguments.cairn}/cairn-broker", f"--data-dir={scratch}/data", f"--listen-kafka={cairn_address}"]
        broker += [f"--listen-{listener}=127.0.0.1:0" for listener in ("grpc", "internal", "http")]
        stack.enter_context(running(broker, scratch / "cairn.log"))
        kafka, cairn = Cluster(kafka_address), Cluster(cairn_address)
        create_source_topics(kafka)

        properties = scratch / "mirror-maker.properties"
        properties.write_text(MIRROR_MAKER_PROPERTIES.format(kafka=kafka_address, cairn=cairn_address))
        java = ["java", "-Xmx512m", "-XX:TieredStopAtLevel=1", "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn"]
        java += ["-cp", f"{arguments.jars}/*", "org.apache.kafka.connect.mirror.MirrorMaker", str(properties)]
        stack.enter_context(running(java, scratch / "mirror-maker.log"))
        for topic, (partitions, settings) in TOPICS.items():
            wait_for(lambda topic=topic: difference(kafka, cairn, topic), arguments.timeout)
            print(f"{topic}: {partitions} partitions, {len(settings)} settings and all records are equal")
        change_source_settings(kafka, "copy-tuned")
        wait_for(lambda: difference(kafka, cairn, "copy-tuned"), arguments.timeout)
        print("copy-tuned: a changed and a removed setting arrived")


if __name__ == "__main__":
    main()
