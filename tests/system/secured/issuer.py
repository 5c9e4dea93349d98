"""A mock identity provider that issues SASL/OAUTHBEARER tokens, signed with newly generated keys.

The keys are available as a file and from a server on 127.0.0.1 that exits with this process. The server also issues tokens to
registered clients.
"""

import base64
import json
import subprocess
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

HASHES = {"RS256": "sha256", "RS512": "sha512", "PS256": "sha256", "ES256": "sha256", "ES384": "sha384"}
COORDINATE_BYTES = {"ES256": 32, "ES384": 48}
NAME, AUDIENCE = "https://login.example", "kafka"
EXPECTED_CLAIMS: dict[str, object] = {"sasl.oauthbearer.expected.issuer": NAME, "sasl.oauthbearer.expected.audience": AUDIENCE}


def encode(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


def openssl(*words: object, feed: bytes = b"") -> bytes:
    return subprocess.run(["openssl", *map(str, words)], input=feed, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL,
                          check=True).stdout


class Issuer:
    """Signs with one key for each kind; that of another issuer has the same names."""

    def __init__(self, home: Path) -> None:
        self.home = home
        # Secrets by client, how long their tokens last, and how many there were.
        self.clients: dict[str, str] = {}
        self.lifetime_s, self.given = 600, 0
        home.mkdir()
        openssl("genrsa", "-out", home / "RSA.pem", 2048)
        openssl("ecparam", "-name", "prime256v1", "-genkey", "-noout", "-out", home / "ES256.pem")
        openssl("ecparam", "-name", "secp384r1", "-genkey", "-noout", "-out", home / "ES384.pem")
        self.keys = home / "keys.json"
        self.keys.write_text(json.dumps({"keys": [self._rsa(), self._point("ES256", "P-256"), self._point("ES384", "P-384")]}),
                             encoding="utf-8")

    def _rsa(self) -> dict[str, str]:
        modulus = openssl("rsa", "-in", self.home / "RSA.pem", "-noout", "-modulus").decode().strip().split("=")[1]
        return {"kty": "RSA", "kid": "RSA", "use": "sig", "n": encode(bytes.fromhex(modulus)), "e": "AQAB"}

    def _point(self, name: str, curve: str) -> dict[str, str]:
        length = COORDINATE_BYTES[name]
        # The end of a public key's encoding are its coordinates.
        public = openssl("ec", "-in", self.home / f"{name}.pem", "-pubout", "-outform", "DER")[-2 * length:]
        return {"kty": "EC", "kid": name, "crv": curve, "x": encode(public[:length]), "y": encode(public[length:])}

    def token(self, algorithm: str = "RS256", lifetime_s: float = 600, **claims: object) -> str:
        """Valid from now on. A claim that is None is left out; `none` does not sign."""
        now = int(time.time())
        told = {"sub": "al", "iss": NAME, "aud": AUDIENCE, "iat": now, "exp": now + lifetime_s} | claims
        told = {name: claim for name, claim in told.items() if claim is not None}
        key = algorithm if algorithm in COORDINATE_BYTES else "RSA"
        header = {"alg": algorithm} | ({} if algorithm == "none" else {"kid": key})
        signed = ".".join(encode(json.dumps(part).encode()) for part in (header, told))
        return f"{signed}.{encode(self._sign(algorithm, key, signed.encode()))}"

    def _sign(self, algorithm: str, key: str, text: bytes) -> bytes:
        if algorithm == "none":
            return b""
        padding = ["-sigopt", "rsa_padding_mode:pss", "-sigopt", "rsa_pss_saltlen:-1"] if algorithm.startswith("PS") else []
        signature = openssl("dgst", f"-{HASHES[algorithm]}", "-sign", self.home / f"{key}.pem", *padding, feed=text)
        return signature if key == "RSA" else plain(signature, COORDINATE_BYTES[key])

    def serve(self) -> str:
        """Where a server has the keys from now on; who may have tokens asks for them there as well."""
        issuer = self

        class Handler(BaseHTTPRequestHandler):
            def do_GET(self) -> None:
                self.answer(200, issuer.keys.read_bytes())

            def do_POST(self) -> None:
                """Client credentials (RFC 6749, 4.4)."""
                self.rfile.read(int(self.headers.get("Content-Length", 0)))
                scheme, _, told = self.headers.get("Authorization", "").partition(" ")
                client, _, secret = base64.b64decode(told).decode().partition(":")
                if scheme != "Basic" or not secret or issuer.clients.get(client) != secret:
                    self.answer(401, b'{"error": "invalid_client"}')
                    return
                issuer.given += 1
                token = issuer.token(lifetime_s=issuer.lifetime_s, sub=client)
                self.answer(200, json.dumps({"access_token": token, "token_type": "Bearer"}).encode())

            def answer(self, code: int, body: bytes) -> None:
                self.send_response(code)
                self.send_header("Content-Type", "application/json")
                self.send_header("Content-Length", str(len(body)))
                self.end_headers()
                self.wfile.write(body)

            def log_message(self, *_told: object) -> None:
                """Nothing."""

        server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        return f"http://127.0.0.1:{server.server_port}/keys"


def plain(signature: bytes, length: int) -> bytes:
    """The two numbers of an ECDSA signature in DER, one after the other."""
    numbers, at = b"", 2 if signature[1] < 0x80 else 3
    for _ in range(2):
        end = at + 2 + signature[at + 1]
        numbers += signature[at + 2:end].lstrip(b"\0").rjust(length, b"\0")
        at = end
    return numbers
