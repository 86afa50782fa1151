"""Migrates under load, while the link and the brokers of both sides are killed. Each side has three brokers."""

import struct

import adapters
from clients import ISOLATIONS, PARTITIONS, Record, numbered
from confluent_kafka import Producer
from confluent_kafka.cimpl import NewTopic
from links import FAST_REFRESH, Link
from load import CODECS, CairnKiller, LinkKiller, PlainLoad, TransactionalLoad
from records import Topic, compare, difference, topic_difference
from scenario import TIMEOUT_SECONDS, Scenario, expect, expect_equal
from servers import Cairn, Kafka

SETTINGS = {
    "codecs": {},
    "transactions": {"message.timestamp.type": "LogAppendTime"},
    "compacted": {"cleanup.policy": "compact", "segment.ms": "2000", "min.cleanable.dirty.ratio": "0.01"},
}
UNCLEAN_SETTINGS = {"unclean.leader.election.enable": "true", "min.insync.replicas": "1"}
TOPICS = [*SETTINGS, "unclean"]
RUN = ["--regex=.*", FAST_REFRESH]
# Kafka notices a killed broker after four seconds, and soon elects new leaders.
SESSIONS = {
    "4.4": {"broker.session.timeout.ms": "4000", "broker.heartbeat.interval.ms": "500", "unclean.leader.election.interval.ms": "1000"},
    "2.8": {"zookeeper.session.timeout.ms": "4000", "zookeeper.connection.timeout.ms": "30000"},
}
LINK_KILLS = 5
MISMATCH = 7
# A batch's offset, its length after these two fields, its leader epoch, format and checksum, and its attributes.
BATCH_HEADER = struct.Struct(">qiibIh")


def aborted(records: list[Record]) -> int:
    return sum(("outcome", b"abort") in record.headers for record in records)


def has_leading_gap(records: list[Record]) -> bool:
    """Whether a partition has lost its first offset. The records must include the aborted ones."""
    first_offsets = {record.partition: record.offset for record in reversed(records)}
    return any(offset > 0 for offset in first_offsets.values())


class Migration:
    def __init__(self, scenario: Scenario, version: str) -> None:
        self.scenario = scenario
        self.kafka = Kafka(scenario, version, 3)
        self.kafka.start(SESSIONS[version])
        self.cairn = Cairn(scenario, 3)
        self.cairn.start()
        self.source = self.kafka.clients
        self.target = self.cairn.clients
        self.link = Link(scenario, self.cairn.command(source=self.kafka.plain_properties()))
        topics = [NewTopic(name, PARTITIONS, 3, config=settings | {"min.insync.replicas": "2"}) for name, settings in SETTINGS.items()]
        self.source.create(scenario, [*topics, NewTopic("unclean", 1, replica_assignment=[[1, 2]], config=UNCLEAN_SETTINGS)])

    def wait_for_copying(self, when: str) -> None:
        """Waits until the copy has a record that Kafka gets after this call."""
        ends: list[int] = []

        def has_passed() -> bool:
            ends[:] = ends or self.source.ends("codecs")
            return all(copied > end for copied, end in zip(self.target.ends("codecs"), ends, strict=True))

        self.scenario.wait_for(f"the link to copy {when}", has_passed)
        self.scenario.report(f"the link copies {when}")

    def wait_until_gone(self, number: int) -> None:
        self.scenario.wait_for(f"Kafka to drop broker {number}", lambda: number not in self.kafka.live_brokers())

    def restart_kafka_broker(self, number: int) -> None:
        self.kafka.kill(number)
        self.wait_until_gone(number)
        self.wait_for_copying(f"without Kafka's broker {number}")
        self.kafka.resume(number)
        self.scenario.wait_for("Kafka's replicas", self.kafka.is_in_sync)

    def elect_uncleanly(self) -> list[Record]:
        """Makes Kafka replace records of `unclean` that the link has copied. Returns the copy."""
        self.source.write("unclean", numbered("kept", 10), 1)
        self.kafka.kill(2)
        self.wait_until_gone(2)
        self.scenario.wait_for("broker 1 to be the only replica", lambda: self.source.partitions("unclean")[0].isrs == [1])
        self.source.write("unclean", numbered("lost", 10), 1)
        self.scenario.wait_for("the copy of unclean", lambda: self.target.ends("unclean") == [20])
        copied = self.source.read("unclean")
        self.kafka.kill(1)
        self.kafka.resume(2)
        self.scenario.wait_for("the unclean election", lambda: self.source.partitions("unclean")[0].leader == 2)
        # The new log is longer than the copy, so its end does not reveal the loss.
        self.source.write("unclean", numbered("new", 15), 1)
        self.wait_until_gone(1)
        self.kafka.resume(1)
        self.scenario.wait_for("Kafka's replicas", self.kafka.is_in_sync)
        self.wait_for_copying("after an unclean election")
        return copied

    def copy_under_faults(self) -> list[Record]:
        """Returns what the copy of `unclean` had before the election."""
        scenario = self.scenario
        plain = PlainLoad(self.source)
        loads = [plain, TransactionalLoad(self.source, "first"), TransactionalLoad(self.source, "second")]
        for load in loads:
            scenario.watch(load)
        scenario.wait_for("Kafka to compact", lambda: has_leading_gap(self.source.read("compacted", "read_uncommitted")))
        self.link.start(*RUN)
        self.wait_for_copying("under load")
        link_killer = LinkKiller(self.link, RUN, self.target)
        cairn_killer = CairnKiller(self.cairn)
        scenario.watch(link_killer)
        scenario.watch(cairn_killer)
        self.restart_kafka_broker(3)
        copied = self.elect_uncleanly()
        scenario.wait_for("enough kills", lambda: link_killer.kills >= LINK_KILLS and cairn_killer.kills >= len(self.cairn.ports))
        for task in (link_killer, cairn_killer, *loads):
            task.stop()
        scenario.report(f"killed each of Kafka's brokers, Cairn's {cairn_killer.kills} times, and the link {link_killer.kills} times")
        scenario.wait_for("Kafka's transactions to end", lambda: all(map(self.source.is_stable, SETTINGS)))
        self.link.wait_until_copied(self.source, SETTINGS)
        expect_equal("the number of copied records", len(self.target.read("codecs")), plain.acknowledged)
        return copied

    def stored_codecs(self) -> set[str]:
        codecs = set()
        for segment in self.kafka.directory.glob("run/3/data/codecs-*/*.log"):
            data = segment.read_bytes()
            position = 0
            while position < len(data):
                _, length, *_, attributes = BATCH_HEADER.unpack_from(data, position)
                codecs.add(CODECS[attributes & 7])
                position += 12 + length
        return codecs

    def compare_copies(self) -> None:
        expect_equal("the codecs on Kafka", self.stored_codecs(), set(CODECS))
        for name in SETTINGS:
            compare(self.source, self.target, name, is_compacted=name == "compacted")
        expect(aborted(self.target.read("transactions", "read_uncommitted")), "the copy has no aborted record")
        # Kafka may have compacted an aborted record away, and then the comparison would take it for a superseded one.
        expect_equal("aborted records in the compacted copy", aborted(self.target.read("compacted", "read_uncommitted")), 0)
        status = self.link.status()["topics"]
        expect_equal("the losses", [loss for name in SETTINGS for loss in status[name]["losses"]], [])
        self.scenario.report("librdkafka reads equal records at both isolation levels")

    def read_with_adapters(self) -> None:
        for name, isolation in [*((name, ISOLATIONS[0]) for name in SETTINGS), ("transactions", ISOLATIONS[1])]:
            expected = [record._replace(timestamp=None) for record in self.source.read(name, isolation)]
            arguments = {"bootstrap": self.target.bootstrap.split(",")[0], "topic": name, "isolation": isolation}
            for adapter in adapters.ADAPTERS:
                records = adapters.read(self.scenario, adapter, arguments, expected)
                found = difference(expected, records, is_compacted=name == "compacted")
                expect(not found, f"{adapter} reads other records from {name} with {isolation}: {found}")
        self.scenario.report("so do Java and franz-go")

    def replace_truncated_topic(self, copied: list[Record]) -> None:
        self.scenario.wait_for("the link to stop unclean", lambda: self.link.state("unclean") == "stopped")
        expect_equal("the cause", self.link.status()["topics"]["unclean"]["stop"]["cause"], "source_truncated")
        expect_equal("the stopped copy", self.target.read("unclean"), copied)
        expect(topic_difference(Topic(self.source, "unclean"), Topic(self.target, "unclean")), "Kafka has lost no record")
        self.link.fail(MISMATCH, "truncated", "verify", "unclean")
        self.link.fail(MISMATCH, "truncated", "promote", "unclean", "--no-fence")
        self.link.kill()
        self.link.start(*RUN, "--replace=unclean")
        self.link.wait_until_copied(self.source, ["unclean"])
        compare(self.source, self.target, "unclean")
        self.scenario.report("the truncated topic stopped unchanged, and --replace copied it again")

    def begin(self, producer: Producer, label: str) -> None:
        producer.begin_transaction()
        for partition in range(PARTITIONS):
            producer.produce("transactions", label, None, partition)
        expect(producer.flush(TIMEOUT_SECONDS) == 0, f"cannot write {label}")

    def hold_transaction_open(self) -> None:
        """The copy gets an aborted record whose marker lies after the last stable offset."""
        first = self.source.transactional_producer("first")
        second = self.source.transactional_producer("second")
        ends = self.source.ends("transactions")
        self.begin(first, "aborted below the last stable offset")
        self.begin(second, "open")
        first.abort_transaction(TIMEOUT_SECONDS)
        stable = [end + 1 for end in ends]
        self.scenario.wait_for("the abort", lambda: self.source.ends("transactions", "read_committed") == stable)
        self.link.wait_until_copied(self.source, ["transactions"])
        found = difference(self.source.read("transactions"), self.target.read("transactions"))
        expect(not found, f"during an open transaction, {found}")
        self.link.fail(1, "has an open transaction", "promote", "transactions", "--no-fence", "--timeout=1s")
        expect(self.target.rejection("transactions"), "the copy accepted a producer")
        second.commit_transaction(TIMEOUT_SECONDS)
        self.scenario.report("an open transaction stays hidden, and blocks the promotion")

    def promote(self) -> None:
        self.link.promote(TOPICS, "--no-fence")
        for name in TOPICS:
            compare(self.source, self.target, name, is_compacted=name == "compacted")
        self.scenario.report("the promoted topics are equal")

    def write_after_promotion(self) -> None:
        """Cairn gives out producer ids that Kafka has used too, so a new producer's write must not look like a retry."""
        ends = {name: self.target.ends(name) for name in ("codecs", "transactions")}
        labels = numbered("on Cairn", 3)
        for label in labels:
            self.target.write("codecs", [label] * PARTITIONS)
            producer = self.target.transactional_producer("first")
            self.begin(producer, label)
            producer.commit_transaction(TIMEOUT_SECONDS)
        self.scenario.wait_for("the markers", lambda: self.target.is_stable("transactions"))
        for name, starts in ends.items():
            added = [record.value for record in self.target.read(name) if record.offset >= starts[record.partition]]
            expect_equal(f"the new records of {name}", added, [label.encode() for label in labels] * PARTITIONS)
        self.source.write("codecs", ["forgotten"])
        self.scenario.wait_for("the link to report the write to Kafka", lambda: self.link.state("codecs") == "source_written")
        self.scenario.report("new producers write to Cairn, and the link reports a later write to Kafka")


def check(scenario: Scenario, version: str) -> None:
    migration = Migration(scenario, version)
    copied = migration.copy_under_faults()
    migration.compare_copies()
    migration.read_with_adapters()
    migration.replace_truncated_topic(copied)
    migration.hold_transaction_open()
    migration.promote()
    migration.write_after_promotion()
