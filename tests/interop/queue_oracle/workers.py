"""Runs each client's workers in one process, and records the jobs that they run.

The process gets the brokers' addresses as its argument, and exits when its input ends. Each input line starts a worker:

    QUEUE RECORDS_MAX SOCKET_TIMEOUT_MS

QUEUE names both the share group and its topic. A setting of 0 keeps the client's default, and only librdkafka has the last.
A job's value is `NAME MILLISECONDS ACTION...`. The worker prints `QUEUE NAME`, waits for that time, and takes the Nth action in
the Nth delivery, or else the last: `accept`, `release`, `reject` or `crash`. A crash closes the client without acknowledging
the rest of its records, and starts a new one.
"""

import subprocess
import sys
import threading
import time
from collections import defaultdict
from dataclasses import dataclass
from pathlib import Path


@dataclass(frozen=True)
class Run:
    job: str
    at: float


def commands(installed: Path) -> dict[str, list[str]]:
    """Each client's command, below the directory of tests/interop/install."""
    classes = f"{installed}/java/classes:{installed}/java/lib/*"
    quiet = "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn"
    return {
        "java": ["java", "-XX:TieredStopAtLevel=1", "-Xmx512m", quiet, "-cp", classes, "ShareWorkers"],
        "librdkafka": [sys.executable, "-B", str(Path(__file__).with_name("librdkafka_workers.py"))],
        "franz-go": [f"{installed}/go/share-workers"],
        "franz-go-1.22.0": [f"{installed}/go/share-workers-previous"],
    }


class Workers:
    def __init__(self, command: list[str], bootstrap: str, log: Path) -> None:
        with log.open("a") as errors:
            pipe = subprocess.PIPE
            self.process = subprocess.Popen([*command, bootstrap], stdin=pipe, stdout=pipe, stderr=errors, text=True)
        self.lock = threading.Lock()
        self.recorded: dict[str, list[Run]] = defaultdict(list)
        threading.Thread(target=self.record, daemon=True).start()

    def record(self) -> None:
        assert self.process.stdout
        for line in self.process.stdout:
            queue, job = line.split()
            with self.lock:
                self.recorded[queue].append(Run(job, time.monotonic()))

    def start(self, queue: str, records_max: int, socket_timeout_ms: int) -> None:
        assert self.process.stdin
        with self.lock:
            print(queue, records_max, socket_timeout_ms, file=self.process.stdin, flush=True)

    def runs(self, queue: str) -> list[Run]:
        if self.process.poll() is not None:
            raise RuntimeError(f"the workers of {queue} have exited with status {self.process.returncode}")
        with self.lock:
            return list(self.recorded[queue])

    def stop(self) -> None:
        self.process.kill()
        self.process.wait()
