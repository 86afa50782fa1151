"""Measures sealing and verification beside plain consuming, in interleaved rounds, and prints Markdown tables.

CAIRN_BIN names the directory that has cairn-broker and cairn (target/release). The data and the evidence go below TMPDIR.
"""

import argparse
import itertools
import json
import os
import resource
import signal
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent / "compare"))
import report
from clusters import TARGET, Cairn, progress, run
from workloads import Figures

BINARIES = Path(os.environ.get("CAIRN_BIN", TARGET / "release")).resolve()
TOPIC, PARTITIONS, RECORD_BYTES = "audit", 6, 100
SEAL, VERIFY, CONSUME = "seal", "verify", "consume"


def children_cpu_seconds() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


class Bench:
    """A broker with a filled topic, and evidence for it. Each turn returns the number of records that it has processed."""

    def __init__(self, broker: Cairn, scratch: Path, records: int) -> None:
        self.broker, self.scratch, self.records = broker, scratch, records
        self.key = scratch / "seal.key"
        self.directories = (scratch / f"evidence-{number}" for number in itertools.count())
        self.cairn("cluster", "health", "--wait", "1m")
        self.cairn("topic", "create", TOPIC, "--partitions", PARTITIONS)
        self.cairn("bench", "produce", TOPIC, "--records", records, "--record-size", RECORD_BYTES)
        self.public_key = json.loads(self.cairn("seal", "keygen", "example.com", "--key", self.key))["public_key"]
        self.seal()

    def cairn(self, *words: object) -> str:
        """Returns the last line of the command's JSON output."""
        options = ["--profile=", "--broker", self.broker.grpc_address, "--output", "json"]
        return run(BINARIES / "cairn", *options, *map(str, words)).splitlines()[-1]

    def seal(self) -> int:
        output = self.cairn("seal", "run", TOPIC, "--key", self.key, "--dir", next(self.directories), "--until-end")
        return int(json.loads(output)["records"])

    def verify(self) -> int:
        output = self.cairn("seal", "verify", TOPIC, "--public-key", self.public_key, "--dir", self.scratch / "evidence-0")
        return int(json.loads(output)["records"])

    def consume(self) -> int:
        return int(json.loads(self.cairn("bench", "consume", TOPIC, "--records", self.records))["records"])

    def time(self, turn: Callable[[], int]) -> Figures:
        run("sync", "-f", self.scratch)
        started, cpu = time.monotonic(), children_cpu_seconds()
        if (records := turn()) < self.records:
            raise RuntimeError(f"{turn.__name__} processed {records} of {self.records} records")
        seconds, cpu = time.monotonic() - started, children_cpu_seconds() - cpu
        return {"records/s": records / seconds, "client CPU, µs per record": cpu / records * 1e6}

    def measure(self, count: int) -> None:
        """Each round starts with another command, and the first round does not count."""
        turns = {SEAL: self.seal, VERIFY: self.verify, CONSUME: self.consume}
        names, rounds = list(turns), report.Rounds({name: [] for name in turns})
        for first in range(count + 1):
            for name in (names[(first + turn) % len(names)] for turn in range(len(names))):
                rounds[name].append(figures := self.time(turns[name]))
                progress(f"{name}: " + "; ".join(f"{label} {report.number(value)}" for label, value in figures.items()))
        for title, name in (("sealing", SEAL), ("verification", VERIFY)):
            print(report.table(title, {each: rounds[each][1:] for each in (name, CONSUME)}), end="\n\n", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--records", type=int, default=3_000_000, help="in the topic (%(default)s)")
    options = parser.parse_args()
    for variable in [name for name in os.environ if name.startswith("CAIRN_")]:
        del os.environ[variable]
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    with (
        tempfile.TemporaryDirectory(prefix="seal-") as scratch,
        closing(Cairn(1, Path(scratch) / "cairn", [str(BINARIES / "cairn-broker")], 0)) as broker,
    ):
        broker.start()
        Bench(broker, Path(scratch), options.records).measure(options.rounds)


if __name__ == "__main__":
    main()
