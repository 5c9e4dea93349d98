"""The Compose and Kubernetes samples in config/: their schemas, and the brokers of the ZooKeeper samples in a cluster."""

import os
import re
import subprocess
import sys
import unittest
from pathlib import Path

import bridge
import yaml
from case import REPOSITORY, ImageCase, answers, compose_services, kcat
from container import Options, new_directory

COMPOSE = REPOSITORY / "config/compose.yaml"
KUBERNETES = REPOSITORY / "config/kubernetes.yaml"
COMPOSE_KRAFT = REPOSITORY / "config/compose-kraft.yaml"
KUBERNETES_KRAFT = REPOSITORY / "config/kubernetes-kraft.yaml"


class Schemas(unittest.TestCase):
    def check(self, path, validator, key):
        """The validator accepts the file, and rejects a copy in which `key` is misspelled."""
        command = [Path(sys.executable).with_name(validator[0]), *validator[1:]]
        done = subprocess.run([*command, path], capture_output=True, text=True)
        self.assertEqual(done.returncode, 0, done.stdout + done.stderr)
        wrong = new_directory() / path.name
        wrong.write_text(path.read_text().replace(key, f"{key}s"))
        done = subprocess.run([*command, wrong], capture_output=True, text=True)
        self.assertNotEqual(done.returncode, 0)
        self.assertIn(f"{key}s", done.stdout + done.stderr)

    def test_compose(self):
        for path in (COMPOSE_KRAFT, COMPOSE):
            self.check(path, ["check-jsonschema", "--builtin-schema", "vendor.compose-spec"], "stop_grace_period")

    def test_kubernetes(self):
        for path in (KUBERNETES_KRAFT, KUBERNETES):
            self.check(path, ["kubernetes-validate", "--strict"], "startupProbe")

    def test_all_name_this_version_of_the_image(self):
        version = re.fullmatch("thalweg-(.*)-image-.*", Path(os.environ["PACKAGE_TEST_IMAGE"]).name)[1]
        for path in (COMPOSE_KRAFT, COMPOSE, KUBERNETES_KRAFT, KUBERNETES):
            self.assertEqual(re.findall("image: thalweg:(.*)", path.read_text()), [version])


class Cluster(ImageCase):
    def start_zookeeper(self):
        """Started after the brokers, which must wait for it."""
        directory = new_directory()
        (directory / "zookeeper.properties").write_text(f"dataDir={directory}\nclientPort=2181\nadmin.enableServer=false\n")
        with (directory / "log").open("w") as log:
            command = [REPOSITORY / "scripts/zookeeper-server-start.sh", directory / "zookeeper.properties"]
            process = subprocess.Popen(command, stdout=log, stderr=log)
        self.addCleanup(process.wait)
        self.addCleanup(process.kill)


class Compose(Cluster):
    def test_three_brokers_replicate_and_survive_the_loss_of_one(self):
        health_check = yaml.safe_load(COMPOSE.read_text())["x-broker"]["healthcheck"]["test"][1:]
        brokers = [self.start(options) for options in compose_services(COMPOSE).values()]
        self.assertNotEqual(brokers[0].run(*health_check).returncode, 0)
        self.start_zookeeper()
        for broker in brokers:
            broker.wait_until("it is healthy", lambda broker=broker: broker.run(*health_check).returncode == 0)
        self.assert_round_trip(9092)
        self.assertRegex(kcat(9093, "-L", "-t", "events"), r"isrs: \d,\d,\d")
        self.assertEqual(brokers[0].stop(), 0)
        self.assert_round_trip(9094)


class Kubernetes(Cluster):
    def setUp(self):
        (self.set,) = (item["spec"] for item in yaml.safe_load_all(KUBERNETES.read_text()) if item["kind"] == "StatefulSet")
        (self.container,) = self.set["template"]["spec"]["containers"]

    def pod(self, index):
        """The options that the kubelet derives from the template."""
        name = f"thalweg-{index}"
        bridge.add_name(f"{name}.{self.set['serviceName']}.default.svc", bridge.address_of(name))
        fields = {"metadata.name": name, "metadata.namespace": "default"}
        fields["metadata.labels['apps.kubernetes.io/pod-index']"] = index
        environment = {}
        for variable in self.container["env"]:
            value = variable.get("value") or str(fields[variable["valueFrom"]["fieldRef"]["fieldPath"]])
            environment[variable["name"]] = re.sub(r"\$\((\w+)\)", lambda match: environment[match[1]], value)
        # A new ext4 volume with fsGroup applied.
        volume = new_directory()
        (volume / "lost+found").mkdir()
        os.chown(volume, 0, self.set["template"]["spec"]["securityContext"]["fsGroup"])
        volume.chmod(0o2775)
        return Options(hostname=name, environment=environment, volumes={self.container["volumeMounts"][0]["mountPath"]: volume},
                       read_only=self.container["securityContext"]["readOnlyRootFilesystem"])

    def wait_for_probes(self, pod):
        ports = {port["name"]: port["containerPort"] for port in self.container["ports"]}
        for name in ("startupProbe", "livenessProbe", "readinessProbe"):
            probe = self.container[name]["httpGet"]
            pod.wait_until(f"its {name} passes", lambda probe=probe: answers(pod, probe["path"], ports[probe["port"]]))

    def test_a_rolling_restart_keeps_every_record_and_replica(self):
        pods = [self.start(self.pod(index)) for index in range(self.set["replicas"])]
        self.start_zookeeper()
        for pod in pods:
            self.wait_for_probes(pod)
        topic = ["--bootstrap-server", "localhost:9092", "--topic", "events"]
        pods[0].output("kafka-topics.sh", "--create", "--partitions", "3", *topic)
        for index in reversed(range(len(pods))):
            pods[index].output(*self.container["lifecycle"]["preStop"]["exec"]["command"])
            self.assertEqual(pods[index].output("kafka-topics.sh", "--describe", "--under-replicated-partitions", *topic), "")
            self.assertEqual(pods[index].stop(), 0)
            pods[index].remove()
            pods[index - 1].output("kafka-console-producer.sh", "--sync", "--producer-property=acks=all",
                                   *topic, stdin=f"{index}\n")
            pods[index] = self.start(pods[index].options)
            self.wait_for_probes(pods[index])
        consumed = pods[0].output("kafka-console-consumer.sh", "--from-beginning", "--max-messages", "3", *topic)
        self.assertEqual(sorted(consumed.split()), ["0", "1", "2"])
        self.assertRegex(pods[0].output("kafka-topics.sh", "--describe", *topic), r"Replicas: [012],[012],[012]\t")
