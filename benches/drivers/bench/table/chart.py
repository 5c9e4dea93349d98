"""A report as an SVG bar chart: throughput and CPU time, relative to the better Kafka.

The chart has its own white background, so it reads the same on light and dark pages.
"""

import math
from collections.abc import Iterator
from dataclasses import dataclass
from html import escape

from . import verdict
from .report import Report, Result
from .targets import BATCH_RATE, CPU, DISK, KAFKA_SYNC, OS, OURS, RECORD_CPU, ROWS, SHARDED, SHARDS, THROUGHPUT, Line
from .text import DRIVERS, kafkas_shortfall, measured, ratio, title

WIDTH, TOP, ROW_HEIGHT, BAR_HEIGHT, FOOTER, FOOTNOTE = 880, 116, 66, 13, 34, 14
LABELS_RIGHT, PANEL_WIDTH = 214, 270
INK, MUTED, STRIPE = "#1f2328", "#59636e", "#f3f5f7"
COLORS = {OS: "#56b4e9", DISK: "#0b5cad", SHARDED: "#009e73", KAFKA_SYNC: "#8c959f"}
BARS = (*OURS, KAFKA_SYNC)
LEGEND = {OS: "Thalweg, durability=os (page cache, as Kafka)", DISK: "Thalweg, durability=disk (synced)",
          SHARDED: f"The same, {SHARDS} shards sharing the cores with the load", KAFKA_SYNC: "Kafka, flush.messages=1 (synced)"}


@dataclass(frozen=True)
class Panel:
    # A row has at most one of them.
    metrics: tuple[str, ...]
    heading: str
    left: int

    def metric_of(self, row: str) -> str:
        return next((line.metric for line in ROWS[row].lines if line.metric in self.metrics), self.metrics[0])


PANELS = (Panel((THROUGHPUT, BATCH_RATE), "Throughput (higher is better)", 226),
          Panel((CPU, RECORD_CPU), "Broker CPU time (lower is better)", 556))


def label(x: float, y: float, words: str, attributes: str = "") -> str:
    return f'<text x="{x:.1f}" y="{y:.1f}" {attributes}>{escape(words)}</text>'


def box(x: float, y: float, width: float, height: float, color: str) -> str:
    return f'<rect x="{x:.1f}" y="{y:.1f}" width="{width:.1f}" height="{height:.1f}" fill="{color}"/>'


def ratios(name: str, result: Result, metric: str) -> dict[str, float]:
    """By column. Empty if the row does not compare this metric with Kafka, or if a Kafka has failed."""
    if not any(line.metric == metric and not line.absolute for line in ROWS[name].lines):
        return {}
    return {column: found.value for column in BARS if (found := verdict.score(result, column, Line(metric)))}


def bars(panel: Panel, rows: list[tuple[str, Result]]) -> Iterator[str]:
    values = [ratios(name, result, panel.metric_of(name)) for name, result in rows]
    unit = PANEL_WIDTH / (math.ceil(4 * max([1, *(value for row in values for value in row.values())])) / 4)
    kafka, bottom = panel.left + unit, TOP + len(rows) * ROW_HEIGHT
    yield label(panel.left, TOP - 26, panel.heading, 'font-weight="600" font-size="14"')
    yield label(kafka, TOP - 7, "Kafka = 1", f'text-anchor="middle" font-size="12" fill="{MUTED}"')
    yield f'<path d="M{kafka:.1f} {TOP - 3}V{bottom}" stroke="{MUTED}" stroke-dasharray="3 3"/>'
    for index, (row, (name, result)) in enumerate(zip(values, rows, strict=True)):
        top = TOP + index * ROW_HEIGHT + 4
        if not row and result.rate and THROUGHPUT in panel.metrics:
            yield label(kafka + 8, top + 18, "fixed rate", f'font-size="12" fill="{MUTED}"')
        for column, value in row.items():
            y, end = top + BARS.index(column) * (BAR_HEIGHT + 2), panel.left + value * unit
            if reason := verdict.shortfall(result, column):
                yield label(panel.left, y + 11, reason, f'font-size="12" fill="{COLORS[column]}"')
                continue
            yield box(panel.left, y, value * unit, BAR_HEIGHT, COLORS[column])
            # Hides the dashed line where it would cross the number.
            yield box(end + 2, y, 38, BAR_HEIGHT, "#fff" if index % 2 else STRIPE)
            mark = "*" if kafkas_shortfall(result, panel.metric_of(name)) else ""
            yield label(end + 4, y + 11, f"{ratio(value)}x{mark}", 'font-size="12"')


def legend() -> Iterator[str]:
    for index, column in enumerate(BARS):
        left, top = PANELS[index % 2].left, 20 + 20 * (index // 2)
        yield box(left, top, BAR_HEIGHT, BAR_HEIGHT, COLORS[column])
        yield label(left + 19, top + 11, LEGEND[column])


def svg(report: Report) -> str:
    rows = [(name, result) for name, result in measured(report)
            if any(ratios(name, result, panel.metric_of(name)) for panel in PANELS)]
    is_flagged = any(ratios(name, result, panel.metric_of(name)) and kafkas_shortfall(result, panel.metric_of(name))
                     for name, result in rows for panel in PANELS)
    height = TOP + len(rows) * ROW_HEIGHT + FOOTER + is_flagged * FOOTNOTE
    parts = [f'<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{height}" viewBox="0 0 {WIDTH} {height}" '
             f'role="img" font-family="Helvetica, Arial, sans-serif" font-size="13" fill="{INK}">',
             "<title>Throughput and CPU time of Thalweg, relative to Apache Kafka</title>",
             f'<rect width="{WIDTH}" height="{height}" rx="8" fill="#fff"/>', *legend()]
    for index, (name, result) in enumerate(rows):
        top = TOP + index * ROW_HEIGHT
        if index % 2 == 0:
            parts.append(box(8, top, WIDTH - 16, ROW_HEIGHT, STRIPE))
        parts.append(label(LABELS_RIGHT, top + ROW_HEIGHT / 2 + 4, title(name, result), 'text-anchor="end"'))
    parts += [part for panel in PANELS for part in bars(panel, rows)]
    footer = f"Relative to the better Kafka measured (3.2.0, 4.4.0). {DRIVERS[report.io_driver]}; {report.machine}."
    parts.append(label(16, height - 13, footer, f'font-size="11" fill="{MUTED}"'))
    if is_flagged:
        words = "* Kafka did not hold the rate, or its consumer fell behind."
        parts.append(label(16, height - 13 - FOOTNOTE, words, f'font-size="11" fill="{MUTED}"'))
    return "\n".join([*parts, "</svg>"]) + "\n"
