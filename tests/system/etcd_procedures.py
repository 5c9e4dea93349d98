"""Follows the numbered steps of docs/etcd.md on three members, beside a running broker. A scenario of etcd-health."""

import shutil
from pathlib import Path

from system.etcd_observed import PAGE, Observed
from system.harness.broker import events
from system.harness.etcd import PREFIX, Etcd, Member
from system.harness.shell import documented, eventually, expect

REPLACED_FLAGS = ("--name=", "--initial-cluster=", "--initial-advertise-peer-urls=")


class Operator:
    def __init__(self, broker: Observed, etcd: Etcd) -> None:
        self.broker, self.etcd, self.topics = broker, etcd, 0
        self.use(etcd.members)

    def use(self, members: list[Member]) -> None:
        self.broker.environment["ETCDCTL_ENDPOINTS"] = ",".join(member.url for member in members)

    def restart_broker(self) -> None:
        self.broker.stop()
        self.broker.serve()

    def await_registration(self) -> None:
        eventually("the broker is ready", self.broker.is_ready)

    def expect_working(self) -> None:
        """The broker writes to etcd, and has been neither locked out nor misled since its start."""
        self.await_registration()
        self.topics += 1
        self.broker.shell(f"kafka-topics.sh --bootstrap-server {self.broker.address} --create --topic t{self.topics}")
        refusals = events(self.broker.logged(), "event=etcd_login_refused", "event=etcd_restored", "event=etcd_server_refused")
        expect("etcd and the broker accept each other", not refusals, refusals)

    def introduce_login(self) -> None:
        create_users = documented(PAGE, "## TLS and login")[1]
        configure, enable, check = documented(PAGE, "## Introduce a login")
        # Any user counts, and this one has a quota.
        self.broker.shell(f"kafka-configs.sh --bootstrap-server {self.broker.address} --alter --user a "
                          "--add-config producer_byte_rate=1000")
        self.broker.doctor("advice", "requires no login")
        self.broker.shell(create_users)
        expect("the doctor names the unused login", "auth enable" in (said := self.broker.shell(configure)), said)
        files = [self.broker.home / name for name in ("thalweg.password", "server.properties")]
        expect("other users cannot read the password", not any(file.stat().st_mode & 0o007 for file in files), files)
        self.restart_broker()
        expect("the unused login is logged", bool(events(self.broker.logged(), "event=etcd_login_unused")), self.broker.logged())
        self.broker.environment["ETCDCTL_USER"] = self.broker.shell(f"{enable}\necho $ETCDCTL_USER").split()[-1]
        self.etcd.has_users = True
        said = self.broker.shell(check)
        expect("only TLS is missing", "auth enable" not in said and "no login" not in said and "no TLS" in said, said)
        self.expect_working()

    def change_password(self) -> None:
        create_user, configure, delete_user = documented(PAGE, "## Change the password")
        self.broker.shell(create_user + configure)
        self.restart_broker()
        self.broker.shell(delete_user)
        self.expect_working()

    def undo_a_changed_password(self) -> None:
        change = "echo {} | etcdctl user passwd thalweg-2 --interactive=false"
        self.broker.shell(change.format("hasty-secret"))
        for member in self.etcd.members:
            self.broker.await_metric(f'up{{member="{member.address}"}}', 0)
        self.broker.doctor("FAULT", "set the old one again", "etcd.password=hasty-secret")
        self.broker.shell(change.format("$(<thalweg-2.password)"))
        self.await_registration()
        self.restart_broker()

    def repair_stored_listeners(self) -> None:
        """The file alone would start."""
        alter = "kafka-configs.sh --etcd-config server.properties --alter --entity-type brokers --entity-name 1"
        self.broker.stop()
        self.broker.shell(f"{alter} --add-config listeners=SSL://{self.broker.address}")
        self.broker.doctor("FAULT", "the listener settings that are stored")
        self.broker.shell(f"{alter} --delete-config listeners")
        self.broker.doctor("ok", "allow a cluster member to start")
        self.broker.serve()
        self.await_registration()

    def add_member(self, member: Member, removes: bool) -> None:
        variables, remove, add, promote, check = documented(PAGE, "## Replace a member")
        variables = variables.replace("https://etcd-3:2380", member.peer_url).replace("name=etcd-3", f"name={member.label}")
        shutil.rmtree(member.data)
        self.use([other for other in self.etcd.members if other.runs])
        self.broker.shell(variables + (remove if removes else "") + add)
        settings = (self.broker.home / "member.env").read_text(encoding="utf-8").replace('"', "").split()
        words = [word for word in member.command if not word.startswith((*REPLACED_FLAGS, "ETCD_"))]
        program = words.index(str(self.etcd.programs / "etcd"))
        member.command = [*words[:program], *settings, *words[program:]]
        member.start()
        if removes:
            self.broker.doctor("advice", "member promote")
        self.broker.shell(promote)
        member.await_start(member.serves)
        self.broker.shell(check)

    def replace_member(self) -> None:
        self.etcd.members[2].kill()
        self.add_member(self.etcd.members[2], removes=True)
        self.broker.doctor("ok", "3 voting members")
        self.expect_working()

    def recover_quorum(self) -> None:
        list_members, check = documented(PAGE, "## Recover from a lost quorum")
        survivor, *lost = self.etcd.members
        # After a linearizable read, the survivor has all that the broker has written.
        self.broker.pause()
        self.etcd.ctl("get", PREFIX, member=survivor)
        for member in lost:
            member.kill()
        self.broker.resume()
        survivor.kill()
        survivor.command.append("--force-new-cluster")
        survivor.serve()
        self.use([survivor])
        expect("one member is left", len((said := self.broker.shell(list_members)).splitlines()) == 1, said)
        survivor.ask_to_stop()
        survivor.await_stop()
        survivor.command.pop()
        survivor.serve()
        self.expect_working()
        expect("the doctor names the single member", "single member" in (said := self.broker.shell(check)), said)
        self.restart_broker()
        for member in lost:
            self.add_member(member, removes=False)
        self.expect_working()


def procedures(home: Path, version: str) -> None:
    """A login, a new password, unusable stored listeners, a replaced member and a lost quorum."""
    etcd = Etcd(home, members=3, version=version)
    broker = Observed(home, etcd, etcd.settings())
    with etcd.running(), broker.running():
        operator = Operator(broker, etcd)
        operator.await_registration()
        operator.introduce_login()
        operator.change_password()
        operator.undo_a_changed_password()
        operator.repair_stored_listeners()
        operator.replace_member()
        operator.recover_quorum()
