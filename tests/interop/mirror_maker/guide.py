"""Runs the commands of docs/start/migrating-from-kafka.md, and checks that records and a consumer group arrive on Cairn."""

import argparse
import os
import re
import shlex
import signal
import subprocess
import sys
import tempfile
from contextlib import ExitStack
from pathlib import Path

from check import TIMEOUT_SECONDS, Cluster, free_ports, running, wait_for
from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import NewTopic

GUIDE = Path(__file__).resolve().parents[3] / "docs/start/migrating-from-kafka.md"
PARTITIONS = 3
# In each partition, Kafka has deleted the first records, so the two clusters' offsets differ.
DELETED, BEFORE, DURING, CONSUMED = 100, 500, 100, 590


def produce(cluster: Cluster, numbers: range) -> None:
    producer = Producer(cluster.config)
    for number in numbers:
        for partition in range(PARTITIONS):
            producer.produce("orders", partition=partition, value=str(number))
    if producer.flush(TIMEOUT_SECONDS):
        sys.exit("cannot write to orders")


def commit(cluster: Cluster, offset: int) -> None:
    consumer = Consumer(cluster.config | {"group.id": "billing"})
    offsets = [TopicPartition("orders", number, offset) for number in range(PARTITIONS)]

    def attempt() -> str | None:
        # Kafka rejects commits while it creates its offsets topic.
        try:
            consumer.commit(offsets=offsets, asynchronous=False)
        except KafkaException as error:
            return str(error)
        return None

    wait_for(attempt, TIMEOUT_SECONDS)
    consumer.close()


def consume(cluster: Cluster, group: str, last: int) -> list[list[int]]:
    """Returns each partition's numbers, from the group's offsets up to `last`. Commits nothing."""
    consumer = Consumer(cluster.config | {"group.id": group, "enable.auto.commit": False, "auto.offset.reset": "earliest"})
    consumer.assign([TopicPartition("orders", number) for number in range(PARTITIONS)])
    numbers: list[list[int]] = [[] for _ in range(PARTITIONS)]
    while any(found[-1:] != [last] for found in numbers):
        message = consumer.poll(TIMEOUT_SECONDS)
        if message is None or message.error():
            sys.exit(f"FAILED: cannot read orders up to {last}")
        numbers[message.partition() or 0].append(int(message.value() or b""))
    consumer.close()
    return numbers


def write_scripts(directory: Path, kafka: str, jars: str) -> None:
    """Writes the two scripts of Kafka's distribution that the guide uses. Its Maven artifacts have only the classes."""
    tools = subprocess.run([kafka, "install"], check=True, capture_output=True, text=True).stdout.strip()
    for name, class_path, main_class in [
        ("connect-mirror-maker.sh", jars, "org.apache.kafka.connect.mirror.MirrorMaker"),
        ("kafka-get-offsets.sh", tools, "org.apache.kafka.tools.GetOffsetShell"),
    ]:
        java = ["java", "-Xmx512m", "-XX:TieredStopAtLevel=1", "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn"]
        command = shlex.join([*java, "-cp", f"{Path(class_path).resolve()}/*", main_class])
        (directory / name).write_text(f'#!/bin/sh\nexec {command} "$@"\n')
        (directory / name).chmod(0o755)


def migrate(kafka: Cluster, cairn: Cluster, shell: list[str], scratch: Path) -> None:
    blocks = re.findall(r"^```sh\n(.*?)^```", GUIDE.read_text(), re.DOTALL | re.MULTILINE)
    prepare, configure, start, show_progress, show_group, clean_up = blocks

    def run(block: str) -> str:
        return subprocess.run([*shell, block], check=True, stdout=subprocess.PIPE, text=True).stdout

    def attempt(block: str) -> str:
        return subprocess.run([*shell, block], check=False, capture_output=True, text=True).stdout

    def remaining() -> str | None:
        lines = sorted(attempt(show_progress).splitlines())
        return None if lines == [f"orders/{number} 0" for number in range(PARTITIONS)] else f"not yet copied: {lines}"

    def group_problem() -> str | None:
        if "orders" not in attempt(show_group):
            return "the group has no offsets on Cairn"
        starts = [numbers[0] for numbers in consume(cairn, "billing", end - 1)]
        if max(starts) > CONSUMED:
            sys.exit(f"FAILED: the group would skip from record {CONSUMED} to {starts}")
        # MirrorMaker translates coarsely, so this only shows that the group's last commit has arrived.
        return None if min(starts) > (DELETED + CONSUMED) // 2 else f"the group would repeat from {starts}"

    end = BEFORE + DURING
    run(prepare)
    run(configure)
    if remaining() is None:
        sys.exit("FAILED: the guide reports a complete copy before MirrorMaker has started")
    with running([*shell, f"exec {start}"], scratch / "mirror-maker.log"):
        wait_for(remaining, TIMEOUT_SECONDS)
        produce(kafka, range(BEFORE, end))
        commit(kafka, CONSUMED)
        wait_for(remaining, TIMEOUT_SECONDS)
        if consume(cairn, "unused", end - 1) != [list(range(DELETED, end))] * PARTITIONS:
            sys.exit("FAILED: the records differ")
        wait_for(group_problem, TIMEOUT_SECONDS)
    produce(cairn, range(end, end + 1))
    repeated = [CONSUMED - numbers[0] for numbers in consume(cairn, "billing", end)]
    run(clean_up)
    left = sorted(name for name in cairn.admin.list_topics(timeout=TIMEOUT_SECONDS).topics if not name.startswith("__"))
    if left != ["orders"] or cairn.own_settings("orders") != kafka.own_settings("orders"):
        sys.exit(f"FAILED: Cairn has the topics {left}, and orders has {cairn.own_settings('orders')}")
    print(f"the guide moved all records; the group skipped none, and repeated {repeated} in its partitions")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--kafka", required=True, help="the script that runs Apache Kafka")
    parser.add_argument("--cairn", required=True, help="the directory that has cairn-broker and cairn")
    parser.add_argument("--jars", required=True, help="the directory that has MirrorMaker's jars")
    arguments = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    port = free_ports(4)
    kafka_address, cairn_address, grpc_address = (f"127.0.0.1:{port + offset}" for offset in (0, 2, 3))
    with ExitStack() as stack:
        scratch = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="cairn-migration-")))
        subprocess.run([arguments.kafka, "clean"], check=True)
        stack.callback(subprocess.run, [arguments.kafka, "clean"], check=False)
        subprocess.run([arguments.kafka, "start", "--port", str(port), "--heap", "512m"], check=True)
        broker = [f"{arguments.cairn}/cairn-broker", f"--data-dir={scratch}/data", f"--listen-kafka={cairn_address}"]
        broker += [f"--listen-grpc={grpc_address}", "--listen-internal=127.0.0.1:0", "--listen-http=127.0.0.1:0"]
        stack.enter_context(running(broker, scratch / "cairn.log"))
        kafka, cairn = Cluster(kafka_address), Cluster(cairn_address)
        orders = NewTopic("orders", PARTITIONS, 1, config={"segment.ms": "86400000"})
        kafka.admin.create_topics([orders])["orders"].result(TIMEOUT_SECONDS)
        produce(kafka, range(BEFORE))
        deletions = kafka.admin.delete_records([TopicPartition("orders", number, DELETED) for number in range(PARTITIONS)])
        for deletion in deletions.values():
            deletion.result(TIMEOUT_SECONDS)
        commit(kafka, DELETED)
        write_scripts(scratch, arguments.kafka, arguments.jars)
        path = os.pathsep.join([str(scratch), str(Path(arguments.cairn).resolve()), os.environ["PATH"]])
        variables = [f"KAFKA={kafka_address}", f"CAIRN_KAFKA={cairn_address}", f"CAIRN_BROKER={grpc_address}"]
        shell = ["env", f"--chdir={scratch}", f"PATH={path}", "CAIRN_PROFILE=", *variables, "bash", "-euo", "pipefail", "-c"]
        migrate(kafka, cairn, shell, scratch)


if __name__ == "__main__":
    main()
