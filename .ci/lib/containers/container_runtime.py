"""A stand-in for a container engine: runs a program in its own root directory, host name and network namespace.

The caller must be root, in network and mount namespaces of its own (see containers.sh). No cgroup or seccomp filter is applied.
"""

import contextlib
import itertools
import json
import os
import re
import shlex
import shutil
import socket
import subprocess
import tempfile
import threading
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from pathlib import Path

HOSTS_FILE_BYTES = 16384
STALE_SECONDS = 30
# Set by `use_ipv6` in containers.sh.
IS_IPV6 = "CONTAINERS_USE_IPV6" in os.environ


def ip(arguments: str) -> None:
    subprocess.run(["ip", *arguments.split()], check=True)


class Image:
    """A root directory, with the settings of deploy/Containerfile."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self.environment: dict[str, str] = {}
        self.user = "0:0"
        self.apply(Path("deploy/Containerfile"))

    @classmethod
    def development(cls, root: Path) -> Image:
        image = cls(root)
        image.apply(Path("deploy/dev.Containerfile"))
        return image

    def apply(self, containerfile: Path) -> None:
        instructions = dict(re.findall(r"^([A-Z]+) (.*)$", containerfile.read_text().replace("\\\n", " "), re.MULTILINE))
        self.environment |= dict(pair.split("=", 1) for pair in instructions["ENV"].split())
        self.user = instructions.get("USER", self.user)
        self.entrypoint: list[str] = json.loads(instructions["ENTRYPOINT"])
        self.health_check: list[str] = json.loads(instructions["HEALTHCHECK"].split(" CMD ")[1])


@dataclass(frozen=True)
class Endpoint:
    namespace: str
    address: str


class Network:
    """Namespaces on the bridge of containers.sh, and a hosts file that stands in for DNS."""

    def __init__(self, hosts: Path) -> None:
        self.hosts = hosts
        self.numbers = itertools.count(10)
        self.cached: dict[str, str] = {}
        self.first_seen: dict[str, float] = {}
        self.publish({})
        # The first namespace, container-10, is for clients.
        self.attach()

    def attach(self) -> Endpoint:
        """Creates a namespace with an address that has not been used before."""
        number = next(self.numbers)
        name, address = f"container-{number}", f"fd77::{number}" if IS_IPV6 else f"10.77.0.{number}"
        subnet = "64 nodad" if IS_IPV6 else "24"
        ip(f"netns add {name}")
        ip(f"link add veth{number} master bridge0 up type veth peer name eth0 netns {name}")
        for arguments in (f"address add {address}/{subnet} dev eth0", "link set eth0 up", "link set lo up"):
            ip(f"-netns {name} {arguments}")
        return Endpoint(name, address)

    def detach(self, endpoint: Endpoint) -> None:
        """Makes connections to the address time out. It still responds to ARP, or they would fail early with EHOSTUNREACH."""
        ip(f"-netns {endpoint.namespace} {'-6' if IS_IPV6 else '-4'} rule add ipproto tcp blackhole")

    def publish(self, containers: dict[str, str], uncached: Sequence[tuple[str, str]] = ()) -> None:
        """Publishes pairs of name and address. Call it regularly.

        A container's name keeps its old address until STALE_SECONDS after it got a new one, as in a cache that was just refreshed.
        """
        now = time.monotonic()
        for name, address in containers.items():
            if now - self.first_seen.setdefault(address, now) >= STALE_SECONDS or name not in self.cached:
                self.cached[name] = address
        lines = "".join(f"{address} {name}\n" for name, address in [("localhost", "127.0.0.1"), *self.cached.items(), *uncached])
        # The file is bind-mounted, so it is overwritten in place.
        with self.hosts.open("r+b", buffering=0) as file:
            file.write(lines.ljust(HOSTS_FILE_BYTES, "\n").encode())


@dataclass(frozen=True)
class Mount:
    source: Path
    target: str
    read_only: bool


@dataclass
class Container:
    """What the processes of one container share."""

    image_root: Path
    endpoint: Endpoint
    host_name: str
    user: str
    environment: dict[str, str]
    mounts: list[Mount]
    is_read_only: bool = True
    root: Path = field(init=False)

    def __post_init__(self) -> None:
        self.root = Path(tempfile.mkdtemp(dir=self.image_root.parent))
        shutil.copytree(self.image_root, self.root, symlinks=True, copy_function=os.link, dirs_exist_ok=True)
        # Every OCI runtime provides these. The static programs read their random numbers from the two devices.
        standard = ["/proc", "/dev/null", "/dev/random", "/dev/urandom"]
        self.mounts = [*(Mount(Path(path), path, False) for path in standard), *self.mounts]
        for mount in self.mounts:
            target = Path(f"{self.root}{mount.target}")
            target.parent.mkdir(parents=True, exist_ok=True)
            if mount.source.is_dir():
                target.mkdir(exist_ok=True)
            else:
                target.touch()

    def start(self, command: list[str], log: Path) -> subprocess.Popen[bytes]:
        """Starts a process. Every wrapper execs the next, so a signal to the result reaches the program."""
        user, group = self.user.split(":")
        root_mode = "ro" if self.is_read_only else "rw"
        steps = [["hostname", self.host_name], ["mount", "--bind", "-o", root_mode, str(self.root), str(self.root)]]
        for mount in self.mounts:
            mode = "ro" if mount.read_only else "rw"
            steps.append(["mount", "--bind", "-o", mode, str(mount.source), f"{self.root}{mount.target}"])
        variables = [f"{name}={value}" for name, value in self.environment.items()]
        chroot = [shutil.which("chroot") or "chroot", f"--userspec={user}:{group}", f"--groups={group}", str(self.root)]
        steps.append(["exec", "env", "-i", *variables, *chroot, *command])
        script = " && ".join(shlex.join(step) for step in steps)
        enter = ["nsenter", f"--net=/run/netns/{self.endpoint.namespace}", "unshare", "--mount", "--uts"]
        with log.open("ab") as output:
            return subprocess.Popen([*enter, "sh", "-c", script], stdin=subprocess.DEVNULL, stdout=output, stderr=output)


def make_directory(path: Path, owner: str) -> Path:
    """Creates a volume for the owner USER:GROUP, unless it exists."""
    path.mkdir(parents=True, exist_ok=True)
    user, group = owner.split(":")
    os.chown(path, int(user), int(group))
    return path


def forward(address: tuple[str, int], target: Callable[[], tuple[str, int] | None]) -> None:
    """Publishes a port: copies each connection to the address that `target` returns at that time."""
    listener = socket.create_server(address)

    def copy(source: socket.socket, sink: socket.socket) -> None:
        with contextlib.suppress(OSError):
            sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while data := source.recv(65536):
                sink.sendall(data)
        with contextlib.suppress(OSError):
            sink.shutdown(socket.SHUT_RDWR)

    def serve(client: socket.socket) -> None:
        with client, contextlib.suppress(OSError):
            if destination := target():
                with socket.create_connection(destination, timeout=3) as server:
                    server.settimeout(None)
                    threading.Thread(target=copy, args=(server, client), daemon=True).start()
                    copy(client, server)

    def accept() -> None:
        while True:
            threading.Thread(target=serve, args=(listener.accept()[0],), daemon=True).start()

    threading.Thread(target=accept, daemon=True).start()
