"""Stands in for the kubelets of all nodes, and for the provisioner of volumes and the name server."""

import threading
import time
from pathlib import Path

from system.kubernetes.control_plane import ControlPlane, Object
from system.kubernetes.network import Network
from system.kubernetes.pod import Pod

EXTERNAL_NAME = "external-dns.alpha.kubernetes.io/hostname"


class Kubelet(threading.Thread):
    def __init__(self, api: ControlPlane, network: Network, images: dict[str, Path], home: Path) -> None:
        super().__init__(daemon=True)
        self.api, self.network, self.images, self.home = api, network, images, home
        # By uid, in the order of their starts.
        self.pods: dict[str, Pod] = {}
        self.deletions: list[Pod] = []

    def run(self) -> None:
        while True:
            for claim in self.api.items("persistentvolumeclaims"):
                if claim["status"]["phase"] == "Pending":
                    self.provision(claim)
            listed = {pod["metadata"]["uid"]: pod for pod in self.api.items("pods") if pod["spec"].get("nodeName")}
            self.synchronize(listed)
            self.network.publish([record for service in self.api.items("services") for record in self.records(service, listed)])
            time.sleep(0.5)

    def provision(self, claim: Object) -> None:
        uid = claim["metadata"]["uid"]
        path = self.home / "volumes" / uid
        (path / "lost+found").mkdir(0o700, parents=True, exist_ok=True)
        self.api.call("POST", "persistentvolumes", {"metadata": {"name": uid}, "spec": {
            "accessModes": claim["spec"]["accessModes"], "capacity": claim["spec"]["resources"]["requests"],
            "hostPath": {"path": str(path)}, "claimRef": {key: claim["metadata"][key] for key in ("namespace", "name", "uid")}}})

    def synchronize(self, listed: dict[str, Object]) -> None:
        for uid, pod in listed.items():
            if uid not in self.pods:
                home = self.home / "pods" / f"{len(self.pods):03}-{pod['metadata']['name']}"
                home.mkdir(parents=True)
                self.pods[uid] = Pod(self.api, pod, self.network.attach(), self.images, home)
                self.pods[uid].start()
        for uid, running in self.pods.items():
            grace_s = listed[uid]["metadata"].get("deletionGracePeriodSeconds") if uid in listed else 0
            if grace_s is not None and not running.deleted.is_set():
                running.grace_s = grace_s
                running.deleted.set()
                self.deletions.append(running)

    def records(self, service: Object, listed: dict[str, Object]) -> list[tuple[str, str]]:
        """A load balancer's name resolves to its pods, so its port must be theirs."""
        name, namespace, spec = service["metadata"]["name"], service["metadata"]["namespace"], service["spec"]
        found = []
        for uid, pod in listed.items():
            metadata = pod["metadata"]
            is_selected = "selector" in spec and spec["selector"].items() <= metadata["labels"].items()
            is_published = spec.get("publishNotReadyAddresses") or self.pods[uid].is_ready
            if is_selected and is_published and metadata["namespace"] == namespace:
                if spec["type"] == "LoadBalancer":
                    names = [service["metadata"]["annotations"][EXTERNAL_NAME]]
                else:
                    hosts = [f"{metadata['name']}.{name}"] if pod["spec"].get("subdomain") == name else []
                    domains = (f".{namespace}.svc.cluster.local", f".{namespace}.svc", "")
                    names = [host + domain for host in [*hosts, name] for domain in domains]
                found.append((self.pods[uid].interface.address, " ".join(names)))
        return found

    def alive(self, namespace: str) -> list[Pod]:
        return [pod for pod in list(self.pods.values()) if pod.is_alive() and pod.object["metadata"]["namespace"] == namespace]
