"""Figures over rounds, ratios to the better Kafka, and whether they meet their targets."""

from dataclasses import dataclass
from statistics import median

from .report import Result
from .targets import CONSUMED, FLOOR, HIGHER_IS_BETTER, KAFKAS, KEPT_UP, RATE_HELD, RATE_REACHED, Line

SHORTFALLS = ((RATE_REACHED, RATE_HELD, "rate not held"), (CONSUMED, KEPT_UP, "consumer fell behind"))


@dataclass(frozen=True)
class Score:
    """A figure or a ratio, with the lowest and highest of its rounds."""

    value: float
    low: float
    high: float


def figure(result: Result, column: str, metric: str) -> float | None:
    """The median of the rounds, also of the longest pause: their maximum would show a single stall of the machine."""
    values = result.values(column, metric)
    return median(values) if values else None


def shortfall(result: Result, column: str) -> str:
    """Why the column did less work than the row asks for, which flatters its figures. Empty if it did all."""
    for metric, least, reason in SHORTFALLS:
        if (share := figure(result, column, metric)) is not None and share < least:
            return reason
    return ""


def has_kafka_failed(result: Result) -> bool:
    return any(column in result.errors for column in KAFKAS)


def better_kafka(result: Result, metric: str) -> str | None:
    """Chosen for each metric, so throughput and CPU may be compared with different versions. Unknown if one has failed."""
    if has_kafka_failed(result):
        return None
    figures = {column: value for column in KAFKAS if (value := figure(result, column, metric))}
    best = max if metric in HIGHER_IS_BETTER else min
    return best(figures, key=figures.__getitem__) if figures else None


def score(result: Result, column: str, line: Line) -> Score | None:
    """The figure itself, or its ratio to the better Kafka's."""
    if not line.absolute:
        return ratio_to(better_kafka(result, line.metric), result, column, line.metric)
    ours, values = figure(result, column, line.metric), result.values(column, line.metric)
    return None if ours is None else Score(ours, min(values), max(values))


def target_score(result: Result, column: str, line: Line) -> Score | None:
    """What the target of a line applies to."""
    return ratio_to(FLOOR, result, column, line.metric) if column in line.of_floor else score(result, column, line)


def ratio_to(base: str | None, result: Result, column: str, metric: str) -> Score | None:
    ours, theirs = figure(result, column, metric), figure(result, base, metric) if base else None
    if ours is None or not base or not theirs:
        return None
    pairs = zip(result.values(column, metric), result.values(base, metric), strict=False)
    ratios = [one / other for one, other in pairs if other] or [ours / theirs]
    return Score(ours / theirs, min(ratios), max(ratios))


def meets_target(result: Result, column: str, line: Line) -> bool | None:
    """None without a target, or without the measurements that it needs."""
    target, found = line.target(column), target_score(result, column, line)
    if target is None or found is None:
        return None
    return found.value >= target if line.metric in HIGHER_IS_BETTER else found.value <= target


def is_near_floor(result: Result, column: str, line: Line) -> bool:
    ours, floor = figure(result, column, line.metric), figure(result, FLOOR, line.metric)
    if line.floor_factor is None or ours is None or floor is None:
        return False
    return ours >= line.floor_factor * floor if line.metric in HIGHER_IS_BETTER else ours <= line.floor_factor * floor


def is_met(result: Result, column: str, line: Line) -> bool | None:
    """None if there is no verdict."""
    if has_kafka_failed(result):
        return None
    met = is_near_floor(result, column, line) or meets_target(result, column, line)
    return met and not shortfall(result, column)
