"""Checks Cairn's JSON Schema decisions on generated schemas and documents, which Python's jsonschema validates.

A witness is a document that the writer's schema accepts and the reader's rejects. A compatible pair must have none. An
incompatible pair may have none, because both Cairn's proofs and the search are incomplete, but such pairs must be rare.
Encoding must accept exactly the valid documents.
"""

import copy
import json
import random
import sys
from collections import Counter
from collections.abc import Callable, Iterator
from typing import Any

import jsonschema
from driver import SEED, ask

PAIRS = 3000
DOCUMENTS = 60
EXTRA_DOCUMENTS = 1000
MAX_UNCONFIRMED_SHARE = 0.1

DRAFTS = {
    4: "http://json-schema.org/draft-04/schema#",
    6: "http://json-schema.org/draft-06/schema#",
    7: "http://json-schema.org/draft-07/schema#",
    2019: "https://json-schema.org/draft/2019-09/schema",
    2020: "https://json-schema.org/draft/2020-12/schema",
}
# Few distinct values, so that random documents reach the schemas' boundaries. The numbers are exact in binary.
NAMES = ["a", "b", "ab", "c"]
PATTERNS = ["^a", "b$", "^.$"]
NUMBERS = [-2, -1.5, -1, 0, 0.5, 1, 2, 2.5, 3]
SCALARS: dict[str, list[Any]] = {
    "null": [None],
    "boolean": [False, True],
    "integer": list(range(-3, 7)),
    "number": [*NUMBERS, -2.25, -0.25, 0.75, 1.5, 3.25],
    "string": [*NAMES, "", "é", "aa", "bb", "abc", "ccb", "aaab"],
}
TYPES = [*SCALARS, "array", "object"]
NUMERIC = ["minimum", "maximum", "exclusiveMinimum", "exclusiveMaximum", "multipleOf"]
KEYWORDS = {
    "integer": NUMERIC,
    "number": NUMERIC,
    "string": ["minLength", "maxLength", "pattern", "enum"],
    "array": [
        *["items", "items", "prefixItems", "additionalItems", "unevaluatedItems", "minItems", "maxItems", "uniqueItems"],
        *["contains", "minContains", "maxContains"],
    ],
    "object": [
        *["properties", "required", "additionalProperties"] * 4,
        *["patternProperties", "propertyNames", "minProperties", "maxProperties", "unevaluatedProperties"],
        *["dependencies", "dependentRequired", "dependentSchemas"],
    ],
}
GENERAL = ["type", "enum", "const", "allOf", "anyOf", "oneOf", "oneOf", "not", "if"]
MAPS = {"properties", "patternProperties", "dependencies", "dependentSchemas", "definitions"}

rng = random.Random(SEED)


def some(values: list[Any]) -> list[Any]:
    return rng.sample(values, rng.randint(1, 2))


class Generator:
    """Generates schemas of one draft. They also get keywords of other drafts, which must have no effect."""

    def __init__(self, draft: int) -> None:
        self.draft = draft

    def root(self) -> dict[str, Any]:
        return {"$schema": DRAFTS[self.draft], **self.schema(2), "definitions": {"shared": self.schema(1)}}

    def schema(self, depth: int) -> dict[str, Any]:
        kind = rng.choice(TYPES if depth <= 0 else ["object", "object", "object", "array", "number", "string", "any", "any"])
        schema: dict[str, Any] = {"type": kind} if kind != "any" and rng.random() < 0.8 else {}
        for _ in range(rng.randint(1, 1 + depth) if depth >= 0 else 0):
            self.set(schema, rng.choice(KEYWORDS.get(kind, GENERAL) if rng.random() < 0.85 else GENERAL), depth - 1)
        return schema

    def part(self, depth: int) -> Any:
        """Returns the schema of a property or an item. Only these have references, so no loop is endless."""
        if rng.random() < 0.2:
            return {"$ref": rng.choice(["#", "#/definitions/shared"]), **(self.schema(-1) if rng.random() < 0.2 else {})}
        return self.schema(depth)

    def set(self, schema: dict[str, Any], keyword: str, depth: int) -> None:
        if keyword == "if":
            schema.update({branch: self.schema(depth) for branch in some(["then", "else"])})
        # For draft 2019-09, jsonschema's unevaluatedProperties overlooks what an additionalProperties schema evaluates.
        if (keyword, self.draft) != ("unevaluatedProperties", 2019):
            schema[keyword] = self.value(keyword, depth)

    def value(self, keyword: str, depth: int) -> Any:
        makers: dict[str, Callable[[], Any]] = {
            "type": lambda: rng.choice([rng.choice(TYPES), some(TYPES)]),
            "enum": lambda: [*some(NAMES), rng.choice([None, True, 1, 0.5, [], {"a": 1}])],
            "const": lambda: document({}, {}, 1),
            "minimum maximum": lambda: rng.choice(NUMBERS),
            "exclusiveMinimum exclusiveMaximum": lambda: rng.random() < 0.7 if self.draft == 4 else rng.choice(NUMBERS),
            "multipleOf": lambda: rng.choice([0.5, 1, 1.5, 2, 4]),
            "pattern": lambda: rng.choice(PATTERNS),
            "uniqueItems": lambda: rng.random() < 0.7,
            "required": lambda: some(NAMES),
            "properties": lambda: {name: self.part(depth) for name in some(NAMES)},
            "patternProperties": lambda: {pattern: self.part(depth) for pattern in some(PATTERNS)},
            "propertyNames": lambda: {name: self.value(name, 0) for name in some(KEYWORDS["string"])},
            "dependencies": lambda: self.value(rng.choice(["dependentRequired", "dependentSchemas"]), depth),
            "dependentRequired": lambda: {name: some(NAMES) for name in some(NAMES)},
            "dependentSchemas": lambda: {rng.choice(NAMES): self.schema(depth)},
            "additionalProperties additionalItems": lambda: rng.choice([False, False, True, self.part(depth)]),
            "unevaluatedProperties unevaluatedItems": lambda: self.value("additionalItems", depth),
            "items": lambda: self.value("prefixItems", depth) if self.draft < 2020 and rng.random() < 0.4 else self.part(depth),
            "prefixItems": lambda: [self.part(depth) for _ in range(rng.randint(1, 2))],
            "contains": lambda: self.part(depth),
            "allOf anyOf oneOf": lambda: [self.schema(depth) for _ in range(rng.randint(1, 3))],
            "not if then else": lambda: self.schema(depth),
        }
        return next((make() for names, make in makers.items() if keyword in names.split()), rng.randint(0, 3))

    def edit(self, root: dict[str, Any]) -> None:
        """Adds, removes, extends or replaces one keyword."""
        schema = rng.choice(reachable(root))
        present = [keyword for keyword in schema if keyword not in ("$schema", "$ref", "definitions")]
        action = rng.choice(["add", "remove", "extend", "replace"]) if present else "add"
        keyword = rng.choice(KEYWORDS.get(str(schema.get("type")), GENERAL) if action == "add" else present)
        if action == "remove":
            del schema[keyword]
        elif action == "extend" and keyword in MAPS:
            schema[keyword].update(self.value(keyword, 0))
        elif action == "extend" and keyword in ("allOf", "anyOf", "oneOf"):
            schema[keyword].insert(rng.randint(0, 2), self.schema(0))
        else:
            self.set(schema, keyword, 0)


def subschemas(value: Any) -> Iterator[dict[str, Any]]:
    if isinstance(value, list):
        for item in value:
            yield from subschemas(item)
    elif isinstance(value, dict):
        yield value
        for keyword, child in value.items():
            if keyword not in ("enum", "const", "dependentRequired", "definitions"):
                yield from subschemas(list(child.values()) if keyword in MAPS else child)


def reachable(root: dict[str, Any]) -> list[dict[str, Any]]:
    is_used = any(schema.get("$ref") == "#/definitions/shared" for schema in subschemas(root))
    return list(subschemas([root, root["definitions"]["shared"]] if is_used else root))


def document(schema: Any, root: dict[str, Any], depth: int) -> Any:
    """Returns a document that tends to match the schema."""
    if not isinstance(schema, dict) or rng.random() < 0.1:
        schema = {}
    if "$ref" in schema:
        schema = root if schema["$ref"] == "#" else root["definitions"]["shared"]
    branches = [branch for keyword in ("allOf", "anyOf", "oneOf") for branch in schema.get(keyword, [])]
    branches += [schema[keyword] for keyword in ("if", "then", "else", "not") if keyword in schema]
    if branches:
        schema = {**rng.choice(branches), **schema}
    if "const" in schema or "enum" in schema:
        return rng.choice(schema.get("enum", [schema.get("const")]))
    kinds = schema.get("type", TYPES + [kind for kind, keywords in KEYWORDS.items() if schema.keys() & keywords] * 5)
    kind = rng.choice(kinds) if isinstance(kinds, list) else kinds
    size = rng.choice([0, 1, 1, 2, 2, 3, 4]) if depth > 0 else 0
    depth = depth - 1 if schema else min(depth - 1, rng.randint(0, 1))
    if kind == "array":
        items = schema.get("items", schema.get("contains"))
        prefix, rest = (items, schema.get("additionalItems")) if isinstance(items, list) else (schema.get("prefixItems", []), items)
        return [document(item, root, depth) for item in (prefix + [rest] * size)[:size]]
    if kind == "object":
        others = [schema.get("additionalProperties"), *schema.get("patternProperties", {}).values()]
        names = rng.sample([*NAMES, *some(["aa", "bb", "d", "dddd"])], size) + (schema.get("required", []) if depth >= 0 else [])
        return {name: document(schema.get("properties", {}).get(name, rng.choice(others)), root, depth) for name in names}
    return rng.choice(SCALARS[kind])


def documents(schemas: list[dict[str, Any]], count: int) -> Iterator[Any]:
    return (document(schema, schema, 3) for schema in rng.choices(schemas, k=count))


def validator(schema: dict[str, Any]) -> Any:
    return jsonschema.validators.validator_for(schema)(schema)


def check_pair(schemas: list[dict[str, Any]]) -> Iterator[str]:
    """Checks both directions, and yields the name of each result."""
    texts = [json.dumps(schema) for schema in schemas]
    samples = {json.dumps(sample): sample for sample in documents(schemas, DOCUMENTS)}
    accepts = [validator(schema).is_valid for schema in schemas]
    valid = [{text for text, sample in samples.items() if test(sample)} for test in accepts]
    responses = ask([{"format": "JSON", "writer": texts[n], "reader": texts[1 - n], "encode": list(samples)} for n in (0, 1)])
    for writer, response in enumerate(responses):
        reader = 1 - writer
        context = f"\nseed: {SEED}\nwriter: {texts[writer]}\nreader: {texts[reader]}"
        if "error" in response:
            sys.exit(f"error: Cairn rejects a schema: {response['error']}{context}")
        for text, encoded in zip(samples, response["encoded"], strict=True):
            if ("ok" in encoded) == (text in valid[writer]):
                yield "documents with the same result"
            elif "ok" in encoded and "unevaluated" in texts[writer]:
                yield "documents that pass an unchecked keyword"
            else:
                sys.exit(f"error: jsonschema disagrees with the writer's result for {text}: {encoded}{context}")
        witnesses = valid[writer] - valid[reader]
        if not response["reasons"]:
            if witnesses:
                sys.exit(f"error: the pair passes as compatible, but the reader rejects {min(witnesses, key=len)}{context}")
            yield "compatible"
        elif witnesses or any(accepts[writer](extra) and not accepts[reader](extra) for extra in documents(schemas, EXTRA_DOCUMENTS)):
            yield "incompatible with a witness"
        else:
            if "--verbose" in sys.argv:
                print(f"no witness: {response['reasons']}{context}")
            yield "incompatible without a witness"


def main() -> None:
    results: Counter[str] = Counter()
    for _ in range(PAIRS):
        generator = Generator(rng.choice([*DRAFTS, 7, 2020]))
        old = generator.root()
        new = copy.deepcopy(old)
        while new == old or rng.random() < 0.3:
            generator.edit(new)
        results.update(check_pair([old, new]))
    print("JSON Schema:", ", ".join(f"{count} {name}" for name, count in sorted(results.items())))
    if results["incompatible without a witness"] > MAX_UNCONFIRMED_SHARE * results["incompatible with a witness"]:
        sys.exit("error: too many rejections have no witness; json_oracle.py --verbose lists them")


if __name__ == "__main__":
    main()
