"""Runs three brokers under a clock that the check advances, and measures what they hold."""

import re
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from all_features.tasks import Program
from harness import CheckFailed
from size.cluster import VOTERS, Cluster, metrics

# The shortest expiry of producers and groups that a broker accepts.
EXPIRY_SECONDS = 60
# This ring has no setting, and the churn is too small to take it to its final size.
METADATA_JOURNAL_BYTES_MAX = 64 << 20
SETTINGS = {
    "producer-expiry-ms": f"{EXPIRY_SECONDS}s",
    "offsets-retention-ms": f"{EXPIRY_SECONDS}s",
    "offsets-topic-partitions": 3,
    "group-initial-rebalance-delay-ms": 0,
    "compaction-interval-ms": "2s",
    "shutdown-timeout-ms": "2s",
    # A small journal reaches its final size early.
    "journal-ring-bytes-max": "8MiB",
    "journal-file-bytes-max": "2MiB",
    "checkpoint-after-bytes": "1MiB",
}


class AgingCluster(Cluster):
    days = 0

    def command(self, broker: int) -> list[str]:
        clock = ["LD_PRELOAD=/usr/$LIB/faketime/libfaketimeMT.so.1", f"FAKETIME=+{self.days}d", "FAKETIME_DONT_FAKE_MONOTONIC=1"]
        return ["env", *clock, *super().command(broker), *(f"--{key}={value}" for key, value in SETTINGS.items())]

    def now_ms(self) -> int:
        return int(1000 * (time.time() + self.days * 86_400))

    def skip_days(self, days: int, *, is_crash: bool) -> float:
        """Restarts all brokers at a later date, because running ones distrust a jump. Returns the CPU-seconds of their startup."""
        before = self.cpu_seconds()
        with ThreadPoolExecutor() as threads:
            list(threads.map(Program.kill if is_crash else Program.stop, self.brokers.values()))
        self.days += days
        for broker, program in self.brokers.items():
            program.command = self.command(broker)
            program.start()
        for broker in VOTERS:
            self.wait_until_in_sync(broker)
        return self.cpu_seconds() - before

    def usage(self) -> dict[str, float]:
        """Returns each measure's highest value among the brokers."""
        brokers = [self._usage_of(broker) for broker in VOTERS]
        return {name: max(usage[name] for usage in brokers) for name in brokers[0]}

    def _usage_of(self, broker: int) -> dict[str, float]:
        process = Path(f"/proc/{self.brokers[broker].pid()}")
        reported = metrics(broker)
        directory = self._scratch / f"broker-{broker}"
        journal = directory / "metadata/journal"
        if sum(map(size_of, journal.iterdir())) > METADATA_JOURNAL_BYTES_MAX:
            raise CheckFailed(f"the metadata journal of broker {broker} exceeds its limit")
        sizes = [size_of(path) for path in directory.rglob("*") if path.parent != journal]
        return {
            "memory MiB": int(re.findall(r"RssAnon:\s*(\d+)", (process / "status").read_text())[0]) / 1024,
            "state KiB": sum(value for name, value in reported.items() if name.startswith("state_memory_bytes")) / 1024,
            "descriptors": len(list((process / "fd").iterdir())),
            "deleted open files": sum(map(is_deleted_segment, (process / "fd").iterdir())),
            "series": len(reported),
            "files": len(sizes),
            "disk MiB": sum(sizes) / 2**20,
            "logs KiB": sum(value for name, value in reported.items() if name.startswith("log_bytes")) / 1024,
        }


def is_deleted_segment(descriptor: Path) -> bool:
    try:
        return descriptor.readlink().name.endswith(".log (deleted)")
    except FileNotFoundError:
        return False


def size_of(path: Path) -> int:
    try:
        return path.stat().st_size
    except FileNotFoundError:
        return 0
