"""Generates the trials of compare_jq.py: expressions, each with an input and the values of $a, $b and $c."""

import itertools
import json
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from random import Random


@dataclass(frozen=True)
class Trial:
    expression: str
    # JSON texts: the input, and then $a, $b and $c. The string "<nan>" stands for NaN.
    values: tuple[str, ...]


def strings(*texts: str) -> list[str]:
    return [json.dumps(text, ensure_ascii=False) for text in texts]


SMALL = ["0", "1", "2", "3", "-1", "-2", "1.0", "1.5", "2.50", "-0.5", "-2.5", "0.1", "-0", "1e1", "1E-7", '"<nan>"']
LARGE = ["1700000000", "1700000000.75", "9007199254740993", "-12345678901234567890123", "0.10000000000000000001", "1e17", "1e1000", "1e-320"]
TEXTS = strings("", "a", "b", "ab", "abab", "a,b, c", " Ab\t", "é😀ß", "<'&\"\\\n\0\x7f", "1", "true", "2031-04-17T10:20:30Z")
ARRAYS = [
    "[]", "[0]", "[1,2]", "[3,1,2,1.0]", '["a"]', '["a","b"]', '[null,true,"a",1.5,{},[],false]', "[[]]", "[[1,2],[3,[4]]]", '[["a"],[0]]',
    '[{"a":2,"b":1},{"a":1},{"a":2,"b":0}]', '[{"key":"a","value":1},{"Name":"b","Value":false,"v":2}]', "[2024,1,29,23,59,59.5,4,59]",
]  # fmt: skip
OBJECTS = ["{}", '{"a":1}', '{"b":[1,{"a":null}],"a":{"b":2}}', '{"a":"b","":false}', '{"start":1,"end":null}']
# Values of every type. As arguments they are small, because a large count would take too long.
ARGUMENTS = ["null", "true", "false", *SMALL, *TEXTS, *ARRAYS, *OBJECTS]
VALUES = [*ARGUMENTS, *LARGE]
ONE_OF_EACH_TYPE = ["null", "true", "1", '"a"', "[1,2]", '{"a":1}']
# Arguments that depend on the input, fail, or have no result or several.
FILTERS = [".", ".a", ".[0]?", ".[]?", "..", "empty", "error", "(1, 2)", "(0, error)", '("a", "b")', "length", "type", "(. == 1)", ".[1:]"]

ENCODED = strings(
    *["1,250.00", "2031-04-17", " 1", "1 ", "1 2", "+1", "-", ".5", "1.", "01.50", "0x10", "1e", "1e3", "-0", "1_0", "nan", "-Infinity", "١"],
    *["false", "True", "null", "nul", "[1,]", '{"a":NaN,"b\\"":[01,"01"]}', "{1:2}", "[1] # no", '"a', '"\\u00e9"', "[1]]", "'a'"],
    *["YQ", "YQ=", "YQ==", "YQ==YQ==", "Y", "YR", "Y Q", "YWI", "YWJjZ", "-_-_", "+/+/", "w6k", "=", "%41+", "%", "%4", "%+1", "%zz", "%ff", "%c3%A9"],
)
PATHS = ['["a","b"]', '["b",1,"a"]', '["b",-1]', '["b",-3]', "[1,1,0]", "[1.5]", "[null]", '[{"start":0,"end":1}]', '[{"start":1,"end":null},0]', '[{"start":1}]']
TIMES = [
    "0", "-1", "-1.5", "951782400", "1704067199", "1735516800", "1609459200", "1700000000000", "-62135596800", "-99999999999", "1e18", "[2024]", "[]",
    "[2024,14,35,25,61,61.9]", "[2023,-1,0,12,0,0,0,0]", '[2024,"1"]', "[1969,11,31,23,59,59]", "[1e30,0,1]",
]  # fmt: skip
DATES = strings(
    *["2024-02-29T23:59:60Z", "2024-2-3T4:5:6Z", "2023-02-30T00:00:00Z", "2024-13-01T00:00:00Z", "2024-02-03T10:00:00Z x", "2024-02-03T10:00:00Zx"],
    *["2024-02-03T10:00:00.5Z", "2024-02-03T10:00:00+02:00", "2024-02-03T10:00:00-0230", "2024-02-03T10:00:00+2", "2024-02-03", "20240203", "2024 60"],
    *["Sat, 03 FEB 2024 10:00:00 CET", "saturday February  3 69", "12:05 am", "01:05 PM", "02/03/24", "1700000000", "7", "45", "", " "],
)
DATE_FORMATS = strings(
    *["%Y-%m-%dT%H:%M:%SZ", "%FT%T%z", "%F", "%Y%m%d", "%Y %j", "%a, %d %b %Y %T %Z", "%A %B %e %y", "%I:%M %p", "%R", "%D", "%s", "%d", "%m", "%j", "%u", ""],
)
PATTERN_TEXTS = strings("", "a", "abab", "aab ba", "Ab\nab\n", "a1_ -b.", "É é ß ss ٣²", "bbaAB")
PATTERN_ATOMS = ["a", "a", "b", "B", "ab", ".", " ", "é", "ss", r"\d", r"\w", r"\W", r"\s", r"\.", r"\n", "[ab]", "[^a]", "[A-Z_-]", r"[\w.]", "[[:alpha:]]", r"\p{Lu}"]
ODD_PATTERNS = strings(
    *["(", ")", "[", "[]a]", "[b-a]", r"[\w-a]", r"[a-\d]", "[[a]]", "[a&&b]", "*", "^*", "a{", "a{,2}", "a{2,1}", "{1}", "a**", "\\", r"\h", r"\v", r"\<"],
    *[r"\pL", r"\p{^L}", r"\P{Alpha}", r"\p{Latin}", r"\x61", r"\x{e9}", r"\u0061", r"\Qb.\E", r"(a)\1", r"(?<n>.)\k<n>", r"\2(a)", "(?'n'a)", "(?<1>a)"],
    *["(?<n>a)(?<n>b)", "a(?#c)b", "a # c\nb", "x(?i)y|A", "(?)", "(?<=a*)b", "(?<!(a))b", r"\N\O", "(a*)*", "(a|b)*", "(?:(a)|b)*", "(a*)+b", "(?=(a))a", "(?i)[ß] "],
    *[f"[[:{name}:]]+" for name in ["alnum", "ascii", "blank", "cntrl", "digit", "graph", "^lower", "print", "punct", "space", "upper", "word", "xdigit"]],
)
FLAGS = ["null", *strings("", "g", "g", "g", "gi", "i", "gx", "gn", "gs", "gm", "gp", "l", "gl", "q")]

OPERATORS = ["+", "-", "*", "/", "%", "==", "!=", "<", "<=", ">", ">=", "and", "or", "//"]
ASSIGNMENTS = ["=", "|=", "+=", "-=", "*=", "/=", "%=", "//="]
FORMATS = ["text", "json", "html", "uri", "urid", "csv", "tsv", "sh", "base64", "base64d"]
# These loop for as long as their first argument says so, which generated arguments do not bound. cases.txt covers them, and those that halt.
NOT_GENERATED = ["until/2", "repeat/1", "halt/0", "halt_error/0", "halt_error/1"]


class Generator:
    """Draws trials from a seed."""

    def __init__(self, seed: int) -> None:
        self.random = Random(seed)

    def sample(self, expression: str, count: int, *pools: Sequence[str]) -> Iterator[Trial]:
        """Yields all combinations of the pools' values, or `count` random ones if there are more."""
        combinations = list(itertools.islice(itertools.product(*pools), count + 1))
        if len(combinations) > count:
            combinations = [tuple(self.random.choice(pool) for pool in pools) for _ in range(count)]
        return (Trial(expression, values) for values in combinations)

    def builtin(self, signature: str) -> Iterator[Trial]:
        name, _, arity_text = signature.partition("/")
        arity = int(arity_text)
        if arity == 0:
            yield from self.sample(name, 1000, VALUES)
            return
        call = f"{name}({'; '.join(['$a', '$b', '$c', '$a'][:arity])})"
        variables = min(arity, 3)
        yield from self.sample(call, 100, *[ONE_OF_EACH_TYPE] * (variables + 1))
        yield from self.sample(call, 200, VALUES, *[ARGUMENTS] * variables)
        for pool in [SMALL, TEXTS, ARRAYS, OBJECTS]:
            yield from self.sample(call, 60, *[pool] * (variables + 1))
        drawn = [self.random.choices(FILTERS, k=arity) for _ in range(8)]
        for filters in [[one] for one in FILTERS] if arity == 1 else [["(1, 2)"] * arity, ['("a", "b")'] * arity, *drawn]:
            yield from self.sample(f"{name}({'; '.join(filters)})", 8, ARGUMENTS)
        yield from self.generator_arguments(name, arity)

    def generator_arguments(self, name: str, arity: int) -> Iterator[Trial]:
        """Passes several values or none for each argument, alone and beside other generators. Values of one type make the call succeed."""
        counts = ["0", "1", "2", "3"]
        others = ["$c", "($c, $b, $a)", ".[]?"] if arity > 1 else [""]
        for position, generator, other in itertools.product(range(arity), ["($a, $b)", "empty"], others):
            call = f"{name}({'; '.join(generator if index == position else other for index in range(arity))})"
            for inputs, pool in [(counts, counts), (ARRAYS, counts), (ARRAYS, ARRAYS), (TEXTS, TEXTS[:5]), (TEXTS, strings("g", "i", "%d")), (OBJECTS, PATHS)]:
                yield from self.sample(call, 1 if generator == "empty" else 4, inputs, pool, pool, pool)

    def operators(self) -> Iterator[Trial]:
        for operator in OPERATORS:
            yield from self.sample(f". {operator} $a", 400, ARGUMENTS, ARGUMENTS)
            yield from self.sample(f". {operator} $a", 600, [*SMALL, *LARGE], [*SMALL, *LARGE])
        for form in [".[$a]", ".[$a]?", ".[$a:]", ".[:$a]", "{($a): .}", "path(.[$a], .[$a:])", "del(.[$a])", ".[$a] |= empty", ". as {($a): $x} | $x"]:
            yield from self.sample(form, 500, VALUES, ARGUMENTS)
        for form in [".[$a:$b]", ".[$a:$b] = [9]", "del(.[$a:$b], .[$b])", ".[$a][$b] = 9"]:
            yield from self.sample(form, 500, ["null", *TEXTS[:8], *ARRAYS], ["null", '"a"', *SMALL], ["null", '"a"', *SMALL])
        for assignment in ASSIGNMENTS:
            yield from self.sample(f".[$a] {assignment} $b", 300, ["null", "1", '"a"', *ARRAYS, *OBJECTS], ['"a"', "0", "-1", "4"], ARGUMENTS)
        for form in ["-.", ".[]", ".[]?", "..", ".a", ".a?", '"<\\(.)>"', "{a}", ". as [$x] | $x", ". as [$x] ?// {a: $x} ?// $y | [$x, $y]", ". / 3 | tostring"]:
            yield from self.sample(form, 1000, VALUES)

    def conversions(self) -> Iterator[Trial]:
        for name in FORMATS:
            yield from self.sample(f'@{name}, @{name} "<\\(.)>", format("{name}")', 1000, [*VALUES, *ENCODED])
        for form in ["tonumber", "tonumber | tostring", "toboolean", "fromjson", "[.] | @csv, @tsv"]:
            yield from self.sample(form, 1000, [*TEXTS, *ENCODED])
        for form in ["getpath($a)", "setpath($a; [9])", "delpaths([$a, $b])", "pick(getpath($a))", "getpath($a) |= empty"]:
            yield from self.sample(form, 300, ["null", *ARRAYS, *OBJECTS], [*PATHS, *ARRAYS[:6]], [*PATHS, *ARRAYS[:6]])
        yield from self.sample("fromstream(tostream), [. as $in | 1 | truncate_stream($in | tostream)]", 1000, VALUES)

    def dates(self) -> Iterator[Trial]:
        for form in ["gmtime", "localtime", "mktime", "todate", "gmtime | mktime"]:
            yield from self.sample(form, 1000, TIMES)
        directives = [f"%{flag}{letter}" for letter in "aAbBcCdDeFgGhHIjklmMnpPrRsStTuUVwWxXyYzZ%" for flag in ["", "-", "_", "0", "^", "12"]]
        yield from self.sample("strftime($a)", 5000, TIMES, strings(*directives, "%.f", "%J", "%"))
        yield from self.sample("strptime($a)", 1000, DATES, DATE_FORMATS)
        yield from self.sample("fromdate", 1000, DATES)

    def pattern(self, depth: int) -> str:
        """Returns a valid regular expression."""
        pieces = []
        for _ in range(self.random.randint(1, 3)):
            kind = self.random.random()
            quantifier = self.random.choice(["", "", "", "", "*", "+", "?", "*?", "+?", "??", "*+", "{2}", "{1,2}", "{0,2}?"])
            if kind < 0.15:
                look = f"({self.random.choice(['?=', '?!', '?<=', '?<!'])}{self.random.choice(PATTERN_ATOMS)})"
                pieces.append(self.random.choice(["^", "$", r"\b", r"\B", r"\A", r"\z", r"\Z", "(?m:^)", "(?m:$)", look, look, look]))
            elif kind < 0.45 and depth > 0:
                opening = self.random.choice(["", "", "?:", f"?<n{depth}>", "?>", "?i:", "?s:"])
                branches = "|".join(self.pattern(depth - 1) for _ in range(self.random.randint(1, 2)))
                pieces.append(f"({opening}{branches}){quantifier}")
            else:
                atom = self.random.choice(PATTERN_ATOMS)
                pieces.append(atom + (quantifier if atom != " " else ""))
        return "".join(pieces)

    def regular_expressions(self) -> Iterator[Trial]:
        patterns = strings(*(self.pattern(2) for _ in range(1000)))
        yield from self.sample("match($a; $b)", 4000, PATTERN_TEXTS, patterns, FLAGS)
        yield from self.sample('match($a; "g")', 1000, PATTERN_TEXTS, ODD_PATTERNS)
        for form in ["test([$a, $b])", "capture($a; $b)", "scan($a; $b)", "split($a; $b)", 'sub($a; "<\\(.n2)>"; $b)', 'gsub($a; .n2, "x"; $b)']:
            yield from self.sample(form, 300, PATTERN_TEXTS, patterns, FLAGS)

    def path(self, depth: int) -> str:
        """Returns a path expression."""
        if depth == 0:
            return self.random.choice([".", ".a", ".b", ".a.b", ".[0]", ".[-1]", ".[]", ".[]?", ".a?", ".[1:]", "..", "empty", ".b[0, 1]"])
        forms = ["(P, P)", "(P | P)", "(P // P)", "(P)?", "(P | select(T))", "first(P)", "if T then P else P end", "(T as $a | P)", "P", "P"]
        return self.fill(self.random.choice(forms), depth)

    def term(self, depth: int) -> str:
        """Returns an expression that needs no parentheses as an operand."""
        if depth == 0:
            simple = ["1", "2", "7", "null", "false", '"a"', '"b"', "[1]", "{}", "$a", "(1, 2)", "(3, null)", '("a", "b")', 'error("e")', self.path(0)]
            return self.random.choice([*simple, ".", ".", self.path(0)])
        arithmetic = ["+", "-", "*", "%", "and", "or", "//"]
        first, second = self.random.choices(arithmetic, k=2)
        # The initial state of a fold has one result, because jq 1.8 loses the input after the first.
        forms = [
            f"(T {self.random.choice(OPERATORS)} T)", f"(T {first} T {second} T)", f"(P {self.random.choice(ASSIGNMENTS)} T {first} T)", "(P |= T)", "(P = T)",
            "del(P)", "[path(P)]", "(T | T)", "(T, T | T)", "[T]", "{a: T, b: T}", '{(T, "k"): T}', '"\\(T)-\\(T)"', "(T)[T]", "(T)[T:T]?", "(T)?", "(- T)",
            "(try T catch 0)", "if T then T elif T then T end", "(T as $a | T)", "(T as [$a, {b: $b}] | [$b, T])", "reduce T as $a ([T][0]; T)",
            "foreach T as $a ([T][0]; T)", "foreach T as $a (first(T); T; [., T])", "(label $out | T, (T | break $out)?, T, break $out, T)", "first(T)", "[limit(2; T)]",
            "(def f(g; $a): [g, a]; f(T; T))",
        ]  # fmt: skip
        return self.fill(self.random.choice(forms), depth)

    def fill(self, form: str, depth: int) -> str:
        """Replaces each T with a term and each P with a path expression."""
        holes = {"T": self.term, "P": self.path}
        return "".join(holes[letter](self.random.randrange(depth)) if letter in holes else letter for letter in form)

    def programs(self) -> Iterator[Trial]:
        inputs = ["null", "1", "[1,2]", "[[1,2],[3,[4]]]", '{"a":1}', '{"b":[1,{"a":null}],"a":{"b":2}}']
        for _ in range(2500):
            yield from self.sample(self.term(self.random.randint(1, 3)), len(inputs), inputs, ["1"])


def written() -> Iterator[Trial]:
    """Yields the trials of cases.txt."""
    inputs: list[str] = []
    is_new_group = True
    for line in Path(__file__).with_name("cases.txt").read_text(encoding="utf-8").splitlines():
        if line.startswith("< "):
            inputs = [*([] if is_new_group else inputs), line[2:]]
            is_new_group = False
        elif line and not line.startswith("#"):
            is_new_group = True
            yield from (Trial(line, (value,)) for value in inputs)


def is_endless(trial: Trial) -> bool:
    """These filters count up to their argument, and never reach NaN."""
    return trial.expression.startswith(("combinations(", "jn(", "yn(")) and '"<nan>"' in trial.values


def all_trials(builtins: list[str], seed: int) -> list[Trial]:
    generator = Generator(seed)
    groups = [generator.builtin(signature) for signature in builtins if signature not in NOT_GENERATED]
    groups += [written(), generator.operators(), generator.conversions(), generator.dates(), generator.regular_expressions(), generator.programs()]
    return [trial for trial in dict.fromkeys(itertools.chain(*groups)) if not is_endless(trial)]
