"""Writes a record to a new topic, reads it in a new consumer group, and prints the topic's settings.

Usage: round_trip.py ADDRESS
"""

import sys
import uuid

from confluent_kafka import Consumer, Producer
from confluent_kafka.admin import AdminClient, ConfigResource  # type: ignore[attr-defined]

TIMEOUT_SECONDS = 60


def main() -> None:
    address = sys.argv[1]
    name = uuid.uuid4().hex
    producer = Producer({"bootstrap.servers": address})
    producer.produce(name, b"hello")
    if producer.flush(TIMEOUT_SECONDS):
        sys.exit(f"cannot write through {address}")

    consumer = Consumer({"bootstrap.servers": address, "group.id": name, "auto.offset.reset": "earliest"})
    consumer.subscribe([name])
    record = consumer.poll(TIMEOUT_SECONDS)
    if record is None or record.value() != b"hello":
        sys.exit(f"cannot read through {address}")
    consumer.close()

    admin = AdminClient({"bootstrap.servers": address})
    partitions = admin.list_topics(name, TIMEOUT_SECONDS).topics[name].partitions
    [response] = admin.describe_configs([ConfigResource("topic", name)]).values()
    settings = response.result(TIMEOUT_SECONDS)
    print(f"partitions={len(partitions)}", *(f"{key}={settings[key].value}" for key in ("retention.ms", "max.message.bytes")))


if __name__ == "__main__":
    main()
