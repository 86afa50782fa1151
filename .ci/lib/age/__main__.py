"""Runs the same churn through a year that passes in restarts, and then without a restart. Fails if anything keeps growing."""

import argparse
import sys
import time
from collections.abc import Iterator
from itertools import pairwise
from pathlib import Path
from statistics import median

from harness import CheckFailed
from size.cluster import VOTERS

from .churn import Churn
from .cluster import EXPIRY_SECONDS, AgingCluster

Sample = dict[str, float]

SKIPPED_DAYS = 41
# Enough for the brokers' periodic expiry, retention and compaction to see the new date.
VISIT_SECONDS = 35
ROUND_SECONDS = 10
# From the middle third of a phase to the last, steady growth adds about 60 %. A measure may rise by this factor, plus its noise.
GROWTH_MAX = 1.2
NOISE = {"descriptors": 4, "startup CPU-seconds": 1}
# These level off only over weeks.
DISK_MEASURES = ("files", "disk MiB", "logs KiB")


def year(cluster: AgingCluster, churn: Churn, restarts: int) -> Iterator[Sample]:
    for restart in range(restarts):
        startup = cluster.skip_days(SKIPPED_DAYS, is_crash=restart % 3 == 1)
        yield run_round(cluster, churn, VISIT_SECONDS) | {"startup CPU-seconds": startup}


def uptime(cluster: AgingCluster, churn: Churn, expiries: int) -> Iterator[Sample]:
    """Finds the leaks that a restart hides."""
    for _ in range(expiries * EXPIRY_SECONDS // ROUND_SECONDS):
        yield {name: value for name, value in run_round(cluster, churn, ROUND_SECONDS).items() if name not in DISK_MEASURES}


def run_round(cluster: AgingCluster, churn: Churn, seconds: int) -> Sample:
    end = time.monotonic() + seconds
    churn.run_round()
    cluster.supervisor.sleep(end - time.monotonic())
    return churn.remains() | cluster.usage()


def problems(samples: list[Sample], memory_mib: int) -> Iterator[str]:
    if any(sample["memory MiB"] > memory_mib for sample in samples):
        yield f"a broker exceeded its {memory_mib} MiB of memory"
    if any(all(sample["deleted open files"] for sample in pair) for pair in pairwise(samples)):
        yield "a broker keeps deleted segments open, so their disk space stays in use"
    third = len(samples) // 3
    for name in samples[0] if third else ():
        earlier = median(sample[name] for sample in samples[-2 * third : -third])
        later = median(sample[name] for sample in samples[-third:])
        if later > GROWTH_MAX * earlier + NOISE.get(name, 0):
            yield f"{name} grew from {earlier:.1f} to {later:.1f}"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    for option in ("--programs", "--scratch"):
        parser.add_argument(option, type=Path, required=True)
    for option in ("--restarts", "--minutes", "--memory-mib"):
        parser.add_argument(option, type=int, required=True)
    options = parser.parse_args()
    cluster = AgingCluster(options.programs, options.scratch)
    failures: list[str] = []
    try:
        cluster.add_brokers(len(VOTERS))
        churn = Churn(cluster)
        for phase, rounds in {"year": year(cluster, churn, options.restarts), "uptime": uptime(cluster, churn, options.minutes)}.items():
            samples = []
            for sample in rounds:
                samples.append(sample)
                cluster.supervisor.report(f"day {cluster.days}: " + ", ".join(f"{round(value, 1)} {name}" for name, value in sample.items()))
            failures += [f"{phase}: {problem}" for problem in problems(samples, options.memory_mib)]
        churn.verify_ledger()
        cluster.supervisor.report(f"the brokers used {cluster.cpu_seconds():.0f} CPU-seconds")
    except (CheckFailed, OSError) as failure:
        failures.append(str(failure))
    finally:
        cluster.supervisor.kill_programs()
    if failures:
        sys.exit("\n".join(failures))


if __name__ == "__main__":
    main()
