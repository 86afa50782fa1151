"""Runs trials in Cairn and in jq. One process runs many expressions, and each record selects one of them."""

import json
import subprocess
import sys
from collections.abc import Callable
from decimal import Decimal
from enum import Enum

from trials import Trial

# The results of a trial end after this many, because some expressions never end.
RESULTS_MAX = 40
# The last result of a trial that ended with an error that `try` catches. Each other result is an array of one value.
CAUGHT = "error"


class Stop(Enum):
    """The ways in which a trial has no list of results."""

    REJECTED = "the expression does not compile"
    FAILED = "an error that `try` does not catch"
    HALTED = "halted without an error"
    CRASHED = "jq crashed, or printed a corrupt value"
    NOT_RUN = "not run"


Outcome = list[object] | Stop
# Runs a program on records, and returns one outcome for each, or None if the program does not compile.
Engine = Callable[[str, list[str]], list[Outcome] | None]


def parse(text: str) -> list[object]:
    """Keeps all digits, and turns an object into a tuple of pairs, so that the order of its keys counts."""
    results: list[object] = json.loads(text, parse_int=Decimal, parse_float=Decimal, object_pairs_hook=lambda pairs: tuple(map(list, pairs)))
    return results


def run(command: list[str], records: list[str]) -> subprocess.CompletedProcess[str]:
    lines = "".join(f"{record}\n" for record in records)
    return subprocess.run(command, input=lines, capture_output=True, encoding="utf-8", errors="replace", timeout=300, check=False, env={"TZ": "UTC"})


def run_cairn(binary: str, program: str, records: list[str]) -> list[Outcome] | None:
    done = run([binary, "--output", "json", "function", "test", f"--jq={program}"], records)
    if done.returncode == 2 and "invalid jq expression" in done.stderr:
        return None
    if done.returncode != 0 and "records failed" not in done.stderr:
        sys.exit(f"cairn failed: {done.stderr[-2000:]}")
    outcomes: list[Outcome] = [Stop.HALTED] * len(records)
    for event in (json.loads(line) for line in done.stdout.split("\n") if line):
        if "line" in event:
            outcomes[event["line"] - 1] = Stop.FAILED if "error" in event else parse(event["value"])
    return outcomes


def parse_jq(line: str) -> Outcome:
    """jq prints malformed JSON for a group that starts inside a character."""
    try:
        return parse(line)
    except json.JSONDecodeError:
        return Stop.CRASHED


def run_jq(binary: str, program: str, records: list[str]) -> list[Outcome] | None:
    outcomes: list[Outcome] = []
    while len(outcomes) < len(records):
        done = run([binary, "--compact-output", "--unbuffered", program], records[len(outcomes) :])
        if done.returncode == 3 and "compile error" in done.stderr:
            return None
        outcomes += [parse_jq(line) for line in done.stdout.split("\n")[:-1]]
        if len(outcomes) < len(records):
            outcomes.append(Stop.CRASHED if done.returncode < 0 else Stop.FAILED if done.returncode else Stop.HALTED)
    return outcomes


def select(expressions: list[str], first: int) -> str:
    """Returns a binary search for the expression with the number $index."""
    if len(expressions) == 1:
        return f"({expressions[0]})"
    half = len(expressions) // 2
    return f"if $index < {first + half} then {select(expressions[:half], first)} else {select(expressions[half:], first + half)} end"


def outcomes(engine: Engine, trials: list[Trial]) -> list[Outcome]:
    """Runs trials, of which those with the same expression are adjacent."""
    indexes = {expression: index for index, expression in enumerate(dict.fromkeys(trial.expression for trial in trials))}
    program = (
        'map(if . == "<nan>" then nan else . end) as [$index, $input, $a, $b, $c] | $input'
        f' | [limit({RESULTS_MAX}; try ({select(list(indexes), 0)} | [.]) catch "{CAUGHT}")]'
    )
    found = engine(program, [f"[{indexes[trial.expression]},{','.join(trial.values)}]" for trial in trials])
    if found is not None:
        return found
    if len(indexes) == 1:
        return [Stop.REJECTED] * len(trials)
    half = sum(indexes[trial.expression] < len(indexes) // 2 for trial in trials)
    return outcomes(engine, trials[:half]) + outcomes(engine, trials[half:])
