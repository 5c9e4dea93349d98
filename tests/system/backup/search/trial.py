"""One seed of the search: the operations on backups, and their checks."""

import contextlib
import os
import random
import shutil
import subprocess
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from system.backup.search import client, model
from system.backup.search.broker import NAMES, SETTINGS, Broker
from system.backup.search.model import State, require
from system.harness.broker import HarnessError, Server, program

BUSY, WOULD_LOSE = 3, 5
CANARIES = {"lineage": "restores leave no thalweg.lineage", "segment": "each new backup loses the end of a segment"}


@dataclass
class Backup:
    path: Path
    state: State
    deleted: frozenset[bytes]
    manifest: bytes
    # Whether the broker has been restored from another backup since this one was written.
    may_be_refused: bool = False


def manifest_of(path: Path) -> bytes:
    return (path / "thalweg.backup").read_bytes() if path.exists() else b""


class Trial:
    def __init__(self, seed: int, home: Path, canary: str | None) -> None:
        self.dice, self.home, self.canary = random.Random(seed), home, canary
        # For the choices that depend on timing, so that the seed repeats all others.
        self.late_dice = random.Random(-seed)
        self.broker = Broker(home, self.dice)
        # What it serves becomes the model of a backup, so it must not compact any record away.
        self.probe = Server(home / "probe", home / "probe.log", {**SETTINGS, "log.cleaner.enable": "false"})
        self.backups: dict[str, Backup] = {}
        self.history: list[str] = []
        self.output = ""

    def close(self) -> None:
        self.broker.server.discard()
        self.probe.discard()

    def run(self, steps: int) -> None:
        self.broker.begin()
        operations = [self.change] * 8 + [self.back_up] * 5 + [self.restore] * 3
        operations += [self.link, self.damage, self.extract, self.crash]
        for operation in [self.change] * 3 + [self.back_up, self.link] + self.dice.choices(operations, k=steps):
            operation()

    def tool(self, *arguments: object, meanwhile: Callable[[subprocess.Popen[str]], None] | None = None) -> int:
        command = [program("thalweg"), *map(str, arguments)]
        with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as process:
            try:
                if meanwhile:
                    meanwhile(process)
                self.output = process.communicate(timeout=2 * client.TIMEOUT_S)[0].strip()
            finally:
                process.kill()
        self.history.append(f"thalweg {' '.join(command[1:])}: status {process.returncode}".replace(f"{self.home}/", ""))
        return process.returncode

    def must(self, *arguments: object) -> None:
        require(self.tool(*arguments) == 0, f"{self.history[-1]}: {self.output}")

    def kill_tool(self, sign: Path) -> Callable[[subprocess.Popen[str]], None]:
        """Kills the tool at a random moment after it has created `sign`."""
        delay_s = self.dice.choice((0.002, 0.02, 0.1)) * self.dice.random()

        def kill(process: subprocess.Popen[str]) -> None:
            while process.poll() is None and not sign.exists():
                time.sleep(0.001)
            time.sleep(delay_s)
            process.kill()

        return kill

    def served_from(self, path: Path, *options: str) -> State:
        """What a new broker serves after a restore."""
        shutil.rmtree(self.probe.directory, ignore_errors=True)
        self.must("restore", "--from", path, "--log-dirs", self.probe.directory, *options)
        try:
            self.probe.start()
            if options:
                # Retention gets its turn.
                time.sleep(0.1)
            return client.read_state(self.probe.bootstrap, NAMES)
        except HarnessError as error:
            raise model.Violation(f"no broker serves the restored {path.name}: {error}") from error
        finally:
            self.probe.discard()

    def change(self) -> None:
        self.history.append(self.broker.change())

    def crash(self) -> None:
        self.history.append("kill the broker")
        self.broker.server.kill()
        self.broker.server.start()
        self.broker.check("the broker")

    def back_up(self) -> None:
        name, server = self.dice.choice(("latest", "latest", "weekly")), self.broker.server
        path, overwrites = self.home / name, self.dice.random() < 0.5
        command = ("backup", "--log-dirs", server.directory, "--to", path)
        how = self.dice.choice(("running", "running", "churning", "stopped", "killed", "broker killed"))
        self.history.append(f"back up: {how}")
        if how == "stopped":
            server.stop()
        with self.broker.churning() if how == "churning" else contextlib.nullcontext():
            staging = self.home / f".{name}.thalweg-partial"
            meanwhile = {"killed": self.kill_tool(staging), "broker killed": self.restart_broker()}
            status = self.tool(*command, meanwhile=meanwhile.get(how))
        if how == "stopped":
            server.start()
        previous = self.backups.get(name)
        interrupted = {"killed": -9, "broker killed": BUSY}.get(how, 0)
        refused = WOULD_LOSE if previous and previous.may_be_refused else 0
        require(status in (0, interrupted, refused), f"{self.history[-1]}: {self.output}")
        if manifest_of(path) != (previous.manifest if previous else b""):
            require(status in (0, -9), f"a backup with status {status} has replaced {name}")
            self.check_new(path, previous)
            return
        require(status != 0, f"a backup with status 0 has not updated {name}")
        if previous:
            self.must("verify", path)
        if status == WOULD_LOSE and overwrites:
            self.must(*command, "--overwrite")
            self.check_new(path, None)

    def restart_broker(self) -> Callable[[subprocess.Popen[str]], None]:
        """Kills and starts the broker at a random moment after the tool has asked it for a cut."""
        delay_s, socket = 0.3 * self.dice.random(), self.broker.dirs[0] / "thalweg.backup.socket"

        def restart(process: subprocess.Popen[str]) -> None:
            while process.poll() is None and not socket.exists():
                time.sleep(0.001)
            time.sleep(delay_s)
            self.broker.server.kill()
            self.broker.server.start()

        return restart

    def check_new(self, path: Path, previous: Backup | None) -> None:
        """Checks a backup that has just been written over `previous`."""
        if self.canary == "segment":
            for segment in [it for it in path.glob("[a-z]*/*.log") if it.stat().st_size][:1]:
                os.truncate(segment, segment.stat().st_size - 1)
        self.must("verify", path)
        state = self.served_from(path)
        model.compare(f"the backup {path.name}", state, self.broker.state, self.broker.expired)
        lost = model.values(previous.state) - model.values(state) - self.broker.deleted if previous else set()
        require(not lost, f"the update of {path.name} has removed {len(lost)} records that nobody deleted")
        for name, topic in previous.state.items() if previous else ():
            if topic.values() & self.broker.dropped:
                self.check_kept(path, name, topic)
        self.backups[path.name] = Backup(path, state, frozenset(self.broker.deleted), manifest_of(path))

    def check_kept(self, path: Path, name: str, topic: model.Topic) -> None:
        """The update of `path` has dropped a deleted topic, which must be beside it as the previous backup had it."""
        copies = sorted(it.parent for it in self.home.glob(f"{path.name}.deleted/[0-9]*/{name}-0"))
        require(copies, f"the update of {path.name} has not kept the deleted topic {name}")
        self.must("verify", copies[-1])
        served = self.served_from(copies[-1], "--topic", name)
        model.compare(f"a deleted topic of {path.name}", served, {name: topic}, self.broker.expired)

    def some_backup(self) -> Backup | None:
        share, backups = self.dice.random(), list(self.backups.values())
        return backups[int(share * len(backups))] if backups else None

    def link(self) -> None:
        """Keeps the state of a backup with hard links."""
        if original := self.some_backup():
            path = self.home / f"copy{len(self.backups)}"
            self.history.append(f"cp -al {original.path.name} {path.name}")
            shutil.copytree(original.path, path, copy_function=os.link)
            self.backups[path.name] = Backup(path, original.state, original.deleted, original.manifest)

    def restore(self) -> None:
        backup, name, server = self.some_backup(), self.dice.choice((None, None, *NAMES)), self.broker.server
        is_killed, cancels = self.dice.random() < 0.4, self.dice.random() < 0.5
        kill = self.kill_tool(self.broker.dirs[-1] / "thalweg.incomplete")
        if backup is None or (name and name not in backup.state):
            return
        options = ("--topic", name) if name else ()
        command = ("restore", "--log-dirs", server.directory, "--from", backup.path, "--overwrite", *options)
        server.stop()
        status = self.tool(*command, meanwhile=kill if is_killed else None)
        require(status == 0 or (is_killed and status == -9), f"{self.history[-1]}: {self.output}")
        if not (status and cancels and self.tool("restore", "--log-dirs", server.directory, "--cancel") == 0):
            if status:
                self.must(*command)
            self.note_restore(backup, name)
        self.must("verify", *self.broker.dirs)
        server.start()
        self.broker.check("the broker after a restore")

    def note_restore(self, backup: Backup, topic: str | None) -> None:
        self.broker.take_over(backup.state, backup.deleted, topic)
        for other in self.backups.values():
            other.may_be_refused = other.manifest != backup.manifest or (other.may_be_refused and topic is not None)
        if self.canary == "lineage":
            for directory in self.broker.dirs:
                (directory / "thalweg.lineage").unlink()

    def extract(self) -> None:
        """Restores one topic on a new broker, which lacks the cluster-wide default that keeps old records."""
        backup, name = self.some_backup(), self.dice.choice(NAMES)
        if backup and name in backup.state:
            served = self.served_from(backup.path, "--topic", name)
            model.compare(f"a topic of {backup.path.name}", served, {name: backup.state[name]}, self.broker.expired)

    def damage(self) -> None:
        """Removes, shortens or alters one file in a copy of a backup."""
        backup, path = self.some_backup(), self.home / "damaged"
        if backup is None:
            return
        shutil.rmtree(path, ignore_errors=True)
        shutil.copytree(backup.path, path)
        files = sorted(it for it in path.glob(self.late_dice.choice(("*", "*/*"))) if it.is_file())
        victim, how = self.late_dice.choice(files), self.late_dice.choice(("remove", "shorten", "alter"))
        content = victim.read_bytes()
        self.history.append(f"{how} {victim.relative_to(path)} in a copy of {backup.path.name}")
        if how == "remove" or not content:
            victim.unlink()
        else:
            victim.write_bytes(content[:-2] if how == "shorten" else content[:-2] + bytes([content[-2] ^ 1]) + content[-1:])
        is_verified = self.tool("verify", path) == 0
        shutil.rmtree(self.probe.directory, ignore_errors=True)
        if is_verified or self.tool("restore", "--from", path, "--log-dirs", self.probe.directory) == 0:
            model.compare("a damaged backup that was accepted", self.served_from(path), backup.state, self.broker.expired)
