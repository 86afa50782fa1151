"""Runs a cluster with TLS, logins and enforced ACLs, and the `cairn` command against it."""

import json
import os
import secrets
import shutil
import subprocess
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from harness import TIMEOUT_SECONDS, CheckFailed

from . import network
from .tasks import Program

KAFKA_PORT = 9092
GRPC_PORT = 9095
HTTP_PORT = 9644
ADMIN = "admin"


@dataclass(frozen=True)
class Directories:
    programs: Path
    scratch: Path
    logs: Path


class Cluster:
    """The brokers have the ids from 1 on, and run on `hosts` of the network."""

    def __init__(self, name: str, hosts: Sequence[int], directories: Directories) -> None:
        self.name = name
        self.directories = directories
        self.addresses = [network.address(host) for host in hosts]
        self.brokers: dict[int, Program] = {}
        self._hosts = hosts
        self._root = directories.scratch / name
        self._security = self._root / "security"
        self.store = self._root / "store"
        self.ca_file = self._security / "clients/ca.pem"
        self.store.mkdir(parents=True)
        (self._root / "users.password").write_text(secrets.token_urlsafe())
        run([str(directories.programs / "cairn"), "security", "init", str(self._security), "--hosts", ",".join(self.addresses)])

    def create_brokers(self, *flags: str) -> list[Program]:
        """Returns the brokers, which the caller starts."""
        quorum = ",".join(f"{number}@{address}" for number, address in enumerate(self.addresses, 1))
        for number, host in enumerate(self._hosts, 1):
            settings = {
                "broker-id": number,
                "data-dir": self._root / f"data/{number}",
                "security-dir": self._security / f"broker-{number}",
                **{f"listen-{protocol}": network.address(host) for protocol in ("kafka", "grpc", "http", "internal")},
                "quorum": quorum,
                "auto-create-topics": "false",
                "offsets-topic-partitions": 3,
                "group-initial-rebalance-delay-ms": 0,
                "remote-store": f"file://{self.store}",
                "remote-upload-interval-ms": "2s",
                "remote-backup-age-max-ms": "20s",
                # The smallest cache, which the tiered records soon outgrow.
                "remote-cache-bytes": "1MiB",
            }
            command = [*network.enter(host), str(self.directories.programs / "cairn-broker"), *flags]
            command += [f"--{key}={value}" for key, value in settings.items()]
            self.brokers[number] = Program(command, self.directories.logs / f"{self.name}-broker-{number}.log")
        return list(self.brokers.values())

    def destroy(self) -> None:
        """Kills the brokers and deletes their disks. The store remains."""
        for broker in self.brokers.values():
            broker.kill()
        shutil.rmtree(self._root / "data")

    def password_file(self, user: str) -> Path:
        return self._security / "clients/admin.password" if user == ADMIN else self._root / "users.password"

    def password(self, user: str) -> str:
        return self.password_file(user).read_text().strip()

    def login(self, user: str) -> dict[str, str]:
        """Returns the options of `cairn` for this user, which are also the keys of a profile."""
        return {
            "broker": ",".join(f"{address}:{GRPC_PORT}" for address in self.addresses),
            "ca-file": str(self.ca_file),
            "username": user,
            "password-file": str(self.password_file(user)),
        }

    def command(self, user: str, *words: str, broker: str | None = None) -> list[str]:
        options = self.login(user) | ({"broker": broker} if broker else {})
        return [str(self.directories.programs / "cairn"), *(f"--{key}={value}" for key, value in options.items()), *words]

    def admin(self, *words: str) -> str:
        return run(self.command(ADMIN, *words))

    def apply(self, declaration: Path) -> None:
        run(["env", f"PASSWORD={self.password('shop')}", *self.command(ADMIN, "apply", "-f", str(declaration))])

    def controller(self) -> int:
        while (controller := json.loads(self.admin("--output", "json", "cluster", "status"))["controller"]) is None:
            self.wait_until_healthy()
        return int(controller)

    def tier_status(self) -> Any:
        return json.loads(self.admin("--output", "json", "tier", "status"))

    def wait_until_healthy(self, seconds: int = TIMEOUT_SECONDS) -> None:
        self.admin("cluster", "health", "--wait", f"{seconds}s", "--min-brokers", str(len(self.brokers)))


def try_run(command: Sequence[str], seconds: float = 2 * TIMEOUT_SECONDS) -> subprocess.CompletedProcess[str]:
    """Runs a command without the developer's `CAIRN_` variables and profiles."""
    environment = {name: value for name, value in os.environ.items() if not name.startswith("CAIRN_")} | {"CAIRN_PROFILE": ""}
    return subprocess.run(command, env=environment, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=seconds, check=False)


def run(command: Sequence[str]) -> str:
    """Returns the output of a command that must succeed."""
    done = try_run(command)
    if done.returncode != 0:
        raise CheckFailed(f"`{' '.join(command)}` exited with status {done.returncode}:\n{done.stdout}{done.stderr}")
    return done.stdout
