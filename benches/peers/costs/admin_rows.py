"""Rows for topics, groups, ACLs and schemas."""

from collections.abc import Callable
from functools import partial

from clusters import wait_until

from costs.bench import Bench, Cost, Row, Way, expect
from costs.wire import CREATE_ACLS, DELETE_ACLS, Member

REPEATS = 10
# Each filter of `DeleteAcls` matches one of this many ACLs.
ACLS_PER_FILTER = 10
ACLS_PER_REQUEST = 1000
GROUPS = 20

type Change = Callable[[Bench, list[str]], object]


def new_names(bench: Bench, count: int) -> list[str]:
    prefix = bench.name()
    return [f"{prefix}-new-{number}" for number in range(count)]


def count_new_topics(bench: Bench) -> int:
    return bench.node.kafka.metadata().count(b"-new-")


def change_topics(change: Change, before: int, after: int, bench: Bench, names: list[str]) -> Cost:
    expect(count_new_topics(bench), before, "topics before the change")
    cost = bench.measure_any(lambda: change(bench, names))
    expect(count_new_topics(bench), after, "topics after the change")
    return cost


def create_topics(change: Change, bench: Bench, size: int) -> Cost:
    names = new_names(bench, size)
    cost = change_topics(change, 0, size, bench, names)
    bench.node.kafka.delete_topics(names)
    return cost


def delete_topics(change: Change, bench: Bench, size: int) -> Cost:
    names = new_names(bench, size)
    bench.node.create_topics(names)
    return change_topics(change, size, 0, bench, names)


def apply(bench: Bench, names: list[str]) -> bytes:
    file = bench.scratch / "cluster.toml"
    file.write_text("".join(f'[[topics]]\nname = "{name}"\npartitions = 1\n' for name in names))
    return bench.cairn("apply", "-f", file)


def stored_topics(bench: Bench, count: int) -> list[str]:
    """Makes the cluster have this many topics, and returns their names."""
    if missing := bench.grow("topics", count):
        bench.node.create_topics([f"stored-{number}" for number in missing])
    return [f"stored-{number}" for number in range(count)]


def list_topics(listing: Callable[[Bench], bytes], bench: Bench, size: int) -> Cost:
    """The listing must name the last topic."""
    last = stored_topics(bench, size)[-1].encode()
    return bench.measure(lambda: last in listing(bench), True, 3)


def describe_with_kafka(bench: Bench, size: int) -> Cost:
    names = stored_topics(bench, size)
    kafka = bench.node.kafka
    return bench.measure(lambda: (kafka.metadata() + kafka.describe_configs(names)).count(b"stored-"), 2 * size, 3)


def apply_unchanged(bench: Bench, size: int) -> Cost:
    names = stored_topics(bench, size)
    return bench.measure(lambda: b"stored-" in apply(bench, names), False, 3)


def run_doctor(bench: Bench, size: int) -> Cost:
    """The doctor's findings depend on the machine, so they do not count as a failure."""
    stored_topics(bench, size)
    return bench.measure(lambda: b'"findings"' in bench.pipe(["sh", "-c", '"$@" || true', "sh", *bench.node.cairn, "doctor", "--output=json"]), True, 3)


def commit_first(bench: Bench, group: str, topic: str) -> None:
    bench.node.start_coordinator()
    wait_until(lambda: bench.node.kafka.commit(group, topic, 1, 0), "the group's coordinator", interval=0.005)


def list_groups(listing: Callable[[Bench], bytes], bench: Bench, size: int) -> Cost:
    [topic] = stored_topics(bench, 1)
    for number in bench.grow("groups", size):
        commit_first(bench, f"group-{number}", topic)
    return bench.measure(lambda: listing(bench).count(b"group-"), size, REPEATS)


def commit_offsets(bench: Bench, size: int) -> Cost:
    topic = bench.topic(size)
    commit_first(bench, topic, topic)
    return bench.measure(lambda: bench.node.kafka.commit(topic, topic, size, next(bench.numbers)), size, REPEATS)


def join(bench: Bench, names: list[str], by_pattern: bool) -> Member:
    """Returns the member of a new group, once all the topics are assigned to it."""
    member = Member(bench.node.kafka, bench.name(), "stored-.*" if by_pattern else names)
    wait_until(lambda: member.heartbeat() == len(names), "the assignment", interval=0.02)
    return member


def subscribe(by_pattern: bool, bench: Bench, size: int) -> Cost:
    names = stored_topics(bench, size)
    commit_first(bench, "first", names[0])
    return bench.measure(lambda: join(bench, names, by_pattern).topics, size, REPEATS)


def create_beside_groups(by_pattern: bool, bench: Bench, size: int) -> Cost:
    """Each of 20 groups subscribes to all stored topics. The work is to create another topic, and one heartbeat of each group."""
    names = stored_topics(bench, size)
    commit_first(bench, "first", names[0])
    members = [join(bench, names, by_pattern) for _ in range(GROUPS)]

    def work() -> set[int]:
        bench.topic()
        return {member.heartbeat() for member in members}

    cost = bench.measure(work, {size}, REPEATS)
    for member in members:
        member.leave()
    return cost


def delete_acls(bench: Bench, size: int) -> Cost:
    bench.node.http("PUT /api/v1/acls/mode", {"mode": "audit"})
    kafka = bench.node.kafka
    kept = [f"kept-{number}" for number in bench.grow("acls", size * (ACLS_PER_FILTER - 1))]
    deleted = new_names(bench, size)
    for first in range(0, len(kept) + size, ACLS_PER_REQUEST):
        kafka.call_acls(CREATE_ACLS, (kept + deleted)[first : first + ACLS_PER_REQUEST])
    expect(bench.node.json("GET /api/v1/acls")["total"], size * ACLS_PER_FILTER, "ACLs")
    return bench.measure(lambda: kafka.call_acls(DELETE_ACLS, deleted).count(b"-new-"), size)


def version(number: int, message: str = "Order") -> dict[str, str]:
    """A Protobuf schema that is compatible with that of every other number."""
    fields = "".join(f"string text_{field} = {field}; " for field in range(1, 21))
    return {"schemaType": "PROTOBUF", "schema": f'syntax = "proto3"; message {message} {{ {fields} int64 added_{number} = {number + 21}; }}'}


def register_versions(bench: Bench, count: int) -> None:
    for number in bench.grow("versions", count):
        bench.node.http("POST /subjects/orders/versions", version(number))


def register(bench: Bench, size: int) -> Cost:
    """Registers the last five versions of a new subject."""
    subject = bench.name()
    numbers = iter(range(size))

    def work() -> bool:
        return "id" in bench.node.json(f"POST /subjects/{subject}/versions", version(next(numbers), subject))

    for _ in range(size - 5):
        work()
    cost = bench.measure(work, True, 5)
    expect(len(bench.node.json(f"GET /subjects/{subject}/versions")), size, "versions")
    return cost


def look_up_absent(bench: Bench, size: int) -> Cost:
    register_versions(bench, size)

    def work() -> bool:
        try:
            return not bench.node.http("POST /subjects/orders", version(size + next(bench.numbers)))
        except ConnectionError as error:
            return "40403" in str(error)

    return bench.measure(work, True, REPEATS)


def check_transitively(bench: Bench, size: int) -> Cost:
    bench.node.http("PUT /config/orders", {"compatibility": "NONE"})
    register_versions(bench, size)
    bench.node.http("PUT /config/orders", {"compatibility": "BACKWARD_TRANSITIVE"})
    request = "POST /compatibility/subjects/orders/versions"
    return bench.measure(lambda: bench.node.json(request, version(size + next(bench.numbers)))["is_compatible"], True, REPEATS)


def topic_row(name: str, label: str, work: Callable[[Bench, int], Cost], best: Way | None = None) -> Row:
    return Row(name, 100, "topics", "broker", Way(label, work), best)


CREATE = Way("Kafka `CreateTopics`", partial(create_topics, lambda bench, names: bench.node.kafka.create_topics(names, 1, ())))
DELETE = Way("Kafka `DeleteTopics`", partial(delete_topics, lambda bench, names: bench.node.kafka.delete_topics(names)))
METADATA = Way("Kafka `Metadata`", partial(list_topics, lambda bench: bench.node.kafka.metadata()))
DESCRIBE = Way("`Metadata` and `DescribeConfigs`", describe_with_kafka)
LIST_GROUPS = Way("Kafka `ListGroups`", partial(list_groups, lambda bench: bench.node.kafka.list_groups()))
ROWS = [
    topic_row("topic-create", "`topic create`", partial(create_topics, lambda bench, names: bench.cairn("topic", "create", "-p1", *names)), CREATE),
    topic_row("topic-delete", "`topic delete`", partial(delete_topics, lambda bench, names: bench.cairn("topic", "delete", "--yes", *names)), DELETE),
    topic_row("topic-list", "`topic list`", partial(list_topics, lambda bench: bench.cairn("topic", "list")), METADATA),
    topic_row("apply-new", "`apply`", partial(create_topics, apply), CREATE),
    topic_row("apply-unchanged", "`apply`", apply_unchanged, DESCRIBE),
    topic_row("export", "`export`", partial(list_topics, lambda bench: bench.cairn("export")), DESCRIBE),
    topic_row("doctor", "`doctor`", run_doctor),
    topic_row("metrics", "`/metrics`", partial(list_topics, lambda bench: bench.node.http("GET /metrics"))),
    Row("group-list", 100, "groups", "broker", Way("`group list`", partial(list_groups, lambda bench: bench.cairn("group", "list"))), LIST_GROUPS),
    Row("group-commit", 100, "partitions", "broker", Way("Kafka `OffsetCommit`", commit_offsets)),
    topic_row("pattern-join", "join with a pattern", partial(subscribe, True), Way("with names", partial(subscribe, False))),
    topic_row("pattern-new-topic", "new topic beside 20 patterns", partial(create_beside_groups, True), Way("beside names", partial(create_beside_groups, False))),
    Row("acl-delete", 300, "filters, 10 ACLs for each", "broker", Way("Kafka `DeleteAcls`", delete_acls)),
    Row("schema-register", 20, "versions", "broker", Way("register Protobuf", register), "constant"),
    Row("schema-lookup", 20, "versions", "broker", Way("failed lookup", look_up_absent), "constant"),
    Row("schema-transitive", 10, "versions", "broker", Way("transitive check", check_transitively)),
]
