"""Generates nested Avro and Protobuf schemas, their later versions and their records. Does no I/O.

Each record comes with the columns that docs/reference/table-columns.md promises for it, in the form of `readers`.
"""

import itertools
import json
import math
import struct
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, replace
from datetime import UTC, timedelta
from decimal import Decimal
from enum import Enum
from random import Random
from typing import Any, NamedTuple

from .readers import EPOCH

FIELDS = (2, 5)
DEPTH_MAX = 3
TEXTS = ("", "tea", 'quote " and \\', "line\nbreak\0", "größer 😀", "null", "more than sixteen characters")
DAY_MICROS = 86_400_000_000


class Sample(NamedTuple):
    """A value in its binary encoding, and as the table must return it."""

    data: bytes
    value: Any


@dataclass(frozen=True)
class Leaf:
    """A type without generated parts. In `declaration`, NAME stands for a unique name."""

    declaration: str
    column: str
    sample: Callable[[Random], Sample]
    # Protobuf's wire type, and the value of an absent field.
    wire_type: int = 0
    zero: object = None


class Kind(Enum):
    """The value is the suffix in a column's path."""

    OPTIONAL = ""
    LIST = "[]"
    MAP = "{}"


@dataclass(frozen=True)
class Container:
    kind: Kind
    element: Type


@dataclass(frozen=True)
class Struct:
    # The field with the number N has the name fN.
    fields: Mapping[int, Type]


Type = Leaf | Container | Struct


def columns_of(node: Type, path: str = "") -> dict[str, str]:
    """Returns the type of each primitive column by its path."""
    match node:
        case Leaf():
            return {path: node.column}
        case Container():
            return columns_of(node.element, path + node.kind.value)
        case Struct():
            return {name: kind for number, field in node.fields.items() for name, kind in columns_of(field, f"{path}.f{number}").items()}


class Format(ABC):
    """A schema language. One instance generates the versions of one schema."""

    name: str
    leaves: tuple[Leaf, ...]
    # Each leaf that Iceberg can promote, with its wider form.
    promotions: Mapping[Leaf, Leaf]
    # Stands between the schema id and the record.
    prefix = b""

    def __init__(self, random: Random) -> None:
        self.random = random
        self._numbers = itertools.count(1)

    @abstractmethod
    def render(self, root: Struct) -> str: ...

    @abstractmethod
    def sample(self, node: Type) -> Sample: ...

    @abstractmethod
    def can_contain(self, outer: Kind, inner: Kind) -> bool: ...

    def generate(self) -> Struct:
        """Returns random fields, those that can be promoted, and a struct with every leaf."""
        every_leaf = Struct({next(self._numbers): leaf for leaf in self.leaves})
        nodes: list[Type] = [*self._struct(1).fields.values(), *self.promotions, every_leaf]
        return Struct({next(self._numbers): node for node in nodes})

    def evolve(self, node: Type, depth: int = 0) -> Any:
        """Adds, removes, reorders and promotes fields at every level. A renamed field is the same as a removed and an added one."""
        match node:
            # ClickHouse cannot read a nested decimal after its promotion.
            case Leaf() if depth > 1 and node.column.startswith("decimal"):
                return node
            case Leaf():
                return self.promotions.get(node, node) if self.random.random() < 0.5 else node
            case Container():
                return replace(node, element=self.evolve(node.element, depth + 1))
            case Struct():
                kept = [(number, self.evolve(field, depth + 1)) for number, field in node.fields.items() if self.random.random() < 0.9]
                if not kept or depth == 0 or self.random.random() < 0.5:
                    kept.append((next(self._numbers), self._type(depth + 1)))
                return Struct(dict(self.random.sample(kept, len(kept))))

    def _struct(self, depth: int) -> Struct:
        return Struct({next(self._numbers): self._type(depth) for _ in range(self.random.randint(*FIELDS))})

    def _type(self, depth: int, outer: Kind | None = None) -> Type:
        if depth > DEPTH_MAX or self.random.random() < 0.1 + 0.15 * depth:
            return self.random.choice(self.leaves)
        kind = self.random.choice([None, *(kind for kind in Kind if not outer or self.can_contain(outer, kind))])
        return Container(kind, self._type(depth + 1, kind)) if kind else self._struct(depth + 1)

    def _keys(self) -> list[bytes]:
        return [text.encode() for text in self.random.sample(TEXTS, self.random.randint(0, 3))]


def varint(number: int) -> bytes:
    rest = number % (1 << 64)
    encoded = bytearray()
    while rest >= 0x80:
        encoded.append(rest & 0x7F | 0x80)
        rest >>= 7
    return bytes([*encoded, rest])


def zigzag(number: int) -> bytes:
    return varint(number << 1 ^ number >> 63)


def avro_bytes(data: bytes) -> bytes:
    return zigzag(len(data)) + data


def _protobuf_field(number: int, wire_type: int, data: bytes) -> bytes:
    return varint(number << 3 | wire_type) + (varint(len(data)) if wire_type == 2 else b"") + data


def _integers(low: int, high: int, encode: Callable[[int], bytes], convert: Callable[[int], object] = int) -> Callable[[Random], Sample]:
    """Includes both limits, and prefers them."""

    def sample(random: Random) -> Sample:
        number = random.choice([low, high, 0, *(random.randint(low, high) for _ in range(3))])
        return Sample(encode(number), convert(number))

    return sample


def _signed(bits: int, encode: Callable[[int], bytes]) -> Callable[[Random], Sample]:
    return _integers(-(1 << bits - 1), (1 << bits - 1) - 1, encode)


def _floats(layout: str) -> Callable[[Random], Sample]:
    def sample(random: Random) -> Sample:
        data = struct.pack(layout, random.choice([math.nan, math.inf, -math.inf, 0.1, 3e38, 1e-40, random.uniform(-1e6, 1e6)]))
        (value,) = struct.unpack(layout, data)
        return Sample(data, "NaN" if math.isnan(value) else value)

    return sample


def _one_of(*samples: Sample) -> Callable[[Random], Sample]:
    return lambda random: random.choice(samples)


def _decimal(precision: int, scale: int) -> Leaf:
    declaration = json.dumps({"type": "bytes", "logicalType": "decimal", "precision": precision, "scale": scale})

    def encode(unscaled: int) -> bytes:
        return avro_bytes(unscaled.to_bytes(unscaled.bit_length() // 8 + 1, signed=True))

    sample = _integers(1 - 10**precision, 10**precision - 1, encode, lambda unscaled: Decimal(f"{unscaled}e-{scale}"))
    return Leaf(declaration, f"decimal({precision}, {scale})", sample)


def _timestamps(per_second: int, encode: Callable[[int], bytes], *, has_zone: bool = True) -> Callable[[Random], Sample]:
    """ClickHouse's dates reach from 1900 to 2299."""
    epoch = EPOCH.replace(tzinfo=UTC) if has_zone else EPOCH
    limit = 2_000_000_000 * per_second
    return _integers(-limit, limit, encode, lambda count: epoch + timedelta(microseconds=count * 1_000_000 // per_second))


def _time_text(micros: int) -> str:
    return (EPOCH + timedelta(microseconds=micros)).time().isoformat("microseconds")


def _logical(base: str, name: str, column: str, sample: Callable[[Random], Sample]) -> Leaf:
    return Leaf(json.dumps({"type": base, "logicalType": name}), column, sample)


_BOOLEANS = _one_of(Sample(b"\0", False), Sample(b"\1", True))
_BYTES = (b"", b"\0", bytes(range(256)), b"\xff\xfe")


class Avro(Format):
    name = "AVRO"
    promotions: Mapping[Leaf, Leaf] = {
        Leaf('"int"', "int", _signed(32, zigzag)): Leaf('"long"', "long", _signed(64, zigzag)),
        Leaf('"float"', "float", _floats("<f")): Leaf('"double"', "double", _floats("<d")),
        _decimal(9, 2): _decimal(20, 2),
    }
    leaves = (
        *promotions.keys(),
        *promotions.values(),
        _decimal(18, 0),
        _decimal(38, 10),
        Leaf('"boolean"', "boolean", _BOOLEANS),
        Leaf('"string"', "string", _one_of(*(Sample(avro_bytes(text.encode()), text) for text in TEXTS))),
        Leaf('"bytes"', "binary", _one_of(*(Sample(avro_bytes(data), data) for data in _BYTES))),
        Leaf('{"type": "fixed", "name": "NAME", "size": 2}', "binary", _one_of(Sample(b"\xff\0", b"\xff\0"), Sample(b"ab", b"ab"))),
        Leaf('{"type": "enum", "name": "NAME", "symbols": ["A", "B"]}', "string", _one_of(Sample(zigzag(0), "A"), Sample(zigzag(1), "B"))),
        _logical("int", "date", "date", _integers(-25_000, 100_000, zigzag, lambda days: EPOCH.date() + timedelta(days))),
        _logical("int", "time-millis", "string", _integers(0, 86_399_999, zigzag, lambda ms: _time_text(1000 * ms))),
        _logical("long", "time-micros", "string", _integers(0, DAY_MICROS - 1, zigzag, _time_text)),
        _logical("long", "timestamp-millis", "timestamptz", _timestamps(10**3, zigzag)),
        _logical("long", "timestamp-nanos", "timestamptz", _timestamps(10**9, zigzag)),
        _logical("long", "local-timestamp-micros", "timestamp", _timestamps(10**6, zigzag, has_zone=False)),
        Leaf('{"type": "record", "name": "NAME", "fields": []}', "string", _one_of(Sample(b"", "{}"))),
    )
    # A union cannot be optional, so only the root has one.
    _UNION = Leaf('["null", "int", "string"]', "string", _one_of(Sample(b"\0", None), Sample(b"\2\x0e", '{"int":7}'), Sample(b"\4\2a", '{"string":"a"}')))

    def generate(self) -> Struct:
        return Struct({**super().generate().fields, next(self._numbers): self._UNION})

    def can_contain(self, outer: Kind, inner: Kind) -> bool:
        return not outer == inner == Kind.OPTIONAL

    def render(self, root: Struct) -> str:
        return json.dumps(self._declare(root, (f"Type{number}" for number in itertools.count())))

    def _declare(self, node: Type, names: Iterator[str]) -> object:
        match node:
            case Leaf():
                return json.loads(node.declaration.replace("NAME", next(names)))
            case Container():
                element = self._declare(node.element, names)
                forms = {Kind.OPTIONAL: ["null", element], Kind.LIST: {"type": "array", "items": element}, Kind.MAP: {"type": "map", "values": element}}
                return forms[node.kind]
            case Struct():
                fields = [{"name": f"f{number}", "type": self._declare(field, names)} for number, field in node.fields.items()]
                return {"type": "record", "name": next(names), "fields": fields}

    def sample(self, node: Type) -> Sample:
        if isinstance(node, Leaf):
            return node.sample(self.random)
        if isinstance(node, Struct):
            return _join({number: self.sample(field) for number, field in node.fields.items()})
        if node.kind is Kind.OPTIONAL:
            present = self.sample(node.element)
            return Sample(zigzag(0), None) if self.random.random() < 0.3 else Sample(zigzag(1) + present.data, present.value)
        items = {key: self.sample(node.element) for key in self._keys()}
        data = b"".join((avro_bytes(key) if node.kind is Kind.MAP else b"") + item.data for key, item in items.items())
        return Sample((zigzag(len(items)) + data if items else b"") + zigzag(0), _collect(node.kind, items))


def _join(fields: Mapping[int, Sample]) -> Sample:
    value = {f"f{number}": field.value for number, field in fields.items() if field.value is not None}
    return Sample(b"".join(field.data for field in fields.values()), value)


def _collect(kind: Kind, items: Mapping[bytes, Sample]) -> object:
    return {key: item.value for key, item in items.items()} if kind is Kind.MAP else [item.value for item in items.values()]


def _protobuf_timestamp(nanos: int) -> bytes:
    return _protobuf_field(1, 0, varint(nanos // 10**9)) + _protobuf_field(2, 0, varint(nanos % 10**9))


class Protobuf(Format):
    name = "PROTOBUF"
    # The index of the first message.
    prefix = b"\0"
    promotions: Mapping[Leaf, Leaf] = {
        Leaf("int32", "int", _signed(32, varint), zero=0): Leaf("int64", "long", _signed(64, varint), zero=0),
        Leaf("float", "float", _floats("<f"), 5, 0.0): Leaf("double", "double", _floats("<d"), 1, 0.0),
    }
    leaves = (
        *promotions.keys(),
        *promotions.values(),
        Leaf("sint32", "int", _signed(32, zigzag), zero=0),
        Leaf("sfixed64", "long", _signed(64, struct.Struct("<q").pack), 1, 0),
        Leaf("fixed32", "long", _integers(0, (1 << 32) - 1, struct.Struct("<I").pack), 5, 0),
        Leaf("uint64", "decimal(20, 0)", _integers(0, (1 << 64) - 1, varint, Decimal), zero=Decimal(0)),
        Leaf("bool", "boolean", _BOOLEANS, zero=False),
        Leaf("string", "string", _one_of(*(Sample(text.encode(), text) for text in TEXTS)), 2, ""),
        Leaf("bytes", "binary", _one_of(*(Sample(data, data) for data in _BYTES)), 2, b""),
        Leaf("Colour", "string", _one_of(Sample(b"\0", "RED"), Sample(b"\1", "BLUE")), zero="RED"),
        Leaf("google.protobuf.Timestamp", "timestamptz", _timestamps(10**9, _protobuf_timestamp), 2),
        Leaf("google.protobuf.Duration", "string", _one_of(Sample(b"\x08\x03", "3s")), 2),
        Leaf("google.protobuf.Int64Value", "long", _signed(64, lambda number: _protobuf_field(1, 0, varint(number))), 2),
        Leaf("google.protobuf.ListValue", "string", _one_of(Sample(b"", "[]"), Sample(b"\x0a\x02\x20\x01", "[true]")), 2),
    )

    def can_contain(self, outer: Kind, inner: Kind) -> bool:
        return False

    def render(self, root: Struct) -> str:
        imports = [f'import "google/protobuf/{name}.proto";' for name in ("duration", "struct", "timestamp", "wrappers")]
        messages: list[str] = []
        self._declare(root, messages)
        return "\n".join(['syntax = "proto3";', *imports, *reversed(messages), "enum Colour { RED = 0; BLUE = 1; }"])

    def _declare(self, node: Type, messages: list[str]) -> str:
        """Returns the type's name, and adds its message after those that it uses."""
        match node:
            case Leaf():
                return node.declaration
            case Container():
                element = self._declare(node.element, messages)
                return {Kind.OPTIONAL: f"optional {element}", Kind.LIST: f"repeated {element}", Kind.MAP: f"map<string, {element}>"}[node.kind]
            case Struct():
                fields = [f"{self._declare(field, messages)} f{number} = {number};" for number, field in node.fields.items()]
                name = f"Message{len(messages)}"
                messages.append(f"message {name} {{ {' '.join(fields)} }}")
                return name

    def sample(self, node: Type) -> Sample:
        if isinstance(node, Struct):
            return _join({number: self._field(number, field) for number, field in node.fields.items()})
        assert isinstance(node, Leaf), "Protobuf has no containers of containers"
        return node.sample(self.random)

    def _field(self, number: int, node: Type) -> Sample:
        if isinstance(node, Container) and node.kind is not Kind.OPTIONAL:
            is_map = node.kind is Kind.MAP
            items = {key: self._tagged(2 if is_map else number, node.element) for key in self._keys()}
            parts = [_protobuf_field(number, 2, _protobuf_field(1, 2, key) + item.data) if is_map else item.data for key, item in items.items()]
            return Sample(b"".join(parts), _collect(node.kind, items))
        if self.random.random() < 0.2:
            return Sample(b"", node.zero if isinstance(node, Leaf) else None)
        return self._tagged(number, node.element if isinstance(node, Container) else node)

    def _tagged(self, number: int, node: Type) -> Sample:
        data, value = self.sample(node)
        return Sample(_protobuf_field(number, node.wire_type if isinstance(node, Leaf) else 2, data), value)
