"""Server, tools and load generator all apply the rules for certificates. The tests of the security crate have the details."""

import shutil
import subprocess
from pathlib import Path

from system.harness.broker import HarnessError, free_port, program
from system.harness.keys import run
from system.harness.node import Standalone, write_properties

PLAIN = "org.apache.kafka.common.security.plain.PlainLoginModule required"
PROTOCOLS = {"PLAINTEXT": "PLAINTEXT", "MUTUAL": "SSL", "LOGIN": "SASL_SSL", "FORGED": "SSL"}
# The second one goes through librdkafka.
CLIENTS = {
    "thalweg topics --command-config": "--list",
    "thalweg producer-perf-test --producer.config": "--topic t --num-records 1 --record-size 1 --throughput -1",
    "thalweg-loadgen run --command-config": "--create-topics --topic load --warmup 0s --duration 100ms",
}


def openssl(home: Path, arguments: str) -> str:
    return subprocess.run(["openssl", *arguments.split()], cwd=home, check=True, capture_output=True, text=True).stdout


def issue(home: Path, name: str, issuer: str, curve: str = "P-256") -> None:
    """NAME.crt, and NAME.pem with the key as well. `issuer` is a name, or the basic constraints of a self-signed certificate."""
    request = f"req -newkey ec -pkeyopt group:{curve} -nodes -keyout {name}.key -subj /CN={name}"
    if issuer.startswith("CA:"):
        (home / "request.cnf").write_text("[req]\ndistinguished_name=name\n[name]\n", encoding="utf-8")
        openssl(home, f"{request} -config request.cnf -x509 -addext basicConstraints={issuer} -out {name}.crt")
    else:
        openssl(home, f"{request} -out request")
        openssl(home, f"x509 -req -sha512 -in request -CA {issuer}.crt -CAkey {issuer}.key -set_serial 2 -out {name}.crt")
    key = openssl(home, f"pkcs8 -topk8 -v1 PBE-SHA1-3DES -in {name}.key -passout pass:key-secret")
    (home / f"{name}.pem").write_text(key + (home / f"{name}.crt").read_text(encoding="utf-8"), encoding="utf-8")


def stores(home: Path, name: str) -> dict[str, object]:
    return {"ssl.keystore.type": "PEM", "ssl.keystore.location": home / f"{name}.pem", "ssl.key.password": "key-secret",
            "ssl.truststore.type": "PEM", "ssl.truststore.location": home / "trusted.pem",
            "ssl.endpoint.identification.algorithm": ""}


def check(home: Path) -> None:
    """The trust store has a CA on P-521, and alice, who is no CA and has signed a certificate for admin."""
    home.mkdir()
    issue(home, "ca", "CA:TRUE", "P-521")
    issue(home, "alice", "CA:FALSE")
    issue(home, "broker", "ca", "P-521")
    issue(home, "laptop", "ca")
    issue(home, "admin", "alice")
    (home / "trusted.pem").write_bytes((home / "ca.crt").read_bytes() + (home / "alice.crt").read_bytes())
    ports = {name: free_port() for name in PROTOCOLS}
    server = Standalone(home, ports["PLAINTEXT"], stores(home, "broker") | {
        "listeners": ",".join(f"{name}://127.0.0.1:{port}" for name, port in ports.items()),
        "listener.security.protocol.map": ",".join(f"{name}:{protocol}" for name, protocol in PROTOCOLS.items()),
        "log.dirs": home / "data",
        "broker.id": 0,
        "num.shards": 1,
        "ssl.principal.mapping.rules": "RULE:^CN=(alice|admin|broker)$/$1/",
        "listener.name.mutual.ssl.client.auth": "required",
        "listener.name.login.ssl.client.auth": "required",
        "listener.name.login.sasl.enabled.mechanisms": "PLAIN",
        "listener.name.login.plain.sasl.jaas.config": f'{PLAIN} user_bob="secret";',
        "listener.name.forged.ssl.keystore.location": home / "admin.pem",
    })

    def connects(client: str, listener: str, name: str) -> tuple[bool, str]:
        address = f"127.0.0.1:{ports[listener]}"
        settings = write_properties(home / "client.properties", stores(home, name) | {
            "bootstrap.servers": address, "security.protocol": PROTOCOLS[listener], "sasl.mechanism": "PLAIN",
            "sasl.jaas.config": f'{PLAIN} username="bob" password="secret";',
        } | ({"default.api.timeout.ms": 2000} if name == "laptop" and listener == "MUTUAL" else {}))
        binary, *words = client.split()
        server_option = [] if "perf" in client else ["--bootstrap-server", address]
        code, said = run(program(binary), *words, settings, *server_option, *CLIENTS[client].split())
        # Like Kafka's, the performance test exits with 0 although a send has failed.
        return code == 0 and "SslAuthenticationException" not in said, said

    with server.running():
        topics = next(iter(CLIENTS))
        # Client, listener, its certificate, and what it is told if it is refused.
        cases: list[tuple[str, str, str, str | None]] = [
            *((client, "MUTUAL", "broker", None) for client in CLIENTS),
            *((client, "FORGED", "alice", "is not a CA") for client in CLIENTS),
            (topics, "MUTUAL", "alice", None),
            (topics, "MUTUAL", "admin", "ssl.keystore.location"),
            # No mapping rule applies to it, which matters only without SASL.
            (topics, "MUTUAL", "laptop", ""),
            (topics, "LOGIN", "laptop", None),
        ]
        for client, listener, name, refusal in cases:
            is_served, said = connects(client, listener, name)
            if is_served != (refusal is None) or (refusal or "") not in said:
                raise HarnessError(f"{client} as {name} on {listener}, expected refusal {refusal!r}: {said.strip()[-400:]}")
    shutil.rmtree(home)
