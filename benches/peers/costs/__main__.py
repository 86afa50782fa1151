"""Measures the CPU time of each operation at two sizes, and compares it with the best path for the same work (benches/RESULTS.md).

A row is outside the rule if it costs more than twice its best path, or if ten times the input costs more than twelve times as much.
The data goes below TMPDIR. Needs kcat, openssl and the Python package confluent-kafka. The row tiered-s3 needs curl, and weed or micromamba.
"""

import argparse
import fnmatch
import json
import sys
import time
from contextlib import ExitStack
from dataclasses import asdict, dataclass
from pathlib import Path
from statistics import median

PEERS = Path(__file__).resolve().parents[1]
sys.path[:0] = [str(PEERS), str(PEERS / "compare")]
import report
from clusters import progress, stop_on_signals

from costs import admin_rows, feature_rows, http_rows, key_rows, record_rows
from costs.bench import Bench, Cost, Row, Shared, Way, forget_settings

ROWS = [*admin_rows.ROWS, *http_rows.ROWS, *record_rows.ROWS, *key_rows.ROWS, *feature_rows.ROWS]
FACTOR = 10
RATIO_MAX = 2
GROWTH_MAX = 12
# The name of the build in --bin, and of the block in RESULTS.md.
MAIN = "main"
BLOCK = "costs"
HEADER = ["row", "path", "small input", "CPU of", "small, ms", "large, ms", "growth", "best path", "its large, ms", "ratio"]


@dataclass(frozen=True)
class Sample:
    """The costs of one path in one round."""

    small: Cost
    large: Cost


@dataclass(frozen=True)
class Result:
    """The medians of one row for one build. `growth` and `ratio` are medians of the quotients within each round."""

    row: str
    build: str
    small_ms: float
    large_ms: float
    growth: float
    best_ms: float | None
    ratio: float | None

    @property
    def is_outside(self) -> bool:
        return self.growth > GROWTH_MAX or (self.ratio or 0) > RATIO_MAX


# The sample of each round, by build, path and small size. Rows with the same path share its samples.
Samples = dict[tuple[str, Way, int], list[Sample]]


def sample(shared: Shared, programs: Path, way: Way, size: int) -> Sample:
    with ExitStack() as stack:
        bench = Bench(stack, shared, programs)
        # The first run warms the brokers up.
        way.run(bench, size)
        return Sample(way.run(bench, size), way.run(bench, FACTOR * size))


def measure(rows: list[Row], builds: dict[str, Path], rounds: int) -> Samples:
    """In a round, a row's paths and builds follow each other. Every second round reverses their order."""
    samples = Samples()
    with ExitStack() as stack:
        shared = Shared(stack)
        for number in range(rounds):
            for row in rows:
                started = time.monotonic()
                turns = [(build, way) for build in builds for way in (row.way, row.best) if isinstance(way, Way)]
                for build, way in reversed(turns) if number % 2 else turns:
                    found = samples.setdefault((build, way, row.size), [])
                    try:
                        if len(found) == number:
                            found.append(sample(shared, builds[build], way, row.size))
                    except Exception as error:
                        error.add_note(f"in the row {row.name}, for {way.label} with the build {build}")
                        raise
                progress(f"round {number + 1}: {row.name} took {time.monotonic() - started:.1f} s")
    return samples


def summarize(row: Row, build: str, samples: Samples) -> Result:
    def median_ratio(dividends: list[float], divisors: list[float]) -> float:
        return median(map(report.ratio, dividends, divisors))

    small = [each.small[row.side] * 1000 for each in samples[build, row.way, row.size]]
    large = [each.large[row.side] * 1000 for each in samples[build, row.way, row.size]]
    best = small if row.best == "constant" else []
    if isinstance(row.best, Way):
        best = [each.large[row.side] * 1000 for each in samples[build, row.best, row.size]]
    compared = (median(best), median_ratio(large, best)) if best else (None, None)
    return Result(row.name, build, median(small), median(large), median_ratio(large, small), *compared)


def cells(row: Row, result: Result) -> list[str]:
    """A figure outside the rule is bold."""

    def factor(value: float, limit: float) -> str:
        return f"**{value:.1f}**" if value > limit else f"{value:.1f}"

    name = f"`{row.name}`" + ("" if result.build == MAIN else f" ({result.build})")
    times = map(report.number, (result.small_ms, result.large_ms))
    best = ["", "", ""]
    if result.best_ms is not None and result.ratio is not None:
        best = [row.best.label if isinstance(row.best, Way) else "the small input", report.number(result.best_ms), factor(result.ratio, RATIO_MAX)]
    return [name, row.way.label, f"{row.size:,} {row.unit}", row.side, *times, factor(result.growth, GROWTH_MAX), *best]


def write(measured: list[list[str]]) -> None:
    """Replaces the measured rows in RESULTS.md and keeps the others. Reports the rows outside the rule that no cause after the table names."""
    block = report.find_block(report.RESULTS, BLOCK)
    lines = {line[0]: line for line in (*report.cells(block[1]), *measured)}
    table = [lines[name] for name in (f"`{row.name}`" for row in ROWS) if name in lines]
    report.replace_block(report.RESULTS, BLOCK, report.markdown([HEADER, *table]))
    causes = block.string[block.end() :].split("\n## ")[0]
    if unexplained := [line[0] for line in table if "**" in "".join(line) and line[0] not in causes]:
        progress(f"{report.RESULTS.name} states no cause for {', '.join(unexplained)}")


def parse() -> argparse.Namespace:
    epilog = "rows: " + ", ".join(row.name for row in ROWS)
    parser = argparse.ArgumentParser(prog="benches/peers/costs", description=__doc__, epilog=epilog)
    parser.add_argument("rows", nargs="*", metavar="ROW", default=["*"], help="names or patterns such as 'http-*' (default: all)")
    parser.add_argument("--bin", type=Path, required=True, metavar="DIR", help="the directory that has cairn-broker and cairn")
    parser.add_argument("--also", action="append", default=[], metavar="NAME=DIR", help="another build, which takes turns with the first")
    parser.add_argument("--rounds", type=int, default=3, help="default: %(default)s")
    parser.add_argument("--output", choices=("text", "json"), default="text", help="a Markdown table, or one object for each row and build")
    parser.add_argument("--write", action="store_true", help="also put the figures of --bin into benches/RESULTS.md")
    options = parser.parse_args()
    if options.rounds < 1:
        parser.error("--rounds must be at least 1")
    if unknown := [pattern for pattern in options.rows if not fnmatch.filter((row.name for row in ROWS), pattern)]:
        parser.error(f"no row matches {unknown[0]}")
    options.builds = {MAIN: options.bin.resolve()}
    for name, _, directory in (each.partition("=") for each in options.also):
        if not directory or name in options.builds:
            parser.error(f"--also needs NAME=DIR, with a name that is neither repeated nor {MAIN}")
        options.builds[name] = Path(directory).resolve()
    for program in (directory / name for directory in options.builds.values() for name in ("cairn", "cairn-broker")):
        if not program.is_file():
            parser.error(f"{program} does not exist")
    return options


def main() -> None:
    options = parse()
    forget_settings()
    stop_on_signals()
    rows = [row for row in ROWS if any(fnmatch.fnmatch(row.name, pattern) for pattern in options.rows)]
    samples = measure(rows, options.builds, options.rounds)
    results = [(row, summarize(row, build, samples)) for row in rows for build in options.builds]
    if options.output == "json":
        for row, result in results:
            print(json.dumps({**asdict(result), "cpu_of": row.side, "small_input": row.size, "outside": result.is_outside}))
    else:
        print(report.markdown([HEADER, *(cells(row, result) for row, result in results)]))
    if options.write:
        write([cells(row, result) for row, result in results if result.build == MAIN])


if __name__ == "__main__":
    main()
