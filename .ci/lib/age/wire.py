"""Just enough of the Kafka protocol to act as thousands of short-lived clients, which a client library makes too expensive."""

import socket
import struct
import time
from collections.abc import Iterable
from dataclasses import dataclass

from harness import TIMEOUT_SECONDS, CheckFailed
from size.cluster import FIRST_PORTS, VOTERS

NULL = b"\xff\xff"
# The size of a `Fetch` response's fields before the session id.
SESSION_ID_AT = 6


@dataclass(frozen=True)
class Request:
    api: int
    version: int
    body: bytes
    # The position of the error code in the response. A negative one counts from the end.
    error_at: int

    def error(self, response: bytes) -> int:
        return int(struct.unpack_from(">h", response, self.error_at)[0])


def text(value: str) -> bytes:
    return struct.pack(">h", len(value)) + value.encode()


def sized(value: bytes) -> bytes:
    return struct.pack(">i", len(value)) + value


def one_topic(name: str, partitions: list[bytes]) -> bytes:
    return struct.pack(">i", 1) + text(name) + struct.pack(">i", len(partitions)) + b"".join(partitions)


def crc_of_byte(value: int) -> int:
    for _ in range(8):
        value = value >> 1 ^ 0x82F63B78 * (value & 1)
    return value


CRC_TABLE = [crc_of_byte(byte) for byte in range(256)]


def first_batch(producer_id: int, now_ms: int, value: bytes) -> bytes:
    """Encodes one record without a key. The value has at most 57 bytes, so that each length takes one byte."""
    record = bytes([0, 0, 0, 1, 2 * len(value), *value, 0])
    checked = struct.pack(">hiqqqhiiB", 0, 0, now_ms, now_ms, producer_id, 0, 0, 1, 2 * len(record)) + record
    crc = 0xFFFFFFFF
    for byte in checked:
        crc = CRC_TABLE[(crc ^ byte) & 0xFF] ^ crc >> 8
    return bytes(8) + sized(struct.pack(">ibI", -1, 2, crc ^ 0xFFFFFFFF) + checked)


def produce(topic: str, batch: bytes) -> Request:
    return Request(0, 3, NULL + struct.pack(">hi", -1, 30_000) + one_topic(topic, [bytes(4) + sized(batch)]), -22)


def open_fetch_session(topic: str, partitions: int) -> Request:
    positions = [struct.pack(">iqqi", index, 0, -1, 1) for index in range(partitions)]
    return Request(1, 7, struct.pack(">iiiibii", -1, 0, 0, 1, 0, 0, 0) + one_topic(topic, positions) + bytes(4), 4)


def commit_offset(group: str, topic: str) -> Request:
    return Request(8, 5, text(group) + struct.pack(">i", -1) + text("") + one_topic(topic, [bytes(12) + text("")]), -2)


def find_coordinator(*, of_transactions: bool) -> Request:
    return Request(10, 1, text("any") + bytes([of_transactions]), 4)


def join_group(group: str) -> Request:
    protocols = struct.pack(">i", 1) + text("any") + sized(b"")
    return Request(11, 2, text(group) + struct.pack(">ii", 6000, 6000) + text("") + text("age") + protocols, 4)


def init_producer(transactional_id: str | None = None) -> Request:
    return Request(22, 1, (text(transactional_id) if transactional_id else NULL) + struct.pack(">i", 60_000), 4)


def exchange(broker: int, requests: list[Request]) -> list[bytes]:
    """Sends the requests on a new connection, and returns the responses' bodies."""
    with socket.create_connection(("127.0.0.1", FIRST_PORTS["kafka"] + broker), TIMEOUT_SECONDS) as connection, connection.makefile("rb") as reader:
        connection.sendall(b"".join(sized(struct.pack(">hhi", each.api, each.version, 0) + text("churn") + each.body) for each in requests))
        responses = [reader.read(int.from_bytes(reader.read(4)))[4:] for _ in requests]
    if not all(responses):
        raise CheckFailed(f"broker {broker} closed a connection")
    return responses


def complete(requests: Iterable[Request]) -> list[bytes]:
    """Offers each request to the brokers in turn until one accepts it. Returns the responses in any order."""
    pending = list(requests)
    accepted: list[bytes] = []
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while time.monotonic() < deadline:
        errors = set()
        for broker in VOTERS:
            results = list(zip(pending, exchange(broker, pending), strict=True))
            accepted += [response for request, response in results if not request.error(response)]
            errors |= {request.error(response) for request, response in results}
            pending = [request for request, response in results if request.error(response)]
            if not pending:
                return accepted
        time.sleep(0.5)
    raise CheckFailed(f"{len(pending)} requests of API {pending[0].api} keep failing with the codes {errors}")


def compact_length(data: bytes) -> int:
    """Decodes the length of the compact array at the start of `data`."""
    last = next(index for index, byte in enumerate(data) if byte < 0x80)
    return sum((byte & 0x7F) << 7 * index for index, byte in enumerate(data[: last + 1])) - 1


def count_groups() -> int:
    """Includes the queues."""
    return sum(int.from_bytes(exchange(broker, [Request(16, 0, b"", 0)])[0][2:6]) for broker in VOTERS)


def count_transactional_ids() -> int:
    # The header's tags, two empty filters, and the body's tags.
    request = Request(66, 0, bytes([0, 1, 1, 0]), 5)
    return sum(compact_length(exchange(broker, [request])[0][8:]) for broker in VOTERS)


def count_producers(topic: str) -> int:
    """Counts those of the first partition."""
    request = Request(61, 0, bytes([0, 2, len(topic) + 1, *topic.encode(), 2, 0, 0, 0, 0, 0, 0]), 12 + len(topic))
    # The error code and a null message precede the producers.
    return compact_length(complete([request])[0][request.error_at + 3 :])
