"""Runs an exactly-once application on three Cairn brokers that are killed in turn, and checks its output (README.md)."""

import argparse
import shutil
import signal
import sys
import tempfile
from contextlib import ExitStack, closing
from pathlib import Path

from frameworks import Connect, Flink, Framework, Streams
from harness import (
    BROKERS,
    BrokerKiller,
    CheckFailed,
    Cluster,
    Reader,
    Run,
    Workload,
    check_output,
)

FRAMEWORKS: dict[str, type[Framework]] = {"streams": Streams, "connect": Connect, "flink": Flink}
# The number of kills that must interrupt the output before the application's crash, and again after its recovery.
KILLS = 3


def check(run: Run, framework: type[Framework], tools: Path) -> None:
    cluster = run.cluster
    cluster.start(BROKERS)
    cluster.create_topic("output")
    committed, uncommitted = Reader(cluster, "output", "read_committed"), Reader(cluster, "output", "read_uncommitted")
    application = framework(run, tools, committed)
    workload, killer = Workload(application.feed), BrokerKiller(cluster, committed)
    for task in (committed, uncommitted, workload):
        run.watch(task)
    run.checks += [application.check_running, lambda: check_output(committed.values, workload.expected, complete=False)]

    application.start()
    run.wait_for("the first committed output", lambda: committed.values)
    run.report("the application is committing")
    run.watch(killer)
    run.wait_for(f"{KILLS} kills during output", lambda: killer.kills_during_output() >= KILLS)

    application.before_crash()
    stalled = application.stalled_records()[0]
    run.wait_for("a read_uncommitted consumer to see the open transaction", lambda: stalled in uncommitted.values)
    if stalled in committed.values:
        raise CheckFailed(f"a read_committed consumer saw {stalled!r}, whose transaction is open")
    application.crash()
    run.report("killed the application inside a transaction")
    application.start()
    run.wait_for("the application to repeat the aborted record", lambda: stalled in committed.values)
    run.report("the application is committing again")
    earlier_kills = len(killer.output_at_kills)
    application.after_recovery()
    run.wait_for(f"{KILLS} more kills during output", lambda: killer.kills_during_output(earlier_kills) >= KILLS)

    workload.stop()
    run.wait_for("the rest of the output", lambda: len(committed.values) >= len(workload.expected))
    killer.stop()
    run.wait_for("the last stable offsets to reach the high watermarks", lambda: cluster.is_stable("output"))
    check_output(run.read_committed("output"), workload.expected, complete=True)
    check_output(committed.values, workload.expected, complete=True)
    cluster.check_running()
    aborted = len(uncommitted.values) - len(committed.values)
    if aborted <= 0:
        raise CheckFailed("the read_uncommitted consumer saw no aborted records")
    kills = f"{len(killer.output_at_kills)} broker kills, {killer.kills_during_output()} of them during output"
    run.report(f"all {len(workload.expected)} records are exact, with {aborted} aborted records and {kills}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("framework", choices=FRAMEWORKS)
    parser.add_argument("--cairn", type=Path, required=True, help="the directory that has cairn-broker and cairn")
    parser.add_argument("--tools", type=Path, required=True, help="the directory that has jars/ and classes/, and receives logs/")
    arguments = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    logs = arguments.tools / "logs"
    shutil.rmtree(logs, ignore_errors=True)
    logs.mkdir()
    try:
        with ExitStack() as stack:
            scratch = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="cairn-exactly-once-")))
            cluster = stack.enter_context(closing(Cluster(arguments.cairn, scratch, logs)))
            check(Run(stack, cluster), FRAMEWORKS[arguments.framework], arguments.tools)
    except CheckFailed as failure:
        sys.exit(f"FAILED: {arguments.framework}: {failure}\nThe logs are in {logs}.")


if __name__ == "__main__":
    main()
