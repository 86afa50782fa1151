"""Runs the services of a Compose file or a Swarm stack, as `docker-compose config --format json` prints it.

Usage: compose_engine.py WORK PROJECT_JSON [NODE...]

With nodes, each service runs once on each of them, as in Swarm's global mode. The program prints `up` when all containers are
healthy. On SIGHUP it replaces them one at a time, and prints `updated`. A replaced container gets a new address, unless it
uses its node's network.
"""

import json
import os
import shutil
import signal
import sys
import threading
import time
from pathlib import Path
from typing import Any

from container_runtime import Container, Image, Mount, Network, forward, make_directory

Json = dict[str, Any]


class Task:
    """One container of a service."""

    def __init__(self, work: Path, network: Network, project: Json, service_name: str, node: str) -> None:
        service = json.loads(json.dumps(project["services"][service_name]).replace("{{.Node.Hostname}}", node))
        self.name = node or service_name
        self.network, self.uses_node_network = network, "host" in service.get("networks", {})
        self.log = work / f"{self.name}.log"
        self.depends_on: list[str] = list(service.get("depends_on", {}))
        is_development = service["image"].endswith("-dev")
        image = Image.development(work / "dev-root") if is_development else Image(work / "root")
        if service["image"].startswith("prom/prometheus:"):
            image.root, image.entrypoint, image.health_check = work / "prometheus-root", ["prometheus"], []
        self.command = (service.get("entrypoint") or image.entrypoint) + (service.get("command") or [])
        health_check = service.get("healthcheck", {})
        if health_check.get("disable"):
            sys.exit(f"{self.name} disables its health check, which fails `docker compose up --wait`")
        self.health_check: list[str] = health_check.get("test", [])[1:] or image.health_check

        mounts = [Mount(network.hosts, "/etc/hosts", True)]
        for volume in service.get("volumes", []):
            source = Path(volume["source"])
            if volume["type"] == "volume":
                source = make_directory(work / "volumes" / project["name"] / node / source, image.user)
            mounts.append(Mount(source, volume["target"], volume.get("read_only", False)))
        for secret in service.get("secrets", []):
            copy = work / f"secret-{self.name}-{secret['source']}"
            shutil.copyfile(project["secrets"][secret["source"]]["file"], copy)
            os.chown(copy, int(secret.get("uid", 0)), 0)
            copy.chmod(int(secret.get("mode", "0444"), 8))
            mounts.append(Mount(copy, str(Path("/run/secrets", secret["target"])), True))

        endpoint = network.attach()
        environment = image.environment | service.get("environment", {})
        self.container = Container(image.root, endpoint, service.get("hostname", "unnamed"), image.user, environment, mounts)
        self.container.is_read_only = not is_development
        for port in service.get("ports", []):
            self.publish(port)

    def publish(self, port: Json) -> None:
        forward((port.get("host_ip", "127.0.0.1"), int(port["published"])), lambda: (self.container.endpoint.address, port["target"]))

    def start(self) -> None:
        self.process = self.container.start(self.command, self.log)

    def wait_until_healthy(self) -> None:
        while self.health_check and self.container.start(self.health_check, self.log).wait() != 0:
            if self.process.poll() is not None:
                sys.exit(f"{self.name} exited with {self.process.returncode}")
            time.sleep(0.5)

    def stop(self) -> None:
        self.process.terminate()
        if self.process.wait(60) != 0:
            sys.exit(f"{self.name} exited with {self.process.returncode} after SIGTERM")

    def replace(self) -> None:
        """Recreates the container, and waits as docs/operate/deployment.md prescribes before the next one may stop."""
        self.stop()
        if not self.uses_node_network:
            self.network.detach(self.container.endpoint)
            self.container.endpoint = self.network.attach()
        self.start()
        time.sleep(int(self.container.environment.get("CAIRN_PREFERRED_LEADER_DELAY_MS", "0s").removesuffix("s")))
        self.wait_until_healthy()


def publish_names(network: Network, tasks: dict[str, Task]) -> None:
    network.publish({name: task.container.endpoint.address for name, task in tasks.items()})


def serve_names(network: Network, tasks: dict[str, Task]) -> None:
    while True:
        publish_names(network, tasks)
        time.sleep(0.2)


def main() -> None:
    work, project, nodes = Path(sys.argv[1]), json.loads(Path(sys.argv[2]).read_text()), sys.argv[3:]
    network = Network(work / "hosts")
    # Grafana is not available as a package.
    services = [name for name in project["services"] if name != "grafana"]
    tasks = {task.name: task for task in (Task(work, network, project, name, node) for name in services for node in nodes or [""])}
    # A broker may listen on its own name.
    publish_names(network, tasks)
    threading.Thread(target=serve_names, args=(network, tasks), daemon=True).start()

    for task in sorted(tasks.values(), key=lambda task: len(task.depends_on)):
        for name in task.depends_on:
            tasks[name].wait_until_healthy()
        task.start()
    for task in tasks.values():
        task.wait_until_healthy()

    received: list[int] = []
    for number in (signal.SIGHUP, signal.SIGTERM):
        signal.signal(number, lambda number, _: received.append(number))
    print("up", flush=True)
    while signal.SIGTERM not in received:
        if signal.SIGHUP in received:
            received.remove(signal.SIGHUP)
            for task in tasks.values():
                task.replace()
            print("updated", flush=True)
        time.sleep(0.1)
    for task in tasks.values():
        task.process.kill()
        task.process.wait()


if __name__ == "__main__":
    main()
