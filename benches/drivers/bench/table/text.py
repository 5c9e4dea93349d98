"""A report as Markdown: its figures for docs/performance.md, and its verdicts for the driver's output."""

from collections.abc import Callable, Iterator
from pathlib import Path

from bench.results import figure as number
from system.harness.broker import HarnessError

from . import verdict
from .report import Report, Result
from .targets import (
    COLUMNS,
    CONSUMED,
    DELETED,
    FLOOR,
    FROM_DISK,
    FROM_DISK_AGAIN,
    HIGHER_IS_BETTER,
    JIT_SHARE,
    KEPT_UP,
    LOAD_BUSY,
    OURS,
    RATE_REACHED,
    ROWS,
    SHARDS,
    THALWEGS,
    Line,
)

BEGIN, END = "<!-- bench-kafka: begin -->", "<!-- bench-kafka: end -->"
DRIVERS = {"uring": "io_uring", "epoll": "epoll"}
SHORTFALL_MARK = "†"
# A share of the consumed bytes that came from the disk.
FROM_MEMORY_BELOW = 0.01
DOUBTS: tuple[tuple[str, str, Callable[[float], bool]], ...] = (
    ("The load generator used over 90 % of its core", LOAD_BUSY, lambda share: share > 0.9),
    ("The rate was more than 2 % off the fixed rate", RATE_REACHED, lambda share: abs(share - 1) > 0.02),
    ("A consumer fell behind", CONSUMED, lambda share: share < KEPT_UP),
    ("Kafka's JIT compiler took over 10 % of its CPU time", JIT_SHARE, lambda share: share > 0.1),
)


def title(name: str, result: Result) -> str:
    return ROWS[name].title.format(rate=number(result.rate) if result.rate else "?")


def measured(report: Report) -> list[tuple[str, Result]]:
    """In the order of the table, which is not that of the run."""
    return [(name, report.rows[name]) for name in ROWS if name in report.rows]


def figure_cell(result: Result, column: str, line: Line) -> str:
    if column in result.errors:
        return "**failed**"
    if result.skipped and column in THALWEGS:
        return result.skipped
    value = verdict.figure(result, column, line.metric)
    if value is None:
        return ""
    cell = number(value) + (SHORTFALL_MARK if verdict.shortfall(result, column) else "")
    found = verdict.score(result, column, line) if column in OURS and not line.absolute else None
    return f"{cell} ({ratio(found.value)}x)" if found else cell


def ratio(value: float) -> str:
    return f"{value:.2f}" if value < 10 else number(value)


def score_cell(result: Result, column: str, line: Line) -> str:
    found = verdict.score(result, column, line)
    if found is None:
        return ""
    if line.absolute:
        return f"{number(found.value)} ({number(found.low)}–{number(found.high)})"
    # With as many digits as a target has.
    value = f"{found.value:.3f}" if found.value < 1 else ratio(found.value)
    return f"{value}x ({ratio(found.low)}–{ratio(found.high)})"


def target_cell(result: Result, column: str, line: Line) -> str:
    target = line.target(column)
    if target is None:
        found = verdict.ratio_to(FLOOR, result, column, line.metric)
        return f"none ({ratio(found.value)}x floor)" if found else ""
    stated = f"{'≥' if line.metric in HIGHER_IS_BETTER else '≤'} {target:.3g}{'' if line.absolute else 'x'}"
    if column in line.of_floor:
        found = verdict.target_score(result, column, line)
        stated += f" floor (is {ratio(found.value)}x)" if found else " floor"
    if line.floor_factor:
        stated += " or floor" if line.floor_factor == 1 else f" or {line.floor_factor:g}x floor"
    return f"{stated}: {outcome(result, column, line)}"


def outcome(result: Result, column: str, line: Line) -> str:
    met = verdict.is_met(result, column, line)
    if met is None:
        return "no verdict (Kafka failed)" if verdict.has_kafka_failed(result) else "not measured"
    word = "met" if met else "**missed**"
    if reason := verdict.shortfall(result, column):
        return f"{word} ({reason})"
    reason = "" if line.absolute or column in line.of_floor else kafkas_shortfall(result, line.metric)
    return f"{word} ({reason})" if reason else word


def kafkas_shortfall(result: Result, metric: str) -> str:
    """That of the Kafka which this metric is compared with."""
    kafka = verdict.better_kafka(result, metric)
    reason = verdict.shortfall(result, kafka) if kafka else ""
    return reason and f"Kafka: {reason}"


def table(report: Report, titles: list[str], alignment: str, cells: Callable[[Result, Line], list[str]]) -> Iterator[str]:
    yield f"| load | metric | {' | '.join(titles)} |"
    yield "|---|---|" + f"{alignment}|" * len(titles)
    for name, result in measured(report):
        for index, line in enumerate(ROWS[name].lines):
            yield "| " + " | ".join(["" if index else title(name, result), line.metric, *cells(result, line)]) + " |"


def figure_table(report: Report) -> Iterator[str]:
    suffix = " on epoll" if report.io_driver == "epoll" else ""
    titles = ["Kafka 3.2.0", "Kafka 4.4.0", "Kafka 4.4.0, synced", f"`os`{suffix}", f"`disk`{suffix}",
              f"`disk`, {SHARDS} shards{suffix}", "floor"]
    return table(report, titles, "---:", lambda result, line: [figure_cell(result, column, line) for column in COLUMNS])


def verdict_table(report: Report) -> Iterator[str]:
    def cells(result: Result, line: Line) -> list[str]:
        return [cell(result, column, line) for column in THALWEGS for cell in (score_cell, target_cell)]

    return table(report, ["`os` (range)", "`os` target", "`disk` (range)", "`disk` target"], "---", cells)


def origin(report: Report) -> str:
    runs = len({result.run for _, result in measured(report)})
    source = f"One run of {report.seconds / 60:.0f} minutes" if runs <= 1 else f"{runs} separate runs"
    return f"{source} at commit {report.commit}, on {DRIVERS[report.io_driver]}: {report.machine}."


def places(report: Report, applies: Callable[[Result, str], bool]) -> str:
    """The rows and columns for which something holds."""
    found = ((title(name, result), [one for one in COLUMNS if applies(result, one)]) for name, result in measured(report))
    return "; ".join(f"{row} ({', '.join(columns)})" for row, columns in found if columns)


def is_doubtful(metric: str, is_bad: Callable[[float], bool]) -> Callable[[Result, str], bool]:
    return lambda result, column: (value := verdict.figure(result, column, metric)) is not None and is_bad(value)


def deleted_nothing(result: Result, column: str) -> bool:
    counts = result.values(column, DELETED)
    return result.expects_deletes and column != FLOOR and bool(counts) and not any(counts)


def read_source(result: Result, metric: str) -> str:
    """Where the consumed bytes came from. Empty for a row that does not tell."""
    shares = {column: share for column in COLUMNS if (share := verdict.figure(result, column, metric)) is not None}
    if not shares:
        return ""
    if max(shares.values()) < FROM_MEMORY_BELOW:
        return "every broker read from memory"
    return "the disk supplied " + ", ".join(f"{share:.0%} of the bytes for {column}" if not index else f"{share:.0%} for {column}"
                                            for index, (column, share) in enumerate(shares.items()))


def notes(report: Report) -> Iterator[str]:
    """What limits the meaning of a figure."""
    checks = [(text, is_doubtful(metric, is_bad)) for text, metric, is_bad in DOUBTS]
    checks += [("Retention deleted no segment", deleted_nothing),
               ("A first attempt failed, and the row was repeated", lambda result, column: column in result.earlier_errors)]
    for text, applies in checks:
        if where := places(report, applies):
            yield f"- {text}: {where}."
    for name, result in measured(report):
        if not result.is_rate_sustained:
            yield f"- Kafka held none of the probed rates, and this is the lowest: {title(name, result)}."
    for name, result in measured(report):
        for metric, which in ((FROM_DISK, ""), (FROM_DISK_AGAIN, ", read again")):
            if source := read_source(result, metric):
                yield f"- {title(name, result)}{which}: {source}."


def paragraphs(*parts: str) -> str:
    return "\n\n".join(part for part in parts if part) + "\n"


def figures(report: Report) -> str:
    """What users read. Of the notes it keeps one, because a column that did less work is not comparable."""
    legend = "Figures are medians of the rounds. Ratios (x) are to the better Kafka that does not sync."
    lines = "\n".join(figure_table(report))
    footnote = f"{SHORTFALL_MARK} The fixed rate was not held, or the consumer fell behind." if SHORTFALL_MARK in lines else ""
    return paragraphs(f"{origin(report)}\n{legend}", lines, footnote)


def verdicts(report: Report) -> str:
    outcomes = [verdict.is_met(result, column, line)
                for name, result in measured(report) for line in ROWS[name].lines for column in THALWEGS]
    summary = f"{origin(report)}\nTargets: {outcomes.count(True)} met, {outcomes.count(False)} missed."
    return paragraphs(summary, "\n".join(verdict_table(report)), "\n".join(notes(report)))


def between_markers(path: Path, content: str) -> str:
    """The text of a page, with `content` in place of what is between its markers."""
    page = path.read_text(encoding="utf-8")
    if page.count(BEGIN) != 1 or page.count(END) != 1 or page.index(END) < page.index(BEGIN):
        raise HarnessError(f"{path} needs one line {BEGIN} and, after it, one line {END}")
    return f"{page[:page.index(BEGIN)]}{BEGIN}\n\n{content}\n{page[page.index(END):]}"
