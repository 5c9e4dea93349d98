"""Administers one broker under a real KRaft controller, with an authorizer on both.

    kraft-admin [--kafka 3.9.1] [CHECK...]      all checks, or those

The broker's own principal is User:ANONYMOUS, which may do everything by an ACL. Clients log in as admin (a super user) or alice.
Requires tests/system/install-clients kafka VERSION for 4.4.0 and for the controller's version.
Environment: THALWEG_SERVER (default: the release build), TMPDIR, THALWEG_DEADLINE_S.
"""

import argparse
import base64
import hashlib
import hmac
import shutil
import subprocess
import sys
import tempfile
import time
import traceback
from collections.abc import Callable
from pathlib import Path
from typing import Any

from system.harness import wire
from system.harness.broker import events, free_port
from system.harness.expectation import await_true
from system.harness.node import java
from system.harness.schema import Channel, Message, values_of
from system.kafka4.router import produce_request
from system.kraft.deployment import VERSIONS, Deployment, Layout
from system.kraft.quorum import SOFTWARE, feature_levels

TOPIC, BROKER, CLIENT_METRICS, GROUP = 2, 4, 16, 32
CLUSTER = (4, "kafka-cluster")
DENY, ALLOW = 2, 3
ALL, CREATE, ALTER_CONFIGS = 2, 5, 11
TOPIC_DENIED, CLUSTER_DENIED, INVALID_CONFIG, INVALID_REQUEST = 29, 31, 40, 42
TOKEN_SECRET = "secret"
KEY_PREFIX = "thalweg.topic.durability."
JAAS = "listener.name.sasl_plaintext.plain.sasl.jaas.config"
USERS = 'org.apache.kafka.common.security.plain.PlainLoginModule required user_admin="admin" user_alice="alice"'
SECURITY = {"authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer", "super.users": "User:admin",
            "allow.everyone.if.no.acl.found": "true", "delegation.token.secret.key": TOKEN_SECRET}
Check = Callable[["AdminDeployment", "Client", "Client"], None]
CHECKS: dict[str, Check] = {}


def check(function: Check) -> Check:
    CHECKS[function.__name__.replace("_", "-")] = function
    return function


def same(got: object, wanted: object) -> None:
    assert got == wanted, f"got {got!r}, wanted {wanted!r}"


def error(response: Message) -> int:
    return next(filter(None, values_of("ErrorCode", response)), 0)


class Client(Channel):
    def plain(self, user: str, password: str | None = None) -> Client:
        self.call("SaslHandshake", 1, Mechanism="PLAIN")
        same(error(self.call("SaslAuthenticate", 2, AuthBytes=f"\0{user}\0{password or user}".encode())), 0)
        return self

    def scram(self, user: str, password: str, extension: str = "") -> bool:
        """Whether the login succeeds."""
        self.call("SaslHandshake", 1, Mechanism="SCRAM-SHA-256")
        first = f"n={user},r=nonce{extension}"
        reply = self.call("SaslAuthenticate", 2, AuthBytes=f"n,,{first}".encode())
        if error(reply):
            return False
        challenge = reply["AuthBytes"].decode()
        fields = dict(field.split("=", 1) for field in challenge.split(","))
        salted = hashlib.pbkdf2_hmac("sha256", password.encode(), base64.b64decode(fields["s"]), int(fields["i"]))
        key, final = hmac.digest(salted, b"Client Key", "sha256"), f"c=biws,r={fields['r']}"
        signature = hmac.digest(hashlib.sha256(key).digest(), f"{first},{challenge},{final}".encode(), "sha256")
        proof = base64.b64encode(bytes(a ^ b for a, b in zip(key, signature, strict=True))).decode()
        return not error(self.call("SaslAuthenticate", 2, AuthBytes=f"{final},p={proof}".encode()))

    def create(self, name: str, settings: Message | None = None, version: int = 7, partitions: int = 1,
               **options: Any) -> Message:
        configs = [{"Name": key, "Value": value} for key, value in (settings or {}).items()]
        topic = {"Name": name, "NumPartitions": partitions, "ReplicationFactor": 1, "Configs": configs}
        return self.call("CreateTopics", version, Topics=[topic], timeoutMs=30_000, **options)

    def delete(self, name: str) -> int:
        return error(self.call("DeleteTopics", 5, TopicNames=[name], TimeoutMs=30_000))

    def alter(self, kind: int, name: str, settings: Message, **options: Any) -> int:
        configs = [{"Name": key, "ConfigOperation": int(value is None), "Value": value} for key, value in settings.items()]
        resource = {"ResourceType": kind, "ResourceName": name, "Configs": configs}
        return error(self.call("IncrementalAlterConfigs", 1, Resources=[resource], **options))

    def replace(self, kind: int, name: str, settings: Message) -> int:
        configs = [{"Name": key, "Value": value} for key, value in settings.items()]
        return error(self.call("AlterConfigs", 2, Resources=[{"ResourceType": kind, "ResourceName": name, "Configs": configs}]))

    def settings(self, kind: int, name: str) -> dict[str, Any]:
        response = self.call("DescribeConfigs", 4, Resources=[{"ResourceType": kind, "ResourceName": name}])
        same(error(response), 0)
        return {each["Name"]: each["Value"] for each in response["Results"][0]["Configs"]}

    def durability(self, topic: str) -> str:
        return str(self.settings(TOPIC, topic)["durability"])

    def metadata(self, topic: str, create: bool = False) -> Message:
        return self.call("Metadata", 12, Topics=[{"Name": topic}], AllowAutoTopicCreation=create)

    def grant(self, resource: tuple[int, str], user: str, operation: int, permission: int = ALLOW, host: str = "*") -> int:
        acl = {"ResourceType": resource[0], "ResourceName": resource[1], "ResourcePatternType": 3, "Principal": f"User:{user}",
               "Host": host, "Operation": operation, "PermissionType": permission}
        return error(self.call("CreateAcls", 3, Creations=[acl]))

    def acl_count(self) -> int:
        response = self.call("DescribeAcls", 3, ResourceTypeFilter=1, ResourceNameFilter=None, PatternTypeFilter=1,
                             PrincipalFilter=None, HostFilter=None, Operation=1, PermissionType=1)
        same(error(response), 0)
        return sum(len(resource["Acls"]) for resource in response["Resources"])

    def quota(self, user: str, key: str, value: float | None) -> None:
        entry = {"Entity": [{"EntityType": "user", "EntityName": user}],
                 "Ops": [{"Key": key, "Value": value or 0, "Remove": value is None}]}
        same(error(self.call("AlterClientQuotas", 1, Entries=[entry])), 0)


class AdminDeployment(Deployment):
    def __init__(self, home: Path, version: str) -> None:
        port, self.sasl_address = free_port(), f"127.0.0.1:{free_port()}"
        own = {"listeners": f"PLAINTEXT://127.0.0.1:{port},SASL_PLAINTEXT://{self.sasl_address}", "durability": "os",
               "listener.security.protocol.map": "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SASL_PLAINTEXT:SASL_PLAINTEXT",
               "sasl.enabled.mechanisms": "PLAIN,SCRAM-SHA-256", JAAS: f"{USERS};", "num.shards": 2,
               "listener.name.sasl_plaintext.scram-sha-256.sasl.jaas.config":
               "org.apache.kafka.common.security.scram.ScramLoginModule required;"}
        super().__init__(home, Layout(version, ["thalweg"], session_ms=9000, broker_settings=SECURITY | own,
                                      controller_settings=SECURITY | {"num.partitions": 3}))
        self.broker, self.controller = self.brokers[0], self.quorum.controllers[0]
        self.broker.port = port
        self.addresses = [self.broker.address]

    def connect(self) -> Client:
        return Client(self.sasl_address)

    def grant(self, resource: tuple[int, str], user: str, operation: int, permission: int = ALLOW, host: str = "*") -> None:
        same(self.connect().plain("admin").grant(resource, user, operation, permission, host), 0)
        self.await_acls()

    def await_acls(self) -> None:
        """The controller's authorizer may learn of a change after the response, and later than the broker."""
        count, controller = self.connect().plain("admin").acl_count(), Client(self.controller.address)
        await_true("the controller has the broker's ACLs", lambda: controller.acl_count() == count)

    def stored_durability_keys(self) -> list[str]:
        return [key for key in Client(self.controller.address).settings(BROKER, "") if key.startswith(KEY_PREFIX)]

    def tool(self, name: str, *words: str) -> str:
        command = [*java("128m", version=self.layout.version), f"org.apache.kafka.tools.{name}", "--bootstrap-server",
                   self.broker.address, *words]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout


@check
def api_table(cluster: AdminDeployment, admin: Client, alice: Client) -> None:
    def table(response: Message) -> dict[int, tuple[int, int]]:
        return {api["ApiKey"]: (api["MinVersion"], api["MaxVersion"]) for api in response["ApiKeys"]}

    ours, theirs = admin.call("ApiVersions", 4, **SOFTWARE), cluster.controller.ask("ApiVersions", 4, **SOFTWARE)
    assert theirs
    same(table(ours).keys() & {4, 5, 6, 7, 56, 67, 88, 89}, set())
    for key in (19, 20, 30, 31, 37, 38, 39, 40, 43, 45, 46, 49, 51, 55, 57, 64, 80, 81, 94):
        same((key, table(ours).get(key)), (key, table(theirs).get(key)))
    same(feature_levels(ours), feature_levels(theirs))
    same(admin.metadata("none")["ControllerId"], cluster.broker.id)


@check
def kafkas_tools(cluster: AdminDeployment, admin: Client, alice: Client) -> None:
    assert str(cluster.controller.id) in cluster.tool("MetadataQuorumCommand", "describe", "--status")
    assert "metadata.version" in cluster.tool("FeatureCommand", "describe")
    if cluster.features.get("transaction.version"):
        cluster.tool("FeatureCommand", "downgrade", "--feature", "transaction.version=1")
        same(feature_levels(admin.call("ApiVersions", 4, **SOFTWARE))["transaction.version"], 1)


@check
def consumer_groups_obey_the_clusters_level(cluster: AdminDeployment, admin: Client, alice: Client) -> None:
    if cluster.features.get("group.version"):
        same(error(admin.call("ConsumerGroupDescribe", 0, GroupIds=["g"])) == 35, False)
        lower = {"Feature": "group.version", "MaxVersionLevel": 0, "UpgradeType": 2}
        same(error(admin.call("UpdateFeatures", 1, FeatureUpdates=[lower])), 0)
    same(error(admin.call("ConsumerGroupDescribe", 0, GroupIds=["g"])), 35)


@check
def the_response_is_the_controllers(cluster: AdminDeployment, admin: Client, alice: Client) -> None:
    same(error(admin.create("r")), 0)
    voter = {"ClusterId": cluster.quorum.cluster_id, "VoterId": 7, "VoterDirectoryId": b"0123456789abcdef"}
    requests: list[tuple[str, int, Message]] = [
        ("CreatePartitions", 3, {"Topics": [{"Name": "r", "Count": 1, "Assignments": None}], "TimeoutMs": 30_000}),
        ("ElectLeaders", 2, {"TopicPartitions": [{"Topic": "r", "Partitions": [0]}]}),
        ("AlterPartitionReassignments", 0, {"Topics": [{"Name": "r", "Partitions": [{"Replicas": [7]}]}]}),
        ("ListPartitionReassignments", 0, {}),
        ("UnregisterBroker", 0, {"BrokerId": 7}),
        ("AddRaftVoter", 0, voter | {"TimeoutMs": 30_000, "Listeners": [{"Name": "CONTROLLER", "Host": "127.0.0.1", "Port": 1}]}),
        ("RemoveRaftVoter", 0, voter),
    ]
    if cluster.layout.version >= "4.4":
        requests.append(("UnregisterController", 0, {"ControllerId": 7}))
    for api, version, request in requests:
        same(admin.call(api, version, **request), cluster.controller.ask(api, version, **request))


@check
def a_change_is_visible_when_it_is_acknowledged(cluster: AdminDeployment, admin: Client, alice: Client) -> None:
    for version in range(2, 8):
        name = f"visible-{version}"
        same(error(admin.create(name, version=version)), 0)
        same(error(admin.call("Produce", 9, **produce_request(name, 0, [b"value"]))), 0)
        same(admin.delete(name), 0)
        same(error(admin.metadata(name)), 3)


@check
def automatic_and_internal_topics(cluster: AdminDeployment, admin: Client, alice: Client) -> None:
    same(len(admin.metadata("automatic", create=True)["Topics"][0]["Partitions"]), 3)
    same(error(admin.call("FindCoordinator", 3, Key="group")), 0)
    same(admin.settings(TOPIC, "__consumer_offsets")["cleanup.policy"], "compact")


@check
def the_controller_authorizes_the_clients_principal_and_address(cluster: AdminDeployment, admin: Client, alice: Client) -> None:
    same(alice.grant((TOPIC, "guarded"), "alice", ALL), CLUSTER_DENIED)
    cluster.grant((TOPIC, "guarded"), "alice", CREATE, host="192.0.2.1")
    same(error(alice.create("guarded")), TOPIC_DENIED)
    cluster.grant((TOPIC, "guarded"), "alice", CREATE, host="127.0.0.1")
    same(error(alice.create("guarded")), 0)
    same(alice.delete("guarded"), TOPIC_DENIED)
    same(error(alice.call("UnregisterBroker", 0, BrokerId=1)), CLUSTER_DENIED)


@check
def durability_is_a_topic_setting(cluster: AdminDeployment, admin: Client, alice: Client) -> None:
    same(error(admin.create("d", {"durability": "tape"})), INVALID_CONFIG)
    same(error(admin.create("d", {"durability": "disk"}, validateOnly=True)), 0)
    same((error(admin.metadata("d")), cluster.stored_durability_keys()), (3, []))
    same(error(admin.create("d", {"durability": "disk", "retention.ms": "7"}, version=2)), 0)
    same((admin.durability("d"), admin.settings(TOPIC, "d")["retention.ms"]), ("disk", "7"))
    same((error(admin.create("d", {"durability": "memory"})), admin.durability("d")), (36, "disk"))
    refused = admin.alter(TOPIC, "d", {"durability": "memory", "retention.ms": "x"})
    same((refused, admin.durability("d")), (INVALID_CONFIG, "disk"))
    same((admin.alter(TOPIC, "d", {"durability": "memory"}, ValidateOnly=True), admin.durability("d")), (0, "disk"))
    same((admin.alter(TOPIC, "d", {"durability": None}), admin.durability("d")), (0, "os"))
    same((admin.alter(TOPIC, "d", {"durability": "memory"}), admin.durability("d")), (0, "memory"))
    same(admin.replace(TOPIC, "d", {"retention.ms": "8"}), 0)
    defaults, (key,) = admin.settings(BROKER, ""), cluster.stored_durability_keys()
    same((admin.replace(BROKER, "", defaults), defaults.pop(key)), (0, "memory"))
    same(admin.replace(BROKER, "", defaults | {"log.retention.ms": "9999999"}), 0)
    same((admin.durability("d"), len(cluster.stored_durability_keys())), ("memory", 1))
    same((admin.delete("d"), error(admin.create("d")), admin.durability("d")), (0, 0, "os"))
    await_true("the deleted topic's key is removed", lambda: not cluster.stored_durability_keys())


@check
def durability_needs_the_permissions_of_a_topic_setting(cluster: AdminDeployment, admin: Client, alice: Client) -> None:
    cluster.grant((TOPIC, "hers"), "alice", CREATE)
    same((error(alice.create("hers", {"durability": "disk"})), admin.durability("hers")), (0, "disk"))
    same((alice.alter(TOPIC, "hers", {"durability": "memory"}), admin.durability("hers")), (TOPIC_DENIED, "disk"))
    same(alice.alter(BROKER, "", dict.fromkeys(cluster.stored_durability_keys(), "memory")), CLUSTER_DENIED)
    cluster.grant((TOPIC, "hers"), "alice", ALTER_CONFIGS)
    same((alice.alter(TOPIC, "hers", {"durability": "memory"}), admin.durability("hers")), (0, "memory"))
    same(admin.delete("hers"), 0)


@check
def nothing_is_created_if_the_broker_may_not_store_the_durability(cluster: AdminDeployment, admin: Client, alice: Client) -> None:
    cluster.grant(CLUSTER, "ANONYMOUS", ALTER_CONFIGS, DENY)
    refused = admin.create("unstored", {"durability": "disk"})
    same(error(admin.call("DeleteAcls", 3, Filters=[
        {"ResourceTypeFilter": CLUSTER[0], "ResourceNameFilter": None, "PatternTypeFilter": 1, "PrincipalFilter": None,
         "HostFilter": None, "Operation": ALTER_CONFIGS, "PermissionType": DENY}])), 0)
    cluster.await_acls()
    same((error(refused), error(admin.metadata("unstored"))), (INVALID_CONFIG, 3))
    assert "AlterConfigs permission" in refused["Topics"][0]["ErrorMessage"]


@check
def settings(cluster: AdminDeployment, admin: Client, alice: Client) -> None:
    same(error(admin.create("s", {"cleanup.policy": "", "message.timestamp.before.max.ms": "0"})), 0)
    same(admin.settings(TOPIC, "s")["cleanup.policy"], "")
    same(error(admin.call("Produce", 9, **old_record("s"))), 32)
    same(admin.alter(BROKER, "1", {"log.retention.ms": "x"}), INVALID_REQUEST)
    same((admin.alter(BROKER, "1", {"log.roll.ms": "99999"}), admin.settings(TOPIC, "s")["segment.ms"]), (0, "99999"))
    same(admin.alter(CLIENT_METRICS, "all", {"interval.ms": "1000"}), 0)
    same(admin.settings(CLIENT_METRICS, "all")["interval.ms"], "1000")
    same(list(values_of("ResourceName", admin.call("ListConfigResources", 0))), ["all"])
    if cluster.layout.version >= "4.1":
        same(admin.alter(TOPIC, "s", {"internal.segment.bytes": "4096"}), 0)
        same(admin.settings(TOPIC, "s")["internal.segment.bytes"], "4096")
    if cluster.layout.version >= "4":
        same(admin.alter(GROUP, "g", {"consumer.session.timeout.ms": "50000"}), 0)
        same(admin.settings(GROUP, "g")["consumer.session.timeout.ms"], "50000")


def old_record(topic: str) -> Message:
    request = produce_request(topic, 0, [b"value"])
    request["TopicData"][0]["PartitionData"][0]["Records"] = wire.batch([b"value"], timestamp=1000)
    return request


@check
def a_password_is_stored_as_kafka_stores_it(cluster: AdminDeployment, admin: Client, alice: Client) -> None:
    same(admin.alter(BROKER, "1", {JAAS: f'{USERS} user_carol="plain-text";'}), 0)
    cluster.connect().plain("carol", "plain-text")
    same(admin.settings(BROKER, "1")[JAAS], None)
    assert any(b'user_carol="plain-text"' in log.read_bytes() for log in cluster.controller.data.glob("*/*.log"))


@check
def scram(cluster: AdminDeployment, admin: Client, alice: Client) -> None:
    salted = hashlib.pbkdf2_hmac("sha256", b"password", b"salt", 4096)
    upsertion = {"Name": "bob", "Mechanism": 1, "Iterations": 4096, "Salt": b"salt", "SaltedPassword": salted}
    same(error(admin.call("AlterUserScramCredentials", 0, Upsertions=[upsertion])), 0)
    same((cluster.connect().scram("bob", "password"), cluster.connect().scram("bob", "other")), (True, False))
    same(list(values_of("Iterations", admin.call("DescribeUserScramCredentials", 0, Users=None))), [4096])
    same(error(admin.call("AlterUserScramCredentials", 0, Deletions=[{"Name": "bob", "Mechanism": 1}])), 0)
    assert not cluster.connect().scram("bob", "password")


@check
def delegation_tokens(cluster: AdminDeployment, admin: Client, alice: Client) -> None:
    def create(client: Client, **owner: Any) -> Message:
        return client.call("CreateDelegationToken", 3, MaxLifetimeMs=-1, **owner)

    same(error(create(Client(cluster.broker.address))), 64)
    cluster.grant((7, "User:admin"), "admin", ALL)
    same(error(create(alice, OwnerPrincipalType="User", OwnerPrincipalName="admin")), 65)
    token = create(alice)
    same((error(token), token["PrincipalName"]), (0, "alice"))
    same(list(values_of("Hmac", alice.call("DescribeDelegationToken", 3, Owners=None))), [token["Hmac"]])
    login = (token["TokenId"], base64.b64encode(token["Hmac"]).decode(), ",tokenauth=true")
    delegate = cluster.connect()
    assert delegate.scram(*login)
    same((error(create(delegate)), error(delegate.create("by-token"))), (64, 0))
    # The controller fills its cache of tokens in the background.
    await_true("the token is renewed",
               lambda: not error(alice.call("RenewDelegationToken", 2, Hmac=token["Hmac"], RenewPeriodMs=60_000)))
    same(error(alice.call("ExpireDelegationToken", 2, Hmac=token["Hmac"], ExpiryTimePeriodMs=-1)), 0)
    assert not cluster.connect().scram(*login)


@check
def the_controllers_mutation_quota_throttles_the_client(cluster: AdminDeployment, admin: Client, alice: Client) -> None:
    admin.quota("alice", "controller_mutation_rate", 0.01)
    same(list(values_of("Value", admin.call("DescribeClientQuotas", 1))), [0.01])
    await_true("the controller has the quota", lambda: error(cluster.connect().plain("alice").create(f"q{free_port()}")) == 89)
    throttled = cluster.connect().plain("alice").create("throttled", {"durability": "disk"})
    admin.quota("alice", "controller_mutation_rate", None)
    assert error(throttled) == 89 and throttled["ThrottleTimeMs"] > 0, throttled


@check
def a_byte_rate_quota_throttles_the_producer(cluster: AdminDeployment, admin: Client, alice: Client) -> None:
    same(error(admin.create("metered")), 0)
    admin.quota("alice", "producer_byte_rate", 10_000)
    request = produce_request("metered", 0, [bytes(150_000)])
    throttled = [client.call("Produce", 9, **request)["ThrottleTimeMs"] > 0 for client in (admin, alice)]
    admin.quota("alice", "producer_byte_rate", None)
    same(throttled, [False, True])


@check
def the_offsets_of_a_deleted_topic_are_removed(cluster: AdminDeployment, admin: Client, alice: Client) -> None:
    same((error(admin.create("read")), error(admin.call("FindCoordinator", 3, Key="readers"))), (0, 0))
    with wire.Connection(cluster.broker.address) as connection:
        await_true("an offset is committed", lambda: wire.commit_offset(connection, "readers", "read", 7) == 0)
        same(wire.loaded_offset(connection, "readers", "read"), (0, 7))
        same((admin.delete("read"), error(admin.create("read"))), (0, 0))
        await_true("the offset is gone", lambda: wire.loaded_offset(connection, "readers", "read") == (0, -1))


@check
def the_start_warns_that_streams_groups_are_not_served(cluster: AdminDeployment, admin: Client, alice: Client) -> None:
    same(len(events(cluster.broker.logged(), "event=streams_groups_not_served")), cluster.features.get("streams.version", 0))


@check
def no_request_is_served_before_the_acls_are_loaded(cluster: AdminDeployment, admin: Client, alice: Client) -> None:
    """KAFKA-13649. Without its ACL, the topic would be open to everyone."""
    def describe() -> int | None:
        try:
            return error(cluster.connect().plain("alice").metadata("private"))
        except ConnectionRefusedError:
            return None

    same((error(admin.create("private")), admin.grant((TOPIC, "private"), "alice", ALL, DENY)), (0, 0))
    cluster.broker.stop()
    cluster.controller.kill()
    cluster.broker.start()
    await_true("the broker waits", lambda: events(cluster.broker.logged(), "event=controller_request_failed"))
    responses = [describe()]
    cluster.controller.start()
    while responses[-1] is None and len(responses) < 10_000:
        time.sleep(0.01)
        responses.append(describe())
    cluster.await_in_sync()
    same((responses[0], responses[-1]), (None, TOPIC_DENIED))


@check
def a_request_waits_for_the_controller_and_delays_no_other(cluster: AdminDeployment, admin: Client, alice: Client) -> None:
    same(error(admin.create("kept", {"durability": "memory"})), 0)
    cluster.controller.kill()
    admin.send("DeleteTopics", 5, {"TopicNames": ["visible-none"], "TimeoutMs": 30_000})
    other = cluster.connect().plain("admin")
    same(other.durability("kept"), "memory")
    same(error(other.call("Produce", 9, **produce_request("kept", 0, [b"value"]))), 0)
    cluster.controller.start()
    same(error(admin.receive("DeleteTopics", 5)), 3)
    cluster.broker.stop()
    cluster.broker.start()
    cluster.await_in_sync()
    same(cluster.connect().plain("admin").durability("kept"), "memory")


def passes(name: str, cluster: AdminDeployment) -> bool:
    try:
        CHECKS[name](cluster, cluster.connect().plain("admin"), cluster.connect().plain("alice"))
    except Exception:
        print(f"FAIL {name}\n{traceback.format_exc()}", flush=True)
        return False
    cluster.say(f"ok {name}")
    return True


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--kafka", default="4.4.0", choices=VERSIONS, help="the controller's version (4.4.0)")
    parser.add_argument("checks", nargs="*", metavar="CHECK", help=", ".join(CHECKS))
    options = parser.parse_args()
    if unknown := set(options.checks) - CHECKS.keys():
        parser.error(f"no such check: {', '.join(unknown)}")
    home = Path(tempfile.mkdtemp(prefix="thalweg-kraft-admin."))
    cluster = AdminDeployment(home, options.kafka)
    try:
        cluster.start()
        cluster.grant(CLUSTER, "ANONYMOUS", ALL)
        failed = [name for name in options.checks or CHECKS if not passes(name, cluster)]
    finally:
        cluster.discard()
    if failed:
        print(f"{len(failed)} checks failed; data and logs are in {home}")
        return 1
    shutil.rmtree(home)
    return 0


if __name__ == "__main__":
    sys.exit(main())
