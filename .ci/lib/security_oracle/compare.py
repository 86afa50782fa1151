"""Sends the same requests to Apache Kafka and Cairn, and fails on any difference that differences.toml does not list.

Usage: compare.py KAFKA_PORT CAIRN_PORT PASSWORD_FILE

Both ports are SASL_PLAINTEXT listeners on 127.0.0.1 of new single brokers. Both have the superuser `admin`, with the password in
PASSWORD_FILE for SCRAM-SHA-512. KAFKA_JARS names the directory with Apache Kafka's jars.
"""

import sys
import time
import tomllib
import uuid
from collections import defaultdict
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from fnmatch import fnmatchcase
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

import cases
from kafka.protocol.api_key import ApiKey
from users import EXISTING_GROUPS, EXISTING_TOPICS, OPERATIONS, PRIVATE, USERS
from wire import Connection, Message, request_class

# The first of these fields that a list item has identifies it, because the brokers order their lists differently.
IDENTITY = ("name", "topic", "topic_name", "group_id", "transactional_id", "resource_name", "user", "key", "mechanism", "topic_id")
# Fields whose values must be equal.
COMPARED = {"committed_offset", "host", "iterations", "operation", "permission_type", "principal", "topic_id"}
# Fields of which only the presence is compared. A denied request must not reveal them.
REVEALING = {"name", "records", "configs", "brokers", "current_voters", "log_dir", "transaction_state", "assignor_name"}
ABSENT = "absent"

Fields = dict[str, str]


class Request(NamedTuple):
    api: str
    case: str
    user: str
    version: int


class Difference(NamedTuple):
    api: str
    case: str
    field: str
    kafka: str
    cairn: str


def wait_until(description: str, condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + 180
    while not condition():
        if time.monotonic() > deadline:
            sys.exit(f"timed out waiting until {description}")
        time.sleep(0.05)


def operation_names(value: int | set[int] | None) -> str:
    """kafka-python decodes some of these bit fields into sets and leaves others as numbers."""
    bits = {bit for bit in range(32) if value >> bit & 1} if isinstance(value, int) else value
    if bits is None or bits == {31}:
        return "omitted"
    names = {bit: name for name, bit in OPERATIONS.items()}
    return ",".join(names.get(bit, str(bit)) for bit in sorted(bits))


class Broker:
    def __init__(self, port: int, password: str) -> None:
        self.port = port
        self.password = password
        self.admin = self.connect("admin")
        self.topic_ids: dict[str, uuid.UUID] = {}
        self.topic_names: dict[uuid.UUID, str] = {cases.UNKNOWN_ID: "unknown id"}
        self.markers = 0
        self.versions = {
            ApiKey(api["api_key"]).name: range(api["min_version"], api["max_version"] + 1)
            for api in self.admin.call("ApiVersions", 0, {})["api_keys"]
            if api["api_key"] in list(ApiKey)  # Kafka has APIs that the client library does not know.
        }

    def connect(self, user: str) -> Connection:
        connection = Connection(self.port)
        if error := connection.authenticate(user, self.password, "SCRAM-SHA-512" if user == "admin" else "SCRAM-SHA-256"):
            sys.exit(f"port {self.port} rejected the user {user} with error {error}")
        return connection

    def succeeds(self, api: str, version: int, body: Message) -> bool:
        fields = self.flatten(self.admin.call(api, version, body))
        return all(value == "0" for name, value in fields if name.endswith("error_code"))

    def require(self, api: str, version: int, body: Message) -> None:
        if not self.succeeds(api, version, body):
            sys.exit(f"{api} failed for the superuser on port {self.port}")

    def await_metadata(self) -> None:
        """Waits until earlier changes are visible. Kafka acknowledges a change before its broker applies it."""
        self.markers += 1
        principal = f"User:marker-{self.markers}"
        self.require("CreateAcls", 1, {"creations": [cases.acl(principal, "marker")]})
        wait_until("an ACL is visible", lambda: self.admin.call("DescribeAcls", 1, cases.acl_filter(principal))["resources"])

    def prepare(self) -> None:
        """Creates the users with their ACLs, topics and groups."""
        credentials = [cases.credential(user, self.password) for user in USERS if user != "admin"]
        self.require("AlterUserScramCredentials", 0, {"upsertions": credentials})
        acls = [acl for user, rules in USERS.items() for rule in rules for acl in rule.acls(user)]
        self.require("CreateAcls", 1, {"creations": acls})
        topics = [PRIVATE] + [f"{user}.{name}" for user in USERS for name in EXISTING_TOPICS]
        self.require("CreateTopics", 7, cases.create_topics(topics))
        self.await_metadata()
        wait_until("every topic has a record", lambda: self.succeeds("Produce", 9, cases.produce(topics)))
        for topic in self.admin.call("Metadata", 12, {"topics": None})["topics"]:
            self.topic_ids[topic["name"]] = topic["topic_id"]
            self.topic_names[topic["topic_id"]] = topic["name"]

        # The first requests create the coordinators' topics.
        wait_until("groups have a coordinator", lambda: self.succeeds("FindCoordinator", 0, {"key": PRIVATE}))
        wait_until("a commit succeeds", lambda: self.succeeds("OffsetCommit", 8, cases.commit(PRIVATE, [PRIVATE])))
        self.admin.call("FindCoordinator", 1, {"key": PRIVATE, "key_type": 1})
        transaction = {"transactional_id": PRIVATE, "transaction_timeout_ms": 9000}
        wait_until("a producer gets an id", lambda: self.succeeds("InitProducerId", 0, transaction))
        for user in USERS:
            for group in EXISTING_GROUPS:
                self.require("OffsetCommit", 8, cases.commit(f"{user}.{group}", [f"{user}.topic", PRIVATE]))

    def open_transaction(self, user: str) -> Message:
        """Opens a transaction with the id `USER.open`, and returns the fields that identify its producer."""
        name = {"transactional_id": f"{user}.open"}
        response = self.admin.call("InitProducerId", 4, {**name, "transaction_timeout_ms": 600_000})
        producer = {**name, "producer_id": response["producer_id"], "producer_epoch": response["producer_epoch"]}
        self.require("AddPartitionsToTxn", 3, cases.add_partitions(producer, [f"{user}.topic", PRIVATE]))
        self.require("AddOffsetsToTxn", 3, {**producer, "group_id": f"{user}.group"})
        return producer

    def assigned_topics(self, connection: Connection, join: Message) -> list[str]:
        """Joins a KIP-848 group and waits for the first partitions. Kafka may assign them in the background."""
        topics: list[str] = []

        def has_partitions() -> bool:
            response = connection.call("ConsumerGroupHeartbeat", 1, join)
            if response["error_code"]:
                sys.exit(f"port {self.port} rejected a member of {join['group_id']} with error {response['error_code']}")
            topics.extend(self.topic_names[topic["topic_id"]] for topic in response["assignment"]["topic_partitions"])
            return bool(topics)

        wait_until("a member has partitions", has_partitions)
        return sorted(topics)

    def label(self, item: Message, index: int) -> str:
        if "entity" in item:
            return ",".join(sorted(f"{part['entity_type']}={part['entity_name']}" for part in item["entity"]))
        if "principal" in item:
            return ",".join(str(value) for name, value in item.items() if not name.startswith("error"))
        identity: Any = next((item[name] for name in IDENTITY if item.get(name)), index)
        label = self.topic_names.get(identity, str(identity))
        return f"{label},{item['resource_type']},{item['pattern_type']}" if "pattern_type" in item else label

    def flatten(self, message: Message, user: str = "", path: str = "") -> Iterator[tuple[str, str]]:
        """Yields the path and value of each field to compare. Omits other users' resources, which change during the run."""
        for name, value in message.items():
            if name.endswith("authorized_operations"):
                yield path + name, operation_names(value)
            elif name == "topic_id":
                yield path + name, "set" if value and value.int else "zero"
            elif name in REVEALING:
                yield path + name, "set" if value else "empty"
            elif name.endswith("error_code") or name == "value" or name in COMPARED:
                yield path + name, str(value)
            elif name != "api_keys" and isinstance(value, list) and value and isinstance(value[0], dict):
                for index, item in enumerate(value):
                    label = self.label(item, index)
                    owner, _, rest = label.partition(".")
                    if user and rest and owner in USERS:
                        if owner != user:
                            continue
                        label = rest
                    yield f"{path}{name}/{label}", "present"
                    yield from self.flatten(item, user, f"{path}{name}/{label}/")

    def send_cases(self, user: str, selected: Iterator[cases.Case], versions: dict[str, list[int]]) -> dict[Request, Fields]:
        responses = {}
        connection = self.connect(user)
        for case in selected:
            in_range = [version for version in versions.get(case.api, []) if case.first <= version <= case.last]
            for version in in_range[-1:] if case.once else in_range:
                try:
                    fields = dict(self.flatten(connection.call(case.api, version, case.body), user))
                except ConnectionError:
                    fields = {"connection": "closed"}
                    connection.close()
                    connection = self.connect(user)
                responses[Request(case.api, case.name, user, version)] = fields
        connection.close()
        return responses

    def exchanges(self) -> Iterator[tuple[str, str, Callable[[Connection], object]]]:
        """Yields exchanges that each start on a new, unauthenticated connection."""
        yield "SaslAuthenticate", "wrong password", lambda c: c.authenticate("no-rights", "wrong")
        yield "SaslAuthenticate", "unknown user", lambda c: c.authenticate("unknown", "wrong")
        yield "SaslAuthenticate", "other mechanism", lambda c: c.authenticate("no-rights", self.password, "SCRAM-SHA-512")
        yield "SaslAuthenticate", "no handshake", lambda c: c.call("SaslAuthenticate", 2, {"auth_bytes": b""})["error_code"]
        yield "SaslHandshake", "unknown mechanism", lambda c: c.call("SaslHandshake", 1, {"mechanism": "OTHER"})["error_code"]
        yield "Metadata", "before authentication", lambda c: bool(c.call("Metadata", 12, {"topics": None}))

        def logged_in(user: str, exchange: Callable[[Connection], object]) -> Callable[[Connection], object]:
            return lambda c: (c.authenticate(user, self.password), exchange(c))

        def produce_without_acks(connection: Connection) -> object:
            connection.send("Produce", 9, cases.produce([PRIVATE], acks=0))
            return connection.call("ApiVersions", 0, {})["error_code"]

        yield "Produce", "denied with acks=0", logged_in("no-rights", produce_without_acks)
        yield "Produce", "allowed with acks=0", logged_in("wildcard-Write", produce_without_acks)
        for user in "both-Read", "wildcard-Read":
            join = cases.consumer_join(f"{user}.pattern", "matching", [], f"{user}[.]topic|{PRIVATE}")
            yield "ConsumerGroupHeartbeat", f"pattern of {user}", logged_in(user, partial(self.assigned_topics, join=join))
        for name, user in ("same user again", "no-rights"), ("change of user", "topic-All"):
            yield "SaslAuthenticate", name, logged_in(user, lambda c: c.authenticate("no-rights", self.password))

    def observe(self, versions: dict[str, list[int]]) -> dict[Request, Fields]:
        self.prepare()
        responses = {}
        for user in USERS:
            # The member joins only now, because its session ends after 45 s.
            self.assigned_topics(self.admin, cases.consumer_join(f"{user}.consumers", "owner", [f"{user}.topic"]))
            for group in "workers", "idle":
                reset = cases.share_offsets(f"{user}.{group}", [f"{user}.topic"])
                wait_until("a share group has offsets", partial(self.succeeds, "AlterShareGroupOffsets", 0, reset))
            self.require("ShareGroupHeartbeat", 1, cases.share_join(f"{user}.workers", "owner", [f"{user}.topic"]))
            selected = cases.authorization_cases(user, self.topic_ids, self.open_transaction(user))
            responses.update(self.send_cases(user, selected, versions))
        for api, name, exchange in self.exchanges():
            with closing(Connection(self.port)) as connection:
                try:
                    result = str(exchange(connection))
                except ConnectionError:
                    result = "closed"
            responses[Request(api, name, "-", 0)] = {"result": result}
        for case in cases.administration_cases():
            responses.update(self.send_cases("admin", iter([case]), versions))
            if not case.api.startswith("Describe"):
                self.await_metadata()
        return responses


def common_versions(kafka: Broker, cairn: Broker) -> dict[str, list[int]]:
    return {
        api: [v for v in served if v in kafka.versions[api] and v <= request_class(api).max_version]
        for api, served in cairn.versions.items()
    }


def differences(kafka: dict[Request, Fields], cairn: dict[Request, Fields]) -> Iterator[tuple[Request, Difference]]:
    for request, expected in kafka.items():
        found = cairn[request]
        # A list item that only one broker returns counts once, without its fields.
        unmatched = tuple(f"{field}/" for field in expected.keys() ^ found.keys())
        for field in sorted(expected.keys() | found.keys()):
            values = expected.get(field, ABSENT), found.get(field, ABSENT)
            if values[0] != values[1] and not field.startswith(unmatched):
                yield request, Difference(request.api, request.case, field, *values)


def matches(entry: dict[str, Any], request: Request, difference: Difference) -> bool:
    return all(
        any(fnmatchcase(value, pattern) for pattern in entry.get(column, "*").split(" | "))
        for column, value in {**difference._asdict(), "user": request.user}.items()
    )


def report(kafka: dict[Request, Fields], cairn: dict[Request, Fields], served: set[str]) -> bool:
    """Prints each problem and a summary. Returns whether there was no problem."""
    intended = tomllib.loads(Path(__file__).with_name("differences.toml").read_text())["difference"]
    used = set()
    unexpected = defaultdict(list)
    for request, difference in differences(kafka, cairn):
        entries = {index for index, entry in enumerate(intended) if matches(entry, request, difference)}
        used |= entries
        if not entries:
            unexpected[difference].append(request)
    problems = [
        f"{d.api}, {d.case}: {d.field} is {d.kafka!r} in Kafka and {d.cairn!r} in Cairn\n"
        f"    versions {sorted({r.version for r in requests})}, users {' '.join(sorted({r.user for r in requests}))}"
        for d, requests in sorted(unexpected.items())
    ]
    problems += [f"a listed difference does not occur: {entry}" for index, entry in enumerate(intended) if index not in used]
    problems += [f"Cairn serves {api}, but no case sends it" for api in sorted(served - {request.api for request in cairn})]
    problems += [f"Cairn does not serve {api}" for api in sorted({c.api for c in cases.cluster_cases("")} - served)]
    for problem in problems:
        print(problem)
    print(f"{len(kafka)} requests, {len(served)} APIs, {len(USERS)} users: {len(used)} intended differences, {len(problems)} problems")
    return not problems


def main() -> None:
    kafka_port, cairn_port, password_file = sys.argv[1:]
    password = Path(password_file).read_text().strip()
    kafka, cairn = Broker(int(kafka_port), password), Broker(int(cairn_port), password)
    versions = common_versions(kafka, cairn)
    with ThreadPoolExecutor() as pool:
        expected, found = pool.map(lambda broker: broker.observe(versions), (kafka, cairn))
    sys.exit(0 if report(expected, found, set(cairn.versions)) else 1)


if __name__ == "__main__":
    main()
