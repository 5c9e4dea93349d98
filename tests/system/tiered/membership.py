"""Brokers join and leave a tiered cluster on etcd or ZooKeeper. The list of segments has its default settings."""

import json
import shlex
import shutil
import subprocess
import time
from collections import Counter

from system.harness.broker import events, program
from system.harness.etcd import PREFIX, Etcd
from system.harness.expectation import DEADLINE_S, await_true, expect
from system.harness.node import Broker, Client, java
from system.kafka4.single_broker import Settings
from system.kraft.deployment import RoutedCluster
from system.tiered.partition import EARLIEST, TIERED, Partition, create
from system.tiered.stage import Stage, oldest_on_disk

LIST = "__remote_log_metadata"
NO_STORE: Settings = {"remote.log.storage.system.enable": "false"}
TURN_OFF: Settings = {"remote.storage.enable": "false", "remote.log.delete.on.disable": "true"}


def command(cluster: RoutedCluster, line: str) -> list[str]:
    bootstrap = [] if "--bootstrap-server" in line else ["--bootstrap-server", cluster.present()[0].address]
    return [program("thalweg"), *shlex.split(line), *bootstrap]


def tool(cluster: RoutedCluster, line: str, prints: str = "", code: int = 0) -> str:
    done = subprocess.run(command(cluster, line), stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True,
                          timeout=3 * DEADLINE_S, check=False)
    expect(done.returncode == code and prints in done.stdout, f"thalweg {line} exited with {done.returncode}: {done.stdout}")
    return done.stdout


def offloaded(cluster: RoutedCluster, topic: str, replicas: list[int]) -> Partition:
    (partition,) = create(cluster.addresses, topic, TIERED, [replicas])
    partition.write(3500)
    partition.await_offloaded()
    return partition


def await_event(broker: Broker, code: str) -> None:
    await_true(f"{broker.name} logs {code}", lambda: events(broker.logged(), code))


def replicate(stage: Stage, cluster: RoutedCluster) -> None:
    """Kills a throttled run, repeats it, and follows its advice."""
    tool(cluster, "replicate", "Nothing has changed yet")
    slow = Client("replicate", command(cluster, "replicate --execute --throttle 1KiB/s --max-concurrent-moves 500"),
                  stage.home / "replicate.log")
    stage.callback(slow.discard)
    slow.start()
    cluster.await_view("a copy has begun", DEADLINE_S, lambda found: len(found.partitions[0].replicas) == 3, topic="plain")
    slow.kill()
    tool(cluster, "replicate", "The controller is carrying out an earlier run")
    advice = tool(cluster, "replicate --execute", "Every partition has at least 3 replicas")
    expect("default.replication.factor" not in advice and "min.insync" not in advice, f"the defaults need a change: {advice}")
    view = cluster.await_view("all partitions have three replicas", DEADLINE_S, lambda found: all(
        len(one.in_sync) == 3 and one.leader == one.order[0] for one in found.partitions))
    leaders = Counter(one.leader for one in view.partitions)
    expect(len(leaders) == 3 and max(leaders.values()) - min(leaders.values()) <= 1, f"the leaders are uneven: {leaders}")
    await_true(f"the controller raises the minimum ISR of {LIST}",
               lambda: "min.insync.replicas=2" in tool(cluster, f"configs --describe --topic {LIST}"))
    tool(cluster, "configs --describe --all --topic plain", "min.insync.replicas=2")
    tool(cluster, "replicate", "No moves are needed")
    for entities in ("topics", "brokers"):
        expect("throttled" not in tool(cluster, f"configs --describe --entity-type {entities}"), f"{entities} are throttled")


def growth(stage: Stage) -> None:
    store = stage.directory()
    cluster = stage.on_store("etcd", store, 3, {"transaction.state.log.num.partitions": 4})
    first, second, third = cluster.brokers
    cluster.join(first)
    history, (plain,) = offloaded(cluster, "history", [1]), create(cluster.addresses, "plain", {}, [[1]])
    plain.transact((20_000, True))
    tool(cluster, "replicate --execute", "3 replicas need 3 brokers", 1)
    for action in ("--delete", "--alter --partitions 60"):
        tool(cluster, f"topics {action} --topic {LIST}", "while tiered topics", 1)
    cluster.join(second, changes=NO_STORE)
    tool(cluster, "topics --create --topic refused --config remote.storage.enable=true", "brokers [2]", 1)
    tool(cluster, "configs --alter --topic plain --add-config remote.storage.enable=true", "is disabled in", 1)
    cluster.leave(second)
    cluster.join(second, third)
    replicate(stage, cluster)
    first.kill()
    shutil.rmtree(first.disks[0])
    cluster.await_failover(first)
    history.verify()
    plain.verify()
    stage.say("the first broker's disk is lost, and the others serve all records")
    cluster.join(first, changes=NO_STORE)
    await_event(first, "event=remote_state_failed")
    cluster.await_view("a replica without the history is out of sync", 0, lambda found: found.partitions[0].in_sync == {2, 3},
                       topic="history")
    history.configure(TURN_OFF)
    await_true("the objects are deleted", lambda: not store.objects("history"), store.names)
    cluster.await_in_sync()
    history.verify(history.offset(EARLIEST))
    stage.say("a broker without a store stayed out of the ISR until tiering was turned off")


def absence(stage: Stage) -> None:
    store = stage.directory()
    cluster = stage.on_store("etcd", store, 2)
    (first, second), etcd = cluster.brokers, cluster.store
    assert isinstance(etcd, Etcd)
    cluster.join(first)
    offloaded(cluster, "forgotten", [1])
    offloaded(cluster, "deleted", [1])
    kept = store.objects("forgotten")
    cluster.join(second, changes=NO_STORE)
    cluster.leave(first)
    deletion = Client("deletion", command(cluster, "topics --delete --topic deleted"), stage.home / "deletion.log")
    stage.callback(deletion.discard)
    deletion.start()
    cluster.await_view("the deletion has begun", DEADLINE_S, lambda found: not found.partitions, topic="deleted")
    cluster.join(first)
    await_true("the objects are deleted", lambda: not store.objects("deleted"), store.names)
    stage.say("a broker that was down has deleted the objects of a topic that was deleted meanwhile")
    # The next controller does not know the topic, as after a restore of etcd.
    second.pause()
    for key in etcd.ctl("get", "--prefix", "--keys-only", PREFIX).splitlines():
        if "forgotten" in key:
            etcd.ctl("del", key)
    second.kill()
    cluster.await_view("the topic is gone", DEADLINE_S, lambda found: not found.partitions, topic="forgotten")
    offloaded(cluster, "later", [1]).delete_topic()
    await_true("a later deletion is complete", lambda: not store.objects("later"), store.names)
    first.stop()
    cluster.join(first)
    await_event(first, "event=remote_segments_orphaned")
    expect(store.objects("forgotten") == kept, "objects were deleted because their topic is missing in etcd")
    stage.say("a topic that is merely missing in etcd keeps its objects")


def cancelled(stage: Stage) -> None:
    store = stage.directory()
    cluster = stage.on_store("etcd", store, 2)
    (first, second), etcd = cluster.brokers, cluster.store
    assert isinstance(etcd, Etcd)
    cluster.join(first, second)
    offloaded(cluster, "revived", [1, 2])
    # A deletion waits for a broker that is down only beside one of version 0.3.0, whose registration lacks this field.
    key = f"{PREFIX}/brokers/ids//1"
    registration = json.loads(etcd.ctl("get", "--print-value-only", key))
    del registration["thalweg_reconciles_logs"]
    etcd.ctl("put", "--ignore-lease", key, json.dumps(registration))
    cluster.leave(second)
    deletion = Client("deletion", command(cluster, "topics --delete --topic revived"), stage.home / "deletion.log")
    stage.callback(deletion.discard)
    deletion.start()
    await_true("the objects are deleted", lambda: not store.objects("revived"), store.names)
    deletion.discard()
    first.stop()
    cluster.join(first, second, changes={"delete.topic.enable": "false"})
    # Only the second broker still has the log.
    cluster.await_view("the topic is back", DEADLINE_S, lambda found: [one.leader for one in found.partitions] == [2],
                       topic="revived")
    Partition(cluster.addresses, "revived", 0).write(3500)
    await_event(second, "event=remote_log_stalled")
    offloaded(cluster, "later", [1, 2])
    expect(not store.objects("revived"), "segments were uploaded although any broker may delete them")


def mixed(stage: Stage) -> None:
    store = stage.directory()
    cluster = stage.on_store("zookeeper", store, 2, {"controlled.shutdown.retry.backoff.ms": 200})
    first, second = cluster.brokers
    key, pair = stage.home / "key.pem", "rsm.config.encryption.key.pair"
    key.write_text("no key", encoding="utf-8")
    broken: Settings = {"rsm.config.encryption.enabled": "true", f"{pair}.id": "a", f"{pair}s": "a",
                        f"{pair}s.a.private.key.file": key, f"{pair}s.a.public.key.file": key}
    cluster.configure(first, broken)
    first.expect_refusal(str(key))
    cluster.join(first)
    second.become("kafka")
    cluster.join(second)
    tool(cluster, "topics --create --topic refused --config remote.storage.enable=true", "brokers [2]", 1)
    cluster.leave(second)
    # Kafka 3.2.0 does not start if a topic has a local limit and no total one.
    (history,) = create(cluster.addresses, "history", TIERED | {"retention.bytes": 1 << 30}, [[1, 2]])
    history.write(3500)
    cluster.join(second)
    cluster.await_view(f"{LIST} exists", DEADLINE_S, lambda found: bool(found.partitions), topic=LIST)
    cluster.await_in_sync()
    await_event(first, "event=remote_log_stalled")
    cluster.leave(second)
    time.sleep(3)
    expect(not store.objects("history"), "segments were uploaded although a Kafka broker has replicas")
    stage.say("nothing is uploaded beside a Kafka broker, running or stopped")
    second.become("thalweg")
    cluster.join(second)
    history.await_offloaded()
    await_true("the follower has a remote part", lambda: oldest_on_disk(second.log_of(str(history))))
    cluster.leave(second)
    cluster.configure(second, {"remote.log.storage.system.enable": "false"})
    second.expect_refusal("event=tiered_log")
    second.become("kafka")
    second.expect_refusal("thalweg.tiered.storage")
    second.become("thalweg")
    cluster.join(second)
    cluster.await_in_sync()
    cluster.leave(first)
    history.verify()
    stage.say("Kafka 3.2.0 does not start on a tiered broker's directory, which then still serves offset 0")
    cluster.join(first)
    history.configure(TURN_OFF)
    await_true("the objects are deleted", lambda: not store.objects("history"), store.names)
    subprocess.run([*java("64m"), "org.apache.zookeeper.ZooKeeperMain", "-server", cluster.servers[-1].address, "delete",
                    "/feature"], check=True, capture_output=True, timeout=DEADLINE_S)
    cluster.await_in_sync()
    cluster.leave(second)
    second.become("kafka")
    cluster.join(second)
    cluster.await_in_sync()
    stage.say("Kafka joins again once tiering is off and /feature is deleted")
