"""Kills the leader of a topic's only partition while librdkafka produces, with its defaults except acks=all, idempotence and linger.ms=0.

next_acknowledgement.py ADDRESSES TOPIC PID...     the process ids of brokers 1, 2 and so on

Prints the leader's broker id and the seconds from the kill to the first acknowledgement of a record sent after it.
"""

import os
import signal
import sys
import time

from confluent_kafka import Producer

BEFORE_SECONDS = 3
TIMEOUT_SECONDS = 120


def main() -> None:
    addresses, topic, *pids = sys.argv[1:]
    producer = Producer({"bootstrap.servers": addresses, "acks": "all", "enable.idempotence": True, "linger.ms": 0})
    acknowledged: list[float] = []

    def on_delivery(error: object, _message: object) -> None:
        if error is not None:
            sys.exit(f"a record failed: {error}")
        acknowledged.append(time.monotonic())

    started = time.monotonic()
    while time.monotonic() - started < BEFORE_SECONDS:
        producer.produce(topic, b"x" * 100)
        time.sleep(0.005)
    leader = producer.list_topics(topic, timeout=10).topics[topic].partitions[0].leader
    os.kill(int(pids[leader - 1]), signal.SIGKILL)
    killed = time.monotonic()
    while not acknowledged:
        if time.monotonic() - killed > TIMEOUT_SECONDS:
            sys.exit(f"nothing was acknowledged for {TIMEOUT_SECONDS} s")
        producer.produce(topic, b"x" * 100, on_delivery=on_delivery)
        producer.poll(0.005)
    producer.flush(30)
    print(leader, round(acknowledged[0] - killed, 3))


if __name__ == "__main__":
    main()
