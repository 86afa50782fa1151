"""The faults and the maintenance. Each event returns what it may cost."""

import time
from collections.abc import Callable, Collection
from dataclasses import dataclass

from all_features.tasks import Program
from confluent_kafka import TopicPartition
from confluent_kafka.admin import AdminClient, OffsetSpec  # type: ignore[attr-defined]
from harness import TIMEOUT_SECONDS, CheckFailed

from .cluster import RACKS, SESSION_SECONDS, Cluster, metrics
from .traffic import KAFKA_SETTINGS, Topics


@dataclass(frozen=True)
class Allowance:
    # Metadata commands: one for each reassignment, each replica that joins an ISR, and each preferred leader election.
    commands: float
    # The controller may fence each of these brokers once, and no other.
    fenced: Collection[int] = ()


def commands_to_return(brokers: Collection[int]) -> float:
    return sum(values["partitions"] + values["leader_partitions"] for values in map(metrics, brokers))


def slow_follower(cluster: Cluster, topics: Topics) -> Allowance:
    """A lag exporter looks up the latest offsets while a broker pauses."""
    admin = AdminClient({**KAFKA_SETTINGS})
    request = {TopicPartition(*partition): OffsetSpec.latest() for partition in topics.partitions[:2_000]}  # type: ignore[no-untyped-call]
    controller = cluster.controller()
    # The first lookup opens the connections.
    for seconds in (0, SESSION_SECONDS / 4):
        with cluster.frozen(max(set(cluster.brokers) - {controller})):
            results = admin.list_offsets(request, request_timeout=TIMEOUT_SECONDS)
            cluster.supervisor.sleep(seconds)
        if (offsets := {result.result().offset for result in results.values()}) != {topics.end_offset}:
            raise CheckFailed(f"the latest offsets are {offsets} instead of {topics.end_offset}")
    return Allowance(len(cluster.brokers))


def frozen_controller(cluster: Cluster, _: Topics) -> Allowance:
    controller = cluster.controller()
    allowance = Allowance(commands_to_return([controller]), [controller])
    witness = controller % RACKS + 1
    with cluster.frozen(controller):
        cluster.wait_for(witness, {f'broker_fenced{{broker="{controller}"}}': 1})
        # Long enough to fence any broker that has not found the new controller.
        cluster.supervisor.sleep(SESSION_SECONDS)
    cluster.wait_until_in_sync(witness)
    return allowance


def lost_rack(cluster: Cluster, topics: Topics) -> Allowance:
    """The controller's rack crashes, and misses a record in every partition."""
    controller = cluster.controller()
    rack = [broker for broker in cluster.brokers if broker % RACKS == controller % RACKS]
    allowance = Allowance(commands_to_return(rack), rack)
    with cluster.down(rack, Program.kill):
        cluster.wait_for(controller % RACKS + 1, {'brokers{state="fenced"}': len(rack), "partitions_unwritable": 0})
        topics.append_to_all()
    return allowance


def rolling_restart(cluster: Cluster, _: Topics) -> Allowance:
    allowance = Allowance(commands_to_return(cluster.brokers))
    for broker in cluster.brokers:
        with cluster.down([broker], Program.stop):
            cluster.wait_for(broker % RACKS + 1, {"partitions_unwritable": 0})
    return allowance


def added_broker(cluster: Cluster, topics: Topics) -> Allowance:
    cluster.add_brokers(1)
    broker = len(cluster.brokers)
    share = len(topics.partitions) / len(range(broker, 0, -RACKS))
    started = time.monotonic()
    cluster.admin("cluster rebalance --no-wait")
    if not cluster.supervisor.wait(lambda: metrics(broker).get("partitions", 0) >= 0.8 * share, 4 * TIMEOUT_SECONDS, interval=1):
        raise CheckFailed(f"broker {broker} does not get its share of {share:.0f} replicas")
    cluster.supervisor.report(f"broker {broker} got {metrics(broker)['partitions']:.0f} replicas in {time.monotonic() - started:.0f} s")
    cluster.wait_for(broker, {"rebalancing": 0})
    # The balancer takes two steps a second.
    if (largest := max(cluster.logged(broker, "reassignment_started", "partitions"), default=1)) < min(50, share / 2):
        raise CheckFailed(f"the balancer started at most {largest} small copies in one step")
    # A move of a replica takes up to three commands, and a change of the preferred leader takes two.
    # The plan also evens out the other brokers and each topic, which may add a third.
    return Allowance(4 * share + 2 * metrics(broker)["leader_partitions"])


def drained_broker(cluster: Cluster, _: Topics) -> Allowance:
    broker = RACKS + 1
    allowance = Allowance(metrics(broker)["partitions"] + commands_to_return([broker]))
    cluster.admin(f"cluster drain {broker} --no-wait")
    cluster.wait_for(broker, {"partitions": 0})
    return allowance


Event = Callable[[Cluster, Topics], Allowance]
EVENTS: dict[str, Event] = {
    "slow-follower": slow_follower,
    "frozen-controller": frozen_controller,
    "lost-rack": lost_rack,
    "rolling-restart": rolling_restart,
    "added-broker": added_broker,
    "drained-broker": drained_broker,
}
