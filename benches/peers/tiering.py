"""Measures tiered storage, and prints a table of medians with their ranges.

CAIRN_BIN names the directory that has cairn-broker and cairn (target/release). S3 is SeaweedFS on loopback, with 50 ms
added to each request. Each ratio compares two turns of one round, whose order alternates. Needs kcat, curl, 25 GB in
TMPDIR, and weed or micromamba; the row `kafka` needs Java and Maven instead of SeaweedFS.
"""

import argparse
import functools
import http.client
import itertools
import json
import os
import re
import shutil
import signal
import statistics
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path
from typing import Any

sys.path.insert(0, str(Path(__file__).resolve().parent / "compare"))
from clusters import LAUNCHER, TARGET, Cairn, Kafka, progress, run, wait_until
from distant_s3 import distant_s3

BINARIES = Path(os.environ.get("CAIRN_BIN", TARGET / "release")).resolve()
MIB = 1 << 20
RECORD_BYTES = 1024
TIMEOUT_SECONDS = 300
TOPIC = "bench"
TIERED = ("remote.storage.enable=true",)
REMOTE_ONLY = (*TIERED, "local.retention.ms=1")

Figures = dict[str, float]
Turn = Callable[[], Figures]


class Brokers(Cairn):
    """A Cairn cluster that the command line drives."""

    has_http = True

    def cairn(self, *arguments: str, niceness: int = 0) -> Any:
        flags = ["--profile=", f"--broker={self.grpc_address}", "--output=json"]
        return json.loads(run("nice", f"-n{niceness}", BINARIES / "cairn", *flags, *arguments))

    def get(self, path: str, broker: int = 1) -> str | None:
        with suppress(ConnectionError), closing(http.client.HTTPConnection("127.0.0.1", self.ports[broker])) as connection:
            connection.request("GET", path)
            if (response := connection.getresponse()).status == 200:
                return response.read().decode()
        return None

    def metric(self, name: str) -> float:
        return float(re.findall(rf"^cairn_{name} (\S+)", self.get("/metrics") or "", re.MULTILINE)[0])

    def memory_mib(self, field: str) -> float:
        return int(re.findall(rf"{field}:\s+(\d+)", Path(f"/proc/{self.pids[1]}/status").read_text())[0]) / 1024

    def start(self) -> None:
        super().start()
        wait_until(lambda: all(self.get("/readyz", broker) is not None for broker in self.ports), "the brokers to start")

    def stop_cleanly(self, broker: int) -> None:
        process = next(process for process in reversed(self.processes) if process.pid == self.pids[broker])
        process.terminate()
        process.wait()

    def empty_cache(self) -> None:
        """Restarts a single broker."""
        self.stop_cleanly(1)
        self.start()

    def create(self, topic: str, partitions: int, settings: tuple[str, ...]) -> None:
        self.cairn("topic", "create", topic, f"--partitions={partitions}", *(f"--config={each}" for each in settings))

    def transfer(self, direction: str, records: int, niceness: int = 0) -> float:
        """Produces or consumes records, and returns the MiB per second."""
        return float(self.cairn("bench", direction, TOPIC, f"--records={records}", niceness=niceness)["mib_per_second"])

    def offsets(self, field: str) -> list[int]:
        topic = next(topic for topic in self.cairn("tier", "status")["topics"] if topic["name"] == TOPIC)
        return [partition[field] or 0 for partition in topic["partitions"]]

    def wait_for_tier(self, records: int, remote_only: int) -> None:
        """Waits until all records are uploaded, and the leaders have deleted at least `remote_only` of them."""

        def is_done() -> bool:
            time.sleep(0.5)
            return sum(self.offsets("remote_end")) >= records and sum(self.offsets("local_start")) >= remote_only

        wait_until(is_done, "uploads and local retention", TIMEOUT_SECONDS)
        run("sync", "-f", self.directory)

    def isr_sizes(self) -> set[int]:
        metadata = json.loads(run("kcat", "-LJ", "-b", self.addresses.split(",")[0], "-t", TOPIC))
        return {len(partition["isrs"]) for partition in metadata["topics"][0]["partitions"]}


class Bench:
    """What the rows share: sizes, stores and the table."""

    def __init__(self, stack: ExitStack, rounds: int, scale: float) -> None:
        self.stack, self.rounds, self.scale = stack, rounds, scale
        self.scratch = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="cairn-tiering-")))

    def scaled(self, count: int) -> int:
        return max(1, int(count * self.scale))

    def records(self, mib: int) -> int:
        return self.scaled(mib * MIB // RECORD_BYTES)

    @functools.cached_property
    def s3(self) -> list[str]:
        return self.stack.enter_context(distant_s3(self.scratch / "s3"))

    @contextmanager
    def cluster(self, store: str | None, size: int = 1, index: int = 0) -> Iterator[Brokers]:
        """A new cluster with the store `s3`, `folder` or none. Clusters that run together need different indexes."""
        with tempfile.TemporaryDirectory(dir=self.scratch) as data, tempfile.TemporaryDirectory(dir=self.scratch) as folder:
            command = [str(BINARIES / "cairn-broker")]
            if store:
                command += ["--remote-upload-interval-ms=2s", *(self.s3 if store == "s3" else [f"--remote-store=file://{folder}"])]
            with closing(Brokers(size, Path(data) / "brokers", command, 10 + index)) as cluster:
                try:
                    cluster.start()
                    yield cluster
                except (RuntimeError, TimeoutError):
                    progress((cluster.directory / "1.out").read_text()[-3000:])
                    raise
        run("sync", "-f", self.scratch)

    def measure(self, row: str, turns: dict[str, Turn]) -> None:
        """Runs the rounds and prints their figures. The first turn is the baseline of the ratios."""
        found: dict[str, list[Figures]] = {name: [] for name in turns}
        for number in range(self.rounds):
            for name in reversed(turns) if number % 2 else turns:
                found[name].append(turns[name]())
        baseline = next(iter(turns))
        for name, rounds in found.items():
            for label in rounds[0]:
                ratio = ""
                if name != baseline and label in found[baseline][0]:
                    ratio = spread([ours[label] / theirs[label] for ours, theirs in zip(rounds, found[baseline], strict=True)], 2)
                print(f"| {row}, {name} | {label} | {spread([figures[label] for figures in rounds], 1)} | {ratio} |", flush=True)


def spread(values: list[float], digits: int) -> str:
    return f"{statistics.median(values):,.{digits}f} ({min(values):,.{digits}f} to {max(values):,.{digits}f})"


def produce(bench: Bench) -> None:
    """One producer writes to four partitions as fast as it can. The clock starts once uploads are in progress."""
    records = bench.records(1536)

    def turn(store: str | None) -> Figures:
        with bench.cluster(store) as cluster:
            cluster.create(TOPIC, 4, TIERED if store else ())
            cluster.transfer("produce", bench.records(512))
            uploaded = functools.partial(cluster.metric, "tier_uploaded_bytes_total")
            if store:
                wait_until(lambda: uploaded() > bench.scaled(8 * MIB), "the first upload")
            before, cpu, started = uploaded() if store else 0, cluster.cpu_seconds(), time.monotonic()
            figures = {"MiB/s": cluster.transfer("produce", records)}
            figures["broker CPU, s/GB"] = (cluster.cpu_seconds() - cpu) / (records * RECORD_BYTES / 1e9)
            if store:
                figures["uploads meanwhile, MiB/s"] = (uploaded() - before) / MIB / (time.monotonic() - started)
            return figures

    bench.measure("produce", {"untiered": lambda: turn(None), "S3": lambda: turn("s3"), "folder": lambda: turn("folder")})


def cold(bench: Bench) -> None:
    """One consumer reads one partition. The time to the first record includes starting the client."""
    records = bench.records(768)
    with bench.cluster("s3") as cluster:
        cluster.create(TOPIC, 1, REMOTE_ONLY)
        cluster.transfer("produce", records)
        cluster.wait_for_tier(records, records)

        def turn() -> Figures:
            cluster.empty_cache()
            started = time.monotonic()
            cluster.cairn("consume", TOPIC, "--count=1", f"--from={records // 3}")
            first_ms = (time.monotonic() - started) * 1000
            cluster.empty_cache()
            return {"MiB/s": cluster.transfer("consume", records), "first record, ms": first_ms}

        bench.measure("cold read", {"S3": turn})


def many(bench: Bench) -> None:
    """One consumer with a low priority reads 1,000 partitions, while another follows a topic of 500 records per second."""
    records, partitions = bench.records(1000), bench.scaled(1000)
    with ThreadPoolExecutor() as pool, bench.cluster("s3") as cluster:
        cluster.create("tail", 1, ())
        cluster.create(TOPIC, partitions, ())
        cluster.transfer("produce", records)
        # Tiering starts after the writes, so that each partition has one object.
        cluster.cairn("topic", "alter", TOPIC, *(f"--config={each}" for each in REMOTE_ONLY))
        cluster.wait_for_tier(records, records)
        row = f"{sum(start > 0 for start in cluster.offsets('local_start')):,} cold partitions"

        def latency(is_reading: bool) -> Figures:
            tail = pool.submit(cluster.cairn, "bench", "end-to-end", "tail", "--rate=500", f"--records={bench.scaled(2500)}")
            while is_reading and not tail.done():
                cluster.transfer("consume", records, niceness=10)
            return {"tail consumer's p99, ms": tail.result()["latency_us"]["p99"] / 1000}

        def memory() -> Figures:
            """Runs apart from the latency's turns, which the scrapes would disturb."""
            cluster.empty_cache()
            idle, cache, heap = cluster.memory_mib("RssAnon"), 0.0, 0.0
            read = pool.submit(cluster.transfer, "consume", records)
            while not read.done():
                time.sleep(0.1)
                cache, heap = max(cache, cluster.metric("tier_cache_bytes")), max(heap, cluster.memory_mib("RssAnon"))
            share = 100 * cache / cluster.metric("tier_cache_limit_bytes")
            return {"MiB/s": read.result(), "cache's peak, % of its budget": share, "heap growth, MiB": heap - idle}

        bench.measure(row, {"idle": lambda: latency(False), "reading": lambda: latency(True)})
        bench.measure(row, {"reading": memory})


def replace(bench: Bench) -> None:
    """One of three brokers starts with an empty directory. The clock stops when it is in every ISR."""
    records, partitions = bench.records(3072), 4
    local_bytes = records * RECORD_BYTES // partitions // 10
    segments = f"segment.bytes={max(local_bytes // 8, 1 << 16)}"

    def turn(cluster: Brokers) -> Figures:
        cluster.stop_cleanly(3)
        wait_until(lambda: cluster.isr_sizes() == {2}, "broker 3 to leave the ISRs")
        shutil.rmtree(cluster.directory / "3")
        run("sync", "-f", bench.scratch)
        started = time.monotonic()
        cluster.resume(3)
        wait_until(lambda: cluster.isr_sizes() == {3}, "broker 3 to join the ISRs", TIMEOUT_SECONDS)
        return {"ms": (time.monotonic() - started) * 1000}

    with bench.cluster(None, 3) as untiered, bench.cluster("s3", 3, index=1) as tiered:
        # Retention keeps up to one segment more than its limit.
        tiered.create(TOPIC, partitions, (segments, *TIERED, f"local.retention.bytes={local_bytes * 15 // 16}"))
        untiered.create(TOPIC, partitions, (segments,))
        for cluster in (tiered, untiered):
            cluster.transfer("produce", records)
        tiered.wait_for_tier(records, records * 88 // 100)
        share = sum(tiered.offsets("local_start")) / records
        bench.measure("replacing a broker", {"untiered": lambda: turn(untiered), f"{share:.0%} tiered": lambda: turn(tiered)})


def kafka_tiering_settings(folder: Path) -> tuple[str, ...]:
    """Downloads LocalTieredStorage, which is among the test fixtures of the launcher's Kafka version."""
    jar = next(Path(run(LAUNCHER, "install").strip()).glob("kafka-storage-[0-9]*.jar"))
    plugin = TARGET / "tools/kafka-tiering" / f"{jar.stem}-test-fixtures.jar"
    if not plugin.exists():
        artifact = f"org.apache.kafka:kafka-storage:{jar.stem.removeprefix('kafka-storage-')}:jar:test-fixtures"
        run("mvn", "-q", "-B", "dependency:copy", f"-Dartifact={artifact}", f"-DoutputDirectory={plugin.parent}")
    return (
        "remote.log.storage.system.enable=true",
        f"remote.log.storage.manager.class.path={plugin}",
        "remote.log.storage.manager.class.name=org.apache.kafka.server.log.remote.storage.LocalTieredStorage",
        f"rsm.config.dir={folder}",
        "remote.log.metadata.manager.listener.name=PLAINTEXT",
        "rlmm.config.remote.log.metadata.topic.replication.factor=1",
        "rlmm.config.remote.log.metadata.topic.min.isr=1",
        "rlmm.config.remote.log.metadata.topic.num.partitions=1",
        "remote.log.manager.task.interval.ms=1000",
        "log.retention.check.interval.ms=1000",
    )


def kafka(bench: Bench) -> None:
    """Kafka's Java consumer reads one partition from a folder. Kafka first warms up with three such reads."""
    records, lines = bench.records(1024), bench.scratch / "lines"
    with lines.open("w") as file:
        values = [os.urandom(RECORD_BYTES // 2).hex() + "\n" for _ in range(4096)]
        file.writelines(itertools.islice(itertools.cycle(values), records))

    def turn(cluster: Kafka | Brokers) -> Figures:
        if isinstance(cluster, Brokers):
            cluster.empty_cache()
        arguments = ["--bootstrap-server", cluster.addresses, "--topic", TOPIC, "--timeout", "60000", "--num-records", str(records)]
        cpu = cluster.cpu_seconds()
        *_, header, line = run(LAUNCHER, "tool", "consumer-perf", *arguments).splitlines()
        result = dict(zip(header.split(", "), line.split(", "), strict=True))
        if int(result["data.consumed.in.nMsg"]) != records:
            raise RuntimeError(f"the consumer did not read {records} records: {result}")
        return {"MiB/s": float(result["fetch.MB.sec"]), "broker CPU, s/GB": (cluster.cpu_seconds() - cpu) / (records * RECORD_BYTES / 1e9)}

    settings = (*REMOTE_ONLY, f"segment.bytes={64 * MIB}")
    tiering = kafka_tiering_settings(bench.scratch / "kafka-store")
    with closing(Kafka(1, bench.scratch / "kafka", tiering)) as peer, bench.cluster("folder") as ours:
        peer.start()
        configs = (f"--config={each}" for each in settings)
        run(LAUNCHER, "tool", "topics", "--bootstrap-server", peer.addresses, "--create", "--topic", TOPIC, *configs)
        ours.create(TOPIC, 1, settings)
        for cluster in (peer, ours):
            run("kcat", "-qP", "-b", cluster.addresses, "-t", TOPIC, "-l", lines)
        log = peer.directory / f"run/1/data/{TOPIC}-0"
        wait_until(lambda: [int(each.stem) for each in log.glob("*.log")] == [records], "Kafka's local retention", TIMEOUT_SECONDS)
        ours.wait_for_tier(records, records)
        for _ in range(3):
            progress(f"warm-up of Kafka: {turn(peer)['MiB/s']:.0f} MiB/s")
        bench.measure("cold read from a folder", {"Kafka": lambda: turn(peer), "Cairn": lambda: turn(ours)})


ROWS = {row.__name__: row for row in (produce, cold, many, replace, kafka)}


def main() -> None:
    rows = "\n".join(f"  {name:8} {row.__doc__}" for name, row in ROWS.items())
    parser = argparse.ArgumentParser(description=__doc__, epilog=f"rows:\n{rows}", formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("rows", nargs="*", metavar="ROW", default=list(ROWS), help="default: all")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--scale", type=float, default=1, help="multiplies the amounts of data")
    arguments = parser.parse_args()
    if unknown := set(arguments.rows) - set(ROWS):
        parser.error(f"there is no row {min(unknown)}: use {', '.join(ROWS)}")
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    print("| workload | figure | median (range) | ratio to the first variant |\n|---|---|---|---|", flush=True)
    with ExitStack() as stack:
        bench = Bench(stack, arguments.rounds, arguments.scale)
        for name in arguments.rows:
            progress(name)
            ROWS[name](bench)


if __name__ == "__main__":
    main()
