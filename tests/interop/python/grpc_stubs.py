"""Tests the gRPC API through stubs generated from the proto files, as docs/build/grpc.md describes.

Usage: grpc_stubs.py GRPC_ADDRESSES KAFKA_ADDRESSES, each a comma-separated list for a cluster of three brokers.
"""

import importlib
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Any

import grpc
from grpc_reflection.v1alpha.proto_reflection_descriptor_database import (
    ProtoReflectionDescriptorDatabase,
)
from kafka import KafkaConsumer, TopicPartition
from kafka.partitioner.default import murmur2

PROTOBUF = Path(__file__).resolve().parents[3] / "proto" / "protobuf"
TOPIC = "python-stubs"
PARTITIONS = 6
TIMEOUT_S = 60

# A record's key, value and headers.
Payload = tuple[bytes | None, bytes | None, list[tuple[str, bytes | None]]]


def expect(actual: object, expected: object) -> None:
    if actual != expected:
        raise AssertionError(f"expected {expected!r}, got {actual!r}")


def generate_stubs(directory: str) -> None:
    files = sorted(str(path) for path in PROTOBUF.glob("cairn/v1/*.proto"))
    options = [f"-I{PROTOBUF}", f"--python_out={directory}", f"--grpc_python_out={directory}"]
    subprocess.run([sys.executable, "-m", "grpc_tools.protoc", *options, *files], check=True)
    sys.path.insert(0, directory)


def module(name: str) -> Any:
    return importlib.import_module(f"cairn.v1.{name}")


def checked(response: Any) -> Any:
    expect((response.error, response.message), (0, ""))
    return response


def nullable(message: Any, field: str) -> bytes | None:
    return getattr(message, field) if message.HasField(field) else None


def send(stub: Any, payloads: list[Payload]) -> Any:
    records = [
        {"key": key, "value": value, "headers": [{"key": name, "value": data} for name, data in headers]}
        for key, value, headers in payloads
    ]
    request = module("records_pb2").SendRecordsRequest(topic=TOPIC, records=records)
    return checked(stub.Send(request, timeout=TIMEOUT_S)).results


def read(stub: Any, partition: int) -> list[Payload]:
    request = module("records_pb2").ReadRecordsRequest(topic=TOPIC, partition=partition, max_records=4)
    payloads: list[Payload] = []
    while True:
        page = checked(stub.Read(request, timeout=TIMEOUT_S))
        for record in page.records:
            headers = [(header.key, nullable(header, "value")) for header in record.headers]
            payloads.append((nullable(record, "key"), nullable(record, "value"), headers))
        if page.next_offset >= page.high_watermark:
            return payloads
        request.offset = page.next_offset


def read_with_kafka(addresses: list[str], partition: int, count: int) -> list[Payload]:
    consumer = KafkaConsumer(bootstrap_servers=addresses, consumer_timeout_ms=TIMEOUT_S * 1000)
    assigned = TopicPartition(TOPIC, partition)
    consumer.assign([assigned])
    consumer.seek(assigned, 0)
    records = [next(consumer) for _ in range(count)]
    consumer.close()
    return [(record.key, record.value, record.headers) for record in records]


def check_reflection(channel: grpc.Channel) -> None:
    database = ProtoReflectionDescriptorDatabase(channel)
    expect("cairn.v1.Records" in database.get_services(), True)
    service = database.FindFileContainingSymbol("cairn.v1.Records").service[0]
    expect([method.name for method in service.method], ["Send", "Read", "Find"])


def check_records(channels: list[grpc.Channel], kafka_addresses: list[str]) -> None:
    create = module("admin_pb2").CreateTopicRequest(name=TOPIC, partitions=PARTITIONS, replication_factor=3)
    checked(module("admin_pb2_grpc").AdminStub(channels[0]).CreateTopic(create, timeout=TIMEOUT_S))
    stubs = [module("records_pb2_grpc").RecordsStub(channel) for channel in channels]
    logs: list[list[Payload]] = [[] for _ in range(PARTITIONS)]
    for broker, stub in enumerate(stubs):
        payloads: list[Payload] = [(f"clé {n}".encode(), bytes([broker, n, 255]), []) for n in range(30)]
        payloads += [(b"", b"", [("a", b""), ("a", None)]), (b"tombstone", None, []), (None, b"no key", [])]
        for payload, result in zip(payloads, send(stub, payloads), strict=True):
            if payload[0] is not None:
                expect(result.partition, (murmur2(payload[0]) & 0x7FFFFFFF) % PARTITIONS)
            expect(result.offset, len(logs[result.partition]))
            logs[result.partition].append(payload)
    for partition, log in enumerate(logs):
        expect(bool(log), True)
        for stub in stubs:
            expect(read(stub, partition), log)
        expect(read_with_kafka(kafka_addresses, partition, len(log)), log)


def main() -> None:
    grpc_addresses, kafka_addresses = (argument.split(",") for argument in sys.argv[1:])
    channels = [grpc.insecure_channel(address, [("grpc.enable_http_proxy", 0)]) for address in grpc_addresses]
    with tempfile.TemporaryDirectory() as directory:
        generate_stubs(directory)
        check_reflection(channels[0])
        check_records(channels, kafka_addresses)


if __name__ == "__main__":
    main()
