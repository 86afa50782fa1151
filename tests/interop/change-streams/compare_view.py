"""Compares the view of a table's current rows with the rows that PostgreSQL has exported. Exits with 1 if they differ.

Takes the output of `cairn table describe --output json` on standard input, and the CSV file as its argument.
"""

import json
import sys

import duckdb
from table_checks.readers import duckdb_extensions

# The view must have these types.
TYPES = {
    "id": "INTEGER",
    "name": "VARCHAR",
    "email": "VARCHAR",
    "is_internal": "BOOLEAN",
    "visits": "BIGINT",
    "balance": "DECIMAL(12,2)",
    "rate": "VARCHAR",
    "born": "DATE",
    "opens": "VARCHAR",
    "seen": "TIMESTAMP",
    "seen_ms": "TIMESTAMP",
    "paid": "TIMESTAMP WITH TIME ZONE",
    "notes": "VARCHAR",
    "nickname": "VARCHAR",
}
# A table stores a time of day, and a number without a fixed scale, as text.
COMPARED_TYPES = TYPES | {"opens": "TIME", "rate": "DECIMAL(38,10)"}


def main() -> None:
    table = json.load(sys.stdin)
    database = duckdb.connect(config={"autoinstall_known_extensions": False})
    for extension in duckdb_extensions():
        database.execute(f"load '{extension}'")
    database.execute(table["current_view"])
    ((view,),) = database.execute("select view_name from duckdb_views() where not internal").fetchall()
    types = {name: kind for name, kind, *_ in database.execute(f'describe "{view}"').fetchall() if not name.startswith("_")}
    if types != TYPES:
        sys.exit(f"the view has the columns {types}")

    database.read_csv(sys.argv[1], header=True, all_varchar=True, na_values="\\N").to_view("exported")
    columns = ", ".join(f"{name}::{kind} as {name}" for name, kind in COMPARED_TYPES.items())
    actual = database.sql(f'select {columns} from "{view}"')
    expected = database.sql(f"select {columns} from exported")
    # Unlike EXCEPT in SQL, `except_` keeps duplicates.
    differences = {"missing": expected.except_(actual), "unexpected": actual.except_(expected)}
    if problems := [f"{len(rows)} rows are {kind}:\n{rows.order('id').limit(5)}" for kind, rows in differences.items() if len(rows)]:
        sys.exit("\n".join(problems))
    print(f"the view has PostgreSQL's {len(expected)} rows")


if __name__ == "__main__":
    main()
