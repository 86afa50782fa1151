#!/usr/bin/env python3
"""Restarts three brokers one by one under franz-go and sarama group consumers, and counts the errors that the consumers see.

    rolling_restart.py WORKLOAD --cairn DIR       DIR holds cairn-broker and cairn; fails if Cairn does worse than Kafka did
    rolling_restart.py WORKLOAD --kafka SCRIPT    measures Apache Kafka, through the script that benches/peers uses

WORKLOAD is the program built from go/rolling-restart.
"""

import argparse
import json
import os
import signal
import socket
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from typing import Any

BROKERS = (1, 2, 3)
DOWN_SECONDS = 5
SETTLE_SECONDS = 5
# The errors that the consumers saw in one run on Apache Kafka 4.3, on a busy two-core machine.
KAFKA_ERRORS = {"franz-go": 0, "sarama": 6, "sarama-rack": 12}


def free_addresses(count: int) -> list[str]:
    with ExitStack() as stack:
        sockets = [stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(count)]
        return [f"127.0.0.1:{bound.getsockname()[1]}" for bound in sockets]


class Cairn:
    def __init__(self, programs: Path, scratch: Path) -> None:
        self.programs, self.scratch = programs, scratch
        addresses = iter(free_addresses(3 * len(BROKERS)))
        self.kafka, self.grpc, self.internal = ({n: next(addresses) for n in BROKERS} for _ in range(3))
        self.processes: dict[int, subprocess.Popen[bytes]] = {}

    def start_all(self) -> str:
        for number in BROKERS:
            self.launch(number)
        self.wait_until_healthy()
        return ",".join(self.kafka.values())

    def launch(self, number: int) -> None:
        flags = {
            "broker-id": number,
            "rack": f"rack-{number}",
            "data-dir": self.scratch / str(number),
            "listen-kafka": self.kafka[number],
            "listen-grpc": self.grpc[number],
            "listen-internal": self.internal[number],
            "listen-http": "off",
            "quorum": ",".join(f"{n}@{address}" for n, address in self.internal.items()),
        }
        command = [str(self.programs / "cairn-broker"), *(f"--{name}={value}" for name, value in flags.items())]
        environment = {name: value for name, value in os.environ.items() if not name.startswith("CAIRN_")}
        self.processes[number] = subprocess.Popen(command, env=environment, stdout=subprocess.DEVNULL)

    def wait_until_healthy(self) -> None:
        command = [str(self.programs / "cairn"), "--broker", ",".join(self.grpc.values())]
        subprocess.run([*command, "cluster", "health", "--wait", "2m"], check=True, stdout=sys.stderr)

    def stop(self, number: int) -> None:
        self.processes[number].terminate()
        if self.processes[number].wait(60) != 0:
            sys.exit(f"broker {number} did not shut down cleanly")

    def start(self, number: int) -> None:
        self.launch(number)
        self.wait_until_healthy()

    def close(self) -> None:
        for process in self.processes.values():
            process.kill()
            process.wait()


class Kafka:
    def __init__(self, script: Path, scratch: Path) -> None:
        self.script, self.bootstrap = script, ""
        self.home = Path(os.environ.setdefault("KAFKA_PEER_DIR", str(scratch)))

    def run(self, *arguments: str) -> str:
        return subprocess.run([str(self.script), *arguments], check=True, stdout=subprocess.PIPE, text=True).stdout

    def start_all(self) -> str:
        selector = "replica.selector.class=org.apache.kafka.common.replica.RackAwareReplicaSelector"
        self.bootstrap = self.run("start", "--brokers", "3", "--heap", "512m", "--set", selector).split()[-1]
        # The script gives all brokers the same settings, so the racks need a restart.
        self.run("stop")
        for number in BROKERS:
            with (self.home / "run" / str(number) / "server.properties").open("a") as properties:
                properties.write(f"broker.rack=rack-{number}\n")
        with ThreadPoolExecutor() as pool:
            list(pool.map(lambda number: self.run("resume", str(number)), BROKERS))
        return self.bootstrap

    def stop(self, number: int) -> None:
        os.kill(int((self.home / "run" / str(number) / "pid").read_text()), signal.SIGTERM)
        while any(line.split()[0] == str(number) for line in self.run("pids").splitlines()):
            time.sleep(0.2)

    def start(self, number: int) -> None:
        self.run("resume", str(number))
        describe = ("tool", "topics", "--bootstrap-server", self.bootstrap, "--describe")
        while self.run(*describe, "--under-replicated-partitions").strip():
            time.sleep(1)

    def close(self) -> None:
        self.run("clean")


def measure(cluster: Cairn | Kafka, program: Path) -> dict[str, Any]:
    with ExitStack() as stack:
        stack.callback(cluster.close)
        command = [str(program), cluster.start_all()]
        workload = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        stack.callback(workload.kill)
        if workload.stdout is None or workload.stdout.readline() != "running\n":
            sys.exit("the workload did not start")
        for number in BROKERS:
            time.sleep(SETTLE_SECONDS)
            print(time.strftime("%T"), f"stopping broker {number}", file=sys.stderr)
            cluster.stop(number)
            time.sleep(DOWN_SECONDS)
            print(time.strftime("%T"), f"starting broker {number}", file=sys.stderr)
            cluster.start(number)
        time.sleep(SETTLE_SECONDS)
        reports: dict[str, Any] = json.loads(workload.communicate(timeout=180)[0])
        return reports


def failures(reports: dict[str, Any]) -> list[str]:
    found = []
    for kind, allowed in KAFKA_ERRORS.items():
        errors, missing = sum(reports[kind]["errors"].values()), reports[kind]["missing"]
        if errors > allowed:
            found.append(f"{kind} saw {errors} errors; on Kafka it saw {allowed}")
        if missing:
            found.append(f"{kind} missed {missing} records")
    return found


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("workload", type=Path)
    target = parser.add_mutually_exclusive_group(required=True)
    target.add_argument("--cairn", type=Path, metavar="DIR")
    target.add_argument("--kafka", type=Path, metavar="SCRIPT")
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="cairn-rolling-restart-") as scratch:
        home = Path(scratch)
        cluster = Cairn(arguments.cairn, home) if arguments.cairn else Kafka(arguments.kafka, home)
        reports = measure(cluster, arguments.workload)
    print(json.dumps(reports, indent=2))
    if arguments.cairn and (found := failures(reports)):
        sys.exit("\n".join(found))


if __name__ == "__main__":
    main()
