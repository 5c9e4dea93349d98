"""Delegation tokens in a cluster, with Kafka's tool: every broker accepts a token that another issued, also after a restart."""

import time
from collections.abc import Callable
from pathlib import Path

from system.cluster.secure import Secured
from system.harness.broker import HarnessError
from system.harness.keys import STORE, run
from system.harness.node import Broker, java
from system.secured import delegation

MECHANISM, PASSWORD = "SCRAM-SHA-512", "pa$$w0rd-of-clients"
OWNER, RENEWER, OTHER = "al", "bo", "eve"
TOPICS = "kafka.admin.TopicCommand"
# Brokers hear of each other's tokens by way of ZooKeeper.
HEARD_DEADLINE_S = 20


class Delegated:
    def __init__(self, secured: Secured, brokers: list[Broker], topic: str, home: Path) -> None:
        self.secured, self.brokers, self.topic, self.home = secured, brokers, topic, home

    def kafka(self, tool: str, address: str, login: str, *words: object) -> tuple[int, str]:
        """One of Kafka's tools on the listener of brokers, where clients have to log in."""
        config = self.home / "client.properties"
        trust = f"ssl.truststore.location={self.secured.keys.home}/trust.jks\nssl.truststore.password={STORE}\n"
        config.write_text(f"security.protocol={self.secured.protocol}\n{trust}{login}", encoding="utf-8")
        return run(*java("128m"), tool, "--bootstrap-server", address, "--command-config", config, *words)

    def prepare(self) -> None:
        """Passwords, and an ACL without which everybody might see all tokens."""
        users = [("kafka.admin.ConfigCommand", "--alter", "--entity-type", "users", "--entity-name", user,
                  "--add-config", f"{MECHANISM}=[iterations=4096,password={PASSWORD}]") for user in (OWNER, RENEWER, OTHER)]
        acl = ("kafka.admin.AclCommand", "--add", "--allow-principal", "User:nobody", "--operation", "Describe",
               "--delegation-token", "*")
        for tool, *words in (*users, acl):
            code, said = run(*java("128m"), tool, "--bootstrap-server", self.brokers[0].address, *words)
            if code:
                raise HarnessError(f"{tool}: {said.strip()[-400:]}")

    def says(self, broker: Broker, expected: str, tool: str, login: str, *words: object) -> None:
        """What a tool is told by a broker, as soon as that has heard of what others did."""
        deadline = time.monotonic() + HEARD_DEADLINE_S
        while expected not in (said := self.kafka(tool, self.secured.address(broker), login, *words)[1]):
            if time.monotonic() > deadline:
                raise HarnessError(f"{broker.name}, {tool} {words[0]}: output lacks {expected!r}: {said.strip()[-600:]}")

    def check(self, restart: Callable[[Broker], None]) -> int:
        """Each broker gives out a token, which the next one renews and restarts with, and the last one ends. Returns how many."""
        self.prepare()
        owner, renewer, other = (login(user) for user in (OWNER, RENEWER, OTHER))
        for number, first in enumerate(self.brokers):
            second, third = (self.brokers[(number + step) % len(self.brokers)] for step in (1, 2))
            token = delegation.check(self.kafka, self.secured.address(first), owner, renewer, other, MECHANISM)
            with_token = delegation.login_with(token, MECHANISM)
            self.says(second, self.topic, TOPICS, with_token, "--list")
            self.says(second, "Completed renew operation", delegation.TOOL, renewer, "--renew", "--renew-time-period", 3_600_000,
                      "--hmac", token[1])
            restart(second)
            for broker in self.brokers:
                self.says(broker, self.topic, TOPICS, with_token, "--list")
            self.says(third, token[0], delegation.TOOL, owner, "--describe")
            delegation.expire(self.kafka, self.secured.address(third), owner, token)
            for broker in self.brokers:
                self.says(broker, "Authentication failed", TOPICS, with_token, "--list")
        return len(self.brokers)


def login(user: str) -> str:
    return (f"sasl.mechanism={MECHANISM}\nsasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required "
            f'username="{user}" password="{PASSWORD}";\n')
