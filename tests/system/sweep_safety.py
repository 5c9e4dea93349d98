"""Checks that a sweep touches only what it created, with the real server and a real etcd. instrument-check runs it.

Every broker, etcd and directory here is the test's own. The one that stands for production runs on loopback too.
"""

import json
import os
import shutil
import signal
import subprocess
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from system.harness.broker import ROOT, Server, program, spawn
from system.harness.expectation import await_true, expect

LIGHT = ["--rate", "200/s", "--warmup", "0s", "--pause", "0", "--repeats", "1"]
SHORT = [*LIGHT, "--duration", "300ms"]
LONG = [*LIGHT, "--duration", "10m"]
TIMEOUT_S = 120

Words = Sequence[str | Path]


def command(out: Path, options: Words) -> list[str]:
    target = [] if "--bootstrap-server" in options else ["--server-bin", program("thalweg-server")]
    return [program("thalweg-loadgen"), "sweep", *target, "--out", str(out), *map(str, options)]


def sweep(out: Path, options: Words, code: int = 0) -> str:
    """Runs a sweep that must exit with `code`, and returns its output."""
    # etcd refuses to start if a variable and a flag name the same setting.
    environment = {**os.environ, "ETCD_NAME": "production"}
    done = subprocess.run(command(out, options), stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=TIMEOUT_S,
                          check=False, env=environment)
    expect(done.returncode == code, f"the sweep in {out} exited with {done.returncode}: {done.stdout}{done.stderr}")
    return done.stdout + done.stderr


def results(out: Path) -> list[Any]:
    return [json.loads(path.read_text()) for path in sorted((out / "results").glob("*.json"))]


def processes_using(directory: Path) -> list[list[str]]:
    """The command lines that name a path below `directory`."""
    found = []
    for path in Path("/proc").glob("[0-9]*/cmdline"):
        try:
            words = path.read_text(errors="replace").split("\0")
        except OSError:
            continue  # The process has exited.
        if any(f"{directory}/" in word for word in words):
            found.append(words)
    return found


def runs(work: Path) -> list[list[str]]:
    return [words for words in processes_using(work) if words[1:3] == ["run", "--bootstrap-server"]]


def production_file(production: Server, work: Path) -> str:
    """Every address is the running broker's. With its security, cluster or tiering keys, a broker would not start."""
    return f"""broker.id=7
listeners=CLIENT://{production.bootstrap}
advertised.\\
    listeners : CLIENT://{production.bootstrap}
listener.security.protocol.map=CLIENT:SASL_SSL
inter.broker.listener.name=CLIENT
ssl.keystore.location={work}/missing.p12
ssl.keystore.password=very-secret
sasl.enabled.mechanisms=SCRAM-SHA-512
authorizer.class.name=kafka.security.authorizer.AclAuthorizer
etcd.endpoints=http://{production.bootstrap}
metrics.listener={production.bootstrap}
log.dirs={production.directory}
remote.log.storage.system.enable=true
rsm.config.storage.root={work}/bucket
delete.topic.enable=false
default.replication.factor=3
min.insync.replicas=2
num.shards=1
log.segment.bytes=1234567
"""


def beside_production(work: Path, production: Server) -> None:
    """With production's file, on production's disk, and with the user's own files in --out."""
    out = work / "beside"
    out.mkdir()
    mine = {"server.properties": production_file(production, work)}
    mine.update(dict.fromkeys(["server.log", "report.html", "running.json"], "mine"))
    for name, text in mine.items():
        (out / name).write_text(text)
    disk = work / "link"
    disk.symlink_to(production.directory.parent)
    files: Words = ["--server-config", out / "server.properties", "--data", disk]
    said = sweep(out, [*files, "--fresh", "--set", "server.cache.bytes=32MiB", *SHORT])
    expect(all(text in said for text in ("advertised.listeners", "min.insync.replicas=1", f"{out}/report-2.html")), said)
    expect(all((out / name).read_text() == text for name, text in mine.items()), f"a file of the user in {out} was changed")
    expect(list(disk.iterdir()) == [disk / production.directory.name], f"--data holds {list(disk.iterdir())}")
    expect("sweep-" not in production.log.read_text(), f"production got a topic, see {production.log}")
    expect(not (work / "bucket").exists(), "the object store was used")
    (result,) = results(out)
    expect(result["config"]["topic_settings"]["segment.bytes"] == "1234567", f"a tuning key was lost: {result['config']}")
    server = result["sweep"]["server"]
    expect(server["effective_settings"] == {"cache.bytes": "33554432"}, f"the broker reported {server['effective_settings']}")
    derived = Path(server["command"][1])
    expect(derived.stat().st_mode & 0o077 == 0 and "very-secret" not in derived.read_text(), f"{derived} is not private")


def leaves_no_topics(work: Path, running: Server) -> None:
    """On a running cluster, after Ctrl-C and after kill -9."""

    def partitions() -> list[Path]:
        return [path for path in running.directory.glob("sweep-*") if not path.name.endswith("-delete")]

    for ending in (signal.SIGINT, signal.SIGKILL):
        out = work / ending.name
        options = ["--bootstrap-server", running.bootstrap, *LONG]
        child = spawn(command(out, options), work / f"{ending.name}.log")
        await_true(f"the sweep in {out} has created a topic", partitions)
        expect("another sweep is running" in sweep(out, options, 2), "a second sweep was not refused")
        child.send_signal(ending)
        child.wait(TIMEOUT_S)
        await_true(f"the topic and the run are gone after {ending.name}", lambda: not partitions() and not runs(work), partitions)


def leaves_no_groups(work: Path, running: Server) -> None:
    """A group that the sweep is told to name is deleted like its topics."""
    options = ["--bootstrap-server", running.bootstrap, "--consumers", "1", "--set", "group=mine", "--set", "groups=2", *SHORT]
    sweep(work / "groups", options)
    listing = [program("thalweg"), "consumer-groups", "--bootstrap-server", running.bootstrap, "--list"]
    left = subprocess.run(listing, capture_output=True, text=True, timeout=TIMEOUT_S, check=True).stdout
    expect("mine" not in left, f"groups were left: {left}")


def killed_and_reclaimed(work: Path, cluster: Words) -> None:
    """No process survives kill -9. The next sweep on that disk removes the data, and measures with replication."""
    disk = work / "shared"
    for options in ([], cluster):
        out = work / f"killed-{len(options)}"
        child = spawn(command(out, [*options, "--data", disk, *LONG]), work / "killed.log")
        await_true(f"a run has begun, see {work}/killed.log", lambda: runs(work))
        child.kill()
        child.wait()
        await_true("all processes of the killed sweep are gone", lambda: not processes_using(disk) and not runs(work))
    expect(len(list(disk.iterdir())) == 1, f"{disk} should hold only the data of the last sweep")
    out = work / "cluster"
    sweep(out, [*cluster, "--data", disk, "--replication-factor", "0,1", *SHORT])
    expect(not list(disk.iterdir()), f"{disk} was not cleaned up")
    found = [(result["config"]["brokers"], result["config"]["replication_factor"]) for result in results(out)]
    expect(found == [(3, 3), (3, 1)], f"brokers and replicas were {found}")
    result = results(out)[0]
    expect(len(result["sweep"]["server"]["commands"]) == 4, f"the cluster was {result['sweep']}")
    expect(result["command"].count("--server-pid") == 3, f"CPU was not read from every broker: {result['command']}")


def loses_a_broker(work: Path, cluster: Words) -> None:
    """After the death of a broker, a run no longer measures the cluster that its result would name."""
    out = work / "degraded"
    child = spawn(command(out, [*cluster, *LONG]), work / "degraded.log")
    (run,) = await_true(f"a run has begun, see {work}/degraded.log", lambda: runs(work))
    await_true("the run's topic exists", lambda: list(out.glob("data/*/broker-0/sweep-001-*")))
    os.kill(int(run[run.index("--server-pid") + 1]), signal.SIGKILL)
    expect(child.wait(TIMEOUT_S) == 1 and not results(out), f"the measurement was kept, see {work}/degraded.log")
    reason = (out / "results/001-1.failed").read_text()
    expect(reason.startswith("broker 0 was killed"), f"the reason does not begin with the cause: {reason}")


def etcd() -> str:
    install: Words = [ROOT / "scripts/install-etcd", "3.4"]
    return shutil.which("etcd") or subprocess.check_output(install, text=True).strip() + "/etcd"


def check(work: Path) -> None:
    (work / "disk").mkdir(parents=True)
    production = Server(work / "disk/kafka-logs", work / "production.log", {"num.shards": "1"})
    try:
        production.start()
        beside_production(work, production)
        leaves_no_topics(work, production)
        leaves_no_groups(work, production)
        production.stop()
    finally:
        production.discard()
    cluster = ["--brokers", "3", "--etcd-bin", etcd(), "--server-set", "num.shards=1"]
    killed_and_reclaimed(work, cluster)
    loses_a_broker(work, cluster)
    print("sweeps touched only their own brokers, topics and files")
