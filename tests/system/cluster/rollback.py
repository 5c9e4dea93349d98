"""The steps of docs/rollback.md between a broker's clean shutdown and its start as an older version."""

from system.harness.broker import program
from system.harness.expectation import DEADLINE_S, expect
from system.harness.keys import run
from system.harness.node import Broker


def output_of(*command: str) -> str:
    code, output = run(*command, deadline_s=DEADLINE_S)
    expect(code == 0, f"{' '.join(command)} exited with code {code}: {output}")
    return output


def prepare(broker: Broker) -> None:
    *older_server, config = broker.commands["older"]
    listed = output_of(program("thalweg"), "recover", "--config", config)
    expect(listed.startswith("Nothing needs a decision"), f"thalweg recover lists partitions of {broker.name}: {listed}")
    has_older_formats = "0.1.0" in output_of(*older_server, "--version").split()
    for disk in broker.disks:
        expect((disk / ".kafka_cleanshutdown").exists(), f"{disk} has no mark of a clean shutdown")
        if has_older_formats:
            for file in (*disk.glob("thalweg-checkpoint*"), *disk.glob("thalweg-journal.*")):
                file.unlink()
