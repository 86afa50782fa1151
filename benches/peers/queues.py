"""Measures share groups beside Apache Kafka and NATS JetStream, in interleaved rounds, and prints Markdown tables.

CAIRN_BIN names the directory that has cairn-broker and cairn (target/release). The data goes below TMPDIR. Needs Java,
Maven and Go.
"""

import argparse
import itertools
import json
import os
import re
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import ExitStack, closing
from functools import cached_property, partial
from pathlib import Path
from statistics import median

sys.path.insert(0, str(Path(__file__).resolve().parent / "compare"))
import report
from clusters import (
    LAUNCHER,
    ROOT,
    TARGET,
    Cairn,
    Cluster,
    Kafka,
    KafkaProtocolCluster,
    progress,
    run,
)
from jetstream import Nats
from warm_up import WINDOW, compilers_first, is_warm, with_compiler_cores
from workloads import KAFKA, NATS, Figures

BINARIES = Path(os.environ.get("CAIRN_BIN", TARGET / "release")).resolve()
CLIENT = TARGET / "interop/go/queues"
BACKLOG, LIVE = "backlog", "live"
PARTITIONS, RECORD_BYTES, MEMBERS = 12, 200, (1, 16)
# The backlog has this many more records than a turn reads, so that no member ends in a long poll.
SPARE_RECORDS = 60_000
# A turn of NATS reads this fraction of the records, because it acknowledges each one separately.
NATS_FRACTION = 5
# A new member of Kafka gets its partitions in its first heartbeat, or soon after it, so a turn does not measure a wait.
KAFKA_SETTINGS = (
    "group.share.assignment.interval.ms=0",
    "group.share.assignor.offload.enable=false",
    "group.share.min.heartbeat.interval.ms=1000",
    "group.share.heartbeat.interval.ms=1000",
)
GROUPS = (f"workers-{number}" for number in itertools.count())


class Tools:
    """One JVM that runs Kafka's tools."""

    def __init__(self) -> None:
        logging = [f"-Dlog4j2.configurationFile={LAUNCHER.with_name('log4j2.xml')}", "-Dlauncher.level=error"]
        jars, source = run(LAUNCHER, "install").strip(), Path(__file__).with_name("ToolRunner.java")
        command = ["java", "-Xms1g", "-Xmx1g", "-XX:+UseParallelGC", *logging, "-cp", f"{jars}/*", str(source)]
        self.process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)

    def run(self, *words: object) -> list[str]:
        print(*words, file=self.process.stdin, flush=True)
        lines: list[str] = []
        for line in self.process.stdout or ():
            if line == "done\n":
                return lines
            lines.append(line.strip())
        raise RuntimeError(f"{words[0]} failed: {lines}")

    def close(self) -> None:
        self.process.kill()
        self.process.wait()


def addresses(cluster: Cluster) -> str:
    return ",".join(f"127.0.0.1:{port}" for port in cluster.ports.values()) if isinstance(cluster, Nats) else cluster.addresses


def client(cluster: Cluster, command: str, **flags: object) -> list[str]:
    flags = {"brokers": addresses(cluster), "size": RECORD_BYTES, **flags}
    return [str(CLIENT), *(f"-{name}={value}" for name, value in flags.items()), command]


def start_cairn(stack: ExitStack, size: int, directory: Path, index: int) -> Cairn:
    cairn = stack.enter_context(closing(Cairn(size, directory, [str(BINARIES / "cairn-broker")], index)))
    cairn.start()
    run(BINARIES / "cairn", "--profile=", "--broker", cairn.grpc_address, "cluster", "health", "--wait", "1m")
    return cairn


class Bench:
    """The clusters of one size. Each starts when a row first needs it."""

    def __init__(self, options: argparse.Namespace, size: int, tools: Tools, stack: ExitStack) -> None:
        self.options, self.size, self.tools, self.stack = options, size, tools, stack
        self.scratch = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="queues-")))
        self.title = "one broker" if size == 1 else "three brokers"

    @cached_property
    def share_clusters(self) -> dict[str, KafkaProtocolCluster]:
        clusters: dict[str, KafkaProtocolCluster] = {report.CAIRN: start_cairn(self.stack, self.size, self.scratch / "cairn", 0)}
        if "kafka" in self.options.peers:
            clusters[KAFKA] = self.stack.enter_context(closing(Kafka(self.size, self.scratch / "kafka", KAFKA_SETTINGS)))
            clusters[KAFKA].start()
        for name, cluster in clusters.items():
            progress(f"filling {name}")
            cluster.create(BACKLOG, PARTITIONS, ())
            cluster.create(LIVE, 1, ())
            amount = ["--num-records", self.options.records + SPARE_RECORDS, "--record-size", RECORD_BYTES, "--throughput", -1]
            self.tools.run("ProducerPerformance", "--bootstrap-server", cluster.addresses, "--topic", BACKLOG, *amount)
        if isinstance(kafka := clusters.get(KAFKA), Kafka):
            self.warm_up(kafka)
        return clusters

    def warm_up(self, kafka: Kafka) -> None:
        """Repeats the turns of `rate` until Kafka stops getting faster, or until the time limit. Reports which it was."""
        started, rates, cores = time.monotonic(), list[float](), list[float]()
        with compilers_first(kafka):
            while not rates or not is_warm(rates, cores) and time.monotonic() - started < self.options.warm_up:
                figures, used = with_compiler_cores(kafka, partial(self.share_turn, kafka, MEMBERS[len(rates) % len(MEMBERS)]))
                rates.append(figures["records/s"])
                cores.append(used)
                progress(f"Kafka's warm-up: {rates[-1]:,.0f} records/s, compilers on {used:.2f} cores")
        outcome = "had stopped getting faster" if is_warm(rates, cores) else "was NOT YET WARM (raise --warm-up)"
        seconds, recent = time.monotonic() - started, median(cores[-WINDOW:])
        print(f"Kafka with {self.title} {outcome} after {seconds:.0f} s, with its compilers on {recent:.2f} cores.\n", flush=True)

    def share_turn(self, cluster: Cluster, members: int) -> Figures:
        group, records = next(GROUPS), self.options.records
        run(*client(cluster, "reset", topic=BACKLOG, group=group))
        words = ["--topic", BACKLOG, "--group", group, "--num-records", records, "--threads", members, "--timeout", 300_000]
        before = cluster.cpu_seconds()
        header, *_, line = self.tools.run("ShareConsumerPerformance", "--bootstrap-server", cluster.addresses, *words)
        cpu, result = cluster.cpu_seconds() - before, dict(zip(header.split(", "), line.split(", "), strict=True))
        if (consumed := int(result["data.consumed.in.nMsg"])) < records:
            raise RuntimeError(f"the members did not read {records} records: {result}")
        return {"records/s": float(result["nMsg.sec"]), "broker CPU, µs per record": cpu / consumed * 1e6}

    def nats_turn(self, nats: Nats, members: int) -> Figures:
        flags = {"topic": BACKLOG, "partitions": PARTITIONS, "members": members, "count": self.options.records // NATS_FRACTION}
        with subprocess.Popen(client(nats, "nats-pull", group=next(GROUPS), **flags), stdout=subprocess.PIPE, text=True) as puller:
            lines = [(line, nats.cpu_seconds()) for line in puller.stdout or ()]
        if puller.returncode:
            raise RuntimeError("the NATS client failed")
        (_, before), (line, after) = lines
        consumed, seconds = map(float, line.split())
        return {"records/s": consumed / seconds, "broker CPU, µs per record": (after - before) / consumed * 1e6}

    def measure(self, title: str, turns: dict[str, Callable[[], Figures]]) -> None:
        """Prints one table. Each round starts with another system, and the first round does not count."""
        names, rounds = list(turns), report.Rounds({name: [] for name in turns})
        for first in range(self.options.rounds + 1):
            for name in (names[(first + turn) % len(names)] for turn in range(len(names))):
                run("sync", "-f", self.scratch)
                rounds[name].append(figures := turns[name]())
                progress(f"{title}, {name}: " + "; ".join(f"{label} {report.number(value)}" for label, value in figures.items()))
        print(report.table(f"{title}, {self.title}", {name: figures[1:] for name, figures in rounds.items()}), end="\n\n", flush=True)


def rate(bench: Bench) -> None:
    """Members of a new group read a backlog: ShareConsumerPerformance, or pull consumers of JetStream."""
    turns: dict[str, Callable[[int], Figures]] = {name: partial(bench.share_turn, each) for name, each in bench.share_clusters.items()}
    with closing(Nats(bench.size, bench.scratch / "nats", syncs=False)) as nats:
        if "nats" in bench.options.peers:
            nats.start()
            nats.create(BACKLOG, PARTITIONS, ())
            count = bench.options.records // NATS_FRACTION + SPARE_RECORDS
            run(*client(nats, "nats-publish", topic=BACKLOG, partitions=PARTITIONS, count=count))
            turns[NATS] = partial(bench.nats_turn, nats)
        for members in MEMBERS:
            bench.measure("one member" if members == 1 else f"{members} members", {name: partial(turn, members) for name, turn in turns.items()})


def latency(bench: Bench) -> None:
    """A waiting member, and then a plain consumer, receive a record every 20 ms, or every 5 ms."""

    def turn(cluster: Cluster, interval: str) -> Figures:
        flags = {"topic": LIVE, "count": bench.options.samples, "interval": interval}
        worker, consumer = (json.loads(run(*client(cluster, "latency", group=group, **flags))) for group in (next(GROUPS), ""))
        figures = Figures()
        for name in ("p50", "p90"):
            figures |= {f"worker's {name}, ms": worker[name], f"consumer's {name}, ms": consumer[name]}
            figures[f"{name}, worker ÷ consumer"] = worker[name] / consumer[name]
        return figures

    for interval in ("20ms", "5ms"):
        bench.measure(f"a record every {interval}", {name: partial(turn, cluster, interval) for name, cluster in bench.share_clusters.items()})


def idle(bench: Bench) -> None:
    """In each of many groups on one new Cairn broker, a member accepts a record and leaves."""
    if bench.size > 1:
        return
    queues, seconds = bench.options.queues, 5
    with ExitStack() as stack:
        cairn = start_cairn(stack, 1, bench.scratch / "idle", 1)
        cairn.create(LIVE, 1, ())

        def use(group: str, count: int) -> Figures:
            run(*client(cairn, "idle", topic=LIVE, group=group, count=count, members=16))
            # The allocator returns freed memory after a delay.
            time.sleep(2)
            before = cairn.cpu_seconds()
            time.sleep(seconds)
            memory = re.findall(r"RssAnon:\s*(\d+) kB", Path(f"/proc/{cairn.pids[1]}/status").read_text())[0]
            return {"anonymous memory, MiB": int(memory) / 1024, "broker CPU, ms per second": (cairn.cpu_seconds() - before) / seconds * 1000}

        # The first groups create the offsets topic and load its partitions.
        few, many = use("first", 100), use("queue", queues)
    rows = [[label, *(f"{value:.1f}" for value in (few[label], many[label], many[label] - few[label]))] for label in few]
    print(report.markdown([["idle queues", "100", f"{queues:,} more", "difference"], *rows]), end="\n\n", flush=True)


ROWS = {row.__name__: row for row in (idle, rate, latency)}


def parse() -> argparse.Namespace:
    rows = "\n".join(f"  {name:8} {row.__doc__}" for name, row in ROWS.items())
    parser = argparse.ArgumentParser(description=__doc__, epilog=f"rows:\n{rows}", formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("rows", nargs="*", metavar="ROW", default=list(ROWS), help="default: all")
    parser.add_argument("--brokers", type=int, choices=(1, 3), help="default: both sizes")
    parser.add_argument("--peers", default="kafka,nats", help="'none', or some of %(default)s")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--records", type=int, default=500_000, help="in a turn of rate (%(default)s)")
    parser.add_argument("--samples", type=int, default=100, help="in a turn of latency (%(default)s)")
    parser.add_argument("--queues", type=int, default=10_000, help="for idle (%(default)s)")
    parser.add_argument("--warm-up", type=float, default=320, help="most seconds for Kafka's warm-up (%(default)s)")
    options = parser.parse_args()
    if unknown := set(options.rows) - set(ROWS):
        parser.error(f"there is no row {min(unknown)}: use {', '.join(ROWS)}")
    options.peers = set(options.peers.split(","))
    if unknown := options.peers - {"kafka", "nats", "none"}:
        parser.error(f"there is no peer {min(unknown)}: use kafka, nats or none")
    return options


def main() -> None:
    options = parse()
    for variable in [name for name in os.environ if name.startswith("CAIRN_")]:
        del os.environ[variable]
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    run(ROOT / "tests/interop/install", "go")
    with closing(Tools()) as tools:
        for size in [options.brokers] if options.brokers else [1, 3]:
            with ExitStack() as stack:
                bench = Bench(options, size, tools, stack)
                for name in options.rows:
                    ROWS[name](bench)


if __name__ == "__main__":
    main()
