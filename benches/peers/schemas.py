"""Measures the schema registry on one broker, and prints a table of medians with their ranges.

CAIRN_BIN names the directory that has cairn-broker (target/release). Each ratio compares two turns of one round, whose
order alternates. Needs only Python's standard library.
"""

import argparse
import functools
import json
import os
import signal
import socket
import statistics
import struct
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import closing, suppress
from pathlib import Path
from typing import Any

sys.path.insert(0, str(Path(__file__).resolve().parent / "compare"))
from clusters import TARGET, Cairn, progress

BINARIES = Path(os.environ.get("CAIRN_BIN", TARGET / "release")).resolve()
TIMEOUT_SECONDS = 60
BATCH_BYTES = 64 << 10
IN_FLIGHT = 16

Figures = dict[str, float]
Samples = Iterator[tuple[str, float]]


class Connection:
    """A minimal HTTP and Kafka client. A library would need more time than the broker, and hide its differences."""

    def __init__(self, port: int) -> None:
        self.socket = socket.create_connection(("127.0.0.1", port), TIMEOUT_SECONDS)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.reader = self.socket.makefile("rb")

    def close(self) -> None:
        self.reader.close()
        self.socket.close()

    def http(self, request: str, body: Any = None) -> bytes:
        text = "" if body is None else json.dumps(body)
        headers = f"Host: localhost\r\nContent-Type: application/json\r\nContent-Length: {len(text)}"
        self.socket.sendall(f"{request} HTTP/1.1\r\n{headers}\r\n\r\n{text}".encode())
        status, length = self.reader.readline(), 0
        while line := self.reader.readline().strip():
            if line.startswith(b"content-length:"):
                length = int(line.split()[1])
        response = self.reader.read(length)
        if not status.startswith(b"HTTP/1.1 2"):
            raise ConnectionError(f"{request}: {status!r} {response!r}")
        return response

    def produce_error(self, topic: str) -> int:
        """Reads the response to a `produce_request`, and returns its error code."""
        response = self.reader.read(struct.unpack(">i", self.reader.read(4))[0])
        return int(struct.unpack_from(">h", response, 18 + len(topic))[0])


class Broker(Cairn):
    """A single broker with an HTTP listener."""

    has_http = True

    def connect(self) -> closing[Connection]:
        return closing(Connection(self.ports[1]))

    def start_and_get(self, path: str) -> float:
        """Returns the seconds from the start of the process until it serves this path."""
        started = time.monotonic()
        self.start()
        while time.monotonic() - started < TIMEOUT_SECONDS:
            with suppress(ConnectionError), self.connect() as connection:
                connection.http(f"GET {path}")
                return time.monotonic() - started
            time.sleep(0.005)
        raise TimeoutError(f"timed out waiting for {path}")


def register(connection: Connection, topic: str) -> int:
    """Registers an Avro record with ten fields, and returns its id."""
    fields = [{"name": f"field_{number}", "type": ["null", "string"], "default": None} for number in range(10)]
    schema = json.dumps({"type": "record", "name": topic, "fields": fields})
    return int(json.loads(connection.http(f"POST /subjects/{topic}-value/versions", {"schema": schema}))["id"])


def varint(value: int) -> bytes:
    rest, encoded = value << 1 ^ value >> 63, bytearray()
    while rest > 0x7F:
        encoded.append(rest & 0x7F | 0x80)
        rest >>= 7
    return bytes([*encoded, rest])


def crc32c(data: bytes) -> int:
    crc = 0xFFFFFFFF
    for byte in data:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ (crc & 1) * 0x82F63B78
    return crc ^ 0xFFFFFFFF


@functools.cache
def produce_request(topic: str, schema_id: int, value_bytes: int, count: int) -> bytes:
    """Encodes a Produce request of version 3, with acks=all and one batch for partition 0."""
    value = struct.pack(">bi", 0, schema_id).ljust(value_bytes, b"x")
    records = (b"\0\0" + varint(index) + varint(-1) + varint(len(value)) + value + b"\0" for index in range(count))
    now_ms = int(time.time() * 1000)
    checked = struct.pack(">hiqqqhii", 0, count - 1, now_ms, now_ms, -1, -1, -1, count)
    checked += b"".join(varint(len(record)) + record for record in records)
    batch = struct.pack(">qiibI", 0, len(checked) + 9, -1, 2, crc32c(checked)) + checked
    request = struct.pack(">hhih", 0, 3, 0, -1) + struct.pack(">hhiih", -1, -1, 30_000, 1, len(topic)) + topic.encode()
    request += struct.pack(">iii", 1, 0, len(batch)) + batch
    return struct.pack(">i", len(request)) + request


def repeat(broker: Broker, seconds: float, step: Callable[[], object]) -> tuple[float, float]:
    """Returns the elapsed seconds and the broker's CPU seconds for each step, after a ramp-up."""
    for duration in (seconds / 4, seconds):
        started, cpu, steps = time.monotonic(), broker.cpu_seconds(), 0
        while not steps or time.monotonic() - started < duration:
            step()
            steps += 1
    return (time.monotonic() - started) / steps, (broker.cpu_seconds() - cpu) / steps


def get(broker: Broker, seconds: float, path: str) -> Figures:
    with broker.connect() as connection:
        elapsed, cpu = repeat(broker, seconds, lambda: connection.http(f"GET {path}"))
    return {"µs": elapsed * 1e6, "broker CPU, µs": cpu * 1e6}


def produce(broker: Broker, seconds: float, value_bytes: int, validates: bool) -> Figures:
    topic, count = "produced", BATCH_BYTES // value_bytes
    settings = {"confluent.value.schema.validation": json.dumps(validates)}
    with broker.connect() as admin, closing(Connection(int(broker.addresses.split(":")[1]))) as kafka:
        admin.http("POST /api/v1/topics", {"name": topic, "partitions": 1, "settings": settings})
        request = produce_request(topic, register(admin, topic), value_bytes, count)
        kafka.socket.sendall(produce_request(topic, -1, value_bytes, 1))
        if bool(kafka.produce_error(topic)) != validates:
            raise RuntimeError(f"an unknown id had the wrong result with {settings}")

        def step() -> None:
            if code := kafka.produce_error(topic):
                raise RuntimeError(f"a batch failed with error {code}")
            kafka.socket.sendall(request)

        kafka.socket.sendall(request * IN_FLIGHT)
        elapsed, cpu = repeat(broker, seconds, step)
        admin.http(f"DELETE /api/v1/topics/{topic}")
    # The broker removes the topic's files in the background.
    time.sleep(seconds / 2)
    os.sync()
    return {"MiB/s": count * value_bytes / elapsed / (1 << 20), "broker CPU, ns per record": cpu / count * 1e9}


def compare(label: str, rounds: int, turns: dict[str, Callable[[], Figures]]) -> Samples:
    """Yields the figures of two turns and their ratios."""
    first, second = turns
    for number in range(rounds):
        found = {name: turns[name]() for name in ((second, first) if number % 2 else (first, second))}
        for unit in found[first]:
            yield from ((f"{label}, {unit}: {name}", found[name][unit]) for name in turns)
            yield f"{label}, {unit}: ratio", found[first][unit] / found[second][unit]


def lookup(broker: Broker, rounds: int, scale: float) -> Samples:
    with broker.connect() as connection:
        connection.http("POST /api/v1/topics", {"name": "orders", "partitions": 1})
        paths = {"schema by id": f"/schemas/ids/{register(connection, 'orders')}", "topic": "/api/v1/topics/orders"}
    yield from compare("lookup", rounds, {name: functools.partial(get, broker, 0.2 * scale, path) for name, path in paths.items()})


def load(broker: Broker, rounds: int, scale: float) -> Samples:
    count = max(1, int(10_000 * scale))
    with broker.connect() as connection:
        for number in range(count):
            register(connection, f"topic{number}")
    for _ in range(rounds):
        broker.processes[-1].terminate()
        broker.processes[-1].wait()
        yield f"startup with {count:,} schemas, ms", 1000 * broker.start_and_get(f"/subjects/topic{count - 1}-value/versions/1")


def validation(broker: Broker, rounds: int, scale: float) -> Samples:
    for size in (100, 1024):
        turn = functools.partial(produce, broker, 0.6 * scale, size)
        yield from compare(f"{size:,} B records", rounds, {"validated": functools.partial(turn, True), "plain": functools.partial(turn, False)})


def main() -> None:
    rows = {row.__name__: row for row in (lookup, load, validation)}
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("rows", nargs="*", metavar="ROW", help=f"any of {', '.join(rows)}; all by default")
    parser.add_argument("--rounds", type=int, default=20)
    parser.add_argument("--scale", type=float, default=1, help="multiplies the length of a turn and the number of schemas")
    arguments = parser.parse_args()
    if unknown := set(arguments.rows) - set(rows):
        parser.error(f"unknown rows: {', '.join(sorted(unknown))}")
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    print(f"| measurement | median (range) of {arguments.rounds} rounds |\n|---|---|")
    for name in arguments.rows or rows:
        progress(name)
        samples = defaultdict(list)
        with (
            tempfile.TemporaryDirectory(prefix="cairn-schemas-") as scratch,
            closing(Broker(1, Path(scratch) / name, [str(BINARIES / "cairn-broker")], 8)) as broker,
        ):
            broker.start_and_get("/readyz")
            for label, value in rows[name](broker, arguments.rounds, arguments.scale):
                samples[label].append(value)
        for label, values in samples.items():
            form = ".2f" if label.endswith("ratio") else ",.0f"
            print(f"| {label} | {statistics.median(values):{form}} ({min(values):{form}} to {max(values):{form}}) |", flush=True)


if __name__ == "__main__":
    main()
