"""Writes numbered records to partition 0 of a topic with Kafka clients, and verifies them.

Usage: tiering_clients.py SERVERS TOPIC COMMAND NUMBER...

    write FIRST END   commits these records, with an aborted transaction before each thousand
    read END          expects exactly the committed records below END
    search NUMBER     finds that record by its time with a second client, and commits its offset
    resume NUMBER     expects the group to continue at that record
"""

import random
import sys
from collections.abc import Callable

import confluent_kafka
import kafka

FIRST_TIMESTAMP_MS = 1_700_000_000_000
TRANSACTION_RECORDS = 1000


def value(number: int) -> bytes:
    return random.Random(number).randbytes(1000)


def write(servers: str, topic: str, first: int, end: int) -> None:
    producer = confluent_kafka.Producer({"bootstrap.servers": servers, "transactional.id": topic})
    producer.init_transactions()
    for start in range(first, end, TRANSACTION_RECORDS):
        producer.begin_transaction()
        producer.produce(topic, b"aborted", partition=0, timestamp=FIRST_TIMESTAMP_MS)
        producer.flush()
        producer.abort_transaction()
        producer.begin_transaction()
        for number in range(start, min(start + TRANSACTION_RECORDS, end)):
            producer.produce(topic, value(number), partition=0, timestamp=FIRST_TIMESTAMP_MS + number)
        producer.commit_transaction()


def read(servers: str, topic: str, end: int) -> None:
    consumer = confluent_kafka.Consumer(
        {
            "bootstrap.servers": servers,
            "group.id": "unused",
            "enable.auto.commit": False,
            "enable.partition.eof": True,
            "auto.offset.reset": "error",
            "isolation.level": "read_committed",
            "check.crcs": True,
        }
    )
    consumer.assign([confluent_kafka.TopicPartition(topic, 0, confluent_kafka.OFFSET_BEGINNING)])
    number = 0
    while True:
        message = consumer.poll(90)
        if message is None:
            sys.exit(f"record {number} did not arrive")
        if error := message.error():
            if error.code() != confluent_kafka.KafkaError._PARTITION_EOF:
                sys.exit(f"reading record {number} failed: {error}")
            if number == end:
                return
        elif number < end and message.value() == value(number):
            number += 1
        else:
            sys.exit(f"offset {message.offset()} is not record {number} of {end}")


def search(servers: str, topic: str, number: int) -> None:
    consumer = kafka.KafkaConsumer(bootstrap_servers=servers, group_id=topic, enable_auto_commit=False)
    partition = kafka.TopicPartition(topic, 0)
    found = consumer.offsets_for_times({partition: FIRST_TIMESTAMP_MS + number})[partition]
    consumer.commit({partition: kafka.OffsetAndMetadata(found.offset, "", found.leader_epoch)})
    consumer.close()
    resume(servers, topic, number)


def resume(servers: str, topic: str, number: int) -> None:
    consumer = kafka.KafkaConsumer(
        bootstrap_servers=servers, group_id=topic, enable_auto_commit=False, auto_offset_reset="none"
    )
    consumer.assign([kafka.TopicPartition(topic, 0)])
    record = next(consumer)
    consumer.close()
    if record.value != value(number):
        sys.exit(f"the group continues at offset {record.offset}, which is not record {number}")


if __name__ == "__main__":
    commands: dict[str, Callable[..., None]] = {"write": write, "read": read, "search": search, "resume": resume}
    commands[sys.argv[3]](sys.argv[1], sys.argv[2], *map(int, sys.argv[4:]))
