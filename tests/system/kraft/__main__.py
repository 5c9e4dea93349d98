"""Runs brokers under Apache Kafka's KRaft controllers, replaces and harms them under load, and verifies that nothing is lost.

    kraft [--kafka 3.9.1] [--controllers 3] [--dynamic] [--brokers kafka,thalweg,thalweg] [--steps STEP,...] [--rounds N]
    kraft --serve [...]      only starts the cluster; runs until Ctrl-C
    kraft [...] -- COMMAND   only starts the cluster and runs COMMAND, with $BOOTSTRAP, $CONTROLLERS and $CLUSTER_HOME

The load has producers, transactions, classic, KIP-848 and share groups as far as the cluster has them, and idle partitions
(kraft/traffic.py). A Kafka broker also creates a streams group. Each round runs the steps with another broker as the victim,
beginning with the last:
    replace        each broker stops cleanly and starts as the other kind, without recovery; then each changes back
    leaders        the coordinators of groups, transactions and share state move between the kinds, in all pairs
    compact        Thalweg compacts the internal topics; Kafka takes over its directory and loads them; Thalweg returns
    expire         Thalweg expires the offsets of an empty group, but not those of the streams group; takes a minute
    move           the victim's replicas are reassigned away, which deletes its logs, and back
    upgrade        metadata.version rises level by level, then transactions and ELR; use --format='--release-version 3.9'
    restart        the victim stops cleanly and starts again
    kill, pause    the victim gets SIGKILL or SIGSTOP until it is fenced
    kill-replace   the victim is killed and starts as the other kind, twice; Kafka first refuses Thalweg's directory
    empty-disk     the victim is killed, and its last log directory is replaced by a newly formatted one
    fail-disk      that directory fails while the victim runs; requires --disks 2
    cut, cut-quorum   the victim is cut off from all servers, or only from the controllers; requires root
    kill-controller, pause-controller, cut-controller   the same for the active controller
    eligible       once, after the load: the victim stays an eligible leader replica when it changes its kind; requires Kafka 4.2
With --upgrade-from the Thalweg brokers start as that program, and get a rolling upgrade before the rounds.
At the end every acknowledged record must be present once and in order, and the replicas on disk must be identical.

Data and logs are kept after a failure, and with --keep. Requires tests/system/install-clients python, and
tests/system/install-clients kafka VERSION for 4.4.0 and for the controllers' version.
Environment: THALWEG_SERVER (default: the release build), TMPDIR, THALWEG_DEADLINE_S (180: how long a wait may take).
"""

import argparse
import os
import shlex
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from pathlib import Path

os.environ.setdefault("THALWEG_DEADLINE_S", "180")
from system.cluster import segments
from system.harness.broker import HarnessError
from system.kafka4 import durability
from system.kafka4.single_broker import GROUP_SETTINGS, Settings
from system.kraft import (
    replica_audit,
    streams_group,
)
from system.kraft.campaign import OTHER, Campaign
from system.kraft.deployment import VERSIONS, Deployment, Layout
from system.kraft.ownership import SESSION_MS
from system.kraft.traffic import PARTITIONS, PLAIN, Traffic

STEPS = ("replace", "leaders", "compact", "expire", "move", "upgrade", "restart", "kill", "pause", "kill-replace", "empty-disk",
         "fail-disk", "cut", "cut-quorum", "kill-controller", "pause-controller", "cut-controller", "eligible")
BROKERS_UNDER_TEST: Settings = {
    "offsets.topic.num.partitions": 1, "transaction.state.log.num.partitions": 1,
    "share.coordinator.state.topic.num.partitions": 1, "auto.create.topics.enable": "false", "log.segment.bytes": 1 << 20,
    "log.cleaner.backoff.ms": 200, "min.insync.replicas": 2,
    # Kafka waits so long for a controller that is paused or cut off.
    "request.timeout.ms": 10_000}
# Kafka 3.9 knows some of these keys, with other ranges.
NEW_GROUPS = GROUP_SETTINGS | durability.SETTINGS | streams_group.SETTINGS | {
    f"group.{kind}.{key}.timeout.ms": SESSION_MS for kind in ("consumer", "share") for key in ("session", "max.session")}
# Leaders move only when a step says so. Snapshots are frequent, so that most starts load one.
CONTROLLERS_UNDER_TEST: Settings = {"auto.leader.rebalance.enable": "false", "min.insync.replicas": 2,
                                    "metadata.log.max.record.bytes.between.snapshots": 16384}


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    option = parser.add_argument
    option("--kafka", default="4.4.0", choices=VERSIONS, help="version of controllers and Kafka brokers (4.4.0)")
    option("--controllers", type=int, default=1, choices=[1, 3], help="number of controllers (1)")
    option("--dynamic", action="store_true", help="use a dynamic quorum (KIP-853) instead of a static one")
    option("--format", default="", metavar="OPTIONS", help="options for kafka-storage.sh, as in --format='--release-version 4.1'")
    option("--brokers", default="kafka,thalweg,thalweg", metavar="KIND,...", help="kafka or thalweg; ids from 1 (%(default)s)")
    option("--steps", default="leaders,compact,kill", metavar="STEP,...", help="the steps of a round (%(default)s)")
    option("--rounds", type=int, default=1, metavar="N", help="number of rounds (1)")
    option("--idle-partitions", type=int, default=12, metavar="N", help="partitions of the idle topic, at least 6 (12)")
    option("--disks", type=int, default=1, metavar="N", help="log directories per broker (1)")
    option("--session-ms", type=int, default=4000, metavar="MS", help="broker.session.timeout.ms (4000)")
    option("--set", action="append", default=[], metavar="KEY=VALUE", help="a setting for all brokers")
    option("--set-controller", action="append", default=[], metavar="KEY=VALUE", help="a setting for all controllers")
    option("--upgrade-from", metavar="OLD_SERVER", help="first, a rolling upgrade from this thalweg-server")
    option("--serve", action="store_true", help="run without load and faults")
    option("--keep", action="store_true", help="keep data and logs")
    option("command", nargs="*", metavar="-- COMMAND", help="a command to run instead of the load and the faults")
    options = parser.parse_args()
    options.brokers, options.steps = options.brokers.split(","), options.steps.split(",")
    options.is_test = not (options.serve or options.command)
    if mistake := mistake_in(options):
        parser.error(mistake)
    return options


def mistake_in(options: argparse.Namespace) -> str | None:
    kinds, steps = set(options.brokers), set(options.steps) if options.is_test else set()
    mistakes = {
        f"a broker is {' or '.join(OTHER)}": kinds - set(OTHER),
        f"a step is one of {', '.join(STEPS)}": steps - set(STEPS),
        "a setting is KEY=VALUE": any("=" not in setting for setting in options.set + options.set_controller),
        "the steps require three brokers": steps and len(options.brokers) != 3,
        "the steps leaders and expire require brokers of both kinds": steps & {"leaders", "expire"} and len(kinds) < 2,
        "the step compact requires a Thalweg broker": "compact" in steps and "thalweg" not in kinds,
        "the step fail-disk requires --disks 2 or more": "fail-disk" in steps and options.disks < 2,
        "expire and eligible require Kafka 4.2 or later": steps & {"expire", "eligible"} and options.kafka < "4.2",
        "the step upgrade requires Kafka 4.4": "upgrade" in steps and options.kafka < "4.4",
        "--upgrade-from must name an executable file": options.upgrade_from and not os.access(options.upgrade_from, os.X_OK),
        "--upgrade-from requires a Thalweg broker and steps": options.upgrade_from and not (steps and "thalweg" in kinds),
        "--idle-partitions must be at least 6": options.idle_partitions < 6,
    }
    return next((text for text, applies in mistakes.items() if applies), None)


def layout_of(options: argparse.Namespace) -> Layout:
    layout = Layout(options.kafka, options.brokers, options.controllers, options.dynamic, options.disks,
                    session_ms=options.session_ms, format_options=shlex.split(options.format))
    if options.upgrade_from:
        layout.older_server = str(Path(options.upgrade_from).resolve())
        layout.kinds = ["older" if kind == "thalweg" else kind for kind in layout.kinds]
    if options.is_test:
        layout.has_namespaces = any(step.startswith("cut") for step in options.steps)
        layout.broker_settings = BROKERS_UNDER_TEST | (NEW_GROUPS if options.kafka >= "4" else {})
        layout.controller_settings = dict(CONTROLLERS_UNDER_TEST)
        if "expire" in options.steps:
            layout.broker_settings |= {"offsets.retention.minutes": 1, "offsets.retention.check.interval.ms": 1000}
    layout.broker_settings |= dict(setting.split("=", 1) for setting in options.set)
    layout.controller_settings |= dict(setting.split("=", 1) for setting in options.set_controller)
    return layout


def serve(cluster: Deployment) -> None:
    pages = [f"http://{broker.metrics_address}/" for broker in cluster.brokers if broker.kind == "thalweg"]
    cluster.say(f"status pages: {', '.join(pages) or 'none'}")
    cluster.say(f"press Ctrl-C to stop; settings and logs are in {cluster.home}")
    while True:
        cluster.check()
        time.sleep(1)


def lend(cluster: Deployment, command: list[str]) -> None:
    variables = {"BOOTSTRAP": cluster.addresses[-1], "CONTROLLERS": cluster.quorum.addresses, "CLUSTER_HOME": str(cluster.home)}
    done = subprocess.run(command, env=os.environ | variables, check=False)
    cluster.stop_brokers()
    if done.returncode:
        raise HarnessError(f"{command[0]} exited with code {done.returncode}")


def test(cluster: Deployment, options: argparse.Namespace) -> None:
    traffic = Traffic(cluster, options.idle_partitions)
    campaign = Campaign(cluster, traffic)
    with traffic.running():
        campaign.prepare()
        if options.upgrade_from:
            campaign.upgrade_brokers()
        for number in range(options.rounds):
            campaign.victim = cluster.brokers[-1 - number % len(cluster.brokers)]
            for step in options.steps:
                if step != "eligible":
                    campaign.run(step)
    if "eligible" in options.steps:
        campaign.run("eligible")
    twice = traffic.verify()
    replica_audit.stop_and_compare(cluster)
    if resent := sum(segments.sent_anew(replica_audit.logs_of(cluster, f"{PLAIN}-{index}")[0],
                                        [(first, second) for at, first, second in twice if at == index])
                     for index in range(PARTITIONS)):
        cluster.say(f"{resent} records were resent by their client with a new producer epoch")


def main() -> int:
    options = arguments()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    # Ignored where a shell runs this in the background.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    home = Path(tempfile.mkdtemp(prefix="thalweg-kraft."))
    keep, cluster = options.keep, None
    try:
        cluster = Deployment(home, layout_of(options))
        cluster.start()
        if options.command:
            lend(cluster, options.command)
        elif options.serve:
            serve(cluster)
        else:
            test(cluster, options)
        return 0
    except KeyboardInterrupt:
        return 130
    except (HarnessError, subprocess.TimeoutExpired, OSError) as error:
        print(f"kraft: {error}", file=sys.stderr)
        keep = cluster is not None
        return 1
    finally:
        if cluster is not None:
            cluster.discard()
        if keep:
            print(f"data and logs are in {home}")
        else:
            shutil.rmtree(home)


if __name__ == "__main__":
    sys.exit(main())
