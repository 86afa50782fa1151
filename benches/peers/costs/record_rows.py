"""Rows for records through the command line and the Kafka protocol."""

import json
from collections.abc import Callable, Sequence
from functools import partial
from urllib.parse import urlsplit

from clusters import run

from costs.bench import Bench, Command, Cost, Row, Way, expect, free_ports
from costs.wire import LATEST, STARTED_MS, batch

RECORDS = 30_000
KEYED_RECORDS = 100_000
FIELDS = {"id": "long", "customer": "string", "amount": "long", "note": "string", "paid": "boolean"}
SCHEMAS = {
    "avro": json.dumps({"type": "record", "name": "Order", "fields": [{"name": name, "type": kind} for name, kind in FIELDS.items()]}),
    "protobuf": 'syntax = "proto3"; message Order { int64 id = 1; string customer = 2; int64 amount = 3; string note = 4; bool paid = 5; }',
    "json": json.dumps({"type": "object", "properties": {name: {"type": kind.replace("long", "integer")} for name, kind in FIELDS.items()}}),
}
CODECS = ("snappy", "lz4", "zstd", "gzip")
# With a linger this long, the batches are full however fast the machine is.
KCAT_PRODUCER = ("-P", "-Xlinger.ms=100", "-Xbatch.num.messages=1000", "-Xacks=all")
# librdkafka pauses for a second whenever its queue is full, so the queue holds the whole input.
KCAT_CONSUMER = ("-C", "-q", "-obeginning", "-Xqueued.min.messages=1000000")


def kcat(bench: Bench, topic: str, *flags: str) -> Command:
    return ["kcat", "-b", bench.node.addresses, "-t", topic, *flags]


def register(bench: Bench, topic: str, kind: str) -> int:
    return int(bench.node.json(f"POST /subjects/{topic}-value/versions", {"schemaType": kind.upper(), "schema": SCHEMAS[kind]})["id"])


def measure_producer(bench: Bench, command: Command, topic: str, records: int, partitions: int = 1) -> Cost:
    cost = bench.measure_any(lambda: bench.pipe(command))
    expect(bench.node.count(topic, partitions), records, "written records")
    return cost


def measure_consumer(bench: Bench, command: Command, records: int) -> Cost:
    return bench.measure(lambda: bench.pipe(command).count(b"locker"), records)


def kcat_produce(bench: Bench, size: int, flags: Sequence[str] = (), settings: Sequence[str] = ()) -> Cost:
    topic = bench.topic(1, settings)
    return measure_producer(bench, [*kcat(bench, topic, *KCAT_PRODUCER, *flags), "-l", bench.shared.lines(size)], topic, size)


def produce_validated(bench: Bench, size: int) -> Cost:
    topic = bench.topic(1, ["confluent.value.schema.validation=true"])
    schema_id = register(bench, topic, "json")
    lines = bench.shared.lines(size, lambda value: schema_id.to_bytes(5) + value)
    return measure_producer(bench, [*kcat(bench, topic, *KCAT_PRODUCER), "-l", lines], topic, size)


def produce_with_tls(bench: Bench, size: int) -> Cost:
    certificate = bench.scratch / "tls.pem"
    key = bench.scratch / "tls.key"
    if not key.exists():
        names = ["-subj", "/CN=localhost", "-addext", "subjectAltName=IP:127.0.0.1"]
        run("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", key, "-out", certificate, *names)
        bench.start(f"--tls-cert={certificate}", f"--tls-key={key}", f"--listeners=kafka://127.0.0.1:{free_ports()[1]}?name=tls&tls=on")
    # The broker's last flag has the address.
    address = urlsplit(bench.node.broker[-1].removeprefix("--listeners=")).netloc
    return kcat_produce(bench, size, ["-b", address, "-Xsecurity.protocol=ssl", f"-Xssl.ca.location={certificate}"])


def json_line(value: bytes) -> bytes:
    return json.dumps({"encoding": "text", "value": value.decode()}).encode()


def cairn_produce(bench: Bench, size: int, flags: Sequence[str] = (), encode: Callable[[bytes], bytes] = bytes, schema: str = "") -> Cost:
    topic = bench.topic()
    if schema:
        register(bench, topic, schema)
    return measure_producer(bench, [*bench.node.cairn, "produce", topic, bench.shared.lines(size, encode), *flags], topic, size)


def produce_keyed(with_kcat: bool, bench: Bench, size: int) -> Cost:
    """Each line splits into a key and a value at its first comma. The row's size is the number of partitions."""
    topic = bench.topic(size)
    lines = bench.shared.lines(KEYED_RECORDS)
    command = [*kcat(bench, topic, *KCAT_PRODUCER), "-K,", "-l"] if with_kcat else [*bench.node.cairn, "produce", topic, "-K,"]
    return measure_producer(bench, [*command, lines], topic, KEYED_RECORDS, size)


def kcat_consume(bench: Bench, size: int, flags: Sequence[str] = ()) -> Cost:
    return measure_consumer(bench, kcat(bench, bench.backlog(size), *KCAT_CONSUMER, f"-c{size}", *flags), size)


def consume(bench: Bench, topic: str, records: int, flags: Sequence[str] = (), in_group: bool = False) -> Cost:
    if in_group:
        bench.node.start_coordinator()
        flags = [*flags, f"--group={topic}"]
    return measure_consumer(bench, [*bench.node.cairn, "consume", topic, "--exit-at-end", *flags], records)


def cairn_consume(bench: Bench, size: int, flags: Sequence[str] = (), in_group: bool = False) -> Cost:
    return consume(bench, bench.backlog(size), size, flags, in_group)


def consume_decoded(schema: str, bench: Bench, size: int) -> Cost:
    topic = bench.topic()
    register(bench, topic, schema)
    bench.cairn("produce", topic, bench.shared.lines(size), "--schema=latest")
    command = [*bench.node.cairn, "consume", topic, "--exit-at-end", "--decode=schema"]
    # Only a decoded record starts with a brace.
    return bench.measure(lambda: (b"\n" + bench.pipe(command)).count(b"\n{"), size)


def consume_partitions(in_group: bool, bench: Bench, size: int) -> Cost:
    """Ten of the partitions have a record."""
    topic = bench.topic(size)
    bench.node.write(topic, 10, batch(1))
    return consume(bench, topic, 10, in_group=in_group)


def consume_spread(as_topics: bool, bench: Bench, size: int) -> Cost:
    pattern, _ = bench.spread(size, as_topics)
    return measure_consumer(bench, [*bench.node.cairn, "consume", f"--regex={pattern}", "--exit-at-end"], size)


def fetch_partitions(open_max: int, bench: Bench, size: int) -> Cost:
    node = bench.start(f"--segment-open-max={open_max}")
    topic = bench.backlog(size, size)
    return bench.measure(lambda: node.kafka.fetch(topic, size).count(b"locker"), size, 3)


def look_up_offset(by_time: bool, bench: Bench, size: int) -> Cost:
    """Each batch is a millisecond later than the previous one. The lookup by time finds the middle one."""
    topic = bench.topic()
    for first in range(0, size, 100):
        bench.node.kafka.produce_each([(topic, batch(1, False, 0, STARTED_MS + number)) for number in range(first, first + 100)])
    timestamp_ms = STARTED_MS + size // 2 if by_time else LATEST
    return bench.measure(lambda: bench.node.kafka.offsets(topic, 1, timestamp_ms), [size // 2 if by_time else size], 200)


def seal(bench: Bench, size: int) -> Cost:
    topic = bench.backlog(size)
    key = f"--key={bench.scratch / topic}.key"
    bench.cairn("seal", "keygen", "example.com", key)
    words = ["seal", "run", topic, key, f"--dir={bench.scratch / topic}", "--until-end", "--output=json"]
    return bench.measure(lambda: json.loads(bench.cairn(*words).splitlines()[-1])["records"], size)


def client_row(name: str, label: str, work: Callable[[Bench, int], Cost], best: Way) -> Row:
    return Row(name, RECORDS, "records", "client", Way(label, work), best)


def produce_row(name: str, label: str, work: Callable[[Bench, int], Cost]) -> Row:
    return Row(name, RECORDS, "records", "broker", Way(label, work), KCAT_PRODUCE)


KCAT_PRODUCE = Way("`kcat -P`", kcat_produce)
KCAT_CONSUME = Way("`kcat -C`", kcat_consume)
KCAT_JSON = Way("`kcat -C -J`", partial(kcat_consume, flags=["-J"]))
CONSUME = Way("`consume`", cairn_consume)
KCAT_FORMAT = Way("`kcat -C -f`", partial(kcat_consume, flags=["-f", r"%p %o %s\n"]))
ROWS = [
    client_row("produce-text", "`produce`", cairn_produce, KCAT_PRODUCE),
    client_row("produce-json", "`produce --input json`", partial(cairn_produce, flags=["--input=json"], encode=json_line), KCAT_PRODUCE),
    *(
        client_row(f"produce-schema-{kind}", "`produce --schema`", partial(cairn_produce, flags=["--schema=latest"], schema=kind), KCAT_PRODUCE)
        for kind in SCHEMAS
    ),
    Row("produce-partitions", 100, "partitions", "client", Way("`produce -K`", partial(produce_keyed, False)), Way("`kcat -P -K`", partial(produce_keyed, True))),
    Row("consume-text", RECORDS, "records", "client", CONSUME, KCAT_CONSUME),
    client_row("consume-json", "`consume --output json`", partial(cairn_consume, flags=["--output=json", "--encoding=text"]), KCAT_JSON),
    client_row("consume-format", "`consume -f`", partial(cairn_consume, flags=["-f", r"%p %o %v\n"]), KCAT_FORMAT),
    client_row("consume-group", "`consume --group`", partial(cairn_consume, in_group=True), KCAT_CONSUME),
    *(client_row(f"consume-schema-{kind}", "`consume --decode`", partial(consume_decoded, kind), KCAT_JSON) for kind in SCHEMAS),
    Row("consume-topics", 100, "topics", "both", Way("`consume --regex`", partial(consume_spread, True)), Way("one topic", partial(consume_spread, False))),
    Row("consume-partitions", 1000, "partitions", "both", Way("`consume --group`", partial(consume_partitions, True)), Way("`consume`", partial(consume_partitions, False))),
    client_row("seal", "`seal run`", seal, CONSUME),
    *(produce_row(f"kafka-{codec}", "compressed batches", partial(kcat_produce, flags=["-z", codec])) for codec in CODECS),
    *(produce_row(f"kafka-recompress-{codec}", "`compression.type`", partial(kcat_produce, settings=[f"compression.type={codec}"])) for codec in CODECS),
    produce_row("kafka-validation", "schema validation", produce_validated),
    produce_row("kafka-tls", "TLS", produce_with_tls),
    Row("kafka-time-lookup", 1000, "batches", "broker", Way("offset by time", partial(look_up_offset, True)), Way("latest offset", partial(look_up_offset, False))),
    Row(
        "kafka-open-files",
        400,
        "partitions",
        "broker",
        Way("`Fetch`, `segment-open-max` 2,400", partial(fetch_partitions, 2400)),
        Way("all files open", partial(fetch_partitions, 6000)),
    ),
]
