"""The Compose and Kubernetes samples in config/: their schemas, and the clusters that they start."""

import contextlib
import os
import re
import shutil
import socket
import ssl
import subprocess
import sys
import tarfile
import unittest
from pathlib import Path
from types import SimpleNamespace

import bridge
import yaml
from case import REPOSITORY, ImageCase, answers, compose_services, kcat
from container import Options, image, new_directory

COMPOSE = REPOSITORY / "config/compose.yaml"
KUBERNETES = REPOSITORY / "config/kubernetes.yaml"
COMPOSE_KRAFT = REPOSITORY / "config/compose-kraft.yaml"
KUBERNETES_KRAFT = REPOSITORY / "config/kubernetes-kraft.yaml"
COMPOSE_ETCD = REPOSITORY / "config/compose-etcd.yaml"
KUBERNETES_ETCD = REPOSITORY / "config/kubernetes-etcd.yaml"
ZOOKEEPER_LOGIN = "org.apache.zookeeper.server.auth.DigestLoginModule required"
API_VERSIONS = bytes.fromhex("0000000a" "0012" "0000" "00000001" "ffff")


def expanded(text, environment):
    return re.sub(r"\$\((\w+)\)", lambda match: environment.get(match[1], match[0]), text)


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
        for path in (COMPOSE_ETCD, COMPOSE_KRAFT, COMPOSE):
            self.check(path, ["check-jsonschema", "--builtin-schema", "vendor.compose-spec"], "stop_grace_period")

    def test_kubernetes(self):
        for path in (KUBERNETES_ETCD, KUBERNETES_KRAFT, KUBERNETES):
            self.check(path, ["kubernetes-validate", "--strict"], "startupProbe")

    def test_all_name_this_version_of_the_image(self):
        version = re.fullmatch("thalweg-(.*)-image-.*", Path(os.environ["PACKAGE_TEST_IMAGE"]).name)[1]
        for path in (COMPOSE_ETCD, COMPOSE_KRAFT, COMPOSE, KUBERNETES_ETCD, KUBERNETES_KRAFT, KUBERNETES):
            self.assertEqual(set(re.findall("image: thalweg:(.*)", path.read_text())), {version})

    def test_etcd_has_the_tested_version_and_compacts(self):
        (version,) = re.findall(r"etcd/server/v3 (\S+)", (REPOSITORY / "scripts/lib/etcd/go.mod").read_text())
        for path in (COMPOSE_ETCD, KUBERNETES_ETCD):
            self.assertEqual(re.findall("image: .*/etcd:(.*)", path.read_text()), [version])
            self.assertIn("- --auto-compaction-retention=1h", path.read_text())


class Cluster(ImageCase):
    def spawn(self, command, **options):
        with (new_directory() / "log").open("w") as log:
            process = subprocess.Popen(command, stdout=log, stderr=log, **options)
        self.addCleanup(process.wait)
        self.addCleanup(process.kill)

    def spawn_on(self, host, command, environment):
        """A program of this machine in the network of `host`."""
        inside = ["nsenter", f"--net=/run/netns/{host}", "unshare", "--mount", "sh", "-ec",
                  'mount --bind "$0" /etc/hosts; exec "$@"', bridge.HOSTS]
        self.spawn([*inside, *command], env=environment)

    def start_store(self):
        """Started after the brokers, which must wait for it. It accepts a login, and does not require one."""
        directory = new_directory()
        (directory / "zookeeper.properties").write_text(
            f"dataDir={directory}\nclientPort=2181\nadmin.enableServer=false\n"
            "authProvider.sasl=org.apache.zookeeper.server.auth.SASLAuthenticationProvider\n")
        (directory / "jaas.conf").write_text(f'Server {{ {ZOOKEEPER_LOGIN} user_kafka="secret"; }};')
        self.spawn([REPOSITORY / "scripts/zookeeper-server-start.sh", directory / "zookeeper.properties"],
                   env=os.environ | {"KAFKA_OPTS": f"-Djava.security.auth.login.config={directory}/jaas.conf"})

    def start_etcd(self, host, command, environment, volume):
        """A member's command, with this machine's etcd. Its data must be on the volume."""
        directory = new_directory()
        programs = subprocess.check_output([REPOSITORY / "scripts/install-etcd"], text=True).strip()
        flags = [flag.replace(f"--data-dir={volume}/", f"--data-dir={directory}/") for flag in command[1:]]
        self.assertNotEqual(flags, command[1:])
        self.spawn_on(host, [f"{programs}/{command[0]}", *flags], {"PATH": os.environ["PATH"], **environment})


class Compose(Cluster):
    sample = COMPOSE

    def test_three_brokers_replicate_and_survive_the_loss_of_one(self):
        health_check = yaml.safe_load(self.sample.read_text())["x-broker"]["healthcheck"]["test"][1:]
        brokers = [self.start(options) for options in compose_services(self.sample).values()]
        self.assertNotEqual(brokers[0].run(*health_check).returncode, 0)
        self.start_store()
        for broker in brokers:
            broker.wait_until("it is healthy", lambda broker=broker: broker.run(*health_check).returncode == 0)
        self.assert_round_trip(9092)
        self.assertRegex(kcat(9093, "-L", "-t", "events"), r"isrs: \d,\d,\d")
        self.assertEqual(brokers[0].stop(), 0)
        self.assert_round_trip(9094)


class ComposeWithEtcd(Compose):
    sample = COMPOSE_ETCD

    def start_store(self):
        services = yaml.safe_load(self.sample.read_text())["services"]
        members = {name: services[name] for name in services["broker-1"]["depends_on"]}
        for name in members:
            bridge.address_of(name)
        for name, member in members.items():
            self.start_etcd(name, member["command"], member["environment"], member["volumes"][0].split(":")[1])


class Kubernetes(Cluster):
    sample = KUBERNETES

    def setUp(self):
        self.set, self.container = self.stateful_set("thalweg")
        self.follow_first_lines()

    def follow_first_lines(self):
        """Runs the sample's commands. In place of kubectl, a function copies a Secret's files to a directory of its name."""
        self.home = new_directory()
        (self.home / "scripts").symlink_to(REPOSITORY / "scripts")
        (self.home / "broker-jaas.conf").write_text(f'Client {{ {ZOOKEEPER_LOGIN} username="kafka" password="secret"; }};')
        kubectl = """kubectl() {
            [ "$3 $4" = "create secret" ] || return 0
            mkdir "$6"
            for source in "${@:7}"; do find "${source#--from-file=}" -type f -exec cp -t "$6" {} +; done
        }"""
        commands = re.findall("^#   (.*)", self.sample.read_text(), re.MULTILINE)
        subprocess.run(["bash", "-ec", "\n".join([kubectl, *commands])], cwd=self.home, check=True, stdout=subprocess.DEVNULL)

    def secret(self, set_name):
        """Where the pods of a set mount their Secret, and a directory with its files as the kubelet writes them."""
        stateful_set, container = self.stateful_set(set_name)
        pod = stateful_set["template"]["spec"]
        (volume,) = (volume for volume in pod["volumes"] if "secret" in volume)
        (path,) = (mount["mountPath"] for mount in container["volumeMounts"] if mount["name"] == volume["name"])
        directory = new_directory()
        for source in (self.home / volume["secret"]["secretName"]).iterdir():
            file = Path(shutil.copy(source, directory))
            os.chown(file, 0, pod["securityContext"]["fsGroup"])
            file.chmod(volume["secret"]["defaultMode"])
        return path, directory

    def admitted(self, host, port, request):
        """Whose certificate gets a response to the request: the servers', the client's, or nobody's."""
        found = []
        for name in ("server", "clients/admin", None):
            context = ssl.create_default_context(cafile=self.home / "certificates/server/ca.pem")
            if name:
                context.load_cert_chain(self.home / "certificates" / name / "identity.pem")
            with (
                contextlib.suppress(ConnectionError, ssl.SSLError),
                socket.create_connection((bridge.address_of(host), port), timeout=30) as plain,
                context.wrap_socket(plain, server_hostname="thalweg") as connection,
            ):
                connection.sendall(request)
                found += [name] if connection.recv(1) else []
        return found

    def check_logins(self):
        self.assertEqual(self.admitted("thalweg-0", 9092, API_VERSIONS), ["server", "clients/admin"])

    def item(self, kind, name):
        items = yaml.safe_load_all(self.sample.read_text())
        (found,) = (item for item in items if (item["kind"], item["metadata"]["name"]) == (kind, name))
        return found

    def stateful_set(self, name):
        found = self.item("StatefulSet", name)["spec"]
        return found, *found["template"]["spec"]["containers"]

    def schedule(self, set_name, index):
        """Gives a pod its DNS names, and returns its name and environment."""
        (stateful_set, container), name = self.stateful_set(set_name), f"{set_name}-{index}"
        for domain in (".default.svc", ""):
            bridge.add_name(f"{name}.{stateful_set['serviceName']}{domain}", bridge.address_of(name))
        fields = {"metadata.name": name, "metadata.namespace": "default"}
        fields["metadata.labels['apps.kubernetes.io/pod-index']"] = index
        environment = {}
        for source in container.get("envFrom", []):
            environment |= self.item("ConfigMap", source["configMapRef"]["name"])["data"]
        for variable in container["env"]:
            value = variable.get("value") or str(fields[variable["valueFrom"]["fieldRef"]["fieldPath"]])
            environment[variable["name"]] = expanded(value, environment)
        return name, environment

    def pod(self, index):
        """The options that the kubelet derives from the template."""
        name, environment = self.schedule("thalweg", index)
        # A new ext4 volume with fsGroup applied.
        volume = new_directory()
        (volume / "lost+found").mkdir()
        os.chown(volume, 0, self.set["template"]["spec"]["securityContext"]["fsGroup"])
        volume.chmod(0o2775)
        volumes = dict([(self.container["volumeMounts"][0]["mountPath"], volume), self.secret("thalweg")])
        volumes["/mnt/client"] = new_directory()
        Path(shutil.copy(self.home / "certificates/clients/admin/client.properties", volumes["/mnt/client"])).chmod(0o644)
        return Options(hostname=name, environment=environment, volumes=volumes,
                       read_only=self.container["securityContext"]["readOnlyRootFilesystem"])

    def wait_for_probes(self, pod):
        ports = {port["name"]: port["containerPort"] for port in self.container["ports"]}
        for name in ("startupProbe", "livenessProbe", "readinessProbe"):
            probe = self.container[name]["httpGet"]
            pod.wait_until(f"its {name} passes", lambda probe=probe: answers(pod, probe["path"], ports[probe["port"]]))

    def test_a_rolling_restart_keeps_every_record_and_replica(self):
        pods = [self.start(self.pod(index)) for index in range(self.set["replicas"])]
        self.start_store()
        for pod in pods:
            self.wait_for_probes(pod)
        self.check_logins()
        topic, settings = ["--bootstrap-server", "localhost:9092", "--topic", "events"], "/mnt/client/client.properties"
        topics = ["kafka-topics.sh", "--command-config", settings, *topic]
        pods[0].output(*topics, "--create", "--partitions", "3")
        for index in reversed(range(len(pods))):
            pods[index].output(*self.container["lifecycle"]["preStop"]["exec"]["command"])
            self.assertEqual(pods[index].output(*topics, "--describe", "--under-replicated-partitions"), "")
            self.assertEqual(pods[index].stop(), 0)
            pods[index].remove()
            pods[index - 1].output("kafka-console-producer.sh", "--sync", "--producer-property=acks=all",
                                   "--producer.config", settings, *topic, stdin=f"{index}\n")
            pods[index] = self.start(pods[index].options)
            self.wait_for_probes(pods[index])
        consumed = pods[0].output("kafka-console-consumer.sh", "--consumer.config", settings, "--from-beginning",
                                  "--max-messages", "3", *topic)
        self.assertEqual(sorted(consumed.split()), ["0", "1", "2"])
        self.assertRegex(pods[0].output(*topics, "--describe"), r"Replicas: [012],[012],[012]\t")


class KubernetesWithEtcd(Kubernetes):
    sample = KUBERNETES_ETCD

    def pod(self, index):
        """With the variables of a service named kafka-etcd, which must not be taken for etcd.* settings."""
        options = super().pod(index)
        options.environment |= {"KAFKA_ETCD_SERVICE_HOST": bridge.GATEWAY, "KAFKA_ETCD_SERVICE_PORT_CLIENT": "2379",
                                "KAFKA_ETCD_PORT": f"tcp://{bridge.GATEWAY}:2379", "KAFKA_ETCD_PORT_2379_TCP_PROTO": "tcp"}
        return options

    def start_store(self):
        stateful_set, self.etcd = self.stateful_set("thalweg-etcd")
        self.members = dict(self.schedule("thalweg-etcd", index) for index in range(stateful_set["replicas"]))
        # For check_logins: a peer must connect from the address of a name in its certificate.
        bridge.add_name("thalweg", bridge.GATEWAY)
        path, directory = self.secret("thalweg-etcd")
        programs = subprocess.check_output([REPOSITORY / "scripts/install-etcd"], text=True).strip()
        # The start script runs in the image's BusyBox, with this machine's etcd.
        tools = new_directory()
        with tarfile.open(image()[1]) as layer:
            layer.extract("usr/bin/busybox", tools)
        _, *words = self.etcd["command"] + self.etcd["args"]
        for name, environment in self.members.items():
            command = [expanded(word, environment).replace(path, str(directory)) for word in words]
            variables = {key: value.replace(path, str(directory)) for key, value in environment.items()}
            variables |= {"VOLUME": str(new_directory()), "PATH": f"{programs}:{os.environ['PATH']}"}
            self.spawn_on(name, [tools / "usr/bin/busybox", *command], variables)

    def check_logins(self):
        super().check_logins()
        for port in (2379, 2380):
            self.assertEqual(self.admitted("thalweg-etcd-0", port, b"GET /version HTTP/1.1\r\nHost: etcd\r\n\r\n"), ["server"])

    def wait_for_probes(self, pod):
        super().wait_for_probes(pod)
        probe = self.etcd["readinessProbe"]["httpGet"]
        (port,) = (port["containerPort"] for port in self.etcd["ports"] if port["name"] == probe["port"])
        members = [SimpleNamespace(address=bridge.address_of(name)) for name in self.members]
        pod.wait_until("etcd is ready", lambda: all(answers(member, probe["path"], port) for member in members))


class KubernetesWithKraft(Kubernetes):
    sample = KUBERNETES_KRAFT

    def start_store(self):
        """This machine's Kafka, with the settings that the image of Apache Kafka derives from the variables."""
        stateful_set, container = self.stateful_set("thalweg-controller")
        path, secret = self.secret("thalweg-controller")
        for name, variables in [self.schedule("thalweg-controller", index) for index in range(stateful_set["replicas"])]:
            directory = new_directory()
            text = "".join(f"{key.removeprefix('KAFKA_').lower().replace('_', '.')}={value}\n"
                           for key, value in variables.items() if key.startswith("KAFKA_") and not key.endswith("_OPTS"))
            text = text.replace(path, str(secret)).replace(container["volumeMounts"][0]["mountPath"], str(directory))
            (directory / "controller.properties").write_text(text)
            self.spawn_on(name, [REPOSITORY / "scripts/kafka-controller-start.sh", directory / "controller.properties"],
                          os.environ | {"CLUSTER_ID": variables["CLUSTER_ID"]})

    def check_logins(self):
        super().check_logins()
        self.assertEqual(self.admitted("thalweg-controller-0", 9090, API_VERSIONS), ["server"])
