"""Gives each broker a network namespace on the bridge of `isolate`, and cuts links between brokers. Clients reach every broker.

All neighbour entries are static, so a cut only has to change the MAC address to which a host sends a peer's packets. For a silent
link, no device has that address. For a refusing link, it belongs to the peer's twin: a namespace with the peer's IP address and no
listener, whose kernel resets every connection.
"""

import subprocess
from collections.abc import Collection, Iterable
from enum import IntEnum

BRIDGE = "bridge0"
BRIDGE_ADDRESS = "10.77.0.1"
BRIDGE_MAC = "02:00:00:00:00:01"


class Link(IntEnum):
    """The state of a link. Its value is part of the MAC address that gives the link this state."""

    OPEN = 1
    REFUSING = 2
    SILENT = 3


def address(host: int) -> str:
    return f"10.77.0.{10 + host}"


def enter(host: int) -> list[str]:
    """Returns the command prefix that runs a program on a host."""
    return ["nsenter", f"--net=/run/netns/{_namespace(host, Link.OPEN)}"]


def create(hosts: Collection[int]) -> None:
    for host in hosts:
        _add_namespace(host, Link.OPEN, hosts)
        _add_namespace(host, Link.REFUSING, hosts)
        _ip([_neighbour(address(host), _mac(host, Link.OPEN), BRIDGE)])


def set_link(ends: Collection[int], state: Link) -> None:
    for host in ends:
        _ip([_neighbour(address(peer), _mac(peer, state)) for peer in ends if peer != host], _namespace(host, Link.OPEN))


def _add_namespace(host: int, role: Link, hosts: Iterable[int]) -> None:
    name = _namespace(host, role)
    outside = [
        f"netns add {name}",
        f"link add {name} type veth peer name eth0 address {_mac(host, role)} netns {name}",
        f"link set {name} master {BRIDGE} up",
    ]
    _ip(outside)
    inside = ["link set lo up", "link set eth0 up", f"address add {address(host)}/24 dev eth0", _neighbour(BRIDGE_ADDRESS, BRIDGE_MAC)]
    _ip([*inside, *(_neighbour(address(peer), _mac(peer, Link.OPEN)) for peer in hosts if peer != host)], name)


def _namespace(host: int, role: Link) -> str:
    return f"{role.name.lower()}-{host}"


def _mac(host: int, role: Link) -> str:
    return f"02:00:00:00:{role:02x}:{host:02x}"


def _neighbour(ip_address: str, mac: str, device: str = "eth0") -> str:
    return f"neighbour replace {ip_address} lladdr {mac} dev {device} nud permanent"


def _ip(commands: Iterable[str], namespace: str | None = None) -> None:
    options = [] if namespace is None else ["-netns", namespace]
    subprocess.run(["ip", *options, "-batch", "-"], input="\n".join(commands) + "\n", text=True, check=True)
