"""Measures `cairn link` from one broker of Apache Kafka to one of Cairn (benches/RESULTS.md).

`throughput` compares it with MirrorMaker 2 by the method of mirror.py. `memory` copies and verifies a backlog, and one of ten times
the size. `promotion` times the promotion of 100 verified partitions. Needs Java, Maven and the Python package confluent-kafka.
"""

import argparse
import json
import os
import re
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path

from confluent_kafka import (
    ConsumerGroupTopicPartitions,
    KafkaError,
    KafkaException,
    Producer,
    TopicPartition,
)
from confluent_kafka.admin import AdminClient, OffsetSpec  # type: ignore[attr-defined]
from confluent_kafka.cimpl import NewTopic

sys.path.insert(0, str(Path(__file__).resolve().parent / "compare"))
from clusters import Cairn, Kafka, run, wait_until
from mirror import (
    PARTITIONS,
    TIMEOUT_SECONDS,
    Copier,
    argument_parser,
    command_line,
    compare,
    mirror_maker,
)

# The default of Kafka's Java producer.
BATCH_BYTES = 16_384
MANY_PARTITIONS = 100
MEMORY_RECORDS = 131_072
# A fence needs an authorizer.
KAFKA_SETTINGS = ("authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer", "super.users=User:ANONYMOUS")
MIB = 1 << 20


def peak_mib(process: subprocess.Popen[bytes]) -> float:
    """Returns the largest resident size so far, or 0 if the process has exited."""
    found = re.search(r"VmHWM:\s*(\d+) kB", Path(f"/proc/{process.pid}/status").read_text())
    return int(found[1]) / 1024 if found else 0


def ends(admin: AdminClient, topics: dict[str, int]) -> list[int]:
    """Returns the end offsets of the topics, given their numbers of partitions. The list is empty until all can be read."""
    latest = OffsetSpec.latest()  # type: ignore[no-untyped-call]
    partitions = {TopicPartition(topic, number): latest for topic, count in topics.items() for number in range(count)}
    try:
        if not topics.keys() <= admin.list_topics(timeout=TIMEOUT_SECONDS).topics.keys():
            return []
        found = admin.list_offsets(partitions)
        return [int(found[partition].result().offset) for partition in partitions]
    except KafkaException:
        return []


class Bench:
    """The two brokers, which all tables share."""

    def __init__(self, stack: ExitStack, arguments: argparse.Namespace) -> None:
        self.arguments = arguments
        self.scratch = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="cairn-link-")))
        self.program = arguments.binaries.resolve() / "cairn"
        self.source = stack.enter_context(closing(Kafka(1, self.scratch / "source", KAFKA_SETTINGS)))
        self.target = stack.enter_context(closing(Cairn(1, self.scratch / "target", [f"{self.program}-broker"], 9)))
        self.target.start()
        self.source.start()
        self.cairn = command_line(self.program, self.target)
        run(*self.cairn, "cluster", "health", "--wait=60s")
        self.source_admin = AdminClient({"bootstrap.servers": self.source.addresses, "log_level": 0})
        self.target_admin = AdminClient({"bootstrap.servers": self.target.addresses, "log_level": 0})
        self.properties = self.scratch / "client.properties"
        self.properties.write_text(f"bootstrap.servers={self.source.addresses}\n")
        # The number of partitions of each source topic.
        self.partitions: dict[str, int] = {}

    def link(self, *words: str) -> list[str]:
        return [*self.cairn, "link", *words, f"--source-kafka={self.properties}"]

    def create(self, topics: dict[str, int]) -> None:
        for created in self.source_admin.create_topics([NewTopic(name, count, 1) for name, count in topics.items()]).values():
            created.result()
        wait_until(lambda: ends(self.source_admin, topics), "Kafka's leaders")
        self.partitions |= topics

    def write_all(self, topics: list[str], record_bytes: int, records: int) -> None:
        """Writes this many records to each topic, evenly to its partitions. Flushes Kafka's files, so that no measurement does."""
        errors: list[KafkaError] = []
        settings = {"batch.size": BATCH_BYTES, "enable.idempotence": True, "linger.ms": 50, "delivery.report.only.error": True}
        producer = Producer({"bootstrap.servers": self.source.addresses, "on_delivery": lambda error, _: errors.append(error), **settings})
        values = [os.urandom(record_bytes) for _ in range(1009)]
        for topic in topics:
            partitions = self.partitions[topic]
            number = 0
            while number < records:
                try:
                    producer.produce(topic, values[number % len(values)], None, number % partitions)
                    number += 1
                except BufferError:
                    producer.poll(0.01)
        if producer.flush(TIMEOUT_SECONDS) or errors:
            sys.exit(f"cannot write to Kafka: {errors[:1]}")
        os.sync()

    def write(self, topic: str, record_bytes: int, records: int) -> None:
        self.write_all([topic], record_bytes, records)

    @contextmanager
    def running(self, command: list[str]) -> Iterator[subprocess.Popen[bytes]]:
        """Runs a command at most until the block ends, and prints its output if the block fails."""
        with tempfile.TemporaryFile("w+") as log, subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log) as process:
            try:
                yield process
            except BaseException:
                log.seek(0)
                print(log.read()[-4000:], file=sys.stderr)
                raise
            finally:
                process.kill()

    def wait_until_copied(self, link: subprocess.Popen[bytes], topics: dict[str, int]) -> None:
        goal = ends(self.source_admin, topics)
        wait_until(lambda: link.poll() is not None or ends(self.target_admin, topics) == goal, "the copy", TIMEOUT_SECONDS)
        if link.poll() is not None:
            sys.exit("the link has exited")

    def throughput(self) -> list[str]:
        self.create({"link": PARTITIONS, "mm2": PARTITIONS})
        run(*self.cairn, "topic", "create", "mm2", "--partitions", str(PARTITIONS))
        commands = {
            "mm2": mirror_maker(self.source.addresses, self.target.addresses, self.scratch),
            "link": self.link("run", "throughput", "link"),
        }
        with ExitStack() as stack:
            mm2, link = (stack.enter_context(closing(Copier(*each, self.target, self.program, self.write))) for each in commands.items())
            try:
                self.wait_until_copied(link.process, {"link": PARTITIONS})
                rows = compare("cairn link", link, mm2, self.arguments)
            except BaseException:
                print(link.log.read_text()[-4000:], file=sys.stderr)
                raise
            return [*rows, f"| peak memory | {peak_mib(link.process):,.0f} MiB | {peak_mib(mm2.process):,.0f} MiB | |"]

    def memory(self) -> list[str]:
        rows = [f"| backlog in {MANY_PARTITIONS} partitions | peak of `run`, MiB | peak of `verify`, MiB |", "|---|---|---|"]
        for factor in (1, 10):
            name = f"memory-{factor}"
            records = max(MANY_PARTITIONS, int(MEMORY_RECORDS * self.arguments.scale)) * factor
            self.create({name: MANY_PARTITIONS})
            self.write(name, 1024, records)
            with self.running(self.link("run", name, name)) as link:
                self.wait_until_copied(link, {name: MANY_PARTITIONS})
                copying = peak_mib(link)
            verifying = 0.0
            with self.running(self.link("verify", name)) as verify:
                while verify.poll() is None:
                    verifying = max(verifying, peak_mib(verify))
                    time.sleep(0.005)
                if verify.returncode:
                    sys.exit("the verification has failed")
            rows.append(f"| {records * 1024 / MIB:,.0f} MiB | {copying:.0f} | {verifying:.0f} |")
        return rows

    def commit(self, group: str, offsets: list[TopicPartition]) -> bool:
        """Returns whether Kafka has stored the offsets. It rejects them while its coordinator loads."""
        results = self.source_admin.alter_consumer_group_offsets([ConsumerGroupTopicPartitions(group, offsets)])
        return not any(each.error for each in results[group].result().topic_partitions)

    def promote(self, name: str, count: int) -> float:
        """Returns the seconds that the promotion of `count` new topics takes, while their link runs."""
        topics = {f"{name}-{number}": MANY_PARTITIONS // count for number in range(count)}
        self.create(topics)
        self.write_all(list(topics), 100, 100 * MANY_PARTITIONS // count)
        offsets = [TopicPartition(topic, number, 50) for topic, partitions in topics.items() for number in range(partitions)]
        wait_until(lambda: self.commit(name, offsets), "the group's commit")
        with self.running(self.link("run", name, *topics, f"--groups={name}")) as link:
            self.wait_until_copied(link, topics)
            run(*self.link("verify", name))
            started = time.monotonic()
            report = json.loads(run(*self.link("promote", name, *topics, "--allow-reads", "--output=json")))
            seconds = time.monotonic() - started
        if [(each["result"], each["offsets"]) for each in report["topics"]] != [("promoted", 0)] * count or report["groups"] != [name]:
            sys.exit(f"the promotion has not moved the verified topics and their group: {report}")
        return seconds

    def promotion(self) -> list[str]:
        rows = [f"| {MANY_PARTITIONS} verified partitions in | `promote`, s |", "|---|---|"]
        for count, label in ((1, "one topic"), (MANY_PARTITIONS, f"{MANY_PARTITIONS} topics")):
            times = [self.promote(f"promotion-{count}-{number}", count) for number in range(self.arguments.rounds)]
            rows.append(f"| {label} | {statistics.median(times):.1f} ({min(times):.1f} to {max(times):.1f}) |")
        return rows


TABLES: dict[str, Callable[[Bench], list[str]]] = {"throughput": Bench.throughput, "memory": Bench.memory, "promotion": Bench.promotion}


def main() -> None:
    parser = argument_parser(__doc__)
    parser.add_argument("--only", nargs="+", choices=TABLES, default=list(TABLES), help="the tables to measure")
    arguments = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    with ExitStack() as stack:
        bench = Bench(stack, arguments)
        for name in arguments.only:
            print(*TABLES[name](bench), "", sep="\n", flush=True)


if __name__ == "__main__":
    main()
