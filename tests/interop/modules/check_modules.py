"""Deploys the modules of this directory to a running cluster with a worker, and checks their outputs and dead letters.

Arguments: the program `cairn`, and the directory with the built modules. CAIRN_BROKER names the cluster.
"""

import json
import subprocess
import sys
import time
from pathlib import Path
from typing import Any

CAIRN, MODULES = sys.argv[1], Path(sys.argv[2])
# A development build interprets slowly.
LONG_TIMEOUT = ("--record-timeout", "60s")
# If one instruction in the loop left 16 bytes on the interpreter's stack of 16 MiB, these records would overflow it.
LOOPS, ROUNDS = 11, 100_000
TIMESTAMP = int(time.time() - 60) * 1000 + 123
MONEY = '{"type":"record","name":"Money","fields":[{"name":"cents","type":"long"}]}'
ORDER = '{"type":"record","name":"Order","fields":[{"name":"total","type":"Money"}]}'

Record = dict[str, Any]


def cairn(*arguments: object, stdin: str = "") -> str:
    result = subprocess.run([CAIRN, *map(str, arguments)], input=stdin, capture_output=True, text=True, check=False, timeout=600)
    if result.returncode:
        sys.exit(f"cairn {' '.join(map(str, arguments))} failed:\n{result.stdout[-2000:]}{result.stderr}")
    return result.stdout


def expect(what: str, actual: object, expected: object) -> None:
    if actual != expected:
        sys.exit(f"{what}:\n  expected {expected!r:.2000}\n  found    {actual!r:.2000}")
    print(f"ok: {what}", flush=True)


def read(topic: str) -> list[Record]:
    return [json.loads(line) for line in cairn("consume", topic, "--exit-at-end", "--output=json", "--encoding=text").splitlines()]


def values(topic: str) -> list[str | None]:
    return [record["value"] for record in read(topic)]


def process(module: str, inputs: list[Record], *flags: str) -> None:
    """Runs a module on the records. Its topics are MODULE-in, MODULE-out and MODULE-other."""
    for suffix in ("in", "out", "other"):
        cairn("topic", "create", f"{module}-{suffix}", "--partitions=1")
    cairn("produce", f"{module}-in", "--input=json", "--encoding=text", stdin="\n".join(map(json.dumps, inputs)))
    topics = (f"--from={module}-in", f"--to={module}-out,{module}-other", "--start=beginning")
    cairn("function", "deploy", module, *topics, "--wasm", MODULES / f"{module}.wasm", *LONG_TIMEOUT, *flags)
    deadline = time.monotonic() + 600
    while (state := json.loads(cairn("function", "describe", module, "--output=json")))["counters"]["input"] < len(inputs):
        if time.monotonic() > deadline:
            sys.exit(f"{module} did not process its records: {state}")
        time.sleep(0.5)


def expect_dead_letters(module: str, reasons: dict[str, tuple[str, ...]]) -> None:
    """Requires one dead letter for each value, whose reason has all the given parts."""
    lines = cairn("consume", f"{module}-dead-letters", "--exit-at-end", "--format=%v\\x1f%h\\x1e").split("\x1e")[:-1]
    letters = [line.split("\x1f") for line in lines]
    expect(f"{module}: the failed records are dead letters", [value for value, _ in letters], list(reasons))
    for value, headers in letters:
        expect(f"{module}: the reason for {value}", headers if any(part not in headers for part in reasons[value]) else "", "")


def check_without_cluster() -> None:
    kept = '{"id":1,"region":"eu"}\n'
    output = cairn("function", "test", "--wasm", MODULES / "filter.wasm", stdin=kept + '{"id":2,"region":"us"}\n')
    expect("the manual's filter", output, kept)
    for module in ("filter", "redact"):
        output = cairn("function", "test", "--wasm", MODULES / f"{module}.wasm", *LONG_TIMEOUT, "--input=json", stdin='{"key": "k", "value": null}\n')
        expect(f"{module} passes a tombstone", "(tombstone)" in output, True)
    # The count shows that one instance processed all records. After an overflow, a new child would process the rest.
    output = cairn("function", "test", "--wasm", MODULES / "probe.wasm", *LONG_TIMEOUT, stdin=f"compute {ROUNDS}\n" * LOOPS + "seen\n")
    expect("long loops do not overflow the interpreter's stack", output, f"{ROUNDS}\n" * LOOPS + f"{LOOPS + 1}\n")


def check_rust() -> None:
    results = {
        "seen": "1",
        "seen ": "2",
        "env MODE": "strict=é",
        "env REDPANDA_INPUT_TOPIC": "probe-in",
        "env REDPANDA_OUTPUT_TOPIC_1": "probe-other",
        "args": "1",
        "timestamp": str(TIMESTAMP),
        "distinct a b a": "2",
        "file /etc/passwd": "false",
        "sleep 30": "true",
    }
    failures = {
        "fail error": ("aborted", "the order has no customer"),
        "fail panic": ("aborted", "the amount is negative"),
        "fail exit": ("exited with status 3",),
        "fail stack": ("call stack exhausted",),
        "fail loop": ("fuel limit",),
        "fail memory": ("memory limit",),
        "fail output": ("output",),
        "sleep 3600000": ("time limit",),
        "route elsewhere": ("not one of the function's output topics",),
    }
    copied: list[Record] = [
        {"key": "k", "value": "x" * 20_000, "headers": [{"key": "trace", "value": "1"}, {"key": "trace", "value": None}]},
        {"key": "tombstone", "value": None, "headers": []},
        {"key": "", "value": "", "headers": []},
    ]
    # Each failure replaces the instance, so the record after it is the first that an instance sees.
    commands = [*results, *(each for failure in failures for each in (failure, "seen")), "log hello", "route probe-other", "clock"]
    inputs = [{"value": command, "timestamp": TIMESTAMP} for command in commands] + copied
    started = time.time()
    process("probe", inputs, "--env=MODE=strict=é", "--fuel=10000000", "--memory=16MiB", "--max-output=1MiB")

    outputs = read("probe-out")
    *computed, clock = (record["value"] for record in outputs[: -len(copied)])
    expect("probe: the outputs", computed, [*results.values(), *["1"] * len(failures)])
    expect("probe: the clock", started - 1 <= int(clock) <= time.time(), True)
    expect("probe: keys, values and headers", [{name: record[name] for name in copied[0]} for record in outputs[-len(copied) :]], copied)
    expect("probe: the second output topic", values("probe-other"), ["route probe-other"])
    expect_dead_letters("probe", failures)
    logs = cairn("function", "logs", "probe")
    expect("probe: the log", [f"hello on {stream}" in logs for stream in ("stdout", "stderr")], [True, True])


def check_schemas() -> None:
    def register(subject: str, kind: str, text: str) -> tuple[int, str]:
        cairn("schema", "register", subject, "-", f"--type={kind}", stdin=text)
        return stored(subject)

    def stored(subject: str) -> tuple[int, str]:
        found = json.loads(cairn("schema", "show", subject, "--output=json"))
        return found["id"], found["schema"]

    money, money_text = register("money", "avro", MONEY)
    _, proto_text = register("event", "protobuf", 'syntax = "proto3"; message Event { int64 id = 1; }')
    note, note_text = register("note", "json", '{"type":"object"}')
    rejected = ["id 9999", "latest missing", "version money 7", "register order {", 'register money "string"']
    requests = ["startup", f"id {money}", "version event 1", "latest note", f"register order {ORDER}", "latest order", *rejected]
    process("schemas", [{"value": request} for request in requests])
    (order, order_text), (event, _) = stored("order"), stored("event")
    responses = [f"Some({money})", f"Avro [] {money_text}", f"{event} 1 Protobuf [] {proto_text}", f"{note} 1 Json [] {note_text}"]
    responses += [str(order), f"{order} 1 Avro [Money=money/1] {order_text}", *["rejected"] * len(rejected)]
    expect("schemas: the registry's responses", values("schemas-out"), responses)


def check_go() -> None:
    failures = {"not JSON": ("exited with status 1", "invalid character"), '{"allocate":100}': ("memory limit",), '{"sleep":3600000}': ("time limit",)}
    # Together, the allocations exceed the memory limit.
    kept: list[Record] = [{"allocate": 20}] * 4 + [{"sleep": 30}, {"items": [{"id": number} for number in range(200)]}]
    headers = [{"key": "trace", "value": "1"}]
    inputs: list[Record] = [{"value": value} for value in failures]
    inputs += [{"key": "k", "value": json.dumps(value | {"email": "a@example.com"}), "headers": headers} for value in kept]
    process("redact", inputs, "--env=FIELD=email")
    outputs = [(record["key"], json.loads(record["value"]), record["headers"]) for record in read("redact-out")]
    expect("redact: the outputs", outputs, [("k", value, headers) for value in kept])
    expect_dead_letters("redact", failures)


if __name__ == "__main__":
    check_without_cluster()
    check_rust()
    check_schemas()
    check_go()
