"""Measures what DuckDB needs for the last hour of a table with a long history of one file a minute.

The input is a table in a folder, into which a worker has just committed one file. The script copies that file's manifest entry for each
earlier minute, and keeps the manifest's codec and partition spec. The earlier data files do not exist, so DuckDB must skip them all.
Needs fastavro, duckdb, duckdb-extension-avro and duckdb-extension-iceberg.
"""

import argparse
import json
import struct
import subprocess
import sys
import tempfile
import uuid
from pathlib import Path
from typing import Any

import fastavro

TIMESTAMP_ID = 3
MINUTE_MICROS = 60_000_000
UNIT_MICROS = {"_timestamp_day": 1440 * MINUTE_MICROS, "_timestamp_hour": 60 * MINUTE_MICROS}
# The query runs in its own process, which reports its peak memory.
QUERY = """
import duckdb, pathlib, re, sys, time
database = duckdb.connect(config={"autoinstall_known_extensions": False})
for name in ("avro", "iceberg"):
    database.load_extension(str(next(pathlib.Path(duckdb.__file__).parents[1].glob(f"duckdb_extension_{name}/extensions/*/*.duckdb_extension"))))
start = time.process_time()
rows = database.execute(f"select _offset from iceberg_scan('{sys.argv[1]}') where _timestamp >= to_timestamp({sys.argv[2]})").fetchall()
peak = int(re.search("VmHWM:(.*)kB", open("/proc/self/status").read())[1])
print(f"{len(rows)} rows, {time.process_time() - start:.2f} CPU-seconds, {peak >> 10} MiB")
"""


class Template:
    """An Avro file with one record."""

    def __init__(self, location: str) -> None:
        with open(location.removeprefix("file://"), "rb") as file:
            self._reader: Any = fastavro.reader(file)
            self.record: Any = next(self._reader)

    def write(self, path: Path, records: list[Any]) -> None:
        header = dict(self._reader.metadata)
        with path.open("wb") as file:
            fastavro.writer(file, json.loads(header["avro.schema"]), records, self._reader.codec, sync_interval=1 << 30, metadata=header)


def entry_at(entry: Any, micros: int) -> Any:
    file = dict(entry["data_file"])
    file["file_path"] = f"{file['file_path'].rpartition('/')[0]}/cairn-{uuid.uuid4()}-0.parquet"
    file["partition"] = {name: micros // UNIT_MICROS[name] for name in file["partition"]}
    for key in ("lower_bounds", "upper_bounds"):
        file[key] = [bound | {"value": struct.pack("<q", micros)} if bound["key"] == TIMESTAMP_ID else bound for bound in file[key]]
    return entry | {"data_file": file}


def list_entry(listed: Any, path: Path, entries: list[Any]) -> Any:
    days = [value for entry in entries for value in entry["data_file"]["partition"].values()]
    return listed | {
        "manifest_path": f"file://{path}",
        "manifest_length": path.stat().st_size,
        "added_files_count": len(entries),
        "added_rows_count": len(entries) * listed["added_rows_count"],
        "partitions": [each | {"lower_bound": struct.pack("<i", min(days)), "upper_bound": struct.pack("<i", max(days))} for each in listed["partitions"]],
    }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("table", type=Path)
    parser.add_argument("--days", type=int, default=90)
    parser.add_argument("--files-per-manifest", type=int, default=991, help="the default is the result of a worker's merges")
    options = parser.parse_args()
    version = (options.table / "metadata/version-hint.text").read_text().strip()
    metadata = json.loads((options.table / f"metadata/v{version}.metadata.json").read_text())
    snapshot = metadata["snapshots"][-1]
    manifests = Template(snapshot["manifest-list"])
    manifest = Template(manifests.record["manifest_path"])
    bounds = {bound["key"]: bound["value"] for bound in manifest.record["data_file"]["lower_bounds"]}
    since = int.from_bytes(bounds[TIMESTAMP_ID], "little") - 60 * MINUTE_MICROS
    times = range(since - options.days * 1440 * MINUTE_MICROS, since, MINUTE_MICROS)
    # On average, 50 manifests wait for their merge.
    starts = [*range(0, len(times) - 50, options.files_per_manifest), *range(len(times) - 50, len(times))]
    with tempfile.TemporaryDirectory() as scratch:
        folder = Path(scratch)
        listed = [manifests.record]
        for start, end in zip(starts, [*starts[1:], len(times)], strict=True):
            entries = [entry_at(manifest.record, micros) for micros in times[start:end]]
            manifest.write(folder / f"{start}.avro", entries)
            listed.append(list_entry(manifests.record, folder / f"{start}.avro", entries))
        manifests.write(folder / "list.avro", listed)
        snapshot["manifest-list"] = f"file://{folder}/list.avro"
        (folder / "v1.metadata.json").write_text(json.dumps(metadata))
        print(f"{len(times)} files in {len(listed)} manifests of {sum(each['manifest_length'] for each in listed) >> 20} MiB", flush=True)
        subprocess.run([sys.executable, "-c", QUERY, folder / "v1.metadata.json", str(since // 1_000_000)], check=True)


if __name__ == "__main__":
    main()
