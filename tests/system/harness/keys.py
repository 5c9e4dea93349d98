"""Keys and certificates for one run, generated with openssl and keytool in all common formats."""

import subprocess
from pathlib import Path

from system.harness.broker import HarnessError

STORE = "store-secret"


def run(*command: object, feed: str = "", deadline_s: float = 60) -> tuple[int, str]:
    done = subprocess.run(list(map(str, command)), input=feed, capture_output=True, text=True, timeout=deadline_s, check=False)
    return done.returncode, done.stdout + done.stderr


def must(*command: object) -> None:
    code, said = run(*command)
    if code:
        raise HarnessError(f"{command[0]} failed: {said.strip()}")


class Keys:
    """An authority, and what it has signed: with `stores` for `server` also as PKCS12 and JKS, and whom to believe the same."""

    def __init__(self, home: Path, stores: bool = True) -> None:
        self.home = home
        home.mkdir()
        must("openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-days", "2", "-subj", "/CN=authority",
             "-keyout", home / "ca.key", "-out", home / "ca.pem")
        for name in ("server", "client"):
            self.sign(name, name)
        both = (home / "server.key").read_text() + (home / "server.pem").read_text()
        (home / "server-both.pem").write_text(both, encoding="utf-8")
        if stores:
            self.store()

    def store(self) -> None:
        home = self.home
        must("openssl", "pkcs12", "-export", "-inkey", home / "server.key", "-in", home / "server.pem",
             "-certfile", home / "ca.pem", "-name", "server", "-passout", f"pass:{STORE}", "-out", home / "server.p12")
        must("keytool", "-importkeystore", "-srckeystore", home / "server.p12", "-srcstoretype", "PKCS12", "-srcstorepass", STORE,
             "-destkeystore", home / "server.jks", "-deststoretype", "JKS", "-deststorepass", STORE, "-noprompt")
        for kind in ("JKS", "PKCS12"):
            must("keytool", "-importcert", "-noprompt", "-alias", "authority", "-file", home / "ca.pem", "-storetype", kind,
                 "-keystore", home / f"trust.{kind.lower()}", "-storepass", STORE)

    def sign(self, name: str, subject: str, attribute: str = "CN") -> None:
        request, extensions = self.home / f"{name}.csr", self.home / "extensions"
        extensions.write_text("subjectAltName=IP:127.0.0.1,DNS:localhost\n", encoding="utf-8")
        must("openssl", "req", "-newkey", "rsa:2048", "-nodes", "-subj", f"/{attribute}={subject}",
             "-keyout", self.home / f"{name}.key", "-out", request)
        must("openssl", "x509", "-req", "-days", "2", "-in", request, "-CA", self.home / "ca.pem", "-CAkey", self.home / "ca.key",
             "-CAcreateserial", "-extfile", extensions, "-out", self.home / f"{name}.pem")
