"""The object stores of the tests, with their broker settings: a bucket of SeaweedFS on loopback, and a directory.

A broker always gets keys and an endpoint, so that nothing looks for a cloud's credentials or servers.
"""

import hashlib
import hmac
import http.client
import json
import re
import subprocess
import time
from functools import cache
from pathlib import Path
from urllib.parse import quote
from xml.etree import ElementTree

from system.harness.broker import HarnessError, free_port
from system.harness.expectation import DEADLINE_S, await_true, expect
from system.harness.node import Node
from system.kafka4.single_broker import Settings
from system.tiered.proxy import Proxy

REGION = "us-east-1"
KEY_ID, SECRET = "broker-key-id", "broker-secret-7c1f09ab"
# SeaweedFS creates a missing bucket for an administrator, so the broker is none.
ADMIN_KEY_ID, ADMIN_SECRET = "admin-key-id", "admin-secret"
PACKAGE, STORAGE = "io.aiven.kafka.tieredstorage", "rsm.config.storage."
BUCKET_SETTING, ENDPOINT_SETTING, KEY_ID_SETTING, SECRET_SETTING = (
    STORAGE + name for name in ("s3.bucket.name", "s3.endpoint.url", "aws.access.key.id", "aws.secret.access.key"))
MANIFEST = re.compile(r"(.*)-[\w-]{22}/(\d+)/(\d{20})-[\w-]{22}\.rsm-manifest")


class Unavailable(Exception):
    """Why something cannot run here."""


@cache
def install(name: str) -> Path:
    done = subprocess.run([Path(__file__).with_name("install"), name], stdout=subprocess.PIPE, text=True, check=False)
    if done.returncode == 77:
        raise Unavailable(done.stdout.strip())
    expect(done.returncode == 0, f"{name} could not be installed")
    return Path(done.stdout.strip())


class SeaweedFs(Node):
    def __init__(self, home: Path) -> None:
        weed, port = str(install("seaweedfs")), free_port()
        home.mkdir()
        identities = [{"name": key, "credentials": [{"accessKey": key, "secretKey": secret}], "actions": actions}
                      for key, secret, actions in ((ADMIN_KEY_ID, ADMIN_SECRET, ["Admin", "Read", "Write", "List"]),
                                                   (KEY_ID, SECRET, ["Read", "Write", "List"]))]
        (home / "keys.json").write_text(json.dumps({"identities": identities}), encoding="utf-8")
        ports = {"s3": port, "master": free_port(), "volume": free_port(), "filer": free_port()}
        usage = subprocess.run([weed, "server", "-h"], capture_output=True, text=True, check=False).stderr
        optional = [flag for flag in ("-master.telemetry=false", "-s3.port.iceberg=0") if flag.partition("=")[0] in usage]
        command = [weed, "-logtostderr", "server", "-s3", "-ip=127.0.0.1", "-ip.bind=127.0.0.1", f"-s3.config={home}/keys.json",
                   f"-dir={home}", "-volume.max=1000", "-master.volumeSizeLimitMB=1024", "-volume.minFreeSpace=100MiB",
                   "-master.electionTimeout=500ms", "-master.heartbeatInterval=100ms", *optional,
                   *(f"-{name}.port={number}" for name, number in ports.items()),
                   *(f"-{name}.port.grpc={number + 1}" for name, number in ports.items())]
        super().__init__("SeaweedFS", port, command, home / "weed.log")
        self.warm_at = 0.0
        self.sockets = [Path(f"/tmp/seaweedfs-{name}-{ending}.sock") for name, number in ports.items()
                        for ending in (number, f"grpc-{number + 1}")]

    def serve(self) -> None:
        super().serve()
        self.warm_at = time.monotonic() + 16

    def await_warm(self) -> None:
        """For 15 s after its start it holds most writes. An upload that timed out meanwhile would arrive after its deletion."""
        time.sleep(max(self.warm_at - time.monotonic(), 0))

    def discard(self) -> None:
        """It leaves Unix sockets behind, and has no option for the place of most."""
        super().discard()
        for path in self.sockets:
            path.unlink(missing_ok=True)

    def serves(self) -> bool:
        try:
            return bool(self.request("GET", "/"))
        except (OSError, HarnessError):
            return False

    def request(self, method: str, path: str, query: dict[str, str] | None = None, headers: dict[str, str] | None = None,
                port: int | None = None) -> bytes:
        """A request of the administrator, without a body. `port` is that of a proxy."""
        host = f"127.0.0.1:{port or self.port}"
        encoded = "&".join(f"{key}={quote(value, safe='')}" for key, value in sorted((query or {}).items()))
        connection = http.client.HTTPConnection(host, timeout=DEADLINE_S)
        try:
            signed = sign(method, host, path, encoded) | (headers or {})
            connection.request(method, f"{path}?{encoded}".rstrip("?"), headers=signed)
            response = connection.getresponse()
            body = response.read()
        finally:
            connection.close()
        expect(response.status < 300, f"{method} {path} failed with status {response.status}: {body[:300]!r}, see {self.log}")
        return body


def sign(method: str, host: str, path: str, query: str) -> dict[str, str]:
    """The headers of AWS Signature Version 4."""
    now, payload = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime()), hashlib.sha256().hexdigest()
    headers = {"host": host, "x-amz-content-sha256": payload, "x-amz-date": now}
    names, scope = ";".join(headers), f"{now[:8]}/{REGION}/s3/aws4_request"
    canonical = "\n".join([method, path, query, *(f"{name}:{value}" for name, value in headers.items()), "", names, payload])
    key = f"AWS4{ADMIN_SECRET}".encode()
    for part in (*scope.split("/"), f"AWS4-HMAC-SHA256\n{now}\n{scope}\n{hashlib.sha256(canonical.encode()).hexdigest()}"):
        key = hmac.digest(key, part.encode(), "sha256")
    credential = f"Credential={ADMIN_KEY_ID}/{scope}, SignedHeaders={names}, Signature={key.hex()}"
    return headers | {"authorization": f"AWS4-HMAC-SHA256 {credential}"}


class Store:
    def settings(self) -> Settings:
        raise NotImplementedError

    def names(self) -> list[str]:
        """The keys of all objects."""
        raise NotImplementedError

    def read(self, key: str) -> bytes:
        raise NotImplementedError

    def objects(self, topic: str) -> list[str]:
        return sorted(key for key in self.names() if re.match(rf"{re.escape(topic)}-[\w-]{{22}}/", key))

    def await_deleted(self, topic: str) -> None:
        """The deadline applies to a lack of progress, since a longer load leaves more objects."""

        def await_fewer(count: int) -> None:
            await_true(f"more objects of {topic} are deleted", lambda: len(self.objects(topic)) < count, self.names)

        while remaining := self.objects(topic):
            await_fewer(len(remaining))

    def segments(self, topic: str, partition: int = 0) -> list[int]:
        """The start offsets of the segments that have a manifest."""
        found = filter(None, map(MANIFEST.fullmatch, self.objects(topic)))
        return sorted(int(match[3]) for match in found if int(match[2]) == partition)


class Bucket(Store):
    """Brokers reach it through `proxy`, and the test does so directly."""

    def __init__(self, server: SeaweedFs, name: str) -> None:
        self.server, self.name = server, name
        server.request("PUT", f"/{name}")
        self.proxy = Proxy(server.port)

    def settings(self) -> Settings:
        return {"remote.log.storage.system.enable": "true", f"{STORAGE}backend.class": f"{PACKAGE}.storage.s3.S3Storage",
                BUCKET_SETTING: self.name, f"{STORAGE}s3.region": REGION,
                ENDPOINT_SETTING: f"http://127.0.0.1:{self.proxy.port}",
                f"{STORAGE}s3.path.style.access.enabled": "true", KEY_ID_SETTING: KEY_ID, SECRET_SETTING: SECRET}

    def names(self) -> list[str]:
        found: list[str] = []
        query = {"list-type": "2"}
        while True:
            page = ElementTree.fromstring(self.server.request("GET", f"/{self.name}", query))
            found += [key.text for key in page.findall("{*}Contents/{*}Key") if key.text]
            if page.findtext("{*}IsTruncated") != "true":
                return found
            query["continuation-token"] = page.findtext("{*}NextContinuationToken", "")

    def read(self, key: str) -> bytes:
        return self.server.request("GET", f"/{self.name}/{key}")

    def remove(self, key: str) -> None:
        self.server.request("DELETE", f"/{self.name}/{key}")


class Directory(Store):
    """The plugin's file back end. Thalweg takes the same settings as Kafka."""

    def __init__(self, root: Path) -> None:
        self.root = root
        root.mkdir()

    def settings(self) -> Settings:
        return {"remote.log.storage.system.enable": "true",
                "remote.log.storage.manager.class.name": f"{PACKAGE}.RemoteStorageManager",
                "remote.log.storage.manager.class.path": f"{install('plugin')}/*",
                "remote.log.metadata.manager.listener.name": "PLAINTEXT", "rsm.config.chunk.size": 4 << 20,
                f"{STORAGE}backend.class": f"{PACKAGE}.storage.filesystem.FileSystemStorage", f"{STORAGE}root": self.root}

    def names(self) -> list[str]:
        try:
            return [str(path.relative_to(self.root)) for path in self.root.rglob("*") if path.is_file()]
        except FileNotFoundError:
            # The broker has removed a directory meanwhile.
            return self.names()

    def read(self, key: str) -> bytes:
        return (self.root / key).read_bytes()


def list_settings(partitions: int, replicas: int, min_isr: int) -> Settings:
    """For the topic `__remote_log_metadata`."""
    values = {"num.partitions": partitions, "replication.factor": replicas, "min.isr": min_isr}
    return {f"rlmm.config.remote.log.metadata.topic.{key}": value for key, value in values.items()}
