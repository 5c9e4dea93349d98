"""A Kubernetes cluster, and the working directory of its operator."""

import json
import shlex
import subprocess
import time
from collections.abc import Callable
from pathlib import Path

from system.harness.broker import ROOT, HarnessError, program, spawn
from system.harness.shell import documented, expect
from system.kubernetes import images
from system.kubernetes.control_plane import ControlPlane
from system.kubernetes.kubelet import Kubelet
from system.kubernetes.network import Network
from system.kubernetes.pod import Pod
from system.kubernetes.programs import PAGE, run

DEADLINE_S = 300
ZONES = ("east", "north", "west")


def page(heading: str) -> list[str]:
    return documented(PAGE, heading)


class Cluster:
    """Each zone has a node for a broker and one for everything else."""

    def __init__(self, home: Path) -> None:
        self.home = home
        roots, network = images.build(home), Network(home)
        self.api = ControlPlane(home)
        for zone in ZONES:
            for pool in ("brokers", "others"):
                self.api.add_node(f"{zone}-{pool}", zone, pool)
        self.kubelet = Kubelet(self.api, network, roots, home)
        self.kubelet.start()


class Namespace:
    """What an operator does in one namespace. Its pods must meet the Pod Security Standard `restricted`."""

    def __init__(self, cluster: Cluster, name: str) -> None:
        self.cluster, self.name, self.home, self.began = cluster, name, cluster.home / name, time.monotonic()
        self.home.mkdir()
        for directory in ("scripts", "packaging", "config"):
            (self.home / directory).symlink_to(ROOT / directory)
        # How the tools connect.
        self.client: list[str] = []

    def restrict(self) -> None:
        run("kubectl", "label", "namespace", self.name, "pod-security.kubernetes.io/enforce=restricted")
        self.await_true("the namespace has its account",
                        lambda: self.cluster.api.call("GET", f"namespaces/{self.name}/serviceaccounts/default"))

    def say(self, text: str) -> None:
        print(f"{time.monotonic() - self.began:4.0f} s  {self.name}: {text}", flush=True)

    def await_true[T](self, what: str, probe: Callable[[], T | None]) -> T:
        deadline = time.monotonic() + DEADLINE_S
        while not (found := probe()):
            if time.monotonic() > deadline or not self.cluster.kubelet.is_alive():
                raise HarnessError(f"timed out waiting until {what}:\n{self.kubectl('get', 'pods', '-o', 'wide')}")
            time.sleep(0.3)
        return found

    def script(self, commands: str) -> list[str]:
        """The stand-in serves no `kubectl exec`, so a function enters the container of an etcd member."""
        entries = "".join(f'{pod.name}) {shlex.join(pod.container.command())} "$@" ;; '
                          for pod in self.cluster.kubelet.alive(self.name) if pod.container and "-etcd-" in pod.name)
        function = f"""kubectl() {{
            [ "$3" = exec ] || {{ command kubectl "$@"; return; }}
            local pod=$4
            [ "$4" != -i ] || pod=$5
            while [ "$1" != -- ]; do shift; done
            shift
            case $pod in {entries} *) return 1 ;; esac
        }}"""
        file = self.home / f"commands-{time.time_ns()}.sh"
        file.write_text(f"{function}\ncd {shlex.quote(str(self.home))}\n{commands}")
        return ["bash", "-eo", "pipefail", str(file)]

    def shell(self, commands: str, code: int = 0) -> str:
        return run(*self.script(commands), code=code)

    def start(self, commands: str) -> subprocess.Popen[bytes]:
        process: subprocess.Popen[bytes] = spawn(self.script(commands), self.home / "commands.log")
        return process

    def finish(self, process: subprocess.Popen[bytes]) -> None:
        self.await_true("the command ends", lambda: process.poll() is not None)
        expect("the command succeeds", process.returncode == 0, (self.home / "commands.log").read_text()[-2000:])

    def kubectl(self, *words: str, feed: str = "", code: int = 0) -> str:
        return run("kubectl", "-n", self.name, *words, feed=feed, code=code)

    def tool(self, line: str, feed: str = "", code: int = 0) -> str:
        return run(program("thalweg"), *shlex.split(line), *self.client, feed=feed, code=code)

    def evict(self, pod: str, code: int = 0) -> str:
        eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}}
        return self.kubectl("create", "--raw", f"/api/v1/namespaces/{self.name}/pods/{pod}/eviction", "-f", "-",
                            feed=json.dumps(eviction), code=code)

    def pods(self) -> dict[str, Pod]:
        """Brokers and etcd members that have a node."""
        return {pod.name: pod for pod in self.cluster.kubelet.alive(self.name) if pod.main["name"] in ("broker", "etcd")}

    def brokers(self) -> list[Pod]:
        return [pod for _, pod in sorted(self.pods().items()) if pod.main["name"] == "broker"]

    def await_ready(self, brokers: int = 3) -> None:
        self.await_true("all pods are ready", lambda: [pod.is_ready for pod in self.pods().values()] == [True] * (brokers + 3))

    def successor(self, pod: Pod) -> Pod:
        return self.await_true(f"{pod.name} is replaced",
                               lambda: found if (found := self.pods().get(pod.name)) is not pod else None)

    def deleted_since(self, before: dict[str, Pod]) -> list[str]:
        """In the order of their deletions."""
        return [pod.name for pod in list(self.cluster.kubelet.deletions) if pod in before.values()]
