"""Uses scripts/local-cluster as a new user does, with the commands that it prints and those of docs/cluster.md.

    local-cluster

Data and logs are kept after a failure. Environment: THALWEG_SERVER, THALWEG, TMPDIR.
"""

import os
import re
import shlex
import shutil
import signal
import socket
import sys
import tempfile
from functools import partial
from pathlib import Path

from system.harness.broker import ROOT, HarnessError, events, free_port
from system.harness.expectation import await_true, expect
from system.harness.node import Node
from system.harness.shell import documented, shell, shell_environment

PORTS = 8


def are_free(first: int) -> bool:
    try:
        for port in range(first, first + PORTS):
            socket.create_server(("127.0.0.1", port)).close()
    except OSError:
        return False
    return True


def run(commands: str, code: int = 0) -> str:
    return shell(commands, ROOT, shell_environment(), code)


class Script(Node):
    """One run, on new ports."""

    def __init__(self, home: Path) -> None:
        self.data, port = home / "my clüster", next(filter(are_free, iter(free_port, None)))
        start, use = documented(ROOT / "docs/cluster.md", "## Start three brokers")
        self.use = re.sub(r"\b909[234]\b", lambda found: str(port + int(found[0]) - 9092), use)
        # A shell ignores SIGINT in background jobs. etcd refuses to start if a variable repeats a flag.
        command = ["env", "--default-signal=INT", "ETCD_NAME=other", f"THALWEG_SERVER={shell_environment()['THALWEG_SERVER']}",
                   str(ROOT / start.strip()), "--dir", str(self.data), "--port", str(port)]
        super().__init__("local-cluster", port, command, home / "output.log")

    def serves(self) -> bool:
        return "Ctrl-C" in self.logged()

    def try_out(self) -> None:
        printed = "\n".join(line for line in self.logged().splitlines() if "BOOTSTRAP" in line)
        expect("hello" in run(printed), "the printed commands do not return the record")

    def refuses(self, more: str, named: str, code: int = 1) -> None:
        said = run(f"{shlex.join(self.command)} {more}", code)
        expect(named in said, f"the refusal does not name {named}: {said}")


def first_run(script: Script) -> None:
    """Topics have three replicas, a second run is refused, and Ctrl-C stops the brokers before etcd."""
    with script.running():
        described = run(script.use)
        expect(len(re.findall(r"Replicas: \d,\d,\d", described)) == 3, described)
        script.try_out()
        script.refuses("", "already running")
        logs = {log: log.stat().st_size for log in script.data.glob("broker-*.log")}
        assert script.process
        os.killpg(script.process.pid, signal.SIGINT)
        script.await_clean_stop()
    shutdowns = "".join(log.read_bytes()[start:].decode() for log, start in logs.items())
    expect(len(events(shutdowns, "event=shutdown_requested")) == 3, "a broker was not asked to stop")
    expect(not events(shutdowns, "event=etcd_unreachable"), "etcd stopped before a broker")


def mistakes(script: Script) -> None:
    """A taken port, a wrong option or setting, and a directory with other files are named."""
    with socket.create_server(("127.0.0.1", script.port + PORTS - 1)):
        script.refuses("", f"port {script.port + PORTS - 1} ")
    script.refuses("--port x", "--port")
    script.refuses("--override", "KEY=VALUE", code=2)
    script.refuses("--override etcd.prefx=/a", "etcd.prefx")
    script.refuses(f"--dir {shlex.quote(str(script.data.parent))}", "other files")


def second_run(script: Script) -> None:
    """The data is kept, the cluster survives a killed broker, and no server survives the killed script."""
    topic = f"--bootstrap-server 127.0.0.1:{script.port + 1} --topic events"
    with script.running():
        expect(run(f"kafka-console-consumer.sh {topic} --from-beginning --max-messages 1") == "hello\n", "the record is lost")
        lagging = f"kafka-topics.sh --bootstrap-server {script.address} --describe --under-replicated-partitions"
        await_true("all replicas are in sync", lambda: not run(lagging))
        os.kill(int(re.findall(r"Process ids +(\d+)", script.logged())[0]), signal.SIGKILL)
        await_true("the exit is reported", lambda: "broker-1.log" in script.logged())
        script.try_out()
        script.kill()


def main() -> int:
    if sys.argv[1:]:
        sys.exit(__doc__)
    home = Path(tempfile.mkdtemp(prefix="thalweg-local-cluster."))
    try:
        for check in (first_run, mistakes, second_run):
            script = Script(home)
            check(script)
            await_true("no server is left", partial(are_free, script.port))
            print(f"ok  {check.__doc__}", flush=True)
    except HarnessError as error:
        print(f"local-cluster: {error}\ndata and logs are in {home}", file=sys.stderr)
        return 1
    shutil.rmtree(home)
    return 0


if __name__ == "__main__":
    sys.exit(main())
