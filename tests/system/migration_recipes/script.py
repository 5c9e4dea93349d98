"""What scripts/zookeeper_topics.py prints with and without the settings. No Kafka runs."""

import json
import shutil

from system.harness.shell import expect
from system.migration_recipes.machine import Machine

SCRIPT = "python3 scripts/zookeeper_topics.py"
KEEP_EVERYTHING = {"cleanup.policy": "delete", "retention.bytes": "-1", "retention.ms": "-1"}


def settings_after(commands: str) -> dict[str, dict[str, str]]:
    """The settings by entity that the commands leave in an empty ZooKeeper."""
    nodes: dict[str, str] = {}
    for verb, path, value in (line.split() for line in commands.splitlines() if line.startswith(("create ", "set "))):
        expect(f"{verb} {path} succeeds", (path in nodes) == (verb == "set"), "that it fails")
        nodes[path] = value
    expect("Kafka cannot start before the last node exists", list(nodes)[-1] == "/cluster/id", list(nodes))
    return {path.split("/")[-1]: json.loads(text)["config"] for path, text in nodes.items() if '"config"' in text}


def without_the_page(machine: Machine) -> None:
    machine.start()
    machine.create("accounts", "cleanup.policy=compact")
    machine.create("orders", "")
    running = settings_after(machine.run(f"{SCRIPT} $DATA"))
    machine.stop()
    found = settings_after(machine.run(f"{SCRIPT} $DATA"))
    expected = {"<default>": {"log.retention.ms": "-1"}, "1": {}, "accounts": {"cleanup.policy": "compact"}, "orders": {}}
    expect("an unknown default retention is unlimited", found == expected, found)
    found = settings_after(machine.run(f"{SCRIPT} --config server.properties --override log.retention.hours=1000 $DATA"))
    expect("a known one is carried", found["<default>"] == {"log.retention.ms": "+3600000000"}, found)
    for found in (running, settings_after(machine.run(f"THALWEG=/missing {SCRIPT} $DATA"))):
        expect("topics with unreadable settings keep everything", found["accounts"] == found["orders"] == KEEP_EVERYTHING, found)
    expect("a wrong file gives no commands", "create" not in (said := machine.run(f"{SCRIPT} --config none $DATA", 1)), said)

    machine.run('mkdir -p package/{bin,scripts}; cp scripts/zookeeper_topics.py package/scripts; ln -s "$THALWEG" package/bin')
    alone = "PATH=/usr/bin:/bin THALWEG= THALWEG_SERVER="
    found = settings_after(machine.run(f"{alone} $(command -v python3) package/scripts/zookeeper_topics.py $DATA"))
    expect("the script finds the program of its package", found == expected, found)
    shutil.rmtree(machine.data / "accounts-0")
    found = settings_after(machine.run(f"{SCRIPT} $DATA"))
    expect("a topic in another directory gets its settings", found == expected, found)
    (machine.data / "thalweg.incomplete").touch()
    expect("remote records are refused", "create" not in (said := machine.run(f"{SCRIPT} $DATA", 1)), said)
    print("ok  the script keeps all records wherever it lacks settings")
