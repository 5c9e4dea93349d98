"""What happens to one release, in order. Each scenario leaves all of its pods ready, and runs under load."""

import json
import re
import signal
import socket
import ssl
import time

from system.harness.broker import program
from system.harness.shell import expect
from system.kubernetes.cluster import ZONES, Cluster, page
from system.kubernetes.load import Traffic, gauge, metrics
from system.kubernetes.pod import Pod
from system.kubernetes.programs import run
from system.kubernetes.release import DOMAIN, EXTERNAL, INTERNAL, Release

# How long something that must not happen is given to happen. Hooks look every 2 s.
PATIENCE_S = 7


def install(release: Release) -> None:
    create_namespace, create_password = release.create_namespace.split("\n", 1)
    release.shell(create_namespace)
    release.restrict()
    for missing, commands in (("thalweg-tls", release.issue_certificate + release.store_certificate),
                              ("thalweg-users", create_password)):
        said = release.upgrade(code=1)
        expect("a missing Secret is named", f"The Secret {missing} does not exist" in said, said)
        release.shell(commands)
    release.upgrade()
    expect("the installation waits for all pods", [pod.is_ready for pod in release.pods().values()] == [True] * 6, release.pods())
    # The next authority is created now, so that the load can trust it from its start.
    release.shell(f"mv certificates certificates.old\n{release.issue_certificate}")
    release.shell(f"cat certificates*/server/ca.pem >{release.trusted}")
    admin = release.login("admin", (release.home / "admin.password").read_text().strip())
    release.client = ["--bootstrap-server", EXTERNAL, "--command-config", str(admin)]


def racks_are_zones_and_each_broker_has_an_external_name(release: Release) -> None:
    listed = re.findall(r"^(\S+) \(id: (\d+) rack: (\w+)", release.tool("broker-api-versions"), re.MULTILINE)
    zones = {pod.name: pod.object["spec"]["nodeName"].split("-")[0] for pod in release.pods().values()}
    wanted = [(f"thalweg-{number}.{DOMAIN}:9094", str(number), zones[f"thalweg-{number}"]) for number in range(3)]
    expect(f"the brokers are {wanted}", sorted(listed) == wanted, listed)
    expect("each zone has an etcd member", {zone for name, zone in zones.items() if "etcd" in name} == set(ZONES), zones)


def a_new_user_restarts_no_pod_and_needs_acls(release: Release) -> None:
    def set_password(password: str) -> None:
        release.kubectl("patch", "secret", "thalweg-users", "-p", json.dumps({"stringData": {"shop": password}}))

    def list_topics(password: str, code: int = 0) -> str:
        return run(program("thalweg"), "topics", "--list", "--bootstrap-server", INTERNAL, "--command-config",
                   release.login("shop", password), code=code)

    before, password = release.pods(), "a+/=_.@%:~^*!?#-9"
    set_password('a"b')
    said = release.refused_upgrade()
    expect("a bad password is refused with the fix", "Use letters, digits" in said, said)
    set_password(password)
    release.upgrade()
    expect("no pod restarts", release.pods() == before, release.deleted_since(before))
    log = release.log_of("update")
    expect("only the new password is set", re.findall(r"for user (\w+)", log) == ["shop"], log)
    expect("a user without ACLs sees no topic", list_topics(password).strip() == "", "a topic")
    expect("a wrong password is refused", "uthentication failed" in list_topics("wrong", code=1), "another error")


def fixed_values_are_refused(release: Release) -> None:
    for option, fix in (("storage.size=200Gi", "Set it to 100Gi, and enlarge"), ("etcd.replicas=5", "Set it to 3"),
                        ("etcd.storage.className=fast", 'Set it to ""'),
                        ("monitoring.scrape=true", "needs the Prometheus Operator"),
                        ("tls.files.key=key.pem", "Add it, or set tls.files.key"), ("tls.issuer.name=own", "needs cert-manager")):
        said = release.upgrade(f"--set {option}", code=1)
        expect(f"{option} is refused with the fix", fix in said, said)
    release.upgrade("--set storage.size=102400Mi --dry-run=server")


def an_update_waits_for_a_broker_that_is_down(release: Release) -> None:
    """The update is the first step to a new authority, and takes the racks from the pods' labels."""
    controller = next(pod for pod in release.brokers() if gauge(pod, "active_controller"))
    lost, other = (pod for pod in release.brokers() if pod is not controller)
    node = release.lose_node(lost)
    before, job = release.pods(), release.job("update")
    release.values["racks"] = {"source": "pod"}
    release.write_values()
    upgrade = release.start(page("### Change the authority")[0])
    release.await_job(job, f"Waiting for {lost.name}, which is unscheduled|Waiting until a broker may stop")
    time.sleep(PATIENCE_S)
    members = [f"thalweg-etcd-{number}" for number in range(3)]
    expect("only etcd is updated meanwhile", release.deleted_since(before) == members, release.deleted_since(before))
    release.kubectl("uncordon", node)
    release.finish(upgrade)
    expect("the controller is last", release.deleted_since(before) == [*members, other.name, controller.name],
           release.deleted_since(before))
    release.values["tls"] = {"authorities": release.trusted.read_text()}
    racks_are_zones_and_each_broker_has_an_external_name(release)


def is_served(release: Release, pod: Pod, port: int, client: str = "certificates") -> bool:
    """Whether the pod presents a certificate of the new authority, and accepts the one in the directory `client`."""
    context = ssl.create_default_context(cafile=release.home / "certificates/server/ca.pem")
    context.load_cert_chain(release.home / client / "server/identity.pem")
    api_versions = bytes.fromhex("0000000a" "0012" "0000" "00000001" "ffff")
    try:
        with (socket.create_connection((pod.interface.address, port), timeout=5) as plain,
              context.wrap_socket(plain, server_hostname="thalweg") as connection):
            connection.sendall(b"GET /version HTTP/1.1\r\nHost: etcd\r\n\r\n" if port == 2379 else api_versions)
            return bool(connection.recv(1))
    except (ssl.SSLError, ConnectionError):
        return False


def served(release: Release, client: str = "certificates") -> set[bool]:
    ports = {"broker": (9092, 9093, 9094) if client == "certificates" else (9092,), "etcd": (2379,)}
    return {is_served(release, pod, port, client) for pod in release.pods().values() for port in ports[pod.main["name"]]}


def a_renewed_secret_is_served_without_a_restart(release: Release) -> None:
    starts = {pod: pod.starts for pod in release.pods().values()}
    expect("the old certificate is served", served(release) == {False}, "the new one")
    release.shell(release.store_certificate)
    release.await_true("every listener serves the new certificate", lambda: served(release) == {True})
    expect("no container has restarted", {pod: pod.starts for pod in release.pods().values()} == starts, release.pods())
    expect("the old authority is still trusted", served(release, "certificates.old") == {True}, "a refusal")


def etcd_members(release: Release) -> dict[str, str]:
    """The ids of the members that have started, by their names."""
    listed = release.shell("kubectl -n kafka exec thalweg-etcd-1 -- etcdctl member list")
    return {name: member for member, name in re.findall(r"^(\w+), started, ([\w-]+),", listed, re.MULTILINE)}


def a_damaged_snapshot_leaves_the_members_data_alone(release: Release) -> None:
    pod = release.pods()["thalweg-etcd-2"]
    volume = pod.volumes.paths["data"]
    (volume / "restore.db").write_bytes(b"cut short")
    release.crash(pod)
    pod.is_held = False
    release.await_true("it refuses the file, and runs", lambda: "cannot be restored" in pod.log and pod.is_running)
    (volume / "restore.db").unlink()
    release.await_true("it starts with its data", lambda: not (volume / "restoring").exists() and pod.is_ready)
    expect("no data was moved", not list(volume.glob("data.*")), list(volume.iterdir()))
    release.await_ready()


def an_etcd_pod_that_loses_its_volume_comes_back(release: Release) -> None:
    before = etcd_members(release)
    release.lose_volume(release.pods()["thalweg-etcd-0"])
    release.await_ready()
    after = etcd_members(release)
    expect("it is a new member", {name for name in before if before[name] != after[name]} == {"thalweg-etcd-0"}, after)


def a_broker_is_evicted_while_an_etcd_member_waits_for_its_node(release: Release) -> None:
    """As in the drain of a node that has both."""
    node = release.lose_node(release.pods()["thalweg-etcd-1"])
    release.await_true("all brokers miss the member", lambda: all(
        re.search(r"^thalweg_etcd_up.* 0$", metrics(pod), re.MULTILINE) for pod in release.brokers()))
    evicted = release.brokers()[0]
    release.evict(evicted.name)
    release.successor(evicted)
    release.kubectl("uncordon", node)
    release.await_ready()


def an_evicted_pod_waits_for_a_broker_that_is_copying(release: Release) -> None:
    """Broker 2 fails, and broker 1 is evicted before the budget knows. Broker 2 returns with an empty volume."""
    release.tool("topics --create --topic archive --partitions 1 --config leader.replication.throttled.replicas=* "
                 "--config follower.replication.throttled.replicas=*")
    records = "".join(f"{'x' * 50_000}\n" for _ in range(100))
    run(program("thalweg"), "console-producer", "--topic", "archive", *release.client, feed=records)
    rates = ("leader.replication.throttled.rate", "follower.replication.throttled.rate")
    alter = "configs --alter --entity-type brokers --entity-default"
    release.tool(f"{alter} --add-config {','.join(f'{rate}=10000' for rate in rates)}")
    healthy, evicted, failed = release.brokers()
    assert failed.container
    failed.container.signal(signal.SIGSTOP)
    release.evict(evicted.name)
    copying = release.lose_volume(failed)
    release.await_true("the new broker copies", lambda: gauge(copying, "ready") and gauge(copying, "out_of_sync_replicas") == 1)
    time.sleep(PATIENCE_S)
    expect("the evicted broker goes on serving", evicted.is_running, "it has stopped")
    expect("only the broker that copies is unready", (healthy.is_ready, copying.is_ready) == (True, False), "other states")
    expect("the budget refuses an eviction", "disruption budget" in release.evict(healthy.name, code=1), "another error")
    release.tool(f"{alter} --delete-config {','.join(rates)}")
    release.successor(evicted)
    release.await_ready()


def a_new_broker_is_filled_and_restarts_no_other(release: Release) -> None:
    before = release.pods()
    release.cluster.api.add_node("east-more", "east", "brokers")
    release.values["replicas"] = 4
    release.upgrade()
    release.await_true("broker 3 has replicas", lambda: gauge(release.pods()["thalweg-3"], "partitions"))
    expect("no pod restarts", not release.deleted_since(before), release.deleted_since(before))


def a_pod_returns_to_a_zone_that_has_become_crowded(release: Release) -> None:
    """The east has two brokers, and the new zone none."""
    release.cluster.api.add_node("south-brokers", "south", "brokers")
    pod = release.pods()["thalweg-3"]
    release.evict(pod.name)
    events = ("get", "pod", pod.name, "--ignore-not-found", "-o", "jsonpath={.status.conditions[*].message}")
    release.await_true("the scheduler refuses it", lambda: "topology spread" in release.kubectl(*events))
    release.upgrade()
    release.await_ready(brokers=4)
    labelled = release.kubectl("get", "pods", "-l", "thalweg-uncounted", "-o", "name")
    expect("all pods count again", not labelled.strip(), labelled)
    release.kubectl("delete", "node", "south-brokers")


def a_scale_down_empties_the_broker_first_or_is_refused(release: Release) -> None:
    before = release.pods()
    release.tool("topics --create --topic wide --replication-factor 4")
    release.values["replicas"] = 3
    said = release.refused_upgrade()
    expect("the refusal names the fix", "keep replicas=4" in said and not release.deleted_since(before), said)
    release.tool("topics --delete --topic wide")
    release.tool("topics --create --topic single --replica-assignment 3 --config min.insync.replicas=1")
    release.upgrade()
    expect("only broker 3 has stopped", release.deleted_since(before) == ["thalweg-3"] and not before["thalweg-3"].is_running,
           release.pods())
    replicas = re.findall(r"Replicas: (\S+)", release.tool("topics --describe"))
    expect("no partition has a replica on it", bool(replicas) and not any("3" in one for one in replicas), replicas)
    expect("it is no member", "id: 3" not in release.tool("broker-api-versions"), "it is listed")
    release.kubectl("get", "pvc", "data-thalweg-3")


def a_broken_update_spares_a_starting_broker_then_stops_one_and_is_rolled_back(release: Release) -> None:
    before, job, slow = release.pods(), release.job("update"), release.brokers()[0]
    crashed = slow.container
    release.crash(slow)
    slow.is_held = False
    # A paused process stands in for a long recovery.
    starting = release.await_true("it starts again", lambda: slow.container if slow.container is not crashed else None)
    release.await_true("its process exists", lambda: starting.pid)
    starting.signal(signal.SIGSTOP)
    release.write_values()
    upgrade = release.start(rf"exec {release.helm_upgrade.strip()} --set 'settings.num\.partitions=many'")
    release.await_job(job, f"Waiting for {slow.name}, which may be recovering")
    expect("no broker has stopped", not release.deleted_since(before), release.deleted_since(before))
    starting.signal(signal.SIGCONT)
    release.await_job(job, "(?s)Replacing.*which is down")
    time.sleep(PATIENCE_S)
    expect("one broker has stopped", len(release.deleted_since(before)) == 1, release.deleted_since(before))
    upgrade.terminate()
    upgrade.wait()
    release.shell("helm rollback thalweg -n kafka --timeout 3m")
    expect("the rollback restarts no other", len(release.deleted_since(before)) == 1, release.deleted_since(before))


def an_update_goes_on_without_a_broker_whose_replicas_are_restored(release: Release) -> None:
    """The update is the last step to the new authority."""
    node = release.lose_node(release.pods()["thalweg-3"])
    before = release.pods()
    del release.values["tls"]
    release.upgrade()
    expect("all other pods are updated", sorted(release.deleted_since(before)) == sorted(before), release.deleted_since(before))
    expect("the old authority is refused", served(release, "certificates.old") == {False} and served(release) == {True},
           "other results")
    release.upgrade()
    expect("a second Job does not wait for the pod either", "has not waited for thalweg-3" in release.log_of("update"),
           release.log_of("update"))
    release.kubectl("uncordon", node)
    release.await_ready(brokers=4)


def a_scale_down_that_is_given_up_leaves_all_brokers_members(release: Release) -> None:
    before = release.pods()
    release.tool("decommission 3 --execute")
    release.upgrade()
    expect("only the unregistered broker has restarted", release.deleted_since(before) == ["thalweg-3"], release.pods())
    release.await_ready(brokers=4)
    release.await_true("it is filled again", lambda: any(
        one["id"] == 3 and one["replicas"] for one in json.loads(release.tool("balancer --json"))["brokers"]))


def the_watch_notices_a_partition_below_its_minimum(release: Release, traffic: Traffic) -> None:
    """The canary."""
    victims = release.brokers()[1:]
    for pod in victims:
        release.crash(pod)
    release.await_true("the watch notices", lambda: traffic.shortages)
    traffic.ended.set()
    for pod in victims:
        pod.is_held = False
    release.await_ready()


def a_broker_that_crashes_during_a_broken_update_keeps_its_template(release: Release, _traffic: Traffic) -> None:
    before, job = release.pods(), release.job("update")
    upgrade = release.start(rf"exec {release.helm_upgrade.strip()} --set 'settings.num\.partitions=many'")
    release.await_job(job, "(?s)Replacing.*which is down")
    victim = next(pod for pod in release.brokers() if pod in before.values())
    release.crash(victim)
    time.sleep(2 * PATIENCE_S)
    victim.is_held = False
    expect("only the first broker has the template", len(release.deleted_since(before)) == 1, release.deleted_since(before))
    upgrade.terminate()
    upgrade.wait()
    release.shell("helm rollback thalweg -n kafka --timeout 3m")


def two_empty_etcd_members_wait_until_a_snapshot_is_restored(release: Release, traffic: Traffic) -> None:
    save, restore = page("### Snapshots of etcd")
    release.shell(save)
    survivor, *lost = (release.pods()[f"thalweg-etcd-{number}"] for number in range(3))
    # While the survivor is down, nothing but its silence shows that there is a cluster.
    for pod in (survivor, *lost):
        release.crash(pod)
    empty = [release.lose_volume(pod) for pod in lost]
    release.await_true("both wait", lambda: all("It waits" in pod.log for pod in empty))
    time.sleep(3)
    survivor.is_held = False
    release.await_true("the survivor runs", lambda: survivor.is_running)
    time.sleep(3)
    expect("they found no second etcd", not any((pod.volumes.paths["data"] / "data").exists() for pod in empty),
           "a data directory")
    release.shell(restore)
    said = release.upgrade(code=1)
    expect("a release with fewer brokers than claims is refused", "Install with replicas=4" in said, said)
    release.kubectl("delete", "pvc", "data-thalweg-3")
    claim = {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "data-thalweg-etcd-4"},
             "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}}
    release.kubectl("create", "-f", "-", feed=json.dumps(claim))
    said = release.upgrade(code=1)
    expect("one with fewer etcd members is refused too", "Install with etcd.replicas=5" in said, said)
    release.kubectl("delete", "pvc", "data-thalweg-etcd-4")
    release.upgrade()
    run(program("thalweg-loadgen"), "verify", "--ledger", traffic.ledger, *release.client)


UNDER_LOAD = (
    racks_are_zones_and_each_broker_has_an_external_name,
    a_new_user_restarts_no_pod_and_needs_acls,
    fixed_values_are_refused,
    an_update_waits_for_a_broker_that_is_down,
    a_renewed_secret_is_served_without_a_restart,
    a_damaged_snapshot_leaves_the_members_data_alone,
    an_etcd_pod_that_loses_its_volume_comes_back,
    a_broker_is_evicted_while_an_etcd_member_waits_for_its_node,
    an_evicted_pod_waits_for_a_broker_that_is_copying,
    a_broken_update_spares_a_starting_broker_then_stops_one_and_is_rolled_back,
    a_new_broker_is_filled_and_restarts_no_other,
    an_update_goes_on_without_a_broker_whose_replicas_are_restored,
    a_pod_returns_to_a_zone_that_has_become_crowded,
    a_scale_down_that_is_given_up_leaves_all_brokers_members,
    a_scale_down_empties_the_broker_first_or_is_refused,
)


def run_all(cluster: Cluster) -> None:
    release = Release(cluster)
    install(release)
    release.say("the chart is installed")
    traffic = Traffic(release)
    traffic.check()
    for scenario in UNDER_LOAD:
        scenario(release)
        traffic.check()
        release.say(scenario.__name__.replace("_", " "))
    release.say(traffic.verify())
    for last in (the_watch_notices_a_partition_below_its_minimum, a_broker_that_crashes_during_a_broken_update_keeps_its_template,
                 two_empty_etcd_members_wait_until_a_snapshot_is_restored):
        last(release, traffic)
        release.say(last.__name__.replace("_", " "))
