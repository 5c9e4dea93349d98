"""The rows of `bench-groups`, their targets, and the table."""

from dataclasses import dataclass
from statistics import median

THALWEG, KAFKA = "Thalweg", "Kafka 4.4.0"


@dataclass(frozen=True)
class Row:
    """The bounds apply to Thalweg's median: as a multiple of Kafka's if `is_relative`, and otherwise as it is."""

    name: str
    at_least: float | None = None
    at_most: float | None = None
    is_relative: bool = True


class QueueRows:
    def __init__(self, name: str) -> None:
        self.rate = Row(f"{name}: accepted records/s", at_least=2)
        self.cpu = Row(f"{name}: server CPU s per million records", at_most=0.5)
        self.load_busy = Row(f"{name}: load generator busy, %")


DRAIN, LIVE = QueueRows("backlog"), QueueRows("with producers")
PRODUCED = Row("with producers: produced records/s")
SETTLE = Row("settle: seconds until stable", at_most=1)
SETTLE_CPU = Row("settle: coordinator CPU s")
QUIET_P99 = Row("producer p99 alone, ms")
BUSY_P99 = Row("producer p99 while the group settles, ms")
P99_RATIO = Row("producer p99, settling / alone", at_most=1.5, is_relative=False)
Figures = dict[Row, float]


def number(value: float) -> str:
    return f"{value:,.0f}" if value >= 100 else f"{value:.3g}"


def cell(values: list[float]) -> str:
    return f"{number(median(values))} ({number(min(values))} to {number(max(values))})" if values else ""


def verdict(row: Row, ours: list[float], kafkas: list[float]) -> str:
    bound = row.at_least or row.at_most
    if bound is None or (row.is_relative and not kafkas):
        return ""
    value = median(ours) / (median(kafkas) if row.is_relative else 1)
    is_met, side = (value >= bound, "at least") if row.at_least else (value <= bound, "at most")
    return f"{'met' if is_met else 'MISSED'}: {value:.2f}x, target {side} {bound:g}x"


def table(rounds: dict[str, list[Figures]]) -> str:
    lines = [f"| median (range) | {THALWEG} | {KAFKA} | verdict |", "|---|--:|--:|---|"]
    for row in dict.fromkeys(row for figures in rounds[THALWEG] for row in figures):
        ours, kafkas = ([figures[row] for figures in rounds.get(name, []) if row in figures] for name in (THALWEG, KAFKA))
        lines.append(f"| {row.name} | {cell(ours)} | {cell(kafkas)} | {verdict(row, ours, kafkas)} |")
    return "\n".join(lines)
