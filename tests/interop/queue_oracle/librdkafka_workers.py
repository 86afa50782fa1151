"""librdkafka's workers for the queue oracle. workers.py describes the input and the output."""

import os
import sys
import threading
import time

from confluent_kafka import AcknowledgeType, KafkaException, ShareConsumer


def poll(consumer: ShareConsumer) -> bool:
    """Runs the jobs of one poll, and returns False after a crash."""
    for message in consumer.poll(1):
        if message.error():
            print(message.error(), file=sys.stderr)
            continue
        name, milliseconds, *actions = (message.value() or b"").decode().split()
        # One write, so that the threads' lines do not mix.
        os.write(sys.stdout.fileno(), f"{message.topic()} {name}\n".encode())
        time.sleep(int(milliseconds) / 1000)
        action = actions[min(message.delivery_count() or 1, len(actions)) - 1]
        if action == "crash":
            return False
        consumer.acknowledge(message, AcknowledgeType[action.upper()])
    return True


def work(queue: str, records_max: str, timeout_ms: str) -> None:
    settings = {"bootstrap.servers": sys.argv[1], "group.id": queue, "share.acknowledgement.mode": "explicit"}
    optional = {"max.poll.records": records_max, "socket.timeout.ms": timeout_ms}
    settings |= {name: value for name, value in optional.items() if value != "0"}
    while True:
        consumer = ShareConsumer(settings)
        consumer.subscribe([queue])
        try:
            while poll(consumer):
                for failure in filter(None, consumer.commit_sync(60).values()):
                    print(queue, failure, file=sys.stderr)
        except KafkaException as error:
            print(queue, error, file=sys.stderr)
        consumer.close()


if __name__ == "__main__":
    for line in sys.stdin:
        threading.Thread(target=work, args=line.split()).start()
    os._exit(0)
