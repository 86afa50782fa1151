"""Runs the expressions of cases.txt in Cairn and in jq, and compares their results.

Usage: compare_jq.py CAIRN JQ...

Releases of jq differ from each other, so Cairn must match at least one of the given programs on each input. Results are equal if
they have the same values in the same order, including the order of keys. Numbers are compared as 64-bit floats, and all errors are equal.
"""

import json
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

# The results for one input, or None after an error.
Results = list[object] | None


def parse(text: str) -> object:
    return json.loads(text, parse_int=float, object_pairs_hook=lambda pairs: ("object", pairs))


def run(command: list[str], lines: list[str]) -> subprocess.CompletedProcess[str]:
    return subprocess.run(command, input="\n".join(lines), capture_output=True, text=True, timeout=120, check=False, env={"TZ": "UTC"})


def run_cairn(program: str, expression: str, inputs: list[str]) -> list[Results]:
    done = run([program, "--output", "json", "function", "test", f"--jq={expression}"], inputs)
    if done.returncode == 2 and "invalid jq expression" in done.stderr:
        return [None for _ in inputs]
    if done.returncode != 0 and "records failed" not in done.stderr:
        sys.exit(f"{expression}: {done.stderr}")
    events = [json.loads(line) for line in done.stdout.split("\n") if line]
    by_line = [[event for event in events if event.get("line") == number + 1] for number in range(len(inputs))]
    return [None if any("error" in event for event in own) else [parse(event["value"]) for event in own] for own in by_line]


def run_jq(program: str, expression: str, value: str) -> Results:
    done = run([program, "--compact-output", f" {expression}"], [value])
    return None if done.returncode else [parse(line) for line in done.stdout.split("\n") if line]


def cases() -> Iterator[tuple[str, list[str], bool]]:
    """Yields each expression, its inputs, and whether it is a known difference."""
    inputs: list[str] = []
    is_new_group = True
    for line in Path(__file__).with_name("cases.txt").read_text(encoding="utf-8").splitlines():
        if line.startswith("< "):
            inputs = [*([] if is_new_group else inputs), line[2:]]
            is_new_group = False
        elif line and not line.startswith("#"):
            is_new_group = True
            yield line.removeprefix("! "), inputs, line.startswith("! ")


def main() -> None:
    cairn, *oracles = sys.argv[1:]
    problems = equal = known = 0
    for expression, inputs, is_known in cases():
        differences = []
        for value, ours in zip(inputs, run_cairn(cairn, expression, inputs), strict=True):
            # The text form keeps true apart from 1.
            if all(repr(run_jq(oracle, expression, value)) != repr(ours) for oracle in oracles):
                differences.append(f"  input {value}\n  cairn {ours}\n  jq    {run_jq(oracles[0], expression, value)}")
        if bool(differences) != is_known:
            problems += 1
            print(expression, *(differences or ["  is marked as different, but the results are equal"]), sep="\n")
        elif is_known:
            known += 1
        else:
            equal += 1
    print(f"{equal} expressions agree with jq, {known} differ as documented, {problems} are unexpected")
    sys.exit(1 if problems or not equal else 0)


if __name__ == "__main__":
    main()
