"""Compares Cairn with Apache Kafka, NATS JetStream and a minimal durable server (the floor), in interleaved rounds.

It builds Cairn, and fetches and starts the peers and the clients. The data goes below CAIRN_BENCH_DIR (target). It prints
Markdown tables, and progress on standard error.
"""

import argparse
import contextlib
import fnmatch
import itertools
import os
import shlex
import signal
import subprocess
import sys
import tempfile
from functools import partial
from pathlib import Path

import report
from catalogue import WORKLOADS, Workload
from clusters import FLOOD, ROOT, TARGET, Cairn, Cluster, Floor, Kafka, progress, run
from jetstream import Nats
from warm_up import ColdError, warm_turn, warm_up
from workloads import (
    FLOOR,
    KAFKA,
    NATS,
    SYNCED_KAFKA,
    SYNCED_NATS,
    Figures,
    Run,
    System,
)

# Comparisons that start and warm up clusters of their own, with their arguments. They run only on request.
SCRIPTS = {"transactions": ["4", "3", "rate", "visibility"], "security": []}
PEERS = {"kafka": KAFKA, "kafka-synced": SYNCED_KAFKA, "floor": FLOOR, "nats": NATS, "nats-synced": SYNCED_NATS}


def parse() -> argparse.Namespace:
    names = [*WORKLOADS, *SCRIPTS]
    parser = argparse.ArgumentParser(prog="python3 benches/peers/compare", description=__doc__)
    choices = f"a name, or a pattern such as 'flood-*'. By default: {', '.join(WORKLOADS)}. On request: {', '.join(SCRIPTS)}"
    parser.add_argument("workloads", nargs="*", default=list(WORKLOADS), metavar="WORKLOAD", help=choices)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=2, help="of each run with the generator or franz-go")
    parser.add_argument("--records", type=int, default=250_000, help="of 1 KiB in each bulk run")
    parser.add_argument("--warm-up", type=float, default=600, help="most seconds for Kafka's warm-up, and for repeating one of its turns")
    parser.add_argument("--bin", type=Path, help="a directory with cairn and cairn-broker, to skip the build")
    parser.add_argument("--also", action="append", default=[], metavar="NAME=COMMAND", help="another Cairn broker to compare with")
    parser.add_argument("--peers", default=",".join(PEERS), help="'none', or some of %(default)s")
    parser.add_argument("--write", action="store_true", help="update docs/reference/performance.md, its chart and the README's table")
    options = parser.parse_args()
    if unknown := [pattern for pattern in options.workloads if not fnmatch.filter(names, pattern)]:
        parser.error(f"unknown workload {unknown[0]}: choose from {', '.join(names)}")
    options.workloads = [name for name in names if any(fnmatch.fnmatch(name, pattern) for pattern in options.workloads)]
    peers = [] if options.peers == "none" else options.peers.split(",")
    if unknown := [peer for peer in peers if peer not in PEERS]:
        parser.error(f"unknown peer {unknown[0]}: choose from {', '.join(PEERS)}")
    if options.write and (options.also or set(peers) != set(PEERS)):
        parser.error("--write replaces whole tables, so it needs all peers and no --also")
    options.peers = {PEERS[peer] for peer in peers}
    return options


def publish(options: argparse.Namespace, name: str, block: str) -> None:
    print(block, end="\n\n", flush=True)
    # The page has no block for the security script's output.
    if options.write and name != "security":
        report.write(name, block)


class Comparison:
    """The clusters of one size. A peer starts when a workload first needs it."""

    def __init__(self, options: argparse.Namespace, size: int, stack: contextlib.ExitStack) -> None:
        self.options, self.size, self.stack = options, size, stack
        self.scratch = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="compare-", dir=options.directory)))
        self.builds = []
        self.peers: dict[str, Cluster] = {}
        # None before the warm-up.
        self.kafka_is_warm: bool | None = None
        brokers = {report.CAIRN: shlex.quote(str(options.bin / "cairn-broker")), **dict(also.split("=", 1) for also in options.also)}
        for index, (name, command) in enumerate(brokers.items()):
            cairn = Cairn(size, self.scratch / str(index), shlex.split(command), index)
            self.builds.append(System(name, self.start(cairn)))
            run(options.bin / "cairn", "--broker", cairn.grpc_address, "cluster", "health", "--wait", "1m")

    def start(self, cluster: Cluster) -> Cluster:
        self.stack.callback(cluster.close)
        cluster.start()
        return cluster

    def peer(self, name: str) -> System:
        if name == SYNCED_KAFKA:
            return System(name, self.peer(KAFKA).cluster, ("flush.messages=1",))
        if name not in self.peers:
            progress(f"starting {name}")
            kind = Kafka if name == KAFKA else Floor if name == FLOOR else partial(Nats, syncs=name == SYNCED_NATS)
            self.peers[name] = self.start(kind(self.size, self.scratch / name.replace(", ", "-")))
        return System(name, self.peers[name])

    def bench(self, system: System) -> Run:
        return Run(system, self.options.seconds, self.options.records, self.options.bin / "cairn", self.scratch)

    def require_warm(self, kafka: Kafka) -> None:
        if self.kafka_is_warm is None:
            self.kafka_is_warm = False
            publish(self.options, f"warm-up-{self.size}", warm_up(kafka, self.bench(self.peer(KAFKA)), self.options.warm_up))
            self.kafka_is_warm = True
        if not self.kafka_is_warm:
            raise ColdError("Kafka did not finish its warm-up")

    def turn(self, workload: Workload, system: System) -> Figures:
        measure = partial(workload.measure, self.bench(system))
        if workload.needs_warm_up and isinstance(system.cluster, Kafka):
            return warm_turn(system.cluster, measure, self.options.warm_up)
        return measure()

    def measure(self, name: str) -> str:
        """Returns the workload's table. Each round starts with another system."""
        workload = WORKLOADS[name]
        systems = self.builds + [self.peer(peer) for peer in workload.peers if peer in self.options.peers]
        for system in systems:
            if workload.needs_warm_up and isinstance(system.cluster, Kafka):
                self.require_warm(system.cluster)
        rounds: report.Rounds = {system.name: [] for system in systems}
        for first in range(self.options.rounds):
            for system in (systems[(first + turn) % len(systems)] for turn in range(len(systems))):
                figures = self.turn(workload, system)
                rounds[system.name].append(figures)
                progress(f"{name}, {system.name}: " + "; ".join(f"{label} {report.number(value)}" for label, value in figures.items()))
        return report.table(workload.title, rounds)


def run_script(options: argparse.Namespace, name: str) -> str:
    progress(f"running {name}.sh")
    run(ROOT / "tests/interop/install", "python", "java")
    variables = [f"CAIRN_BIN={options.bin}", f"CAIRN_BENCH_DIR={options.directory}", f"KAFKA_WARM_UP_SECONDS={options.warm_up:.0f}"]
    output = run("env", *variables, ROOT / f"benches/peers/{name}.sh", *SCRIPTS[name]).strip()
    if name == "transactions" and "stopped getting faster" not in output:
        raise ColdError("Kafka did not finish its warm-up")
    return output


def build(options: argparse.Namespace) -> None:
    cargo = ["cargo", "build", "--release", "--locked"]
    if options.bin is None:
        subprocess.run([*cargo, "-p", "cairn-broker", "-p", "cairn-cli"], cwd=ROOT, check=True)
    options.bin = (options.bin or TARGET / "release").resolve()
    # In a directory of its own, the generator does not wait for another build's lock.
    subprocess.run([*cargo, "--quiet", "-p", "cairn-flood", "--target-dir", FLOOD.parents[1]], cwd=ROOT, check=True)
    run(ROOT / "tests/interop/install", "go", *(["python"] if "failover-3" in options.workloads else []))


def main() -> None:
    options = parse()
    options.directory = Path(os.environ.get("CAIRN_BENCH_DIR", TARGET)).resolve()
    for variable in [name for name in os.environ if name.startswith("CAIRN_")]:
        del os.environ[variable]
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    build(options)
    failed = []
    for size, names in itertools.groupby(options.workloads, lambda name: WORKLOADS[name].brokers if name in WORKLOADS else None):
        with contextlib.ExitStack() as stack:
            measure = Comparison(options, size, stack).measure if size else partial(run_script, options)
            for name in names:
                try:
                    publish(options, name, measure(name))
                except (RuntimeError, TimeoutError) as error:
                    progress(f"{name} failed: {error}")
                    failed.append(name)
    if failed:
        sys.exit(f"no table for: {' '.join(failed)}")


if __name__ == "__main__":
    main()
