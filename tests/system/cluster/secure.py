"""Configures a secured inter-broker listener, and verifies that the brokers use it.

Clients use a plaintext listener. ACLs make it useless to brokers: an anonymous principal may not send inter-broker requests.
Brokers that use SASL with each other also use it with ZooKeeper; the others use a client certificate. ACLs protect their nodes.
Towards etcd they use TLS, a client certificate and a login.
"""

import base64
from pathlib import Path

from system.cluster import stranger
from system.cluster.wiretap import Wiretap
from system.harness import etcd
from system.harness.broker import HarnessError, free_port, program
from system.harness.keys import STORE, Keys, must, run
from system.harness.node import Broker, java, write_properties
from system.harness.store import Store
from system.secured.issuer import EXPECTED_CLAIMS, Issuer

LISTENER, USER, PASSWORD = "BETWEEN", "admin", "pa$$w0rd-of-brokers"
# The protocol, how brokers prove who they are, and whom the others then take them for.
WAYS = {"SASL_SSL": ("SASL_SSL", "SCRAM-SHA-512", USER), "SASL_PLAINTEXT": ("SASL_PLAINTEXT", "PLAIN", USER),
        "SSL": ("SSL", None, "CN=server"), "OAUTHBEARER": ("SASL_SSL", "OAUTHBEARER", USER)}
SECURITY = "org.apache.kafka.common.security"
MODULES = {"SCRAM-SHA-512": "scram.ScramLoginModule", "PLAIN": "plain.PlainLoginModule",
           "OAUTHBEARER": "oauthbearer.OAuthBearerLoginModule"}
# So short that brokers need others within a run, and have to show them to each other.
TOKEN_LIFETIME_S, SESSION_MS = 12, 5000
# What clients of a cluster may do with it, and not ClusterAction.
OF_CLIENTS = ("Create", "Describe", "Alter", "DescribeConfigs", "AlterConfigs", "IdempotentWrite")
ALLOW_CLIENTS = ("--add", "--allow-principal", "User:ANONYMOUS", "--cluster",
                 *(word for operation in OF_CLIENTS for word in ("--operation", operation)))


def check_store(store: Store) -> str:
    """The store refuses a client that has not logged in, so the brokers have."""
    if not isinstance(store, etcd.Etcd):
        return stranger.check(store.place.host, store.port)
    response = store.leader().get("/v3/kv/range", {"key": base64.b64encode(f"{etcd.PREFIX}/cluster//id".encode()).decode()})
    # The refusals of etcd 3.4 and of the current one.
    if "user name is empty" not in response and "permission denied" not in response:
        raise HarnessError(f"etcd's response to a read without a login is {response!r}")
    return "etcd is reached over TLS, and refuses a client without a login"


class Secured:
    def __init__(self, way: str, home: Path, text: str, has_keytool: bool) -> None:
        """`text` is what brokers tell each other, and nobody else is to hear."""
        self.text, self.keys = text, Keys(home / "keys", stores=has_keytool)
        self.has_keytool = has_keytool
        self.protocol, self.mechanism, self.user = WAYS[way]
        self.issuer = Issuer(home / "issuer") if self.mechanism == "OAUTHBEARER" else None
        self.tokens = self.of_tokens(self.issuer) if self.issuer else {}
        self.taps: list[Wiretap] = []
        # Where brokers have that listener, by the port for clients.
        self.ports: dict[int, int] = {}
        self.zookeeper_port = free_port()
        # For ZooKeeper, brokers and tools: each takes the section that is its own.
        self.java_options: list[str] = []
        if self.mechanism:
            module = "org.apache.zookeeper.server.auth.DigestLoginModule required"
            logins = home / "jaas.conf"
            logins.write_text(f'Server {{ {module} user_{USER}="{PASSWORD}"; }};\n'
                              f'Client {{ {module} username="{USER}" password="{PASSWORD}"; }};\n', encoding="utf-8")
            self.java_options.append(f"-Djava.security.auth.login.config={logins}")

    def of_zookeeper(self) -> dict[str, object]:
        """Settings of a ZooKeeper that has a port with TLS too, and lets in who has a certificate."""
        return {
            "secureClientPort": self.zookeeper_port,
            "secureClientPortAddress": "127.0.0.1",
            "serverCnxnFactory": "org.apache.zookeeper.server.NettyServerCnxnFactory",
            "authProvider.x509": "org.apache.zookeeper.server.auth.X509AuthenticationProvider",
            "authProvider.sasl": "org.apache.zookeeper.server.auth.SASLAuthenticationProvider",
            "ssl.keyStore.location": self.keys.home / "server.jks",
            "ssl.keyStore.password": STORE,
            "ssl.trustStore.location": self.keys.home / "trust.jks",
            "ssl.trustStore.password": STORE,
        }

    def toward(self, store: Store) -> dict[str, object]:
        if isinstance(store, etcd.Etcd):
            return {"etcd.username": etcd.USER, "etcd.password": etcd.PASSWORD}
        return self.toward_zookeeper()

    def key_stores(self) -> dict[str, object]:
        home = self.keys.home
        if self.has_keytool:
            return {"ssl.keystore.location": home / "server.jks", "ssl.keystore.password": STORE,
                    "ssl.truststore.location": home / "trust.jks", "ssl.truststore.password": STORE}
        return {"ssl.keystore.location": home / "server-both.pem", "ssl.keystore.type": "PEM",
                "ssl.truststore.location": home / "ca.pem", "ssl.truststore.type": "PEM"}

    def toward_zookeeper(self) -> dict[str, object]:
        """What brokers need for that port."""
        return {
            "zookeeper.connect": f"127.0.0.1:{self.zookeeper_port}",
            "zookeeper.set.acl": "true",
            "zookeeper.ssl.client.enable": "true",
            "zookeeper.clientCnxnSocket": "org.apache.zookeeper.ClientCnxnSocketNetty",
            "zookeeper.ssl.keystore.location": self.keys.home / "server.jks",
            "zookeeper.ssl.keystore.password": STORE,
            "zookeeper.ssl.truststore.location": self.keys.home / "trust.jks",
            "zookeeper.ssl.truststore.password": STORE,
        }

    def settings(self, port: int) -> dict[str, object]:
        """Of a broker whose clients come to `port`. Other brokers come past a wiretap."""
        between = free_port()
        tap = Wiretap(between, self.text)
        self.taps.append(tap)
        self.ports[port] = between
        own = f"listener.name.{LISTENER.lower()}"
        settings: dict[str, object] = {
            "listeners": f"PLAINTEXT://127.0.0.1:{port},{LISTENER}://127.0.0.1:{between}",
            "advertised.listeners": f"PLAINTEXT://127.0.0.1:{port},{LISTENER}://127.0.0.1:{tap.port}",
            "listener.security.protocol.map": f"PLAINTEXT:PLAINTEXT,{LISTENER}:{self.protocol}",
            "inter.broker.listener.name": LISTENER,
            "authorizer.class.name": "kafka.security.authorizer.AclAuthorizer",
            "super.users": f"User:{self.user}",
            "allow.everyone.if.no.acl.found": "true",
            "metrics.details.enable": "true",
            **self.key_stores(),
            f"{own}.ssl.client.auth": "required" if self.protocol == "SSL" else "none",
        }
        if self.mechanism:
            login = f'username="{USER}" password="{PASSWORD}"'
            if self.mechanism == "PLAIN":
                login += f' user_{USER}="{PASSWORD}"'
            elif self.mechanism == "OAUTHBEARER":
                login = f'clientId="{USER}" clientSecret="{PASSWORD}"'
            settings |= {
                "sasl.enabled.mechanisms": self.mechanism,
                "sasl.mechanism.inter.broker.protocol": self.mechanism,
                f"{own}.{self.mechanism.lower()}.sasl.jaas.config": f"{SECURITY}.{MODULES[self.mechanism]} required {login};",
            }
        return settings | self.tokens

    @staticmethod
    def of_tokens(issuer: Issuer) -> dict[str, object]:
        """Settings of brokers that get their tokens from it, and believe it."""
        issuer.clients, issuer.lifetime_s = {USER: PASSWORD}, TOKEN_LIFETIME_S
        url = issuer.serve()
        own, handlers = f"listener.name.{LISTENER.lower()}.oauthbearer", f"{SECURITY}.oauthbearer.secured.OAuthBearer"
        return {
            f"{own}.sasl.login.callback.handler.class": f"{handlers}LoginCallbackHandler",
            f"{own}.sasl.server.callback.handler.class": f"{handlers}ValidatorCallbackHandler",
            f"{own}.connections.max.reauth.ms": SESSION_MS,
            "sasl.oauthbearer.token.endpoint.url": url,
            "sasl.oauthbearer.jwks.endpoint.url": url,
            **EXPECTED_CLAIMS,
        }

    def address(self, broker: Broker) -> str:
        """The listener of brokers, which also lets clients in that log in."""
        return f"127.0.0.1:{self.ports[broker.port]}"

    def prepare(self, store: Store, broker_settings: Path) -> None:
        """What has to be in the store before the first broker, as the documentation has it put there."""
        has_user = self.mechanism == "SCRAM-SHA-512"
        user = ("--alter", "--entity-type", "users", "--entity-name", USER,
                "--add-config", f"{self.mechanism}=[password={PASSWORD}]")
        if isinstance(store, etcd.Etcd):
            store.enable_users()
            if has_user:
                must(program("thalweg"), "configs", "--etcd-config", broker_settings, *user)
            return
        zookeeper = store.address
        if has_user:
            self.tool("kafka.admin.ConfigCommand", "--zookeeper", zookeeper, *user)
        certificate: list[object] = []
        if not self.mechanism:
            # Slow, and of no use to who has logged in.
            zookeeper = f"127.0.0.1:{self.zookeeper_port}"
            settings = write_properties(self.keys.home / "zookeeper.properties", self.toward_zookeeper())
            certificate = ["--zk-tls-config-file", settings, "--authorizer-properties", "zookeeper.set.acl=true"]
        self.tool("kafka.admin.AclCommand", *certificate, "--authorizer-properties", f"zookeeper.connect={zookeeper}",
                  *ALLOW_CLIENTS)

    @staticmethod
    def restrict_clients(broker: Broker) -> None:
        """With etcd, the first ACL goes through a broker."""
        must(program("thalweg"), "acls", "--bootstrap-server", broker.address, *ALLOW_CLIENTS)

    def tool(self, name: str, *words: object) -> None:
        code, said = run(*java("128m"), *self.java_options, name, *words)
        if code:
            raise HarnessError(f"{name}: {said.strip()[-400:]}")

    def check(self, bytes_min: int) -> str:
        """Brokers have told each other at least so much, all encrypted, if their protocol keeps others from it."""
        carried, heard = sum(tap.carried for tap in self.taps), sum(tap.heard for tap in self.taps)
        if carried < bytes_min:
            raise HarnessError(f"only {carried} bytes went through the inter-broker listener, but {bytes_min} were replicated")
        if self.protocol == "SASL_PLAINTEXT":
            # So it is known that whoever speaks in the clear is heard.
            if not heard:
                raise HarnessError("the proxy did not find the marker text in unencrypted inter-broker traffic")
            return f"brokers exchanged {carried / 1e6:.1f} MB on a {self.protocol} listener, unencrypted"
        if heard:
            raise HarnessError(f"inter-broker traffic was not encrypted: {self.text!r} was seen {heard} times")
        if self.issuer:
            return f"brokers exchanged {carried / 1e6:.1f} MB with {self.issuer.given} tokens, all encrypted"
        return f"brokers exchanged {carried / 1e6:.1f} MB on a {self.protocol} listener, all encrypted"
