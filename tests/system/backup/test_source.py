"""Which log directories a backup reads, and that it can read them on a disk that has turned read-only."""

import fcntl
import os
import subprocess
from pathlib import Path
from unittest import mock

from system.backup import rig
from system.backup.rig import Case
from system.harness.broker import free_port, program
from system.harness.node import Node, write_properties


class Source(Case):
    def mount(self, *arguments: object) -> None:
        if subprocess.run(["mount", *map(str, arguments)], capture_output=True, check=False).returncode:
            print("\nskipped backup-of-read-only-disk: mounting needs root", flush=True)
            self.skipTest("needs root")
        self.addCleanup(subprocess.run, ["umount", "--lazy", str(arguments[-1])], check=True)

    def read_only(self, name: str) -> Path:
        """A read-only view of a directory."""
        view = self.home / f"{name}.view"
        view.mkdir()
        self.mount("--bind", "-o", "ro", self.home / name, view)
        return view

    def test_a_read_only_disk_is_backed_up_with_the_records_of_its_journals(self) -> None:
        broker, values = self.started("one", "two"), rig.filler(20)
        rig.create(broker.bootstrap, "orders", 4)
        rig.commit(broker.bootstrap, "billing", "orders", 0)
        views = f"{self.read_only('one')},{self.read_only('two')}"
        for name, end in (("killed", broker.kill), ("stopped", broker.stop)):
            with self.subTest(name):
                values.append(name.encode())
                rig.produce(broker.bootstrap, "orders", values if name == "killed" else values[-1:])
                end()
                self.tool("backup", "--log-dirs", views, "--to", self.to)
                self.assertEqual(list(self.home.glob(".backup.*")), [])
                self.restore(self.server(name))
                restored = self.started(name)
                self.assertEqual(rig.consume(restored.bootstrap, "orders"), [values])
                self.assertEqual(rig.committed(restored.bootstrap, "billing", "orders"), 0)
                broker.start()

    def test_a_directory_that_is_locked_against_the_cleaner_of_tmp_is_backed_up(self) -> None:
        broker = self.started("data")
        rig.create(broker.bootstrap, "orders")
        directory = os.open(broker.directory, os.O_RDONLY)
        self.addCleanup(os.close, directory)
        fcntl.flock(directory, fcntl.LOCK_SH)
        self.backup(broker)
        self.assertTrue((self.to / "orders-0").is_dir())

    def test_a_read_only_view_of_a_broker_that_writes_is_refused(self) -> None:
        broker = self.started("data")
        rig.create(broker.bootstrap, "orders")
        view = self.read_only("data")
        (broker.directory / "notes").write_bytes(bytes(1 << 20))
        tool = self.background("backup", "--log-dirs", view, "--to", self.to, "--throttle", "20M")
        while tool.poll() is None:
            (broker.directory / "notes").touch()
        self.assertEqual(tool.returncode, rig.BUSY)
        self.assertFalse(self.to.exists())

    def test_the_default_directory_is_used_unless_root_may_act_for_another_user(self) -> None:
        default = self.home / ".local/share/thalweg/data"
        broker = self.started("data")
        rig.create(broker.bootstrap, "orders")
        self.backup(broker)
        file = write_properties(self.home / "server.properties", {"num.partitions": 1})
        with mock.patch.dict(os.environ, HOME=str(self.home)):
            restore = ("restore", "--config", file, "--from", self.to)
            if os.geteuid() == 0:
                self.tool(*restore, refusal="depends on the user who runs the broker")
                self.assertFalse(default.exists())
                self.tool(*restore, "--override", f"log.dirs={default}")
            else:
                self.tool(*restore)
            self.tool("backup", "--config", file, "--to", self.home / "second")
        self.assertTrue((self.home / "second/orders-0").is_dir())

    def test_the_stale_directory_of_a_file_is_refused_if_its_broker_overrides_it(self) -> None:
        self.started("stale").stop()
        port, live = free_port(), self.home / "live"
        file = write_properties(self.home / "server.properties", rig.SETTINGS | {
            "log.dirs": self.home / "stale", "listeners": f"PLAINTEXT://127.0.0.1:{port}", "metrics.listener": ""})
        override = ("--override", f"log.dirs={live}")
        command = ("backup", "--config", file, "--to", self.to)
        broker = Node("broker", port, [program("thalweg-server"), str(file), *override], self.home / "live.log")
        with broker.running():
            rig.create(f"127.0.0.1:{port}", "orders")
            self.tool(*command, refusal=str(live))
            self.tool("doctor", "--config", file, refusal=str(live))
            self.tool("doctor", "--config", file, *override)
            self.tool(*command, *override)
            self.assertTrue((self.to / "orders-0").is_dir())
            self.tool("restore", "--config", file, "--from", self.to, "--overwrite", refusal=str(live))
            broker.stop()
        with mock.patch.dict(os.environ, KAFKA_LOG_DIRS=str(live)):
            self.tool("backup", "--config", file, "--to", self.home / "other", refusal="KAFKA_LOG_DIRS")
            self.tool(*command, "--from-env")
