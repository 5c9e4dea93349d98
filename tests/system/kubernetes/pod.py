"""The life of one pod, as the kubelet runs it: init containers, restarts, probes, the preStop hook and the grace period."""

import contextlib
import http.client
import re
import signal
import subprocess
import threading
import time
from datetime import UTC, datetime
from pathlib import Path

from system.kubernetes.container import Container
from system.kubernetes.control_plane import ControlPlane, Object
from system.kubernetes.network import Interface
from system.kubernetes.volumes import Missing, Volumes

# The kubelet's is 10 s, and grows.
BACKOFF_S = 5
TICK_S = 0.2
PROBES = ("startupProbe", "livenessProbe", "readinessProbe")


def fetch(address: str, port: int, path: str, timeout_s: float = 2) -> str | None:
    """The body of a successful response."""
    with (contextlib.suppress(OSError, http.client.HTTPException),
          contextlib.closing(http.client.HTTPConnection(address, port, timeout=timeout_s)) as connection):
        connection.request("GET", path)
        response = connection.getresponse()
        return response.read().decode() if response.status == 200 else None
    return None


class Probe:
    """A probe that the container does not have passes."""

    def __init__(self, container: Object, name: str, address: str) -> None:
        self.spec, self.address = container.get(name), address
        self.ports = {port["name"]: port["containerPort"] for port in container.get("ports", [])}
        self.passes, self.has_failed, self.failures, self.due = not self.spec, False, 0, 0.0

    def poll(self) -> None:
        if not self.spec or time.monotonic() < self.due:
            return
        self.due, get = time.monotonic() + self.spec["periodSeconds"], self.spec["httpGet"]
        is_up = fetch(self.address, self.ports[get["port"]], get["path"], self.spec["timeoutSeconds"]) is not None
        self.failures = 0 if is_up else self.failures + 1
        self.has_failed = self.failures >= self.spec["failureThreshold"]
        self.passes = is_up or (self.passes and not self.has_failed)


class Pod(threading.Thread):
    def __init__(self, api: ControlPlane, pod: Object, interface: Interface, images: dict[str, Path], home: Path) -> None:
        super().__init__(name=pod["metadata"]["name"], daemon=True)
        self.api, self.object, self.interface, self.images, self.home = api, pod, interface, images, home
        self.path = f"namespaces/{pod['metadata']['namespace']}/pods/{self.name}"
        self.volumes = Volumes(api, pod, home)
        (self.main,) = pod["spec"]["containers"]
        self.container: Container | None = None
        self.starts = 0
        self.reported: Object = {}
        # Set by the kubelet when the pod is deleted.
        self.grace_s: int | None = None
        self.deleted = threading.Event()
        # A test sets it to keep a container that has exited from starting again.
        self.is_held = False

    def __repr__(self) -> str:
        return f"{self.name} ({'ready' if self.is_ready else 'not ready'})"

    def run(self) -> None:
        while not self.deleted.is_set():
            try:
                self.volumes.mount()
                code = self.run_containers()
            except Missing as error:
                self.report("Pending", {"waiting": {"reason": "ContainerCreating", "message": str(error)}})
                self.deleted.wait(1)
                continue
            self.report("Failed" if code else "Succeeded", {"terminated": {"exitCode": abs(code)}})
            self.deleted.wait()
        self.api.call("DELETE", self.path, {"gracePeriodSeconds": 0, "preconditions": {"uid": self.object["metadata"]["uid"]}})
        self.interface.remove()

    def run_containers(self) -> int:
        self.report("Pending", {"waiting": {"reason": "PodInitializing"}})
        for spec in [*self.object["spec"].get("initContainers", []), self.main]:
            while True:
                code = self.supervise(spec)
                if self.deleted.is_set() or (code and self.object["spec"]["restartPolicy"] == "Never"):
                    return code
                if code == 0 and (spec is not self.main or self.object["spec"]["restartPolicy"] == "Never"):
                    break
                self.report("Running" if spec is self.main else "Pending", {"waiting": {"reason": "CrashLoopBackOff"}})
                while not self.deleted.wait(BACKOFF_S) and self.is_held:
                    pass
                if self.deleted.is_set():
                    return code
        return 0

    def supervise(self, spec: Object) -> int:
        if not (image := next((root for name, root in self.images.items() if re.fullmatch(name, spec["image"])), None)):
            raise Missing(f"image {spec['image']}")
        self.container = container = Container(self.object, spec, image=image, namespace=self.interface.namespace,
                                               volumes=self.volumes.paths, variables=self.volumes.variables(spec), home=self.home)
        self.starts += spec is self.main
        startup, liveness, readiness = (Probe(spec, name, self.interface.address) for name in PROBES)
        state, refreshed = {"running": {"startedAt": datetime.now(UTC).strftime("%FT%TZ")}}, time.monotonic()
        while container.process.poll() is None:
            if self.deleted.wait(TICK_S):
                self.terminate(container, spec, self.grace_s or 0)
                break
            for probe in (liveness, readiness) if startup.passes else (startup,):
                probe.poll()
                if probe.spec and probe.has_failed and probe is not readiness:
                    self.terminate(container, spec, probe.spec["terminationGracePeriodSeconds"])
            if spec is self.main:
                self.report("Running", state, startup.passes, startup.passes and readiness.passes)
            if time.monotonic() > refreshed + 3:
                refreshed = time.monotonic()
                with contextlib.suppress(Missing):
                    self.volumes.refresh()
        return container.process.wait()

    def terminate(self, container: Container, spec: Object, grace_s: int) -> None:
        deadline = time.monotonic() + grace_s
        if grace_s and (hook := spec.get("lifecycle", {}).get("preStop")):
            with (self.home / "pre-stop.log").open("ab") as log, contextlib.suppress(subprocess.TimeoutExpired):
                subprocess.Popen(container.command(*hook["exec"]["command"]), stdout=log, stderr=log).wait(grace_s)
        container.signal(signal.SIGTERM)
        with contextlib.suppress(subprocess.TimeoutExpired):
            container.process.wait(max(2, deadline - time.monotonic()))
        container.signal(signal.SIGKILL)

    def report(self, phase: str, state: Object, is_started: bool = False, is_ready: bool = False) -> None:
        container = {"name": self.main["name"], "image": self.main["image"], "imageID": "",
                     "restartCount": max(0, self.starts - 1), "state": state, "started": is_started, "ready": is_ready}
        status = {"phase": phase, "podIP": self.interface.address, "containerStatuses": [container],
                  "conditions": [{"type": "Ready", "status": str(is_ready)}]}
        if status != self.reported:
            self.api.call("PATCH", f"{self.path}/status", {"metadata": {"uid": self.object["metadata"]["uid"]}, "status": status})
            self.reported = status

    @property
    def is_running(self) -> bool:
        return self.starts > 0 and self.container is not None and self.container.process.poll() is None

    @property
    def is_ready(self) -> bool:
        return self.is_running and not self.deleted.is_set() and self.reported["containerStatuses"][0]["ready"]

    @property
    def log(self) -> str:
        path = self.home / f"{self.main['name']}.log"
        return path.read_text(errors="replace") if path.exists() else ""
