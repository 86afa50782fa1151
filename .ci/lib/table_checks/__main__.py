"""Runs one scenario. .ci/lib/tables.sh supplies the arguments and the namespaces."""

import argparse
import logging
import os
import sys
import time
import traceback
from collections.abc import Callable
from functools import partial
from pathlib import Path

from all_features.cluster import Directories
from harness import CheckFailed

from . import (
    aws,
    current_view,
    formats,
    maintenance,
    manual,
    memory,
    nemesis,
    partitions,
    self_test,
)
from .schemas import Avro, Protobuf
from .site import Site

LINES_SHOWN = 15
CHECKS: dict[str, dict[str, Callable[[Site], None]]] = {
    "tables": {
        "self-test": self_test.check_comparison,
        "manual": manual.check,
        "raw": formats.check_raw,
        "json": formats.check_json,
        "avro": partial(formats.check_schemas, language=Avro),
        "protobuf": partial(formats.check_schemas, language=Protobuf),
        "current-view": current_view.check,
        "partitions": partitions.check,
        "s3": formats.check_s3,
        "azure": formats.check_azure,
        "catalog": formats.check_catalog,
        "seaweedfs-catalog": formats.check_seaweedfs_catalog,
        "glue": aws.check_glue,
        "s3-tables": aws.check_s3_tables,
        "wide": memory.check_wide,
        "deep": memory.check_deep,
        "huge": memory.check_huge,
    },
    "tables-maintenance": {version: partial(maintenance.check, version=version) for version in ("1.9.2", "1.12.0")},
    "tables-nemesis": {
        "self-test": self_test.check_checkers,
        "workers": partial(nemesis.check_folder, target="workers"),
        "brokers": partial(nemesis.check_folder, target="brokers"),
        "store": partial(nemesis.check_server, has_catalog=False, has_commit_faults=False),
        "store-commits": partial(nemesis.check_server, has_catalog=False, has_commit_faults=True),
        "catalog": partial(nemesis.check_server, has_catalog=True, has_commit_faults=False),
        "catalog-commits": partial(nemesis.check_server, has_catalog=True, has_commit_faults=True),
    },
}


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("check", choices=CHECKS)
    parser.add_argument("scenario", nargs="?", help="without it, lists the check's scenarios")
    for name in ("--programs", "--scratch", "--logs", "--tools"):
        parser.add_argument(name, type=lambda path: Path(path).resolve())
    parser.add_argument("--seed", type=int)
    arguments = parser.parse_args()
    scenarios = CHECKS[arguments.check]
    if arguments.scenario is None:
        print(*scenarios)
        return 0
    if arguments.scenario not in scenarios:
        parser.error(f"unknown scenario {arguments.scenario}: choose from {' '.join(scenarios)}")
    logging.Formatter.converter = time.gmtime
    logging.basicConfig(filename=arguments.logs / "clients.log", format="%(asctime)s %(message)s")
    site = Site(Directories(arguments.programs, arguments.scratch, arguments.logs), arguments.tools, arguments.seed)
    try:
        scenarios[arguments.scenario](site)
    except Exception as error:  # noqa: BLE001 - the logs explain every kind
        for name in ("manual", "java", "worker", *nemesis.HOSTS):
            for log in arguments.logs.glob(f"{name}.log"):
                print(f"--- {log.name}", *log.read_text(errors="replace").splitlines()[-LINES_SHOWN:], sep="\n")
        print(f"error: {error}" if isinstance(error, CheckFailed) else traceback.format_exc())
        print(f"failed: the logs are in {arguments.logs}")
        return 1
    finally:
        # The caller cannot remove the scratch directory while brokers write to it.
        site.supervisor.kill_programs()
    return 0


if __name__ == "__main__":
    status = main()
    # After a failure, a normal exit would wait for threads that are still retrying their requests.
    sys.stdout.flush()
    os._exit(status)
