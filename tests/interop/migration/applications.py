"""Moves an exactly-once application that counts its input by key from Kafka to Cairn, and back."""

import random
import re
import subprocess
from collections import Counter
from collections.abc import Callable
from functools import partial
from pathlib import Path

from clients import PARTITIONS, Clients
from confluent_kafka import Producer
from confluent_kafka.cimpl import NewTopic
from harness import check_output
from links import FAST_REFRESH, Link
from records import compare
from scenario import JVM_OPTIONS, TIMEOUT_SECONDS, TOOLS, Scenario, expect, expect_equal
from servers import AUTHORIZERS, Cairn, Kafka

KEYS = 20
RECORDS_PER_POLL = 30
# Flink needs minutes to start on a busy machine.
START_SECONDS = 300


class Application:
    """One JVM, which starts and stops instances of the application on request."""

    def __init__(self, scenario: Scenario, framework: str, *arguments: str) -> None:
        self.scenario = scenario
        self.log = scenario.logs / f"{framework}.log"
        self.counts: Counter[int] = Counter()
        self.expected: list[str] = []
        main_class = f"Moved{framework.title()}"
        classes = scenario.scratch / "classes"
        path = f"{classes}:{TOOLS / framework}/*"
        compiler = ["javac", *(f"-J{option}" for option in JVM_OPTIONS), "-Xlint:all,-path", "-Werror"]
        scenario.run([*compiler, "-cp", path, "-d", classes, Path(__file__).with_name(f"{main_class}.java")])
        options = [*JVM_OPTIONS, "-Xmx512m", "-XX:+UseSerialGC", f"-Djava.io.tmpdir={scenario.scratch}"]
        with self.log.open("w") as log:
            command = ["java", *options, "-cp", path, main_class, *arguments]
            self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=log, stderr=log, text=True)
        scenario.stack.enter_context(self.process)
        scenario.stack.callback(self.process.kill)
        scenario.checks.append(self.check_running)

    def check_running(self) -> None:
        if self.process.poll() is not None:
            errors = [line[:500] for line in self.log.read_text().splitlines() if re.search("ERROR|^Caused by|^[a-z.]+.*Exception", line)]
            expect(False, "\n".join(["the application has exited:", *errors[-8:]]))

    def send(self, line: str) -> None:
        print(line, file=self.process.stdin, flush=True)

    def stops(self) -> list[str]:
        return re.findall("^stopped with (.*)\n", self.log.read_text(), re.MULTILINE)

    def feed(self, producer: Producer) -> None:
        for _ in range(RECORDS_PER_POLL):
            key = random.randrange(KEYS)
            self.counts[key] += 1
            producer.produce("input", f"{key} {len(self.expected)}", str(key))
            self.expected.append(f"{key} {len(self.expected)} {self.counts[key]}")
        expect(producer.flush(TIMEOUT_SECONDS) == 0, "cannot write the input")

    def feed_until(self, what: str, condition: Callable[[], bool], producer: Producer) -> None:
        def step() -> bool:
            self.feed(producer)
            return condition()

        self.scenario.wait_for(what, step)

    def has_output(self, clients: Clients, count: int) -> bool:
        """Fails if the committed output repeats or skips a record, or has a wrong count."""
        output = [(record.value or b"").decode() for record in clients.read("output")]
        check_output(output, self.expected, complete=False)
        return len(output) >= count

    def run_on(self, clients: Clients, words: str, until: Callable[[], bool] = lambda: True) -> str:
        """Runs an instance, and stops it under load, so that the next one finds unprocessed input. Returns its state."""
        producer = clients.producer()
        stops = len(self.stops())
        self.send(f"{clients.bootstrap} {words}")
        self.feed(producer)
        self.scenario.wait_for("the first output", partial(self.has_output, clients, len(self.expected)), START_SECONDS)
        # This needs a later transaction than the first.
        self.feed_until("new output", partial(self.has_output, clients, len(self.expected) + 1), producer)
        self.feed_until("the instance to have run long enough", until, producer)
        self.send("stop")
        self.feed_until("the instance to stop", lambda: len(self.stops()) > stops, producer)
        self.feed(producer)
        return self.stops()[-1]

    def finish_on(self, clients: Clients, words: str) -> None:
        """Runs an instance until the output has every record once."""
        self.send(f"{clients.bootstrap} {words}")
        # These come last in their partitions, so a repeated record would precede them.
        self.feed(clients.producer())
        self.scenario.wait_for("all output", partial(self.has_output, clients, len(self.expected)), START_SECONDS)
        self.scenario.report(f"back on Kafka, the output has each of {len(self.expected)} records once, with its count")


def start_clusters(scenario: Scenario, settings: dict[str, str]) -> tuple[Clients, Clients, Link]:
    kafka = Kafka(scenario, "4.4")
    kafka.start(settings)
    cairn = Cairn(scenario)
    cairn.start()
    kafka.clients.create(scenario, [NewTopic(name, PARTITIONS, 1) for name in ("input", "output")])
    # These take offsets that a copy of only the committed records would not have.
    producer = kafka.clients.transactional_producer("aborted")
    producer.begin_transaction()
    for number in range(5 * PARTITIONS):
        producer.produce("input", "0 aborted", "0", number % PARTITIONS)
    producer.flush(TIMEOUT_SECONDS)
    producer.abort_transaction(TIMEOUT_SECONDS)
    link = Link(scenario, cairn.command(source=kafka.plain_properties()))
    link.start("--regex=.*", "--groups=.*", FAST_REFRESH)
    return kafka.clients, cairn.clients, link


def check_flink(scenario: Scenario) -> None:
    flink = Application(scenario, "flink", (scenario.scratch / "savepoints").as_uri())
    kafka, cairn, link = start_clusters(scenario, {})
    topics = ["input", "output"]
    savepoint = flink.run_on(kafka, "sink-on-kafka")
    scenario.report("the job has stopped on Kafka with a savepoint")

    link.promote(topics, "--no-fence")
    for topic in topics:
        compare(kafka, cairn, topic)
    savepoint = flink.run_on(cairn, f"sink-on-cairn {savepoint}")
    scenario.report("the job has resumed on Cairn, and stopped with a savepoint")

    notes = link.revert(topics)
    # The input has no marker after the promotion, so its offsets stay equal and the savepoint stays valid.
    expect_equal("the topics whose offsets differ", {note.split("/")[0] for note in notes}, {"output"})
    compare(kafka, cairn, "input")
    flink.finish_on(kafka, f"sink-back-on-kafka {savepoint}")


def check_streams(scenario: Scenario) -> None:
    streams = Application(scenario, "streams")
    kafka, cairn, link = start_clusters(scenario, {"authorizer.class.name": AUTHORIZERS["4.4"], "allow.everyone.if.no.acl.found": "true"})
    state = streams.run_on(kafka, str(scenario.scratch / "state"))
    internal = sorted(name for name in kafka.admin().list_topics(timeout=TIMEOUT_SECONDS).topics if name.startswith("counter-"))
    [repartition] = (name for name in internal if name.endswith("-repartition"))
    topics = ["input", "output", *internal]
    scenario.report(f"the application has stopped on Kafka, which has {', '.join(internal)}")

    link.promote(topics, "--allow-reads")
    expect(kafka.rejection("input"), "the fenced topic accepted a producer")
    for topic in topics:
        if topic != repartition:
            compare(kafka, cairn, topic, is_compacted=topic.endswith("-changelog"))
    expect_equal("the group's offsets", *(side.committed("counter", with_metadata=False) for side in (cairn, kafka)))
    # The local state names offsets of the changelog, which stay valid.
    ends = cairn.ends(repartition)
    streams.run_on(cairn, state, lambda: any(start > end for start, end in zip(cairn.starts(repartition), ends, strict=True)))
    scenario.report("the application has continued on Cairn with its local state, and stopped")

    # The application has deleted processed records of the repartition topic, which therefore cannot return.
    notes = link.revert(topics)
    expect(any(f"the copy of {repartition} has deleted records" in note for note in notes), f"no note names the deleted records: {notes}")
    expect_equal("Kafka's ACLs", kafka.acls(), set())
    # The offsets of the returned changelog differ, so the application restores its state from there.
    streams.finish_on(kafka, str(scenario.scratch / "empty-state"))
