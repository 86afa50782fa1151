"""Runs the scenario, and reports its problems. .ci/extended.d/all-features-nemesis supplies the arguments."""

import argparse
import logging
import os
import sys
import time
import traceback
from pathlib import Path

from harness import CheckFailed

from .cluster import Directories
from .scenario import Scenario
from .schedule import plan
from .tasks import Supervisor


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    for name in ("--programs", "--scratch", "--logs"):
        parser.add_argument(name, type=Path, required=True)
    for name in ("--cycles", "--seed"):
        parser.add_argument(name, type=int, required=True)
    arguments = parser.parse_args()
    logging.Formatter.converter = time.gmtime
    logging.basicConfig(filename=arguments.logs / "clients.log", format="%(asctime)s %(message)s")
    print(f"TEST_SEED={arguments.seed} CYCLES={arguments.cycles}", flush=True)

    problems: list[str] = []
    supervisor = Supervisor()
    directories = Directories(arguments.programs, arguments.scratch, arguments.logs)
    try:
        Scenario(directories, supervisor, problems).run(plan(arguments.seed, arguments.cycles))
    except CheckFailed as error:
        problems.append(str(error))
    finally:
        supervisor.kill_programs()
        for problem in problems:
            print(f"error: {problem}", file=sys.stderr)
    print(f"failed: the logs are in {arguments.logs}" if problems else "ok: every feature kept its guarantees")
    return 1 if problems else 0


if __name__ == "__main__":
    status = 1
    try:
        status = main()
    except Exception:  # noqa: BLE001 - `os._exit` would hide it
        traceback.print_exc()
    finally:
        # After a failure, a normal exit would wait for threads that are still retrying their requests.
        sys.stdout.flush()
        os._exit(status)
