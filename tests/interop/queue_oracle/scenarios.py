"""The scenarios that run on both Kafka and Cairn. Each prepares a queue, starts its workers and sends their jobs."""

import time
from collections.abc import Callable

from trial import Job, Trial

DELIVERY_LIMIT = 5
# The lock outlasts one slow job, but not two.
SLOW_JOB_MS = 5000
SLOW_LOCK_MS = 9000


def plain(trial: Trial) -> None:
    trial.create(3, "earliest")
    trial.join(2)
    trial.send(Job(str(number), number % 3) for number in range(300))


def slow(trial: Trial) -> None:
    trial.create(3, "earliest", lock_ms=SLOW_LOCK_MS)
    trial.join(3, records_max=1)
    # Fetches for the earlier assignments may still wait.
    time.sleep(6)
    jobs = (Job(str(number), number % 3, milliseconds=SLOW_JOB_MS) for number in range(9))
    trial.send(jobs, trial.producer(batch_records=1))


def poison(trial: Trial) -> None:
    trial.create(1, "earliest")
    trial.join(1)
    trial.send([Job("poison", actions=("crash",) * DELIVERY_LIMIT), *(Job(str(number)) for number in range(39))])


def release_reject(trial: Trial) -> None:
    trial.create(3, "earliest")
    trial.join(2)
    actions = [("accept",), ("reject",), ("release", "accept"), ("release", "reject"), ("release",) * DELIVERY_LIMIT]
    trial.send(Job(str(number), number % 3, actions[number % len(actions)]) for number in range(30))


def added_partition(trial: Trial) -> None:
    trial.create(1, "latest")
    trial.join(1)
    # Kafka decides the start at the first fetch.
    time.sleep(6)
    trial.send(Job(f"old-{number}") for number in range(10))
    trial.add_partition()
    trial.send(Job(f"new-{number}", 1) for number in range(10))


def compacted(trial: Trial) -> None:
    versions = 5000
    topic = {"cleanup.policy": "compact", "segment.ms": "500", "min.cleanable.dirty.ratio": "0.01"}
    trial.create(1, "earliest", topic=topic)
    producer = trial.producer()
    trial.send((Job(str(number), key="replaced") for number in range(versions)), producer, must_run=False)
    trial.required[str(versions - 1)] = 1
    for name in ("second", "third"):
        # The next record starts a new segment.
        time.sleep(1)
        trial.send([Job(name, key=name)], producer)
    trial.require("the batch is compacted", lambda: trial.first_offset() == versions - 1, interval=2)
    trial.join(1)


def latest(trial: Trial) -> None:
    trial.create(3, "latest")
    producer = trial.producer()
    trial.send((Job(f"before-{number}", number) for number in range(3)), producer, must_run=False)
    trial.join(1, interval=0.05)
    trial.send((Job(str(number), number % 3) for number in range(30)), producer)


SCENARIOS: dict[str, Callable[[Trial], None]] = {
    scenario.__name__.replace("_", "-"): scenario
    for scenario in (plain, slow, poison, release_reject, added_partition, compacted, latest)
}
# Kafka may run none of the jobs in these.
KAFKA_MAY_SKIP = {"latest", "compacted", "added-partition"}
