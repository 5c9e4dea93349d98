"""What a backup copies, what an interruption leaves, and what it refuses."""

import json
import os
import shutil
import socket
import stat
import time

from confluent_kafka import Producer

from system.backup import rig
from system.backup.rig import Case
from system.harness.broker import free_port
from system.harness.node import ZooKeeper


class Backup(Case):
    def filled(self, name="data", count=100, **config):
        server = self.started(name)
        rig.create(server.bootstrap, "orders", 1, {"segment.bytes": 100_000} | config)
        self.values = rig.filler(count)
        rig.produce(server.bootstrap, "orders", self.values)
        return server

    def served(self):
        """What a broker serves from a copy of the backup, which must verify."""
        self.tool("verify", self.to)
        shutil.rmtree(self.home / "copy", ignore_errors=True)
        shutil.copytree(self.to, self.home / "copy")
        server = self.started("copy")
        (values,) = rig.consume(server.bootstrap, "orders")
        server.kill()
        return values

    def segments(self):
        return {(path.stat().st_ino, path.stat().st_size) for path in self.to.glob("orders-0/*.log") if path.stat().st_size}

    def test_a_second_backup_copies_only_what_is_new(self):
        server = self.filled(count=250)
        self.backup(server)
        first = self.segments()
        shutil.copytree(self.to, self.home / "monday", copy_function=os.link)
        monday = rig.contents(self.home / "monday")
        (self.to / "notes.txt").write_text("kept")
        self.assertIn("Copying 0 B", self.backup(server))
        more = rig.filler(10)
        rig.produce(server.bootstrap, "orders", more)
        server.stop()
        self.backup(server)
        self.assertLess(first, self.segments())
        self.assertLess(sum(size for _, size in self.segments() - first), 11_000)
        self.assertEqual(self.served(), self.values + more)
        self.assertEqual(rig.contents(self.home / "monday"), monday)
        self.assertEqual((self.to / "notes.txt").read_text(), "kept")

    def test_a_second_backup_follows_deletions_and_a_recreated_topic(self):
        server = self.filled()
        rig.create(server.bootstrap, "gone")
        self.backup(server)
        rig.delete(server.bootstrap, "gone")
        rig.delete(server.bootstrap, "orders")
        rig.create(server.bootstrap, "orders")
        others = rig.filler(150)
        rig.produce(server.bootstrap, "orders", others)
        (self.home / "delete.json").write_text('{"version":1,"partitions":[{"topic":"orders","partition":0,"offset":7}]}')
        self.tool("delete-records", "--bootstrap-server", server.bootstrap, "--offset-json-file", self.home / "delete.json")
        self.backup(server)
        self.assertEqual(self.served(), others[7:])
        self.assertFalse((self.to / "gone-0").exists())

    def test_an_interrupted_backup_leaves_the_previous_one_and_is_resumed(self):
        server = self.filled()
        self.backup(server)
        previous, more = rig.contents(self.to), rig.filler(1000)
        rig.produce(server.bootstrap, "orders", more)
        tool = self.background("backup", "--log-dirs", server.directory, "--to", self.to, "--throttle", "100K")
        self.backup(server, refusal="in use", status=rig.BUSY)
        self.assertIn("Copied ", tool.stdout.readline())
        partial = self.home / ".backup.thalweg-partial"
        rig.wait_until(lambda: len(list(partial.glob("orders-0/*.log"))) > 3, "segments are copied")
        tool.kill()
        tool.wait()
        self.assertEqual(rig.contents(self.to), previous | {".lock": b""})
        self.assert_refuses_to_start(self.server(partial.name), "event=log_dir_incomplete")
        copied = {(path.stat().st_ino, path.stat().st_mtime_ns) for path in partial.glob("orders-0/*.log")}
        self.backup(server)
        self.assertLess(copied, {(path.stat().st_ino, path.stat().st_mtime_ns) for path in self.to.glob("orders-0/*.log")})
        self.assertEqual(self.served(), self.values + more)
        self.assertFalse(partial.exists())

    def test_the_segments_of_a_cut_stay_until_the_tool_has_opened_them_or_is_gone(self):
        server = self.filled(count=250)
        compacted = {"cleanup.policy": "compact", "min.cleanable.dirty.ratio": 0.01, "segment.bytes": 20_000}
        rig.create(server.bootstrap, "table", 1, compacted | {"min.compaction.lag.ms": 3_600_000})
        rig.produce(server.bootstrap, "table", rig.filler(100), b"key")
        with socket.create_server(str(self.home / "s"), family=socket.AF_UNIX) as listener:
            (self.home / "s").rename(server.directory / "thalweg.backup.socket")
            listener.settimeout(rig.TIMEOUT_S)
            tool, _ = listener.accept()
        with tool, tool.makefile() as response:
            cuts = {cut["topic"]: cut["segments"] for cut in json.loads(response.readline())["Ok"]["partitions"]}

            def is_intact(topic):
                sizes = {int(path.stem): path.stat().st_size for path in server.directory.glob(f"{topic}-0/*.log")}
                return all(sizes.get(base, 0) >= size for base, size in cuts[topic])

            for topic, setting in (("orders", "retention.bytes=1"), ("table", "min.compaction.lag.ms=0")):
                self.tool("configs", "--bootstrap-server", server.bootstrap, "--alter", "--topic", topic, "--add-config", setting)
            rig.wait_until(lambda: list(server.directory.glob("table-0/*.cleaned")), "compaction has begun")
            # A topic that is not in the cut shows that retention has had its turn.
            rig.create(server.bootstrap, "newer", 2, {"segment.bytes": 100_000, "retention.bytes": 1})
            rig.produce(server.bootstrap, "newer", rig.filler(250))
            rig.wait_until(lambda: "Deleting segments of newer-0" in server.log.read_text(), "retention runs")
            self.assertTrue(is_intact("orders") and is_intact("table"))

        def is_cleaned():
            (orders,), (table,) = rig.consume(server.bootstrap, "orders"), rig.consume(server.bootstrap, "table")
            return orders != self.values and len(table) < 100

        rig.wait_until(is_cleaned, "retention and compaction go on")

    def test_a_stopped_broker_without_its_transaction_index_is_refused(self):
        server = self.filled()
        producer = Producer({"bootstrap.servers": server.bootstrap, "transactional.id": "aborts"} | rig.QUIET)
        producer.init_transactions(rig.TIMEOUT_S)
        producer.begin_transaction()
        producer.produce("orders", b"aborted")
        producer.flush(rig.TIMEOUT_S)
        producer.abort_transaction(rig.TIMEOUT_S)
        server.stop()
        self.backup(server)
        self.assertEqual(self.served(), self.values)
        next(server.directory.glob("orders-0/*.txnindex")).unlink()
        self.backup(server, refusal="index files are missing")
        server.start()
        self.backup(server)
        self.assertEqual(self.served(), self.values)

    def test_the_throttle_limits_the_rate(self):
        server = self.filled(count=500)
        began = time.monotonic()
        self.backup(server, "--throttle", "500000")
        # A lower bound, which no slow machine can fail.
        self.assertGreater(time.monotonic() - began, 1)

    def test_permissions_and_the_owner_are_kept(self):
        server = self.filled()
        server.stop()
        if os.geteuid() != 0:
            print("\nskipped backup-of-another-owner: changing the owner of a file needs root", flush=True)
        for path in [server.directory, *server.directory.rglob("*")]:
            path.chmod(path.stat().st_mode & ~0o027)
            if os.geteuid() == 0:
                os.chown(path, 4321, 4322)
        self.backup(server)
        restored = self.server("restored")
        self.restore(restored)

        def access(top):
            names = ["", "meta.properties", "__cluster_metadata-0", "orders-0"]
            paths = {name: [top / name] for name in names} | {name: (top / name).iterdir() for name in names[-2:]}
            return {name: {(stat.S_IMODE(it.st_mode), it.st_uid, it.st_gid) for it in map(os.stat, [top / name, *found])}
                    for name, found in paths.items()}

        self.assertEqual(access(self.to), access(server.directory))
        self.assertEqual(access(restored.directory), access(server.directory))
        locks = [(top / ".lock").stat() for top in (restored.directory, server.directory)]
        self.assertEqual(*((lock.st_mode, lock.st_uid, lock.st_gid) for lock in locks))
        self.assertEqual({mode for mode, _, _ in access(self.to)["__cluster_metadata-0"]}, {0o600, 0o700})

    def test_no_copy_is_readable_by_other_users_and_an_open_backup_is_not_copied_again(self):
        server = self.filled()
        server.stop()
        self.to = self.home / "backups/latest"

        def open_up(top):
            for path in [top, *top.rglob("*")]:
                path.chmod(0o775 if path.is_dir() else 0o664)

        def assert_private(top):
            self.assertEqual([path for path in [top, *top.rglob("*")] if path.stat().st_mode & 0o027], [])

        open_up(server.directory)
        self.backup(server)
        assert_private(self.to.parent)
        open_up(self.to)
        self.restore(self.server("new/whole"))
        self.restore(self.server("new/topic"), "--topic", "orders")
        assert_private(self.home / "new")
        self.assertIn("Copying 0 B", self.backup(server))
        assert_private(self.to.parent)

    def test_long_paths_links_and_the_socket_of_a_dead_tool_do_no_harm(self):
        server = self.filled("long" * 40)
        server.stop()
        (server.directory / "orders-0").rename(self.home / "elsewhere")
        (server.directory / "orders-0").symlink_to(self.home / "elsewhere")
        with socket.socket(socket.AF_UNIX) as dead:
            dead.bind(str(self.home / "s"))
        (self.home / "s").rename(server.directory / "thalweg.backup.socket")
        server.start()
        rig.wait_until(lambda: not (server.directory / "thalweg.backup.socket").exists(), "the broker removes the socket")
        self.backup(server)
        self.assertFalse((self.to / "orders-0").is_symlink())
        self.assertEqual(self.served(), self.values)

    def test_a_destination_that_is_not_this_brokers_backup_is_refused_and_unchanged(self):
        server, other = self.filled(), self.started("other")

        def refused(to, why, status=1):
            before = rig.contents(to) if to.exists() else None
            self.tool("backup", "--log-dirs", server.directory, "--to", to, refusal=why, status=status)
            self.assertEqual(rig.contents(to) if to.exists() else None, before)

        refused(server.directory / "inside", "overlap")
        self.backup(other)
        other.stop()
        refused(self.to, "another broker")
        refused(other.directory, "is no backup")
        shutil.rmtree(self.to)
        self.backup(server)
        on_backup = self.started("backup")
        self.backup(server, "--overwrite", refusal="in use", status=rig.BUSY)
        rig.produce(on_backup.bootstrap, "orders", [b"only here"])
        on_backup.stop()
        refused(self.to, "--overwrite", rig.WOULD_LOSE)
        self.backup(server, "--overwrite")
        self.assertEqual(self.served(), self.values)

    def test_a_source_that_lacks_something_is_refused(self):
        server = self.started("one", "two")
        rig.create(server.bootstrap, "orders", 8)
        for name in ("one", "two"):
            self.tool("backup", "--log-dirs", self.home / name, "--to", self.to, refusal="in none of the given log directories")
        server.kill()
        self.backup(server, refusal="not shut down cleanly")
        server.start()
        server.stop()
        for name in ("one", "two"):
            self.tool("backup", "--log-dirs", self.home / name, "--to", self.to, refusal="in none of the given log directories")
        self.tool("backup", "--log-dirs", self.home / "typo", "--to", self.to, refusal="does not exist")
        self.assertFalse(self.to.exists())
        self.backup(server)
        shutil.rmtree(next(self.home.glob("[ot]*/orders-3")))
        self.backup(server, "--ignore-damage", refusal="has orders-3", status=rig.WOULD_LOSE)

    def test_a_running_broker_with_an_offline_partition_is_refused(self):
        server = self.filled()
        server.stop()
        (server.directory / "orders-0/thalweg.refused").write_text("damaged")
        server.start()
        self.backup(server, refusal="Cannot copy partition orders-0")
        self.backup(server, "--ignore-damage", refusal="written with damage", status=rig.DAMAGE_REMAINS)
        self.assertEqual([path.name for path in self.to.glob("*-0")], ["__cluster_metadata-0"])

    def test_no_cut_is_taken_while_a_transaction_has_only_some_of_its_markers(self):
        server = self.filled()
        rig.create(server.bootstrap, "broken")
        producer = Producer({"bootstrap.servers": server.bootstrap, "transactional.id": "both",
                             "transaction.timeout.ms": 900_000} | rig.QUIET)
        producer.init_transactions(rig.TIMEOUT_S)
        producer.begin_transaction()
        for topic in ("orders", "broken"):
            producer.produce(topic, b"half")
        producer.flush(rig.TIMEOUT_S)
        server.stop()
        (server.directory / "broken-0/thalweg.refused").write_text("damaged")
        server.start()
        producer.commit_transaction(rig.TIMEOUT_S)
        self.backup(server, "--ignore-damage", refusal="a transaction or a change of the metadata was not completed",
                    status=rig.BUSY)

    def test_a_damaged_batch_is_copied_only_on_request(self):
        server = self.filled(count=250)
        server.stop()
        with min(server.directory.glob("orders-0/*.log")).open("r+b") as segment:
            segment.seek(500)
            segment.write(b"damage")
        self.backup(server, refusal="damaged batch at byte 0")
        self.assertFalse(self.to.exists())
        self.backup(server, "--ignore-damage", refusal="written with damage", status=rig.DAMAGE_REMAINS)
        self.backup(server, refusal="damaged batch at byte 0")
        self.restore(self.server("new"), refusal="damaged batch")
        self.restore(self.server("new"), "--ignore-damage", refusal="Restored with damage", status=rig.DAMAGE_REMAINS)

    def test_a_members_backup_serves_only_to_salvage_records(self):
        zookeeper = ZooKeeper(self.home, free_port())
        self.addCleanup(zookeeper.discard)
        zookeeper.serve()
        settings = {"zookeeper.connect": zookeeper.address, "cluster.mode": "zookeeper"}
        member = self.started("member", settings=settings)
        rig.create(member.bootstrap, "orders")
        values = rig.filler(50)
        rig.produce(member.bootstrap, "orders", values)
        rig.commit(member.bootstrap, "billing", "orders", 20)
        self.assertIn("cluster member", self.backup(member))
        member.stop()
        self.assertIn("cluster member", self.backup(member))
        self.restore(member, "--topic", "orders", "--overwrite", refusal="belong to a cluster member")
        self.assert_refuses_to_start(self.server("backup", settings=settings), "event=member_backup_refused")
        standalone = self.server("standalone")
        self.restore(standalone, refusal="backup of a cluster member")
        self.restore(standalone, "--topic", "orders")
        standalone.start()
        self.assertEqual(rig.consume(standalone.bootstrap, "orders"), [values])
        self.assertEqual(rig.committed(standalone.bootstrap, "billing", "orders"), 20)
