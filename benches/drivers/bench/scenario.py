"""A shipped scenario, or one from a file, on every column: `thalweg-loadgen sweep` in alternating rounds.

A round measures each point once on each column; the next round adds a repeat to the same sweeps. So all brokers see the
same hours of the machine, and a stored sweep of each is left behind for `compare` and `report`. Kafka runs all the time,
since its compiler needs that; Thalweg is started by each of its sweeps, since points may need other settings of it.
"""

import subprocess
import sys
from pathlib import Path

from system.harness.broker import HarnessError, ROOT, program
from bench import brokers
from bench.workloads import bare_writes_us

# Parameters of scenarios that Kafka does not know: its sweeps are without them.
OURS = ("durability", "shards")


def slug(name):
    return "".join(c if c.isalnum() or c in ".-" else "-" for c in name)


def _loadgen(*arguments, quiet=False, failures=False):
    """Runs it, and returns what it printed with `quiet`, or with `failures` whether all went well: code 1 says that a part did not."""
    output = subprocess.PIPE if quiet else None
    done = subprocess.run([program("thalweg-loadgen"), *map(str, arguments)], stdin=subprocess.DEVNULL, stdout=output, text=True, check=False)
    if done.returncode > (1 if failures else 0) or done.returncode < 0:
        raise HarnessError(f"thalweg-loadgen {arguments[0]} ended with code {done.returncode}")
    return done.returncode == 0 if failures else done.stdout


def _broker(bench, column):
    """Options of `sweep` that say what to measure."""
    if column.broker == "kafka":
        made = bench.brokers[column.server]
        return ["--bootstrap-server", made.bootstrap, "--server-pid", made.pid, "--without", ",".join(OURS)]
    settings = [part for pair in brokers.settings(column.driver).items() for part in ("--server-set", "=".join(pair))]
    return ["--server-bin", program("thalweg-server"), "--server-config", ROOT / "config/server.properties",
            "--server-cpus", bench.options.server_cpus, "--data", bench.work / "swept", *settings]


def _sweep(bench, scenario, column, out, *more):
    options = bench.options
    topic = [part for pair in column.topic.items() for part in ("--topic-config", "=".join(pair))]
    return ["sweep", "--scenario", scenario, *_broker(bench, column), "--label", column.name, "--cpus", options.load_cpus,
            "--duration", f"{options.seconds}s", "--out", out, *topic, *options.sweep, *more]


def _columns(bench, scenario, out):
    """Where the scenario itself varies `durability`, one column of Thalweg has them all."""
    columns = [c for c in bench.options.columns if not c.sustained]
    ours = brokers.Column("thalweg", "thalweg")
    if all(c.broker == "kafka" for c in columns) or "durability=" not in _loadgen(*_sweep(bench, scenario, ours, out, "--plan-only"), quiet=True):
        return columns
    return [c for c in columns if c.broker == "kafka"] + [
        brokers.Column(f"thalweg {driver}".strip(), "thalweg", driver=driver)
        for driver in dict.fromkeys(c.driver for c in columns if c.broker != "kafka")]


def measure(bench, target):
    """Each scenario in a directory of its own. 1 if a measurement failed."""
    outs = {scenario: target / f"bench-{slug(Path(scenario).stem)}" for scenario in bench.options.scenario}
    # A scenario that cannot be swept should say so before Kafka is warmed up.
    columns = {scenario: _columns(bench, scenario, out) for scenario, out in outs.items()}
    bench.start([c for c in bench.options.columns if c.broker == "kafka"])
    bench.warm_kafka()
    return max([_measure_one(bench, scenario, columns[scenario], out) for scenario, out in outs.items()])


def _measure_one(bench, scenario, columns, out):
    """All rounds, then the comparison of each column with the first, and one report of all."""
    places = {c.name: out / slug(c.name) for c in columns}
    failed = set()
    for number in range(bench.options.rounds):
        turned = columns[number % len(columns):] + columns[: number % len(columns)]
        for column in turned:
            brokers.settle(bench.options.pause)
            # A disk that its host holds back, or that others use, shows here and not as a difference of brokers.
            bare = bare_writes_us(bench.work, 0.3)
            print(f"{scenario}, round {number + 1} of {bench.options.rounds}: {column.name}; a bare 4 KiB durable write takes "
                  f"{bare[len(bare) // 2]:.0f} us, at most {bare[-1] / 1000:.1f} ms", flush=True)
            fresh = ["--fresh"] if number == 0 else []
            arguments = _sweep(bench, scenario, column, places[column.name], "--repeats", number + 1, *fresh)
            # What failed is tried again in the next round.
            (failed.discard if _loadgen(*arguments, failures=True) else failed.add)(column.name)
    for column in columns[1:]:
        print(f"\n{column.name} beside {columns[0].name}")
        compared = out / f"{slug(column.name)}-beside-{slug(columns[0].name)}.json"
        print(_loadgen("compare", places[columns[0].name], places[column.name], "--json", compared, quiet=True), flush=True)
    title = f"{scenario}: {', '.join(places)}"
    print(_loadgen("report", *places.values(), "--out", out / "report.html", "--title", title, "--details", quiet=True), flush=True)
    for name in sorted(failed):
        print(f"{scenario}, {name}: not every point was measured, see {places[name]}/sweep.log", file=sys.stderr)
    return 1 if failed else 0
