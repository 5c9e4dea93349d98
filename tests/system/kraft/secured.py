"""Joins a real KRaft controller over TLS with a client certificate, without and with SASL, after the usual mistakes.

    kraft-secured [--kafka 3.9.1]

Requires openssl, and tests/system/install-clients kafka VERSION for 4.4.0 and for the controller's version.
Environment: THALWEG_SERVER (default: the release build), TMPDIR, THALWEG_DEADLINE_S.
"""

import argparse
import shutil
import sys
import tempfile
from pathlib import Path

from system.harness.broker import HarnessError
from system.harness.expectation import DEADLINE_S, await_true, expect
from system.harness.keys import Keys
from system.kafka4.single_broker import Settings
from system.kraft.deployment import VERSIONS, Deployment, Layout

PREFIX = "listener.name.controller."
PROTOCOLS, JAAS = "listener.security.protocol.map", f"{PREFIX}plain.sasl.jaas.config"
TRUSTSTORE = f"{PREFIX}ssl.truststore.location"
USERS = 'user_broker="secret" user_guest="secret"'


def protocol(name: str) -> Settings:
    return {PROTOCOLS: f"CONTROLLER:{name},PLAINTEXT:PLAINTEXT"}


def login(user: str, password: str, more: str = "") -> Settings:
    module = "org.apache.kafka.common.security.plain.PlainLoginModule"
    return {JAAS: f'{module} required username="{user}" password="{password}" {more};'}


class SecuredDeployment(Deployment):
    def __init__(self, home: Path, version: str, name: str, keys: Keys) -> None:
        home.mkdir()
        both = protocol(name) | {
            "sasl.mechanism.controller.protocol": "PLAIN",
            TRUSTSTORE: keys.home / "ca.pem", f"{PREFIX}ssl.truststore.type": "PEM",
            f"{PREFIX}ssl.keystore.location": keys.home / "server-both.pem", f"{PREFIX}ssl.keystore.type": "PEM"}
        # The test's own requests come from User:ANONYMOUS.
        controller = login("broker", "secret", USERS) | {
            f"{PREFIX}ssl.client.auth": "required", "sasl.enabled.mechanisms": "PLAIN",
            "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
            "super.users": f"User:ANONYMOUS;User:{'CN=server' if name == 'SSL' else 'broker'}"}
        super().__init__(home, Layout(version, ["thalweg"], broker_settings=both | login("broker", "secret"),
                                      controller_settings=both | controller))
        self.broker = self.brokers[0]
        self.file = home / "broker-1.properties"
        self.correct = self.file.read_text(encoding="utf-8")

    def start(self) -> None:
        self.quorum.format(())
        self.quorum.controllers[0].start()
        self.format(self.broker, self.broker.disks[0])

    def start_with(self, mistake: Settings, cause: str) -> None:
        """The broker must name the cause, and keep trying."""
        self.file.write_text(self.correct + "".join(f"{key}={value}\n" for key, value in mistake.items()), encoding="utf-8")
        self.broker.start()

        def is_named() -> bool:
            self.check()
            return cause in self.broker.logged()

        await_true(f"{self.broker.log} names the cause: {cause}", is_named)
        expect("secret" not in self.broker.logged(), f"{self.broker.log} shows a password")
        self.say(f"ok the broker reports: {cause}")


def test(cluster: SecuredDeployment, name: str, keys: Keys, strangers: Keys) -> None:
    cluster.start()
    if name == "SASL_SSL":
        for mistake, cause in ((protocol("SSL"), "If the controllers require SASL"),
                               (login("broker", "wrong-secret"), "Invalid username or password"),
                               (login("guest", "secret"), "denies this broker's principal ClusterAction")):
            cluster.start_with(mistake, cause)
            cluster.broker.stop()
    truststore = Path(shutil.copy(strangers.home / "ca.pem", cluster.home))
    cluster.start_with({TRUSTSTORE: truststore}, "certificate")
    shutil.copy(keys.home / "ca.pem", truststore)
    cluster.await_view("the broker is unfenced", DEADLINE_S, lambda found: len(found.brokers) == 1)
    cluster.create_topic("forwarded", 1)
    cluster.await_in_sync()
    cluster.say(f"ok the broker joins over {name} once its truststore is replaced, and forwards a request")
    cluster.stop_brokers()


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--kafka", default="4.4.0", choices=VERSIONS, help="the controller's version (4.4.0)")
    version = parser.parse_args().kafka
    home = Path(tempfile.mkdtemp(prefix="thalweg-kraft-secured."))
    keys, strangers = Keys(home / "keys", stores=False), Keys(home / "strangers", stores=False)
    for name in ("SASL_SSL", "SSL"):
        cluster = SecuredDeployment(home / name, version, name, keys)
        try:
            test(cluster, name, keys, strangers)
        except HarnessError as error:
            print(f"kraft-secured: {error}\ndata and logs are in {home}", file=sys.stderr)
            return 1
        finally:
            cluster.discard()
    shutil.rmtree(home)
    return 0


if __name__ == "__main__":
    sys.exit(main())
