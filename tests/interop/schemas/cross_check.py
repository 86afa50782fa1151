"""Writes records with each registry client and the command line, and reads them with all the others.

    cross_check.py TOOLS_DIR CAIRN GRPC_ADDRESS KAFKA_ADDRESS REGISTRY_URL...

The clients only serialize. confluent-kafka carries their payloads through topics that validate schema ids.

An adapter reads one JSON job per line, creates a client for the job's `url`, and prints {"ok": [...]} or {"error": "..."}:

* `write` registers `reference`, then `schema` for the value of `topic`, and returns `records` as payloads in base64.
* `read` returns the records of `payloads`.
* `administer` checks the remaining calls on a subject named `topic`, and returns an empty list.

For Protobuf, `message` names the record's type, and `descriptors` replaces generated code.
"""

import base64
import itertools
import json
import re
import shutil
import subprocess
import sys
import tempfile
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import Any

from confluent_kafka import Consumer, Producer, TopicPartition

HERE = Path(__file__).parent
TOOLS, CAIRN, GRPC, KAFKA, *URLS = sys.argv[1:]
ADAPTERS = {
    "python": [sys.executable, "-B", str(HERE / "confluent_python.py")],
    "confluent-js": ["node", str(HERE / "node/adapter.js"), "confluent"],
    "kafkajs": ["node", str(HERE / "node/adapter.js"), "kafkajs"],
    "franz-go": [f"{TOOLS}/schema-go/adapter"],
    "rust": [f"{TOOLS}/schema-rust/debug/schema-adapter"],
}
CLIENTS = [*ADAPTERS, "cairn"]
TIMEOUT = 120

# No field has its default value, which some Protobuf libraries print and others omit.
ORDERS = [
    {"quantity": quantity, "note": note, "total": {"cents": -quantity, "currency": "EUR"}, "state": state}
    | {"tags": ["gift", note], "weights": {"net": 0.1, "gross": 2.5}}
    for quantity, note, state in [(1, 'é "雪" 🪨\n', "PAID"), (2**31 - 1, "long " * 100, "SENT")]
]
REFUNDS = [
    {"quantity": -1, "time": "2026-01-02T03:04:05.678Z", "cash": {"cents": 5, "currency": "CHF"}},
    {"quantity": 2, "voucher": str(2**64 - 1)},
]

Job = dict[str, Any]
urls = itertools.cycle(URLS)
failures: list[str] = []


@dataclass(frozen=True, eq=False)
class Scenario:
    file: str
    format: str
    reference: str
    records: list[Any]
    message: str = ""

    def topic(self, writer: str) -> str:
        return f"{writer}-{self.file}"

    def supports(self, writer: str, reader: str) -> bool:
        """KafkaJS neither writes nor interprets Protobuf message indexes. Cairn can decode a record without them."""
        if self.format != "PROTOBUF" or "kafkajs" not in (writer, reader):
            return True
        return self.message == "shop.Order" and reader in ("kafkajs", "cairn")

    def job(self, action: str, writer: str, incompatible: bool = False, **fields: Any) -> Job:
        text = (HERE / "shop" / self.file).read_text()
        if incompatible:
            text = re.sub(r"\b(int|int32|integer)\b", "string", text)
            fields["records"] = [{**self.records[0], "quantity": "one"}]
        subject = "shop/money" + Path(self.file).suffix
        return fields | {
            "action": action,
            "topic": self.topic(writer),
            "format": self.format,
            "schema": text,
            "reference": {"name": self.reference, "subject": subject, "schema": (HERE / subject).read_text()},
            "message": self.message,
            "descriptors": descriptors(text) if self.message else "",
        }


SCENARIOS = [
    Scenario("order.avsc", "AVRO", "shop.Money", ORDERS),
    Scenario("order.json", "JSON", "urn:shop:money", ORDERS),
    Scenario("order.proto", "PROTOBUF", "shop/money.proto", ORDERS, "shop.Order"),
    Scenario("events.proto", "PROTOBUF", "shop/money.proto", REFUNDS, "shop.Event.Refund"),
]


@cache
def descriptors(text: str) -> str:
    with tempfile.TemporaryDirectory() as directory:
        shutil.copytree(HERE / "shop", Path(directory, "shop"))
        Path(directory, "main.proto").write_text(text)
        protoc = [sys.executable, "-m", "grpc_tools.protoc", "-I.", "--include_imports", "--descriptor_set_out=out", "main.proto"]
        subprocess.run(protoc, cwd=directory, check=True)
        return base64.b64encode(Path(directory, "out").read_bytes()).decode()


def json_lines(values: list[Any]) -> bytes:
    return "".join(json.dumps(value) + "\n" for value in values).encode()


def cairn(*arguments: str, stdin: bytes = b"") -> bytes:
    return subprocess.run([CAIRN, "--broker", GRPC, *arguments], input=stdin, capture_output=True, check=True, timeout=TIMEOUT).stdout


def run_command_line(job: Job) -> Job:
    """Does an adapter's job, but accesses the topic itself."""
    topic, reference = job["topic"], job["reference"]
    try:
        if job["action"] == "read":
            output = cairn("consume", topic, "--from", "beginning", "--exit-at-end", "--decode", "schema")
            return {"ok": [json.loads(line) for line in output.splitlines()]}
        with tempfile.NamedTemporaryFile(suffix=Path(topic).suffix) as file:
            Path(file.name).write_text(job["schema"])
            cairn("schema", "register", reference["subject"], str(HERE / reference["subject"]))
            cairn("schema", "register", f"{topic}-value", file.name, "--reference", f"{reference['name']}={reference['subject']}")
        message = ["--message", job["message"]] if job["message"] else []
        cairn("produce", topic, "--schema", "latest", *message, stdin=json_lines(job["records"]))
    except subprocess.CalledProcessError as error:
        return {"error": error.stderr.decode()}
    return {"ok": []}


def run(client: str, jobs: list[Job]) -> list[Job]:
    if client == "cairn":
        return [run_command_line(job) for job in jobs]
    lines = json_lines([job | {"url": next(urls)} for job in jobs])
    output = subprocess.run(ADAPTERS[client], input=lines, stdout=subprocess.PIPE, check=True, timeout=TIMEOUT).stdout
    return [json.loads(line) for line in output.splitlines()]


def expect(condition: bool, claim: str, actual: object) -> bool:
    if not condition:
        failures.append(claim)
        print(f"failed: {claim}: {actual}", flush=True)
    return condition


def through_topic(topic: str, payloads: list[str], count: int) -> list[str]:
    """Appends the payloads, and returns the topic's first `count` values."""
    producer = Producer({"bootstrap.servers": KAFKA, "enable.idempotence": True})
    errors = []
    for payload in payloads:
        producer.produce(topic, base64.b64decode(payload), on_delivery=lambda error, _: errors.append(error))
    if producer.flush(TIMEOUT) or any(errors):
        sys.exit(f"error: cannot produce to {topic}: {errors}")
    consumer = Consumer({"bootstrap.servers": KAFKA, "group.id": "schemas", "enable.auto.commit": False})
    consumer.assign([TopicPartition(topic, 0, 0)])
    values = [base64.b64encode(message.value() or b"").decode() for message in consumer.consume(count, TIMEOUT)]
    consumer.close()
    return values


def write(writer: str) -> dict[Scenario, list[str]]:
    scenarios = [scenario for scenario in SCENARIOS if scenario.supports(writer, writer)]
    jobs = []
    for scenario in scenarios:
        cairn("topic", "create", scenario.topic(writer), "--partitions", "1", "--config", "confluent.value.schema.validation=true")
        jobs += [scenario.job("write", writer, records=scenario.records), scenario.job("write", writer, incompatible=True)]
    results = run(writer, jobs)
    written = {}
    for scenario, result, rejection in zip(scenarios, results[::2], results[1::2], strict=True):
        if expect("ok" in result, f"{writer} writes {scenario.file}", result):
            written[scenario] = through_topic(scenario.topic(writer), result["ok"], len(scenario.records))
        is_explained = all(part in rejection.get("error", "") for part in ("quantity", "version 1"))
        expect(is_explained, f"{writer} reports the conflict in {scenario.file}", rejection)
    return written


def main() -> None:
    written = [(writer, scenario, payloads) for writer in CLIENTS for scenario, payloads in write(writer).items()]
    for scenario in SCENARIOS:
        ids = {writer: base64.b64decode(payloads[0])[1:5].hex() for writer, source, payloads in written if source is scenario}
        expect(len(set(ids.values())) == 1, f"all clients get one id for {scenario.file}", ids)
    for reader in CLIENTS:
        readable = [(writer, scenario, payloads) for writer, scenario, payloads in written if scenario.supports(writer, reader)]
        results = run(reader, [scenario.job("read", writer, payloads=payloads) for writer, scenario, payloads in readable])
        passed = sum(
            expect(result == {"ok": scenario.records}, f"{reader} reads {scenario.topic(writer)}", result)
            for (writer, scenario, _), result in zip(readable, results, strict=True)
        )
        print(f"{reader} read {passed} of {len(readable)} topics", flush=True)
    for client in ("python", "franz-go"):
        results = run(client, [{"action": "administer", "topic": f"administered/{client}"}])
        expect(results == [{"ok": []}], f"{client} administers a subject", results)
    if failures:
        sys.exit(f"error: {len(failures)} checks failed")


if __name__ == "__main__":
    main()
