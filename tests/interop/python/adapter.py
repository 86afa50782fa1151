"""Code shared by the Python adapters: the command line, and records as JSON lines.

An adapter is a class with one method for each command. This module contains no client code and no expectations.
"""

import argparse
import base64
import json
import sys
import threading
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any

SESSION_TIMEOUT_MS = 6000
HEARTBEAT_INTERVAL_MS = 1500
COMMANDS = ["about", "metadata", "create", "produce", "consume", "group", "share", "transact", "groups", "delete-group", "delete-topic", "admin", "tool"]
KIP_848_CAPABILITIES = ["KIP-848: consume in a group", "KIP-848: subscribe by pattern", "KIP-848: migrate a classic group"]


@dataclass
class Record:
    """One record; bytes as they are, or None."""

    partition: int
    key: bytes | None
    value: bytes | None
    headers: list[tuple[str, bytes | None]] = field(default_factory=list)
    offset: int | None = None


def _decoded(text):
    return None if text is None else base64.b64decode(text)


def _encoded(data):
    return None if data is None else base64.b64encode(data).decode()


def say(line):
    """Prints one line of the result and flushes it, so that it survives if the process is killed."""
    sys.stdout.write(json.dumps(line) + "\n")
    sys.stdout.flush()


def say_record(record):
    headers = [[name, _encoded(value)] for name, value in record.headers]
    say(
        {
            "partition": record.partition,
            "offset": record.offset,
            "key": _encoded(record.key),
            "value": _encoded(record.value),
            "headers": headers,
        }
    )


def records_to_produce():
    """The records on standard input."""
    for line in sys.stdin:
        fields = json.loads(line)
        headers = [(name, _decoded(value)) for name, value in fields["headers"]]
        yield Record(fields["partition"], _decoded(fields["key"]), _decoded(fields["value"]), headers)


def end_of_input():
    """An event that is set once standard input ends."""
    ended = threading.Event()

    def wait():
        sys.stdin.read()
        ended.set()

    threading.Thread(target=wait, daemon=True).start()
    return ended


def run_steps(producer: object, wait: Callable[[Any], object] = lambda result: result) -> None:
    """Calls the method that each input line names and prints its error, if any. `wait` completes an asynchronous call."""
    for line in sys.stdin:
        step, *words = line.split()
        try:
            wait(getattr(producer, step)(*words))
        except Exception as error:  # noqa: BLE001 - the driver decides which errors are expected
            say({"error": repr(error)})
        else:
            say({"error": None})


def run(client):
    """Executes the command line with the given client."""
    parser = argparse.ArgumentParser()
    parser.add_argument("command", choices=COMMANDS)
    parser.add_argument("--bootstrap")
    parser.add_argument("--topic")
    parser.add_argument("--group")
    parser.add_argument("--name")
    parser.add_argument("--input")
    parser.add_argument("--transactional-id")
    parser.add_argument("--pattern")
    parser.add_argument("--protocol", choices=["classic", "consumer"], default="classic")
    parser.add_argument("--isolation", choices=["read_uncommitted", "read_committed"], default="read_uncommitted")
    parser.add_argument("--codec", choices=["none", "gzip", "snappy", "lz4", "zstd"], default="none")
    parser.add_argument("--idempotent", choices=["true", "false"], default="false")
    parser.add_argument("--partitions", type=int)
    parser.add_argument("--count", type=int)
    arguments = parser.parse_args()
    arguments.idempotent = arguments.idempotent == "true"
    getattr(client, arguments.command.replace("-", "_"))(arguments)
