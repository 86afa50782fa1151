"""Describes a share group with ShareGroupDescribe version 1, which librdkafka's admin client lacks."""

import io
import socket
import struct
from dataclasses import dataclass

API_KEY = 77


@dataclass(frozen=True)
class Group:
    coordinator: int
    # The members that have received their current assignment, and have partitions.
    assigned_members: int


class Reader:
    def __init__(self, data: bytes) -> None:
        self.data = io.BytesIO(data)

    def skip(self, count: int) -> None:
        self.data.read(count)

    def integer(self, size: int) -> int:
        return int.from_bytes(self.data.read(size), signed=True)

    def varint(self) -> int:
        byte = self.data.read(1)[0]
        return byte if byte < 128 else byte - 128 + (self.varint() << 7)

    def length(self) -> int:
        return max(self.varint() - 1, 0)

    def skip_texts(self, count: int) -> None:
        for _ in range(count):
            self.skip(self.length())

    def skip_tags(self) -> None:
        for _ in range(self.varint()):
            self.varint()
            self.skip(self.varint())


def is_assigned(reader: Reader, group_epoch: int) -> bool:
    """Reads one member."""
    reader.skip_texts(2)  # id and rack
    epoch = reader.integer(4)
    reader.skip_texts(2)  # client id and host
    reader.skip_texts(reader.length())  # subscription
    partitions = 0
    for _ in range(reader.length()):
        reader.skip(16)  # topic id
        reader.skip_texts(1)
        count = reader.length()
        partitions += count
        reader.skip(4 * count)
        reader.skip_tags()
    reader.skip_tags()
    reader.skip_tags()
    return epoch == group_epoch and partitions > 0


def describe(addresses: list[str], group: str) -> Group | None:
    """Tries each broker. Their ids count from 1. Returns None if none of them has the group."""
    header = struct.pack(">hhihB", API_KEY, 1, 0, -1, 0)
    request = header + bytes([2, len(group) + 1]) + group.encode() + bytes(2)
    for broker, address in enumerate(addresses, 1):
        host, port = address.split(":")
        with socket.create_connection((host, int(port)), timeout=60) as connection, connection.makefile("rb") as stream:
            connection.sendall(len(request).to_bytes(4) + request)
            reader = Reader(stream.read(int.from_bytes(stream.read(4))))
        reader.skip(4)  # correlation id
        reader.skip_tags()
        reader.skip(4)  # throttle time
        if reader.length() != 1 or reader.integer(2) != 0:
            continue
        reader.skip_texts(3)  # error message, group id and state
        epoch = reader.integer(4)
        reader.skip(4)  # assignment epoch
        reader.skip_texts(1)  # assignor
        return Group(broker, sum(is_assigned(reader, epoch) for _ in range(reader.length())))
    return None
