"""Compares Cairn's Protobuf decisions and descriptors with buf's, and its records with Google's Python library.

Usage: protobuf_oracle.py BUF
"""

import json
import pkgutil
import subprocess
import sys
from base64 import b64decode, b64encode
from collections import Counter
from collections.abc import Iterator
from importlib import import_module
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory
from typing import Any

from driver import SEED, ask
from protobuf_pairs import DIFFERENCES, Pair, generate

# The library generates its classes at run time, so they have no static types.
descriptor_pb2, descriptor_pool, json_format, message_factory = (
    import_module(f"google.protobuf.{name}")
    for name in ("descriptor_pb2", "descriptor_pool", "json_format", "message_factory")
)

PAIRS = 2000
INT64 = ["0", "-1", str(2**63 - 1), str(-(2**63))]
BYTES = ["", "AA==", "+/+/"]
VALUES: dict[str, list[Any]] = {
    "INT32": [0, -1, 2**31 - 1, -(2**31)],
    "INT64": INT64,
    "UINT32": [0, 300, 2**32 - 1],
    "UINT64": ["0", str(2**64 - 1)],
    "DOUBLE": [0.0, 0.1, -1e300, 5e-324, "Infinity"],
    "FLOAT": [0.0, 0.1, 3e38, "-Infinity"],
    "BOOL": [False, True],
    "STRING": ["", 'é\n"\0😀'],
    "Timestamp": ["0001-01-01T00:00:00Z", "1969-12-31T23:59:59.000000001Z", "2032-02-29T12:00:00.5+05:30"],
    "Duration": ["0s", "-0.5s", "315576000000s"],
    "Struct": [{}, {"a": [1.5, None, {"b": "c"}]}],
    "Value": [True, 0, "", [], {"a": None}],
    "Any": [{}, {"@type": "type.googleapis.com/google.protobuf.Duration", "value": "1s"}],
    "FieldMask": ["", "aB,c.d"],
    "Int64Value": INT64,
    "FloatValue": [0.0, 0.5],
    "BytesValue": BYTES,
}


def cairn(requests: list[dict[str, Any]]) -> list[dict[str, Any]]:
    responses = ask([{"format": "PROTOBUF", **request} for request in requests])
    for request, response in zip(requests, responses, strict=True):
        if "error" in response:
            sys.exit(f"{response['error']}\n{request}")
    return responses


def write(directory: Path, texts: list[str]) -> Path:
    directory.mkdir()
    (directory / "buf.yaml").write_text("version: v2\nbreaking: {use: [WIRE]}\n")
    for index, text in enumerate(texts):
        (directory / f"{index}.proto").write_text(text)
    return directory


def build(directory: Path) -> dict[str, Any]:
    """Returns buf's descriptors by file name, each after its imports."""
    command = [sys.argv[1], "build", "--as-file-descriptor-set", "--exclude-source-info", "-o", "-"]
    image = subprocess.check_output(command, cwd=directory)
    return {file.name: file for file in descriptor_pb2.FileDescriptorSet.FromString(image).file}


def compare_decisions(pairs: list[Pair], responses: list[dict[str, Any]], old: Path, new: Path) -> Iterator[str]:
    command = [sys.argv[1], "breaking", "--against", str(old), "--error-format", "json"]
    result = subprocess.run(command, cwd=new, stdout=subprocess.PIPE, check=False)
    findings = {line["path"]: line["message"] for line in map(json.loads, result.stdout.splitlines())}
    differences: Counter[str] = Counter()
    for index, (pair, response) in enumerate(zip(pairs, responses, strict=True)):
        finding, accepted = findings.get(f"{index}.proto"), not response["reasons"]
        if accepted != DIFFERENCES.get(pair.change, finding is None):
            yield f"{pair.change}: Cairn {response['reasons']}, buf {finding}\n{pair.old}\n{pair.new}"
        differences[pair.change] += accepted != (finding is None)
    yield from (f"buf agrees on the listed difference '{name}'" for name in DIFFERENCES if not differences[name])
    print(f"protobuf: {len(pairs)} pairs, {differences.total()} decisions differ from buf's")


def compare_descriptors(files: list[Any], responses: list[dict[str, Any]], printed: Path) -> Iterator[str]:
    """Equal descriptors have equal message indexes."""
    rebuilt = build(write(printed, [response["canonical"] for response in responses]))
    sent = cairn([{"writer": b64encode(file.SerializeToString()).decode()} for file in files])
    for file, from_text, from_descriptor in zip(files, responses, sent, strict=True):
        served = descriptor_pb2.FileDescriptorProto.FromString(b64decode(from_text["serialized"]))
        served.name = file.name
        if from_text["canonical"] != from_descriptor["canonical"]:
            yield f"text and descriptor differ:\n{from_text['canonical']}\n{from_descriptor['canonical']}"
        if not file == served == rebuilt[file.name]:
            yield f"the served descriptor or text differs from buf's descriptor:\n{from_text['canonical']}"


def sample_value(random: Random, field: Any) -> Any:
    if field.message_type:
        return sample(random, field.message_type)
    if field.enum_type:
        return random.choice(field.enum_type.values).name
    if field.type == field.TYPE_BYTES:
        return random.choice(BYTES)
    return random.choice(next(VALUES[name] for name in VALUES if getattr(field, f"CPPTYPE_{name}") == field.cpp_type))


def sample(random: Random, message: Any) -> Any:
    if message.file.package == "google.protobuf":
        return random.choice(VALUES[message.name])
    chosen = [field for field in message.fields if field.is_required or random.random() < 0.6]
    record: dict[str, Any] = {}
    for field in {field.containing_oneof or field: field for field in chosen}.values():
        name = random.choice([field.name, field.json_name])
        if field.message_type and field.message_type.GetOptions().map_entry:
            key, value = field.message_type.fields
            record[name] = {sample_value(random, key): sample_value(random, value) for _ in range(2)}
        elif field.is_repeated:
            record[name] = [sample_value(random, field) for _ in range(random.randrange(3))]
        else:
            record[name] = sample_value(random, field)
    return record


def compare_records(random: Random, cases: list[tuple[str, Any]]) -> Iterator[str]:
    """Takes schemas, each with the library's descriptor of its first message."""

    def parse(text: str, descriptor: Any) -> Any:
        empty = message_factory.GetMessageClass(descriptor)()
        return json_format.Parse(text, empty, descriptor_pool=descriptor.file.pool)

    requests, messages = [], []
    for schema, descriptor in cases:
        text = json.dumps(sample(random, descriptor))
        messages.append(parse(text, descriptor))
        requests.append({"writer": schema, "encode": [text], "decode": ["00" + messages[-1].SerializeToString().hex()]})
    for request, message, response in zip(requests, messages, cairn(requests), strict=True):
        [encoded], [decoded] = response["encoded"], response["decoded"]
        if "ok" not in encoded or message.FromString(bytes.fromhex(encoded["ok"])[1:]) != message:
            yield f"encoding differs: {encoded}\n{request}"
        if "ok" not in decoded or parse(decoded["ok"], message.DESCRIPTOR) != message:
            yield f"decoding differs: {decoded}\n{request}"
    print(f"protobuf: {len(cases)} records converted in both directions")


def built_in_cases() -> Iterator[tuple[str, Any]]:
    """Yields a schema for each published file that Cairn has built in, with a field for each of its types."""
    pool = descriptor_pool.Default()
    for package in ("google.type", "confluent_kafka.schema_registry.confluent"):
        modules = pkgutil.walk_packages(import_module(package).__path__, f"{package}.")
        for module in (module.name for module in modules if module.name.endswith("_pb2")):
            published = import_module(module).DESCRIPTOR
            file = descriptor_pb2.FileDescriptorProto(name=module, package=f"uses.{module}", syntax="proto3")
            file.dependency.append(published.name)
            message = file.message_type.add(name="Record")
            for number, kind in enumerate({**published.message_types_by_name, **published.enum_types_by_name}, 1):
                message.field.add(name=f"f{number}", number=number, label=3, type_name=f".{published.package}.{kind}")
            encoded = file.SerializeToString()
            yield b64encode(encoded).decode(), pool.AddSerializedFile(encoded).message_types_by_name["Record"]


def failures(scratch: Path) -> Iterator[str]:
    random = Random(SEED)
    pairs = [generate(random, f"case{index}") for index in range(PAIRS)]
    responses = cairn([{"writer": pair.old, "reader": pair.new} for pair in pairs])
    old = write(scratch / "old", [pair.old for pair in pairs])
    yield from compare_decisions(pairs, responses, old, write(scratch / "new", [pair.new for pair in pairs]))
    files, pool = build(old), descriptor_pool.DescriptorPool()
    yield from compare_descriptors([files[f"{index}.proto"] for index in range(PAIRS)], responses, scratch / "printed")
    for file in files.values():
        pool.Add(file)
    cases = [(pair.old, pool.FindMessageTypeByName(f"case{index}.Record")) for index, pair in enumerate(pairs)]
    yield from compare_records(random, cases + list(built_in_cases()) * 30)


if __name__ == "__main__":
    with TemporaryDirectory() as temporary:
        found = list(failures(Path(temporary)))
    if found:
        sys.exit("\n\n".join([*found[:5], f"protobuf: {len(found)} failures with seed {SEED}"]))
