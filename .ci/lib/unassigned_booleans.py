"""Finds the reads of unassigned booleans in the MIR files below a directory, and exits with 1 if there are any.

Rust 1.95 can remove a comparison whose result is still used (rust-lang/rust#158206). Such a function reads a `bool`
local that no statement has assigned on some path from the function's entry.
"""

import re
import sys
from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path

BOOLEAN = re.compile(r"^ +let (?:mut )?(_\d+): bool;", re.MULTILINE)
BLOCK = re.compile(r"^    (bb\d+)(?: \(cleanup\))?: \{\n(.*?)^    \}", re.MULTILINE | re.DOTALL)
READ = re.compile(r"\b(?:copy|move) (_\d+)\b")
# A statement may also write through a reference.
WRITE = re.compile(r"(?:^ *|&mut |&raw mut )(_\d+)(?: = |;)", re.MULTILINE)
TARGET = re.compile(r"\bbb\d+\b")


def functions(path: Path) -> Iterator[str]:
    lines: list[str] = []
    with path.open(encoding="utf-8") as file:
        for line in file:
            if lines or line.startswith("fn "):
                lines.append(line)
            if lines and line == "}\n":
                yield "".join(lines)
                lines = []


def unassigned_reads(function: str) -> Iterator[tuple[str, str]]:
    """Yields each block and boolean that the block can read before an assignment."""
    booleans = set(BOOLEAN.findall(function))
    if not booleans:
        return
    predecessors: dict[str, list[str]] = defaultdict(list)
    written: dict[str, set[str]] = defaultdict(set)
    inputs: set[tuple[str, str]] = set()
    for block, body in BLOCK.findall(function):
        statements = body.splitlines()
        for statement in statements:
            inputs.update((block, local) for local in READ.findall(statement) if local in booleans and local not in written[block])
            written[block].update(WRITE.findall(statement))
        for target in TARGET.findall(statements[-1]):
            predecessors[target].append(block)
    for block, local in sorted(inputs):
        reached, pending = {block}, [block]
        while pending:
            earlier = {each for each in predecessors[pending.pop()] if local not in written[each]} - reached
            reached |= earlier
            pending += earlier
        if "bb0" in reached:
            yield block, local


def main() -> None:
    paths = sorted(Path(sys.argv[1]).rglob("*.mir"))
    checked = found = 0
    for path in paths:
        for function in functions(path):
            checked += 1
            for block, local in unassigned_reads(function):
                found += 1
                print(f"{path.name}: {block} reads the unassigned {local} in {function.splitlines()[0][:200]}")
    if not checked:
        sys.exit(f"error: {sys.argv[1]} contains no MIR")
    print(f"{found} unassigned reads in {checked} functions of {len(paths)} crates")
    sys.exit(1 if found else 0)


if __name__ == "__main__":
    main()
