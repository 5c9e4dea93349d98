"""A directory store whose file system is not mounted."""

from system.backup import rig
from system.backup.rig import Case

TIERED = {"remote.storage.enable": "true", "segment.bytes": 20_000}


class Store(Case):
    def test_nothing_is_uploaded_to_the_empty_mount_point_of_a_store_that_has_segments(self) -> None:
        root, away = self.home / "store", self.home / "away"
        root.mkdir()
        broker = self.started("data", settings={"remote.log.storage.system.enable": "true", "rsm.config.storage.root": root,
                                                "remote.log.manager.task.interval.ms": 100})
        rig.create(broker.bootstrap, "old", 1, TIERED | {"local.retention.ms": 1})
        rig.produce(broker.bootstrap, "old", rig.filler(50))
        rig.wait_until(lambda: not (broker.directory / f"old-0/{0:020}.log").exists(), "a segment is only in the store")
        broker.stop()
        root.rename(away)
        root.mkdir()
        broker.start()
        rig.create(broker.bootstrap, "new", 1, TIERED)
        rig.produce(broker.bootstrap, "new", rig.filler(50))
        rig.wait_until(lambda: any(root.iterdir()) or "remote_upload_failed" in broker.log.read_text(encoding="utf-8"),
                       "it tries to upload")
        self.assertEqual(list(root.iterdir()), [])
        away.rename(root)
        rig.wait_until(lambda: list(root.glob("new-*/0/*.log")), "uploads resume")
