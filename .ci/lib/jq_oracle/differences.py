"""The differences from jq that the check accepts, each with its reason. docs/reference/jq.md lists the same ones."""

import json
import re
from collections.abc import Callable
from dataclasses import dataclass
from decimal import Decimal

from engines import CAUGHT, Outcome, Stop
from trials import Trial

REGEX_FILTERS = "test|match|capture|scan|splits?|g?sub"


@dataclass(frozen=True)
class Comparison:
    trial: Trial
    ours: Outcome
    theirs: Outcome

    def calls(self, names: str) -> bool:
        """Returns whether the expression has one of the names, which are a regular expression."""
        return re.search(rf"(?<![\w.$])({names})(?!\w)", self.trial.expression) is not None

    def mentions(self, pattern: str) -> bool:
        """Returns whether the expression or one of the values matches."""
        return any(re.search(pattern, text) for text in [self.trial.expression, *self.trial.values])

    def fails_earlier(self, first: Outcome, second: Outcome) -> bool:
        """Returns whether `first` ends with an error, and agrees with `second` before it."""
        return isinstance(first, list) and isinstance(second, list) and first[-1:] == [CAUGHT] and same(first[:-1], second[: len(first) - 1])

    def only_jq_fails(self) -> bool:
        return self.fails_earlier(self.theirs, self.ours)

    def only_cairn_fails(self) -> bool:
        return self.fails_earlier(self.ours, self.theirs)


def same(ours: object, theirs: object, tolerance: Decimal = Decimal(0)) -> bool:
    """Compares types and all digits, or numbers within a relative tolerance."""
    if isinstance(ours, Decimal) and isinstance(theirs, Decimal):
        return ours == theirs or abs(ours - theirs) <= tolerance * abs(theirs)
    if isinstance(ours, list | tuple) and isinstance(theirs, list | tuple):
        return type(ours) is type(theirs) and len(ours) == len(theirs) and all(same(*pair, tolerance) for pair in zip(ours, theirs, strict=True))
    return type(ours) is type(theirs) and ours == theirs


def is_exact_integer(case: Comparison) -> bool:
    operations: dict[str, Callable[..., int]] = {
        ". + $a": lambda left, right: left + right,
        ". - $a": lambda left, right: left - right,
        ". * $a": lambda left, right: left * right,
        ". % $a": lambda left, right: abs(left) % abs(right) * (-1 if left < 0 else 1),
        "floor": int,
        "ceil": int,
        "round": int,
    }
    operands = [json.loads(value) for value in case.trial.values]
    operation = operations.get(case.trial.expression)
    return operation is not None and all(type(operand) is int for operand in operands) and same(case.ours, [[Decimal(operation(*operands))]])


def repeats_empty_match(case: Comparison) -> bool:
    """After an empty match, jq advances by one byte instead of one character."""
    has_more = case.calls("sub|gsub") or len(repr(case.theirs)) > len(repr(case.ours))
    return case.calls(REGEX_FILTERS) and not case.trial.values[0].isascii() and has_more


DIFFERENCES: dict[str, Callable[[Comparison], bool]] = {
    # Errors.
    "a function has one record at a time, and no files": lambda case: case.ours is Stop.REJECTED
    and case.calls("inputs?|input_filename|input_line_number|get_jq_origin|get_prog_origin|get_search_list|modulemeta|builtins"),
    "a rare construct of a regex or a time format fails the record": lambda case: case.ours is Stop.FAILED
    and (case.mentions(r"\\K") or (case.calls("strftime") and case.mentions(r'^"%(J|([-_0]|12)z)?"'))),
    "a computed value is not a path, even if it equals the input": lambda case: case.only_cairn_fails()
    and re.match(r"(path|del|pick)\((\$a|length|\(\. == 1\)|\(0, error\)|\(1, 2\))\)", case.trial.expression) is not None,
    "a year must fit into 32 bits": lambda case: case.only_cairn_fails() and case.mentions(r"^\[1e30,"),
    # Other values.
    "the clock and the environment differ": lambda case: case.trial.expression in ["now", "env"],
    "integers are exact": is_exact_integer,
    "arithmetic yields no negative zero": lambda case: same(case.ours, [["0"]]) and same(case.theirs, [["-0"]]),
    "libraries round the last digits of these functions differently": lambda case: same(case.ours, case.theirs, Decimal("1e-13"))
    and case.calls("a(cos|sin|tan)h|cbrt|erfc?|exp10|[lt]?gamma|lgamma_r|[jy][01n]"),
    "built-in errors have other messages": lambda case: case.trial.expression.endswith("catch ."),
    "a string keeps bytes that are not UTF-8": lambda case: case.calls("@base64d") and ("\ufffd" in repr(case.theirs) or case.mentions("/w==")),
    "jq repeats an empty match inside a character": repeats_empty_match,
    "jq cuts a time format at NUL": lambda case: case.calls("strftime|strflocaltime|strptime") and case.mentions(r"\\u0000"),
    "jq's reduce loses its input after the first initial state, and its path": lambda case: case.mentions(r"^reduce .*\(0, 5;|^path\(reduce"),
    # Deployed functions may rely on these results.
    "ltrimstr and rtrimstr pass other types": lambda case: case.only_jq_fails() and case.calls("[lr]trimstr"),
    "from_entries takes more kinds of keys": lambda case: case.only_jq_fails() and case.calls("from_entries|with_entries"),
    "a slice of a string can be assigned": lambda case: case.only_jq_fails() and case.mentions(r"\.\[1:\].* \S*= "),
    "a regex may name a code point with four digits": lambda case: case.calls(REGEX_FILTERS) and case.mentions(r"\\\\u0061"),
    "dates may have fractions, offsets and weeks": lambda case: (case.calls("fromdate") and case.only_jq_fails()) or case.mentions(r"%\.f|%G-W"),
    "a regex may have (?P<name>), repeated anchors and any lookbehind": lambda case: case.only_jq_fails()
    and case.calls(REGEX_FILTERS)
    and case.mentions(r"\(\?P<|\(\?<?[=!]|\\[bBAzZ]|[$^](?![a-z])"),
}
