"""Compares Cairn with Apache Avro for Java: validity, compatibility, printed schemas and encoded records.

Usage: avro_oracle.py DIRECTORY_OF_JARS
"""

import copy
import json
import random
import subprocess
import sys
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from driver import SEED, ask

PAIRS = 10_000
PRIMITIVES = ["null", "boolean", "int", "long", "float", "double", "bytes", "string"]
Object = dict[str, Any]
rng = random.Random(SEED)


def record(name: str, *fields: Object) -> Object:
    return {"fields": list(fields), "name": name, "type": "record"}


def field(name: str, schema: Any, **attributes: Any) -> Object:
    return {"type": schema, **attributes, "name": name}


def decimal(precision: int, scale: int) -> Object:
    return {"type": "bytes", "logicalType": "decimal", "precision": precision, "scale": scale}


# The intended differences: writer, reader, Cairn's result, Apache Avro's result.
INTENDED: list[tuple[Any, Any, str, str]] = [
    (decimal(5, 2), decimal(5, 3), "incompatible", "compatible"),
    (decimal(5, 2), decimal(4, 2), "incompatible", "compatible"),
    (decimal(5, 2), "bytes", "incompatible", "compatible"),
    ("string", decimal(5, 2), "incompatible", "compatible"),
    ({"type": "long", "logicalType": "timestamp-millis"}, {"type": "long", "logicalType": "timestamp-micros"}, "incompatible", "compatible"),
    ({"type": "int", "logicalType": "date"}, {"type": "long", "logicalType": "timestamp-millis"}, "incompatible", "compatible"),
    (record("a.R"), [record("a.R", field("x", "int")), record("b.R")], "incompatible", "compatible"),
    (record("R", field("x", "int", default=None)), record("R"), "compatible", "invalid"),
    (record("my-db.R"), record("my-db.R"), "compatible", "invalid"),
    (record("R", field("x", "S"), field("y", record("S"))), record("R"), "invalid", "compatible"),
    (
        record("R", field("x", "int"), field("y", "int")),
        record("R", field("x", "int", aliases=["y"])),
        "compatible",
        "invalid",
    ),
]


def branch_name(schema: Any) -> str:
    return schema if isinstance(schema, str) else str(schema.get("name", schema["type"]))


def fresh(prefix: str) -> str:
    return f"{prefix}{rng.getrandbits(40):x}"


def generate(depth: int, named: Object) -> Any:
    """Returns a schema, and adds its definitions to `named`."""
    kinds = ["primitive"] * 3 + ["enum", "fixed"] + ["record", "record", "union", "array", "map"] * depth
    name = fresh(rng.choice(["a.T", "a.b.T"]))
    match rng.choice(kinds):
        case "primitive":
            return rng.choice(PRIMITIVES)
        case "array":
            return {"items": generate(depth - 1, named), "type": "array"}
        case "map":
            return {"values": generate(depth - 1, named), "type": "map"}
        case "union":
            return generate_union(depth, named)
        case "enum":
            named[name] = {"symbols": rng.sample("ABCD", rng.randint(1, 4)), "name": name, "type": "enum"}
        case "fixed":
            named[name] = {"size": rng.randint(0, 3), "name": name, "type": "fixed"}
        case _:
            named[name] = record(name)
            named[name]["fields"] = [field(fresh("f"), generate(depth - 1, named)) for _ in range(rng.randint(0, 4))]
    if rng.random() < 0.2:
        named[name].update(aliases=[fresh("a.Old")], custom=[1], doc='é "text"')
    return named[name]


def generate_union(depth: int, named: Object) -> list[Any]:
    """The first branch is primitive, so that a recursive type has finite values."""
    branches: list[Any] = [rng.choice(["null", rng.choice(PRIMITIVES)])]
    for _ in range(rng.randint(0, 3)):
        extended = dict(named)
        branch = rng.choice(list(named)) if named and rng.random() < 0.3 else generate(depth - 1, extended)
        if not isinstance(branch, list) and branch_name(branch) not in map(branch_name, branches):
            branches.append(branch)
            named.update(extended)
    return branches


def value(schema: Any, named: Object, depth: int = 0) -> Any:
    """Returns a value in Avro's JSON encoding."""
    if isinstance(schema, list):
        branch = rng.choice(schema) if depth < 4 else schema[0]
        return None if branch == "null" else {branch_name(branch): value(branch, named, depth + 1)}
    if isinstance(schema, str):
        schema = named.get(schema, {"type": schema})
    match schema["type"]:
        case "record":
            return {each["name"]: value(each["type"], named, depth + 1) for each in schema["fields"]}
        case "array":
            return [value(schema["items"], named, depth + 1) for _ in range(rng.randint(0, 3))]
        case "map":
            # Java reorders a map's entries, which would change the bytes.
            return {fresh("k"): value(schema["values"], named, depth + 1)}
        case "enum":
            return rng.choice(schema["symbols"])
        case "bytes" | "fixed":
            return rng.randbytes(schema.get("size", 5)).decode("latin-1")
        case "int" | "long" as kind:
            bits = rng.randrange(32 if kind == "int" else 64)
            return rng.randrange(-(2**bits), 2**bits)
        case "float" | "double":
            return rng.uniform(-1, 1) * 10.0 ** rng.randint(-30, 30)
        case "string":
            return "".join(rng.choices('a"\\\n\0é\U0001f600', k=rng.randint(0, 5)))
        case "boolean":
            return rng.random() < 0.5
    return None


def slots(parent: Any, key: Any) -> Iterator[tuple[Any, Any]]:
    """Yields the container and key of every type in `parent[key]`."""
    yield parent, key
    schema = parent[key]
    if isinstance(schema, list):
        for index in range(len(schema)):
            yield from slots(schema, index)
    elif isinstance(schema, dict):
        for child in schema.keys() & {"items", "values"}:
            yield from slots(schema, child)
        for each in schema.get("fields", []):
            if "default" not in each:
                yield from slots(each, "type")


def rename(item: Object, name: str) -> None:
    if rng.random() < 0.6:
        item["aliases"] = [item["name"]]
    item["name"] = name


def mutate(schema: Any) -> Any:
    """Returns the type with one change, which may make the schema invalid."""
    match schema, rng.randrange(6):
        case {"name": name}, 0:
            rename(schema, rng.choice([fresh("a.T"), "c." + name]))
        case {"fields": [_, *_] as fields}, 1:
            fields.remove(rng.choice(fields))
        case {"fields": [_, *_] as fields}, 2:
            rename(rng.choice(fields), fresh("f"))
        case {"fields": fields}, 3 | 4:
            added = generate(0, {})
            fields.insert(0, field(fresh("f"), rng.choice([added, [added, "null"]]), default=value(added, {})))
        case {"symbols": _}, 1 | 2 | 3 | 4:
            schema["symbols"] = rng.sample("ABCD", rng.randint(1, 4))
            if rng.random() < 0.4:
                schema["default"] = rng.choice("AB")
        case {"size": _}, 1 | 2:
            schema["size"] += 1
        case [_, *_], 0 | 1:
            schema.remove(rng.choice(schema))
        case [*_], 2 | 3 | 4:
            schema.insert(0, generate(0, {}))
        case str(), 0 | 1 | 2 | 3:
            return rng.choice(PRIMITIVES)
        case _, 5:
            return [rng.choice(PRIMITIVES), schema]
        case _:
            return generate(0, {})
    return schema


def request(writer: Any, reader: Any, *values: Any) -> Object:
    texts = [json.dumps(each) for each in values]
    return {"format": "AVRO", "writer": json.dumps(writer), "reader": json.dumps(reader), "encode": texts}


def generate_requests() -> Iterator[Object]:
    for _ in range(PAIRS // 2):
        named: Object = {}
        old = record("Root", field("value", generate(rng.randint(1, 3), named)))
        new = copy.deepcopy(old)
        for _ in range(rng.choice([1, 1, 1, 2])):
            candidates = list(slots(new["fields"][0], "type"))
            weights = [1 if isinstance(parent[key], str) else 4 for parent, key in candidates]
            [(parent, key)] = rng.choices(candidates, weights)
            parent[key] = mutate(parent[key])
        yield request(old, new, value(old, named), value(old, named))
        yield request(new, old)


def ask_java(requests: list[Object]) -> list[Object]:
    source = str(Path(__file__).with_name("AvroOracle.java"))
    command = ["java", "-Dslf4j.internal.verbosity=ERROR", "-cp", f"{sys.argv[1]}/*", source]
    lines = "\n".join(map(json.dumps, requests)).encode()
    output = subprocess.run(command, input=lines, stdout=subprocess.PIPE, check=True).stdout
    return [json.loads(line) for line in output.splitlines()]


def result(response: Object) -> str:
    if "error" in response:
        return "invalid"
    return "compatible" if response.get("compatible", not response.get("reasons")) else "incompatible"


def respell(text: str | None) -> str | None:
    """Keeps the order of keys, but not the spelling of numbers and escapes."""
    return text and json.dumps(json.loads(text))


def differences(counts: Counter[str]) -> Iterator[str]:
    requests = [request(writer, reader) for writer, reader, _, _ in INTENDED]
    for case, ours, java in zip(INTENDED, ask(requests), ask_java(requests), strict=True):
        if (result(ours), result(java)) != case[2:]:
            yield f"an intended difference changed: {case}\n  Cairn: {ours}\n  Java: {java}"

    requests = list(generate_requests())
    expected = ask_java(requests)
    first = ask([each | {"decode": java.get("encoded", [])} for each, java in zip(requests, expected, strict=True)])
    decoded = [[item.get("ok", "") for item in ours.get("decoded", [])] for ours in first]
    printed = [java.get("printed", "") for java in expected]
    second = ask(
        [{"format": "AVRO", "writer": text, "encode": values} for text, values in zip(printed, decoded, strict=True)]
    )
    for each, java, ours, again in zip(requests, expected, first, second, strict=True):
        records = [{"ok": body} for body in java.get("encoded", [])]
        counts.update({result(java): 1, "records": len(records)})
        agreements = {
            "result": result(ours) == result(java),
            "printed schema": respell(ours.get("canonical")) == respell(java.get("printed")),
            "identity": ours.get("canonical") == again.get("canonical"),
            "encoding": ours.get("encoded", []) == records,
            "round trip": again.get("encoded", []) == records,
        }
        if failed := [name for name, agrees in agreements.items() if not agrees]:
            yield f"different {', '.join(failed)}: {each}\n  Cairn: {ours}\n  Java: {java}"


def main() -> int:
    counts: Counter[str] = Counter()
    found = sorted(differences(counts), key=len)
    for difference in found[:10]:
        print(difference)
    print(f"Avro, seed {SEED}: {PAIRS} pairs, {dict(counts)}, {len(found)} unintended differences")
    if min(counts["compatible"], counts["incompatible"]) < PAIRS // 5:
        print("the generator produced too few compatible or incompatible pairs")
        return 1
    return 1 if found else 0


if __name__ == "__main__":
    sys.exit(main())
