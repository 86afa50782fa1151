"""Single requests of the Kafka protocol. A client library would add requests of its own to those that a row measures."""

import functools
import struct
import time
from collections.abc import Iterable, Sequence
from compression import zstd

from schemas import Connection, crc32c, varint

PRODUCE, FETCH, LIST_OFFSETS, METADATA, OFFSET_COMMIT, OFFSET_FETCH, FIND_COORDINATOR = 0, 1, 2, 3, 8, 9, 10
LIST_GROUPS, CREATE_TOPICS, DELETE_TOPICS, CREATE_ACLS, DELETE_ACLS, DESCRIBE_CONFIGS, GROUP_HEARTBEAT = 16, 19, 20, 30, 31, 32, 68
LATEST = -1
NULL = b"\xff\xff"
TIMEOUT_MS = struct.pack(">i", 60_000)
# The fields of `Produce` before its topics.
ACKS_ALL = NULL + struct.pack(">h", -1) + TIMEOUT_MS
FETCH_BYTES = 50 << 20
ZSTD = 4
STARTED_MS = int(time.time() * 1000)


def text(value: str) -> bytes:
    return struct.pack(">h", len(value)) + value.encode()


def sized(value: bytes) -> bytes:
    return struct.pack(">i", len(value)) + value


def array(items: Iterable[bytes]) -> bytes:
    encoded = list(items)
    return struct.pack(">i", len(encoded)) + b"".join(encoded)


def compact_length(length: int) -> bytes:
    """The length of a string or an array in a flexible version. The shift undoes the zigzag encoding of `varint`."""
    return varint((length + 1) >> 1 ^ -((length + 1) & 1))


def compact_text(value: str) -> bytes:
    return compact_length(len(value)) + value.encode()


def order(number: int) -> bytes:
    """A JSON value of about 100 bytes."""
    fields = (number, number * 104_729 % 1_000_000, number % 997, number * 2_246_822_519 % 2**48)
    return b'{"id":%d,"customer":"user-%06d","amount":%d,"note":"deliver to locker %012x","paid":true}' % fields


@functools.cache
def batch(count: int, compressed: bool = False, value_bytes: int = 0, timestamp_ms: int = STARTED_MS) -> bytes:
    """A batch of `count` orders, each padded to `value_bytes`."""
    values = (order(number).ljust(value_bytes) for number in range(count))
    records = (b"\0\0" + varint(index) + varint(-1) + varint(len(value)) + value + b"\0" for index, value in enumerate(values))
    body = b"".join(varint(len(record)) + record for record in records)
    checked = struct.pack(">hiqqqhii", ZSTD * compressed, count - 1, timestamp_ms, timestamp_ms, -1, -1, -1, count)
    checked += zstd.compress(body) if compressed else body
    return bytes(8) + sized(struct.pack(">ibI", -1, 2, crc32c(checked)) + checked)


class KafkaConnection(Connection):
    """A method returns enough of the response to verify it."""

    def send(self, api: int, version: int, body: bytes) -> None:
        self.socket.sendall(sized(struct.pack(">hhi", api, version, 0) + text("costs") + body))

    def call(self, api: int, version: int, body: bytes) -> bytes:
        self.send(api, version, body)
        if not (response := self.reader.read(int.from_bytes(self.reader.read(4)))):
            raise ConnectionError(f"the broker closed the connection after a request of API {api}")
        return response[4:]

    def call_partitions(self, api: int, version: int, head: bytes, topic: str, entries: Iterable[bytes], layout: str) -> list[tuple[int, ...]]:
        """For requests about one topic whose response starts with a fixed-size result for each partition, in this `struct` layout."""
        partitions = array(entries)
        start = 10 + len(topic)
        end = start + int.from_bytes(partitions[:4]) * struct.calcsize(layout)
        return list(struct.iter_unpack(layout, self.call(api, version, head + array([text(topic) + partitions]))[start:end]))

    def produce(self, topic: str, partitions: Iterable[int], records: bytes) -> list[int]:
        """Writes the batch to each partition with acks=all. Returns the partitions that have failed."""
        entries = (struct.pack(">i", partition) + sized(records) for partition in partitions)
        results = self.call_partitions(PRODUCE, 7, ACKS_ALL, topic, entries, ">ihqqq")
        return [result[0] for result in results if result[1]]

    def produce_each(self, batches: Sequence[tuple[str, bytes]]) -> None:
        """Writes each batch to the first partition of its topic. The requests are pipelined, so that they share syncs."""
        for topic, records in batches:
            self.send(PRODUCE, 7, ACKS_ALL + array([text(topic) + array([bytes(4) + sized(records)])]))
        if any(self.produce_error(topic) for topic, _ in batches):
            raise RuntimeError("a batch was rejected")

    def fetch(self, topic: str, partitions: int) -> bytes:
        """Reads the partitions from their start."""
        entries = array(struct.pack(">iqi", partition, 0, FETCH_BYTES) for partition in range(partitions))
        return self.call(FETCH, 4, struct.pack(">iiiib", -1, 0, 1, FETCH_BYTES, 1) + array([text(topic) + entries]))

    def offsets(self, topic: str, partitions: int, timestamp_ms: int = LATEST) -> list[int]:
        """A partition with an error has the offset -1."""
        entries = (struct.pack(">iq", partition, timestamp_ms) for partition in range(partitions))
        return [result[3] for result in self.call_partitions(LIST_OFFSETS, 1, struct.pack(">i", -1), topic, entries, ">ihqq")]

    def commit(self, group: str, topic: str, partitions: int, offset: int) -> int:
        """Returns the number of offsets that the coordinator has stored."""
        head = text(group) + struct.pack(">i", -1) + text("") + struct.pack(">q", -1)
        entries = (struct.pack(">iq", partition, offset) + NULL for partition in range(partitions))
        return sum(not result[1] for result in self.call_partitions(OFFSET_COMMIT, 2, head, topic, entries, ">ih"))

    def committed(self, group: str, topic: str, partitions: int) -> int:
        """The sum of the group's offsets."""
        entries = array(struct.pack(">i", partition) for partition in range(partitions))
        response = self.call(OFFSET_FETCH, 1, text(group) + array([text(topic) + entries]))
        position = 10 + len(topic)
        total = 0
        for _ in range(partitions):
            offset, metadata_bytes = struct.unpack_from(">qh", response, position + 4)
            position += 16 + max(metadata_bytes, 0)
            total += offset
        return total

    def has_coordinator(self, group: str) -> bool:
        return self.call(FIND_COORDINATOR, 0, text(group)).startswith(b"\0\0")

    def create_topics(self, names: Sequence[str], partitions: int, settings: Sequence[str]) -> int:
        """Returns the number of topics that were created."""
        configs = array(b"".join(map(text, setting.split("="))) for setting in settings)
        topics = array(text(name) + struct.pack(">ih", partitions, 1) + array([]) + configs for name in names)
        return self.call(CREATE_TOPICS, 2, topics + TIMEOUT_MS + b"\0").count(b"\0\0" + NULL)

    def delete_topics(self, names: Sequence[str]) -> None:
        self.call(DELETE_TOPICS, 1, array(map(text, names)) + TIMEOUT_MS)

    def metadata(self) -> bytes:
        """Describes all topics."""
        return self.call(METADATA, 1, struct.pack(">i", -1))

    def describe_configs(self, topics: Sequence[str]) -> bytes:
        return self.call(DESCRIBE_CONFIGS, 1, array(b"\2" + text(name) + struct.pack(">i", -1) for name in topics) + b"\0")

    def list_groups(self) -> bytes:
        return self.call(LIST_GROUPS, 0, b"")

    def call_acls(self, api: int, topics: Iterable[str]) -> bytes:
        """Creates or deletes, for each topic, the ACL that allows a user to read it. Both requests have the same layout."""
        return self.call(api, 1, array(b"\2" + text(name) + b"\3" + text("User:shop") + text("*") + b"\3\3" for name in topics))


class Member:
    """The only member of a consumer group (KIP-848). It subscribes to a list of topics, or by a regular expression."""

    def __init__(self, connection: KafkaConnection, group: str, subscription: Sequence[str] | str) -> None:
        self.connection = connection
        self.group = group
        self.epoch = 0
        # The number of topics in the latest assignment.
        self.topics = 0
        if isinstance(subscription, str):
            self.subscription = compact_length(0) + compact_text(subscription)
        else:
            self.subscription = compact_length(len(subscription)) + b"".join(map(compact_text, subscription)) + b"\0"

    def heartbeat(self) -> int:
        """Returns the number of assigned topics. Only the first heartbeat has the subscription; later ones have null fields."""
        member = compact_text("member")
        fields = struct.pack(">i", -1) + bytes(4) if self.epoch else TIMEOUT_MS + self.subscription + b"\0" + compact_length(0)
        body = b"\0" + compact_text(self.group) + member + struct.pack(">i", self.epoch) + bytes(2) + fields + b"\0"
        response = self.connection.call(GROUP_HEARTBEAT, 1, body)
        if response[5:7] != b"\0\0":
            raise RuntimeError(f"a heartbeat of {self.group} failed: {response!r}")
        # A null error message and the member's id precede the epoch.
        start = 8 + max(1, response[8])
        self.epoch, _, has_assignment, low, high = struct.unpack_from(">iibBB", response + bytes(2), start)
        if has_assignment > 0:
            self.topics = (low if low < 0x80 else low - 0x80 + (high << 7)) - 1
        return self.topics

    def leave(self) -> None:
        self.epoch = -1
        self.heartbeat()
