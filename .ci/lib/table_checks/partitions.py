"""Writes scattered timestamps while the definition and another engine change the table's partition spec."""

import json
from datetime import UTC, timedelta

import pyarrow
import pyarrow.parquet
from pyiceberg.table import Table
from pyiceberg.transforms import DayTransform

from .catalog import FileCatalog
from .feed import HOUR_MS, Feed, Warehouse
from .readers import EPOCH, Row
from .site import Site, expect
from .stores import Folder, Store

FILES_PER_COMMIT_MAX = 33
UNITS = {"day": timedelta(days=1), "hour": timedelta(hours=1)}


def check(site: Site) -> None:
    warehouse = Warehouse(site, Folder(site.directories.scratch))
    feed = Feed(warehouse, "scattered", ["retention.ms=-1"])
    columns = {".paid": "timestamptz"}
    flags = ["--format=json", "--column=paid:timestamptz"]

    def write(expected: str) -> None:
        """Commits twice with a new column, which makes the worker merge the earlier manifests."""
        name = f"added{len(columns)}"
        columns[f".{name}"] = "boolean"
        for hours in (48, 2400):
            rows: list[Row] = [{name: True, "paid": EPOCH.replace(tzinfo=UTC) + timedelta(hours=hour)} for hour in range(-30, 70)]
            feed.write({json.dumps(row | {"paid": row["paid"].isoformat()}).encode(): row for row in rows}, hours * HOUR_MS)
            shown = feed.wait().get("partitioning")
            expect(shown == expected, f"the table is partitioned by {shown} instead of {expected}")

    feed.create_table(*flags)
    write("day(_timestamp)")
    feed.create_table(*flags, "--partition-by=hour")
    write("hour(_timestamp)")
    table = FileCatalog(warehouse.store).load_table([warehouse.load("scattered").location()])
    table.update_spec().remove_field("_timestamp_hour").add_field("paid", DayTransform(), "paid day").commit()
    write("day(paid)")
    _check_files(warehouse.store, feed.check(columns))


def _check_files(store: Store, table: Table) -> None:
    files = [task.file for task in table.scan().plan_files()]
    expect({file.spec_id for file in files} == set(table.specs()), "a spec has no files")
    most = max(int(snapshot.summary["added-data-files"] or 0) for snapshot in table.snapshots() if snapshot.summary)
    expect(most == FILES_PER_COMMIT_MAX, f"the largest commit has {most} files")
    for file in files:
        for field in table.specs()[file.spec_id].fields:
            rows = pyarrow.parquet.read_table(pyarrow.BufferReader(store.read(file.file_path)))
            times = rows[table.schema().find_field(field.source_id).name].to_pylist()
            found = {(time - EPOCH.replace(tzinfo=UTC)) // UNITS[str(field.transform)] for time in times}
            expect(found == {file.partition[0]}, f"{file.file_path} is listed in {file.partition}, but has rows of {found}")
