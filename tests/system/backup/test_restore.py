"""What a restore puts back, what it keeps, and what it refuses."""

import logging
import shutil

from confluent_kafka import KafkaException, Producer

from system.backup import rig
from system.backup.rig import Case

SECURITY = {"authorizer.class.name": "kafka.security.authorizer.AclAuthorizer", "super.users": "User:ANONYMOUS"}


class Restore(Case):
    def setUp(self):
        self.broker = self.started("one", "two", settings=SECURITY)
        self.bootstrap = self.broker.bootstrap
        rig.create(self.bootstrap, "orders", 2, {"segment.bytes": 100_000, "max.message.bytes": 54321})
        rig.create(self.bootstrap, "other")
        self.values = rig.filler(300)
        rig.produce(self.bootstrap, "orders", self.values)
        rig.commit(self.bootstrap, "billing", "orders", 100)

    def admin(self, tool, *arguments):
        return self.tool(tool, "--bootstrap-server", self.bootstrap, *arguments)

    def open_transaction(self):
        producer = Producer({"bootstrap.servers": self.bootstrap, "transactional.id": "open",
                             "transaction.timeout.ms": 900_000, "logger": logging.Logger("fenced", logging.CRITICAL + 1)})
        producer.init_transactions(rig.TIMEOUT_S)
        producer.begin_transaction()
        producer.produce("orders", b"half", partition=0)
        producer.flush(rig.TIMEOUT_S)
        rig.produce(self.bootstrap, "orders", [b"behind"])
        self.values.append(b"behind")
        return producer

    def next_of_queue(self):
        return self.admin("console-share-consumer", "--group", "queue", "--topic", "other", "--max-messages", 1)

    def data(self):
        return [rig.contents(self.home / name) for name in ("one", "two")]

    def producer_ids(self, pattern):
        return {producer for partition in self.home.glob(pattern) for _, producer, _ in rig.batches(partition)}

    def test_everything_comes_back_and_the_replaced_data_is_kept(self):
        self.admin("acls", "--add", "--allow-principal", "User:alice", "--operation", "Read", "--topic", "orders")
        self.admin("configs", "--alter", "--user", "alice", "--add-config", "SCRAM-SHA-256=[password=secret]")
        self.admin("configs", "--alter", "--entity-type", "groups", "--entity-name", "queue",
                   "--add-config", "share.auto.offset.reset=earliest")
        rig.produce(self.bootstrap, "other", [b"done"])
        self.assertIn("done", self.next_of_queue())
        producer = self.open_transaction()
        self.backup(self.broker)
        self.restore(self.broker, "--overwrite", refusal="in use", status=rig.BUSY)
        self.broker.stop()
        self.broker.start()
        rig.produce(self.bootstrap, "other", [b"after the backup"])
        rig.delete(self.bootstrap, "orders")
        self.broker.stop()
        before = self.data()
        self.restore(self.broker, refusal="--overwrite")
        self.assertEqual(self.data(), before)
        self.restore(self.broker, "--overwrite")
        aside = [rig.contents(next(self.home.glob(f"{name}.replaced.*"))) | {".lock": b""} for name in ("one", "two")]
        self.assertEqual(aside, before)

        self.broker.start()
        with self.assertRaises(KafkaException, msg="its producer must not commit the half that the backup has"):
            producer.commit_transaction(rig.TIMEOUT_S)
        rig.wait_until(lambda: rig.consume(self.bootstrap, "orders") == [self.values], "the transaction is aborted")
        self.assertEqual(rig.committed(self.bootstrap, "billing", "orders"), 100)
        self.assertIn("max.message.bytes=54321", self.admin("topics", "--describe", "--topic", "orders"))
        self.assertIn("User:alice", self.admin("acls", "--list"))
        self.assertIn("SCRAM-SHA-256", self.admin("configs", "--describe", "--user", "alice"))
        rig.produce(self.bootstrap, "other", [b"after the restore"])
        self.assertEqual(rig.consume(self.bootstrap, "other"), [[b"done", b"after the restore"]])
        self.assertIn("after the restore", self.next_of_queue())
        self.broker.stop()
        later, restored = self.producer_ids("*.replaced.*/other-0"), self.producer_ids("???/other-0")
        self.assertEqual([len(later), len(restored), len(later | restored)], [2, 2, 3], "no producer id is handed out twice")

    def test_what_was_revoked_since_the_backup_stays_revoked_unless_the_user_asks(self):
        read = ("--operation", "Read", "--topic", "orders")
        self.admin("acls", "--add", "--allow-principal", "User:alice", *read)
        self.admin("configs", "--alter", "--user", "alice", "--add-config", "SCRAM-SHA-256=[password=secret]")
        self.backup(self.broker)
        self.admin("acls", "--remove", "--force", "--allow-principal", "User:alice", *read)
        self.admin("acls", "--add", "--deny-principal", "User:bob", *read)
        self.admin("configs", "--alter", "--user", "alice", "--delete-config", "SCRAM-SHA-256")

        def access():
            self.broker.start()
            said = self.admin("acls", "--list") + self.admin("configs", "--describe", "--entity-type", "users")
            self.broker.stop()
            return [word for word in ("User:alice", "User:bob", "SCRAM-SHA-256") if word in said]

        self.broker.stop()
        self.assertIn("for User:alice was removed", self.restore(self.broker, "--overwrite"))
        self.assertEqual(access(), ["User:bob"])
        self.restore(self.broker, "--overwrite", "--restore-access")
        self.assertEqual(access(), ["User:alice", "SCRAM-SHA-256"])
        self.assertIn("Repeat every revocation", self.restore(self.server("new")))

    def test_a_restore_keeps_the_listener_settings_and_a_password_that_waits_for_the_next_start(self) -> None:
        own = ("--entity-type", "brokers", "--entity-name", "0")
        key = "listener.name.plaintext.ssl.cipher.suites"
        self.admin("configs", "--alter", *own, "--add-config", f"{key}=TLS_AES_128_GCM_SHA256")
        self.backup(self.broker)
        self.admin("configs", "--alter", *own, "--add-config", f"{key}=TLS_AES_256_GCM_SHA384")
        self.broker.stop()
        pending = self.home / "one/thalweg.users"
        pending.touch()
        self.assertIn(f"the setting {key} was set", self.restore(self.broker, "--overwrite"))
        self.assertTrue(pending.exists())
        self.broker.start()
        self.assertIn(f"{key}=TLS_AES_256_GCM_SHA384", self.admin("configs", "--describe", *own))

    def test_a_restore_after_a_crash_revives_no_password_unless_the_user_asks(self) -> None:
        self.admin("configs", "--alter", "--user", "alice", "--add-config", "SCRAM-SHA-256=[password=secret]")
        self.backup(self.broker)
        self.admin("configs", "--alter", "--user", "alice", "--delete-config", "SCRAM-SHA-256")
        self.broker.kill()
        before = self.data()
        self.restore(self.broker, "--overwrite", refusal="--restore-access")
        self.assertEqual(self.data(), before)
        self.broker.start()
        self.broker.stop()
        self.assertIn("credential of alice was removed", self.restore(self.broker, "--overwrite"))
        segment = min(self.home.glob("???/__cluster_metadata-0/*.log"))
        segment.write_bytes(segment.read_bytes()[:-6] + b"damage")
        self.restore(self.broker, "--overwrite", refusal="--restore-access")
        self.restore(self.broker, "--overwrite", "--restore-access")

    def test_a_spare_machine_does_not_undo_the_revocations_of_a_later_backup(self):
        alice = ("--allow-principal", "User:alice", "--operation", "Read", "--topic", "orders")
        self.admin("acls", "--add", *alice)
        self.backup(self.broker)
        spare = self.server("spare")
        self.restore(spare)
        self.admin("acls", "--remove", "--force", *alice)
        self.backup(self.broker)
        self.restore(spare, "--overwrite", refusal="either may be newer")
        self.assertIn("for User:alice was added", self.restore(spare, "--overwrite", "--keep-access"))
        self.assertNotIn("alice", self.restore(spare, "--overwrite", "--restore-access"))

    def test_a_plain_copy_that_has_run_does_not_undo_the_revocations_of_a_later_backup(self):
        alice = ("--allow-principal", "User:alice", "--operation", "Read", "--topic", "orders")
        self.admin("acls", "--add", *alice)
        self.broker.stop()
        for name in ("one", "two"):
            shutil.copytree(self.home / name, self.home / f"spare-{name}")
        self.broker.start()
        self.admin("acls", "--remove", "--force", *alice)
        self.backup(self.broker)
        spare = self.started("spare-one", "spare-two", settings=SECURITY)
        rig.create(spare.bootstrap, "drill", 8)
        spare.stop()
        self.restore(spare, "--overwrite", refusal="either may be newer")
        self.broker.kill()
        self.restore(self.broker, "--overwrite", "--keep-access", refusal="after a clean shutdown")

    def test_a_backup_with_acls_is_refused_for_a_file_that_omits_the_authorizer(self):
        self.admin("acls", "--add", "--allow-principal", "User:alice", "--operation", "Read", "--topic", "orders")
        self.backup(self.broker)
        file = self.home / "fresh.properties"
        file.write_text(f"log.dirs={self.home}/fresh\n")
        self.tool("restore", "--config", file, "--from", self.to, refusal="authorizer.class.name=")
        file.write_text(f"log.dirs={self.home}/fresh\nauthorizer.class.name=\n")
        self.tool("restore", "--config", file, "--from", self.to)

    def test_restored_acls_stop_a_broker_whose_file_omits_the_authorizer(self):
        self.admin("acls", "--add", "--allow-principal", "User:alice", "--operation", "Read", "--topic", "orders")
        self.backup(self.broker)
        fresh = self.server("fresh")
        self.restore(fresh)
        file = self.home / "fresh.properties"
        file.write_text(f"log.dirs={self.home}/fresh\n")
        self.tool("doctor", "--config", file, refusal="would not start: ACLs are stored")
        self.assert_refuses_to_start(fresh, "event=secured_data_refused")
        shutil.copytree(self.to, self.home / "copy")
        self.assert_refuses_to_start(self.server("copy"), "event=secured_data_refused")

    def test_a_topic_comes_back_with_its_settings_and_offsets_beside_the_others(self):
        self.open_transaction()
        self.backup(self.broker)
        rig.produce(self.bootstrap, "orders", rig.filler(100))
        rig.produce(self.bootstrap, "other", [b"newer"])
        for group, topic, offset in (("billing", "orders", 390), ("late", "orders", 400), ("billing", "other", 1)):
            rig.commit(self.bootstrap, group, topic, offset)
        self.admin("configs", "--alter", "--topic", "orders", "--add-config", "max.message.bytes=99999")
        self.broker.kill()
        self.restore(self.broker, "--topic", "orders", "--overwrite", refusal="not shut down cleanly")
        self.broker.start()
        self.broker.stop()
        before = self.data()
        self.restore(self.broker, "--topic", "orders", refusal="--overwrite")
        self.restore(self.broker, "--topic", "typo", refusal="no topic")
        self.restore(self.broker, "--topic", "__consumer_offsets", refusal="internal topic")
        self.assertEqual(self.data(), before)
        self.restore(self.broker, "--topic", "orders", "--overwrite")
        self.assertEqual(len(list(self.home.glob("*.replaced.*/orders-?"))), 2)

        for end in (self.broker.kill, self.broker.stop):
            self.broker.start()
            rig.produce(self.bootstrap, "orders", [b"next"])
            self.values.append(b"next")
            self.assertEqual(rig.consume(self.bootstrap, "orders", 2), [self.values, []])
            self.assertEqual(rig.consume(self.bootstrap, "other"), [[b"newer"]])
            groups = (("billing", "orders"), ("late", "orders"), ("billing", "other"))
            offsets = [rig.committed(self.bootstrap, group, topic) for group, topic in groups]
            self.assertEqual(offsets, [100, None, 1])
            self.assertIn("max.message.bytes=54321", self.admin("topics", "--describe", "--topic", "orders"))
            end()
        self.tool("verify", self.home / "one", self.home / "two")

    def test_a_deleted_topic_comes_back_without_overwrite(self):
        self.backup(self.broker)
        rig.delete(self.bootstrap, "orders")
        self.broker.stop()
        self.restore(self.broker, "--topic", "orders")
        self.broker.start()
        self.assertEqual(rig.consume(self.bootstrap, "orders"), [self.values])
        self.assertEqual(rig.committed(self.bootstrap, "billing", "orders"), 100)

    def test_no_broker_starts_on_an_interrupted_restore_and_the_same_command_completes_it(self):
        self.backup(self.broker)
        self.broker.stop()
        for options in ([], ["--topic", "orders"]):
            tool = self.background("restore", "--log-dirs", self.broker.directory, "--from", self.to, "--overwrite",
                                   "--throttle", "1K", *options)
            tool.kill()
            tool.wait()
            self.assert_refuses_to_start(self.broker, "event=log_dir_incomplete")
            self.backup(self.broker, refusal="incomplete")
            self.restore(self.broker, "--topic", "other", "--overwrite", refusal="interrupted restore")
            self.restore(self.broker, "--overwrite", *options)
            self.broker.start()
            self.assertEqual(rig.consume(self.bootstrap, "orders"), [self.values])
            self.broker.stop()

    def test_a_backup_that_is_damaged_replaces_nothing(self):
        self.backup(self.broker)
        self.broker.stop()
        before = self.data()
        segment = sorted(self.to.glob("orders-0/*.log"))[1]
        content = segment.read_bytes()
        segment.write_bytes(content[:500] + b"damage" + content[506:])
        self.restore(self.broker, "--overwrite", refusal="damaged batch")
        segment.unlink()
        self.restore(self.broker, "--overwrite", refusal=segment.name)
        self.tool("restore", "--log-dirs", self.to, "--from", self.home / "one", "--overwrite", refusal="is no backup")
        self.assertEqual(self.data(), before)
        self.backup(self.broker)
        self.restore(self.broker, "--overwrite")
