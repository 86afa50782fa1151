"""Another engine, which changes a table with PyIceberg while the workers write to it."""

import itertools
import logging
from collections import Counter
from collections.abc import Callable, Sequence

import pyarrow
from pyiceberg.exceptions import CommitFailedException, ValidationException
from pyiceberg.table import Table
from pyiceberg.types import StringType

from .catalog import FileCatalog
from .history import Position
from .readers import Row
from .stores import Store

# Workers then expire snapshots and delete their files within a run.
SNAPSHOT_AGE_MS = 10_000
REWRITTEN_OFFSETS = 8


def append(table: Table, rows: Sequence[Row], properties: dict[str, str] | None = None) -> None:
    """Commits the rows and the properties together."""
    with table.transaction() as transaction:
        if rows:
            transaction.append(pyarrow.Table.from_pylist(rows, table.schema().as_arrow()))
        if properties:
            transaction.set_properties(properties)


class Engine:
    """Attempts each kind of change in turn, and repeats one that conflicts with a worker's commit, except a later rewrite."""

    def __init__(self, store: Store, location: str, offsets: Callable[[], Sequence[int]]) -> None:
        self.rows: list[Row] = []
        self.commits: Counter[str] = Counter()
        self._catalog = FileCatalog(store)
        self._location = location
        self._offsets = offsets
        # A rewrite that takes longer than the retention always fails, so the first one runs before the retention is short.
        self._changes = [self._append, self._add_column, self._rewrite, self._set_retention, self._append, self._drop_column, self._expire]
        self._schedule = itertools.cycle(self._changes)
        self._next = next(self._schedule)
        self._column = ""

    def step(self) -> None:
        try:
            self._next(self._catalog.load_table([self._location]))
        # After an outage, a worker may expire the snapshots that the engine has just loaded.
        except (CommitFailedException, ValidationException, FileNotFoundError, ValueError) as error:
            logging.getLogger(__name__).warning("%s failed: %r", self._next.__name__, error)
            self.commits["conflicts"] += 1
            # A rewrite gets slower as the table grows, so one that has lost against the workers' commits would keep losing.
            if self._next == self._rewrite and self.commits["rewrite"]:
                self._next = next(self._schedule)
        else:
            self.commits[self._next.__name__.strip("_")] += 1
            self._next = next(self._schedule)

    def has_made_every_change(self) -> bool:
        return self.commits.total() - self.commits["conflicts"] >= len(self._changes)

    def positions(self) -> list[Position]:
        return [Position(row["_topic_partition"], row["_offset"]) for row in self.rows]

    def _set_retention(self, table: Table) -> None:
        append(table, [], {"history.expire.max-snapshot-age-ms": str(SNAPSHOT_AGE_MS)})

    def _append(self, table: Table) -> None:
        row = {"_topic_partition": -1, "_offset": len(self.rows), "_headers": []}
        append(table, [row])
        self.rows.append(row)

    def _add_column(self, table: Table) -> None:
        """Races with the workers for the next field id."""
        self._column = f"foreign{self.commits.total()}"
        table.update_schema().add_column(self._column, StringType()).commit()

    def _drop_column(self, table: Table) -> None:
        """The column's field id must stay unused."""
        table.update_schema().delete_column(self._column).commit()

    def _rewrite(self, table: Table) -> None:
        """Replaces some of the workers' files, as a compaction does."""
        end = min(self._offsets())
        condition = f"_topic_partition >= 0 and _offset >= {end - REWRITTEN_OFFSETS} and _offset < {end}"
        if (rows := table.scan(condition).to_arrow()).num_rows:
            table.overwrite(rows, condition)

    def _expire(self, table: Table) -> None:
        """Expires a recent snapshot, which leaves a gap in the history from which the workers decide what to delete."""
        for snapshot in table.snapshots()[-3:-2]:
            table.maintenance.expire_snapshots().by_id(snapshot.snapshot_id).commit()
