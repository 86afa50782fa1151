"""Measures functions beside Kafka Streams with exactly_once_v2, in interleaved rounds, and prints Markdown tables.

CAIRN_BIN names the directory that has cairn-broker and cairn (target/release). The data goes below TMPDIR. Needs Java,
Maven and Go, and root to download the compiler for the modules.
"""

import argparse
import copy
import os
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from statistics import median

sys.path.insert(0, str(Path(__file__).resolve().parent / "compare"))
import report
from clusters import (
    ROOT,
    TARGET,
    Cairn,
    Cluster,
    Kafka,
    cpu_seconds,
    progress,
    run,
    wait_until,
)
from warm_up import WINDOW, compilers_first, is_warm, with_compiler_cores
from workloads import Figures

BINARIES = Path(os.environ.get("CAIRN_BIN", TARGET / "release")).resolve()
CLIENT, MODULES, JARS = TARGET / "interop/go/functions", TARGET / "interop/modules", TARGET / "interop/streams"
STREAMS = "Kafka Streams"
# The arguments of `cairn function deploy`, by the function's name.
CODE = {
    "jq": ("--jq", 'select(.region == "eu")'),
    "rust": ("--wasm", str(MODULES / "filter.wasm")),
    "go": ("--wasm", str(MODULES / "redact.wasm")),
}
# Each table's title, its function, and the application in StreamsFilter.java that does the same work.
FILTERS = (("JSON filter, jq", "jq", "json"), ("byte filter, Rust", "rust", "bytes"))


@contextmanager
def running(*command: str | Path) -> Iterator[subprocess.Popen[str]]:
    with subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=sys.stderr, text=True) as process:
        try:
            yield process
        finally:
            process.kill()


def children(pid: int) -> list[int]:
    found = []
    for status in Path("/proc").glob("[0-9]*/stat"):
        with suppress(FileNotFoundError, ProcessLookupError):
            if int(status.read_text().rsplit(")", 1)[1].split()[1]) == pid:
                found.append(int(status.parent.name))
    return found


def family_cpu_seconds(pid: int) -> float:
    """The CPU time of a process and of its children, including those that have ended."""
    user, system = Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()[13:15]
    return sum(map(cpu_seconds, (pid, *children(pid)))) + (int(user) + int(system)) / os.sysconf("SC_CLK_TCK")


def client(cluster: Cluster, name: str, command: str, **flags: object) -> list[str]:
    flags = {"brokers": cluster.addresses, "replicas": cluster.size, "name": name, **flags}
    return [str(CLIENT), *(f"-{flag}={value}" for flag, value in flags.items()), command]


@contextmanager
def dialogue(command: list[str]) -> Iterator[tuple[Callable[[], None], Callable[[], str]]]:
    """Runs the client. Yields a function that sends it an empty line, and one that reads its next line."""
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:

        def receive() -> str:
            if process.stdout is None or not (line := process.stdout.readline()):
                raise RuntimeError(f"{' '.join(command)} failed")
            return str(line)

        try:
            yield partial(print, file=process.stdin, flush=True), receive
        except BaseException:
            process.kill()
            raise
    if process.returncode:
        raise RuntimeError(f"{' '.join(command)} failed")


@dataclass(frozen=True)
class Filter:
    """A running function or Streams application."""

    cluster: Cluster
    name: str
    group: str
    pid: int

    def turn(self, records: int) -> Figures:
        """The backlog becomes readable at once, when its transaction commits. The client checks every output afterwards."""
        with dialogue(client(self.cluster, self.name, "backlog", group=self.group, count=records)) as (send, receive):
            receive()
            run("sync", "-f", self.cluster.directory)
            own, brokers = family_cpu_seconds(self.pid), self.cluster.cpu_seconds()
            send()
            seconds = float(receive())
            own, brokers = family_cpu_seconds(self.pid) - own, self.cluster.cpu_seconds() - brokers
        return {"records/s": records / seconds, "processor CPU, µs per record": own / records * 1e6, "broker CPU, µs per record": brokers / records * 1e6}


class Bench:
    """One Cairn cluster."""

    def __init__(self, options: argparse.Namespace, stack: ExitStack) -> None:
        self.options, self.title = options, "one broker" if options.brokers == 1 else "three brokers"
        self.scratch = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="functions-")))
        self.cluster = stack.enter_context(closing(Cairn(options.brokers, self.scratch / "cairn", [str(BINARIES / "cairn-broker")], 0)))
        self.cluster.start()
        self.cairn = (str(BINARIES / "cairn"), "--profile=", "--broker", self.cluster.grpc_address)
        run(*self.cairn, "cluster", "health", "--wait", "1m")

    def deploy(self, name: str, code: str, *flags: str) -> None:
        run(*client(self.cluster, name, "create"))
        run(*self.cairn, "function", "deploy", name, "--from", f"{name}-input", "--to", f"{name}-output", *CODE[code], *flags)

    def start_streams(self, stack: ExitStack) -> dict[str, Filter]:
        """Starts Kafka, and both applications in one JVM."""
        run("mvn", "-q", "-B", "-f", ROOT / "tests/interop/frameworks/streams/pom.xml", "dependency:copy-dependencies", f"-DoutputDirectory={JARS}")
        kafka = stack.enter_context(closing(Kafka(self.options.brokers, self.scratch / "kafka")))
        kafka.start()
        names = [application for _, _, application in FILTERS]
        for name in names:
            run(*client(kafka, name, "create"))
        java = ["java", "-Xms1g", "-Xmx1g", "-XX:+UseParallelGC", "-Dorg.slf4j.simpleLogger.defaultLogLevel=error", "-cp", f"{JARS}/*"]
        pid = stack.enter_context(running(*java, Path(__file__).with_name("StreamsFilter.java"), kafka.addresses, self.scratch / "state")).pid
        applications = {name: Filter(kafka, name, name, pid) for name in names}
        machines = copy.copy(kafka)
        machines.pids = {**kafka.pids, 0: pid}
        self.warm_up(machines, list(applications.values()))
        return applications

    def warm_up(self, machines: Kafka, applications: list[Filter]) -> None:
        """Repeats the turns until the JVMs stop getting faster, or until the time limit. Reports which it was."""
        started, rates, cores = time.monotonic(), list[float](), list[float]()
        with compilers_first(machines):
            while not rates or not is_warm(rates, cores) and time.monotonic() - started < self.options.warm_up:
                figures, used = with_compiler_cores(machines, partial(applications[len(rates) % len(applications)].turn, self.options.records))
                rates.append(figures["records/s"])
                cores.append(used)
                progress(f"{STREAMS}' warm-up: {rates[-1]:,.0f} records/s, compilers on {used:.2f} cores")
        outcome = "had stopped getting faster" if is_warm(rates, cores) else "was NOT YET WARM (raise --warm-up)"
        seconds, recent = time.monotonic() - started, median(cores[-WINDOW:])
        print(f"{STREAMS} with {self.title} {outcome} after {seconds:.0f} s, with the compilers on {recent:.2f} cores.\n", flush=True)

    def measure(self, title: str, filters: dict[str, Filter]) -> None:
        """Prints one table. Each round starts with another system, and the first round does not count."""
        names, rounds = list(filters), report.Rounds({name: [] for name in filters})
        for first in range(self.options.rounds + 1):
            for name in (names[(first + turn) % len(names)] for turn in range(len(names))):
                rounds[name].append(figures := filters[name].turn(self.options.records))
                progress(f"{title}, {name}: " + "; ".join(f"{label} {report.number(value)}" for label, value in figures.items()))
        print(report.table(f"{title}, {self.title}", {name: figures[1:] for name, figures in rounds.items()}), end="\n\n", flush=True)


def rate(bench: Bench) -> None:
    """One worker, or one thread of Kafka Streams, keeps half of a backlog of 100-byte records."""
    with ExitStack() as stack:
        streams = bench.start_streams(stack) if bench.options.peers == "kafka" else {}
        worker = stack.enter_context(running(*bench.cairn, "function", "worker"))
        for title, function, application in FILTERS:
            bench.deploy(function, function)
            filters = {report.CAIRN: Filter(bench.cluster, function, f"cairn-function-{function}", worker.pid)}
            bench.measure(title, filters | ({STREAMS: streams[application]} if streams else {}))


def idle(bench: Bench) -> None:
    """A function that has scaled to zero receives a record, and then a second one."""
    rows = [[f"first output, {bench.title}", "scaled to zero: median, ms", "maximum, ms", "running: median, ms"]]
    with running(*bench.cairn, "function", "worker", "--pool", "idle", "--idle-timeout", "1s") as worker:
        for code in CODE:
            bench.deploy(f"idle-{code}", code, "--pool", "idle")
            cold, warm = list[float](), list[float]()
            with dialogue(client(bench.cluster, f"idle-{code}", "latency")) as (send, receive):
                # The first record waits for the worker to find the function and join its group.
                send()
                receive()
                for _ in range(bench.options.samples):
                    wait_until(lambda: not children(worker.pid), "the function to scale to zero")
                    for samples in (cold, warm):
                        time.sleep(0.2)
                        send()
                        samples.append(float(receive()) * 1000)
                    progress(f"{code}: {cold[-1]:.0f} ms from zero, {warm[-1]:.0f} ms when running")
            rows.append([code, *map(report.number, (median(cold), max(cold), median(warm)))])
    print(report.markdown(rows), end="\n\n", flush=True)


ROWS = {row.__name__: row for row in (idle, rate)}


def parse() -> argparse.Namespace:
    rows = "\n".join(f"  {name:8} {row.__doc__}" for name, row in ROWS.items())
    parser = argparse.ArgumentParser(description=__doc__, epilog=f"rows:\n{rows}", formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("rows", nargs="*", metavar="ROW", default=list(ROWS), help="default: all")
    parser.add_argument("--brokers", type=int, choices=(1, 3), default=1)
    parser.add_argument("--peers", choices=("kafka", "none"), default="kafka")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--records", type=int, default=500_000, help="in a turn of rate (%(default)s)")
    parser.add_argument("--samples", type=int, default=5, help="for each function of idle (%(default)s)")
    parser.add_argument("--warm-up", type=float, default=100, help="most seconds for the warm-up of Kafka Streams (%(default)s)")
    options = parser.parse_args()
    if unknown := set(options.rows) - set(ROWS):
        parser.error(f"there is no row {min(unknown)}: use {', '.join(ROWS)}")
    return options


def main() -> None:
    options = parse()
    for variable in [name for name in os.environ if name.startswith("CAIRN_")]:
        del os.environ[variable]
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    run(ROOT / "tests/interop/install", "go")
    run(ROOT / "tests/interop/modules/build", MODULES)
    with ExitStack() as stack:
        bench = Bench(options, stack)
        for name in options.rows:
            ROWS[name](bench)


if __name__ == "__main__":
    main()
