"""Checks that cairn-client's typed records and Confluent's Python serializers read each other's values unchanged.

    typed_records.py PROGRAM CAIRN GRPC_ADDRESS KAFKA_ADDRESS REGISTRY_URL

PROGRAM is built from typed_records.rs, which states the same values in Rust.
"""

import base64
import math
import subprocess
import sys
import tempfile
from datetime import UTC, datetime
from decimal import Decimal
from pathlib import Path
from typing import Any

import confluent_python
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.serialization import MessageField, SerializationContext

HERE = Path(__file__).parent
PROGRAM, CAIRN, GRPC, KAFKA, URL = sys.argv[1:]
TIMEOUT = 120

MONEY = {"cents": -5, "currency": "CHF"}
ENTRIES = [
    {
        "id": 2**63 - 1,
        "ratio": math.nan,
        "digest": b"\x00\x80\xff",
        "price": Decimal("-1234567890123456789012.30"),
        "time": datetime(2026, 1, 2, 3, 4, 5, 678901, UTC),
        "state": "PAID",
        "payment": MONEY,
        "counts": {"雪": [-(2**31), 1]},
    },
    {
        "id": -(2**63),
        "ratio": None,
        "digest": b"",
        "price": Decimal("1.28"),
        "time": datetime(1969, 12, 31, 23, 59, 59, 999999, UTC),
        "state": "OPEN",
        "payment": 2**53 + 1,
        "counts": {},
    },
]
ORDERS = [{"quantity": 2**64 - 1, "note": '"雪"\n', "total": MONEY, "state": "PAID", "weights": {"net": 0.1 + 0.2}}]
REFUNDS = [{"quantity": -1, "cash": MONEY}, {"quantity": -1, "voucher": str(2**64 - 1)}]


def descriptors() -> str:
    with tempfile.NamedTemporaryFile() as out:
        options = ["-I.", "--include_imports", f"--descriptor_set_out={out.name}"]
        subprocess.run([sys.executable, "-m", "grpc_tools.protoc", *options, "shop/events.proto"], cwd=HERE, check=True)
        return base64.b64encode(Path(out.name).read_bytes()).decode()


def job(schema_type: str, file: str, reference: str, records: list[Any]) -> confluent_python.Job:
    subject = "shop/money" + Path(file).suffix
    return {
        "format": schema_type,
        "schema": (HERE / "shop" / file).read_text(),
        "reference": {"name": reference, "subject": subject, "schema": (HERE / subject).read_text()},
        "records": records,
    }


def create_topic(topic: str) -> None:
    options = ["--partitions", "1", "--config", "confluent.value.schema.validation=true"]
    subprocess.run([CAIRN, "--broker", GRPC, "topic", "create", topic, *options], capture_output=True, check=True, timeout=TIMEOUT)


def write(topic: str, job: confluent_python.Job) -> None:
    context = SerializationContext(topic, MessageField.VALUE)
    producer = Producer({"bootstrap.servers": KAFKA, "enable.idempotence": True})
    errors: list[Any] = []
    for payload in confluent_python.write(SchemaRegistryClient({"url": URL}), job, context):
        producer.produce(topic, base64.b64decode(payload), on_delivery=lambda error, _: errors.append(error))
    assert not producer.flush(TIMEOUT) and not any(errors), errors


def read(topic: str, job: confluent_python.Job) -> list[Any]:
    consumer = Consumer({"bootstrap.servers": KAFKA, "group.id": "typed", "enable.auto.commit": False})
    consumer.assign([TopicPartition(topic, 0, 0)])
    payloads = [base64.b64encode(message.value() or b"") for message in consumer.consume(len(job["records"]), TIMEOUT)]
    consumer.close()
    context = SerializationContext(topic, MessageField.VALUE)
    return confluent_python.read(SchemaRegistryClient({"url": URL}), job | {"payloads": payloads}, context)


def main() -> None:
    jobs = [
        job("AVRO", "entry.avsc", "shop.Money", ENTRIES),
        job("JSON", "order.json", "urn:shop:money", ORDERS),
        job("PROTOBUF", "events.proto", "shop/money.proto", REFUNDS) | {"message": "shop.Event.Refund", "descriptors": descriptors()},
    ]
    for each in jobs:
        create_topic(f"from-python-{each['format']}")
        create_topic(f"from-rust-{each['format']}")
        write(f"from-python-{each['format']}", each)
    subprocess.run([PROGRAM, GRPC], check=True, timeout=TIMEOUT)
    for each in jobs:
        records = read(f"from-rust-{each['format']}", each)
        # NaN is not equal to itself.
        assert repr(records) == repr(each["records"]), records
        print(f"cairn-client and Python read each other's {each['format']} records")


if __name__ == "__main__":
    main()
