"""Iceberg Java maintains a table at random while a worker writes to it. The rows must be the topic's records, except the erased ones."""

import itertools
import json
import os
import subprocess
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from random import Random
from threading import Event
from typing import Any

from all_features.kafka_clients import Topic

from .catalog import FileCatalog, latest_version, metadata_file
from .comparison import check_readers, expected_rows
from .feed import Feed, Warehouse
from .site import Site, expect, expect_none
from .stores import Folder

NAME = "events"
# A few seconds stand for the default of five days.
SHORT_RETENTIONS_MS = (1, 2000, 6000)
LONG_RETENTION_MS = 3_600_000


class Java:
    """Runs java/Maintenance.java, which exits with this process."""

    def __init__(self, site: Site, version: str, location: str) -> None:
        source = Path(__file__).with_name("java") / "Maintenance.java"
        flags = ["-Xmx512m", "-XX:TieredStopAtLevel=1", "-cp", f"{site.tools}/iceberg-{version}/*"]
        command = ["java", *flags, str(source), location, str(site.random.getrandbits(32))]
        with (site.directories.logs / "java.log").open("w") as log:
            self._process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, text=True)

    def attempt(self, command: str) -> tuple[bool, str]:
        """Returns whether the command has succeeded, and its result or its error."""
        print(command, file=self._process.stdin, flush=True)
        assert self._process.stdout
        status, _, result = self._process.stdout.readline().strip().partition(" ")
        return status == "ok", result

    def run(self, command: str) -> str:
        has_succeeded, result = self.attempt(command)
        expect(has_succeeded, f"Iceberg Java cannot run `{command}`: {result}")
        return result


class Scenario:
    def __init__(self, site: Site, version: str) -> None:
        self._site = site
        # The producer's thread uses the site's generator.
        self._random = Random(site.random.random())
        self._store = Folder(site.directories.scratch)
        self._location = f"{self._store.warehouse}/{NAME}"
        self._java = Java(site, version, self._location)
        self._warehouse = Warehouse(site, self._store)
        self._feed = Feed(self._warehouse, NAME)
        self._numbers = itertools.count()
        self._erased: set[int] = set()

    def run(self) -> None:
        self._feed.create_table("--format=json", "--column=number:long")
        self._write()
        self._feed.wait()
        self._java.run("property commit.retry.num-retries 50")
        self._java.run("property commit.retry.max-wait-ms 200")
        self._check_removed_spec()
        # The first round has the spec that the worker has chosen.
        for unit in (None, *self._random.sample(("hour", "none", "day"), 3) * int(os.environ.get("ROUNDS", "1"))):
            is_done = Event()
            with ThreadPoolExecutor() as executor:
                producer = executor.submit(self._write_until, is_done)
                try:
                    self._run_round(unit)
                finally:
                    is_done.set()
                    producer.result()
            self._compare_rows()
        self._check_removed_files()
        self._compare_rows()

    def _check_removed_spec(self) -> None:
        """The worker must continue after an expiry has removed the unpartitioned spec, which no file uses."""
        self._maintain("expire 1")
        expect(all(spec["fields"] for spec in self._metadata()["partition-specs"]), "the expiry has kept the unpartitioned spec")
        self._write()
        self._feed.wait()

    def _write(self) -> None:
        rows = [{"number": number} for number in itertools.islice(self._numbers, 5)]
        self._feed.write({json.dumps(row).encode(): row for row in rows})

    def _write_until(self, is_done: Event) -> None:
        """Pauses now and then, because on a busy machine a slow commit would lose every race."""
        pauses = itertools.cycle([*12 * [0.3], 4])
        while not is_done.wait(next(pauses)):
            self._write()

    def _run_round(self, unit: str | None) -> None:
        if unit:
            self._maintain(f"partition {unit}")
        steps = ["rollback", "restart", *2 * ["compact", "manifests", "erase", "expire"]]
        self._random.shuffle(steps)
        self._site.report(f"partitioning {unit or 'unchanged'}: {' '.join(steps)}")
        for step in steps:
            self._set_retention(self._random.choice(SHORT_RETENTIONS_MS))
            self._site.supervisor.sleep(self._random.uniform(0, 2))
            match step:
                case "rollback":
                    self._roll_back()
                case "restart":
                    self._warehouse.worker.stop()
                    self._warehouse.worker.start()
                case "expire":
                    self._maintain(f"expire {self._random.choice(SHORT_RETENTIONS_MS)}")
                case _:
                    self._maintain(step)

    def _set_retention(self, age_ms: int) -> None:
        self._java.run(f"property history.expire.max-snapshot-age-ms {age_ms}")

    def _maintain(self, command: str) -> None:
        """A command may fail only because the snapshot from which it started has expired.

        `expire` then reports "arraySize cannot be negative", before it commits or deletes anything. Iceberg Java keeps the ids from an
        attempt that lost a race, and subtracts their number from that of the snapshots which the worker has left.
        """
        has_succeeded, erased = self._java.attempt(command)
        if not has_succeeded:
            self._site.report(f"repeating `{command}` with a long retention: {erased:.100}")
            self._set_retention(LONG_RETENTION_MS)
            erased = self._java.run(command)
        self._erased.update(map(int, erased.split()))

    def _metadata(self) -> Any:
        return json.loads(self._store.read(metadata_file(self._location, latest_version(self._store, self._location))))

    def _wait_for_commit(self) -> None:
        last = self._metadata()["properties"]["cairn.commit"]
        self._site.supervisor.require("a commit of the worker", lambda: self._metadata()["properties"]["cairn.commit"] != last)

    def _roll_back(self) -> None:
        """Undoes the deletion of all rows, and with it at least one commit of the worker."""
        self._set_retention(LONG_RETENTION_MS)
        self._wait_for_commit()
        if self._random.getrandbits(1):
            self._java.run("manifests")
        target = self._metadata()["current-snapshot-id"]
        self._java.run("truncate")
        self._wait_for_commit()
        self._java.run(f"rollback {target}")
        self._wait_for_commit()

    def _live_files(self) -> set[str]:
        return {task.file.file_path for task in FileCatalog(self._store).load_table([self._location]).scan().plan_files()}

    def _check_removed_files(self) -> None:
        """The worker's expiry alone must delete the files that another engine has removed from the table."""
        before = self._live_files()
        self._maintain("erase")
        self._maintain("compact")
        removed = before - self._live_files()
        expect(removed, "the maintenance has removed no file")
        self._set_retention(1)
        # Each commit expires up to 20 snapshots.
        for _ in range(len(self._metadata()["snapshots"]) // 19 + 2):
            self._write()
            self._feed.wait()
        expect_none({"removed files that remain": sorted(removed & self._store.sizes(self._location).keys())}, NAME)

    def _compare_rows(self) -> None:
        # Transaction markers can still cause a commit, which must not expire the readers' snapshot.
        self._set_retention(LONG_RETENTION_MS)
        self._write()
        losses = self._feed.wait()["losses"]
        rows = [row for row in expected_rows(Topic(self._site.cluster, NAME), json.loads) if row.get("number") not in self._erased]
        wanted = Counter(str(row["number"]) for row in rows if "number" in row)
        found = Counter(self._java.run("numbers").split())
        expect_none({"losses": losses, "records without a row": list(wanted - found), "surplus rows": list(found - wanted)}, "Iceberg Java")
        problems = check_readers(self._store, self._warehouse.load(NAME), rows)
        expect(not problems, "\n".join(problems))
        self._site.report(f"four readers agree with a consumer on {len(rows)} rows, after {len(self._erased)} were erased")


def check(site: Site, version: str) -> None:
    Scenario(site, version).run()
