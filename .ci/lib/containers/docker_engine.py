"""Serves the part of Docker's API that Testcontainers' Kafka modules call, on 127.0.0.1:2375.

Usage: docker_engine.py WORK PROBE...

Every container runs the development image in WORK/dev-root. Before the engine stops one, it runs the probe with the published
address of its Kafka port, and prints `probe passed` if that succeeds. It prints `up` once it listens.
"""

import contextlib
import io
import json
import os
import re
import signal
import socket
import struct
import subprocess
import sys
import tarfile
import time
import uuid
from datetime import UTC, datetime
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any
from urllib.parse import parse_qs, unquote, urlsplit

from container_runtime import Container, Image, Mount, Network, forward

Json = dict[str, Any]
API_VERSION = "1.44"
KAFKA_PORTS = ("9092/tcp", "9093/tcp")
STANDARD_OUTPUT = 1


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return int(listener.getsockname()[1])


class Instance:
    """One container, from its creation to its removal."""

    def __init__(self, engine: Engine, request: Json) -> None:
        image = engine.image
        self.id = uuid.uuid4().hex * 2
        self.request = request
        self.probe = engine.probe
        self.log = engine.work / f"container-{self.id[:12]}.log"
        self.log.touch()
        self.command = (request.get("Entrypoint") or image.entrypoint) + (request.get("Cmd") or [])
        self.health_check = image.health_check
        self.process: subprocess.Popen[bytes] | None = None
        self.started_at = datetime.now(UTC).isoformat()

        endpoint = engine.network.attach()
        host_name = self.id[:12]
        hosts = engine.work / f"hosts-{host_name}"
        hosts.write_text(f"127.0.0.1 localhost\n{endpoint.address} {host_name}\n")
        environment = image.environment | dict(pair.split("=", 1) for pair in request.get("Env") or [])
        mounts = [Mount(hosts, "/etc/hosts", True)]
        self.container = Container(image.root, endpoint, host_name, image.user, environment, mounts, is_read_only=False)
        bindings = (request.get("HostConfig") or {}).get("PortBindings") or {}
        self.ports = {name if "/" in name else f"{name}/tcp": self.publish(name, binding) for name, binding in bindings.items()}

    def publish(self, name: str, binding: list[Json] | None) -> int:
        port = int(name.split("/")[0])
        published = int((binding or [{}])[0].get("HostPort") or 0) or free_port()
        forward(("127.0.0.1", published), lambda: (self.container.endpoint.address, port))
        return published

    def is_running(self) -> bool:
        return self.process is not None and self.process.poll() is None

    def extract(self, directory: str, archive: bytes) -> None:
        """Each file appears at once, because the container's shell runs its script as soon as that exists."""
        with tarfile.open(fileobj=io.BytesIO(archive)) as files:
            for member in files:
                if content := files.extractfile(member):
                    staged = self.container.root / "staged"
                    staged.write_bytes(content.read())
                    staged.chmod(member.mode)
                    staged.rename(f"{self.container.root}/{directory}/{member.name}")

    def inspect(self) -> Json:
        is_running = self.is_running()
        is_healthy = is_running and self.container.start(self.health_check, Path(os.devnull)).wait() == 0
        ports = {name: [{"HostIp": "0.0.0.0", "HostPort": str(port)}] for name, port in self.ports.items()}
        return {
            "Id": self.id,
            "Name": f"/{self.container.host_name}",
            "Config": self.request | {"Hostname": self.container.host_name, "Healthcheck": {"Test": ["CMD", *self.health_check]}},
            "HostConfig": self.request.get("HostConfig"),
            "State": {
                "Status": "running" if is_running else "exited" if self.process else "created",
                "Running": is_running,
                "ExitCode": (self.process and self.process.returncode) or 0,
                "StartedAt": self.started_at,
                "FinishedAt": "0001-01-01T00:00:00Z",
                "Health": {"Status": "healthy" if is_healthy else "starting"},
            },
            "NetworkSettings": {"Ports": ports, "Networks": {"bridge": {"IPAddress": self.container.endpoint.address}}},
        }

    def stop(self) -> None:
        if not self.process or not self.is_running():
            return
        port = next(port for name, port in self.ports.items() if name in KAFKA_PORTS)
        if subprocess.run([*self.probe, f"localhost:{port}"], check=False).returncode == 0:
            print("probe passed", flush=True)
        for process in subprocess.check_output(["ip", "netns", "pids", self.container.endpoint.namespace]).split():
            with contextlib.suppress(ProcessLookupError):
                os.kill(int(process), signal.SIGKILL)
        self.process.wait()


class Engine(ThreadingHTTPServer):
    def __init__(self, work: Path, probe: list[str]) -> None:
        super().__init__(("127.0.0.1", 2375), Handler)
        self.work = work
        self.probe = probe
        self.image = Image.development(work / "dev-root")
        self.network = Network(work / "hosts")
        self.instances: dict[str, Instance] = {}
        self.executions: dict[str, tuple[Instance, list[str]]] = {}


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    server: Engine

    def read_body(self) -> bytes:
        if self.headers.get("Transfer-Encoding") != "chunked":
            return self.rfile.read(int(self.headers.get("Content-Length", 0)))
        body = b""
        while size := int(self.rfile.readline(), 16):
            body += self.rfile.read(size)
            self.rfile.readline()
        self.rfile.readline()
        return body

    def respond(self, status: int, content: object = None) -> None:
        body = b"" if content is None else json.dumps(content).encode()
        self.send_response(status)
        self.send_header("Api-Version", API_VERSION)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def stream_log(self, instance: Instance, follow: bool) -> None:
        self.send_response(200)
        self.send_header("Content-Type", "application/vnd.docker.multiplexed-stream")
        self.send_header("Transfer-Encoding", "chunked")
        self.end_headers()
        with instance.log.open("rb") as log, contextlib.suppress(ConnectionError):
            while (line := log.readline()) or (follow and instance.is_running()):
                if line:
                    frame = struct.pack(">BxxxI", STANDARD_OUTPUT, len(line)) + line
                    self.wfile.write(b"%x\r\n%s\r\n" % (len(frame), frame))
                else:
                    time.sleep(0.05)
            self.wfile.write(b"0\r\n\r\n")

    def serve(self) -> None:
        url = urlsplit(self.path)
        query = {name: values[0] for name, values in parse_qs(url.query).items()}
        body = self.read_body()
        match re.sub(r"^/v[\d.]+", "", unquote(url.path)).split("/")[1:]:
            case ["_ping"]:
                self.respond(200)
            case ["version"]:
                self.respond(200, {"Version": "25.0.0", "ApiVersion": API_VERSION, "Os": "linux"})
            case ["info"]:
                self.respond(200, {"ServerVersion": "25.0.0", "OSType": "linux", "OperatingSystem": "Linux", "MemTotal": 1 << 30})
            case ["images" | "containers", "json"]:
                self.respond(200, [])
            case [_, "prune"]:
                self.respond(200, {})
            case ["networks"]:
                self.respond(200, [{"Name": "bridge"}])
            case ["images", *_, "json"]:
                self.respond(200, {"Id": "sha256:" + "0" * 64, "Created": "2020-01-01T00:00:00Z", "Os": "linux", "Config": {}})
            case ["containers", "create"]:
                instance = Instance(self.server, json.loads(body))
                self.server.instances[instance.id] = instance
                self.respond(201, {"Id": instance.id, "Warnings": []})
            case ["containers", name, *action] if name in self.server.instances:
                self.serve_container(self.server.instances[name], action, query, body)
            case ["exec", name, "start"]:
                instance, command = self.server.executions.pop(name)
                self.respond(200 if instance.container.start(command, instance.log).wait() == 0 else 500)
            case _:
                self.respond(404, {"message": f"the stand-in for Docker has no {url.path}"})

    def serve_container(self, instance: Instance, action: list[str], query: dict[str, str], body: bytes) -> None:
        match action:
            case ["json"]:
                self.respond(200, instance.inspect())
            case ["logs"]:
                self.stream_log(instance, query.get("follow", "").lower() in ("1", "true"))
            case ["start"]:
                instance.process = instance.container.start(instance.command, instance.log)
                self.respond(204)
            case ["archive"]:
                instance.extract(query["path"], body)
                self.respond(200)
            case ["exec"]:
                name = uuid.uuid4().hex
                self.server.executions[name] = (instance, json.loads(body)["Cmd"])
                self.respond(201, {"Id": name})
            case [] | ["stop" | "kill"]:
                instance.stop()
                self.respond(204)
            case _:
                self.respond(404, {"message": f"the stand-in for Docker has no {self.path}"})

    do_GET = do_HEAD = do_POST = do_PUT = do_DELETE = serve


def main() -> None:
    engine = Engine(Path(sys.argv[1]), sys.argv[2:])
    print("up", flush=True)
    engine.serve_forever()


if __name__ == "__main__":
    main()
