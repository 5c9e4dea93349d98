"""Ratios, verdicts, rendering and planning. Nothing here starts a server.

    python3 -m unittest discover -t benches/drivers -s benches/drivers/bench/table
"""

import tempfile
import unittest
from pathlib import Path
from xml.etree import ElementTree

from broker import HarnessError

from . import chart, cli, text, verdict
from . import report as reports
from .plan import PACE_MIN, Plan
from .procedures import PROCEDURES
from .report import Report, Result
from .servers import SEGMENT_BYTES
from .targets import COLUMNS, CPU, DELETED, DISK, FLOOR, KAFKA_3, KAFKA_4, OS, PAUSE, ROWS, THROUGHPUT, Line
from .topics import RETENTION_BYTES, Layout


def result(metric, by_column, **fields):
    rounds = zip(*by_column.values(), strict=True)
    return Result([{column: {metric: value} for column, value in zip(by_column, one, strict=True)} for one in rounds], **fields)


def report(rows, driver="uring"):
    return Report("abc", "a <small> machine", driver, rows=rows)


def cells(rows, metric):
    (line,) = (line for line in text.table(report(rows)) if f"| {metric} |" in line)
    return [cell.strip() for cell in line.split("|")[1:-1]]


SPEEDS = {KAFKA_3: [100, 110, 90], KAFKA_4: [200, 100, 250], OS: [500, 400, 600], DISK: [250, 250, 250]}


class Verdicts(unittest.TestCase):
    def test_throughput_is_compared_with_the_faster_kafka(self):
        found = verdict.score(result(THROUGHPUT, SPEEDS), OS, Line(THROUGHPUT))
        self.assertEqual(found, verdict.Score(2.5, 2.4, 4))

    def test_cpu_is_compared_with_the_cheaper_kafka(self):
        found = verdict.score(result(CPU, {KAFKA_3: [2], KAFKA_4: [4], OS: [1]}), OS, Line(CPU))
        self.assertEqual(found.value, 0.5)

    def test_a_target_is_met_at_its_limit_and_missed_beyond(self):
        speeds, line = result(THROUGHPUT, SPEEDS), Line(THROUGHPUT, 2.5, 1.26)
        self.assertEqual([verdict.is_met(speeds, column, line) for column in (OS, DISK)], [True, False])
        costs, line = result(CPU, {KAFKA_3: [4], OS: [1], DISK: [1.01]}), Line(CPU, 0.25, 0.25)
        self.assertEqual([verdict.is_met(costs, column, line) for column in (OS, DISK)], [True, False])

    def test_without_kafka_a_ratio_has_no_verdict(self):
        self.assertIsNone(verdict.is_met(result(THROUGHPUT, {OS: [500]}), OS, Line(THROUGHPUT, 2, 2)))

    def test_the_rounds_of_a_failed_column_do_not_count(self):
        speeds = result(THROUGHPUT, SPEEDS, errors={KAFKA_4: "gone", DISK: "gone"})
        self.assertEqual(verdict.score(speeds, OS, Line(THROUGHPUT)).value, 5)
        self.assertIsNone(verdict.is_met(speeds, DISK, Line(THROUGHPUT, 1, 1)))

    def test_the_floor_is_a_second_way_to_meet_the_steady_target(self):
        costs = result(CPU, {KAFKA_3: [10], OS: [5], DISK: [5.1], FLOOR: [4]})
        self.assertEqual([verdict.is_met(costs, column, ROWS["steady"].lines[0]) for column in (OS, DISK)], [True, False])

    def test_one_long_pause_misses_the_target_unless_the_floor_has_it_too(self):
        line = ROWS["tail"].lines[1]
        self.assertFalse(verdict.is_met(result(PAUSE, {OS: [5, 80, 5], FLOOR: [60, 5, 5]}), OS, line))
        self.assertTrue(verdict.is_met(result(PAUSE, {OS: [5, 80, 5], FLOOR: [90, 5, 5]}), OS, line))
        self.assertTrue(verdict.is_met(result(PAUSE, {OS: [5, 50, 5], FLOOR: [5, 5, 5]}), OS, line))


class Rendering(unittest.TestCase):
    def test_a_line_has_figures_ratios_ranges_and_verdicts(self):
        expected = ["64 KB x4", "MB/s", "100", "200", "500", "250", "",
                    "2.50x (2.40–4.00)", "≥ 2.5x: met", "1.25x (1.00–2.50)", "≥ 1.3x: **missed**"]
        self.assertEqual(cells({"64k": result(THROUGHPUT, SPEEDS)}, THROUGHPUT), expected)

    def test_failed_and_skipped_cells_say_so(self):
        self.assertEqual(cells({"64k": result(THROUGHPUT, SPEEDS, errors={OS: "gone"})}, THROUGHPUT)[4], "**failed**")
        skipped = cells({"cloud": Result(skipped="needs root")}, THROUGHPUT)
        self.assertEqual((skipped[4], skipped[8]), ("needs root", "≥ 112: not measured"))

    def test_epoll_is_named_in_the_header(self):
        self.assertIn("`os` on epoll", text.markdown(report({}, "epoll")))
        self.assertNotIn("epoll", text.markdown(report({})))

    def test_a_column_without_deletes_is_named(self):
        rows = {"64k": result(DELETED, {OS: [0, 1], DISK: [0, 0]}, expects_deletes=True)}
        self.assertEqual(list(text.notes(report(rows))), ["- Retention deleted no segment: 64 KB x4 (thalweg disk)."])

    def test_only_the_text_between_the_markers_is_replaced(self):
        page = text.between_markers(f"before\n{text.BEGIN}\nold\n{text.END}\nafter\n", "new\n")
        self.assertEqual(page, f"before\n{text.BEGIN}\n\nnew\n\n{text.END}\nafter\n")
        for broken in ("", text.BEGIN, text.END + text.BEGIN, page + page):
            self.assertRaises(HarnessError, text.between_markers, broken, "new\n")

    def test_the_performance_page_has_its_markers(self):
        self.assertIn("new", text.between_markers(cli.PAGE.read_text(encoding="utf-8"), "new"))

    def test_bars_are_proportional_and_text_is_escaped(self):
        drawing = ElementTree.fromstring(chart.svg(report({"64k": result(THROUGHPUT, SPEEDS)})))
        os, disk = ([float(one.get("width")) for one in drawing if one.get("fill") == chart.COLORS[column]][-1]
                    for column in (OS, DISK))
        self.assertEqual(os, 2 * disk)
        self.assertIn("a <small> machine", "".join(drawing.itertext()))

    def test_results_survive_saving_and_other_files_are_refused(self):
        with tempfile.TemporaryDirectory() as directory:
            path, saved = Path(directory) / "results.json", report({"64k": result(THROUGHPUT, SPEEDS)})
            saved.save(path)
            self.assertEqual(reports.load(path), saved)
            for other in ("", "[]", '{"rounds": []}', '{"format": 2}'):
                path.write_text(other, encoding="utf-8")
                self.assertRaises(HarnessError, reports.load, path)


class Planning(unittest.TestCase):
    PLAN = Plan(list(PROCEDURES), list(COLUMNS), rounds=3, scale=1, limit_s=25 * 60 - cli.RESERVE_S)

    def test_every_row_has_a_procedure(self):
        self.assertEqual(set(ROWS), set(PROCEDURES))

    def test_the_whole_table_fits_into_its_limit(self):
        self.assertEqual(self.PLAN.pace(0, 0), 1)

    def test_a_late_run_shortens_its_windows_to_end_at_the_limit(self):
        late = self.PLAN.limit_s - self.PLAN.remaining_s(4) + 60
        self.assertAlmostEqual(late + self.PLAN.remaining_s(4, self.PLAN.pace(4, late)), self.PLAN.limit_s)
        self.assertEqual(self.PLAN.pace(4, 10_000), PACE_MIN)

    def test_staggered_partitions_reach_their_first_deletion_one_after_the_other(self):
        layout = Layout(4, retention=True, staggered=True)
        missing = [SEGMENT_BYTES + RETENTION_BYTES // 4 - layout.initial_bytes(partition) for partition in range(4)]
        self.assertEqual(missing, [16 << 20, 48 << 20, 80 << 20, 112 << 20])

    def test_the_other_options_of_bench_kafka_do_not_select_the_table(self):
        for arguments in ([], ["--row=64k"], ["--skip-kafka", "--table"], ["--write-docs"]):
            self.assertTrue(cli.is_selected(arguments), arguments)
        for arguments in (["--skip-kafka"], ["--rounds", "1"], ["--help"], ["--scenario", "x", "--", "--table"]):
            self.assertFalse(cli.is_selected(arguments), arguments)
