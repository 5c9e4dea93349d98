"""The results of a run, as they are stored in JSON."""

import json
from dataclasses import asdict, dataclass, field
from pathlib import Path

from system.harness.broker import HarnessError

FORMAT = 1
Metrics = dict[str, float]


@dataclass
class Result:
    """One row. Each round maps columns to their metrics."""

    rounds: list[dict[str, Metrics]] = field(default_factory=list)
    # Why a column has failed.
    errors: dict[str, str] = field(default_factory=dict)
    # The same for a first attempt, which this result replaces.
    earlier_errors: dict[str, str] = field(default_factory=dict)
    # What this machine lacks for the row.
    skipped: str = ""
    rate: float = 0
    # False if Kafka held none of the probed rates.
    is_rate_sustained: bool = True
    expects_deletes: bool = False
    window_seconds: float = 0
    seconds: float = 0
    # When the run began that measured it.
    run: str = ""

    def values(self, column: str, metric: str) -> list[float]:
        if column in self.errors:
            return []
        return [one[column][metric] for one in self.rounds if metric in one.get(column, {})]


@dataclass
class Report:
    commit: str
    machine: str
    io_driver: str
    command: list[str] = field(default_factory=list)
    rows: dict[str, Result] = field(default_factory=dict)
    seconds: float = 0
    disk_bytes_peak: int = 0

    def save(self, path: Path) -> None:
        partial = path.with_name(path.name + ".part")
        partial.write_text(json.dumps({"format": FORMAT, **asdict(self)}, indent=1) + "\n", encoding="utf-8")
        partial.replace(path)


def load(path: Path) -> Report:
    try:
        stored = json.loads(path.read_text(encoding="utf-8-sig"))
        if stored.pop("format") != FORMAT:
            raise ValueError(f"its format is not {FORMAT}")
        return Report(**{**stored, "rows": {name: Result(**row) for name, row in stored["rows"].items()}})
    except (OSError, ValueError, KeyError, TypeError, AttributeError) as error:
        raise HarnessError(f"cannot read {path} as the results of `bench-kafka --table`: {error}") from error
