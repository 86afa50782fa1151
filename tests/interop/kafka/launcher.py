#!/usr/bin/env python3
"""Runs Apache Kafka and its tools, by default on loopback, for the tests and benchmarks that compare Cairn with it.

It needs Java 25 and Maven, and downloads the jars to TOOLS_DIR (target/tools). KAFKA_PEER_DIR names the directory for one
cluster's data (target/kafka). Broker N keeps its settings, its process id and its output in run/N there.

KAFKA_PEER_VERSION is 4.4 by default. With 2.8, the cluster also has one ZooKeeper server, whose number is 0.
"""

import argparse
import base64
import contextlib
import fcntl
import os
import shutil
import signal
import subprocess
import sys
import time
from pathlib import Path

HERE = Path(__file__).resolve().parent
TARGET = Path(os.environ.get("CARGO_TARGET_DIR", HERE.parents[2] / "target")).resolve()
VERSION = os.environ.get("KAFKA_PEER_VERSION", "4.4")
HAS_ZOOKEEPER = VERSION == "2.8"
ZOOKEEPER = 0
POM = HERE / ("pom-2.8.xml" if HAS_ZOOKEEPER else "pom.xml")
JARS = Path(os.environ.get("TOOLS_DIR") or TARGET / "tools").resolve() / ("kafka-2.8" if HAS_ZOOKEEPER else "kafka")
RUN = Path(os.environ.get("KAFKA_PEER_DIR", TARGET / "kafka")).resolve() / "run"
CLUSTER_ID = base64.urlsafe_b64encode(b"kafka-for-cairn.").decode().rstrip("=")
START_SECONDS = 120
STOP_SECONDS = 15
TOOLS = {
    "acls": "org.apache.kafka.tools.AclCommand",
    "configs": "org.apache.kafka.tools.ConfigCommand",
    "console-share-consumer": "org.apache.kafka.tools.consumer.ConsoleShareConsumer",
    "consumer-perf": "org.apache.kafka.tools.ConsumerPerformance",
    "features": "org.apache.kafka.tools.FeatureCommand",
    "groups": "org.apache.kafka.tools.GroupsCommand",
    "producer-perf": "org.apache.kafka.tools.ProducerPerformance",
    "reassign-partitions": "org.apache.kafka.tools.reassign.ReassignPartitionsCommand",
    "share-consumer-perf": "org.apache.kafka.tools.ShareConsumerPerformance",
    "share-groups": "org.apache.kafka.tools.consumer.group.ShareGroupCommand",
    "topics": "org.apache.kafka.tools.TopicCommand",
    "transactions": "org.apache.kafka.tools.TransactionsCommand",
}
if HAS_ZOOKEEPER:
    TOOLS = {"topics": "kafka.admin.TopicCommand"}


def install() -> None:
    """Downloads the jars unless they match the POM. Tests call this concurrently."""
    JARS.parent.mkdir(parents=True, exist_ok=True)
    installed = JARS / "pom.xml"
    with open(f"{JARS}.lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if installed.exists() and installed.read_bytes() == POM.read_bytes():
            return
        shutil.rmtree(JARS, ignore_errors=True)
        goal = ["dependency:copy-dependencies", "-DincludeScope=runtime", f"-DoutputDirectory={JARS}"]
        subprocess.run(["mvn", "-q", "-B", "-f", POM, *goal], check=True, stdout=sys.stderr)
        shutil.copy(POM, installed)


def java(heap: str, level: str, *arguments: str) -> list[str]:
    """The command for a main class, with the collector settings of Kafka's own start scripts."""
    memory = [f"-Xms{heap}", f"-Xmx{heap}", "-XX:+UseG1GC", "-XX:MaxGCPauseMillis=20", "-XX:InitiatingHeapOccupancyPercent=35"]
    logging = [f"-Dlog4j2.configurationFile={HERE / 'log4j2.xml'}", f"-Dlauncher.level={level}"]
    if HAS_ZOOKEEPER:
        logging = [f"-Dorg.slf4j.simpleLogger.{each}" for each in (f"defaultLogLevel={level}", "showDateTime=true")]
        logging.append("-Dzookeeper.jmx.log4j.disable=true")
    return ["java", *memory, *logging, "-cp", f"{JARS}/*", *arguments]


def settings(number: int, hosts: dict[int, str], ports: dict[int, int]) -> dict[str, object]:
    """Every broker is also a controller, on the port after its client port. ZooKeeper takes the first such port instead."""
    client, controller = f"PLAINTEXT://{hosts[number]}:{ports[number]}", f"CONTROLLER://{hosts[number]}:{ports[number] + 1}"
    replicas = min(len(ports), 3)
    values: dict[str, object] = {
        "log.dirs": RUN / str(number) / "data",
        "advertised.listeners": client,
        "inter.broker.listener.name": "PLAINTEXT",
        "group.initial.rebalance.delay.ms": 0,
    }
    if HAS_ZOOKEEPER:
        values |= {"broker.id": number, "listeners": client, "zookeeper.connect": f"127.0.0.1:{ports[1] + 1}"}
    else:
        values |= {
            "node.id": number,
            "process.roles": "broker,controller",
            "listeners": f"{client},{controller}",
            "controller.listener.names": "CONTROLLER",
            "controller.quorum.voters": ",".join(f"{voter}@{hosts[voter]}:{port + 1}" for voter, port in ports.items()),
        }
    for topic in ("offsets.topic", "transaction.state.log", "share.coordinator.state.topic"):
        values |= {f"{topic}.num.partitions": 8, f"{topic}.replication.factor": replicas}
        if topic != "offsets.topic":
            values[f"{topic}.min.isr"] = min(replicas, 2)
    return values


def configure(number: int, values: dict[str, object], overrides: list[str]) -> Path:
    file = RUN / str(number) / "server.properties"
    file.parent.mkdir(parents=True, exist_ok=True)
    lines = [f"{name}={value}" for name, value in values.items()]
    file.write_text("\n".join([*lines, *(each.replace("{broker}", str(number)) for each in overrides), ""]))
    return file


def running() -> dict[int, int]:
    """The process ids of the running brokers. An id counts only while its process has that broker's command line."""
    found = {}
    for file in RUN.glob("*/pid"):
        pid = int(file.read_text())
        with contextlib.suppress(OSError):
            if bytes(file.with_name("server.properties")) in Path(f"/proc/{pid}/cmdline").read_bytes():
                found[int(file.parent.name)] = pid
    return dict(sorted(found.items()))


def launch(numbers: list[int], heap: str, namespaces: dict[str, str] | None = None) -> None:
    """Starts formatted brokers, or only ZooKeeper, and waits until they serve. They outlive this process."""
    main_class = "kafka.Kafka"
    ready = "] started" if HAS_ZOOKEEPER else "Kafka Server started"
    if numbers == [ZOOKEEPER]:
        main_class = "org.apache.zookeeper.server.ZooKeeperServerMain"
        ready = "binding to port"
    started = {}
    for home in (RUN / str(number) for number in numbers):
        with open(home / "out", "w") as output:
            command = java(heap, "info", main_class, str(home / "server.properties"))
            if namespaces and home.name in namespaces:
                command = ["nsenter", f"--net={namespaces[home.name]}", *command]
            started[home] = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=output, stderr=output)
        (home / "pid").write_text(f"{started[home].pid}\n")
    deadline = time.monotonic() + START_SECONDS
    for home, process in started.items():
        while ready not in (text := (home / "out").read_text(errors="replace")):
            if process.poll() is not None or time.monotonic() > deadline:
                for other in started.values():
                    other.kill()
                sys.exit(f"{text[-2000:]}\nKafka's broker {home.name} did not start; its output is in {home / 'out'}")
            time.sleep(0.1)


def start(count: int, host: str, first_port: int, heap: str, overrides: list[str], namespaces: dict[str, str]) -> str:
    """Returns the brokers' addresses."""
    if running():
        sys.exit(f"Kafka is already running in {RUN}: stop it, or set KAFKA_PEER_DIR")
    ports = {index + 1: first_port + 10 * index for index in range(count)}
    hosts = {number: host.replace("{broker}", str(number)) for number in ports}
    files = [configure(number, settings(number, hosts, ports), overrides) for number in ports]
    if HAS_ZOOKEEPER:
        values = {"dataDir": RUN / str(ZOOKEEPER) / "data", "clientPortAddress": "127.0.0.1", "clientPort": first_port + 1}
        # A session can be as short as two ticks, and as long as Kafka's default.
        configure(ZOOKEEPER, values | {"tickTime": 1000, "admin.enableServer": "false"}, [])
        launch([ZOOKEEPER], "128m")
    else:
        for file in files:
            arguments = ["format", "--ignore-formatted", "--cluster-id", CLUSTER_ID, "--config", str(file)]
            subprocess.run(java("256m", "error", "kafka.tools.StorageTool", *arguments), check=True, stdout=subprocess.DEVNULL)
    launch(list(ports), heap, namespaces)
    return ",".join(f"{hosts[number]}:{port}" for number, port in ports.items())


def stop(*signals: signal.Signals) -> None:
    """Sends the signals in turn to the brokers that are still running, and then to ZooKeeper, which they need to stop."""
    for numbers in (running().keys() - {ZOOKEEPER}, {ZOOKEEPER}):
        for name in signals:
            for number, pid in running().items():
                if number in numbers:
                    with contextlib.suppress(ProcessLookupError):
                        os.kill(pid, name)
            deadline = time.monotonic() + STOP_SECONDS
            while numbers & running().keys() and time.monotonic() < deadline:
                time.sleep(0.1)


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    commands = parser.add_subparsers(dest="command", required=True)
    commands.add_parser("install", help="download the jars and print their directory")
    starting = commands.add_parser("start", help="start a cluster and print its addresses")
    starting.add_argument("--brokers", type=int, default=1)
    starting.add_argument("--host", default="127.0.0.1", help="the address of each broker; {broker} stands for its number")
    starting.add_argument("--namespace", action="append", default=[], metavar="BROKER=FILE", help="a broker's network namespace; resume ignores it")
    starting.add_argument("--port", type=int, default=19092, help="of the first broker; the others follow in steps of 10")
    starting.add_argument("--set", action="append", default=[], metavar="KEY=VALUE", help="a broker setting; {broker} stands for its number")
    resuming = commands.add_parser("resume", help="start one broker again")
    resuming.add_argument("broker", type=int)
    for command in (starting, resuming):
        command.add_argument("--heap", default="1g")
    commands.add_parser("stop", help="stop the cluster")
    commands.add_parser("clean", help="kill the cluster and remove its data")
    commands.add_parser("pids", help="print the number and the process id of each running broker")
    tool = commands.add_parser("tool", help="run one of Kafka's tools")
    tool.add_argument("name", choices=TOOLS)
    tool.add_argument("arguments", nargs=argparse.REMAINDER)
    return parser.parse_args()


def main() -> None:
    options = parse()
    if VERSION not in ("4.4", "2.8"):
        sys.exit("KAFKA_PEER_VERSION must be 4.4 or 2.8")
    if options.command in ("install", "start", "tool"):
        install()
    match options.command:
        case "install":
            print(JARS)
        case "start":
            namespaces = dict(each.split("=", 1) for each in options.namespace)
            print(start(options.brokers, options.host, options.port, options.heap, options.set, namespaces))
        case "resume":
            launch([options.broker], options.heap)
        case "stop":
            stop(signal.SIGTERM, signal.SIGKILL)
        case "clean":
            stop(signal.SIGKILL)
            shutil.rmtree(RUN, ignore_errors=True)
        case "pids":
            for number, pid in running().items():
                print(number, pid)
        case "tool":
            os.execvp("java", java("512m", "error", TOOLS[options.name], *options.arguments))


if __name__ == "__main__":
    main()
