"""NATS JetStream as a peer. Each partition is a stream with file storage."""

import contextlib
import json
import socket
import uuid
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Any

from clusters import TARGET, Cluster, run, wait_until

VERSION = "v2.15.3"
SERVER = TARGET / f"interop/nats-{VERSION}/nats-server"
PORT = 19300


class ApiError(RuntimeError):
    """JetStream rejected a request."""


class Nats(Cluster):
    """The default settings, or a sync after every write."""

    write_command = "publish"

    def __init__(self, size: int, directory: Path, syncs: bool) -> None:
        super().__init__(size, directory)
        self.syncs = syncs
        self.ports = {number: PORT + 30 * syncs + 10 * (number - 1) for number in range(1, size + 1)}

    def start(self) -> None:
        if not SERVER.exists():
            run("env", f"GOBIN={SERVER.parent}", "go", "install", f"github.com/nats-io/nats-server/v2@{VERSION}")
        super().start()

    def resume(self, broker: int) -> None:
        port = self.ports[broker]
        jetstream = {"store_dir": str(self.directory / str(broker)), **({"sync_interval": "always"} if self.syncs else {})}
        settings: dict[str, object] = {"server_name": f"port-{port}", "listen": f"127.0.0.1:{port}", "jetstream": jetstream}
        if self.size > 1:
            routes = [f"nats://127.0.0.1:{other + 1}" for other in self.ports.values()]
            settings["cluster"] = {"name": "compare", "listen": f"127.0.0.1:{port + 1}", "routes": routes}
        file = self.directory / f"{broker}.conf"
        file.write_text(json.dumps(settings, indent=2))
        self.spawn(broker, SERVER, "--config", file)

    def call(self, operation: str, body: str = "", timeout: float = 30) -> dict[str, Any]:
        """Sends one request to the stream API."""
        inbox = f"_INBOX.{uuid.uuid4().hex}"
        commands = ['CONNECT {"verbose":false}', f"SUB {inbox} 1", f"PUB $JS.API.STREAM.{operation} {inbox} {len(body)}", body, ""]
        with socket.create_connection(("127.0.0.1", self.ports[1]), timeout) as connection, connection.makefile() as lines:
            connection.sendall("\r\n".join(commands).encode())
            response: dict[str, Any] = next((json.loads(line) for line in lines if line.startswith("{")), {"error": "disconnected"})
        if "error" in response:
            raise ApiError(f"{operation} failed: {response['error']}")
        return response

    def try_create(self, topic: str, partition: int) -> bool:
        """Returns false while the servers are starting or electing a leader."""
        stream = {"name": f"{topic}-{partition}", "subjects": [f"{topic}.{partition}"], "storage": "file", "num_replicas": self.size}
        with contextlib.suppress(ApiError, OSError):
            return bool(self.call(f"CREATE.{stream['name']}", json.dumps(stream), timeout=2))
        return False

    def create(self, topic: str, partitions: int, settings: tuple[str, ...]) -> None:
        with ThreadPoolExecutor(partitions) as pool:
            list(pool.map(lambda each: wait_until(partial(self.try_create, topic, each), "NATS to create a stream"), range(partitions)))

    def call_each(self, operation: str, topic: str, partitions: int) -> list[dict[str, Any]]:
        return [self.call(f"{operation}.{topic}-{partition}") for partition in range(partitions)]

    def delete(self, topic: str, partitions: int) -> None:
        self.call_each("DELETE", topic, partitions)

    def leader_ports(self, topic: str, partitions: int) -> list[int]:
        if self.size == 1:
            return [self.ports[1]] * partitions
        return [int(stream["cluster"]["leader"].removeprefix("port-")) for stream in self.call_each("INFO", topic, partitions)]

    def end_offsets(self, topic: str, partitions: int) -> list[int]:
        return [stream["state"]["last_seq"] for stream in self.call_each("INFO", topic, partitions)]
