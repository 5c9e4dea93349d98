"""Runs a cluster, kills a leader under load, and verifies that no acknowledged record is lost.

    cluster [--brokers thalweg,thalweg,kafka] [--rounds N] [--keep]
    cluster --groups --transactions --victim coordinator [...]
    cluster --faults kill,pause,empty-disk,restart --victim each [...]
    cluster --store etcd --faults store-leader,store-quorum,store-down [--pause | --cut all] [...]
    cluster --upgrade-from OLD_SERVER [...]
    cluster --replace [...]
    cluster --move --unclean [...]
    cluster --serve [...]      only starts the cluster and creates the topic; runs until Ctrl-C
    cluster [...] -- COMMAND   only starts the cluster and runs COMMAND, with a broker's HOST:PORT in $BOOTSTRAP

Starts one ZooKeeper and the given brokers (Kafka 3.2.0 or Thalweg) on loopback. A producer with acks=all records acknowledgements
in a ledger, and a consumer records what it reads. Each round kills a broker with SIGKILL, waits for the failover, restarts the
broker and waits until it is in sync. At the end every acknowledged record must be present once and in order, no consumed record
may be missing, and the replicas on disk must be byte-identical up to the high watermark.
A second topic is idle: it receives a few records at the start and none during the faults. After each fault it must have those
records and full ISRs, and at the end it must accept writes with acks=all (cluster/idle.py).
Before the load, the metrics must report a group's lag on partitions of all brokers (cluster/lag.py).
With --faults each round injects these faults, in the given order (cluster/operations.py):
    kill        as above, or as modified by --pause, --cut, --fail-disk or --replace
    pause       as with --pause
    restart     a clean restart, then a preferred leader election
    empty-disk  the victim is killed and restarts empty; a leader shuts down as soon as an idle partition's ISR is full
    stop        a clean shutdown, after which the victim must be in no ISR; failures are counted and reported at the end
    store-leader  etcd's leader and the victim fail together; --pause and --cut apply to all three of these (cluster/outages.py)
    store-quorum  the victim fails while the store has no quorum
    store-down    the whole store fails for three session timeouts, and the brokers must go on serving
With --store etcd three etcd members replace ZooKeeper, and Thalweg's tools replace Kafka's. Only --delegation then needs Java.
With --grown broker 1 begins standalone and grows into the cluster, and under load loses its disk (cluster/growth.py).
With --upgrade-from the Thalweg brokers start as that program and get a rolling upgrade under load before the rounds.
With --move Kafka's tool first reassigns each partition to all brokers but one, and back while the victim is killed.
With --replace no broker is killed: each in turn is replaced by one of the other kind, and then changed back.
With --unclean a topic first loses records twice: its last in-sync replica is killed, followed by an unclean leader election.
With --secured the inter-broker listener uses TLS or SASL, which a recording proxy verifies (cluster/secure.py).
The brokers also authenticate to the store, which must refuse an anonymous client (cluster/stranger.py).
With --delegation clients first authenticate to every broker with delegation tokens from each (cluster/delegated.py).
With --aged a partition with segments in old record formats first moves from broker to broker (cluster/aged.py).
With --groups a consumer group runs throughout, and with --transactions a transactional producer (cluster/coordinated.py).
With --newer-groups a group with the consumer protocol and a share group run throughout (cluster/sharing.py).

Data and logs are kept after a failure, and with --keep. Requires the clients from tests/system/install-clients.
Environment: THALWEG_SERVER and THALWEG (default: the release build), TMPDIR.
"""

import argparse
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

from system.cluster import aged, delegated, forgotten, growth, idle, lag, misdirected, moving, secure, segments, unclean
from system.cluster.operations import Operator
from system.cluster.options import arguments
from system.cluster.outages import Outages
from system.cluster.sharing import Sharer
from system.harness.broker import HarnessError, free_port
from system.harness.etcd import Etcd
from system.harness.network import LOOPBACK, Network, Place
from system.harness.node import START_DEADLINE_S, Broker, Client, ZooKeeper, installed
from system.harness.store import Store, connection, members
from system.harness.view import View, create_topic, high_watermarks, look
from system.secured import delegation

HERE = Path(__file__).resolve().parent
TOPIC = "replicated"
TRANSACTIONAL = "transactional"
RECORD_BYTES = 500
LEADER_DEADLINE_S = 60
IN_SYNC_DEADLINE_S = 120
VERIFY_DEADLINE_S = 300


class FaultRun:
    """One run: its processes and what it says of them."""

    def __init__(self, options: argparse.Namespace, home: Path) -> None:
        self.options, self.home, self.began = options, home, time.monotonic()
        count = len(options.brokers)
        first = options.first_port
        # The store's first member, the brokers by their ids, and its other members.
        machines = range(count + (3 if options.store == "etcd" else 1))
        self.store_machines = [0, *machines[count + 1:]]
        ports = [first + machine if first else free_port() for machine in machines]
        self.network = Network(len(machines))
        places = [self.network.place(machine) if options.cut else LOOPBACK for machine in machines]
        self.has_java = options.store == "zookeeper"
        has_keytool = self.has_java or options.delegation
        self.secured = secure.Secured(options.secured, home, TOPIC, has_keytool) if options.secured else None
        java_options = self.secured.java_options if self.secured and self.has_java else []
        self.store = self.new_store([ports[at] for at in self.store_machines], [places[at] for at in self.store_machines])
        own = self.secured.settings if self.secured else lambda _port: {}
        settings = self.settings(count) | dict(setting.split("=", 1) for setting in options.set)
        older = str(Path(options.upgrade_from).resolve()) if options.upgrade_from else None
        kinds = ["older" if older and kind == "thalweg" else kind for kind in options.brokers]
        self.brokers = [Broker(home, number, kind, port, own(port) | settings, disks=options.disks, place=places[number],
                               java_options=java_options, older_server=older)
                        for number, (kind, port) in enumerate(zip(kinds, ports[1:count + 1], strict=True), 1)]
        self.ledger, self.seen = home / "ledger", home / "seen"
        self.clients: list[Client] = []
        self.mover = moving.Mover(self.brokers, TOPIC, home, self.has_java)
        self.idle = idle.IdleTopic(self.brokers, options.idle_partitions, self.await_view)
        self.operator = Operator(self.brokers, (TOPIC, idle.TOPIC), self.await_view, self.say, options.seconds)
        member, *others = members(self.store)
        self.outages = Outages(options, self.store, self.network, [member, *self.brokers, *others], self.operator)
        self.growth = growth.Growth(self.brokers[0], home) if options.grown else None
        self.rounds_done = 0
        # For each fault `stop`, the ISRs that kept the broker, if any did.
        self.stops: list[str | None] = []

    def new_store(self, ports: list[int], places: list[Place]) -> Store:
        secured = self.secured
        if self.options.store == "etcd":
            return Etcd(self.home, len(ports), self.options.etcd_version, places, ports, secured.keys if secured else None)
        return ZooKeeper(self.home, ports[0], places[0], more=secured.of_zookeeper() if secured else None,
                         java_options=secured.java_options if secured else ())

    def settings(self, brokers: int) -> dict[str, object]:
        common: dict[str, object] = connection(self.store, self.options.session_ms) | {
            "offsets.topic.replication.factor": brokers,
            "transaction.state.log.replication.factor": brokers,
            # Thalweg's; with one thread Kafka's controller would wait for itself.
            "num.shards": 1,
            # Leaders move only when a round says so: the audit reads from those that it has looked up.
            "auto.leader.rebalance.enable": "false",
        } | (self.secured.toward(self.store) if self.secured else {}) | (delegation.SETTINGS if self.options.delegation else {})
        if self.options.grown:
            common |= growth.settings(self.home)
        if self.options.command:
            # Several coordinators, on all brokers.
            return common | {"offsets.topic.num.partitions": 4, "transaction.state.log.num.partitions": 4,
                             "group.initial.rebalance.delay.ms": 0}
        return common | {
            # One coordinator, so that it is known whom to kill.
            "offsets.topic.num.partitions": 1,
            "transaction.state.log.num.partitions": 1,
            "share.coordinator.state.topic.num.partitions": 1,
            "group.initial.rebalance.delay.ms": 500,
            "auto.create.topics.enable": "false",
            # So that there are several in a run.
            "log.segment.bytes": 1 << 20,
            "controlled.shutdown.retry.backoff.ms": 200,
            "replica.lag.time.max.ms": 8_000,
        }

    def say(self, text: str) -> None:
        print(f"{time.monotonic() - self.began:6.1f} s  {text}", flush=True)

    def look(self, asked: Broker | None = None, topic: str = TOPIC) -> View | None:
        """The cluster as this broker sees it, or the first that answers."""
        candidates = [asked] if asked else [broker for broker in self.brokers if broker.runs]
        return next((found for broker in candidates if (found := look(broker, topic))), None)

    def await_view(self, what: str, deadline_s: float, met: Callable[[View], bool], asked: Broker | None = None,
                   topic: str = TOPIC) -> View:
        """Looks until the view is as it should be; everything that should run must go on to."""
        deadline = time.monotonic() + deadline_s
        while True:
            found = self.look(asked, topic)
            if found and met(found):
                return found
            for node in (*self.clients, *self.brokers, *members(self.store)):
                node.check()
            if time.monotonic() > deadline:
                raise HarnessError(f"timed out after {deadline_s:.0f} s waiting until {what}: {found or 'no broker responds'}")
            time.sleep(0.02)

    def start(self) -> None:
        if self.options.cut:
            self.network.build()
        self.store.serve()
        self.say(f"{self.store.name} is listening on {', '.join(member.address for member in members(self.store))}")
        if self.secured:
            self.secured.prepare(self.store, self.home / "broker-1.properties")
        if self.growth:
            self.growth.begin((TOPIC, TRANSACTIONAL), self.options.partitions)
        # One after the other: a JVM that starves among others that start loses its session.
        for count, broker in enumerate(self.brokers, 1):
            broker.start()
            for known in self.brokers[:count]:
                self.await_brokers(known, count)
            self.say(f"{broker.name} is listening on {broker.address}")
        if self.secured and not self.has_java:
            self.secured.restrict_clients(self.brokers[0])
        self.create_topic()

    def await_brokers(self, asked: Broker, count: int) -> None:
        """Waits until a broker knows the first `count`, itself among them."""
        started = {broker.id for broker in self.brokers[:count]}
        what = f"{asked.name} knows brokers {sorted(started)}"
        self.await_view(what, START_DEADLINE_S, lambda found: found.brokers == started, asked)

    def create_topic(self) -> None:
        controller = self.await_view("there is a controller", LEADER_DEADLINE_S, lambda found: found.controller >= 0).controller
        replicas = len(self.brokers)
        settings = {"min.insync.replicas": str(max(replicas - 1, 1))}
        if self.growth:
            self.growth.replicate()
        else:
            for topic in (TOPIC, TRANSACTIONAL):
                create_topic(self.broker(controller), topic, self.options.partitions, replicas, settings)
        if not (self.options.serve or self.options.command):
            self.idle.create(self.broker(controller), settings)
        for broker in self.brokers:
            self.await_view(f"{broker.name} knows the topic", LEADER_DEADLINE_S, self.all_in_sync, broker)
        self.say(f"the topic has all its leaders and replicas; {self.broker(controller).name} is the controller")

    def broker(self, number: int) -> Broker:
        return self.brokers[number - 1]

    def all_in_sync(self, found: View) -> bool:
        everybody = {broker.id for broker in self.brokers}
        partitions = found.partitions
        return len(partitions) == self.options.partitions and all(
            partition.leader in everybody and partition.in_sync == everybody for partition in partitions)

    def tool(self, *words: object, script: str = "load.py", topic: str = TOPIC) -> list[str]:
        """A command line of a script for this cluster."""
        (python,) = installed('"$python"')
        if not Path(python).exists():
            raise HarnessError("the Python clients are missing; run tests/system/install-clients")
        command, *rest = map(str, words)
        bootstrap = ",".join(broker.address for broker in self.brokers)
        return [python, str(HERE / script), command, bootstrap, topic, str(self.options.partitions), *rest]

    def examine(self) -> None:
        """Clients find who is in charge by being sent away, and topics go as they came."""
        found = self.await_view("there are leaders", LEADER_DEADLINE_S, self.all_in_sync)
        asked = misdirected.check(self.brokers, TOPIC, found)
        self.say(f"{asked} requests sent to the wrong broker return the same errors as in Kafka")
        forgotten.check(self.brokers, found.controller)
        self.say("a deleted topic leaves nothing behind")

    def check_lag(self) -> None:
        found = self.await_view("there is a controller", LEADER_DEADLINE_S, lambda found: found.controller >= 0)
        self.say(lag.check(self.brokers, self.broker(found.controller)))

    def lose(self) -> None:
        """What was not replicated may be given up, and only then."""
        loss = unclean.Loss(self.brokers, lambda what, met: self.await_view(what, LEADER_DEADLINE_S, met, topic=unclean.TOPIC))
        loss.create(self.await_view("there is a controller", LEADER_DEADLINE_S, lambda found: found.controller >= 0).controller)
        loss.lose(lambda: loss.ask(self.has_java))
        self.say("an unclean leader election requested by the tool succeeded")
        loss.lose(loss.allow)
        self.say("an unclean leader election allowed by the topic's configuration succeeded")

    def delegate(self) -> None:
        """Who has a delegation token of one broker is let in by all, until it ends."""
        assert self.secured is not None

        def restart(broker: Broker) -> None:
            broker.ask_to_stop()
            broker.await_stop()
            broker.start()
            self.await_view(f"{broker.name} is in sync again", IN_SYNC_DEADLINE_S, self.all_in_sync, broker)

        count = delegated.Delegated(self.secured, self.brokers, TOPIC, self.home).check(restart)
        self.say(f"{count} delegation tokens from different brokers are accepted by all of them, also after a restart")

    def copy_old_formats(self) -> None:
        """Nobody writes the record formats 0 and 1 any more, and everybody keeps what there is of them."""
        found = self.await_view("there is a controller", LEADER_DEADLINE_S, lambda found: found.controller >= 0)
        look = lambda what, met: self.await_view(what, LEADER_DEADLINE_S, met, topic=aged.TOPIC)  # noqa: E731
        copied = aged.Aged(self.brokers, look, self.home).spread(found.controller)
        self.say(f"{copied / 1e6:.1f} MB in old record formats are identical on all brokers, in every direction of replication")

    def start_load(self) -> None:
        mode = "once" if self.options.once else "idempotent"
        produce = self.tool("produce", self.ledger, self.options.rate, RECORD_BYTES, mode)
        producer = Client("the producer", produce, self.home / "producer.log")
        consumer = Client("the consumer", self.tool("follow", self.seen), self.home / "consumer.log")
        self.clients = [producer, consumer, *self.coordinated()]
        for client in self.clients:
            client.start()
        producer.await_start(lambda: self.ledger.exists() and self.ledger.stat().st_size > 0)
        self.say("the producer received its first acknowledgement")
        time.sleep(self.options.seconds)

    def coordinated(self) -> list[Client]:
        """Clients that need a coordinator, in the order in which they end."""
        clients = []
        if self.options.groups:
            clients.append(Client("the group", self.tool("work", script="coordinated.py"), self.home / "group.log"))
        if self.options.newer_groups:
            words = self.tool("work", "consumer", script="coordinated.py")
            clients.append(Client("the group with the consumer protocol", words, self.home / "consumer-group.log"))
            clients.append(Sharer(",".join(broker.address for broker in self.brokers), TOPIC, self.ledger))
        if self.options.transactions:
            for name, command in (("the transactions", "transact"), ("their reader", "read")):
                words = self.tool(command, self.home / "transactions", script="coordinated.py", topic=TRANSACTIONAL)
                clients.append(Client(name, words, self.home / f"{command}.log"))
        return clients

    def end_load(self) -> None:
        while self.clients:
            client = self.clients[0]
            client.ask_to_stop()
            client.await_stop()
            client.check()
            self.clients.pop(0)
            self.say(client.said)

    def victim_of(self, found: View) -> int:
        match self.options.victim:
            case "leader":
                return found.partitions[0].leader
            case "controller":
                return found.controller
            case "each":
                return self.rounds_done % len(self.brokers) + 1
            case "coordinator":
                topic = "__transaction_state" if self.options.transactions else "__consumer_offsets"
                state = self.look(topic=topic)
                if state is None or not state.partitions:
                    raise HarnessError("no client has looked up a coordinator")
                return state.partitions[0].leader
            case number:
                return int(number)

    def move_away(self) -> View:
        """Every partition leaves one of its brokers, and is on its way back when this ends."""
        everybody = [broker.id for broker in self.brokers]
        away = moving.rotated(self.options.partitions, everybody, len(everybody) - 1)
        began = time.monotonic()
        self.mover.begin(away, throttle=50_000_000)
        self.await_view("the partitions have moved", IN_SYNC_DEADLINE_S, moving.is_carried_out(away))
        self.say(f"each partition has left a broker {time.monotonic() - began:.1f} s after the reassignment request")
        self.mover.end()
        time.sleep(self.options.seconds)
        if left := moving.left_behind(self.brokers, TOPIC, away):
            raise HarnessError(f"logs of removed replicas were not deleted: {', '.join(left)}")
        self.mover.begin(moving.rotated(self.options.partitions, everybody, len(everybody)))
        self.say("all partitions are being reassigned back to all brokers")
        return self.await_view("there is a controller", LEADER_DEADLINE_S, lambda found: found.controller >= 0)

    def replace(self) -> None:
        """Each broker in turn goes on as the other kind, where it was, and at last each as what it was."""
        for kind_of in ({"kafka": "thalweg", "thalweg": "kafka"}.__getitem__, lambda kind: kind):
            for broker, first in zip(self.brokers, self.options.brokers, strict=True):
                self.await_view("all replicas are in sync", IN_SYNC_DEADLINE_S, self.all_in_sync)
                broker.ask_to_stop()
                broker.await_stop()
                before, began = broker.name, time.monotonic()
                broker.become(kind_of(first))
                broker.start()
                found = self.await_view(f"{broker.name} is in sync", IN_SYNC_DEADLINE_S, self.all_in_sync, broker)
                self.say(f"{before} is {broker.name} now, in sync after {time.monotonic() - began:.1f} s; "
                         f"{self.broker(found.controller).name} is the controller")
                time.sleep(self.options.seconds)

    def fail_disk(self) -> None:
        """A broker loses one of its disks. Others lead what was there, and it goes on with the rest."""
        found = self.await_view("all replicas are in sync", IN_SYNC_DEADLINE_S, self.all_in_sync)
        victim = self.broker(self.victim_of(found))
        log = victim.log_of(f"{TOPIC}-0")
        if log is None:
            raise HarnessError(f"{victim.name} has no log of partition 0")
        lost = {partition.number for partition in found.partitions if (log.parent / f"{TOPIC}-{partition.number}").exists()}
        shutil.rmtree(log.parent)
        failed = time.monotonic()
        self.say(f"{victim.name} has lost the disk with partitions {sorted(lost)}")

        def replaced(found: View) -> bool:
            return victim.id in found.brokers and all(
                (victim.id in partition.in_sync) != (partition.number in lost) for partition in found.partitions)

        self.await_view("the disk's partitions have failed over", LEADER_DEADLINE_S, replaced)
        self.say(f"the disk's partitions failed over {time.monotonic() - failed:.1f} s later")
        time.sleep(self.options.seconds)
        victim.ask_to_stop()
        victim.await_stop()
        # An empty disk in place of the old one.
        log.parent.mkdir(exist_ok=True)
        victim.start()
        self.await_view(f"{victim.name} is in sync again", IN_SYNC_DEADLINE_S, self.all_in_sync)
        self.say(f"{victim.name} has an empty replacement disk and is in sync again")
        time.sleep(self.options.seconds)

    def harm(self, victim: Broker, pause: bool) -> str:
        """What happens to the victim, in a word."""
        peers = [broker.id for broker in self.brokers if broker is not victim]
        others = [*self.store_machines, *peers]
        match self.options.cut:
            case None if pause:
                victim.pause()
                return "paused"
            case None:
                victim.kill()
                return "killed"
            case "all":
                self.network.cut([victim.id], others)
                return f"cut off from {self.store.name} and all brokers"
            case "sending":
                self.network.cut([victim.id], others, one_way=True)
                return f"unable to send to {self.store.name} and all brokers, but still receiving"
            case "store" | "zookeeper":
                self.network.cut([victim.id], self.store_machines)
                return f"cut off from {self.store.name}"
            case _:
                self.network.cut([victim.id], peers)
                return "cut off from the other brokers"

    def restore(self, victim: Broker) -> None:
        if self.options.cut:
            self.network.heal()
        elif victim.is_paused:
            victim.resume()
        else:
            victim.start()

    def round(self, pause: bool) -> None:
        """Harms a broker, waits for those who follow it, and has it back."""
        found = self.await_view("all replicas are in sync", IN_SYNC_DEADLINE_S, self.all_in_sync)
        if self.options.move:
            found = self.move_away()
        victim = self.broker(self.victim_of(found))
        others = [broker for broker in self.brokers if broker is not victim]
        # Who is cut off from the controller may still believe what was true before.
        side = [victim] if self.options.cut == "brokers" and found.controller == victim.id else others
        witness = side[0]
        led = [partition.number for partition in found.partitions if partition.leader == victim.id]
        done, began = self.harm(victim, pause), time.monotonic()
        self.say(f"{victim.name} {done}; it led {len(led)} of {len(found.partitions)} partitions"
                 + (" and was the controller" if found.controller == victim.id else ""))

        def replaced(found: View) -> bool:
            others = {broker.id for broker in self.brokers} - {victim.id}
            return found.controller in others and victim.id not in found.brokers and all(
                partition.leader in others for partition in found.partitions)

        def apart(found: View) -> bool:
            here = {broker.id for broker in side}
            return all(partition.in_sync == here for partition in found.partitions if partition.leader in here)

        if self.options.cut == "brokers":
            # The store hears of all of them, so each keeps what it leads. Leaders that do not reach the controller can take
            # nobody out of their ISR, and acknowledge nothing to all.
            names = " and ".join(broker.name for broker in side)
            self.await_view(f"{names}, with the controller, are in sync without the rest", LEADER_DEADLINE_S, apart, witness)
            self.say(f"{names}, with the controller, in sync without the rest {time.monotonic() - began:.1f} s later")
        else:
            self.await_view(f"the partitions of {victim.name} have failed over", LEADER_DEADLINE_S, replaced, witness)
            self.say(f"its partitions failed over {time.monotonic() - began:.1f} s later")
        time.sleep(self.options.seconds)

        began = time.monotonic()
        self.restore(victim)
        self.await_view(f"{victim.name} is in sync again", IN_SYNC_DEADLINE_S, self.all_in_sync, witness)
        self.say(f"{victim.name} in sync {time.monotonic() - began:.1f} s after it was back")
        time.sleep(self.options.seconds)

    def inflict(self, fault: str) -> None:
        """One fault of a round. The idle partitions must have come through it."""
        def victim() -> Broker:
            return self.broker(self.victim_of(self.await_view("all replicas are in sync", IN_SYNC_DEADLINE_S, self.all_in_sync)))

        match fault:
            case "restart":
                self.operator.restart(victim())
            case "empty-disk":
                self.operator.replace_disks(victim())
            case "stop":
                self.stops.append(self.operator.leave_isrs(victim()))
            case "store-leader":
                self.outages.lose_leader(victim())
            case "store-quorum":
                self.outages.lose_quorum(victim())
            case "store-down":
                transactions = self.home / "transactions" if self.options.transactions else None
                self.outages.lose_all(self.idle, (self.ledger, self.seen), transactions)
            case "kill" if self.options.fail_disk:
                self.fail_disk()
            case "kill" if self.options.replace:
                self.replace()
            case _:
                self.round(pause=fault == "pause" or self.options.pause)
        self.idle.check_records()

    def verify_idle(self) -> None:
        if kept := [stop for stop in self.stops if stop]:
            raise HarnessError(f"a stopped broker stayed in an ISR in {len(kept)} of {len(self.stops)} clean stops: {kept[0]}")
        records = self.idle.check_records()
        self.idle.write()
        self.idle.check_records()
        self.say(f"{self.options.idle_partitions} idle partitions have their {records} records and full ISRs, and accept writes")

    def verify(self) -> None:
        """Every acknowledged record by a consumer, then the replicas on disk, once all brokers have stopped."""
        repeated = self.home / "repeated"
        command = self.tool("verify", self.ledger, self.seen, RECORD_BYTES, repeated)
        done = subprocess.run(command, capture_output=True, text=True, timeout=VERIFY_DEADLINE_S, check=False)
        if done.returncode:
            raise HarnessError(f"verification of the acknowledged records failed: {done.stderr.strip()}")
        self.say(done.stdout.strip())
        if self.secured:
            replicated = RECORD_BYTES * len(self.ledger.read_text(encoding="ascii").splitlines()) * (len(self.brokers) - 1)
            self.say(self.secured.check(replicated))
            self.say(secure.check_store(self.store))
        found = self.await_view("all replicas are in sync", IN_SYNC_DEADLINE_S, self.all_in_sync)
        ends = high_watermarks(self.brokers, TOPIC, found)
        self.stop()
        self.idle.compare_replicas()
        same = anew = 0
        twice = [tuple(map(int, line.split())) for line in repeated.read_text(encoding="ascii").splitlines()]
        for partition, end in ends.items():
            name = f"{TOPIC}-{partition}"
            logs = [broker.log_of(name) or broker.disks[0] / name for broker in self.brokers]
            same += segments.compare(name, logs, end)
            anew += segments.sent_anew(logs[0], [(first, second) for at, first, second in twice if at == partition])
        if anew:
            self.say(f"{anew} records were resent by their client with a new producer epoch")
        offsets = ", ".join(map(str, ends.values()))
        self.say(f"{same / 1e6:.1f} MB are identical on all brokers, up to the high watermarks {offsets}")

    def stop(self) -> None:
        """All brokers at once, in good order."""
        for broker in self.brokers:
            broker.ask_to_stop()
        for broker in self.brokers:
            broker.await_stop()
        self.say("all brokers stopped")

    def lend(self, command: list[str]) -> None:
        """Runs a command against a broker that is not the controller, if there is another one."""
        found = self.await_view("there is a controller", LEADER_DEADLINE_S, lambda found: found.controller >= 0)
        asked = next((broker for broker in self.brokers if broker.id != found.controller), self.brokers[0])
        done = subprocess.run(command, env={**os.environ, "BOOTSTRAP": asked.address}, check=False)
        for node in (*self.brokers, *members(self.store)):
            node.check()
        self.stop()
        if done.returncode:
            raise HarnessError(f"{command[0]} exited with code {done.returncode}")

    def discard(self) -> None:
        for node in (*self.clients, *self.brokers, *members(self.store)):
            node.discard()
        if self.options.cut:
            self.network.remove()


def run(cluster: FaultRun, options: argparse.Namespace) -> None:
    cluster.start()
    if options.command:
        cluster.lend(options.command)
        return
    if options.serve:
        pages = [f"http://{broker.metrics_address}/" for broker in cluster.brokers if broker.kind == "thalweg"]
        cluster.say(f"status pages: {', '.join(pages) or 'none'}")
        cluster.say(f"press Ctrl-C to stop; logs are in {cluster.home}")
        signal.pause()
    # Some of those questions are for brokers only, which clients of a secured cluster are not taken for.
    if not options.secured:
        cluster.examine()
    cluster.check_lag()
    if options.delegation:
        cluster.delegate()
    if options.unclean:
        cluster.lose()
    if options.aged:
        cluster.copy_old_formats()
    cluster.start_load()
    if options.upgrade_from:
        cluster.operator.upgrade()
        cluster.idle.check_records()
    if cluster.growth:
        cluster.operator.replace_disks(cluster.brokers[0])
    for _ in range(options.rounds):
        for fault in options.faults:
            cluster.inflict(fault)
        cluster.rounds_done += 1
    cluster.end_load()
    if cluster.growth:
        cluster.say(cluster.growth.verify())
    cluster.verify_idle()
    cluster.verify()


def main() -> int:
    options = arguments(__doc__)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    # Ignored where a shell runs this in the background.
    signal.signal(signal.SIGINT, signal.default_int_handler)
    home = Path(tempfile.mkdtemp(prefix="thalweg-cluster."))
    keep, cluster = options.keep, None
    try:
        cluster = FaultRun(options, home)
        run(cluster, options)
        return 0
    except KeyboardInterrupt:
        return 130
    except (HarnessError, subprocess.TimeoutExpired, OSError) as error:
        print(f"cluster: {error}", file=sys.stderr)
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
