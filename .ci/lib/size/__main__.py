"""Runs the events, and compares the work of each with what it had to change."""

import argparse
import sys
import time
from collections import Counter
from pathlib import Path

from harness import CheckFailed

from .cluster import Cluster, metrics, network_bytes
from .events import EVENTS
from .traffic import Topics, verified_traffic

# Each limit has a part for each necessary command, and a part for each second of traffic and heartbeats, so that a slow machine
# passes too. Every broker receives and applies every command, so bytes and CPU time count for each broker.
COMMANDS_MARGIN = 1.25
COMMANDS_PER_SECOND = 10
BYTES_PER_COMMAND = 700
BYTES_PER_SECOND = 100_000
CPU_PER_COMMAND = 0.0002
CPU_PER_SECOND = 0.08


def work_so_far(cluster: Cluster) -> dict[str, float]:
    return {"commands": metrics(1)["metadata_index"], "MB": network_bytes() / 1e6, "CPU-seconds": cluster.cpu_seconds()}


def limits(commands: float, seconds: float, brokers: int) -> dict[str, float]:
    return {
        "commands": commands * COMMANDS_MARGIN + seconds * COMMANDS_PER_SECOND,
        "MB": brokers * (commands * BYTES_PER_COMMAND + seconds * BYTES_PER_SECOND) / 1e6,
        "CPU-seconds": brokers * (commands * CPU_PER_COMMAND + seconds * CPU_PER_SECOND),
    }


def run_event(name: str, cluster: Cluster, topics: Topics) -> list[str]:
    """Returns the limits that the event has exceeded."""
    fencings = cluster.fencings()
    with verified_traffic(cluster):
        before = work_so_far(cluster)
        started = time.monotonic()
        allowance = EVENTS[name](cluster, topics)
        cluster.wait_until_in_sync(1)
        cluster.wait_for(1, {"partitions_not_on_preferred_leader": 0})
        # Repeated commands would arrive last.
        cluster.supervisor.sleep(3)
        seconds = time.monotonic() - started
        used = {unit: total - before[unit] for unit, total in work_so_far(cluster).items()}
    allowed = limits(allowance.commands, seconds, len(cluster.brokers))
    figures = {unit: f"{used[unit]:,.0f} {unit} (limit {allowed[unit]:,.0f})" for unit in used}
    cluster.supervisor.report(f"{name}: {seconds:.0f} s, {', '.join(figures.values())}")
    problems = [f"{name} took {figures[unit]}" for unit in used if used[unit] > allowed[unit]]
    if healthy := cluster.fencings() - fencings - Counter(allowance.fenced):
        problems.append(f"{name} got the healthy brokers {sorted(healthy)} fenced")
    return problems


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--programs", type=Path, required=True)
    parser.add_argument("--scratch", type=Path, required=True)
    parser.add_argument("--brokers", type=int, required=True, help="a multiple of three, and at least six")
    parser.add_argument("--partitions", type=int, required=True, help="a multiple of 100")
    parser.add_argument("--event", choices=EVENTS)
    options = parser.parse_args()
    cluster = Cluster(options.programs, options.scratch)
    problems: list[str] = []
    try:
        cluster.add_brokers(options.brokers)
        # Its moves would count towards another event.
        cluster.admin("cluster balancer off")
        topics = Topics(cluster, options.partitions)
        topics.append_to_all()
        cluster.supervisor.report(f"{options.brokers} brokers have {len(topics.partitions):,} partitions")
        for name in [options.event] if options.event else EVENTS:
            problems += run_event(name, cluster, topics)
        topics.verify()
        cluster.supervisor.report("every partition has its records")
    except CheckFailed as error:
        problems.append(str(error))
    finally:
        cluster.supervisor.kill_programs()
    if problems:
        sys.exit("\n".join(f"FAILED: {problem}" for problem in problems))


main()
