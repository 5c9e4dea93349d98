"""Interrupts `thalweg migrate` before and after its commit point, and gives it the wrong files. No Kafka runs."""

import base64
import contextlib
import re
import select
import shutil
import socket
import subprocess

from system.harness import wire
from system.harness.broker import free_port, program
from system.harness.etcd import PREFIX, Etcd
from system.harness.keys import Keys
from system.harness.node import Node
from system.harness.shell import expect
from system.migration_recipes.growth import MODULE
from system.migration_recipes.machine import Machine, recipe
from system.migration_recipes.single import STANDALONE, add_user


def interrupt(machine: Machine, etcd: Etcd, value: bytes, is_applied: bool = False) -> None:
    """Executes through a proxy to etcd, and kills the tool when it sends a write with this value."""
    def has_value(sent: bytes) -> bool:
        return any(value in base64.b64decode(text) for text in re.findall(rb'"value":"([^"]*)"', sent))

    with contextlib.ExitStack() as stack:
        proxy = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
        (home := machine.home / "proxied").mkdir(exist_ok=True)
        for name in ("server.properties", "new.properties"):
            text = (machine.home / name).read_text(encoding="utf-8")
            (home / name).write_text(text.replace(etcd.endpoints, f"http://127.0.0.1:{proxy.getsockname()[1]}"), encoding="utf-8")
        command = recipe("## Move the metadata")[1].split()
        tool = stack.enter_context(subprocess.Popen(command, cwd=home, env=machine.environment, stdout=subprocess.DEVNULL))
        stack.callback(tool.kill)
        peers: dict[socket.socket, socket.socket] = {}
        sent: dict[socket.socket, bytes] = {}
        while tool.poll() is None:
            for ready in select.select([proxy, *peers], [], [], 0.2)[0]:
                if ready is proxy:
                    client = stack.enter_context(proxy.accept()[0])
                    server = stack.enter_context(socket.create_connection(("127.0.0.1", etcd.members[0].port)))
                    peers |= {client: server, server: client}
                    sent[client] = b""
                    continue
                with contextlib.suppress(ConnectionError):
                    data = ready.recv(1 << 20)
                    if ready in sent:
                        sent[ready] += data
                    # An applied write is interrupted at its response.
                    if has_value(sent.get(peers[ready] if is_applied else ready, b"")):
                        return
                    peers[ready].sendall(data)
                    if not data:
                        del peers[ready]
    expect(f"the tool writes {value!r}", False, f"exit code {tool.returncode}")


def refuse(machine: Machine, target: dict[str, object], cause: str) -> None:
    machine.write_new_file(target)
    expect(f"the tool names {cause}", cause in (said := machine.run(recipe("## Move the metadata")[1], 1)), said)


def change(machine: Machine, old: str, new: str) -> None:
    """Runs the source, which makes a staged copy outdated."""
    machine.start()
    machine.tool(f"topics --delete --topic {old}")
    del machine.written[old, 0]
    machine.create(new, "retention.ms=-1")
    machine.wait(f"{old} is gone", lambda _: not any(machine.home.glob(f"*/{old}-0")))
    machine.stop()


def empty_broker(machine: Machine, name: str, settings: dict[str, object]) -> Node:
    port = free_port()
    own: dict[str, object] = {"log.dirs": machine.home / name, "listeners": f"PLAINTEXT://127.0.0.1:{port}"}
    file = machine.edit(own | {"cluster.mode": None} | settings, to=f"{name}.properties")
    return machine.keep(Node(name, port, [program("thalweg-server"), str(file)], machine.home / f"{name}.log"))


def with_tls(machine: Machine, etcd: Etcd) -> None:
    """The broker must accept its own certificate, and the ACLs its subject."""
    keys = Keys(machine.home / "keys", stores=False).home
    target = etcd.settings() | {
        "listeners": f"SSL://{machine.address}", "security.inter.broker.protocol": "SSL", "ssl.client.auth": "required",
        "ssl.keystore.type": "PEM", "ssl.keystore.location": keys / "server-both.pem",
        "ssl.truststore.type": "PEM", "ssl.truststore.location": keys / "ca.pem",
        "authorizer.class.name": "kafka.security.authorizer.AclAuthorizer", "super.users": "User:CN=server"}
    refuse(machine, target | {"ssl.truststore.location": keys / "client.pem"}, "TLS handshake")
    refuse(machine, target | {"advertised.listeners": f"SSL://127.0.0.2:{machine.port}"}, "TLS handshake")
    refuse(machine, target | {"super.users": None}, "do not allow User:CN=server")
    machine.write_new_file(target)
    machine.run(recipe("## Move the metadata")[0])


def with_wrong_files(machine: Machine, etcd: Etcd) -> None:
    refuse(machine, etcd.settings(), "running")
    assert machine.broker is not None
    machine.broker.kill()
    refuse(machine, etcd.settings(), "not shut down cleanly")
    machine.start()
    machine.stop()
    with empty_broker(machine, "other", etcd.settings() | {"etcd.prefix": "/other"}).running():
        refuse(machine, etcd.settings() | {"etcd.prefix": "/other"}, "in use")
    refuse(machine, {}, "etcd.endpoints")
    for key, value in {"log.dirs": machine.data, "min.insync.replicas": 2, "offsets.retention.minutes": 1}.items():
        refuse(machine, etcd.settings() | {key: value}, key)
    without_login: dict[str, object] = {
        "listeners": f"SASL_PLAINTEXT://{machine.address}", "security.inter.broker.protocol": "SASL_PLAINTEXT",
        "sasl.enabled.mechanisms": "SCRAM-SHA-256", "sasl.mechanism.inter.broker.protocol": "SCRAM-SHA-256",
        "listener.name.sasl_plaintext.scram-sha-256.sasl.jaas.config": f"{MODULE};"}
    refuse(machine, etcd.settings() | without_login, "would not start")
    with_tls(machine, etcd)
    machine.write_new_file(etcd.settings())
    expect("an open store is named", "etcd.username" in (said := machine.run(recipe("## Move the metadata")[0])), said)
    expect("nothing is written", not (keys := etcd.ctl("get", "--prefix", "--keys-only", "/thalweg//").strip()), keys)
    print("ok  wrong files and a target in use are refused")


def on_etcd(machine: Machine) -> None:
    """The broker has a generated id and two directories."""
    machine.edit(STANDALONE | {"broker.id": None, "log.dirs": f"{machine.data},{machine.home / 'second'}"})
    etcd = machine.start_etcd()
    machine.start()
    machine.fill()
    add_user(machine)
    with_wrong_files(machine, etcd)
    joiner = empty_broker(machine, "joiner", etcd.settings())
    interrupt(machine, etcd, b"salt=")
    machine.expect_refusal("joiner.properties", "migration_unfinished")
    change(machine, "accounts", "later")
    interrupt(machine, etcd, b'"arrived"')
    for file in ("server", "new", "joiner"):
        machine.expect_refusal(f"{file}.properties", "migration_unfinished")
    refuse(machine, etcd.settings() | {"etcd.prefix": "/third"}, "lacks that copy")
    # The page's steps for a lost target.
    etcd.wipe()
    etcd.serve()
    machine.run("rmdir $DATA/thalweg.migration.committed.*")
    machine.write_new_file(etcd.settings())
    interrupt(machine, etcd, b'"arrived"')
    machine.migrate(etcd.settings())
    machine.expect_refusal("old.properties", "metadata_migrated")
    joiner.serve()
    machine.start()
    machine.verify("on etcd, after two interruptions")
    expect("a deleted topic stays deleted", "accounts" not in (said := machine.tool("topics --list")), said)
    machine.wait("a new broker gets the next id", lambda to: sorted(wire.members(to)[0]) == [1001, 1002])
    machine.stop()
    refuse(machine, STANDALONE, "brokers are running")
    joiner.stop()
    # As after a rehearsal, in which a snapshot of the source was restored in the target.
    cluster_id = etcd.ctl("get", "--print-value-only", f"{PREFIX}/cluster//id").strip()
    etcd.ctl("put", "/rehearsal/cluster//id", cluster_id)
    refuse(machine, etcd.settings() | {"etcd.prefix": "/rehearsal"}, "is in use")
    for settings in (etcd.settings() | {"etcd.prefix": "/third"}, etcd.settings()):
        machine.migrate(settings)
        machine.start()
        machine.verify("under another prefix")
        machine.stop()
        keys = etcd.ctl("get", "--prefix", "--keys-only", "/")
        expect("no broker takes the move for a restore of etcd", "/restore//" not in keys, "a report of its logs")
    machine.write_new_file(STANDALONE)

    interrupt(machine, etcd, b'"retired"')
    machine.expect_refusal("new.properties", "migration_unfinished")
    change(machine, "later", "latest")
    interrupt(machine, etcd, b'"retired"', is_applied=True)
    machine.expect_refusal("server.properties", "metadata_migrated")
    machine.migrate(STANDALONE)
    # No broker runs between these.
    machine.migrate(etcd.settings())
    machine.migrate(STANDALONE)
    machine.run("thalweg verify $DATA second")
    machine.start()
    machine.verify("standalone again, after two interruptions")
    machine.create("last", "retention.ms=-1")
    assert machine.broker is not None
    said = machine.broker.logged()
    expect("the start is uneventful", not re.search("ERROR|offsets_reused|partition_missing", said), said)
    machine.broker.kill()
    machine.start()
    machine.verify("after a crash")


def with_older_disk(machine: Machine) -> None:
    """The only broker of a cluster leaves an etcd whose disk has gone back."""
    etcd = machine.start_etcd()
    machine.edit(etcd.settings() | {"log.retention.hours": -1})
    machine.start()
    machine.create("ledger", "")
    machine.stop()
    etcd.kill()
    older = shutil.copytree(data := etcd.members[0].data, machine.home / "older")
    etcd.serve()
    before = (progress := machine.data / "thalweg.progress").read_bytes()
    machine.start()
    machine.write("ledger")
    machine.wait("the progress is recorded", lambda _: progress.read_bytes() != before)
    machine.stop()
    etcd.wipe()
    older.rename(data)
    etcd.serve()
    refuse(machine, target := etcd.settings() | {"etcd.prefix": "/new"}, "restored")
    # A loop of links cannot be read by root either.
    hidden = progress.rename(machine.home / "progress")
    progress.symlink_to(progress)
    refuse(machine, target, "Make it readable")
    said = machine.run('exec "$THALWEG_SERVER" server.properties', 1)
    expect("an unreadable progress stops the start", "Make it readable" in said and progress.name in said, said)
    progress.unlink()
    progress.write_text(hidden.read_text().replace('"owner":["', '"owner":["other'))
    refuse(machine, target, "belongs to broker 1 of cluster other")
    hidden.rename(progress)
    machine.edit({"log.dirs": f"{machine.data},{machine.home / 'unmounted'}"}, to="unmounted.properties")
    for _ in range(2):
        said = machine.run('exec "$THALWEG_SERVER" unmounted.properties', 1)
        expect("no repair begins without a disk", "Mount its disk" in said, said)
    machine.start()
    machine.stop()
    interrupt(machine, etcd, b'"retired"', is_applied=True)
    machine.migrate(target)
    machine.write_new_file({})
    machine.expect_refusal("new.properties", "metadata_migrated")
    machine.start()
    said = machine.tool("configs --describe --broker-defaults")
    expect("later brokers get the file's retention", "log.retention.ms=-1" in said, said)
    expect("the records are there", (keys := machine.keys("ledger")) == machine.written["ledger", 0], keys)
    print("ok  an older etcd is refused, and moves after its repair")


def with_older_log_directory(machine: Machine) -> None:
    """A standalone broker could not tell any more that its disk lacks records."""
    machine.edit(machine.start_etcd().settings())
    machine.start()
    machine.stop()
    snapshot = shutil.copytree(machine.data, machine.home / "snapshot")
    machine.start()
    machine.stop()
    machine.data.rename(machine.home / "current")
    snapshot.rename(machine.data)
    refuse(machine, STANDALONE, "is older than the cluster remembers")
    machine.start()
    machine.stop()
    machine.migrate(STANDALONE)
    print("ok  an older log directory is refused until the broker has run on it")
