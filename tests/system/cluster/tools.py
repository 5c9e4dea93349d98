"""Sets up and operates a secured cluster of three brokers with Thalweg's tools alone.

    cluster-tools [--store zookeeper|etcd] [--keep]

The store needs a login, the cluster has its own path, and the brokers only SCRAM. It covers the first user, ACLs, a throttled
reassignment, its cancellation, moves between log directories, a preferred election, a token login and a stopped broker.
Needs `tests/system/install-clients kafka 3.2.0` for ZooKeeper. Environment: THALWEG_SERVER, THALWEG, TMPDIR.
"""

import argparse
import json
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path

from system.cluster.stranger import GET, NO_AUTH, SET, Stranger
from system.harness.broker import ROOT, HarnessError, answers, free_port, program
from system.harness.etcd import PASSWORD, USER, Etcd
from system.harness.node import Broker, ZooKeeper, write_properties
from system.harness.store import Store, members, parse_with_store

DEADLINE_S = 60
SCRAM = "SCRAM-SHA-512"
# Far more than one fetch, so that a move that is throttled to a few bytes per second cannot complete.
RECORDS, RECORD_BYTES, FETCH_BYTES = 400, 10_000, 65_536


def login(user: str, password: str, more: str = "") -> str:
    return f'org.apache.kafka.common.security.scram.ScramLoginModule required username="{user}" password="{password}" {more};'


def expect(output: str, *parts: str) -> None:
    for part in parts:
        if part not in output:
            raise HarnessError(f"expected {part!r} in:\n{output}")


def eventually(output: Callable[[], str], part: str) -> str:
    deadline = time.monotonic() + DEADLINE_S
    while part not in (last := output()) and time.monotonic() < deadline:
        time.sleep(0.05)
    expect(last, part)
    return last


class ToolRig:
    def __init__(self, home: Path, options: argparse.Namespace) -> None:
        self.home = home
        module = "org.apache.zookeeper.server.auth.DigestLoginModule required"
        (home / "jaas.conf").write_text(f'Server {{ {module} user_kafka="z"; }};\n'
                                        f'Client {{ {module} username="kafka" password="z"; }};\n', encoding="utf-8")
        self.jaas = f"-Djava.security.auth.login.config={home / 'jaas.conf'}"
        provider: dict[str, object] = {"authProvider.sasl": "org.apache.zookeeper.server.auth.SASLAuthenticationProvider"}
        self.store: Store
        # `connect` has the brokers' settings for the store, and `direct` the options of kafka-configs.sh.
        if options.store == "etcd":
            self.store = Etcd(home, version=options.etcd_version)
            self.connect = self.store.settings() | {"etcd.prefix": "/kafka", "etcd.username": USER, "etcd.password": PASSWORD}
            self.direct = ("--etcd-config", str(home / "broker-1.properties"))
        else:
            self.store = ZooKeeper(home, free_port(), more=provider, java_options=[self.jaas])
            self.connect = {"zookeeper.connect": f"{self.store.address}/kafka", "zookeeper.set.acl": "true"}
            self.direct = ("--zookeeper", f"{self.store.address}/kafka")
        self.brokers = [self.broker(number, free_port()) for number in (1, 2, 3)]
        self.admin = self.properties("admin", login("admin", "first"))

    def broker(self, number: int, port: int) -> Broker:
        settings: dict[str, object] = {
            "listeners": f"SASL_PLAINTEXT://127.0.0.1:{port}", "security.inter.broker.protocol": "SASL_PLAINTEXT",
            "sasl.enabled.mechanisms": SCRAM, "sasl.mechanism.inter.broker.protocol": SCRAM,
            f"listener.name.sasl_plaintext.{SCRAM.lower()}.sasl.jaas.config": login("admin", "first"),
            "authorizer.class.name": "kafka.security.authorizer.AclAuthorizer", "super.users": "User:admin",
            **self.connect, "delegation.token.secret.key": "key",
            "auto.leader.rebalance.enable": "false", "replica.fetch.max.bytes": FETCH_BYTES,
            "replication.quota.window.num": 2}
        return Broker(self.home, number, "thalweg", port, settings, disks=2, java_options=[self.jaas])

    def properties(self, name: str, jaas: str) -> Path:
        settings: dict[str, object] = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": SCRAM, "sasl.jaas.config": jaas}
        return write_properties(self.home / f"{name}.properties", settings)

    def run(self, tool: str, *words: object, code: int | None = 0, java: str = "", stdin: str = "") -> str:
        """Runs a tool by its script, and returns stdout and stderr. With `code` None, any exit code is accepted."""
        command = [str(ROOT / "scripts" / f"kafka-{tool}.sh"), *map(str, words)]
        environment = dict(os.environ) | {"THALWEG": program("thalweg"), "KAFKA_OPTS": java}
        done = subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=DEADLINE_S, env=environment,
                              check=False)
        if code not in (None, done.returncode):
            raise HarnessError(f"{' '.join(command)} exited with {done.returncode}:\n{done.stdout}{done.stderr}")
        return done.stdout + done.stderr

    def tool(self, tool: str, *words: object, code: int | None = 0, user: Path | None = None) -> str:
        connection = ("--bootstrap-server", self.brokers[0].address, "--command-config", user or self.admin)
        return self.run(tool, *words, *connection, code=code)

    def stored(self, *words: str, code: int = 0) -> str:
        return self.run("configs", *self.direct, *words, code=code, java=self.jaas)

    def reassign(self, replicas: list[int], *words: object, code: int = 0, log_dirs: list[str] | None = None) -> str:
        entry = {"topic": "t", "partition": 0, "replicas": replicas, "log_dirs": log_dirs or ["any"] * len(replicas)}
        (self.home / "plan.json").write_text(json.dumps({"version": 1, "partitions": [entry]}), encoding="utf-8")
        return self.tool("reassign-partitions", "--reassignment-json-file", self.home / "plan.json", *words, code=code)

    def topic(self) -> str:
        return self.tool("topics", "--describe", "--topic", "t", code=None)


def check_zookeeper_acls(cluster: ToolRig, zookeeper: ZooKeeper) -> None:
    with Stranger("127.0.0.1", zookeeper.port) as stranger:
        codes = [stranger.ask(GET, "/kafka/config/users/admin", b"\0")[0]]
        codes += [stranger.ask(SET, path, bytes(4), b"\xff" * 4)[0]
                  for path in ("/kafka", "/kafka/config", "/kafka/config/changes")]
    if set(codes) != {NO_AUTH}:
        raise HarnessError(f"an anonymous ZooKeeper client got the error codes {codes}")
    expect(cluster.run("configs", *cluster.direct, "--describe", "--user", "admin", code=1), "NoAuth")


def first_user(cluster: ToolRig) -> None:
    """A user that is stored before the first broker starts lets the brokers log in, and is protected by the store."""
    cluster.store.serve()
    add = ("--alter", "--user", "admin", "--add-config", f"{SCRAM}=[password=first]")
    if isinstance(cluster.store, Etcd):
        anonymous = write_properties(cluster.home / "anonymous.properties", cluster.store.settings() | {"etcd.prefix": "/kafka"})
        cluster.store.enable_users("/kafka")
        cluster.stored(*add)
        expect(cluster.run("configs", cluster.direct[0], anonymous, "--describe", "--user", "admin", code=1), "etcd.username")
    else:
        expect(cluster.stored(*add), "Created the chroot /kafka")
        check_zookeeper_acls(cluster, cluster.store)
    cluster.stored("--alter", "--broker", "1", "--add-config", "log.retention.ms=86400001")
    for broker in cluster.brokers:
        broker.start()
    for broker in cluster.brokers:
        broker.await_start(partial(answers, broker.port))
    for broker in cluster.brokers:
        eventually(lambda: cluster.tool("cluster", "list-endpoints", code=None), f"{broker.port:<10} rack-{broker.id} unfenced")
    expect(cluster.tool("configs", "--describe", "--broker", 1), "log.retention.ms=86400001")


def later_user(cluster: ToolRig) -> None:
    """Running brokers learn of a new and of a deleted user, and their own settings are refused."""
    bob = cluster.properties("bob", login("bob", "second"))
    cluster.stored("--alter", "--user", "bob", "--add-config", f"{SCRAM}=[password=second]")
    eventually(lambda: cluster.tool("cluster", "cluster-id", user=bob, code=None), "Cluster ID: ")
    cluster.stored("--alter", "--user", "bob", "--delete-config", SCRAM)
    eventually(lambda: cluster.tool("cluster", "cluster-id", user=bob, code=None), "Authentication failed")
    expect(cluster.stored("--alter", "--broker", "1", "--add-config", "log.retention.ms=1", code=1), "broker 1 is running")
    expect(cluster.stored("--describe", "--broker-defaults", code=1), "3 brokers are running")


def acls(cluster: ToolRig) -> None:
    """Every broker applies a new ACL and its removal, and a restarted one loads it."""
    carol = cluster.properties("carol", login("carol", "third"))

    def everywhere(part: str) -> None:
        for broker in cluster.brokers:
            eventually(partial(cluster.run, "topics", "--describe", "--topic", "guarded", "--bootstrap-server", broker.address,
                               "--command-config", carol, code=None), part)

    cluster.tool("configs", "--alter", "--user", "carol", "--add-config", f"{SCRAM}=[password=third]")
    cluster.tool("topics", "--create", "--topic", "guarded", "--replica-assignment", "1")
    acl = ("--allow-principal", "User:carol", "--operation", "All", "--topic", "guarded")
    everywhere("does not exist")
    cluster.tool("acls", "--add", *acl)
    everywhere("Leader: 1")
    cluster.brokers[2].stop()
    cluster.brokers[2].serve()
    everywhere("Leader: 1")
    cluster.tool("acls", "--remove", "--force", *acl)
    everywhere("does not exist")


def token(cluster: ToolRig) -> None:
    """A token logs in until it is expired."""
    created = cluster.tool("delegation-tokens", "--create", "--max-life-time-period", -1, "--owner-principal", "User:job",
                           "--renewer-principal", "User:admin")
    token_id, hmac = re.findall(r"^(\S+) (\S+) User:job ", created, re.MULTILINE)[0]
    job = cluster.properties("job", login(token_id, hmac, 'tokenauth="true"'))
    eventually(lambda: cluster.tool("cluster", "cluster-id", user=job, code=None), "Cluster ID: ")
    cluster.tool("delegation-tokens", "--expire", "--hmac", hmac, "--expiry-time-period", -1)
    eventually(lambda: cluster.tool("cluster", "cluster-id", user=job, code=None), "Authentication failed")


def cancelled_move(cluster: ToolRig) -> None:
    """A throttled move stays in progress and blocks other plans, until it is cancelled."""
    cluster.tool("topics", "--create", "--topic", "t", "--replica-assignment", "1:2")
    eventually(cluster.topic, "Leader: 1")
    cluster.run("console-producer", "--bootstrap-server", cluster.brokers[0].address, "--producer.config", cluster.admin,
                "--topic", "t", "--producer-property", "acks=all", stdin=("x" * RECORD_BYTES + "\n") * RECORDS)
    same_factor = ("--execute", "--additional", "--disallow-replication-factor-change")
    refusal = "t-0: The replication factor is changed"
    expect(cluster.reassign([1, 2, 3], *same_factor, code=1), f"{refusal} from 2 to 3")
    expect(cluster.reassign([2, 3], "--execute", "--throttle", 1),
           '"replicas":[1,2]', "limit was set to 1 B/s", "Successfully started")
    expect(cluster.tool("reassign-partitions", "--list"), "t-0: replicas: 2,3,1. adding: 3. removing: 1.")
    expect(cluster.reassign([2, 3], "--verify"), "t-0 is still in progress")
    expect(cluster.tool("configs", "--describe", "--topic", "t"),
           "leader.replication.throttled.replicas=0:1,0:2 ", "follower.replication.throttled.replicas=0:3 ")
    expect(cluster.reassign([3, 1], "--execute", code=1), "Use --additional")
    # The replica that is being removed does not count.
    expect(cluster.reassign([1, 2, 3], *same_factor, code=1), f"{refusal} from 2 to 3")
    cluster.reassign([2, 3], *same_factor)
    (cluster.home / "topics.json").write_text('{"topics": [{"topic": "t"}]}', encoding="utf-8")
    generated = cluster.tool("reassign-partitions", "--generate", "--topics-to-move-json-file", cluster.home / "topics.json",
                             "--broker-list", "1,2,3")
    expect(generated.splitlines()[-1], '"log_dirs":["any","any"]')
    expect(cluster.reassign([2, 3], "--cancel"), "Successfully cancelled partition reassignment for: t-0", "on brokers 1,2,3")
    eventually(lambda: cluster.reassign([2, 3], "--verify"), "replica set is 2,1 rather than 2,3")


def election(cluster: ToolRig) -> None:
    """The cancellation has put broker 2 first, and a preferred election makes it the leader."""
    expect(cluster.topic(), "Leader: 1")
    expect(cluster.tool("leader-election", "--election-type", "preferred", "--all-topic-partitions"),
           "Successfully completed leader election (PREFERRED) for partitions t-0")
    eventually(cluster.topic, "Leader: 2")


def completed_move(cluster: ToolRig) -> None:
    """With a higher throttle a move completes, into the chosen log directory, and --verify removes the throttles."""
    disk = cluster.brokers[2].disks[1]
    dirs = [str(disk), "any"]
    expect(cluster.reassign([3, 1], "--execute", "--throttle", 1, log_dirs=dirs),
           "Successfully started log directory move for: t-0-3")
    cluster.reassign([3, 1], "--execute", "--additional", "--throttle", 10**9, "--replica-alter-log-dirs-throttle", 10**9)
    verified = eventually(lambda: cluster.reassign([3, 1], "--verify", log_dirs=dirs), "Clearing topic-level")
    expect(verified, "Reassignment of replica t-0-3 completed successfully")
    eventually(cluster.topic, "Leader: 3\tReplicas: 3,1\t")
    settings = cluster.tool("configs", "--describe", "--entity-type", "brokers")
    settings += cluster.tool("configs", "--describe", "--topic", "t")
    if "throttled" in settings or not (disk / "t-0").is_dir():
        raise HarnessError(f"a throttle is left, or {disk} does not have the replica:\n{settings}")
    expect(cluster.tool("get-offsets", "--topic", "t"), f"t:0:{RECORDS}")


def stopped_broker(cluster: ToolRig) -> None:
    """A stopped broker cannot be elected, and its replicas can be moved away with a throttle."""
    cluster.brokers[2].stop()
    eventually(lambda: f"{cluster.tool('cluster', 'list-endpoints').count('unfenced')} brokers", "2 brokers")
    expect(cluster.tool("leader-election", "--election-type", "preferred", "--topic", "t", "--partition", 0, code=1),
           "PreferredLeaderNotAvailableException")
    expect(cluster.reassign([3, 1], "--verify", code=1), "Clearing topic-level", "Broker 3 is not running")
    expect(cluster.reassign([1, 2], "--execute", "--throttle", 10**9), "Broker 3 is not running", "Successfully started")
    eventually(lambda: cluster.reassign([1, 2], "--verify"), "t-0 is complete")


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--keep", action="store_true", help="keep data and logs")
    options = parse_with_store(parser)
    signal.signal(signal.SIGTERM, lambda _signal, _frame: sys.exit(143))
    home = Path(tempfile.mkdtemp(prefix="thalweg-cluster-tools."))
    cluster = ToolRig(home, options)
    try:
        for check in (first_user, later_user, acls, token, cancelled_move, election, completed_move, stopped_broker):
            began = time.monotonic()
            check(cluster)
            print(f"ok  {time.monotonic() - began:4.1f} s  {check.__doc__}", flush=True)
    except HarnessError as error:
        print(f"cluster-tools: {error}\ndata and logs are in {home}", file=sys.stderr)
        return 1
    finally:
        for node in (*cluster.brokers, *members(cluster.store)):
            node.discard()
    if options.keep:
        print(f"data and logs are in {home}")
    else:
        shutil.rmtree(home)
    return 0


if __name__ == "__main__":
    sys.exit(main())
