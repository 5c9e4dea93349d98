"""Which rows and columns a run has, and how long it takes."""

from dataclasses import dataclass

from . import warm_up
from .measure import Window
from .procedures import PROCEDURES
from .targets import KAFKAS
from .testbed import Deployment

# A run that is late shortens its remaining measurements, but not below this share.
PACE_MIN = 0.4
# The share of its limit that a row's warm-up takes on average.
WARM_SHARE = 0.6
KAFKA_START_S = 10
CLUSTER_START_S = 25
CLEANUP_S = 10
# On average, until a rate is found that Kafka sustains.
PROBES = 3


def family(row: str) -> Deployment:
    """The rows of a family share their servers."""
    deployment = PROCEDURES[row].deployment
    return Deployment.SINGLE if deployment is Deployment.UNPINNED else deployment


@dataclass(frozen=True)
class Plan:
    rows: list[str]
    columns: list[str]
    rounds: int
    scale: float
    limit_s: float
    tail_rate: float | None = None

    def columns_of(self, row: str) -> list[str]:
        return [column for column in PROCEDURES[row].columns if column in self.columns]

    def rounds_of(self, row: str) -> int:
        return 1 if PROCEDURES[row].is_endurance else self.rounds * PROCEDURES[row].rounds_factor

    def window_of(self, row: str, pace: float) -> Window:
        procedure = PROCEDURES[row]
        seconds = procedure.window.seconds * (1 if procedure.is_endurance else pace)
        return Window(procedure.window.run_in_s * self.scale, seconds * self.scale)

    def row_s(self, row: str, pace: float = 1) -> float:
        """With servers that are already warm. `pace` shortens only the windows."""
        procedure, columns = PROCEDURES[row], self.columns_of(row)
        if procedure.lacks():
            return 0
        kafkas = sum(column in KAFKAS for column in columns)
        window = self.window_of(row, pace)
        measurement = window.run_in_s + window.seconds + procedure.overhead_s
        warm = kafkas * (procedure.warm_s * WARM_SHARE * self.scale + procedure.overhead_s) if procedure.warm_s else 0
        probes = PROBES * (warm_up.PROBE.seconds * self.scale + procedure.overhead_s) if procedure.full_load_row and kafkas else 0
        return len(columns) * (procedure.setup_s + self.rounds_of(row) * measurement) + warm + probes

    def start_s(self, deployment: Deployment) -> float:
        """To start and warm up the servers of a family."""
        rows = [row for row in self.rows if family(row) is deployment and not PROCEDURES[row].lacks()]
        kafkas = {column for row in rows for column in self.columns_of(row) if column in KAFKAS}
        if not kafkas:
            return 0
        steps = (*warm_up.STEPS[deployment], *(warm_up.FETCHES if any(PROCEDURES[row].replays for row in rows) else ()))
        start_s = CLUSTER_START_S if deployment is Deployment.CLUSTER else KAFKA_START_S * len(kafkas)
        return start_s + warm_up.duration_s(steps) * self.scale

    def remaining_s(self, first: int = 0, pace: float = 1) -> float:
        """From the row with this index on."""
        started = {family(row) for row in self.rows[:first]}
        starts = sum(self.start_s(deployment) for deployment in {family(row) for row in self.rows[first:]} - started)
        return starts + sum(self.row_s(row, pace) for row in self.rows[first:]) + CLEANUP_S

    def pace(self, first: int, elapsed_s: float) -> float:
        """The share of their windows that the remaining rows get, so that the run ends within its limit."""
        fixed, whole = self.remaining_s(first, 0), self.remaining_s(first)
        if elapsed_s + whole <= self.limit_s or whole == fixed:
            return 1
        return max((self.limit_s - elapsed_s - fixed) / (whole - fixed), PACE_MIN)
