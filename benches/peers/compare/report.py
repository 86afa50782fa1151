"""Renders the measurements as Markdown tables, and derives the chart and the README's table from the performance page."""

import math
import re
from html import escape
from pathlib import Path
from statistics import median

from clusters import ROOT
from workloads import FLOOR, KAFKA, NATS, SYNCED_NATS, Figures

# The figures of each round, by system. The first system is compared with the others.
Rounds = dict[str, list[Figures]]
# The medians in a table, by system.
Medians = dict[str, Figures]

PAGE, README = ROOT / "docs/reference/performance.md", ROOT / "README.md"
CAIRN = "Cairn"
# The README repeats the first figure of these tables.
HEADLINES = ("flood-small-1", "flood-batches-1", "flood-lone-1", "flood-small-3", "flood-batches-3")
# The chart's columns, each with a pattern for the labels of its figures.
PANELS = {"rate": r"\w+/s$", "broker CPU": "broker CPU", "p50": "p50,", "p99": "p99,"}
PANEL_WIDTH, ROW_HEIGHT = 230, 22
# Pixels for a factor of two, and the factor at which a bar ends.
DOUBLING_WIDTH, FACTOR_MAX = 26, 16


def number(value: float) -> str:
    """Three significant digits, without an exponent."""
    return f"{value:,.{max(0, 2 - math.floor(math.log10(value)))}f}" if value > 0 else "0"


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
        columns = ([ours[label] / theirs[label] for ours, theirs in zip(rounds[first], rounds[name], strict=True)] for name in others)
        return [f"{median(each):.2f} ({min(each):.2f} to {max(each):.2f})" for each in columns]

    if len(rounds) <= 3:
        header = [title, *rounds, *(f"{first} ÷ {name}" for name in others)]
        return markdown([header, *(medians(label) + ratios(label) for label in labels)])
    compared = ([f"{label.split(',')[0]}, {first} ÷ column", "", *ratios(label)] for label in dict.fromkeys((labels[0], labels[-1])))
    return markdown([[title, *rounds], *map(medians, labels), *compared])


def read_tables() -> dict[str, tuple[str, Medians]]:
    """The title and the medians of each table that `table` wrote to the page, by workload."""
    tables = {}
    for name, block in re.findall(r"<!-- ([\w-]+-\d) -->\n\n((?:\|.*\n)+)", PAGE.read_text()):
        header, _, *rows = ([cell.strip() for cell in line.split("|")[1:-1]] for line in block.splitlines())
        columns = {system: index for index, system in enumerate(header) if index and "÷" not in system}
        medians = {system: {row[0]: float(row[index].replace(",", "")) for row in rows if row[1]} for system, index in columns.items()}
        tables[name] = header[0], medians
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


def chart(tables: list[tuple[str, Medians]]) -> str:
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


def headlines(tables: list[tuple[str, Medians]]) -> str:
    systems = (CAIRN, KAFKA, NATS, SYNCED_NATS)
    rows = [["load", "figure", *systems]]
    for title, medians in tables:
        label = next(iter(medians[CAIRN]))
        rows.append([title, label, *(number(medians[system][label]) if system in medians else "" for system in systems)])
    return markdown(rows)


def replace_block(file: Path, name: str, block: str) -> None:
    content = file.read_text()
    found = re.search(rf"<!-- {name} -->\n(.*?)<!-- end -->", content, re.DOTALL)
    if found is None:
        raise RuntimeError(f"{file} has no marker <!-- {name} -->")
    file.write_text(f"{content[: found.start(1)]}\n{block}\n\n{content[found.end(1) :]}")


def write(name: str, block: str) -> None:
    """Replaces one marked block of the page, and updates what derives from the page."""
    replace_block(PAGE, name, block)
    tables = read_tables()
    PAGE.with_suffix(".svg").write_text(chart(list(tables.values())))
    replace_block(README, "headlines", headlines([tables[each] for each in HEADLINES if each in tables]))
