"""Security settings on a running server: config providers, a JAAS file, cipher suites, and a KRaft controller's listener."""

import socket
import ssl
from pathlib import Path

from system.harness.broker import HarnessError, free_port, program
from system.harness.keys import run
from system.harness.node import Standalone, write_properties

PLAIN = "org.apache.kafka.common.security.plain.PlainLoginModule required"
PROVIDERS: dict[str, object] = {
    "config.providers": "file",
    "config.providers.file.class": "org.apache.kafka.common.config.provider.FileConfigProvider",
}
PASSWORD = "provided-password"
# By Java's names, for either kind of key; LISTED and UNLISTED are in OpenSSL's notation.
SUITES = "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256"
OTHER_SUITES = SUITES.replace("128_GCM_SHA256", "256_GCM_SHA384")
LISTED, UNLISTED = "AES128-GCM-SHA256", "ECDHE+AES256:ECDHE+CHACHA20"


def negotiated(port: int, ciphers: str) -> str:
    """The suite for a client that offers TLS 1.3 and these suites of TLS 1.2; empty if the handshake fails."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.set_ciphers(ciphers)
    try:
        with socket.create_connection(("127.0.0.1", port)) as plain, context.wrap_socket(plain) as secured:
            return (secured.cipher() or ("",))[0]
    except (ssl.SSLError, ConnectionError):
        return ""


def check(home: Path, keys: Path) -> None:
    """`keys` has server-both.pem and the CA that has signed it."""
    home.mkdir()
    ports = {name: free_port() for name in ("PROVIDED", "FILE", "CONTROLLER")}
    placeholder = f"${{file:{write_properties(home / 'secrets', {'al': PASSWORD})}:al}}"
    jaas = home / "jaas.conf"
    jaas.write_text(f'\ufeffKafkaServer {{\r\n  {PLAIN} user_bo="${{bo}}";\r\n}};\r\n', encoding="utf-8")
    options = f"KAFKA_OPTS=-Djava.security.auth.login.config={jaas} -Dbo={PASSWORD}"
    server = Standalone(home, ports["FILE"], PROVIDERS | {
        "listeners": "".join(f"{name}://127.0.0.1:{port}," for name, port in ports.items()),
        "listener.security.protocol.map": "PROVIDED:SASL_SSL,FILE:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
        "controller.listener.names": "CONTROLLER",
        "inter.broker.listener.name": "FILE",
        "log.dirs": home / "data",
        "num.shards": 1,
        "metrics.listener": "",
        "ssl.keystore.type": "PEM",
        "ssl.keystore.location": keys / "server-both.pem",
        "ssl.cipher.suites": SUITES,
        "sasl.enabled.mechanisms": "PLAIN",
        "listener.name.provided.plain.sasl.jaas.config": f"{PLAIN} user_al='{placeholder}';",
    }, [options])

    def is_served(listener: str, user: str, password: str, suites: str = "") -> bool:
        client = write_properties(home / "client.properties", PROVIDERS | {
            "security.protocol": "SASL_SSL" if listener == "PROVIDED" else "SASL_PLAINTEXT",
            "ssl.truststore.type": "PEM",
            "ssl.truststore.location": keys / "ca.pem",
            "ssl.cipher.suites": suites,
            "sasl.mechanism": "PLAIN",
            "sasl.jaas.config": f"{PLAIN} username='{user}' password='{password}';",
        })
        address = f"127.0.0.1:{ports[listener]}"
        code, _ = run(program("thalweg"), "topics", "--bootstrap-server", address, "--command-config", str(client), "--list")
        return bool(code == 0)

    with server.running():
        with socket.socket() as probe:
            is_controller_open = probe.connect_ex(("127.0.0.1", ports["CONTROLLER"])) == 0
        rules = {
            "the server resolves a placeholder": is_served("PROVIDED", "al", PASSWORD),
            "a client resolves a placeholder": is_served("FILE", "bo", placeholder),
            "a JAAS file's placeholder is no password": not is_served("FILE", "bo", "${bo}"),
            "a listener's own module replaces the file's": not is_served("PROVIDED", "bo", PASSWORD),
            "the server uses a listed cipher suite": negotiated(ports["PROVIDED"], "DEFAULT").endswith(LISTED),
            "the server uses no other suite": not negotiated(ports["PROVIDED"], UNLISTED),
            "a client uses a listed suite": is_served("PROVIDED", "al", PASSWORD, SUITES),
            "a client uses no other suite": not is_served("PROVIDED", "al", PASSWORD, OTHER_SUITES),
            "the controller's listener is closed": not is_controller_open,
            "the log has no password": PASSWORD not in server.log.read_text(encoding="utf-8"),
        }
    if broken := [rule for rule, holds in rules.items() if not holds]:
        raise HarnessError(f"expected that {'; '.join(broken)}")
