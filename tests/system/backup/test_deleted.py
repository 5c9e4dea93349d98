"""An update keeps the last copy of a deleted topic beside the backup."""

import shutil
from pathlib import Path

from system.backup import rig
from system.backup.rig import Case
from system.backup.search import client


class Deleted(Case):
    def setUp(self) -> None:
        self.broker = self.started("data")
        self.bootstrap = self.broker.bootstrap
        self.values = rig.filler(50)
        for topic in ("ledger", "other"):
            rig.create(self.bootstrap, topic, 2, {"max.message.bytes": 54321})
            rig.produce(self.bootstrap, topic, self.values)
        rig.commit(self.bootstrap, "billing", "ledger", 20)
        self.backup(self.broker)

    def kept(self) -> list[Path]:
        return sorted(self.home.glob("backup.deleted/[0-9]*"))

    def restored(self, name: str, backup: Path, topic: str = "ledger") -> list[bytes]:
        self.tool("restore", "--from", backup, "--log-dirs", self.home / name, "--topic", topic)
        return rig.consume(self.started(name).bootstrap, topic)[0]

    def test_a_deleted_topic_outlives_updates_and_comes_back_with_its_settings_and_offsets(self) -> None:
        rig.delete(self.bootstrap, "ledger")
        self.assertIn("ledger", self.backup(self.broker, "--quiet"))
        self.assertEqual(self.backup(self.broker, "--quiet", "--overwrite"), "")
        (kept,) = self.kept()
        self.assertEqual(sorted(path.name for path in kept.glob("[a-z]*-[0-9]")), ["ledger-0", "ledger-1"])
        self.tool("verify", self.to)
        self.tool("verify", kept)
        self.tool("restore", "--from", kept, "--log-dirs", self.home / "whole", refusal="--topic: ledger")
        self.tool("backup", "--log-dirs", self.broker.directory, "--to", kept, refusal="cannot be updated")
        self.broker.stop()
        self.restore(self.broker, "--topic", "ledger")
        self.broker.start()
        self.assertEqual(rig.consume(self.bootstrap, "ledger", 2), [self.values, []])
        self.assertEqual(rig.committed(self.bootstrap, "billing", "ledger"), 20)
        with client.connect(self.bootstrap) as connection:
            self.assertEqual(client.setting(connection, "ledger", "max.message.bytes"), "54321")
        shutil.rmtree(kept.parent)
        self.assertEqual(self.backup(self.broker, "--quiet"), "")

    def test_each_earlier_topic_of_a_name_is_kept(self) -> None:
        for value in (b"second", b"third"):
            rig.delete(self.bootstrap, "ledger")
            rig.create(self.bootstrap, "ledger")
            rig.produce(self.bootstrap, "ledger", [value])
            self.backup(self.broker)
        found = [self.restored(f"restored{number}", path) for number, path in enumerate([*self.kept(), self.to])]
        self.assertEqual(found, [self.values, [b"second"], [b"third"]])

    def create_again(self) -> None:
        rig.delete(self.bootstrap, "ledger")
        rig.create(self.bootstrap, "ledger")
        rig.produce(self.bootstrap, "ledger", [b"second"])
        self.backup(self.broker)

    def test_updates_go_on_after_a_deleted_topic_has_replaced_its_successor(self) -> None:
        self.create_again()
        self.broker.stop()
        self.tool("restore", "--from", self.kept()[0], "--log-dirs", self.broker.directory, "--topic", "ledger", "--overwrite")
        self.assertIn("ledger", self.backup(self.broker, "--quiet"))
        self.assertEqual(self.backup(self.broker, "--quiet"), "")
        self.assertEqual(self.restored("successor", self.kept()[1]), [b"second"])
        self.assertEqual(self.restored("original", self.to), self.values)

    def test_a_restore_names_every_other_copy_of_the_topic(self) -> None:
        self.create_again()
        self.create_again()
        rig.delete(self.bootstrap, "ledger")
        self.backup(self.broker)
        said = self.restore(self.server("restored"), "--topic", "ledger")
        self.assertEqual([f"use --from {path}." in said for path in self.kept()], [True, True, False])

    def test_an_empty_topic_and_one_that_was_restored_are_not_kept(self) -> None:
        rig.create(self.bootstrap, "empty")
        self.backup(self.broker)
        rig.delete(self.bootstrap, "empty")
        self.broker.stop()
        self.restore(self.broker, "--topic", "ledger", "--overwrite")
        self.backup(self.broker)
        self.assertEqual(self.kept(), [])

    def test_interrupted_updates_lose_no_deleted_topic(self) -> None:
        rig.create(self.bootstrap, "large")
        rig.produce(self.bootstrap, "large", rig.filler(500))
        (self.home / "backup.deleted/.thalweg-partial/ledger-0").mkdir(parents=True)
        for topic in ("ledger", "other"):
            rig.delete(self.bootstrap, topic)
            tool = self.background("backup", "--log-dirs", self.broker.directory, "--to", self.to, "--throttle", "1K",
                                   first="Kept")
            tool.kill()
            tool.wait()
        self.backup(self.broker)
        self.assertEqual(len(self.kept()), 2)
        for topic in ("ledger", "other"):
            self.assertEqual(self.restored(f"{topic}.restored", self.to, topic), self.values)

    def test_a_broker_that_has_started_empty_replaces_nothing(self) -> None:
        self.broker.stop()
        before, identity = rig.contents(self.to), (self.broker.directory / "meta.properties").read_bytes()
        shutil.rmtree(self.broker.directory)
        self.broker.directory.mkdir()
        (self.broker.directory / "meta.properties").write_bytes(identity)
        self.broker.start()
        self.backup(self.broker, refusal="only copy", status=rig.WOULD_LOSE)
        self.assertEqual(rig.contents(self.to), before)
        self.backup(self.broker, "--overwrite")
        self.assertEqual(self.restored("restored", self.to), self.values)
