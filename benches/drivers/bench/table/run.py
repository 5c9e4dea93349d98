"""Runs the rows in alternating rounds. A column that fails is left out of its row, and everything else continues."""

import contextlib
import time
from collections.abc import Callable, Iterator
from dataclasses import replace

from bench.results import figure as number

from . import measure, verdict, warm_up
from .measure import Window
from .plan import Plan, family
from .procedures import PROCEDURES, Procedure
from .report import Report, Result
from .servers import Server
from .targets import FLOOR, KAFKAS, THROUGHPUT
from .testbed import Subject, Testbed

# A row in which a broker failed is repeated once, if the remaining rows then keep this share of their windows.
RETRY_PACE_MIN = 0.7


class Run:
    def __init__(self, plan: Plan, bed: Testbed, report: Report, save: Callable[[], None]) -> None:
        self.plan, self.bed, self.report, self.save = plan, bed, report, save
        self.began, self.name = time.monotonic(), time.strftime("%Y-%m-%dT%H:%M:%S%z")
        self.warm: set[Server] = set()
        self.warm_fetches: set[Server] = set()

    def elapsed_s(self) -> float:
        return time.monotonic() - self.began

    def say(self, words: str) -> None:
        minutes, seconds = divmod(int(self.elapsed_s()), 60)
        print(f"{minutes:2}:{seconds:02} {words}", flush=True)

    def all_rows(self) -> None:
        plan = self.plan
        for index, row in enumerate(plan.rows):
            if index and family(row) is not family(plan.rows[index - 1]):
                self.bed.discard_servers()
            result = self.row(index)
            if set(result.errors) - {FLOOR} and plan.pace(index, self.elapsed_s()) >= RETRY_PACE_MIN:
                self.say(f"{row}: repeating the row")
                self.row(index, result.errors)

    def row(self, index: int, earlier_errors: dict[str, str] | None = None) -> Result:
        name, began = self.plan.rows[index], self.elapsed_s()
        procedure, pace = PROCEDURES[name], self.plan.pace(index, began)
        window = self.plan.window_of(name, pace)
        result = Result(earlier_errors=earlier_errors or {}, skipped=procedure.lacks(), rate=procedure.rate, run=self.name,
                        expects_deletes=procedure.layouts[0].staggered, window_seconds=window.seconds)
        left = f"about {self.plan.remaining_s(index, pace) / 60:.1f} minutes left"
        self.say(f"== {name}: {result.skipped or left}" + (f"; late, so its windows are cut to {pace:.0%}" if pace < 1 else ""))
        columns = [] if result.skipped else self.plan.columns_of(name)
        result.rounds = [{} for _ in range(self.plan.rounds_of(name))]
        for together in [[column] for column in columns] if procedure.is_sequential else [columns]:
            self.rounds(name, self.prepare(procedure, together, result), window, result)
            if procedure.is_sequential:
                self.bed.discard_servers()
        result.seconds = self.elapsed_s() - began
        self.report.rows[name] = result
        self.report.seconds, self.report.disk_bytes_peak = self.elapsed_s(), self.bed.disk_bytes_peak
        self.save()
        return result

    @contextlib.contextmanager
    def guarded(self, result: Result, *columns: str) -> Iterator[None]:
        """Records any failure as that of these columns."""
        try:
            yield
        except Exception as error:
            for column in columns:
                result.errors[column] = f"{type(error).__name__}: {error}"
                self.say(f"FAILED {column}: {result.errors[column]}")
            self.bed.keep_logs()

    def prepare(self, procedure: Procedure, columns: list[str], result: Result) -> list[Subject]:
        servers: dict[str, Server] = {}
        for column in columns:
            with self.guarded(result, column):
                servers[column] = self.bed.server(column, procedure.deployment, procedure.floor_writes_once)
        self.warm_new_jvms(procedure, servers, result)
        subjects = []
        for column, server in servers.items():
            with self.guarded(result, column):
                subjects.append(self.bed.subject(column, server, procedure.layouts, procedure.shares_cores))
        kafkas = [subject for subject in subjects if subject.column in KAFKAS]
        if procedure.replays:
            self.warm_fetch_paths(kafkas, result)
        if procedure.full_load_row:
            self.choose_rate(procedure, kafkas, result)
        for subject in subjects:
            subject.rate = result.rate
        for subject in kafkas if procedure.warm_s else ():
            with self.guarded(result, subject.column):
                warm_up.until_compiled(subject, procedure.warm_up or procedure.measure, procedure.warm_s * self.plan.scale)
        return subjects

    def warm_new_jvms(self, procedure: Procedure, servers: dict[str, Server], result: Result) -> None:
        cold = {column: server for column, server in servers.items() if column in KAFKAS and server not in self.warm}
        if not cold:
            return
        steps = warm_up.STEPS[procedure.deployment]
        self.say(f"warming up {' and '.join(cold)} for {warm_up.duration_s(steps) * self.plan.scale:.0f} s")
        with self.guarded(result, *cold):
            subjects = [self.bed.subject(column, server, (warm_up.LAYOUT,), shares_cores=True) for column, server in cold.items()]
            warm_up.warm(subjects, steps, self.plan.scale)
            self.warm.update(cold.values())

    def warm_fetch_paths(self, kafkas: list[Subject], result: Result) -> None:
        cold = [subject for subject in kafkas if subject.server not in self.warm_fetches]
        if not cold:
            return
        self.say(f"warming up Kafka's fetch path for {warm_up.duration_s(warm_up.FETCHES) * self.plan.scale:.0f} s")
        with self.guarded(result, *(subject.column for subject in cold)):
            warm_up.warm([replace(subject, load_cpus=self.bed.all_cpus) for subject in cold], warm_up.FETCHES, self.plan.scale)
            self.warm_fetches.update(subject.server for subject in cold)

    def choose_rate(self, procedure: Procedure, kafkas: list[Subject], result: Result) -> None:
        if self.plan.tail_rate or not kafkas:
            result.rate = self.plan.tail_rate or result.rate
            return
        full_load = self.report.rows.get(procedure.full_load_row, Result())
        maxima = {column: verdict.figure(full_load, column, THROUGHPUT) for column in KAFKAS}
        with self.guarded(result, *(subject.column for subject in kafkas)):
            result.rate, result.is_rate_sustained = warm_up.sustained_rate(
                kafkas, maxima, self.plan.scale, PROCEDURES[procedure.full_load_row].measure, procedure.measure)
            self.say(f"Kafka {'sustains' if result.is_rate_sustained else 'does not even sustain'} {result.rate} MB/s")

    def rounds(self, name: str, subjects: list[Subject], window: Window, result: Result) -> None:
        for index, measured in enumerate(result.rounds):
            # The order rotates, so that no column is always first.
            first = index * len(subjects) // len(result.rounds)
            for subject in subjects[first:] + subjects[:first]:
                if subject.column in result.errors:
                    continue
                subject.round = index
                with self.guarded(result, subject.column):
                    metrics = measured[subject.column] = measure.observed(subject, window, PROCEDURES[name].measure)
                    shown = ", ".join(f"{metric} {number(value)}" for metric, value in metrics.items())
                    self.say(f"{name}, round {index + 1}, {subject.column}: {shown}")
