"""Compares each feature's history with its guarantees. Does no I/O.

Every checker returns all the kinds of anomaly that it knows, each with the cases that it found. `self_test` relies on that to
require a corrupted history for each kind.
"""

import json
from collections import Counter
from collections.abc import Collection, Hashable, Iterable, Mapping, Sequence
from http import HTTPStatus

from .history import (
    AppendHistory,
    Attempt,
    Audit,
    Outcome,
    QueueHistory,
    Record,
    Registration,
    Transaction,
    number_of,
    partition_of,
)

Anomalies = dict[str, Sequence[object]]
VERIFICATION_FAILED = 7


def check_log(acknowledged: Sequence[Record], log: Sequence[Record]) -> Anomalies:
    """Checks a topic whose writer has received an acknowledgement for each of its records."""
    # When a later batch succeeds, librdkafka acknowledges the earlier ones without their responses, and reports no offset.
    offsets = {record.key: record.offset for record in log}
    acknowledged = [record._replace(offset=record.offset or offsets.get(record.key, 0)) for record in acknowledged]
    return {
        "lost records": _without(acknowledged, log),
        "unacknowledged records": _without(log, acknowledged),
        "repeated records": _repeated(_keys(log)),
        "reordered records": _reordered(log),
    }


def check_reads(reads: Sequence[Record], log: Sequence[Record]) -> Anomalies:
    return {"reads that differ from the log": _without(reads, log)}


def check_consumer(received: Sequence[Record], log: Sequence[Record]) -> Anomalies:
    """Checks a consumer that has followed a topic from its beginning, but may not have reached the end."""
    last_offsets = {record.partition: record.offset for record in received}
    passed = [record for record in log if record.offset <= last_offsets.get(record.partition, -1)]
    return {
        **check_reads(received, log),
        "records that the consumer skipped": _without(passed, received),
        "records that the consumer received twice": _repeated(received),
        "records that the consumer received out of order": _reordered(received),
    }


def check_transactions(transactions: Sequence[Transaction], log: Sequence[Record]) -> Anomalies:
    """`log` is what a `read_committed` consumer gets."""
    visible = set(_keys(log))

    def keys_of(outcome: Outcome) -> list[str]:
        return [key for transaction in transactions if transaction.outcome is outcome for key in transaction.keys]

    return {
        "lost records": _without(keys_of(Outcome.COMMITTED), visible),
        "visible aborted records": [key for key in keys_of(Outcome.ABORTED) if key in visible],
        "torn transactions": [keys for keys, _ in transactions if 0 < len(visible.intersection(keys)) < len(keys)],
        "records of no transaction": _without(_keys(log), [key for keys, _ in transactions for key in keys]),
        "repeated records": _repeated(_keys(log)),
        "reordered records": _reordered(log),
    }


def check_queue(jobs: Sequence[Record], history: QueueHistory, dead_letters: Sequence[Record]) -> Anomalies:
    """Checks a queue that reports no waiting or unfinished job. A failover may repeat a dead letter."""
    finished_at: dict[str, float] = {}
    for key, moment in history.confirmations:
        finished_at[key] = min(moment, finished_at.get(key, moment))
    return {
        "skipped jobs": _without(_keys(jobs), history.accepted | history.rejected),
        "deliveries of unknown jobs": _without([key for key, _ in history.deliveries], _keys(jobs)),
        "deliveries of finished jobs": [key for key, moment in history.deliveries if moment > finished_at.get(key, moment)],
        "jobs that were finished twice": _repeated(key for key, _ in history.confirmations),
        "lost dead letters": _without(sorted(history.rejected - history.accepted), _keys(dead_letters)),
        "dead letters of jobs that no worker rejected": _without(_keys(dead_letters), history.rejected),
    }


def check_appends(history: AppendHistory, log: Sequence[Record]) -> Anomalies:
    last_keys: dict[int, str] = {}
    forks = []
    for record in log:
        if record.value != last_keys.get(record.partition, "").encode():
            forks.append(record)
        last_keys[record.partition] = record.key
    return {
        "lost appends": _without(history.successes, log),
        "repeated appends": _repeated(_keys(log)),
        "appends that do not follow the record that their writer read": forks,
        "stored appends with a final conflict": [record for record in log if record.key in history.conflicts],
        "failed retries": [retry for retry in history.retries if retry.offset != retry.original.offset],
    }


def check_schemas(registrations: Collection[Registration], lookups: Collection[tuple[int, str | None]]) -> Anomalies:
    """`lookups` has the name that the registry returned for each requested id, or None for "not found"."""
    distinct = sorted(set(registrations))
    return {
        "schemas with several ids": _repeated(registration.name for registration in distinct),
        "ids with several schemas": _repeated(registration.id for registration in distinct),
        "lost or changed schemas": _without(lookups, [(registration.id, registration.name) for registration in distinct]),
    }


def check_function(expected: Mapping[str, bytes | None], outputs: Sequence[Record], dead_letters: Sequence[Record]) -> Anomalies:
    """`expected` has the output for each input's key, or None if the function fails on that input."""
    outcomes: list[tuple[str, bytes | None]] = [(record.key, record.value) for record in outputs]
    outcomes += [(record.key, None) for record in dead_letters]
    keys = [key for key, _ in outcomes]
    return {
        "inputs without an outcome": _without(expected, keys),
        "inputs with several outcomes": _repeated(keys),
        "wrong outcomes": _without(outcomes, expected.items()),
        "reordered outputs": _reordered(outputs),
    }


def check_seals(audits: Sequence[Audit], final: Audit, records: int) -> Anomalies:
    """An audit during a fault may fail to decide. The final one must verify all of the topic's records."""
    is_complete = final.exit_code == 0 and json.loads(final.output)["records"] == records
    return {
        "audits that report tampering": [audit for audit in [*audits, final] if audit.exit_code == VERIFICATION_FAILED],
        "incomplete final audits": [] if is_complete else [f"expected {records} records: {final}"],
    }


def check_copy(source: Sequence[Record], copy: Sequence[Record]) -> Anomalies:
    """Checks a mirror's copy of a topic. Offsets differ between the clusters."""
    originals = [record._replace(offset=0) for record in source]
    copies = [record._replace(offset=0) for record in copy]
    return {
        "records without a copy": _keys(_without(originals, copies)),
        "copies without an original": _keys(_without(copies, originals)),
        "repeated copies": _repeated(_keys(copy)),
        "reordered copies": _reordered(copy),
    }


def check_link(source: Sequence[Record], copy: Sequence[Record], status: Mapping[str, object], verification: Audit) -> Anomalies:
    """Checks a linked topic, whose records keep their offsets. `status` is the topic's part of `cairn link status`."""
    return {
        "records without a copy at their offset": _without(source, copy),
        "copies without an original at their offset": _without(copy, source),
        "reported losses": [status["losses"]] if status["losses"] else [],
        "stopped copies": [status["stop"]] if status["stop"] else [],
        "failed verifications": [verification] if verification.exit_code != 0 else [],
    }


def check_denials(attempts: Sequence[Attempt]) -> Anomalies:
    """A broker may be unavailable, but any other response than a denial shows that the request passed the ACLs, or that the user is lost."""
    permitted = (HTTPStatus.FORBIDDEN, HTTPStatus.TOO_MANY_REQUESTS)
    others = [attempt for attempt in attempts if attempt.status not in permitted]
    return {"requests that were not denied": [attempt for attempt in others if attempt.status < HTTPStatus.INTERNAL_SERVER_ERROR]}


def describe(anomalies: Anomalies, subject: str) -> list[str]:
    """Returns one line for each kind of anomaly that has cases."""
    found = {kind: cases for kind, cases in anomalies.items() if cases}
    return [f"{subject}: {len(cases)} {kind}, such as {'; '.join(map(str, cases[:3])):.1000}" for kind, cases in found.items()]


def _keys(records: Iterable[Record]) -> list[str]:
    return [record.key for record in records]


def _without[Item: Hashable](items: Iterable[Item], others: Iterable[Hashable]) -> list[Item]:
    excluded = set(others)
    return [item for item in items if item not in excluded]


def _repeated[Item: Hashable](items: Iterable[Item]) -> list[Item]:
    return [item for item, count in Counter(items).items() if count > 1]


def _reordered(log: Iterable[Record]) -> list[Record]:
    """Returns the records that follow, in their partition, a higher number from the same partition of the writer."""
    highest: dict[tuple[int, int], int] = {}
    late = []
    for record in log:
        route = (partition_of(record.key), record.partition)
        number = number_of(record.key)
        if number < highest.get(route, number):
            late.append(record)
        else:
            highest[route] = number
    return late
