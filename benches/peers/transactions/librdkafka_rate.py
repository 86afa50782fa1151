"""Measures one-record transactions per second with librdkafka's default settings, like `Transactions rate` does for Java.

librdkafka_rate.py BOOTSTRAP TOPIC WARM_UP_SECONDS SECONDS
"""

import sys
import time
import uuid

from confluent_kafka import Producer

PARTITIONS = 3
TIMEOUT_SECONDS = 60
VALUE = bytes(100)


def repeat(producer: Producer, topic: str, seconds: float) -> float:
    """Runs transactions back to back, for a third of the time on each partition, and returns their number per second."""
    start, count = time.monotonic(), 0
    for partition in range(PARTITIONS):
        end = time.monotonic() + seconds / PARTITIONS
        while True:
            producer.begin_transaction()
            producer.produce(topic, VALUE, partition=partition)
            producer.commit_transaction(TIMEOUT_SECONDS)
            count += 1
            if time.monotonic() >= end:
                break
    return count / (time.monotonic() - start)


def main() -> None:
    bootstrap, topic, warm_up, seconds = sys.argv[1:]
    producer = Producer({"bootstrap.servers": bootstrap, "transactional.id": str(uuid.uuid4()), "log_level": 3})
    producer.init_transactions(TIMEOUT_SECONDS)
    repeat(producer, topic, float(warm_up))
    print("librdkafka-rate", repeat(producer, topic, float(seconds)))


if __name__ == "__main__":
    main()
