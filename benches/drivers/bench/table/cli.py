"""Measures the table of docs/performance.md and draws the README's chart: Kafka 3.2.0 and 4.4.0, Thalweg with durability=os
and disk, and the bare io_uring floor, on this machine's disk while retention deletes segments.

    bench-kafka                                  the default rows, in about an hour
    bench-kafka --write-docs                     the same, written to docs/performance.md and docs/charts
    bench-kafka --all-rows                       also groups, TLS, the Java client and more
    bench-kafka --row 64k --skip-kafka           one row, without the JVMs
    bench-kafka --row tls --update               measures one row again, and keeps the other stored rows
    bench-kafka --render --write-docs            writes the stored results without measuring

Results are saved after each row, with the tables (.md) and the chart (.svg) beside them. The exit code is 1 if a measurement
failed; a missed target is not a failure. THALWEG_SERVER, THALWEG_LOADGEN and THALWEG_FLOOR name the programs, which default to
the release build. benches/README.md describes the rows.
"""

import argparse
import math
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
from dataclasses import replace
from pathlib import Path

from bench.ownership import claim
from system.harness.broker import ROOT, HarnessError, program

from . import chart, measure, text
from . import report as reports
from .plan import Plan
from .procedures import PROCEDURES
from .report import Report
from .run import Run
from .servers import Floor, cpu_set
from .targets import COLUMNS, DEFAULT_ROWS, FLOOR, KAFKAS, OS, ROWS
from .testbed import Deployment, Testbed

SELECTING = ("--table", "--row", "--all-rows", "--scale", "--render", "--write-docs")
FIGURES_PAGE = ROOT / "docs/performance.md"
CHART = ROOT / "docs/charts/kafka-comparison.svg"
FREE_GB_MIN = 20
# The row `partitions` deletes nothing, and writes about this much.
PARTITIONS_GB = 20
MINUTES = 70
# For the last row, which may take longer than estimated.
RESERVE_S = 45
SIGNALS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)


def is_selected(arguments: list[str]) -> bool:
    """Whether a command line of bench-kafka asks for the table. What follows `--` belongs to a sweep."""
    own = arguments[:arguments.index("--")] if "--" in arguments else arguments
    return not arguments or any(argument.partition("=")[0] in SELECTING for argument in own)


def positive(word: str) -> float:
    if not 0 < float(word) < math.inf:
        raise argparse.ArgumentTypeError("must be above 0")
    return float(word)


def cpu_list(word: str) -> str:
    if not re.fullmatch(r"\d+(-\d+)?(,\d+(-\d+)?)*", word) or not cpu_set(word) or not cpu_set(word) <= os.sched_getaffinity(0):
        raise argparse.ArgumentTypeError(f"{word} is not a list of available cores, such as 0 or 0,2-3")
    return word


def parse(arguments: list[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser("bench-kafka", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    option = parser.add_argument
    option("--table", action="store_true", help="selects this mode if no other option does")
    option("--row", action="append", choices=ROWS, metavar="NAME", help=f"only this row; may be repeated: {', '.join(ROWS)}")
    option("--all-rows", dest="row", action="store_const", const=list(ROWS), help="also the optional rows")
    option("--column", action="append", choices=COLUMNS, metavar="NAME", help=f"only this column, likewise: {', '.join(COLUMNS)}")
    option("--skip-kafka", action="store_true", help="leave both Kafka columns out")
    option("--skip-floor", action="store_true", help="leave the floor out")
    option("--rounds", type=int, default=3, choices=range(1, 100), metavar="N", help="rounds of a row (3); 4x for pauses")
    option("--scale", type=positive, default=1, metavar="FACTOR", help="multiplies all measurement and warm-up times (1)")
    option("--minutes", type=positive, help="a late run shortens its windows to end in time (70, or none for longer runs)")
    option("--tail-rate", type=positive, metavar="MB/S", help="rate of the `tail` rows (Kafka's highest, or 300 without Kafka)")
    option("--io-driver", choices=("auto", "uring", "epoll"), default="auto", help="auto uses epoll if uring fails, and says so")
    option("--server-cpus", type=cpu_list, default="0", metavar="LIST", help="cores of the server (0)")
    option("--load-cpus", type=cpu_list, default="1", metavar="LIST", help="cores of the load (1)")
    option("--data", type=Path, default=ROOT / "target", metavar="DIR", help="a directory on the disk to measure (target)")
    option("--json", type=Path, default=ROOT / "target/bench-table.json", metavar="FILE", help="(target/bench-table.json)")
    option("--update", action="store_true", help="keep the stored rows that this run does not measure")
    option("--render", action="store_true", help="measure nothing, and render the stored results")
    option("--write-docs", action="store_true",
           help=f"write the figures to docs/performance.md, and the chart to {CHART.relative_to(ROOT)}")
    return parser.parse_args(arguments)


def output(*command: object) -> str:
    try:
        return subprocess.run(list(map(str, command)), cwd=ROOT, capture_output=True, text=True, check=False).stdout.strip()
    except OSError:
        return ""


def machine(data: Path) -> str:
    model = re.search(r"^model name\s*: (.*)", Path("/proc/cpuinfo").read_text(encoding="utf-8"), re.MULTILINE)
    file_system = " on ".join(output("df", "--output=fstype,source", data).split()[-2:])
    memory = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") / 2**30
    cpu = model[1] if model else os.uname().machine
    return f"{os.cpu_count()} cores of {cpu}, {memory:.0f} GiB, Linux {os.uname().release.partition('-')[0]}, {file_system}"


def choose_driver(bed: Testbed, wanted: str) -> None:
    """Thalweg never gets io.driver=auto, so the table names the driver that was measured."""
    bed.driver = "epoll" if wanted == "epoll" else "uring"
    try:
        bed.server(OS, Deployment.SINGLE)
    except HarnessError as error:
        if wanted != "auto":
            raise
        print(f"Thalweg does not start on io_uring, so this run measures EPOLL, without the floor: {error}", flush=True)
        bed.driver = "epoll"
        bed.server(OS, Deployment.SINGLE)
    bed.discard_servers()


def make_plan(options: argparse.Namespace, without_floor: bool) -> Plan:
    left_out = [*KAFKAS] * options.skip_kafka + [FLOOR] * (options.skip_floor or without_floor)
    columns = [column for column in options.column or COLUMNS if column not in left_out]
    wanted = [row for row in PROCEDURES if row in (options.row or DEFAULT_ROWS)]
    rows = [row for row in wanted if set(columns) & set(PROCEDURES[row].columns)]
    if not rows:
        raise HarnessError("none of the chosen rows has one of the chosen columns")
    plan = Plan(rows, columns, options.rounds, options.scale, (options.minutes or MINUTES) * 60 - RESERVE_S, options.tail_rate)
    return plan if options.minutes or plan.remaining_s() <= plan.limit_s else replace(plan, limit_s=math.inf)


def install_kafka(plan: Plan) -> None:
    columns = {column for row in plan.rows for column in plan.columns_of(row)}
    versions = {column.split()[1] for column in columns if column in KAFKAS}
    versions |= {measure.JAVA_VERSION} if "java" in plan.rows else set()
    # Thalweg's cluster uses the ZooKeeper of this release.
    versions |= {"3.2.0"} if any(PROCEDURES[row].deployment is Deployment.CLUSTER for row in plan.rows) else set()
    for version in sorted(versions):
        if subprocess.run([ROOT / "scripts/install-kafka", version], stdin=subprocess.DEVNULL, check=False).returncode:
            raise HarnessError(f"Kafka {version} is not installed")


def check_requirements(options: argparse.Namespace) -> None:
    for name in ("thalweg-server", "thalweg-loadgen"):
        program(name)
    if not shutil.which("openssl"):
        raise HarnessError("openssl is missing; install it")
    options.data.mkdir(parents=True, exist_ok=True)
    needed = FREE_GB_MIN + PARTITIONS_GB * ("partitions" in (options.row or ()))
    if (free := shutil.disk_usage(options.data).free / 1e9) < needed:
        raise HarnessError(f"{options.data} has {free:.0f} GB free, and the run needs {needed}; use --data")


def run_rows(options: argparse.Namespace, bed: Testbed) -> tuple[Report, list[str]]:
    """The report, and the rows that this run has measured."""
    stored = reports.load(options.json) if options.update else None
    choose_driver(bed, options.io_driver)
    if stored and stored.io_driver != bed.driver:
        raise HarnessError(f"{options.json} was measured on {stored.io_driver}, not on {bed.driver}; leave --update out")
    plan = make_plan(options, without_floor=bed.driver == "epoll" and options.io_driver == "auto")
    if any(FLOOR in plan.columns_of(row) for row in plan.rows) and not os.access(Floor.program(), os.X_OK):
        raise HarnessError(f"{Floor.program()} is missing; run `{Floor.BUILD}`, set THALWEG_FLOOR, or pass --skip-floor")
    install_kafka(plan)
    commit = output("git", "describe", "--always", "--dirty") or "unknown"
    if stored and commit not in stored.commit.split(" and "):
        commit = f"{stored.commit} and {commit}"
    report = Report(commit, machine(options.data.resolve()), bed.driver, sys.argv, stored.rows if stored else {})
    print(f"{len(plan.rows)} rows on {text.DRIVERS[bed.driver]}, estimated {plan.remaining_s() / 60:.1f} minutes", flush=True)
    Run(plan, bed, report, lambda: report.save(options.json)).all_rows()
    return report, plan.rows


def logs_of(results: Path) -> Path:
    return results.with_name(results.stem + "-logs")


def claim_outputs(results: Path) -> None:
    """The names of the other outputs are derived from --json, so they may be taken: /tmp/kafka.json gives /tmp/kafka-logs."""
    for rendered in (results.with_suffix(".md"), results.with_suffix(".svg")):
        if rendered.exists() and not results.exists():
            raise HarnessError(f"{rendered} is no earlier result, and would be overwritten. Move it, or choose another --json")
    claim(logs_of(results), "bench-kafka", "--json")


def keep_logs(bed: Testbed, directory: Path) -> None:
    """Replaces the logs of the previous run, in the directory that `claim_outputs` has marked."""
    for old in directory.glob("*.log"):
        old.unlink()
    for log in bed.logs():
        shutil.copy(log, directory)


def measure_table(options: argparse.Namespace) -> tuple[Report, list[str]]:
    claim_outputs(options.json)
    check_requirements(options)
    for number in SIGNALS:
        signal.signal(number, signal.default_int_handler)
    with tempfile.TemporaryDirectory(prefix="bench.", dir=options.data.resolve()) as work:
        bed = Testbed(Path(work), options.server_cpus, options.load_cpus)
        try:
            return run_rows(options, bed)
        finally:
            for number in SIGNALS:
                signal.signal(number, signal.SIG_IGN)
            bed.discard_servers()
            keep_logs(bed, logs_of(options.json))


def render(report: Report, options: argparse.Namespace) -> None:
    figures, verdicts, drawing = text.figures(report), text.verdicts(report), chart.svg(report)
    tables = f"{figures}\n{verdicts}"
    files = {options.json.with_suffix(".md"): tables, options.json.with_suffix(".svg"): drawing}
    print(f"\n{tables}")
    if options.write_docs:
        files |= {FIGURES_PAGE: text.between_markers(FIGURES_PAGE, figures), CHART: drawing}
    for path, content in files.items():
        path.write_text(content, encoding="utf-8")
    print(f"results: {options.json}\nwritten: {', '.join(map(str, files))}")


def main(arguments: list[str]) -> int:
    options = parse(arguments)
    if options.write_docs:
        # A page without its markers should fail before the run, not after it.
        text.between_markers(FIGURES_PAGE, "")
    if options.render:
        render(reports.load(options.json), options)
        return 0
    try:
        report, rows = measure_table(options)
    except KeyboardInterrupt:
        print(f"bench-kafka: interrupted; finished rows, if any, are in {options.json}", file=sys.stderr)
        return 130
    render(report, options)
    print(f"took {report.seconds / 60:.1f} minutes, and at most {report.disk_bytes_peak / 1e9:.1f} GB of disk")
    failures = [f"{row}, {column}: {error}" for row in rows
                for errors in (report.rows[row].earlier_errors, report.rows[row].errors) for column, error in errors.items()]
    for failure in failures:
        print(f"bench-kafka: FAILED {failure}", file=sys.stderr)
    if failures:
        print(f"bench-kafka: the logs are in {logs_of(options.json)}", file=sys.stderr)
    return 1 if failures else 0
