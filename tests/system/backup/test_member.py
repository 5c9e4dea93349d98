"""An update of a cluster member's backup drops a partition only if the cluster has taken it from the member."""

import shutil

from confluent_kafka.admin import AdminClient, NewTopic

from system.backup import rig
from system.backup.rig import Case
from system.harness.broker import free_port
from system.harness.node import ZooKeeper

MISSING = "Cannot copy partition orders-0"
UNEXPLAINED = "orders-0 is missing"


class Member(Case):
    def test_an_update_keeps_a_partition_that_the_member_has_lost(self):
        zookeeper = ZooKeeper(self.home, free_port())
        self.addCleanup(zookeeper.discard)
        zookeeper.serve()
        settings = {"zookeeper.connect": zookeeper.address, "cluster.mode": "zookeeper"}
        member, other = (self.started(f"member{number}", settings=settings | {"broker.id": number}) for number in (1, 2))
        admin = AdminClient({"bootstrap.servers": member.bootstrap} | rig.QUIET)
        rig.wait_until(lambda: len(admin.list_topics(timeout=rig.TIMEOUT_S).brokers) == 2, "both brokers are known")
        placements = {"orders": [1, 2], "first": [1], "second": [1], "elsewhere": [2]}
        for topic, replicas in placements.items():
            admin.create_topics([NewTopic(topic, 1, replica_assignment=[replicas])])[topic].result(rig.TIMEOUT_S)
            rig.produce(member.bootstrap, topic, rig.filler(5))
        self.backup(member)

        with self.subTest("a running member knows that a topic was deleted"):
            self.delete(member, "first")
            self.backup(member)
            self.assertFalse((self.to / "first-0").exists())
            self.assertIn("1 partitions of first", self.restore(self.server("salvaged"), "--topic", "first"))
        with self.subTest("a stopped member does not"):
            self.delete(member, "second")
            other.stop()
            member.stop()
            self.backup(member, refusal="second-0 is missing", status=rig.WOULD_LOSE)
            self.backup(member, "--overwrite")
        self.backup(member)
        before = rig.contents(self.to)
        self.assertIn("orders-0/00000000000000000000.log", before)

        shutil.rmtree(member.directory / "orders-0")
        with self.subTest("the checkpoint has the partition"):
            self.backup(member, refusal=MISSING)
            self.backup(member, "--ignore-damage", refusal="has orders-0", status=rig.WOULD_LOSE)
        member.start()
        with self.subTest("the metadata assigns it to the member"):
            rig.wait_until(lambda: "orders" in admin.list_topics(timeout=rig.TIMEOUT_S).topics, "the member has the metadata")
            self.backup(member, refusal=MISSING)
            self.backup(member, "--ignore-damage", refusal="has orders-0", status=rig.WOULD_LOSE)
        member.stop()
        with self.subTest("the checkpoint has forgotten it"):
            self.backup(member, refusal=UNEXPLAINED, status=rig.WOULD_LOSE)
        with self.subTest("the member runs, and has no metadata"):
            # No controller reaches it at this address.
            unreached = self.server("member1", settings=member.settings | {"advertised.listeners": f"PLAINTEXT://127.0.0.1:{free_port()}"})
            unreached.log.unlink()
            unreached.launch()
            rig.wait_until(lambda: "started: cluster" in unreached.log.read_text(encoding="utf-8"), "it has registered")
            self.backup(member, refusal=UNEXPLAINED, status=rig.WOULD_LOSE)
        self.assertEqual(rig.contents(self.to), before)

    def delete(self, member, topic):
        rig.delete(member.bootstrap, topic)
        rig.wait_until(lambda: not (member.directory / f"{topic}-0").exists(), "the log is deleted")
