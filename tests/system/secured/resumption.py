"""A listener that asks for client certificates resumes no TLS session, because a resumed session is not verified again."""

import shutil
import socket
import ssl
from pathlib import Path

from system.harness import wire
from system.harness.broker import HarnessError, free_port
from system.harness.node import Standalone
from system.secured.certificates import issue, stores

# Each listener is named after its ssl.client.auth. NONE resumes, which shows that the client would notice.
RESUMES = {"NONE": True, "REQUESTED": False, "REQUIRED": False}
API_VERSIONS = wire.frame(wire.API_VERSIONS, 0, b"")
TIMEOUT_S = 30


def resumes(home: Path, port: int, version: ssl.TLSVersion) -> bool:
    """Whether a second connection resumes the session of the first."""
    context = ssl.create_default_context(cafile=home / "trusted.pem")
    context.check_hostname = False
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    context.minimum_version = context.maximum_version = version
    context.load_cert_chain(home / "alice.crt", home / "alice.key")

    def connect(session: ssl.SSLSession | None) -> tuple[ssl.SSLSession | None, bool]:
        plain = socket.create_connection(("127.0.0.1", port), TIMEOUT_S)
        with context.wrap_socket(plain, session=session) as stream:
            # The tickets of TLS 1.3 arrive before the first response.
            stream.sendall(API_VERSIONS)
            if not stream.recv(1):
                raise HarnessError(f"port {port} closed the connection without a response")
            return stream.session, bool(stream.session_reused)

    return connect(connect(None)[0])[1]


def check(home: Path) -> None:
    home.mkdir()
    issue(home, "ca", "CA:TRUE")
    issue(home, "broker", "ca")
    issue(home, "alice", "ca")
    shutil.copy(home / "ca.crt", home / "trusted.pem")
    protocols = {"PLAINTEXT": "PLAINTEXT"} | dict.fromkeys(RESUMES, "SSL")
    ports = {name: free_port() for name in protocols}
    server = Standalone(home, ports["PLAINTEXT"], stores(home, "broker") | {
        "listeners": ",".join(f"{name}://127.0.0.1:{port}" for name, port in ports.items()),
        "listener.security.protocol.map": ",".join(f"{name}:{protocol}" for name, protocol in protocols.items()),
        "log.dirs": home / "data",
        "broker.id": 0,
        "num.shards": 1,
    } | {f"listener.name.{name.lower()}.ssl.client.auth": name.lower() for name in RESUMES})
    with server.running():
        for version in (ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3):
            resumed = {name: resumes(home, ports[name], version) for name in RESUMES}
            if resumed != RESUMES:
                raise HarnessError(f"{version.name} sessions resumed, by ssl.client.auth: {resumed}, expected {RESUMES}")
    shutil.rmtree(home)
