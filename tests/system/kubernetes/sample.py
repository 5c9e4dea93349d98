"""config/kubernetes-etcd.yaml, by its first lines and the eviction loop of docs/kubernetes.md."""

import json
import re

from system.harness.broker import ROOT
from system.harness.shell import expect
from system.kubernetes.cluster import Cluster, Namespace, page
from system.kubernetes.control_plane import Object
from system.kubernetes.load import Traffic

SAMPLE = ROOT / "config/kubernetes-etcd.yaml"


def deployed(name: str, size: str) -> Object:
    """The fields of a StatefulSet that cannot change, as users of the sample have them."""
    labels = {"app.kubernetes.io/name": name}
    claim = {"metadata": {"name": "data"},
             "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": size}}}}
    return {"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": name}, "spec": {
        "replicas": 0, "serviceName": name, "podManagementPolicy": "Parallel", "selector": {"matchLabels": labels},
        "volumeClaimTemplates": [claim],
        "template": {"metadata": {"labels": labels}, "spec": {"containers": [{"name": "former", "image": "former"}]}}}}


def run_all(cluster: Cluster) -> None:
    namespace = Namespace(cluster, "default")
    for name, size in (("thalweg", "100Gi"), ("thalweg-etcd", "10Gi")):
        namespace.kubectl("apply", "-f", "-", feed=json.dumps(deployed(name, size)))
    namespace.restrict()
    namespace.shell("\n".join(re.findall("^#   (.*)", SAMPLE.read_text(), re.MULTILINE)))
    namespace.await_ready()
    namespace.say("the sample is applied over an existing one")
    settings = namespace.home / "certificates/clients/admin/client.properties"
    namespace.client = ["--bootstrap-server", "thalweg.default.svc:9092", "--command-config", str(settings)]
    traffic, before = Traffic(namespace), namespace.pods()
    traffic.check()
    namespace.kubectl("rollout", "restart", "statefulset", "thalweg", "thalweg-etcd")
    namespace.finish(namespace.start(page("## Without Helm")[0]))
    for pod in before.values():
        namespace.successor(pod)
    namespace.await_ready()
    traffic.check()
    traffic.ended.set()
    expect("etcd goes first", all("etcd" in name for name in namespace.deleted_since(before)[:3]),
           namespace.deleted_since(before))
    namespace.say(f"its pods are evicted one by one; {traffic.verify()}")
