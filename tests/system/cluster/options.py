"""The command line of `tests/run cluster`."""

import argparse
import os
from pathlib import Path

from system.cluster import outages, secure
from system.harness.store import parse_with_store

KINDS = ("kafka", "thalweg")
FAULTS = ("kill", "pause", "restart", "empty-disk", "stop", *outages.FAULTS)


def arguments(description: str) -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=description, formatter_class=argparse.RawDescriptionHelpFormatter)
    option = parser.add_argument
    option("--brokers", default="thalweg,thalweg,thalweg", metavar="KIND,...", help="kafka or thalweg; ids from 1 (%(default)s)")
    option("--partitions", type=int, default=3, metavar="N", help="partitions of the topic, replicated on every broker (3)")
    option("--idle-partitions", type=int, metavar="N", help="of the idle topic (as --partitions; at least one per broker)")
    option("--rounds", type=int, default=1, metavar="N", help="number of rounds of kills or other faults (1)")
    option("--faults", default="kill", metavar="FAULT,...", help=f"faults per round: {', '.join(FAULTS)} (%(default)s)")
    option("--upgrade-from", metavar="OLD_SERVER", help="first, a rolling upgrade from this thalweg-server")
    option("--grown", action="store_true", help="broker 1 begins standalone; requires --store etcd")
    option("--victim", default="leader", metavar="WHO",
           help="broker to kill: leader (of partition 0), controller, coordinator, each (another broker each round), or a number")
    option("--pause", action="store_true", help="pause the victim (SIGSTOP) until the failover instead of killing it")
    option("--cut", choices=["all", "sending", "store", "zookeeper", "brokers"],
           help="partition the victim's network (from all, outgoing only, or from some) instead of killing it; requires root")
    option("--move", action="store_true", help="reassign partitions in each round")
    option("--unclean", action="store_true", help="first, run unclean leader elections")
    option("--aged", action="store_true", help="first, replicate segments from before Kafka 0.11; broker 1 must be kafka")
    option("--replace", action="store_true", help="replace each broker by one of the other kind, and back")
    option("--disks", type=int, default=1, metavar="N", help="log directories per broker (1)")
    option("--fail-disk", action="store_true", help="fail the victim's log directory that holds partition 0; it keeps running")
    option("--groups", action="store_true", help="also run a consumer group")
    option("--newer-groups", action="store_true", help="also run a group with the consumer protocol, and a share group")
    option("--transactions", action="store_true", help="also run a transactional producer")
    option("--secured", nargs="?", const="SASL_SSL", choices=list(secure.WAYS), metavar="WAY",
           help="secure the inter-broker listener: SASL_SSL (without a value), SSL, SASL_PLAINTEXT or OAUTHBEARER")
    option("--delegation", action="store_true", help="first, each broker issues a delegation token; requires --secured")
    option("--seconds", type=float, default=3, metavar="S", help="seconds of load before and after each kill and start (3)")
    option("--rate", type=int, default=1000, metavar="N", help="records per second (1000)")
    option("--once", action="store_true", help="use a producer without idempotence and retries")
    option("--session-ms", type=int, default=4000, metavar="MS", help="the store's session timeout, up to 10000 (4000)")
    option("--first-port", type=int, metavar="PORT", help="the store's port; the brokers use the next ones (any free ports)")
    option("--set", action="append", default=[], metavar="KEY=VALUE", help="a setting for all brokers")
    option("--serve", action="store_true", help="run without load and faults")
    option("--keep", action="store_true", help="keep data and logs")
    option("command", nargs="*", metavar="-- COMMAND", help="a command to run instead of the load and the faults")
    options = parse_with_store(parser)
    options.brokers = options.brokers.split(",")
    if unknown := set(options.brokers) - set(KINDS):
        parser.error(f"a broker is {' or '.join(KINDS)}, not {', '.join(sorted(unknown))}")
    options.faults = options.faults.split(",")
    if unknown := set(options.faults) - set(FAULTS):
        parser.error(f"a fault is one of {', '.join(FAULTS)}, not {', '.join(sorted(unknown))}")
    has_outage = set(options.faults) & set(outages.FAULTS)
    needs_kill = options.fail_disk or options.replace or ((options.pause or options.cut) and not has_outage)
    if needs_kill and "kill" not in options.faults:
        parser.error("--pause, --cut, --fail-disk and --replace change the fault kill; add it to --faults")
    if has_outage and options.cut not in (None, "all", "sending"):
        parser.error("the faults of the store take only --cut all or --cut sending")
    if "store-leader" in options.faults and options.store != "etcd":
        parser.error("the fault store-leader needs --store etcd, which has three members")
    if ("kafka" in options.brokers or options.replace) and (options.store == "etcd" or options.newer_groups):
        parser.error("Kafka 3.2.0 supports neither --store etcd nor --newer-groups")
    if options.move and not {"kill", "pause"} & set(options.faults):
        parser.error("--move needs kill or pause among --faults")
    if "pause" in options.faults and options.cut:
        parser.error("the fault pause cannot be combined with --cut")
    if options.idle_partitions is None:
        options.idle_partitions = max(options.partitions, len(options.brokers))
    if options.idle_partitions < 1:
        parser.error("--idle-partitions must be at least 1")
    if options.upgrade_from and not (Path(options.upgrade_from).is_file() and os.access(options.upgrade_from, os.X_OK)):
        parser.error(f"--upgrade-from: {options.upgrade_from} is not an executable file")
    if options.upgrade_from and ("thalweg" not in options.brokers or options.serve or options.command):
        parser.error("--upgrade-from needs a Thalweg broker, and cannot be combined with --serve or a command")
    if wrong := [setting for setting in options.set if "=" not in setting]:
        parser.error(f"{wrong[0]} is not KEY=VALUE")
    if options.fail_disk and options.disks < 2:
        parser.error("--fail-disk needs --disks 2 or more")
    if options.secured and options.cut:
        parser.error("--secured requires brokers on loopback, and cannot be combined with --cut")
    if options.delegation and options.secured != "SASL_SSL":
        parser.error("--delegation requires --secured, which enables SCRAM")
    if options.grown and (options.store != "etcd" or len(options.brokers) != 3 or options.secured or options.upgrade_from):
        parser.error("--grown needs three brokers and --store etcd, and cannot be combined with --secured or --upgrade-from")
    if options.aged and options.brokers[0] != "kafka":
        parser.error("--aged needs kafka as the first broker")
    if len(options.brokers) < 2 and not (options.serve or options.command):
        parser.error("a failover requires at least two brokers")
    return options
