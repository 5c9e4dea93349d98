"""The volumes and variables of a pod, from the objects that it names."""

import base64
import os
import re
import time
from pathlib import Path

from system.kubernetes.container import expand
from system.kubernetes.control_plane import PORT, ControlPlane, Object
from system.kubernetes.network import GATEWAY


class Missing(Exception):
    """A pod waits for an object that does not exist."""


def field(pod: Object, reference: Object) -> str:
    path = reference["fieldRef"]["fieldPath"]
    if label := re.fullmatch(r"metadata\.labels\['(.*)'\]", path):
        return str(pod["metadata"]["labels"].get(label[1], ""))
    section, name = path.split(".")
    return str(pod[section][name])


class Volumes:
    def __init__(self, api: ControlPlane, pod: Object, home: Path) -> None:
        self.api, self.pod, self.home = api, pod, home
        self.namespace, self.group = f"namespaces/{pod['metadata']['namespace']}", pod["spec"]["securityContext"]["fsGroup"]
        self.paths: dict[str, Path] = {}
        self.written: dict[str, dict[str, bytes]] = {}

    def data(self, kind: str, name: str, is_optional: bool = False) -> dict[str, bytes]:
        if not (found := self.api.call("GET", f"{self.namespace}/{kind}/{name}")) and not is_optional:
            raise Missing(f"{kind}/{name}")
        decode = base64.b64decode if kind == "secrets" else str.encode
        return {key: decode(value) for key, value in found.get("data", {}).items()}

    def variables(self, container: Object) -> dict[str, str]:
        found = {"KUBERNETES_SERVICE_HOST": GATEWAY, "KUBERNETES_SERVICE_PORT": str(PORT)}
        for one in container.get("env", []):
            found[one["name"]] = field(self.pod, one["valueFrom"]) if "valueFrom" in one else expand(one.get("value", ""), found)
        return found

    def files(self, source: Object) -> dict[str, bytes]:
        match source:
            case {"secret": secret}:
                return self.data("secrets", secret["secretName"], secret.get("optional", False))
            case {"configMap": config}:
                return self.data("configmaps", config["name"], config.get("optional", False))
            case {"downwardAPI": {"items": items}}:
                return {item["path"]: field(self.pod, item).encode() for item in items}
            case {"serviceAccountToken": {"path": path}}:
                account = f"{self.namespace}/serviceaccounts/{self.pod['spec']['serviceAccountName']}"
                if not (granted := self.api.call("POST", f"{account}/token", {"spec": {}})):
                    raise Missing(account)
                return {path: granted["status"]["token"].encode()}
            case {"projected": {"sources": sources}}:
                return {name: content for one in sources for name, content in self.files(one).items()}
        raise NotImplementedError(source)

    def attach(self, claim: str) -> Path:
        """Like a local disk, a volume stays on the node that has first used it."""
        name = self.api.call("GET", f"{self.namespace}/persistentvolumeclaims/{claim}")["spec"]["volumeName"]
        node = {"key": "kubernetes.io/hostname", "operator": "In", "values": [self.pod["spec"]["nodeName"]]}
        pinned = {"spec": {"nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [node]}]}}}}
        return Path(self.api.call("PATCH", f"persistentvolumes/{name}", pinned)["spec"]["hostPath"]["path"])

    def mount(self) -> None:
        for volume in self.pod["spec"]["volumes"]:
            path = self.home / volume["name"]
            if claim := volume.get("persistentVolumeClaim"):
                path = self.attach(claim["claimName"])
            path.mkdir(exist_ok=True)
            os.chown(path, 0, self.group)
            path.chmod(0o2775)
            self.paths[volume["name"]] = path
            if not claim and "emptyDir" not in volume:
                self.write(volume)

    def refresh(self) -> None:
        for volume in self.pod["spec"]["volumes"]:
            if "secret" in volume or "configMap" in volume:
                self.write(volume)

    def write(self, volume: Object) -> None:
        """Like the kubelet, it replaces all files at once, by a link."""
        path, files = self.paths[volume["name"]], self.files(volume)
        if files == self.written.get(volume["name"]):
            return
        version = path / f"..{time.time_ns()}"
        version.mkdir()
        for name, content in files.items():
            (version / name).write_bytes(content)
            (version / name).chmod(volume.get("secret", {}).get("defaultMode", 0o644))
        (path / "..next").symlink_to(version.name)
        (path / "..next").rename(path / "..data")
        for name in files:
            if not (path / name).is_symlink():
                (path / name).symlink_to(f"..data/{name}")
        self.written[volume["name"]] = files
