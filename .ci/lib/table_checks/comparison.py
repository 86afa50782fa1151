"""Compares what each reader finds in a table with what a consumer reads from its topic."""

import re
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from datetime import UTC, timedelta

from all_features.checkers import Anomalies, describe
from all_features.kafka_clients import Topic
from confluent_kafka import Message
from pyiceberg.table import Table

from .readers import (
    EPOCH,
    Reader,
    Row,
    column_types,
    open_readers,
    rows_of,
    without_empty_containers,
)
from .stores import Store

FIXED_COLUMNS = {
    "._topic_partition": "int",
    "._offset": "long",
    "._timestamp": "timestamptz",
    "._key": "binary",
    "._headers[].key": "string",
    "._headers[].value": "binary",
    "._value": "binary",
    "._error": "string",
}
FILTERED_COLUMNS_MAX = 3


def misfit(value: bytes) -> Row:
    return {"_value": value, "_error": True}


def expected_rows(topic: Topic, columns_of: Callable[[bytes], Row]) -> list[Row]:
    """Reads the committed records. `columns_of` returns the columns that a value must fill."""
    return [_row(message, columns_of) for message in topic.read_messages()]


def _row(message: Message, columns_of: Callable[[bytes], Row]) -> Row:
    headers = [{"key": key} | ({} if value is None else {"value": value}) for key, value in list(message.headers() or [])]  # type: ignore[misc, unused-ignore]
    fixed = {
        "_topic_partition": message.partition(),
        "_offset": message.offset(),
        "_timestamp": EPOCH.replace(tzinfo=UTC) + timedelta(milliseconds=message.timestamp()[1]),
        "_key": message.key(),
        "_headers": headers,
    }
    value = message.value()
    columns = {} if value is None else columns_of(value)
    # Only a tombstone has a key and nothing else.
    if value is not None and message.key() is not None and not columns:
        columns = {"_value": value}
    return {name: each for name, each in fixed.items() if each is not None} | columns


def check_readers(store: Store, table: Table, expected: Sequence[Row]) -> list[str]:
    """Reads all rows with each reader, and then some with conditions, for which a reader skips files by their bounds."""
    problems = []
    for reader in open_readers(store, table):
        for condition, rows in {None: expected, **_selections(expected)}.items():
            subject = f"{reader.name} on {table.location()}" + (f" where {condition}" if condition else "")
            try:
                found = describe(_compare(reader, rows_of(reader.scan(condition), table), rows), subject)
            except Exception as error:  # noqa: BLE001 - the other readers show whether the fault is this one's
                found = [f"{subject}: {error!r:.1000}"]
            problems += found
            if found:
                break
    return problems


def _selections(rows: Sequence[Row]) -> dict[str | None, Sequence[Row]]:
    """Selects the lowest and the highest value of the first columns that have only integers or only plain text, and two ranges of time."""
    selections: dict[str | None, Sequence[Row]] = {}
    names = [name for name in dict.fromkeys(name for row in rows for name in row) if name != "_topic_partition"]
    columns = {name: [row[name] for row in rows if name in row] for name in names}
    simple = [name for name, values in columns.items() if all(map(_has_literal, values)) and len(set(map(type, values))) == 1]
    for name in simple[:FILTERED_COLUMNS_MAX]:
        for bound in (min(columns[name]), max(columns[name])):
            selections[f'"{name}" = {bound!r}'] = [row for row in rows if row.get(name) == bound]
    if times := sorted(columns.get("_timestamp", [])):
        middle = times[len(times) // 2]
        selections[f"\"_timestamp\" >= '{middle.isoformat()}'"] = [row for row in rows if "_timestamp" in row and row["_timestamp"] >= middle]
        selections[f"\"_timestamp\" < '{middle.isoformat()}'"] = [row for row in rows if "_timestamp" in row and row["_timestamp"] < middle]
    return selections


def _has_literal(value: object) -> bool:
    return type(value) is int or (isinstance(value, str) and value != "NaN" and re.fullmatch("[A-Za-z0-9 ]{1,100}", value) is not None)


def _compare(reader: Reader, actual: Sequence[Row], expected: Sequence[Row]) -> Anomalies:
    if not reader.has_null_containers:
        actual = list(map(without_empty_containers, actual))
        expected = list(map(without_empty_containers, expected))
    found = {_position(row): row for row in actual}
    wanted = {_position(row): row for row in expected}
    return {
        "records without a row": [position for position in wanted if position not in found],
        "rows without a record": [position for position in found if position not in wanted],
        "repeated rows": [position for position, count in Counter(map(_position, actual)).items() if count > 1],
        "wrong rows": [f"{at}: {_difference(found[at], row)}" for at, row in wanted.items() if found.get(at, row) != row],
    }


def _position(row: Row) -> str:
    return f"{row.get('_topic_partition')}@{row.get('_offset')}"


def _difference(actual: Row, expected: Row) -> str:
    name = next(name for name in ("_error", *expected, *actual) if actual.get(name) != expected.get(name))
    return f"{name} is {actual.get(name)!r:.200} instead of {expected.get(name)!r:.200}"


def check_columns(table: Table, expected: Mapping[str, str]) -> Anomalies:
    """`expected` has the types besides those of the fixed columns, by the paths of `column_types`."""
    found = column_types(table.schema().as_struct())
    wanted = {**FIXED_COLUMNS, **expected}
    wrong = [path for path in found | wanted if found.get(path) != wanted.get(path)]
    return {"wrong columns": [f"{path} is {found.get(path)} instead of {wanted.get(path)}" for path in wrong]}
