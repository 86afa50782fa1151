"""Generates pairs of Protobuf files that differ by one change."""

from dataclasses import dataclass
from random import Random

VARINTS = ["int32", "int64", "uint32", "uint64", "bool"]
KEYS = [*VARINTS, "sint32", "sint64", "fixed32", "fixed64", "sfixed32", "sfixed64", "string"]
ENUMS = ["Color", "Size"]
TYPES = [*KEYS, *ENUMS, "float", "double", "bytes", "Left", "Right"]
WELL_KNOWN = ["Timestamp", "Duration", "Struct", "Value", "Any", "FieldMask", "Int64Value", "BytesValue"]
IMPORTS = ["timestamp", "duration", "struct", "any", "field_mask", "wrappers"]
INT32 = range(-(2**31), 2**31)
INT64 = range(-(2**63), 2**63)
# The integer types that share an encoding, with their values.
ENCODINGS = [
    {"int32": INT32, "int64": INT64, "uint32": range(2**32), "uint64": range(2**64), "bool": range(2)} | dict.fromkeys(ENUMS, INT32),
    {"sint32": INT32, "sint64": INT64},
    {"fixed32": range(2**32), "sfixed32": INT32},
    {"fixed64": range(2**64), "sfixed64": INT64},
]

# The changes on which Cairn and buf disagree, and whether Cairn accepts them.
# docs/reference/schema-compatibility.md gives the reasons.
DIFFERENCES = {
    "remove a field": True,
    "remove an enum value": True,
    "remove a reservation": True,
    "enum to or from a varint": True,
    "make repeated": True,
    "remove a required field": True,
    "make optional": True,
    "change a default": True,
    "leave a oneof": True,
    "enter a new oneof": True,
    "rename a oneof": True,
    "narrow a number": False,
    "swap two numbers": False,
    "remove a message": False,
    "remove a oneof's field": False,
}


@dataclass
class Pair:
    change: str
    old: str
    new: str


def narrows(old: str, new: str) -> bool:
    """Returns whether the new type has the encoding of the old one, but lacks some of its values."""
    return any(old in types and new in types and not (types[old][0] in types[new] and types[old][-1] in types[new]) for types in ENCODINGS)


def type_change(random: Random, optional: str) -> tuple[str, str, str]:
    old, new = random.choice([random.sample(TYPES, 2)] * 20 + [["bytes", "string"]])
    name = "change a type"
    if narrows(old, new):
        name = "narrow a number"
    elif {old, new} <= {*VARINTS, *ENUMS} and {old, new} & {*ENUMS}:
        name = "enum to or from a varint"
    form = random.choice([f"{optional} @ a = 1;", "repeated @ a = 1;", "map<bool, @> a = 1;", "oneof o { @ a = 1; }"])
    return name, form.replace("@", old), form.replace("@", new)


def structure_change(random: Random, optional: str, proto2: bool) -> tuple[str, str, str]:
    kind = random.choice(TYPES)
    a, b = f"{kind} a = 1;", f"{random.choice(TYPES)} b = 2;"
    single, both = f"{optional} {a}", f"oneof o {{ {a} {b} }}"
    old_key, new_key = random.choice(KEYS), random.choice(KEYS)
    changes = [
        ("change the package", "", ""),
        ("add a field", "", single),
        ("remove a field", single, ""),
        ("reserve a field", single, "reserved 1;"),
        ("reserve a map", f"map<bool, {kind}> a = 1;", "reserved 1;"),
        ("remove a reservation", "reserved 1;", ""),
        ("rename a field", single, f"{optional} {kind} b = 1;"),
        ("track presence", single, f"optional {a}"),
        ("make repeated", single, f"repeated {a}"),
        ("make singular", f"repeated {a}", single),
        ("narrow a number" if narrows(old_key, new_key) else "change a key", f"map<{old_key}, bool> a = 1;", f"map<{new_key}, bool> a = 1;"),
        ("swap two numbers", f"{single} {optional} {kind} b = 2;", f"{optional} {kind} a = 2; {optional} {kind} b = 1;"),
        ("add a message", "", "message N {}"),
        ("remove a message", "message N {}", ""),
        ("add an enum value", "enum N { X = 0; }", "enum N { X = 0; Y = 1; }"),
        ("remove an enum value", "enum N { X = 0; Y = 1; }", "enum N { X = 0; }"),
        ("enter a new oneof", single, f"oneof o {{ {a} }}"),
        ("enter a oneof together", f"{single} {optional} {b}", both),
        ("enter an existing oneof", f"{single} oneof o {{ {b} }}", both),
        ("merge oneofs", f"oneof p {{ {a} }} oneof o {{ {b} }}", both),
        ("leave a oneof", both, f"{single} oneof o {{ {b} }}"),
        ("rename a oneof", both, f"oneof p {{ {a} {b} }}"),
        ("add a oneof's field", f"oneof o {{ {b} }}", both),
        ("remove a oneof's field", both, f"reserved 1; oneof o {{ {b} }}"),
    ]
    if proto2:
        changes += [
            ("add a required field", "", f"required {a}"),
            ("remove a required field", f"required {a}", "reserved 1;"),
            ("make required", single, f"required {a}"),
            ("make optional", f"required {a}", single),
            ("change a default", "optional int32 a = 1 [default = 1];", "optional int32 a = 1 [default = 2];"),
            ("group to message", "optional group G = 1 {}", "optional G g = 1; message G {}"),
        ]
    return random.choice(changes)


def statement(random: Random, number: int, proto2: bool) -> str:
    """Returns a statement that both files of a pair contain."""
    kind = random.choice([*TYPES, *(f"google.protobuf.{name}" for name in WELL_KNOWN)])
    field = f"{kind} field_{number} = {number}"
    choices = [
        f"optional {field};",
        f"repeated {field} [deprecated = true, json_name = 'j{number}'];",
        f"map<{random.choice(KEYS)}, {kind}> map_{number} = {number};",
        f"message Nested{number} {{ optional {field}; }}",
        f"oneof choice_{number} {{ {field}; bool other_{number} = {number + 100}; }}",
        f"repeated group Group{number} = {number} {{ optional {field}; }}" if proto2 else f"{field};",
    ]
    return random.choice(choices)


def generate(random: Random, package: str) -> Pair:
    proto2 = random.random() < 0.5
    optional = "optional" if proto2 else random.choice(["", "optional"])
    if random.random() < 0.4:
        change, old, new = type_change(random, optional)
    else:
        change, old, new = structure_change(random, optional, proto2)
    body = [statement(random, number, proto2) for number in random.sample(range(3, 99), random.randrange(8))]
    body.append(random.choice(["@", "message Inner { @ } optional Inner inner = 99;"]))
    random.shuffle(body)
    lines = [
        f"syntax = 'proto{2 if proto2 else 3}'; package {package};",
        *(f"import 'google/protobuf/{name}.proto';" for name in IMPORTS),
        "message Record {",
        *body,
        "} message Left { optional sint64 n = 1; } message Right { optional Right next = 1; }",
        "enum Color { RED = 0; BLUE = -1; } enum Size { SMALL = 0; LARGE = 5; }",
    ]
    old, new = ("\n".join(lines).replace("@", part) for part in (old, new))
    return Pair(change, old, new.replace("package ", "package moved.") if change == "change the package" else new)
