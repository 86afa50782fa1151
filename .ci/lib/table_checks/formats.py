"""The scenarios of `tables` for each format, store and catalog."""

import json
from datetime import date, datetime, time
from decimal import Decimal

from pyiceberg.catalog.rest import RestCatalog

from . import catalog
from .comparison import misfit
from .feed import Feed, Warehouse
from .readers import Row
from .schemas import Avro, Format, Protobuf, columns_of
from .site import Site, expect
from .stores import BUCKET, SEAWEEDFS_CATALOG, Azurite, Folder, SeaweedFs

SCHEMAS = 3
VERSIONS = 4
RECORDS_PER_VERSION = 25
TIERED = ("remote.storage.enable=true", "segment.bytes=64KiB", "local.retention.bytes=64KiB")

DECLARED = {
    "id": "long",
    "price": "decimal(9, 2)",
    "day": "date",
    "at": "time",
    "local": "timestamp",
    "paid": "timestamptz",
    "photo": "binary",
    "small": "int",
    "ratio": "float",
}
INFERRED = {"serial": "long", "name": "string", "ok": "boolean", "amount": "double", "big": "decimal(38, 0)", "nested": "string"}
COMPANIONS = {"amount__long": "long", "amount__string": "string", "ok__string": "string"}
RENAMED = {"user_name": "string", "ID_": "double", "_offset_": "double", "_file_": "string", "größe mit Raum": "double"}
FIRST_JSON: dict[bytes, Row] = {
    b'{"id": 1, "name": "tea", "ok": true, "amount": 4, "big": 18446744073709551616, "nested": {"a": [1, null]}, "unset": null}': {
        "id": 1,
        "name": "tea",
        "ok": True,
        "amount": 4.0,
        "big": Decimal(1 << 64),
        "nested": '{"a": [1, null]}',
    },
    b'{"price": "-1234567.89", "day": "2030-01-31", "at": "12:00:00.5", "local": "2030-01-31T12:00:00", "paid": "2030-01-31T12:00:00+02:00"}': {
        "price": Decimal("-1234567.89"),
        "day": date(2030, 1, 31),
        "at": time(12, 0, 0, 500_000),
        "local": datetime.fromisoformat("2030-01-31T12:00:00"),
        "paid": datetime.fromisoformat("2030-01-31T10:00:00Z"),
    },
    b'{"photo": "/wA=", "small": 5.0, "ratio": 0.25, "price": 3}': {"photo": b"\xff\0", "small": 5, "ratio": 0.25, "price": Decimal(3)},
    b'{"serial": 9007199254740993}': {"serial": (1 << 53) + 1},
    b"{}": {},
}
LATER_JSON: dict[bytes, Row] = {
    b'{"amount": 3.5, "nested": 7, "ok": null}': {"amount": 3.5, "nested": "7"},
    b'{"amount": "2.50", "ok": "yes"}': {"amount": 2.5, "amount__string": "2.50", "ok__string": "yes"},
    b'{"user.name": "a", "ID": 2, "_offset": -1, "_file": "b"}': {"user_name": "a", "ID_": 2, "_offset_": -1, "_file_": "b"},
    '{"größe mit Raum": 3}'.encode(): {"größe mit Raum": 3},
}
# With the columns that each record still fills.
JSON_MISFITS: dict[bytes, Row] = {
    b"": {},
    b"not JSON": {},
    b"\xff\xfe": {},
    b"[1]": {},
    b'{"never": 1': {},
    b'{"id": 1.5, "name": "cake"}': {"name": "cake"},
    b'{"id": 1, "id": 2}': {"id": 1},
    b'{"id": 2, "small": "yes"}': {"id": 2},
    b'{"amount": 1.000000000000000001}': {},
    b'{"amount": 9007199254740993}': {"amount__long": (1 << 53) + 1},
    b'{"paid": 1900000000}': {},
    b'{"price": 0.001}': {},
    b'{"small": 2147483648}': {},
    b'{"day": "2030-02-30"}': {},
    b'{"nested": ' + b"[" * 100 + b"]" * 100 + b"}": {},
}


def check_raw(site: Site) -> None:
    """The table starts after the brokers have deleted their copies of the first records."""
    feed = Feed(Warehouse(site, Folder(site.directories.scratch)), "raw", TIERED)

    def is_tiered() -> bool:
        topics = [topic for topic in site.cluster.tier_status()["topics"] if topic["name"] == "raw"]
        return bool(topics) and all(partition["local_start"] for partition in topics[0]["partitions"])

    def write(count: int) -> None:
        values = [b"", *(site.random.randbytes(site.random.randrange(1, 4000)) for _ in range(count))]
        feed.write({value: {"_value": value} for value in values})

    for _ in range(3):
        write(400)
    site.supervisor.require("records that only the store has", is_tiered)
    feed.create_table("--format=raw")
    feed.wait()
    write(20)
    feed.check({})


def _check_json(warehouse: Warehouse) -> None:
    feed = Feed(warehouse, "json", compression="zstd")
    feed.create_table("--format=json", *(f"--column={name}:{kind.replace(' ', '')}" for name, kind in DECLARED.items()))
    # Partitions have no common order, so the records that choose the types get their own commit.
    feed.write(FIRST_JSON)
    feed.wait()
    feed.write(LATER_JSON | {value: misfit(value) | row for value, row in JSON_MISFITS.items()})
    added = {}
    for commit in range(3):
        feed.wait()
        added[f"added{commit}"] = "boolean"
        # The names differ only after the 16 characters that their bounds have.
        rows: list[Row] = [{"id": commit * 100 + number, "name": f"zzzzzzzzzzzzzzzzzz {commit} {number}", f"added{commit}": True} for number in range(100)]
        feed.write({json.dumps(row).encode(): row for row in rows})
    feed.check({f".{name}": kind for name, kind in (DECLARED | INFERRED | COMPANIONS | RENAMED | added).items()})


def _check_random_schema(warehouse: Warehouse, name: str, language: Format) -> None:
    """Each commit has the records of a new version, and some of every earlier one."""
    feed = Feed(warehouse, name)
    feed.create_table("--format=registry")
    schema = language.generate()
    versions = {}
    columns: dict[str, str] = {}
    for number in range(VERSIONS):
        text = language.render(schema)
        (warehouse.site.directories.logs / f"{name}-{number}.schema").write_text(text)
        newest = feed.register(language.name, text) + language.prefix
        versions[newest] = schema
        columns |= columns_of(schema)
        # The last two have an unknown schema id, and a number that does not end.
        records = {value: misfit(value) for value in (b"no schema id", b"\0\x7f\xff\xff\xff\0", newest + b"\xff" * 11)}
        for prefix, version in versions.items():
            samples = [language.sample(version) for _ in range(RECORDS_PER_VERSION if prefix == newest else 5)]
            records |= {prefix + sample.data: sample.value for sample in samples}
        feed.write(records)
        feed.wait()
        schema = language.evolve(schema)
    feed.check(columns)


def check_json(site: Site) -> None:
    warehouse = Warehouse(site, Folder(site.directories.scratch))
    _check_json(warehouse)
    feed = Feed(warehouse, "json_schema")
    feed.create_table("--format=registry")
    prefix = feed.register("JSON", '{"properties": {"id": {"type": "integer"}}}')
    feed.write({prefix + b'{"id": 1}': {"id": 1}, b'{"id": 2}': misfit(b'{"id": 2}')})
    feed.wait()
    prefix = feed.register("JSON", '{"properties": {"id": {"type": "number"}}}')
    feed.write({prefix + b'{"id": 3}': {"id": 3, "id__double": 3.0}, prefix + b'{"id": 3.5}': {"id__double": 3.5}})
    feed.check({".id": "long", ".id__double": "double"})


def check_schemas(site: Site, language: type[Format]) -> None:
    warehouse = Warehouse(site, Folder(site.directories.scratch))
    for number in range(SCHEMAS):
        _check_random_schema(warehouse, f"random{number}", language(site.random))


def _check_warehouse(warehouse: Warehouse) -> None:
    _check_json(warehouse)
    _check_random_schema(warehouse, "random", warehouse.site.random.choice([Avro, Protobuf])(warehouse.site.random))


def check_s3(site: Site) -> None:
    _check_warehouse(Warehouse(site, SeaweedFs(site)))


def check_azure(site: Site) -> None:
    _check_warehouse(Warehouse(site, Azurite(site)))


def check_catalog(site: Site) -> None:
    store = SeaweedFs(site)
    warehouse = Warehouse(site, store, catalog.CatalogServer(site).worker_flags())
    _check_with_catalog(warehouse, {"uri": catalog.URL, "token": catalog.TOKEN})
    expect(catalog.TOKEN not in warehouse.worker.log.read_text(), "the worker has logged its token")


def check_seaweedfs_catalog(site: Site) -> None:
    warehouse = Warehouse(site, SeaweedFs(site, has_catalog=True), [f"--catalog={SEAWEEDFS_CATALOG}?prefix={BUCKET}"])
    _check_with_catalog(warehouse, {"uri": SEAWEEDFS_CATALOG, "prefix": BUCKET})


def _check_with_catalog(warehouse: Warehouse, properties: dict[str, str]) -> None:
    client = RestCatalog("catalog", **properties, **warehouse.store.properties)
    warehouse.load = lambda name: client.load_table(f"shop.{name}")
    _check_warehouse(warehouse)
