"""Puts one broker behind a network link whose rate can be limited. Needs root and iproute2."""

import contextlib
import os
from collections.abc import Iterator
from pathlib import Path

from clusters import Hosts, run

ADDRESS = "10.9.0.{broker}"
# The ends of the link: at the clients and the other brokers, and at the remote broker.
NEAR, FAR = "near", "far"


@contextlib.contextmanager
def current_namespace() -> Iterator[int]:
    """Keeps this thread's network namespace open, and returns to it after the block."""
    with open("/proc/thread-self/ns/net") as file:
        try:
            yield file.fileno()
        finally:
            os.setns(file, os.CLONE_NEWNET)


@contextlib.contextmanager
def with_remote_broker(size: int, remote: int) -> Iterator[Hosts]:
    """Moves this thread into a new network namespace, and links that to another for the broker `remote`.

    The namespaces have no names and no route to the host. The kernel removes them when their last process ends.
    """
    if os.geteuid() != 0:
        raise RuntimeError("a network namespace needs root")
    with current_namespace():
        os.unshare(os.CLONE_NEWNET)
        with current_namespace() as descriptor:
            far = Path(f"/proc/{os.getpid()}/fd/{descriptor}")
            hosts = Hosts(ADDRESS, {remote: far})
            os.unshare(os.CLONE_NEWNET)
            run("ip", "link", "add", NEAR, "type", "veth", "peer", "name", FAR, "netns", far)
            for broker in range(1, size + 1):
                ip, device = [*hosts.prefix(broker), "ip"], FAR if broker == remote else NEAR
                run(*ip, "address", "add", f"{hosts.host(broker)}/24", "dev", device)
                run(*ip, "link", "set", device, "up")
                run(*ip, "link", "set", "lo", "up")
            yield hosts


@contextlib.contextmanager
def limited(hosts: Hosts, megabits_per_second: float) -> Iterator[None]:
    """Limits each direction of the link. A packet that would wait for more than 50 ms is dropped."""
    (remote,) = hosts.namespaces
    bucket = ["tbf", "rate", f"{megabits_per_second}mbit", "burst", "32k", "latency", "50ms"]
    with contextlib.ExitStack() as stack:
        for prefix, device in (([], NEAR), (hosts.prefix(remote), FAR)):
            run(*prefix, "tc", "qdisc", "add", "dev", device, "root", *bucket)
            stack.callback(run, *prefix, "tc", "qdisc", "delete", "dev", device, "root")
        yield
