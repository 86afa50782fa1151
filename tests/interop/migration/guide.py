"""Runs the commands of the migration guide on secure clusters. The link has only the permissions that the manual lists."""

import json
import re
import shlex
import time
import tomllib
from contextlib import closing
from http.client import HTTPConnection

from clients import PARTITIONS, Clients, numbered
from confluent_kafka import Consumer, KafkaError, KafkaException, TopicPartition
from confluent_kafka.admin import ConfigResource  # type: ignore[attr-defined]
from confluent_kafka.cimpl import NewTopic
from links import FAST_REFRESH, Link
from records import compare
from scenario import (
    INSTALL_SECONDS,
    ROOT,
    TIMEOUT_SECONDS,
    Scenario,
    expect,
    expect_equal,
)
from secure_kafka import SecureKafka, java_login, password_of
from servers import Cairn, free_ports, launcher, write_properties

GUIDE = "docs/start/migrating-from-kafka.md"
RUN = "cairn link run old --regex '.*' --groups '.*' --acls --listen 127.0.0.1:9647"
# The link's user on Kafka. On Cairn it is `link`, so that the copied ACLs add nothing to its permissions there.
KAFKA_USER = "migration"
RETENTION_MS = "2592000000"


def commands_of(page: str, start: str) -> list[str]:
    """Returns the lines of a page's shell examples that begin with `start`."""
    blocks = re.findall(r"^```sh\n(.*?)^```", (ROOT / page).read_text(), re.MULTILINE | re.DOTALL)
    return [line for block in blocks for line in block.splitlines() if line.startswith(start)]


class Billing:
    """A member of the group `billing`. It notes each value that it has processed, on either cluster."""

    def __init__(self) -> None:
        self.values: list[str] = []

    def join(self, clients: Clients) -> Consumer:
        consumer = clients.consumer("billing", {"auto.offset.reset": "earliest"})
        consumer.subscribe(["orders"])
        return consumer

    def process(self, consumer: Consumer, count: int) -> None:
        goal = len(self.values) + count
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while len(self.values) < goal:
            expect(time.monotonic() < deadline, f"billing has got {len(self.values)} of {goal} records")
            if (message := consumer.poll(0.1)) is None:
                continue
            if error := message.error():
                raise KafkaException(error)
            self.values.append((message.value() or b"").decode())
            after = TopicPartition("orders", message.partition() or 0, (message.offset() or 0) + 1, "metadata", message.leader_epoch())
            consumer.commit(offsets=[after], asynchronous=False)

    def visit(self, clients: Clients, count: int) -> None:
        with closing(self.join(clients)) as consumer:
            self.process(consumer, count)


class Migration:
    def __init__(self, scenario: Scenario, version: str) -> None:
        self.scenario = scenario
        self.kafka = SecureKafka(scenario, version)
        self.cairn = Cairn(scenario, is_secure=True)
        self.link = Link(scenario, self.cairn.command("link", scenario.scratch / "client.properties"))
        self.remaining = set(commands_of(GUIDE, "cairn "))
        self.billing = Billing()
        self.written: list[str] = []

    def words(self, line: str) -> list[str]:
        expect(line in (ROOT / GUIDE).read_text(), f"{GUIDE} no longer has the command: {line}")
        self.remaining.discard(line)
        return shlex.split(line)[1:]

    def follow(self, line: str, printed: str = "") -> None:
        """Runs one of the guide's commands as the link's user."""
        output = self.scenario.run([*self.link.cairn, *self.words(line)])
        expect(printed in output, f"{line} did not print {printed!r}:\n{output}")
        self.scenario.report(line)

    def administer(self, line: str) -> str:
        return self.scenario.run([*self.cairn.command(), *shlex.split(line)[1:]])

    def on_cairn(self, user: str) -> Clients:
        return self.cairn.clients_of(user, password_of(user))

    def write(self, shop: Clients, label: str) -> None:
        self.written += numbered(label, 12)
        shop.write("orders", numbered(label, 12))

    def expect_denial(self, what: str, clients: Clients) -> None:
        error = clients.rejection("orders")
        expect(error is not None and error.code() == KafkaError.TOPIC_AUTHORIZATION_FAILED, f"{what} was not denied: {error}")

    def prepare_kafka(self) -> None:
        kafka = self.kafka
        kafka.start()
        kafka.clients.create(self.scenario, [NewTopic("orders", PARTITIONS, 1, config={"retention.ms": RETENTION_MS})])
        for user in ("shop", "billing", KAFKA_USER):
            kafka.create_user(user)
        kafka.allow("shop", "WRITE", "TOPIC", "orders")
        kafka.allow("billing", "READ", "TOPIC", "orders")
        kafka.allow("billing", "READ", "GROUP", "billing")
        tools = launcher("4.4", self.scenario.scratch)
        self.scenario.run([*tools, "install"], seconds=INSTALL_SECONDS)
        quota = ["--entity-type", "users", "--entity-name", "shop", "--add-config", "producer_byte_rate=1048576"]
        self.scenario.run([*tools, "tool", "configs", "--bootstrap-server", kafka.clients.bootstrap, "--alter", *quota])
        self.write(kafka.clients_of("shop"), "before the link")
        self.billing.visit(kafka.clients_of("billing"), 5)

        # The table in docs/reference/link-check.md. The other rows follow before the commands that need them.
        kafka.allow(KAFKA_USER, "READ DESCRIBE_CONFIGS", "TOPIC", "orders")
        kafka.allow(KAFKA_USER, "DESCRIBE", "GROUP", "*")
        kafka.allow(KAFKA_USER, "DESCRIBE", "TOPIC", "__consumer_offsets")
        kafka.allow(KAFKA_USER, "DESCRIBE DESCRIBE_CONFIGS", "BROKER")
        login = java_login("SCRAM-SHA-512", KAFKA_USER, password_of(KAFKA_USER))
        write_properties(self.scenario.scratch / "client.properties", kafka.connection("SASL_SSL") | kafka.trust_store("JKS") | login)

    def prepare_cairn(self) -> None:
        self.cairn.start()
        self.cairn.password_file("link").write_text(password_of("link"))
        self.administer(f"cairn user create link --from-file {shlex.quote(str(self.cairn.password_file('link')))}")
        for line in commands_of("docs/reference/links.md", "cairn acl allow link "):
            self.administer(line)

    def check_and_create_users(self) -> None:
        self.follow("cairn link check")
        report = json.loads(self.scenario.run([*self.link.cairn, "--output=json", "link", "check"]))
        expect_equal("the checked topics", [(each["name"], each["partitions"]) for each in report["topics"]], [("orders", PARTITIONS)])
        expect_equal("the checked groups and ACLs", (report["groups"], report["acls"]), (1, len(self.kafka.clients.acls())))
        expect(report["topics"][0]["bytes"] > 0, f"the check found no data: {report}")
        expect_equal("the findings", {each["rule"] for each in report["findings"]}, {"broker_setting", "access"})

        self.follow("cairn link check --access-file access.toml")
        users = tomllib.loads((self.scenario.scratch / "access.toml").read_text())["users"]
        expect_equal("the users", {user["name"] for user in users}, {"shop", "billing", KAFKA_USER})
        for user in users:
            path = self.scenario.scratch / user["password-file"]
            path.parent.mkdir(exist_ok=True)
            path.write_text(password_of(user["name"]))
        self.scenario.run([*self.cairn.command(), *self.words("cairn apply -f access.toml")])
        quotas = self.administer("cairn quota list")
        expect("shop" in quotas and "producer_byte_rate" in quotas, f"the quota did not arrive:\n{quotas}")

    def copy(self) -> None:
        kafka = self.kafka.clients
        cairn = self.cairn.clients
        self.administer("cairn acl allow link --operation alter --cluster")
        metrics = f"127.0.0.1:{free_ports()}"
        self.link.start(*self.words(RUN)[3:-1], metrics)
        self.write(self.kafka.clients_of("shop"), "while the link runs")
        self.link.wait_until_copied(kafka, ["orders"])
        self.scenario.wait_for("the ACLs", lambda: kafka.acls() <= cairn.acls())
        self.scenario.wait_for("the group's offsets", lambda: cairn.committed("billing") == kafka.committed("billing"))
        self.scenario.wait_for("a link without problems", lambda: self.link.status()["state"] == "running")
        admin = cairn.admin()
        topic = ConfigResource("topic", "orders")
        expect_equal("retention.ms", admin.describe_configs([topic])[topic].result(TIMEOUT_SECONDS)["retention.ms"].value, RETENTION_MS)
        with closing(HTTPConnection(metrics, timeout=TIMEOUT_SECONDS)) as connection:
            connection.request("GET", "/metrics")
            text = connection.getresponse().read().decode()
        expect(f"\ncairn_link_records_total {len(self.written)}\n" in text, f"the metrics do not count every record:\n{text}")
        expect(self.on_cairn("shop").rejection("orders"), "the copy accepted a producer")
        self.follow("cairn link status old", "copying")
        self.follow("cairn link verify old", "verified")
        compare(kafka, cairn, "orders")

    def promote(self) -> None:
        self.kafka.allow(KAFKA_USER, "ALTER", "BROKER")
        with closing(self.billing.join(self.kafka.clients_of("billing"))) as consumer:
            self.billing.process(consumer, 5)
            self.follow("cairn link promote old orders --dry-run", "group billing has members")
            self.write(self.kafka.clients_of("shop"), "before the promotion")
            self.billing.process(consumer, 5)
        self.follow("cairn link promote old orders", "promoted")
        self.expect_denial("a write to the fenced topic", self.kafka.clients_of("shop"))
        compare(self.kafka.clients, self.cairn.clients, "orders")
        expect_equal("the group's offsets", self.cairn.clients.committed("billing"), self.kafka.clients.committed("billing"))

        self.write(self.on_cairn("shop"), "on Cairn")
        self.billing.visit(self.on_cairn("billing"), len(self.written) - len(self.billing.values) - 4)
        self.expect_denial("a write without an ACL", self.on_cairn("billing"))
        self.scenario.report("the applications continue on Cairn with their passwords, ACLs and offsets")

    def revert(self) -> None:
        self.administer("cairn acl allow link --operation delete --topic orders")
        self.kafka.allow(KAFKA_USER, "WRITE", "TOPIC", "orders")
        self.kafka.allow(KAFKA_USER, "READ", "GROUP", "billing")
        self.follow("cairn link revert old orders", "reverted")
        compare(self.kafka.clients, self.cairn.clients, "orders")
        expect_equal("the group's offsets", self.kafka.clients.committed("billing"), self.cairn.clients.committed("billing"))
        expect(self.on_cairn("shop").rejection("orders"), "the reverted copy accepted a producer")
        self.write(self.kafka.clients_of("shop"), "on Kafka again")
        self.billing.visit(self.kafka.clients_of("billing"), len(self.written) - len(self.billing.values))
        expect_equal("the records that billing has processed", sorted(self.billing.values), sorted(self.written))
        self.scenario.report("back on Kafka, the group has processed each record once")

    def lose_kafka(self) -> None:
        self.link.kill()
        self.link.start("orders", "--replace=orders", "--no-acls", "--no-regex", FAST_REFRESH)
        self.link.wait_until_copied(self.kafka.clients, ["orders"])
        records = self.kafka.clients.read("orders")
        self.kafka.kill(1)
        self.follow("cairn link promote old orders --force", "promoted")
        expect_equal("the copy", self.cairn.clients.read("orders"), records)
        self.write(self.on_cairn("shop"), "without Kafka")


def check(scenario: Scenario, version: str) -> None:
    migration = Migration(scenario, version)
    migration.prepare_kafka()
    migration.prepare_cairn()
    migration.check_and_create_users()
    migration.copy()
    migration.promote()
    migration.revert()
    migration.lose_kafka()
    expect(not migration.remaining, f"the scenario does not run these commands of {GUIDE}: {migration.remaining}")
