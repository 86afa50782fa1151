"""Writes to every partition of a topic with Cairn's client and with librdkafka, and times each write.

Usage: timed_writes.py TOPIC LIBRDKAFKA_SETTINGS_JSON CAIRN_COMMAND...

It prints `writing` when the timing begins. After SIGTERM it waits for the remaining acknowledgements, and prints each
client's slowest write as JSON. It fails if a write does. Both clients keep their default timeouts.
"""

import json
import signal
import subprocess
import sys
import threading
import time
from functools import partial

from confluent_kafka import Producer

INTERVAL_SECONDS = 0.05
# These writes include connecting and logging in, and are not timed.
WARM_UP_WRITES = 100


class Timer:
    """The latencies of one client's writes, by their numbers."""

    def __init__(self, client: str, sent_at: list[float]) -> None:
        self.client, self.sent_at = client, sent_at
        self.latencies: dict[int, float] = {}

    def record(self, number: int, error: object = None, _message: object = None) -> None:
        if error:
            sys.exit(f"a write of {self.client} failed: {error}")
        self.latencies[number] = time.monotonic() - self.sent_at[number]

    def summary(self, first: int) -> dict[str, object]:
        if missing := len(self.sent_at) - len(self.latencies):
            sys.exit(f"{missing} writes of {self.client} were not acknowledged")
        timed = range(first, len(self.sent_at))
        slowest = max(timed, key=self.latencies.__getitem__)
        sent = time.gmtime(time.time() - time.monotonic() + self.sent_at[slowest])
        milliseconds = round(self.latencies[slowest] * 1000)
        return {"client": self.client, "writes": len(timed), "slowest_ms": milliseconds, "at": time.strftime("%T", sent)}


def read_acknowledgements(process: subprocess.Popen[bytes], timer: Timer) -> None:
    for number, _ in enumerate(process.stdout or []):
        timer.record(number)


def main() -> None:
    topic, settings, command = sys.argv[1], json.loads(sys.argv[2]), sys.argv[3:]
    received: list[int] = []
    signal.signal(signal.SIGTERM, lambda number, _: received.append(number))
    sent_at: list[float] = []
    ours, theirs = Timer("cairn", sent_at), Timer("librdkafka", sent_at)
    producer = Producer(settings | {"enable.idempotence": True})
    command += ["produce", topic, "--key-delimiter", ":", "--print-offsets"]
    process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, bufsize=0)
    assert process.stdin
    reader = threading.Thread(target=read_acknowledgements, args=(process, ours), daemon=True)
    reader.start()

    first = 0
    while not received:
        number = len(sent_at)
        if not first and min(len(ours.latencies), len(theirs.latencies)) >= WARM_UP_WRITES:
            first = number
            print("writing", flush=True)
        sent_at.append(time.monotonic())
        process.stdin.write(f"{number}:value\n".encode())
        producer.produce(topic, b"value", str(number).encode(), on_delivery=partial(theirs.record, number))
        while (left := sent_at[-1] + INTERVAL_SECONDS - time.monotonic()) > 0.001:
            producer.poll(left)

    process.stdin.close()
    producer.flush(120)
    reader.join(120)
    print(json.dumps([ours.summary(first), theirs.summary(first)]))


if __name__ == "__main__":
    main()
