"""Compares Cairn with jq 1.8 on every built-in filter of jq, on operators, and on generated patterns and programs.

Usage: compare_jq.py CAIRN JQ

Both must yield the same values in the same order, with the same order of keys, and then both fail or both succeed. The text of an error does
not count. differences.py has the exceptions, and the check also fails if one of them no longer occurs. TEST_SEED selects other trials.
"""

import itertools
import json
import os
import sys
from collections import Counter, defaultdict
from concurrent.futures import ProcessPoolExecutor
from functools import partial

import engines
from differences import DIFFERENCES, Comparison, same
from engines import Stop
from trials import Trial, all_trials

# The expressions of a batch must fit into the 64 KiB of one function.
BATCH_EXPRESSIONS = 200
EXAMPLES_MAX = 3


def batches(trials: list[Trial]) -> list[list[Trial]]:
    by_expression = defaultdict(list)
    for trial in trials:
        by_expression[trial.expression].append(trial)
    groups = list(by_expression.values())
    return [list(itertools.chain(*groups[start : start + BATCH_EXPRESSIONS])) for start in range(0, len(groups), BATCH_EXPRESSIONS)]


def compare(cairn: str, jq: str, batch: list[Trial]) -> list[Comparison]:
    """Returns the trials whose outcomes differ. A crash of jq is no answer to compare with."""
    ours = engines.outcomes(partial(engines.run_cairn, cairn), batch)
    # jq does not run what Cairn rejects, because `inputs` would consume the other trials.
    accepted = [trial for trial, outcome in zip(batch, ours, strict=True) if outcome is not Stop.REJECTED]
    theirs = dict(zip(accepted, engines.outcomes(partial(engines.run_jq, jq), accepted), strict=True)) if accepted else {}
    comparisons = (Comparison(trial, outcome, theirs.get(trial, Stop.NOT_RUN)) for trial, outcome in zip(batch, ours, strict=True))
    return [comparison for comparison in comparisons if comparison.theirs is not Stop.CRASHED and not same(comparison.ours, comparison.theirs)]


def show(outcome: engines.Outcome) -> str:
    return outcome.value if isinstance(outcome, Stop) else repr(outcome).replace("Decimal", "")[:400]


def main() -> None:
    cairn, jq = sys.argv[1:]
    seed = int(os.environ.get("TEST_SEED", "1"))
    builtins = sorted(json.loads(engines.run([jq, "builtins"], ["null"]).stdout))
    trials = all_trials(builtins, seed)
    with ProcessPoolExecutor(max_workers=2) as pool:
        different = list(itertools.chain(*pool.map(partial(compare, cairn, jq), batches(trials))))

    accepted: Counter[str] = Counter()
    unexpected = defaultdict(list)
    for comparison in different:
        reason = next((reason for reason, applies in DIFFERENCES.items() if applies(comparison)), None)
        if reason is None:
            unexpected[comparison.trial.expression].append(comparison)
        else:
            accepted[reason] += 1
    for expression, comparisons in unexpected.items():
        print(f"{expression}: {len(comparisons)} unexpected differences")
        for comparison in comparisons[:EXAMPLES_MAX]:
            print(f"  on    {'  '.join(comparison.trial.values)}\n  cairn {show(comparison.ours)}\n  jq    {show(comparison.theirs)}")
    for reason in DIFFERENCES:
        print(f"{accepted[reason]:6} differ because {reason}")
    print(f"seed {seed}: {len(trials) - len(different)} of {len(trials)} trials agree with jq, {len(different) - accepted.total()} differ unexpectedly")
    sys.exit(1 if unexpected or len(accepted) < len(DIFFERENCES) else 0)


if __name__ == "__main__":
    main()
