"""Ratios, verdicts, rendering and planning. Nothing here starts a server.

    python3 -m unittest discover -t benches/drivers -s benches/drivers/bench/table
"""

import contextlib
import io
import tempfile
import unittest
from pathlib import Path
from unittest import mock
from xml.etree import ElementTree

from system.harness.broker import HarnessError

from . import chart, cli, groups, measure, servers, text, verdict, warm_up
from . import report as reports
from .plan import PACE_MIN, Plan
from .procedures import PROCEDURES
from .report import Report, Result
from .servers import SEGMENT_BYTES
from .targets import (
    BATCH_RATE,
    COLUMNS,
    CONSUMED,
    CPU,
    DEFAULT_ROWS,
    DELETED,
    DISK,
    FLOOR,
    FROM_DISK,
    KAFKA_3,
    KAFKA_4,
    KAFKA_SYNC,
    OS,
    PAUSE,
    RATE_REACHED,
    RECORD_CPU,
    ROWS,
    SHARDED,
    THROUGHPUT,
    Line,
    Row,
)
from .topics import RETENTION_BYTES, Layout


def result(metric, by_column, **fields):
    rounds = zip(*by_column.values(), strict=True)
    return Result([{column: {metric: value} for column, value in zip(by_column, one, strict=True)} for one in rounds], **fields)


def report(rows, driver="uring"):
    return Report("abc", "a <small> machine", driver, rows=rows)


def cells(table, rows, metric):
    (line,) = (line for line in table(report(rows)) if f"| {metric} |" in line)
    return [cell.strip() for cell in line.split("|")[1:-1]]


SPEEDS = {KAFKA_3: [100, 110, 90], KAFKA_4: [200, 100, 250], OS: [500, 400, 600], DISK: [250, 250, 250]}
WITH_FLOOR = {"64k": result(THROUGHPUT, {**SPEEDS, FLOOR: [500] * 3})}


# These rows get targets of every kind, whatever the real ones are.
WITH_TARGETS = {
    "64k": Row("64 KB x4", (Line(THROUGHPUT, 2, 0.9, of_floor=(DISK,)), Line(CPU, 0.4, 0.45))),
    "16k": Row("16 KB x16", (Line(THROUGHPUT, 2.5, 1.3), Line(CPU, 0.33, 0.45))),
    "steady": Row("steady {rate} MB/s", (Line(CPU, 0.704, 0.683),)),
    "tail": Row("16 KB x16 at {rate} MB/s", (Line(PAUSE, 1, 1, floor_factor=1),)),
}


@mock.patch.dict(ROWS, WITH_TARGETS)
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
        speeds = result(THROUGHPUT, SPEEDS, errors={DISK: "gone"})
        self.assertEqual(verdict.score(speeds, OS, Line(THROUGHPUT)).value, 2.5)
        self.assertIsNone(verdict.is_met(speeds, DISK, Line(THROUGHPUT, 1, 1)))

    def test_a_failed_kafka_leaves_no_verdict_and_no_bar(self):
        rows = {"64k": result(THROUGHPUT, SPEEDS, errors={KAFKA_4: "gone"})}
        self.assertEqual(cells(text.verdict_table, rows, THROUGHPUT)[2:4], ["", "≥ 2x: no verdict (Kafka failed)"])
        self.assertEqual(cells(text.figure_table, rows, THROUGHPUT)[3:6], ["**failed**", "", "500"])
        self.assertNotIn("64 KB", chart.svg(report(rows)))
        self.assertIsNone(verdict.is_met(result(PAUSE, {OS: [5]}, errors={KAFKA_3: "gone"}), OS, ROWS["tail"].lines[0]))

    def test_a_fixed_rate_must_be_held(self):
        rows = {"steady": Result([{KAFKA_3: {CPU: 10}, OS: {CPU: 1, RATE_REACHED: 0.98},
                                   DISK: {CPU: 2, RATE_REACHED: 0.97}}], rate=40)}
        outcomes = [cell.partition(": ")[2] for cell in cells(text.verdict_table, rows, CPU)[3::2]]
        self.assertEqual(outcomes, ["met", "**missed** (rate not held)"])
        self.assertEqual(cells(text.figure_table, rows, CPU)[5:7], ["1 (0.10x)", "2† (0.20x)"])
        self.assertIn("† The fixed rate was not held", text.figures(report(rows)))
        drawing = chart.svg(report(rows))
        self.assertEqual([words in drawing for words in ("0.10x<", "0.20x", "rate not held")], [True, False, True])

    def test_a_kafka_below_the_rate_is_flagged(self):
        rows = {"steady": Result([{KAFKA_3: {CPU: 10, RATE_REACHED: 0.9}, OS: {CPU: 1, RATE_REACHED: 1}}], rate=10)}
        self.assertEqual(cells(text.verdict_table, rows, CPU)[3], "≤ 0.704x: met (Kafka: rate not held)")
        self.assertIn("0.10x*", chart.svg(report(rows)))

    def test_no_target_is_met_while_the_consumer_falls_behind(self):
        fast = {THROUGHPUT: 900, CPU: 1}
        tls = Result([{KAFKA_4: {THROUGHPUT: 100, CPU: 9}, OS: {**fast, CONSUMED: 0.94}, DISK: {**fast, CONSUMED: 0.95}}])
        for line in ROWS["16k"].lines:
            self.assertEqual([verdict.is_met(tls, column, line) for column in (OS, DISK)], [False, True])

    def test_a_target_of_the_floor_ignores_kafka(self):
        costs = result(CPU, {KAFKA_3: [1], OS: [4.4], DISK: [4.5], FLOOR: [4]})
        line = Line(CPU, 1.1, 1.1, of_floor=(OS, DISK))
        self.assertEqual([verdict.is_met(costs, column, line) for column in (OS, DISK)], [True, False])
        self.assertIsNone(verdict.is_met(result(THROUGHPUT, SPEEDS), DISK, ROWS["64k"].lines[0]))

    def test_pauses_in_most_rounds_miss_the_target_unless_kafka_or_the_floor_has_them_too(self):
        for kafka, floor, expected in ((50, 60, False), (50, 90, True), (80, 5, True)):
            pauses = result(PAUSE, {KAFKA_4: [kafka, 900, 5], OS: [5, 80, 500], FLOOR: [floor, 900, 5]})
            self.assertEqual(verdict.is_met(pauses, OS, ROWS["tail"].lines[0]), expected)

    def test_a_throughput_near_the_floor_meets_the_target_too(self):
        rates = result(BATCH_RATE, {KAFKA_4: [40], OS: [90], DISK: [89], FLOOR: [100]})
        self.assertEqual([verdict.is_met(rates, column, ROWS["keyed-16"].lines[0]) for column in (OS, DISK)], [True, False])

    def test_a_cost_near_the_floor_meets_the_target_too(self):
        for row in ("app-16", "app-256", "app-2000"):
            self.assertIn(FLOOR, PROCEDURES[row].columns)
            for kafka, expected in ((20, [True, False]), (50, [True, True])):
                costs = result(RECORD_CPU, {KAFKA_4: [kafka], OS: [13], DISK: [13.1], FLOOR: [10]})
                self.assertEqual([verdict.is_met(costs, column, ROWS[row].lines[0]) for column in (OS, DISK)], expected)


@mock.patch.dict(ROWS, WITH_TARGETS)
class Rendering(unittest.TestCase):
    def test_the_table_for_users_has_figures_and_ratios(self):
        expected = ["64 KB x4", "MB/s", "100", "200", "", "500 (2.50x)", "250 (1.25x)", "", "500"]
        self.assertEqual(cells(text.figure_table, WITH_FLOOR, THROUGHPUT), expected)
        self.assertNotRegex(text.figures(report(WITH_FLOOR)), "[Tt]arget|missed|†")

    def test_the_verdicts_have_ratios_ranges_and_targets(self):
        expected = ["64 KB x4", "MB/s",
                    "2.50x (2.40–4.00)", "≥ 2x: met", "1.25x (1.00–2.50)", "≥ 0.9x floor (is 0.50x): **missed**"]
        self.assertEqual(cells(text.verdict_table, WITH_FLOOR, THROUGHPUT), expected)
        self.assertIn("Targets: 1 met, 1 missed.", text.verdicts(report(WITH_FLOOR)))

    def test_both_tables_name_the_commit_and_the_machine(self):
        for render in (text.figures, text.verdicts):
            self.assertIn("at commit abc, on io_uring: a <small> machine.", render(report(WITH_FLOOR)))

    def test_many_shards_are_compared_with_the_kafka_that_does_not_sync(self):
        rows = {"64k": result(THROUGHPUT, {KAFKA_4: [200], KAFKA_SYNC: [900], SHARDED: [300]})}
        self.assertEqual(cells(text.figure_table, rows, THROUGHPUT)[3:8], ["200", "900", "", "", "300 (1.50x)"])

    def test_an_absolute_figure_has_no_ratio(self):
        self.assertEqual(cells(text.figure_table, {"cloud": result(THROUGHPUT, SPEEDS)}, THROUGHPUT)[5], "500")

    def test_failed_and_skipped_cells_say_so(self):
        failed, skipped = {"64k": result(THROUGHPUT, SPEEDS, errors={OS: "gone"})}, {"behind": Result(skipped="needs root")}
        self.assertEqual(cells(text.figure_table, failed, THROUGHPUT)[5], "**failed**")
        self.assertEqual(cells(text.figure_table, skipped, THROUGHPUT)[5], "needs root")
        self.assertEqual(cells(text.verdict_table, skipped, THROUGHPUT)[3], "≥ 0.9x: not measured")

    def test_epoll_is_named_in_the_header(self):
        self.assertIn("`os` on epoll", text.figures(report({}, "epoll")))
        self.assertNotIn("epoll", text.figures(report({})))

    def test_a_column_without_deletes_is_named(self):
        rows = {"64k": result(DELETED, {OS: [0, 1], DISK: [0, 0]}, expects_deletes=True)}
        self.assertEqual(list(text.notes(report(rows))), ["- Retention deleted no segment: 64 KB x4 (thalweg disk)."])

    def test_the_notes_tell_what_a_replay_read_from(self):
        notes = {0: "every broker read from memory", 0.5: "0% of the bytes for kafka 3.2.0, 50% for thalweg os"}
        for share, expected in notes.items():
            self.assertIn(expected, text.verdicts(report({"replay": result(FROM_DISK, {KAFKA_3: [0], OS: [share]})})))

    def test_the_notes_name_a_rate_that_kafka_did_not_sustain(self):
        self.assertIn("none of the probed rates", text.verdicts(report({"tail": Result(is_rate_sustained=False)})))

    def test_only_the_text_between_the_markers_is_replaced(self):
        with tempfile.TemporaryDirectory() as directory:
            path = Path(directory) / "page.md"
            path.write_text(f"before\n{text.BEGIN}\nold\n{text.END}\nafter\n", encoding="utf-8")
            page = text.between_markers(path, "new\n")
            self.assertEqual(page, f"before\n{text.BEGIN}\n\nnew\n\n{text.END}\nafter\n")
            for broken in ("", text.BEGIN, text.END + text.BEGIN, page + page):
                path.write_text(broken, encoding="utf-8")
                self.assertRaisesRegex(HarnessError, "page.md needs one line", text.between_markers, path, "new\n")

    def test_one_run_writes_the_figures_to_their_page_and_prints_the_verdicts(self):
        with tempfile.TemporaryDirectory() as directory:
            stored, saved = Path(directory) / "results.json", report(WITH_FLOOR)
            saved.save(stored)
            copies = {name: Path(directory) / name for name in ("FIGURES_PAGE", "CHART")}
            for name, copy in copies.items():
                copy.write_bytes(getattr(cli, name).read_bytes())
            with mock.patch.multiple(cli, ROOT=Path(directory), **copies), contextlib.redirect_stdout(io.StringIO()) as printed:
                self.assertEqual(cli.main(["--render", "--write-docs", "--json", str(stored)]), 0)
            page = copies["FIGURES_PAGE"].read_text(encoding="utf-8")
            self.assertIn(f"{text.BEGIN}\n\n{text.figures(saved)}\n{text.END}", page)
            self.assertIn(text.verdicts(saved), printed.getvalue())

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


class Measuring(unittest.TestCase):
    def test_only_the_largest_batches_have_one_request_in_flight(self):
        for row, expected in (("1m", 1), ("64k", 4)):
            with mock.patch.object(measure, "run") as run, mock.patch.object(measure, "produced"):
                PROCEDURES[row].measure(None, None)
            arguments = run.call_args.args[2]
            self.assertEqual(arguments[arguments.index("--in-flight") + 1], expected)

    def test_only_a_rate_that_was_held_is_reported_as_sustained(self):
        for limit, expected in ((950, (900, True)), (500, (450, True)), (100, (330, False))):
            def observed(subject, *_, limit=limit):
                return {RATE_REACHED: min(limit / subject.rate, 1)}

            with mock.patch.object(measure, "observed", observed):
                self.assertEqual(warm_up.sustained_rate([mock.Mock(column=KAFKA_3)], {KAFKA_3: 1000}, 1, None, None), expected)

    def test_a_creation_may_time_out_but_not_fail(self):
        with (mock.patch.object(servers.wire, "Connection"),
              mock.patch.object(servers.wire, "create_topic", side_effect=[servers.REQUEST_TIMED_OUT, 37])):
            servers.Server.create_topic(mock.Mock(), "topic", 2000, {})
            self.assertRaises(HarnessError, servers.Server.create_topic, mock.Mock(), "topic", 2000, {})

    def test_the_partitions_row_stops_its_load_before_the_disk_is_full(self):
        subject = mock.MagicMock(layouts=PROCEDURES["partitions"].layouts, round=0)
        subject.bed.check_space.side_effect = [None, HarnessError("full")]
        with mock.patch.object(measure, "Load") as load:
            load.return_value.process.poll.return_value = None
            self.assertRaisesRegex(HarnessError, "full", measure.partitions, subject, measure.Window(0, 1))
        load.return_value.discard.assert_called_once()

    def test_a_group_counts_only_what_it_has_committed(self):
        with mock.patch.object(groups.wire, "committed_offset", side_effect=[(0, 150), (0, -1), (0, -1), (0, -1)]):
            self.assertEqual(groups.committed_share(None, "group", "topic", [100, 100], [200, 200]), 0.25)
            self.assertRaises(HarnessError, groups.committed_share, None, "group", "topic", [100, 100], [200, 200])


class Planning(unittest.TestCase):
    PLAN = Plan([row for row in PROCEDURES if row in DEFAULT_ROWS], list(COLUMNS), rounds=3, scale=1,
                limit_s=cli.MINUTES * 60 - cli.RESERVE_S)

    def test_every_row_has_a_procedure(self):
        self.assertEqual(set(ROWS), set(PROCEDURES))

    def test_the_whole_table_fits_into_its_limit(self):
        self.assertEqual(self.PLAN.pace(0, 0), 1)

    def test_a_late_run_shortens_its_windows_to_end_at_the_limit(self):
        late = self.PLAN.limit_s - self.PLAN.remaining_s(4) + 60
        self.assertAlmostEqual(late + self.PLAN.remaining_s(4, self.PLAN.pace(4, late)), self.PLAN.limit_s)
        self.assertEqual(self.PLAN.pace(4, 10_000), PACE_MIN)

    def test_an_endurance_row_has_one_round_of_full_length(self):
        self.assertEqual((self.PLAN.rounds_of("cloud-keyed"), self.PLAN.window_of("cloud-keyed", PACE_MIN).seconds), (1, 300))

    def test_staggered_partitions_reach_their_first_deletion_one_after_the_other(self):
        layout = Layout(4, retention=True, staggered=True)
        missing = [SEGMENT_BYTES + RETENTION_BYTES // 4 - layout.initial_bytes(partition) for partition in range(4)]
        self.assertEqual(missing, [16 << 20, 48 << 20, 80 << 20, 112 << 20])

    def test_the_other_options_of_bench_kafka_do_not_select_the_table(self):
        for arguments in ([], ["--row=64k"], ["--skip-kafka", "--table"], ["--write-docs"], ["--all-rows"]):
            self.assertTrue(cli.is_selected(arguments), arguments)
        for arguments in (["--skip-kafka"], ["--rounds", "1"], ["--help"], ["--scenario", "x", "--", "--table"]):
            self.assertFalse(cli.is_selected(arguments), arguments)
