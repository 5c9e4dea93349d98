"""Kubernetes' own API server, controller manager and scheduler, and a client for the API."""

import json
import os
import secrets
import ssl
import urllib.error
import urllib.request
from pathlib import Path
from typing import Any

from system.harness.broker import spawn
from system.harness.expectation import await_true
from system.kubernetes.network import GATEWAY
from system.kubernetes.programs import run

type Object = dict[str, Any]

PORT = 6443
URL = f"https://{GATEWAY}:{PORT}"
# Nodes send no heartbeats here, so nothing watches their health.
CONTROLLERS = ("statefulset,disruption,job,serviceaccount,root-ca-cert-publisher,garbagecollector,namespace,"
               "persistentvolume-binder,pvc-protection")


class ControlPlane:
    """Its processes end with the test's process namespace. It sets KUBECONFIG."""

    def __init__(self, home: Path) -> None:
        self.home, self.token = home / "control-plane", secrets.token_hex(16)
        self.home.mkdir()
        certificate, key, config = self.home / "api.crt", self.home / "api.key", self.home / "kubeconfig"
        run("openssl", "req", "-x509", "-newkey", "rsa:2048", "-noenc", "-subj", "/CN=kubernetes", "-keyout", key,
            "-out", certificate, "-addext", f"subjectAltName=IP:{GATEWAY}")
        (self.home / "tokens").write_text(f"{self.token},admin,1,system:masters\n")
        config.touch(0o600)
        config.write_text(json.dumps({
            "clusters": [{"name": "test", "cluster": {"server": URL, "certificate-authority": str(certificate)}}],
            "users": [{"name": "test", "user": {"token": self.token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}], "current-context": "test"}))
        os.environ.update(KUBECONFIG=str(config), KUBECACHEDIR=str(self.home / "cache"))
        context = ssl.create_default_context(cafile=certificate)
        self.opener = urllib.request.build_opener(urllib.request.HTTPSHandler(context=context))

        self.start("etcd", f"--data-dir={self.home}/etcd", "--unsafe-no-fsync")
        self.start("kube-apiserver", "--etcd-servers=http://127.0.0.1:2379", f"--bind-address={GATEWAY}", f"--secure-port={PORT}",
                   f"--advertise-address={GATEWAY}", "--endpoint-reconciler-type=none", "--service-cluster-ip-range=10.96.0.0/24",
                   f"--tls-cert-file={certificate}", f"--tls-private-key-file={key}", f"--token-auth-file={self.home}/tokens",
                   "--authorization-mode=RBAC", f"--service-account-key-file={key}", f"--service-account-signing-key-file={key}",
                   f"--service-account-issuer={URL}", "--disable-admission-plugins=TaintNodesByCondition",
                   # On by default from 1.35.
                   "--feature-gates=PodTopologyLabelsAdmission=true")
        await_true("the API server is ready", self.is_ready)
        common = (f"--kubeconfig={config}", "--secure-port=0", "--leader-elect=false")
        self.start("kube-controller-manager", *common, f"--controllers={CONTROLLERS}", f"--root-ca-file={certificate}",
                   "--pvclaimbinder-sync-period=1s")
        # The scheduler can miss that a claim is bound, and would try its pod again only after five minutes.
        self.start("kube-scheduler", *common, "--pod-max-in-unschedulable-pods-duration=5s")

    def start(self, *command: str) -> None:
        spawn(list(command), self.home / f"{command[0]}.log")

    def is_ready(self) -> bool:
        try:
            return self.request("GET", "/readyz") == b"ok"
        except OSError:
            return False

    def request(self, method: str, path: str, body: Object | None = None) -> bytes:
        kind = "application/strategic-merge-patch+json" if method == "PATCH" else "application/json"
        request = urllib.request.Request(URL + path, json.dumps(body).encode() if body else None, method=method,
                                         headers={"Authorization": f"Bearer {self.token}", "Content-Type": kind})
        with self.opener.open(request, timeout=30) as response:
            return bytes(response.read())

    def call(self, method: str, path: str, body: Object | None = None) -> Object:
        """For a path below /api/v1. The result is empty if the object is missing, exists already, or has been replaced."""
        try:
            return dict(json.loads(self.request(method, f"/api/v1/{path}", body)))
        except urllib.error.HTTPError as error:
            reason = error.read().decode()
            if error.code in (404, 409) or "metadata.uid" in reason:
                return {}
            error.add_note(reason)
            raise

    def items(self, path: str) -> list[Object]:
        return list(self.call("GET", path)["items"])

    def add_node(self, name: str, zone: str, pool: str) -> None:
        labels = {"kubernetes.io/hostname": name, "topology.kubernetes.io/zone": zone, "pool": pool}
        self.call("POST", "nodes", {"metadata": {"name": name, "labels": labels},
                                    "status": {"capacity": {"cpu": "16", "memory": "64Gi", "pods": "110"}}})
