"""A release of the chart, installed and changed with the commands of docs/kubernetes.md."""

import json
import re
import signal
from pathlib import Path

from system.kubernetes.cluster import Cluster, Namespace, page
from system.kubernetes.control_plane import Object
from system.kubernetes.pod import Pod

DOMAIN = "kafka.example.org"
EXTERNAL = f"thalweg.{DOMAIN}:9094"
INTERNAL = "thalweg.kafka.svc:9093"


class Release(Namespace):
    def __init__(self, cluster: Cluster) -> None:
        super().__init__(cluster, "kafka")
        self.create_namespace, self.issue_certificate, self.store_certificate, self.helm_upgrade = page("## Install")
        self.values: Object = {
            "image": {"repository": "registry.example.org/thalweg"}, "nodeSelector": {"pool": "brokers"},
            "etcd": {"nodeSelector": {"pool": "others"}},
            "external": {"enabled": True, "domain": DOMAIN, "sourceRanges": ["198.18.0.0/16"]},
            "settings": {"offsets.topic.num.partitions": 3, "replica.fetch.max.bytes": 65536, "log.retention.ms": 604800000,
                         "balancer.settle.ms": 3000, "balancer.heal.delay.ms": 15000}}
        self.trusted = self.home / "trusted.pem"

    def write_values(self) -> None:
        (self.home / "values.yaml").write_text(json.dumps(self.values))

    def upgrade(self, options: str = "", code: int = 0) -> str:
        self.write_values()
        return self.shell(f"{self.helm_upgrade.strip()} {options}", code)

    def login(self, user: str, password: str) -> Path:
        file = self.home / f"{user}.properties"
        file.write_text(f"security.protocol=SASL_SSL\nsasl.mechanism=SCRAM-SHA-512\nssl.truststore.type=PEM\n"
                        f"ssl.truststore.location={self.trusted}\nsasl.jaas.config=org.apache.kafka.common.security.scram."
                        f'ScramLoginModule required username="{user}" password="{password}";\n')
        return file

    def job(self, name: str) -> Pod | None:
        """The last pod of a hook."""
        pods = [pod for pod in list(self.cluster.kubelet.pods.values()) if pod.main["name"] == name]
        return pods[-1] if pods else None

    def log_of(self, name: str) -> str:
        return job.log if (job := self.job(name)) else ""

    def refused_upgrade(self) -> str:
        """Returns the log of the first hook. Helm cannot print it here, because the stand-in serves no logs."""
        self.upgrade(code=1)
        return self.log_of("prepare")

    def await_job(self, former: Pod | None, text: str) -> None:
        self.await_true(f"the update logs {text!r}",
                        lambda: (job := self.job("update")) and job is not former and re.search(text, job.log))

    def crash(self, pod: Pod) -> None:
        """Its container stays down until `is_held` is cleared."""
        assert pod.container
        pod.is_held = True
        pod.container.signal(signal.SIGKILL)

    def lose_node(self, pod: Pod) -> str:
        """Its successor stays Pending, until the node that is returned is uncordoned."""
        node = str(pod.object["spec"]["nodeName"])
        self.kubectl("cordon", node)
        self.crash(pod)
        self.kubectl("delete", "pod", pod.name, "--force")
        self.await_true("the pod is gone", lambda: not pod.is_alive())
        return node

    def lose_volume(self, pod: Pod) -> Pod:
        """Returns its successor."""
        self.crash(pod)
        self.shell(f"pod={pod.name}\n{page('## Lost volumes')[0]}")
        return self.successor(pod)
