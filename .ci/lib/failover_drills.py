"""Moves a cluster to its standby and back, and checks after each move that nothing was lost, skipped or repeated.

Each move starts with a backlog for the group and the queue, and with functions and a table that have just got input. The orders
are tiered. A sealer and two mirrors, which cannot move, stay with the primary and must continue after each failback.
"""

import argparse
import json
import subprocess
import time
from collections.abc import Callable, Iterable
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from pyiceberg.table import StaticTable

TIMEOUT_SECONDS = 120
BATCH = 10
BACKLOG = 4
LAST_STEPS = ["copying positions", "opening the copies", "releasing function", "releasing table"]
PROMOTE_STEPS = ["pausing function", "pausing table", "denying writes", *LAST_STEPS]
REVERT_STEPS = ["copying the topics back", "pausing function", "pausing table", "making the topics read-only", *LAST_STEPS]
# The first drill kills a command as it begins a step, and the others inside the step.
KILL_DELAYS = [0.0, 0.01, 0.04]
TIERED = "--config remote.storage.enable=true --config local.retention.ms=1000"
STAYING = "cairn-seal.*|topic:cairn-mirror-edge"


class CheckFailed(Exception):
    pass


def expect(what: str, actual: object, expected: object) -> None:
    if actual != expected:
        raise CheckFailed(f"{what}: expected {expected}, got {actual}")


def eventually(what: str, read: Callable[[], object], expected: object) -> None:
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while True:
        try:
            expect(what, read(), expected)
            return
        except (CheckFailed, FileNotFoundError):
            if time.monotonic() > deadline:
                raise
        time.sleep(0.5)


def lines(numbers: Iterable[int]) -> str:
    return "".join(json.dumps({"n": number}) + "\n" for number in numbers)


def copying_module() -> bytes:
    """Assembles a WebAssembly function that copies each record, so that the check needs no compiler."""

    def sized(content: bytes) -> bytes:
        return bytes([len(content) & 0x7F | 0x80, len(content) >> 7]) + content

    def section(number: int, entries: list[bytes]) -> bytes:
        return bytes([number]) + sized(bytes([len(entries)]) + b"".join(entries))

    # The numbers of parameters and results, which all have the type i32.
    calls = {b"check_abi_version_2": (0, 0), b"read_batch_header": (10, 1), b"read_next_record": (5, 1), b"write_record": (2, 1)}
    types = [b"\x60" + sized(b"\x7f" * parameters) + sized(b"\x7f" * results) for parameters, results in calls.values()]
    imports = [sized(b"redpanda_transform") + sized(name) + bytes([0, index]) for index, name in enumerate(calls)]
    exports = [sized(b"memory") + b"\x02\x00", sized(b"_start") + b"\x00\x04"]
    code = [
        "01 017f 1000 0340",  # local length; check_abi_version_2(); loop
        "4100" * 10 + "1001 2100",  # length = read_batch_header(0, ...)
        "4100" * 3 + "4120 2000 1002 1a",  # read_next_record(0, 0, 0, 32, length)
        "4120 2000 1003 1a",  # write_record(32, length)
        "0c00 0b 0b",  # continue
    ]
    sections = {1: types, 2: imports, 3: [b"\x00"], 5: [b"\x00\x01"], 7: exports, 10: [sized(bytes.fromhex("".join(code)))]}
    return b"\0asm\1\0\0\0" + b"".join(section(number, entries) for number, entries in sections.items())


class Site:
    """One broker that enforces ACLs, its bucket and its worker."""

    def __init__(self, name: str, port: int, options: argparse.Namespace, stack: ExitStack) -> None:
        self.name = name
        self.address = f"127.0.0.1:{port}"
        self._options = options
        self._stack = stack
        listeners = [f"--listen-{kind}=127.0.0.1:{port + index}" for index, kind in enumerate(["grpc", "kafka", "internal", "http"])]
        bucket = options.scratch / f"{name}-bucket"
        bucket.mkdir()
        storage = [f"--data-dir={options.scratch / name}", f"--remote-store={bucket.as_uri()}", "--remote-upload-interval-ms=3000"]
        self.start("broker", [f"{options.programs}/cairn-broker", *storage, "--offsets-topic-partitions=2", *listeners])
        eventually("the broker's startup", lambda: self.run("acl mode audit") is not None, True)
        self.run("acl allow * --operation all --cluster --topic * --group * --transactional-id *")
        self.run("acl mode enforce")
        self.start("worker", self.command("function worker --warehouse", (options.scratch / "lake").as_uri()))

    def start(self, name: str, command: list[str]) -> None:
        with (self._options.scratch / f"{self.name}-{name}.log").open("a") as log:
            process = self._stack.enter_context(subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log))
        self._stack.callback(process.kill)

    def command(self, words: str, *more: str) -> list[str]:
        cluster = "--target" if words.startswith("mirror") else "--broker"
        return [f"{self._options.programs}/cairn", *words.split(), *more, cluster, self.address]

    def attempt(self, words: str, *more: str, stdin: str = "") -> subprocess.CompletedProcess[str]:
        return subprocess.run(self.command(words, *more), input=stdin, capture_output=True, text=True, timeout=TIMEOUT_SECONDS, check=False)

    def run(self, words: str, *more: str, stdin: str = "") -> str:
        done = self.attempt(words, *more, stdin=stdin)
        if done.returncode != 0:
            raise CheckFailed(f"`cairn {words}` exited with {done.returncode} on {self.name}:\n{done.stdout}{done.stderr}")
        return done.stdout

    def query(self, words: str, stdin: str = "") -> Any:
        return json.loads(self.run(f"{words} --output json", stdin=stdin))

    def consume(self, words: str) -> list[int]:
        return [json.loads(line)["n"] for line in self.run(f"consume {words}").splitlines()]

    def read(self, topic: str) -> list[int]:
        return sorted(self.consume(f"{topic} --from beginning --exit-at-end"))

    def committed(self, group: str) -> int:
        return sum(partition["committed"] or 0 for partition in self.query(f"group describe {group}")["partitions"])

    def has_freed_orders(self) -> bool:
        return all(partition["local_start"] for partition in self.query("tier status orders")["topics"][0]["partitions"])

    def settings(self, topic: str) -> dict[str, str]:
        return {entry["name"]: entry["value"] for entry in self.query(f"topic describe {topic}")["configs"]}


class Drills:
    def __init__(self, options: argparse.Namespace, stack: ExitStack) -> None:
        self.table: Path = options.scratch / "lake/orders"
        self.table.parent.mkdir()
        self.primary = Site("primary", 21000, options, stack)
        self.standby = Site("standby", 21010, options, stack)
        self.edge = Site("edge", 21020, options, stack)
        self.scratch: Path = options.scratch
        self.source = f"--source {self.primary.address}"
        self.public_key = self.primary.run("seal keygen example.com --key", str(self.scratch / "seal.key")).strip()
        self.redriven = 0
        self.clicks = 0
        self.count = 0
        self.billed: list[int] = []
        self.packed: list[int] = []
        self.schemas: dict[str, int] = {}

    def set_up(self) -> None:
        primary = self.primary
        primary.run("topic create orders invoices --partitions 2 --config retention.ms=-1 --config segment.ms=1000")
        primary.run("topic create jobs archive --partitions 1")
        primary.run("topic create prices --partitions 1 --config cleanup.policy=compact")
        primary.run("queue config packers --dead-letter-topic jobs.dead")
        primary.run(f"topic alter orders {TIERED}")
        self.deploy_billing(primary)
        module = self.scratch / "copy.wasm"
        module.write_bytes(copying_module())
        primary.run("function deploy archive --from invoices --to archive --wasm", str(module))
        primary.start("sealer", primary.command("seal run orders --key", str(self.scratch / "seal.key"), "--dir", str(self.scratch / "seals")))
        self.edge.run("topic create clicks --partitions 1")
        self.edge.start("mirror", self.edge.command(f"mirror invoices {self.source}"))
        primary.run("table create orders --from orders --format json --commit-interval 1s --to", self.table.as_uri())
        self.work(primary)
        link = f"link run east --regex .* --groups .* --acls --refresh-interval 1s --config max.message.bytes=500000 {self.source}"
        self.standby.start("link", self.standby.command(link))
        self.check_standby()
        self.standby.run(f"topic alter orders --config retention.ms=86400000 {TIERED}")
        self.standby.run("queue config packers --set share.delivery.count.limit=2")

    def deploy_billing(self, site: Site) -> None:
        """Deploys a version that turns the first order of each future batch into a dead letter."""
        code = f'if .n % {BATCH} == 0 and .n >= {self.count} then error("rejected") else . end'
        site.run("function deploy bill --from orders --to invoices --jq", code)

    def redrive(self, site: Site) -> None:
        """Repeats invoices unless the position of the other cluster's redrive has moved here."""
        self.deploy_billing(site)
        site.run("function redrive bill")
        self.redriven = self.count

    def invoices(self) -> list[int]:
        return [number for number in range(self.count) if number % BATCH or number < self.redriven]

    def work(self, site: Site, has_queue: bool = True) -> None:
        """Uses every feature in the writable cluster."""
        numbers = range(self.count, self.count + BATCH)
        taken = BATCH if self.count else BATCH - BACKLOG
        self.count += BATCH
        subject = f"schema-{self.count}"
        schema = json.dumps({"type": "record", "name": f"R{self.count}", "fields": []})
        self.schemas[subject] = site.query(f"schema register {subject} - --type avro", schema)["id"]
        site.run("produce prices --key-delimiter =", stdin="".join(f"{number}={lines([number])}" for number in numbers))
        site.run("produce jobs", stdin=lines(numbers))
        if has_queue:
            self.packed += site.consume(f"jobs --queue packers --count {self.count - BACKLOG - len(self.packed)}")
            expect("the jobs of the queue", sorted(self.packed), list(range(self.count - BACKLOG)))
        self.edge.run("produce clicks", stdin=lines(numbers))
        if site is self.primary:
            site.run(f"mirror clicks --name edge --exit-at-end --source {self.edge.address}")
            self.clicks = self.count
        for partition in 0, 1:
            site.run(f"produce orders --partition {partition}", stdin=lines(numbers[partition::2]))
        self.billed += site.consume(f"orders --group billing --from beginning --count {taken}")
        expect("the distinct orders of the group", len(set(self.billed)), self.count - BACKLOG)

    def check_records(self, site: Site) -> None:
        numbers = list(range(self.count))
        invoices = self.invoices()
        expected = {"orders": numbers, "jobs": numbers, "prices": numbers, "invoices": invoices, "bill-dead-letters": numbers[::BATCH]}
        expected |= {"archive": invoices, "clicks": numbers[: self.clicks]}
        eventually(f"the records on {site.name}", lambda: {topic: site.read(topic) for topic in expected}, expected)
        eventually(f"the schemas on {site.name}", lambda: {name: site.query(f"schema get {name}")["id"] for name in self.schemas}, self.schemas)
        eventually("the table's rows", self.read_table, numbers)

    def read_table(self) -> list[int]:
        """A JSON field gets its column with the first rows, so an empty table has none for it."""
        return sorted(row["n"] for row in StaticTable.from_metadata(self.table.as_uri()).scan().to_arrow().to_pylist())

    def check_standby(self) -> None:
        self.check_records(self.standby)
        eventually("the link's topics", lambda: {topic["state"] for topic in self.standby.query("link status east")["topics"]}, {"copying"})
        eventually("the link's state", lambda: self.standby.query("link status east")["state"], "running")

    def check_tools(self) -> None:
        """Checks that the sealer, the outgoing mirror and the uploads have continued."""
        eventually("the mirrored invoices", lambda: self.edge.read("invoices"), self.invoices())
        audit = f"seal verify orders --forbid-removal --public-key {self.public_key} --dir {self.scratch / 'seals'}"
        eventually("the sealed orders", lambda: self.primary.query(audit)["records"], self.count)
        for site in self.primary, self.standby:
            eventually(f"whether {site.name} has freed uploaded orders", site.has_freed_orders, True)
            site.run("tier verify")
            expect(f"the tiered orders on {site.name}", site.read("orders"), list(range(self.count)))

    def kill_at(self, words: str, step: str, delay: float) -> bool:
        """Returns false if the command succeeded without this step, which a killed one had completed."""
        output = ""
        with subprocess.Popen(self.standby.command(words), stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, text=True) as process:
            for line in process.stderr or []:
                output += line
                if line.startswith(step):
                    time.sleep(delay)
                    process.kill()
                    return True
        expect(f"the exit code of `cairn {words}` after\n{output}", process.returncode, 0)
        return False

    def move(self, words: str, steps: list[str], delay: float, old: Site, new: Site) -> set[str]:
        """Returns the steps at which it killed the command."""
        queue = old.run("queue config packers")
        killed = {step for step in steps if self.kill_at(words, step, delay)}
        self.standby.run(words)
        expect(f"whether {old.name} accepts records", old.attempt("produce orders", stdin=lines([-1])).returncode == 0, False)
        expect("the queue's settings", new.run("queue config packers"), queue)
        self.work(new)
        self.check_records(new)
        print(f"ok: {new.name} has all {self.count} orders, after {len(killed)} kills", flush=True)
        self.redrive(new)
        self.work(new)
        return killed

    def expect_stop(self, words: str, *names: str) -> None:
        done = self.standby.attempt(words)
        expect(f"the exit code and the missing names after\n{done.stderr}", (done.returncode, [name for name in names if name not in done.stderr]), (1, []))

    def force(self, promote: str, revert: str) -> None:
        """Fails over without the primary's positions. Those that the last drill left on the standby must not return."""
        eventually("the group's copied offsets", lambda: self.standby.committed("billing"), len(self.billed))
        notes = " ".join(self.standby.query("link promote east --all --force")["notes"])
        expect(f"the missing names in: {notes}", [name for name in ("function:bill", "table:orders", "queue") if name not in notes], [])
        self.standby.run(promote)
        self.work(self.standby, has_queue=False)
        self.expect_stop(revert, "acks:packers")
        self.standby.run(revert, "--skip", "packers")
        self.work(self.primary)
        self.check_records(self.primary)
        self.check_standby()
        print("ok: a forced promotion and its failback", flush=True)

    def run(self, drills: int) -> None:
        self.set_up()
        settings = [site.settings("orders") for site in (self.primary, self.standby)]
        promote = f"link promote east --all --timeout 60s {self.source}"
        self.expect_stop(promote, "cairn-seal", "topic:cairn-mirror-edge")
        promote += f" --skip {STAYING}"
        revert = f"link revert east --all --timeout 60s {self.source}"
        # An abandoned promotion must resume the primary's function and table.
        expect("whether the promotion was killed", self.kill_at(promote, "denying writes", 0.5), True)
        self.standby.run(revert)
        self.work(self.primary)
        self.check_standby()
        promoting: set[str] = set()
        reverting: set[str] = set()
        for drill in range(drills):
            delay = KILL_DELAYS[drill % len(KILL_DELAYS)]
            promoting |= self.move(promote, PROMOTE_STEPS, delay, self.primary, self.standby)
            reverting |= self.move(revert, REVERT_STEPS, delay, self.standby, self.primary)
            self.check_standby()
            expect("the settings of both sides", [site.settings("orders") for site in (self.primary, self.standby)], settings)
        expect("the steps with a kill", [promoting, reverting], [set(PROMOTE_STEPS), set(REVERT_STEPS)])
        self.check_tools()
        self.force(promote, revert)
        self.check_tools()
        self.billed += self.primary.consume("orders --group billing --exit-at-end")
        expect("the orders of the group", sorted(self.billed), list(range(self.count)))
        self.standby.run(f"link verify east --all {self.source}")
        print(f"ok: {drills} drills")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--programs", type=Path, required=True)
    parser.add_argument("--scratch", type=Path, required=True)
    parser.add_argument("--drills", type=int, required=True)
    options = parser.parse_args()
    with ExitStack() as stack:
        Drills(options, stack).run(options.drills)


if __name__ == "__main__":
    main()
