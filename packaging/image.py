#!/usr/bin/env python3
"""Packs a directory as a single-layer container image, for `docker load`, `podman load` and other readers of OCI archives.

    image.py FOLDER IMAGE.tar.gz VERSION ARCHITECTURE      ARCHITECTURE: amd64, arm64

Requires no container engine. The image is reproducible: all timestamps are $SOURCE_DATE_EPOCH.
"""

import gzip
import hashlib
import io
import json
import os
import sys
import tarfile
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

EPOCH = int(os.environ.get("SOURCE_DATE_EPOCH", "0"))
NAME = "thalweg"
DATA = "/var/lib/thalweg"
# Docker gives a new volume the owner that its folder has in the image. A number, so that Kubernetes can tell it is not root.
USER = 1000
# Directories that are mounted as volumes, or that start scripts write to.
WRITABLE = (
    DATA, "/var/lib/kafka", "/bitnami", "/tmp/kafka-logs", "/tmp/kraft-combined-logs", "/mnt/shared/config",
    "/etc/kafka", "/etc/confluent", "/opt/kafka/config", "/opt/kafka/logs",
)
OCI = "application/vnd.oci.image"


def plain(entry: tarfile.TarInfo) -> tarfile.TarInfo:
    owner = USER if any(Path("/", entry.name).is_relative_to(path) for path in WRITABLE) else 0
    entry.uid = entry.gid = owner
    entry.uname = entry.gname = ""
    entry.mtime = EPOCH
    return entry


def layer(folder: Path) -> bytes:
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w", format=tarfile.GNU_FORMAT) as archive:
        for path in sorted(folder.rglob("*")):
            archive.add(path, str(path.relative_to(folder)), recursive=False, filter=plain)
    return packed.getvalue()


class Archive:
    """The image's files by their names: contents are called by their digest."""

    def __init__(self) -> None:
        self.files: dict[str, bytes] = {}

    def blob(self, kind: str, content: bytes) -> dict[str, Any]:
        """Adds it and returns what the others say to refer to it."""
        digest = hashlib.sha256(content).hexdigest()
        self.files[f"blobs/sha256/{digest}"] = content
        return {"mediaType": f"{OCI}.{kind}", "digest": f"sha256:{digest}", "size": len(content)}

    def write(self, path: Path) -> None:
        with (
            path.open("wb") as file,
            gzip.GzipFile("", "wb", 6, file, EPOCH) as packed,
            tarfile.open(fileobj=packed, mode="w", format=tarfile.GNU_FORMAT) as archive,
        ):
            for name, content in sorted(self.files.items()):
                entry = tarfile.TarInfo(name)
                entry.size, entry.mtime = len(content), EPOCH
                archive.addfile(entry, io.BytesIO(content))


def settings() -> dict[str, Any]:
    """What a container of it does unless it is told otherwise."""
    return {
        "User": f"{USER}:{USER}",
        "ExposedPorts": {"9092/tcp": {}, "9405/tcp": {}},
        "Env": ["PATH=/usr/local/bin:/usr/sbin:/usr/bin:/opt/kafka/bin"],
        "Entrypoint": ["/usr/bin/thalweg-entrypoint"],
        "Volumes": {DATA: {}},
        "WorkingDir": DATA,
        "Labels": {"org.opencontainers.image.title": "Thalweg", "org.opencontainers.image.licenses": "Apache-2.0"},
    }


def to_json(value: Any) -> bytes:
    return json.dumps(value, sort_keys=True).encode()


def main() -> int:
    if len(sys.argv) != 5:
        print((__doc__ or "").strip(), file=sys.stderr)
        return 2
    folder, path, version, architecture = sys.argv[1:]
    created = datetime.fromtimestamp(EPOCH, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
    image = Archive()
    files = image.blob("layer.v1.tar", layer(Path(folder)))
    config = image.blob("config.v1+json", to_json({
        "architecture": architecture, "os": "linux", "created": created, "config": settings(),
        "rootfs": {"type": "layers", "diff_ids": [files["digest"]]},
        "history": [{"created": created, "created_by": "scripts/package"}],
    }))
    manifest = image.blob("manifest.v1+json", to_json({
        "schemaVersion": 2, "mediaType": f"{OCI}.manifest.v1+json", "config": config, "layers": [files],
    }))
    manifest["annotations"] = {"org.opencontainers.image.ref.name": version, "io.containerd.image.name": f"{NAME}:{version}"}
    image.files["oci-layout"] = to_json({"imageLayoutVersion": "1.0.0"})
    image.files["index.json"] = to_json({"schemaVersion": 2, "manifests": [manifest]})
    # Docker's own form, which every version of it loads.
    image.files["manifest.json"] = to_json([{
        "Config": f"blobs/sha256/{config['digest'][7:]}",
        "RepoTags": [f"{NAME}:{version}"],
        "Layers": [f"blobs/sha256/{files['digest'][7:]}"],
    }])
    image.write(Path(path))
    return 0


if __name__ == "__main__":
    sys.exit(main())
