"""Compares Cairn with Apache Kafka on this machine, in interleaved rounds. Prints Markdown tables, and progress on standard error.

It builds Cairn, and fetches and starts Kafka and the clients. The data goes below CAIRN_BENCH_DIR (target).
"""

import argparse
import contextlib
import os
import re
import shlex
import signal
import subprocess
import sys
import tempfile
import time
from pathlib import Path

import report
from clusters import ROOT, Cairn, Kafka, run
from workloads import TARGET, WORKLOADS, Run, System, Workload

# Comparisons that need clusters of their own.
SCRIPTS = {"transactions": ROOT / "benches/peers/transactions.sh", "security": ROOT / "benches/peers/security.sh"}
PAGE = ROOT / "docs/reference/performance.md"
# Kafka is warm once this many consecutive runs were less than this much faster than every earlier one. Three JVMs
# on a few cores improve by less than the noise from one run to the next, for minutes.
STEADY_RUNS, STEADY_GAIN = 8, 1.03


def parse() -> argparse.Namespace:
    names = [*WORKLOADS, *SCRIPTS]
    parser = argparse.ArgumentParser(prog="python3 benches/peers/compare", description=__doc__)
    parser.add_argument("workloads", nargs="*", metavar="WORKLOAD", help=f"all by default: {', '.join(names)}")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=5, help="of each run with small records")
    parser.add_argument("--records", type=int, default=500_000, help="of 1 KiB in each bulk run")
    parser.add_argument("--warm-up", type=float, default=1200, help="most seconds for Kafka's warm-up, for each cluster size")
    parser.add_argument("--bin", type=Path, help="a directory with cairn and cairn-broker, to skip the build")
    parser.add_argument("--also", action="append", default=[], metavar="NAME=COMMAND", help="another Cairn broker to compare with")
    parser.add_argument("--no-kafka", action="store_true")
    parser.add_argument("--write", action="store_true", help="update the tables in docs/reference/performance.md, and their chart")
    options = parser.parse_args()
    if unknown := set(options.workloads) - set(names):
        parser.error(f"unknown workload {unknown.pop()}: choose from {', '.join(names)}")
    options.workloads = [name for name in names if name in (options.workloads or names)]
    return options


def progress(message: str) -> None:
    print(f"{time.strftime('%T')} {message}", file=sys.stderr)


class Comparison:
    """The clusters of one size."""

    def __init__(self, options: argparse.Namespace, size: int, wants_kafka: bool, stack: contextlib.ExitStack) -> None:
        self.options = options
        self.scratch = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="compare-", dir=options.directory)))
        self.systems = []
        brokers = {"Cairn": shlex.quote(str(options.bin / "cairn-broker")), **dict(also.split("=", 1) for also in options.also)}
        for index, (name, command) in enumerate(brokers.items()):
            cairn = Cairn(size, self.scratch / str(index), shlex.split(command), index)
            stack.callback(cairn.close)
            run(options.bin / "cairn", "--broker", cairn.grpc_address, "cluster", "health", "--wait", "1m")
            self.systems.append(System(name, cairn))
        self.kafka: list[System] = []
        if wants_kafka:
            progress("starting Kafka")
            kafka = Kafka(size, self.scratch / "kafka")
            stack.callback(kafka.close)
            self.kafka = [System(report.KAFKA, kafka), System("Kafka, synced", kafka, ("flush.messages=1",))]

    def bench(self, system: System, seconds: float) -> Run:
        return Run(system, seconds, self.options.records, self.options.bin / "cairn", self.scratch)

    def warm_up(self) -> str:
        """Runs Kafka until it stops getting faster. Returns a sentence for the report."""
        bench, started = self.bench(self.kafka[0], 10), time.monotonic()
        WORKLOADS["java-1"].measure(bench)
        best, steady = 0.0, 0
        while steady < STEADY_RUNS and time.monotonic() - started < self.options.warm_up:
            rate = WORKLOADS["small-1"].measure(bench)["records/s"]
            progress(f"Kafka's warm-up: {rate:.0f} records/s")
            best, steady = max(best, rate), steady + 1 if rate < best * STEADY_GAIN else 0
        state = "had stopped getting faster" if steady == STEADY_RUNS else "**was still getting faster**"
        brokers = "one broker" if bench.system.cluster.size == 1 else "three brokers"
        return f"Kafka with {brokers} {state} after {time.monotonic() - started:.0f} s of warm-up."

    def measure(self, name: str, workload: Workload) -> report.Rounds:
        """Each round starts with another system."""
        systems = self.systems + self.kafka[: workload.has_kafka + workload.has_synced_kafka]
        rounds: report.Rounds = {system.name: [] for system in systems}
        for first in range(self.options.rounds):
            for system in (systems[(first + turn) % len(systems)] for turn in range(len(systems))):
                figures = workload.measure(self.bench(system, self.options.seconds))
                rounds[system.name].append(figures)
                progress(f"{name}, {system.name}: " + "; ".join(f"{label} {report.number(value)}" for label, value in figures.items()))
        return rounds


def write(blocks: dict[str, str]) -> None:
    """Replaces the text between each block's markers."""
    text = PAGE.read_text()
    # The security script prints text, which the page summarizes.
    for name, block in ((name, block) for name, block in blocks.items() if name != "security"):
        found = re.search(rf"<!-- {name} -->\n(.*?)<!-- end -->", text, re.DOTALL)
        if found is None:
            sys.exit(f"{PAGE} has no marker <!-- {name} -->")
        text = f"{text[: found.start(1)]}\n{block}\n\n{text[found.end(1) :]}"
    PAGE.write_text(text)


def main() -> None:
    options = parse()
    options.directory = Path(os.environ.get("CAIRN_BENCH_DIR", TARGET)).resolve()
    for variable in [name for name in os.environ if name.startswith("CAIRN_")]:
        del os.environ[variable]
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    if options.bin is None:
        subprocess.run(["cargo", "build", "--release", "--locked", "-p", "cairn-broker", "-p", "cairn-cli"], cwd=ROOT, check=True)
        options.bin = TARGET / "release"
    options.bin = options.bin.resolve()
    run(ROOT / "tests/interop/install", "python", "go")
    blocks, results = {}, {}
    for size in (1, 3):
        chosen = {name: workload for name, workload in WORKLOADS.items() if name in options.workloads and workload.brokers == size}
        if not chosen:
            continue
        with contextlib.ExitStack() as stack:
            wants_kafka = not options.no_kafka and any(workload.has_kafka for workload in chosen.values())
            comparison = Comparison(options, size, wants_kafka, stack)
            if wants_kafka:
                blocks[f"warm-up-{size}"] = comparison.warm_up()
            for name, workload in chosen.items():
                results[workload.title] = comparison.measure(name, workload)
                blocks[name] = report.table(workload.title, results[workload.title])
    for name in (name for name in SCRIPTS if name in options.workloads and not options.no_kafka):
        progress(f"running {SCRIPTS[name].name}")
        run(ROOT / "tests/interop/install", "java")
        blocks[name] = run("env", f"CAIRN_BIN={options.bin}", f"CAIRN_BENCH_DIR={options.directory}", SCRIPTS[name]).strip()
    print("\n\n".join(blocks.values()))
    if options.write:
        write(blocks)
        if all(name in blocks for name, workload in WORKLOADS.items() if workload.has_kafka):
            PAGE.with_suffix(".svg").write_text(report.chart(results))


if __name__ == "__main__":
    main()
