"""Renders the measurements as Markdown tables, and derives the chart and the README's table from the written tables."""

import itertools
import math
import re
from html import escape
from pathlib import Path
from statistics import median

from catalogue import WORKLOADS
from clusters import ROOT
from workloads import ASYNC_CAIRN, FLOOR, KAFKA, Figures

# The figures of each round, by system. The first system is compared with the others.
Rounds = dict[str, list[Figures]]
# The medians in a table, by system.
Medians = dict[str, Figures]
# A title and its medians.
Table = tuple[str, Medians]

PAGE, README = ROOT / "docs/reference/performance.md", ROOT / "README.md"
# Has the table of every workload without a marker on the page.
RESULTS = ROOT / "benches/RESULTS.md"
CAIRN = "Cairn"
# These workloads share one table on the page, in the block with this name.
VOLUME = "volume"
VOLUME_ROWS = [name for name in WORKLOADS if name.startswith("volume-")]
# The figures that the README repeats.
HEADLINES: dict[str, tuple[str, ...]] = {
    "small-1": ("records/s",),
    "steady-1": ("p99, ms",),
    "volume-12-1": ("MB/s",),
    "failover-3": ("pause, ms",),
    "slow-disk-200ms-3": ("p99 with the fault, ms",),
}
# The chart's columns, each with a pattern for the labels of its figures.
PANELS = {"rate": r"\w+/s$", "broker CPU": "broker CPU", "p50": "p50,", "p99": "p99,"}
PANEL_WIDTH, ROW_HEIGHT = 230, 22
# Pixels for a factor of two, and the factor at which a bar ends.
DOUBLING_WIDTH, FACTOR_MAX = 26, 16


def number(value: float) -> str:
    """Three significant digits, without an exponent."""
    return f"{value:,.{max(0, 2 - math.floor(math.log10(value)))}f}" if value > 0 else "0"


def ratio(ours: float, theirs: float) -> float:
    return ours / theirs if theirs else math.inf


def markdown(rows: list[list[str]]) -> str:
    lines = ["| " + " | ".join(row) + " |" for row in rows]
    return "\n".join([lines[0], "|---" * len(rows[0]) + "|", *lines[1:]])


def table(title: str, rounds: Rounds) -> str:
    """Ratios have columns of their own. With more than three systems, they are rows for the first and the last figure."""
    first, *others = rounds
    labels = list(rounds[first][0])

    def medians(label: str) -> list[str]:
        return [label, *(number(median(figures[label] for figures in runs)) for runs in rounds.values())]

    def ratios(label: str) -> list[str]:
        columns = ([ratio(ours[label], theirs[label]) for ours, theirs in zip(rounds[first], rounds[name], strict=True)] for name in others)
        return [f"{median(each):.2f}" + (f" ({min(each):.2f} to {max(each):.2f})" if len(each) > 1 else "") for each in columns]

    if len(rounds) <= 3:
        header = [title, *rounds, *(f"{first} ÷ {name}" for name in others)]
        return markdown([header, *(medians(label) + ratios(label) for label in labels)])
    compared = ([f"{label.split(',')[0]}, {first} ÷ column", "", *ratios(label)] for label in dict.fromkeys((labels[0], labels[-1])))
    return markdown([[title, *rounds], *map(medians, labels), *compared])


def cells(block: str) -> list[list[str]]:
    """The header and the rows of a Markdown table."""
    return [[cell.strip() for cell in line.split("|")[1:-1]] for line in block.splitlines() if line.startswith("| ")]


def parse_medians(header: list[str], rows: list[list[str]]) -> Medians:
    """Skips ratios and empty columns. The first column has the labels."""
    columns = {system: index for index, system in enumerate(header) if index and "÷" not in system and rows[0][index]}
    return {system: {row[0]: float(row[index].replace(",", "")) for row in rows if row[1]} for system, index in columns.items()}


def parse_table(block: str) -> Table:
    """Reads what `table` wrote."""
    header, *rows = cells(block)
    return header[0], parse_medians(header, rows)


def read_tables() -> dict[str, Table]:
    """The workloads that have a table of their own."""
    written = PAGE.read_text() + RESULTS.read_text()
    return {name: parse_table(block) for name, block in re.findall(r"<!-- ([\w-]+-\d) -->\n\n((?:\|.*\n)+)", written)}


def read_volume_rows() -> dict[str, Table]:
    """The workloads in the page's volume table. Each begins with a row that has its title."""
    lines = cells(find_block(PAGE, VOLUME)[1])
    starts = [index for index, line in enumerate(lines) if index and line[0]]
    names = {WORKLOADS[name].title: name for name in VOLUME_ROWS}
    tables = {}
    for start, end in itertools.pairwise([*starts, len(lines)]):
        title = lines[start][0]
        if name := names.get(title.split(" (")[0]):
            tables[name] = title, parse_medians(lines[0][1:], [line[1:] for line in lines[start:end]])
    return tables


def text(x: float, y: int, content: str, anchor: str = "start", weight: str = "normal") -> str:
    return f'<text x="{x:.0f}" y="{y}" text-anchor="{anchor}" font-weight="{weight}">{escape(content)}</text>'


def bar(x: float, y: int, medians: Medians, label: str) -> list[str]:
    """Cairn's bar and the floor's mark for one figure. Kafka is at `x`, and better is to the right."""
    ratios = {system: figures[label] / medians[KAFKA][label] for system, figures in medians.items()}
    scale = DOUBLING_WIDTH if label.endswith("/s") else -DOUBLING_WIDTH
    widths = {system: math.log2(min(max(ratio, 1 / FACTOR_MAX), FACTOR_MAX)) * scale for system, ratio in ratios.items()}
    width, factor = widths[CAIRN], max(ratios[CAIRN], 1 / ratios[CAIRN])
    colour = "#2a7f62" if width >= 0 else "#c2571a"
    left = x + min(0, width, widths.get(FLOOR, 5) - 5)
    parts = [
        f'<rect x="{x + min(0, width):.0f}" y="{y - 12}" width="{abs(width):.0f}" height="14" fill="{colour}"/>',
        f'<path d="M{x:.0f} {y - 15}v20" stroke="#888"/>',
        text(left - 5, y, f"{factor:.1f}×", "end"),
    ]
    if FLOOR in widths:
        parts.append(f'<path d="M{x + widths[FLOOR]:.0f} {y - 11}l6 6l-6 6l-6 -6z" stroke="white"/>')
    return parts


def chart(tables: list[Table]) -> str:
    """One row per workload. On a logarithmic scale, the factors by which Cairn and the floor differ from unsynced Kafka."""
    centres = {panel: (index + 0.6) * PANEL_WIDTH for index, panel in enumerate(PANELS)}
    y = 2 * ROW_HEIGHT + 8
    parts = [text(10, ROW_HEIGHT, "Cairn (bars) and the floor (◆), both synced, against unsynced Kafka (grey lines). Right is better.")]
    parts += [text(x, y, panel, "middle", "bold") for panel, x in centres.items()]
    for title, medians in tables:
        shown = [(x, label) for panel, x in centres.items() for label in medians.get(KAFKA, ()) if re.match(PANELS[panel], label)]
        if shown:
            y += 2 * ROW_HEIGHT + 6
            parts.append(text(10, y - ROW_HEIGHT, title.replace("`", "")))
            parts += [part for x, label in shown for part in bar(x, y, medians, label)]
    size = f"{len(PANELS) * PANEL_WIDTH + 30} {y + ROW_HEIGHT}"
    opening = f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {size}" font-family="sans-serif" font-size="14">'
    return "\n".join([opening, '<rect width="100%" height="100%" fill="white"/>', *parts, "</svg>\n"])


def summary(tables: dict[str, Table], labels: dict[str, tuple[str, ...]], systems: tuple[str, ...]) -> str:
    """One table with some figures of several workloads."""
    rows = [["load", "figure", *systems]]
    for name in (name for name in labels if name in tables):
        title, medians = tables[name]
        for index, label in enumerate(labels[name]):
            rows.append(["" if index else title, label, *(number(medians[system][label]) if system in medians else "" for system in systems)])
    return markdown(rows)


def find_block(file: Path, name: str) -> re.Match[str]:
    found = re.search(rf"<!-- {name} -->\n(.*?)<!-- end -->", file.read_text(), re.DOTALL)
    if found is None:
        raise RuntimeError(f"{file} has no marker <!-- {name} -->")
    return found


def replace_block(file: Path, name: str, block: str) -> None:
    found = find_block(file, name)
    file.write_text(f"{found.string[: found.start(1)]}\n{block}\n\n{found.string[found.end(1) :]}")


def write(name: str, block: str) -> None:
    """Replaces one workload's figures, and updates what derives from them."""
    if name in VOLUME_ROWS:
        rows = read_volume_rows() | {name: parse_table(block)}
        labels = {each: tuple(rows[each][1][CAIRN]) for each in VOLUME_ROWS if each in rows}
        replace_block(PAGE, VOLUME, summary(rows, labels, (CAIRN, ASYNC_CAIRN, KAFKA)))
    else:
        replace_block(PAGE if f"<!-- {name} -->" in PAGE.read_text() else RESULTS, name, block)
    tables = read_tables()
    PAGE.with_suffix(".svg").write_text(chart(list(tables.values())))
    replace_block(README, "headlines", summary(tables | read_volume_rows(), HEADLINES, (CAIRN, KAFKA)))
