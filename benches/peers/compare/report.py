"""Renders the measurements as Markdown tables and an SVG chart."""

import math
from html import escape
from statistics import median

from workloads import Figures

# The figures of each round, by system. The first system is compared with the others.
Rounds = dict[str, list[Figures]]

KAFKA = "Kafka"
CHART_LEFT, CHART_CENTRE, CHART_WIDTH, ROW_HEIGHT = 10, 620, 900, 22
# Pixels for a factor of two, and the factor at which a bar ends.
DOUBLING_WIDTH, FACTOR_MAX = 55, 16


def number(value: float) -> str:
    """Three significant digits, without an exponent."""
    return f"{value:,.{max(0, 2 - math.floor(math.log10(value)))}f}" if value > 0 else "0"


def ratios(ours: list[Figures], theirs: list[Figures], label: str) -> list[float]:
    return [first[label] / second[label] for first, second in zip(ours, theirs, strict=True)]


def table(title: str, rounds: Rounds) -> str:
    (first, ours), *others = rounds.items()
    rows = [[title, *rounds, *(f"{first} ÷ {name}" for name, _ in others)]]
    for label in ours[0]:
        cells = [number(median(figures[label] for figures in runs)) for runs in rounds.values()]
        for each in (ratios(ours, theirs, label) for _, theirs in others):
            cells.append(f"{median(each):.2f} ({min(each):.2f} to {max(each):.2f})")
        rows.append([label, *cells])
    lines = ["| " + " | ".join(row) + " |" for row in rows]
    return "\n".join([lines[0], "|---" * len(rows[0]) + "|", *lines[1:]])


def chart(results: dict[str, Rounds]) -> str:
    """One bar per figure, on a logarithmic scale: the factor by which the first system is better than unsynced Kafka."""
    parts, y = [], 2 * ROW_HEIGHT

    def text(x: float, content: str, attributes: str = "") -> None:
        parts.append(f'<text x="{x:.0f}" y="{y}" {attributes}>{escape(content)}</text>')

    text(CHART_CENTRE - 8, "Kafka (not synced) is better", 'text-anchor="end"')
    text(CHART_CENTRE + 8, "Cairn (synced) is better")
    for title, rounds in results.items():
        if KAFKA not in rounds:
            continue
        y += ROW_HEIGHT + 6
        text(CHART_LEFT, title.replace("`", ""), 'font-weight="bold"')
        ours = next(iter(rounds.values()))
        for label in (label for label in ours[0] if not label.startswith("client")):
            ratio = median(ratios(ours, rounds[KAFKA], label))
            factor = ratio if label in ("records/s", "MiB/s") else 1 / ratio
            width = min(abs(math.log2(factor)), math.log2(FACTOR_MAX)) * DOUBLING_WIDTH
            x, colour = (CHART_CENTRE, "#2a7f62") if factor >= 1 else (CHART_CENTRE - width, "#c2571a")
            y += ROW_HEIGHT
            text(CHART_LEFT + 16, label)
            parts.append(f'<rect x="{x:.0f}" y="{y - 12}" width="{width:.0f}" height="15" fill="{colour}"/>')
            text(max(x + width, CHART_CENTRE) + 6, f"{max(factor, 1 / factor):.1f}×")
    height = y + ROW_HEIGHT
    return "\n".join(
        [
            f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {CHART_WIDTH} {height}" font-family="sans-serif" font-size="14">',
            '<rect width="100%" height="100%" fill="white"/>',
            f'<path d="M{CHART_CENTRE} {ROW_HEIGHT}V{height - 10}" stroke="#888"/>',
            *parts,
            "</svg>\n",
        ]
    )
