"""Reads a table with PyIceberg, DuckDB and chDB, and converts their results to one form.

A row or a struct is a dictionary without its null members. A map is a dictionary whose keys are bytes. NaN is the text "NaN", and
`_error` is True. Everything else is the Python value that PyArrow returns.
"""

import math
import sysconfig
from collections.abc import Callable
from contextlib import chdir
from datetime import datetime, timedelta
from pathlib import Path
from typing import Any, NamedTuple

import chdb
import duckdb
import pyarrow
from pyiceberg import types
from pyiceberg.expressions.parser import parse
from pyiceberg.table import StaticTable, Table

from .stores import Store

Row = dict[str, Any]
# Returns the rows that meet a condition in SQL, or all rows.
Scan = Callable[[str | None], Any]
EPOCH = datetime.fromisoformat("1970-01-01")


class Reader(NamedTuple):
    name: str
    scan: Scan
    # ClickHouse returns a null list, map or struct as empty. PyIceberg does so with a list or map of structs.
    has_null_containers: bool = False


def duckdb_extensions() -> list[Path]:
    """Returns the files from PyPI, in an order in which they load."""
    packages = Path(sysconfig.get_path("purelib"))
    return [next(packages.glob(f"duckdb_extension_{name}/extensions/*/*.duckdb_extension")) for name in ("avro", "httpfs", "azure", "iceberg")]


def load(store: Store, location: str) -> Table:
    """Finds the table's version by its hint, as the other readers do."""
    return StaticTable.from_metadata(location, store.properties)


def open_readers(store: Store, table: Table) -> list[Reader]:
    def scan_with_pyiceberg(condition: str | None) -> Any:
        return table.scan(parse(condition or "true")).to_arrow()

    database = duckdb.connect(config={"autoinstall_known_extensions": False})
    for extension in duckdb_extensions():
        database.execute(f"load '{extension}'")
    database.execute(f"set TimeZone = 'UTC'; {store.duckdb_secret()}")

    # A catalog's table has no hint.
    source = table.location() if isinstance(table, StaticTable) else table.metadata_location

    def scan_with_duckdb(condition: str | None) -> Any:
        return database.execute(f"select * from iceberg_scan('{source}') where {condition or 'true'}").to_arrow_table()

    def scan_with_chdb(condition: str | None) -> Any:
        settings = "session_timezone = 'UTC', output_format_arrow_string_as_string = 0"
        # ClickHouse cannot compare a time with a text that has an offset.
        condition = condition and condition.replace("+00:00'", "'")
        # chDB reads only files below the working directory.
        with chdir("/"):
            result = chdb.query(f"select * from {store.chdb_table(table.location())} where {condition or 'true'} settings {settings}", "Arrow")
        return pyarrow.ipc.open_file(result.bytes()).read_all()

    return [Reader("PyIceberg", scan_with_pyiceberg), Reader("DuckDB", scan_with_duckdb, has_null_containers=True), Reader("chDB", scan_with_chdb)]


def rows_of(result: Any, table: Table) -> list[Row]:
    columns = table.schema().as_struct()
    rows = [_convert(row, columns) for row in result.to_pylist()]
    return [row | {"_error": True} if row.get("_error") else row for row in rows]


def _convert(value: Any, column: Any) -> Any:
    if value is None:
        return None
    if isinstance(column, types.StructType):
        return {field.name: _convert(value[field.name], field.field_type) for field in column.fields if value[field.name] is not None}
    if isinstance(column, types.ListType):
        return [_convert(element, column.element_type) for element in value]
    if isinstance(column, types.MapType):
        return {key.encode() if isinstance(key, str) else key: _convert(item, column.value_type) for key, item in value}
    if isinstance(value, float) and math.isnan(value):
        return "NaN"
    # ClickHouse has one type for text and bytes, and a time zone in every timestamp.
    if isinstance(value, bytes) and isinstance(column, types.StringType):
        return value.decode()
    if isinstance(value, datetime) and isinstance(column, types.TimestampType):
        return value.replace(tzinfo=None)
    if isinstance(value, int) and isinstance(column, types.TimeType):
        return (EPOCH + timedelta(microseconds=value)).time()
    return value


def without_empty_containers(value: Any) -> Any:
    """Replaces empty lists, maps and structs with null."""
    if isinstance(value, list):
        return [without_empty_containers(element) for element in value] or None
    if isinstance(value, dict):
        members = {name: without_empty_containers(member) for name, member in value.items()}
        return {name: member for name, member in members.items() if member is not None or isinstance(name, bytes)} or None
    return value


def column_types(column: Any, path: str = "") -> dict[str, str]:
    """Returns the type of each primitive by its path, such as `.items[].price` or `.labels{}`."""
    if isinstance(column, types.StructType):
        return {name: kind for field in column.fields for name, kind in column_types(field.field_type, f"{path}.{field.name}").items()}
    if isinstance(column, types.ListType):
        return column_types(column.element_type, f"{path}[]")
    if isinstance(column, types.MapType):
        return column_types(column.value_type, f"{path}{{}}")
    return {path: str(column)}
