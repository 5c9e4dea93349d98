"""What the tools do after a broker has lost data, and with mistaken paths and options."""

import shutil

from system.backup import rig
from system.backup.rig import Case


class Mistakes(Case):
    def setUp(self):
        self.broker = self.started("data")
        self.data, self.bootstrap = self.broker.directory, self.broker.bootstrap
        rig.create(self.bootstrap, "orders", 1, {"segment.bytes": 100_000})
        self.values = rig.filler(300)
        rig.produce(self.bootstrap, "orders", self.values)
        self.backup(self.broker)
        self.broker.stop()

    def hold(self):
        """Leaves a held file of orders-0, whose directory is moved to `away`."""
        self.broker.start()
        rig.produce(self.bootstrap, "orders", [b"journaled"])
        self.broker.kill()
        (self.data / "orders-0").rename(self.home / "away")
        self.broker.start()
        self.broker.stop()
        (held,) = self.data.glob("thalweg-held.*")
        return held

    def test_an_update_keeps_the_backup_of_a_log_that_is_shorter_or_has_other_records(self):
        before = rig.contents(self.to)
        shutil.rmtree(self.data / "orders-0")
        self.broker.start()
        self.backup(self.broker, refusal="orders-0 ends at offset 0, but at 300 in the backup", status=rig.WOULD_LOSE)
        rig.produce(self.bootstrap, "orders", rig.filler(400))
        self.backup(self.broker, refusal="orders-0 lacks records", status=rig.WOULD_LOSE)
        self.assertEqual(rig.contents(self.to), before)
        self.backup(self.broker, "--overwrite")
        self.backup(self.broker)

    def test_an_update_keeps_the_backup_of_a_log_with_a_hole(self):
        for path in self.data.glob(f"orders-0/{sorted(self.data.glob('orders-0/*.log'))[1].stem}.*"):
            path.unlink()
        self.backup(self.broker, refusal="orders-0 lacks records", status=rig.WOULD_LOSE)
        self.broker.start()
        self.backup(self.broker, "--ignore-damage", refusal="orders-0", status=rig.WOULD_LOSE)

    def test_an_update_follows_retention_deleted_records_and_compaction(self):
        self.broker.start()
        compacted = {"cleanup.policy": "compact", "min.cleanable.dirty.ratio": 0.01, "segment.bytes": 20_000}
        rig.create(self.bootstrap, "table", 1, compacted | {"min.compaction.lag.ms": 3_600_000})
        rig.produce(self.bootstrap, "table", rig.filler(100), b"key")
        rig.produce(self.bootstrap, "orders", rig.filler(5))
        self.backup(self.broker)
        (self.home / "delete.json").write_text('{"version":1,"partitions":[{"topic":"orders","partition":0,"offset":130}]}')
        self.tool("delete-records", "--bootstrap-server", self.bootstrap, "--offset-json-file", self.home / "delete.json")
        self.backup(self.broker)
        for topic, setting in (("orders", "retention.bytes=1"), ("table", "min.compaction.lag.ms=0")):
            self.tool("configs", "--bootstrap-server", self.bootstrap, "--alter", "--topic", topic, "--add-config", setting)
        rig.wait_until(lambda: len(rig.consume(self.bootstrap, "table")[0]) < 100, "compaction has run")
        rig.wait_until(lambda: len(rig.consume(self.bootstrap, "orders")[0]) < 175, "retention has run")
        self.backup(self.broker)

    def test_a_held_file_fails_a_stopped_backup_and_fails_verify_unless_it_fits(self):
        held = self.hold()
        self.backup(self.broker, refusal="thalweg recover")
        self.tool("verify", self.data, refusal="directory is missing")
        (self.data / "orders-0").mkdir()
        shutil.copy(self.home / "away/partition.metadata", self.data / "orders-0")
        self.tool("verify", self.data, refusal="the partition is offline")
        self.tool("recover", self.data, refusal="1 offline partitions", status=rig.DAMAGE_REMAINS)
        shutil.rmtree(self.data / "orders-0")
        (self.home / "away").rename(self.data / "orders-0")
        self.tool("verify", self.data)
        self.tool("recover", self.data)
        self.backup(self.broker, refusal=held.name)
        self.broker.start()
        self.broker.stop()
        self.backup(self.broker)

    def test_a_topic_without_directories_is_replaced_only_on_request_and_with_its_held_file(self):
        held = self.hold()
        self.restore(self.broker, "--topic", "orders", refusal="--overwrite")
        self.restore(self.broker, "--topic", "orders", "--overwrite")
        self.assertEqual([path.parent.suffixes[0] for path in self.home.glob(f"*/{held.name}")], [".replaced"])
        self.tool("verify", self.data)

    def test_a_replaced_topic_is_not_reported_as_missing(self):
        self.broker.start()
        self.broker.stop()
        self.restore(self.broker, "--topic", "orders", "--overwrite")
        self.tool("verify", self.data)
        self.broker.start()
        self.assertEqual(rig.consume(self.bootstrap, "orders"), [self.values])
        self.assertNotIn("partition_missing", self.broker.log.read_text())

    def test_a_restore_leaves_other_directories_and_those_of_kafka_alone(self):
        (self.home / "lib/postgresql-16").mkdir(parents=True)
        (self.home / "lib/postgresql-16/table").write_text("rows")
        self.restore(self.server("lib"), "--overwrite", refusal="is no log directory")
        self.data.rename(self.home / "lib/data")
        self.restore(self.server("lib"), "--overwrite", refusal="contains the log directory")
        kafka = self.server("kafka")
        kafka.directory.mkdir()
        (kafka.directory / "meta.properties").write_text("#\n#Sun Nov 22 18:39:03 UTC 2026\nversion=0\nbroker.id=0\n")
        shutil.copytree(self.to / "orders-0", kafka.directory / "orders-0")
        self.restore(kafka, "--overwrite", refusal="belong to a cluster member")
        self.assertEqual(list(self.home.glob("*.replaced.*")), [])
        shutil.rmtree(kafka.directory / "orders-0")
        self.restore(kafka)

    def test_a_backup_with_damaged_metadata_gives_only_its_topics(self):
        log = min(self.to.glob("__cluster_metadata-0/*.log"))
        whole = log.read_bytes()
        for damaged in (whole[:-5], whole[:-5] + bytes([whole[-5] ^ 255]) + whole[-4:]):
            log.write_bytes(damaged)
            before = rig.contents(self.data)
            self.restore(self.broker, "--overwrite", "--ignore-damage", refusal="with --topic and --ignore-damage")
            self.assertEqual(rig.contents(self.data), before)
            self.restore(self.broker, "--overwrite", "--ignore-damage", "--topic", "orders", refusal="Restored with damage",
                         status=rig.DAMAGE_REMAINS)
            self.broker.start()
            self.assertEqual(rig.consume(self.bootstrap, "orders"), [self.values])
            self.broker.stop()

    def test_a_restore_that_leaves_out_a_partition_says_so_in_its_status(self):
        shutil.rmtree(self.to / "orders-0")
        self.restore(self.broker, "--overwrite", "--ignore-damage", refusal="Restored with damage", status=rig.DAMAGE_REMAINS)

    def test_a_backup_without_an_offset_index_keeps_the_records_of_its_partition(self):
        min(self.to.glob("orders-0/*.index")).unlink()
        self.restore(self.broker, "--overwrite", "--ignore-damage", refusal="Restored with damage", status=rig.DAMAGE_REMAINS)
        self.broker.start()
        self.assertEqual(rig.consume(self.bootstrap, "orders"), [self.values])

    def test_mistaken_options_change_nothing(self):
        before = rig.contents(self.data)
        self.restore(self.broker, "--overwrite=false", refusal="--overwrite takes no value", status=rig.USAGE)
        self.restore(self.broker, "--topic", "orders", "other", refusal="with commas", status=rig.USAGE)
        self.tool("backup", "--log-dirs", self.data, "--to", "--overwrite", refusal="--to needs a value", status=rig.USAGE)
        self.tool("recover", self.data, "--accept-journal-loss=no", refusal="takes no value", status=rig.USAGE)
        self.tool("restore", "--log-dirs", self.data, "--from", self.home / "typo", refusal="does not exist")
        self.assertEqual(rig.contents(self.data), before)
