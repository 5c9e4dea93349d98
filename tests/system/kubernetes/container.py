"""One container: a process in namespaces of its own, under the pod's user, on a read-only root with the pod's volumes."""

import contextlib
import os
import re
import shlex
import subprocess
from pathlib import Path

from system.kubernetes import images
from system.kubernetes.control_plane import Object
from system.kubernetes.programs import located


def expand(text: str, variables: dict[str, str]) -> str:
    """Kubernetes' rules: $$ is $, and $(NAME) stays as it is if there is no such variable."""
    return re.sub(r"\$\$|\$\(([^)]*)\)", lambda match: "$" if match[0] == "$$" else variables.get(match[1], match[0]), text)


def mount_commands(image: Path, scratch: Path, mounts: list[tuple[Path, str, bool]]) -> list[list[object]]:
    """A mount is a source, its path in the container, and whether it is read-only."""
    root = scratch / "root"
    commands: list[list[object]] = [
        ["mount", "-t", "tmpfs", "tmpfs", scratch],
        ["mkdir", "-p", root, scratch / "work", *(scratch / "upper" / name for name in ("proc", "sys", "dev", "etc"))],
        ["ln", "-s", "/proc/self/fd", scratch / "upper/dev/fd"],
        ["mount", "-t", "overlay", "-o", f"lowerdir={image},upperdir={scratch}/upper,workdir={scratch}/work", "overlay", root],
        ["mount", "-t", "proc", "proc", root / "proc"], ["mount", "-r", "-t", "sysfs", "sysfs", root / "sys"]]
    shared = [(Path(path), path, False) for path in ("/dev/null", "/dev/urandom", "/etc/hosts")]
    for source, path, is_read_only in [*shared, *mounts]:
        commands += [["mkdir", "-p", f"{root}{path}"] if source.is_dir() else ["touch", f"{root}{path}"],
                     ["mount", "--bind", "-r" if is_read_only else "-w", source, f"{root}{path}"]]
    return [*commands, ["mount", "-o", "remount,bind,ro", root]]


class Container:
    def __init__(self, pod: Object, spec: Object, *, image: Path, namespace: str, volumes: dict[str, Path],
                 variables: dict[str, str], home: Path) -> None:
        security = pod["spec"]["securityContext"]
        self.user, self.group = security["runAsUser"], security["runAsGroup"]
        self.variables = images.VARIABLES | {"HOSTNAME": pod["metadata"]["name"]} | variables
        self.log = home / f"{spec['name']}.log"
        scratch = home / f"{spec['name']}.root"
        scratch.mkdir(exist_ok=True)
        mounts = [(volumes[mount["name"]], mount["mountPath"], mount.get("readOnly", False)) for mount in spec["volumeMounts"]]
        words = [expand(word, variables) for word in [*spec.get("command", [images.ENTRYPOINT]), *spec.get("args", [])]]
        start: list[object] = ["exec", "env", "-i", *(f"{name}={value}" for name, value in self.variables.items()),
                               located("chroot"), f"--userspec=+{self.user}:+{self.group}", "--groups=",
                               scratch / "root", *words]
        commands = [["hostname", pod["metadata"]["name"]], *mount_commands(image, scratch, mounts), start]
        script = "\n".join(shlex.join(map(str, command)) for command in commands)
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(
                ["nsenter", f"--net=/run/netns/{namespace}", "unshare", "--mount", "--uts", "--pid", "--fork",
                 "sh", "-ec", script],
                stdin=subprocess.DEVNULL, stdout=log, stderr=log, start_new_session=True)

    @property
    def pid(self) -> int | None:
        """Of its first process."""
        with contextlib.suppress(OSError):
            for child in Path(f"/proc/{self.process.pid}/task/{self.process.pid}/children").read_text().split():
                return int(child)
        return None

    def signal(self, number: int) -> None:
        with contextlib.suppress(ProcessLookupError):
            if self.process.poll() is None and (pid := self.pid):
                os.kill(pid, number)

    def command(self, *words: str) -> list[str]:
        """What runs these words inside it, as `kubectl exec` or a hook does."""
        return ["env", "-i", *(f"{name}={value}" for name, value in self.variables.items()), str(located("nsenter")),
                f"--target={self.pid}", "--mount", "--uts", "--net", "--pid", "--root", "--wd", f"--setuid={self.user}",
                f"--setgid={self.group}", *words]
