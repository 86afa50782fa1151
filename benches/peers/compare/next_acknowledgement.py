"""Kills the leader of a topic's only partition while librdkafka produces, with its defaults except acks=all, idempotence and linger.ms=0.

next_acknowledgement.py ADDRESSES TOPIC COMMAND     COMMAND kills broker {}

Prints the leader's broker id and the seconds from the kill to the first acknowledgement of a record sent after it.
"""

import subprocess
import sys
import time

from confluent_kafka import Producer

BEFORE_S = 3
GIVE_UP_S = 120

addresses, topic, command = sys.argv[1:]
producer = Producer({"bootstrap.servers": addresses, "acks": "all", "enable.idempotence": True, "linger.ms": 0})
killed_at = None
answered_at = None
errors = []


def answered(sent_at, error):
    global answered_at
    if error is not None:
        errors.append(str(error))
    elif killed_at is not None and sent_at >= killed_at and answered_at is None:
        answered_at = time.monotonic()


began = time.monotonic()
while answered_at is None:
    now = time.monotonic()
    if now - began > GIVE_UP_S:
        sys.exit(f"nothing was acknowledged for {GIVE_UP_S} s")
    if killed_at is None and now - began > BEFORE_S:
        leader = producer.list_topics(topic, timeout=10).topics[topic].partitions[0].leader
        subprocess.run(command.replace("{}", str(leader)), shell=True, check=True)
        killed_at = now = time.monotonic()
    producer.produce(topic, b"x" * 100, on_delivery=lambda error, _, sent_at=now: answered(sent_at, error))
    producer.poll(0.005)
producer.flush(30)
if errors:
    print(f"{len(errors)} records failed, the first: {errors[0]}", file=sys.stderr)
print(leader, round(answered_at - killed_at, 3))
