"""After a restore with status 0 the broker starts, and keeps the records."""

import stat
from pathlib import Path

from system.backup import rig
from system.backup.rig import Case
from system.backup.search import client

KEEPS = "log.retention.hours=2000"


class Startup(Case):
    def setUp(self) -> None:
        self.broker = self.started("one", "two", settings={"broker.id": 1, "log.retention.hours": 2000})
        self.bootstrap = self.broker.bootstrap
        rig.create(self.bootstrap, "a.b", 4)
        with client.connect(self.bootstrap) as connection:
            client.produce(connection, "a.b", 0, [(b"key", b"month-old")])
        self.backup(self.broker)

    def config(self, *lines: str) -> Path:
        (self.home / "server.properties").write_text("\n".join(lines), encoding="utf-8")
        return self.home / "server.properties"

    def test_a_restore_into_one_of_two_log_directories_is_refused(self) -> None:
        self.broker.stop()
        before = rig.contents(self.home / "one")
        for name in ("one", "two"):
            self.restore(self.server(name), "--overwrite", refusal="Name all of them")
        (self.home / "two").rename(self.home / "lost")
        self.restore(self.server("two"), refusal="Name all of them")
        self.restore(self.server("lost"), "--overwrite", refusal="Name all of them")
        self.assertEqual(rig.contents(self.home / "one"), before)
        self.tool("restore", "--from", self.to, "--config", self.config(f"log.dirs={self.home}/one", KEEPS), "--overwrite")
        self.started("one", settings=self.broker.settings)

    def test_a_restore_for_another_broker_id_or_a_cluster_member_is_refused(self) -> None:
        self.started("other", settings={"broker.id": 2}).stop()
        self.restore(self.server("other"), "--overwrite", refusal="have broker.id=2")
        command = ("restore", "--from", self.to, "--overwrite", "--config")
        dirs = f"log.dirs={self.home}/other"
        self.tool(*command, self.config(dirs, "broker.id=2"), refusal="Set broker.id=1")
        member = self.config(dirs, "cluster.mode=zookeeper", "zookeeper.connect=localhost:1")
        self.tool(*command, member, refusal="cluster member")
        self.tool(*command, self.config(dirs, "etcd.endpoints=localhost:1"), refusal="cluster member")
        self.tool(*command, self.config(dirs, "broker.id=1", KEEPS))
        self.started("other", settings=self.broker.settings)

    def test_a_file_that_lacks_the_retention_is_refused_and_expired_records_are_named(self) -> None:
        command, dirs = ("restore", "--from", self.to, "--overwrite", "--config"), f"log.dirs={self.home}/other"
        self.tool(*command, self.config(dirs), refusal="log.retention.ms=7200000000")
        self.assertFalse((self.home / "other").exists())
        self.assertNotIn("Retention will delete", self.tool(*command, self.config(dirs, KEEPS)))
        self.assertIn("at its first check: a.b.", self.tool(*command, self.config(dirs, "log.retention.hours=1")))
        self.assertIn("log.retention.ms=7200000000", self.restore(self.server("without-file")))

    def test_a_topic_keeps_everything_on_another_broker_if_its_default_retention_is_unknown(self) -> None:
        self.broker.stop()
        self.backup(self.broker)
        self.assertIn("retention.ms=7200000000", self.restore(self.server("updated"), "--topic", "a.b"))
        self.to = self.home / "first-of-stopped"
        self.backup(self.broker)
        self.assertIn("retention.ms=-1", self.restore(self.server("unknown"), "--topic", "a.b"))

    def test_a_write_protected_backup_becomes_writable_data(self) -> None:
        for path in [self.to, *self.to.rglob("*")]:
            mode = path.stat().st_mode
            self.addCleanup(path.chmod, mode)
            path.chmod(mode & ~0o222)
        for name, options in (("whole", []), ("topic", ["--topic", "a.b"])):
            self.restore(self.server(name), *options)
            paths = [self.home / name, *(self.home / name).rglob("*")]
            self.assertEqual([path for path in paths if not path.stat().st_mode & stat.S_IWUSR], [])

    def test_a_restored_topic_keeps_the_defaults_that_kept_its_records(self) -> None:
        self.assertIn("retention.ms=7200000000", self.restore(self.server("from-file"), "--topic", "a.b"))
        with client.connect(self.bootstrap) as connection:
            client.configure(connection, client.BROKER, "", "log.retention.ms", -1)
            client.configure(connection, client.BROKER, "1", "message.max.bytes", 5000)
        self.backup(self.broker)
        self.restore(self.server("dynamic"), "--topic", "a.b")
        for name, settings in (("from-file", ["7200000000", "1048588"]), ("dynamic", ["-1", "5000"])):
            with client.connect(self.started(name).bootstrap) as connection:
                found = [client.setting(connection, "a.b", key) for key in ("retention.ms", "max.message.bytes")]
                self.assertEqual(found, settings)
        self.broker.stop()
        self.assertNotIn("its own setting", self.restore(self.broker, "--topic", "a.b", "--overwrite"))

    def test_a_restored_topic_keeps_the_retention_of_a_file_that_exceeds_a_stored_minimum(self) -> None:
        with client.connect(self.bootstrap) as connection:
            self.tool("configs", "--bootstrap-server", self.bootstrap, "--alter", "--broker-defaults", "--add-config",
                      "log.retention.ms=+3600000000")
            self.assertEqual(client.setting(connection, "a.b", "retention.ms"), "7200000000")
        self.backup(self.broker)
        self.assertIn("retention.ms=7200000000", self.restore(self.server("other"), "--topic", "a.b"))

    def test_a_topic_is_not_restored_beside_one_whose_name_collides(self) -> None:
        rig.delete(self.bootstrap, "a.b")
        rig.create(self.bootstrap, "a_b")
        self.broker.stop()
        self.restore(self.broker, "--topic", "a.b", "--overwrite", refusal="collides")

    def test_an_interrupted_restore_is_cancelled_unless_it_has_replaced_data(self) -> None:
        rig.produce(self.bootstrap, "a.b", rig.filler(100))
        self.backup(self.broker)
        self.broker.stop()
        (self.home / "one/thalweg.tiered").touch()
        before = [rig.contents(self.home / name) for name in ("one", "two")]
        # The restore gives the mark of release 0.4.0 its current name.
        (self.home / "one/thalweg.tiered").rename(self.home / "one/thalweg.incomplete")
        cancel = ("restore", "--log-dirs", self.broker.directory, "--cancel")
        self.tool(*cancel, refusal="No restore")

        def interrupt() -> None:
            tool = self.background("restore", "--log-dirs", self.broker.directory, "--from", self.to, "--overwrite",
                                   "--throttle", "1K")
            self.tool(*cancel, refusal="in use", status=rig.BUSY)
            tool.kill()
            tool.wait()

        interrupt()
        self.tool(*cancel)
        self.assertEqual([rig.contents(self.home / name) for name in ("one", "two")], before)
        interrupt()
        (self.home / "two/thalweg.incomplete/unchanged").unlink()
        self.tool(*cancel, refusal="cannot be cancelled")
