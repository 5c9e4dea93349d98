"""A backup with status 0 can be restored, an update loses nothing, and the broker keeps its disk space."""

import json
import os
import shutil
import subprocess
import threading
from pathlib import Path

from system.backup import rig
from system.backup.rig import Case
from system.backup.search import client
from system.harness import wire


class Promises(Case):
    def setUp(self) -> None:
        self.broker = self.started("data")
        self.bootstrap = self.broker.bootstrap
        rig.create(self.bootstrap, "orders", 1, {"segment.bytes": 100_000})
        self.values = rig.filler(250)
        rig.produce(self.bootstrap, "orders", self.values)
        self.backup(self.broker)

    def linked(self, name: str) -> Path:
        return Path(shutil.copytree(self.to, self.home / name, copy_function=os.link))

    def restore_from(self, backup: Path, *options: str) -> None:
        self.broker.stop()
        self.tool("restore", "--log-dirs", self.broker.directory, "--from", backup, "--overwrite", *options)
        self.broker.start()

    def test_a_backup_taken_while_topics_are_created_and_deleted_is_complete(self) -> None:
        done = threading.Event()

        def churn() -> None:
            with client.connect(self.bootstrap) as connection:
                while not done.is_set():
                    wire.create_topic(connection, "scratch", 40)
                    wire.delete_topic(connection, "scratch")

        thread = threading.Thread(target=churn)
        thread.start()
        self.addCleanup(thread.join)
        self.addCleanup(done.set)
        for number in range(4):
            self.backup(self.broker)
            self.assertIn(len(list(self.to.glob("scratch-*"))), (0, 40))
            self.restore(self.server(f"restored{number}"))

    def test_an_update_is_refused_after_a_topic_was_restored_from_an_older_backup(self) -> None:
        monday = self.linked("monday")
        rig.produce(self.bootstrap, "orders", [b"tuesday"])
        self.backup(self.broker)
        before = rig.contents(self.to)
        self.restore_from(monday, "--topic", "orders")
        rig.produce(self.bootstrap, "orders", rig.filler(5))
        self.backup(self.broker, refusal="orders-0 lacks the record that the backup has at offset 250", status=rig.WOULD_LOSE)
        self.assertEqual(rig.contents(self.to), before)
        self.restore_from(self.to, "--topic", "orders")
        self.backup(self.broker)

    def test_an_update_is_refused_after_an_older_directory_of_a_compacted_topic_was_put_back(self) -> None:
        rig.create(self.bootstrap, "table", 1, {"cleanup.policy": "compact"})
        rig.produce(self.bootstrap, "table", [b"monday"], b"first")
        self.broker.stop()
        older = shutil.copytree(self.broker.directory / "table-0", self.home / "older")
        self.broker.start()
        rig.produce(self.bootstrap, "table", [b"tuesday"], b"second")
        self.backup(self.broker)
        self.broker.stop()
        shutil.rmtree(self.broker.directory / "table-0")
        older.rename(self.broker.directory / "table-0")
        self.broker.start()
        rig.produce(self.bootstrap, "table", rig.filler(3), b"third")
        self.backup(self.broker, refusal="table-0 has another record than the backup at offset 1", status=rig.WOULD_LOSE)

    def test_verify_and_restore_agree_about_an_incomplete_copy(self) -> None:
        copy = self.home / "copy"
        for lost in ("log-start-offset-checkpoint", "meta.properties", "thalweg.backup", "orders-0/partition.metadata", ".*"):
            with self.subTest(lost):
                shutil.rmtree(copy, ignore_errors=True)
                shutil.copytree(self.to, copy)
                next(copy.glob(lost)).unlink()
                refusal = None if lost == ".*" else ""
                self.tool("verify", copy, refusal=refusal)
                self.tool("restore", "--from", copy, "--log-dirs", self.home / "restored", refusal=refusal)

    def test_an_update_copies_a_segment_again_that_was_changed_in_the_backup(self) -> None:
        with min(self.to.glob("orders-0/*.log")).open("r+b") as segment:
            segment.seek(500)
            segment.write(b"damage")
        self.backup(self.broker)
        self.tool("verify", self.to)

    def test_a_copy_over_an_older_copy_is_refused(self) -> None:
        copy = shutil.copytree(self.to, self.home / "copy")
        rig.delete(self.bootstrap, "orders")
        self.backup(self.broker)
        shutil.copytree(self.to, copy, dirs_exist_ok=True)
        self.tool("verify", copy, refusal="left from an earlier copy")
        self.tool("restore", "--from", copy, "--log-dirs", self.home / "restored", refusal="left from an earlier copy")

    def test_a_broker_on_a_hard_linked_copy_does_not_hold_up_the_original(self) -> None:
        for name in ("new", "with-lock-file"):
            with self.subTest(name):
                if name == "with-lock-file":
                    (self.to / ".lock").touch()
                self.linked(name)
                on_copy = self.started(name)
                rig.produce(on_copy.bootstrap, "orders", [b"only on the copy"])
                self.restore(self.server(f"from-{name}"))
                self.backup(self.broker)
                self.tool("verify", self.to)
                on_copy.kill()

    def test_a_backup_of_an_earlier_release_is_verified_restored_and_updated(self) -> None:
        manifest = json.loads((self.to / "thalweg.backup").read_text(encoding="utf-8"))
        earlier = {"version": 1, "taken": manifest["taken"][:19] + "Z", "partitions": manifest["partitions"]}
        (self.to / "thalweg.backup").write_text(json.dumps(earlier), encoding="utf-8")
        (self.to / ".lock").touch()
        self.tool("verify", self.to)
        self.restore_from(self.to)
        self.assertIn("Copying 0 B", self.backup(self.broker))
        self.assertEqual(rig.consume(self.bootstrap, "orders"), [self.values])

    def test_a_backup_leaves_the_brokers_disk_space_and_removes_its_partial_copy(self) -> None:
        disk = self.home / "disk"
        disk.mkdir()
        mount = ["mount", "-t", "tmpfs", "-o", "size=200M", "tmpfs", str(disk)]
        if subprocess.run(mount, capture_output=True, check=False).returncode:
            print("\nskipped backup-without-space: mounting a small file system needs root", flush=True)
            self.skipTest("needs root")
        self.addCleanup(subprocess.run, ["umount", "--lazy", disk], check=True)
        broker = self.started("disk/data")
        rig.create(broker.bootstrap, "orders")
        rig.produce(broker.bootstrap, "orders", rig.filler(2000))
        command = ("backup", "--log-dirs", broker.directory, "--to", disk / "backups/latest")
        tool = self.background(*command, "--throttle", "200K")
        with (disk / "filler").open("wb") as filler:
            os.posix_fallocate(filler.fileno(), 0, shutil.disk_usage(disk).free - (75 << 20))
        self.assertEqual(tool.wait(rig.TIMEOUT_S), rig.NO_SPACE)
        self.assertEqual(list((disk / "backups").iterdir()), [])
        self.assertNotIn("Copying", self.tool(*command, refusal="must stay free for the broker", status=rig.NO_SPACE))
        self.assertEqual(list((disk / "backups").iterdir()), [])
        rig.produce(broker.bootstrap, "orders", [b"still accepted"])

    def test_the_mark_of_the_engine_library_survives_a_backup_and_a_restore(self) -> None:
        self.broker.stop()
        (self.broker.directory / "thalweg.embedded").touch()
        self.backup(self.broker)
        self.restore(self.server("restored"))
        self.assertTrue((self.home / "restored/thalweg.embedded").exists())
        self.broker.start()
        self.backup(self.broker)
        self.assertFalse((self.to / "thalweg.embedded").exists())

    def test_a_quiet_backup_prints_nothing_and_help_is_no_failure(self) -> None:
        self.assertEqual(self.backup(self.broker, "--quiet"), "")
        self.assertIn("Exit status", self.tool("backup", "--help"))
        self.backup(self.broker, "--unknown", refusal="unknown", status=rig.USAGE)
