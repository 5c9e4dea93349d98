"""Stores and listeners of a standalone broker are altered with kafka-configs.sh, and persist across restarts."""

import shutil
import socket
import ssl
from collections.abc import Callable
from pathlib import Path

from system.harness.broker import HarnessError, free_port, program
from system.harness.keys import STORE, must, run
from system.harness.node import Standalone, java

NAMES = "IP:127.0.0.1,DNS:localhost"
KEY = ("-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes")
KEYSTORE, TRUSTSTORE = "ssl.keystore.location", "ssl.truststore.location"
INNER, OUTER, ADDED = (f"listener.name.{name}." for name in ("inner", "outer", "added"))


class Broker:
    """INNER is its inter-broker listener. It and OUTER require client certificates; ADDED is not there at first."""

    def __init__(self, home: Path) -> None:
        home.mkdir()
        self.home = home
        self.ports = {name: free_port() for name in ("PLAINTEXT", "INNER", "OUTER", "ADDED")}
        for authority in ("old", "new"):
            must("openssl", "req", "-x509", *KEY, "-days", "2", "-subj", f"/CN={authority}", "-keyout", home / f"{authority}.key",
                 "-out", home / f"{authority}.pem")
            self.issue(f"{authority}-broker", authority)
        (home / "both.pem").write_bytes((home / "old.pem").read_bytes() + (home / "new.pem").read_bytes())
        shutil.copy(home / "old-broker.pem", home / "first.pem")
        self.node = Standalone(home, self.ports["PLAINTEXT"], {
            "listeners": self.listeners("PLAINTEXT", "INNER", "OUTER"),
            "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,INNER:SSL,OUTER:SSL,ADDED:SSL",
            "inter.broker.listener.name": "INNER",
            "log.dirs": home / "data",
            "broker.id": 0,
            "num.shards": 2,
            "metrics.listener": "",
            "password.encoder.secret": "secret-of-the-encoder",
            "ssl.client.auth": "required",
            "ssl.keystore.type": "PEM",
            KEYSTORE: home / "first.pem",
            "ssl.truststore.type": "PEM",
            TRUSTSTORE: home / "old.pem",
        })

    def listeners(self, *names: str) -> str:
        return ",".join(f"{name}://127.0.0.1:{self.ports[name]}" for name in names)

    def issue(self, name: str, authority: str, subject: str = "broker", names: str = NAMES) -> Path:
        """NAME.pem with the key and the certificate, and NAME.crt with the certificate alone."""
        file, issuer = self.home / name, self.home / authority
        key, request, certificate, both, extensions = (file.with_suffix(f".{end}") for end in ("key", "csr", "crt", "pem", "ext"))
        extensions.write_text(f"subjectAltName={names}\n", encoding="utf-8")
        must("openssl", "req", *KEY, "-subj", f"/CN={subject}", "-keyout", key, "-out", request)
        must("openssl", "x509", "-req", "-days", "2", "-in", request, "-CA", f"{issuer}.pem", "-CAkey", f"{issuer}.key",
             "-CAcreateserial", "-extfile", extensions, "-out", certificate)
        both.write_bytes(key.read_bytes() + certificate.read_bytes())
        return both

    def log(self) -> str:
        return self.node.log.read_text(encoding="utf-8", errors="replace") if self.node.log.exists() else ""

    def configs(self, *words: str, by_kafka: bool = False) -> tuple[int, str]:
        tool = [*java("128m"), "kafka.admin.ConfigCommand"] if by_kafka else [program("thalweg"), "configs"]
        return run(*tool, "--bootstrap-server", self.node.address, "--entity-type", "brokers", "--entity-name", "0", *words)

    def alter(self, settings: dict[str, object], refusal: str = "", *, by_kafka: bool = False) -> None:
        listed = ",".join(f"{key}=[{value}]" for key, value in settings.items())
        code, said = self.configs("--alter", "--add-config", listed, by_kafka=by_kafka)
        if bool(code) != bool(refusal) or refusal not in said:
            raise HarnessError(f"altering {', '.join(settings)} should give {refusal or 'no error'!r}: {said.strip()[:600]}")

    def shown(self, listener: str, client: str) -> str | None:
        """The certificate of a listener that answers ApiVersions for this client."""
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        context.load_cert_chain(self.home / f"{client}.pem")
        try:
            with context.wrap_socket(socket.create_connection(("127.0.0.1", self.ports[listener]), timeout=30)) as tls:
                tls.sendall(bytes.fromhex("0000000a 0012 0000 00000001 0000"))
                certificate = tls.getpeercert(binary_form=True)
                return ssl.DER_cert_to_PEM_cert(certificate) if certificate and tls.recv(4) else None
        except (ConnectionError, ssl.SSLError):
            return None

    def expect(self, listener: str, client: str, certificate: str | None) -> None:
        """None: the client is refused."""
        wanted = certificate and (self.home / f"{certificate}.crt").read_text(encoding="utf-8")
        if self.shown(listener, client) != wanted:
            raise HarnessError(f"{listener} should present {certificate or 'nothing'} to {client}, see {self.node.log}")


def replaces_stores(broker: Broker) -> None:
    home = broker.home
    broker.alter({OUTER + KEYSTORE: home / "absent.pem"}, "absent.pem")
    broker.alter({OUTER + KEYSTORE: broker.issue("renamed", "old", subject="other")}, "DistinguishedName")
    broker.alter({OUTER + KEYSTORE: broker.issue("fewer", "old", names="DNS:localhost")}, "SubjectAltNames")
    broker.alter({KEYSTORE: home / "new-broker.pem"}, "listener prefix")
    broker.expect("OUTER", "old-broker", "old-broker")
    # The second time only the file is another.
    for names in (NAMES, f"{NAMES},DNS:more.example"):
        broker.alter({OUTER + KEYSTORE: broker.issue("outer", "new", names=names)})
        broker.expect("OUTER", "old-broker", "outer")
    broker.alter({OUTER + TRUSTSTORE: home / "new.pem"})
    broker.expect("OUTER", "old-broker", None)
    broker.expect("OUTER", "new-broker", "outer")


def changes_the_brokers_authority(broker: Broker) -> None:
    home = broker.home
    broker.alter({INNER + KEYSTORE: home / "new-broker.pem"}, "could not connect")
    broker.alter({INNER + TRUSTSTORE: home / "new.pem"}, "could not connect")
    broker.alter({INNER + TRUSTSTORE: home / "both.pem"})
    broker.alter({INNER + KEYSTORE: home / "new-broker.pem"})
    broker.alter({INNER + TRUSTSTORE: home / "new.pem"})
    broker.expect("INNER", "old-broker", None)
    broker.expect("INNER", "new-broker", "new-broker")


def adds_a_listener(broker: Broker) -> None:
    home = broker.home
    must("openssl", "pkcs12", "-export", "-in", broker.issue("added", "new"), "-passout", f"pass:{STORE}",
         "-out", home / "added.p12")
    broker.alter({"listeners": broker.listeners(*broker.ports), ADDED + "ssl.keystore.type": "PKCS12",
                  ADDED + KEYSTORE: home / "added.p12", ADDED + "ssl.keystore.password": STORE}, by_kafka=True)
    broker.expect("ADDED", "old-broker", "added")
    described = broker.configs("--describe")[1]
    if "added.p12" not in described or STORE in described + broker.log():
        raise HarnessError(f"the description or the log should show the keystore's path and not its password: {described}")


def survives_restarts(broker: Broker) -> None:
    home = broker.home
    broker.node.stop()
    stored = b"".join(file.read_bytes() for file in (home / "data").glob("__cluster_metadata-0/*.log"))
    if b"encryptedPassword" not in stored or STORE.encode() in stored:
        raise HarnessError("the metadata log should contain the password in encoded form only")
    (home / "new.pem").rename(home / "away.pem")
    code, said = run(*broker.node.command)
    if code != 1 or OUTER + TRUSTSTORE not in said or " event=listening\n" in said:
        raise HarnessError(f"a stored truststore that is missing should make the start fail: {said.strip()[-600:]}")
    (home / "away.pem").rename(home / "new.pem")
    # No listener uses the keystore of server.properties any more.
    (home / "first.pem").unlink()
    broker.node.serve()
    broker.expect("OUTER", "old-broker", None)
    broker.expect("ADDED", "old-broker", "added")
    broker.alter({"listeners": broker.listeners("PLAINTEXT", "INNER", "OUTER"), ADDED + "ssl.keystore.password": STORE})
    broker.expect("ADDED", "old-broker", None)


def check(home: Path, say: Callable[[str], None]) -> None:
    broker = Broker(home)
    try:
        broker.node.serve()
        replaces_stores(broker)
        changes_the_brokers_authority(broker)
        say("stores are replaced while the broker runs, unless clients or other brokers could no longer connect")
        adds_a_listener(broker)
        survives_restarts(broker)
        say("a listener is added and removed, and stored settings are applied at the next start or make it fail")
    finally:
        broker.node.discard()
