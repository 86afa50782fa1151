"""Compares Cairn with Apache Kafka, NATS JetStream and a minimal durable server (the floor), in interleaved rounds.

It builds Cairn, and fetches and starts the peers and the clients. The data goes below CAIRN_BENCH_DIR (target). It prints
Markdown tables, and progress on standard error. The workloads on volumes and the slow link need root.
"""

import argparse
import contextlib
import fnmatch
import itertools
import os
import shlex
import subprocess
import sys
import tempfile
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from pathlib import Path

import background
import network
import on_volumes
import report
import slow_machine
import volume
from catalogue import WORKLOADS, Workload
from clusters import (
    FLOOD,
    LAUNCHER,
    LOOPBACK,
    ROOT,
    TARGET,
    Cairn,
    Cluster,
    Floor,
    Hosts,
    Kafka,
    progress,
    run,
    stop_on_signals,
)
from jetstream import Nats
from warm_up import ColdError, warm_turn, warm_up
from workloads import (
    ASYNC_CAIRN,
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
SYSTEMS = {"cairn": report.CAIRN, "async": ASYNC_CAIRN, "kafka": KAFKA, "kafka-synced": SYNCED_KAFKA, "floor": FLOOR, "nats": NATS, "nats-synced": SYNCED_NATS}
# Systems that are another system with a topic setting.
VARIANTS = {ASYNC_CAIRN: (report.CAIRN, "durability=async"), SYNCED_KAFKA: (KAFKA, "flush.messages=1")}
ROUNDS = 3


def parse() -> argparse.Namespace:
    names = [*WORKLOADS, *SCRIPTS]
    parser = argparse.ArgumentParser(prog="python3 benches/peers/compare", description=__doc__)
    choices = f"a name, or a pattern such as 'flood-*'. By default: {', '.join(WORKLOADS)}. On request: {', '.join(SCRIPTS)}"
    parser.add_argument("workloads", nargs="*", default=list(WORKLOADS), metavar="WORKLOAD", help=choices)
    parser.add_argument("--rounds", type=int, default=ROUNDS)
    parser.add_argument("--seconds", type=float, help="of each run with the generator or franz-go, in place of the workload's own")
    parser.add_argument("--records", type=int, default=250_000, help="of 1 KiB in each bulk run")
    parser.add_argument("--warm-up", type=float, default=600, help="most seconds for each warm-up, and for repeating one of Kafka's turns; 0 skips both")
    parser.add_argument("--read-ahead", type=int, metavar="KIB", help="of each volume, in place of the kernel's default")
    parser.add_argument("--bin", type=Path, help="a directory with cairn and cairn-broker, to skip their build")
    parser.add_argument("--broker", type=Path, help="cairn-broker, if it is not in that directory")
    parser.add_argument("--cli", type=Path, help="cairn, likewise; only own-1, bulk-partitions-1 and catch-up-3 measure with it")
    parser.add_argument("--no-build", action="store_true", help="build and install nothing, not even the load generators")
    parser.add_argument("--also", action="append", default=[], metavar="NAME=COMMAND", help="another Cairn broker to compare with")
    parser.add_argument("--systems", default=",".join(SYSTEMS), help="some of %(default)s")
    parser.add_argument("--write", action="store_true", help="replace the tables in benches/RESULTS.md, the performance page and the README, and the chart")
    options = parser.parse_args()
    if unknown := [pattern for pattern in options.workloads if not fnmatch.filter(names, pattern)]:
        parser.error(f"unknown workload {unknown[0]}: choose from {', '.join(names)}")
    options.workloads = [name for name in names if any(fnmatch.fnmatch(name, pattern) for pattern in options.workloads)]
    systems = options.systems.split(",")
    if unknown := [system for system in systems if system not in SYSTEMS]:
        parser.error(f"unknown system {unknown[0]}: choose from {', '.join(SYSTEMS)}")
    if options.write and (options.also or options.read_ahead is not None or not options.warm_up or "cairn" not in systems):
        parser.error("--write needs the system cairn, a warm-up, and neither --also nor --read-ahead")
    if options.rounds < 1 or not all("=" in also for also in options.also):
        parser.error("--rounds must be at least 1, and --also must be NAME=COMMAND")
    if (options.broker or options.cli) and set(options.workloads) & set(SCRIPTS):
        parser.error(f"{' and '.join(SCRIPTS)} take their programs only from --bin")
    options.also = dict(also.split("=", 1) for also in options.also)
    options.systems = {*(SYSTEMS[system] for system in systems), *options.also}
    return options


def publish(options: argparse.Namespace, name: str, block: str) -> None:
    print(block, end="\n\n", flush=True)
    # The page has no block for the security script's output.
    if options.write and name != "security":
        report.write(name, block)


def title(workload: Workload, rounds: int, seconds: float) -> str:
    """Names whatever differs from the page's method, so that the note also reaches the README and the chart."""
    notes = [f"{rounds} round{'s' * (rounds > 1)}"] * (rounds != ROUNDS) + [f"{seconds:g} s"] * (seconds != workload.seconds)
    return f"{workload.title} ({', '.join(notes)})" if notes else workload.title


class Comparison:
    """The clusters of one size, on the local disk or on volumes. Each starts when a workload first needs it."""

    def __init__(self, options: argparse.Namespace, size: int, has_volumes: bool, stack: contextlib.ExitStack, hosts: Hosts = LOOPBACK) -> None:
        self.options, self.size, self.has_volumes, self.stack, self.hosts = options, size, has_volumes, stack, hosts
        self.scratch = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="compare-", dir=options.directory)))
        self.builds = {report.CAIRN: shlex.quote(str(options.broker)), **options.also}
        self.systems: dict[str, System] = {}
        self.before_next_turn: list[Callable[[], None]] = []
        # None before the warm-up.
        self.kafka_is_warm: bool | None = None
        self.warm_for_keyed: set[str] = set()

    def new_cluster(self, name: str) -> Cluster:
        directory = Path(tempfile.mkdtemp(dir=self.scratch)) / "cluster"
        if name in self.builds:
            return Cairn(self.size, directory, shlex.split(self.builds[name]), list(self.builds).index(name), self.hosts)
        if name == KAFKA:
            # In production, Kafka's controllers do not share a broker's volume.
            metadata = f"metadata.log.dir={directory}/run/{{broker}}/metadata"
            return Kafka(self.size, directory, (metadata, "log.retention.check.interval.ms=5000") * self.has_volumes, self.hosts)
        return Floor(self.size, directory) if name == FLOOR else Nats(self.size, directory, syncs=name == SYNCED_NATS)

    def start(self, name: str) -> System:
        progress(f"starting {name}")
        cluster = self.new_cluster(name)
        with contextlib.ExitStack() as stack:
            brokers = range(1, self.size + 1) if self.has_volumes else ()
            limits = volume.Limits(read_ahead_kib=self.options.read_ahead)
            volumes = [stack.enter_context(volume.mounted(cluster.data_directory(broker), limits)) for broker in brokers]
            stack.callback(cluster.close)
            for each in volumes:
                (each.directory / "lost+found").rmdir()
                stack.callback(each.set_limited, False)
            cluster.start()
            if isinstance(cluster, Cairn):
                run(self.options.cli, "--broker", cluster.grpc_address, "cluster", "health", "--wait", "1m")
            system = System(name, cluster, volumes=volumes)
            if isinstance(cluster, Kafka) and volumes and self.options.warm_up:
                on_volumes.warm_up(cluster, self.bench(system), self.options.warm_up)
            self.stack.push(stack.pop_all())
        return system

    def system(self, name: str) -> System:
        if name in VARIANTS:
            base, setting = VARIANTS[name]
            return replace(self.system(base), name=name, settings=(setting,))
        if name not in self.systems:
            self.systems[name] = self.start(name)
        return self.systems[name]

    def bench(self, system: System, seconds: float = Workload.seconds) -> Run:
        return Run(system, seconds, self.options.records, self.options.cli, self.scratch, self.before_next_turn)

    def require_warm(self, kafka: Kafka) -> None:
        if self.kafka_is_warm is None:
            self.kafka_is_warm = False
            progress(warm_up(kafka, self.bench(self.system(KAFKA)), self.options.warm_up))
            self.kafka_is_warm = True
        if not self.kafka_is_warm:
            raise ColdError("Kafka did not finish its warm-up")

    def turn(self, workload: Workload, system: System, seconds: float) -> Figures:
        while self.before_next_turn:
            self.before_next_turn.pop()()
        measure = partial(workload.measure, self.bench(system, seconds))
        if workload.needs_warm_up and self.options.warm_up and isinstance(system.cluster, Kafka):
            return warm_turn(system.cluster, measure, self.options.warm_up)
        return measure()

    def shared_turns(self, workload: Workload, names: list[str], seconds: float) -> Callable[[str], Figures]:
        """Starts and warms up the systems. Returns a function that gives one of them a turn."""
        for system in [self.system(name) for name in names]:
            if workload.needs_warm_up and self.options.warm_up and isinstance(system.cluster, Kafka):
                self.require_warm(system.cluster)
            if workload.is_keyed and self.options.warm_up and system.name not in self.warm_for_keyed:
                background.warm_up(self.bench(system), self.options.warm_up)
                self.warm_for_keyed.add(system.name)
        return lambda name: self.turn(workload, self.system(name), seconds)

    def turn_on_new_cluster(self, workload: Workload, name: str, seconds: float) -> Figures:
        if name == KAFKA:
            # The launcher cannot download from within a network namespace.
            run(LAUNCHER, "install")
        with contextlib.ExitStack() as stack:
            hosts = stack.enter_context(network.with_remote_broker(self.size, slow_machine.SLOW_BROKER)) if workload.has_link else LOOPBACK
            comparison = Comparison(self.options, self.size, self.has_volumes, stack, hosts)
            system = comparison.system(name)
            if self.options.warm_up and isinstance(system.cluster, Kafka):
                slow_machine.warm_up(system.cluster, comparison.bench(system), self.options.warm_up)
            return comparison.turn(workload, system, seconds)

    def measure(self, name: str) -> str:
        """Returns the workload's table. Each round starts with another system."""
        workload = WORKLOADS[name]
        seconds = self.options.seconds or workload.seconds
        systems = [each for each in (*self.builds, *workload.peers) if each in self.options.systems]
        if not systems:
            raise RuntimeError("none of the chosen systems takes part")
        take_turn = partial(self.turn_on_new_cluster, workload, seconds=seconds) if workload.has_slow_broker else self.shared_turns(workload, systems, seconds)
        rounds: report.Rounds = {system: [] for system in systems}
        for first in range(self.options.rounds):
            for system in (systems[(first + turn) % len(systems)] for turn in range(len(systems))):
                figures = take_turn(system)
                rounds[system].append(figures)
                progress(f"{name}, {system}: " + "; ".join(f"{label} {report.number(value)}" for label, value in figures.items()))
        return report.table(title(workload, self.options.rounds, seconds), rounds)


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
    if not (options.no_build or options.bin or (options.broker and options.cli)):
        subprocess.run([*cargo, "-p", "cairn-broker", "-p", "cairn-cli"], cwd=ROOT, check=True)
    options.bin = (options.bin or TARGET / "release").resolve()
    options.broker = (options.broker or options.bin / "cairn-broker").resolve()
    options.cli = (options.cli or options.bin / "cairn").resolve()
    if options.no_build:
        return
    # In a directory of its own, the generator does not wait for another build's lock.
    subprocess.run([*cargo, "--quiet", "-p", "cairn-flood", "--target-dir", FLOOD.parents[1]], cwd=ROOT, check=True)
    run(ROOT / "tests/interop/install", "go", *(["python"] if "failover-3" in options.workloads else []))


def main() -> None:
    options = parse()
    options.directory = Path(os.environ.get("CAIRN_BENCH_DIR", TARGET)).resolve()
    for variable in [name for name in os.environ if name.startswith("CAIRN_")]:
        del os.environ[variable]
    stop_on_signals()
    build(options)
    failed = []
    # A workload with a slow broker needs the ports of the shared clusters, so it begins a new group.
    setups = {name: (workload.brokers, workload.has_volumes, workload.has_slow_broker) for name, workload in WORKLOADS.items()}
    for setup, names in itertools.groupby(options.workloads, setups.get):
        with contextlib.ExitStack() as stack:
            measure = Comparison(options, setup[0], setup[1], stack).measure if setup else partial(run_script, options)
            for name in names:
                try:
                    publish(options, name, measure(name))
                except (RuntimeError, TimeoutError) as error:
                    progress(f"{name} failed: {error}")
                    failed.append(name)
    if failed:
        sys.exit(f"no table for: {' '.join(failed)}")


if __name__ == "__main__":
    try:
        main()
    except KeyboardInterrupt:
        sys.exit("interrupted")
