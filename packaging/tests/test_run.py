"""`docker run`, with no options and with those that people use for other Kafka images."""

import certificate
from case import ImageCase, answers, kcat
from container import Options, mount, new_directory

PORTS = {9092: 9092}


class Run(ImageCase):
    def test_it_serves_without_options_on_epoll_and_keeps_its_volume(self):
        options = Options(ports=PORTS, volumes={"/var/lib/thalweg": new_directory()})
        broker = self.start_broker(options)
        self.assertIn("epoll", broker.log())
        self.assertEqual(broker.output("stat", "-c", "%u", "/proc/1/status"), "1000\n")
        self.assertTrue(answers(broker, "/readyz"))
        self.assert_round_trip(9092)
        self.assertEqual(broker.stop(), 0)
        broker.remove()
        self.start_broker(options)
        self.assert_stored(9092)

    def test_the_filter_forbids_io_uring(self):
        broker = self.start(Options(command=["--override", "io.driver=uring"]))
        self.assertEqual(broker.process.wait(60), 1)
        self.assertIn("io_uring", broker.log())

    def test_arguments_override_variables_which_override_a_mounted_file(self):
        file = new_directory() / "server.properties"
        file.write_text("log.dirs=/var/lib/thalweg/own\nnum.partitions=2\nlog.retention.hours=2\nlog.roll.hours=2\n")
        broker = self.start_broker(Options(
            volumes={"/etc/thalweg/server.properties": file},
            environment={"KAFKA_NUM_PARTITIONS": "3", "KAFKA_LOG_RETENTION_HOURS": "3", "KAFKA_LISTENERS": "PLAINTEXT://:9092"},
            command=["--override", "num.partitions=4"],
        ))
        settings = broker.output("kafka-configs", "--bootstrap-server=localhost:9092", "--describe", "--all",
                                 "--entity-type=brokers")
        for setting in ("log.roll.hours=2", "log.retention.hours=3", "num.partitions=4", "log.dirs=/var/lib/thalweg/own"):
            self.assertIn(f" {setting} ", settings)

    def test_a_node_id_alone_keeps_the_other_defaults(self):
        self.start_broker(Options(ports=PORTS, environment={"KAFKA_NODE_ID": "7"}))
        self.assertIn("broker 7 at localhost:9092", kcat(9092, "-L"))

    def test_other_listeners_are_advertised_under_the_host_name(self):
        self.start_broker(Options(ports={9092: 9099}, environment={"KAFKA_LISTENERS": "PLAINTEXT://:9099"}))
        self.assertIn("at broker:9099", kcat(9092, "-L"))

    def test_advertised_listeners_alone_set_the_listeners(self):
        self.start_broker(Options(ports={9099: 9099}, environment={"KAFKA_ADVERTISED_LISTENERS": "PLAINTEXT://localhost:9099"}))
        self.assert_round_trip(9099)

    def test_records_go_to_a_volume_at_the_path_of_another_image(self):
        paths = {"/var/lib/kafka/data": ".", "/bitnami/kafka": "data", "/tmp/kraft-combined-logs": ".", "/tmp/kafka-logs": "."}
        for path, data in paths.items():
            with self.subTest(path):
                volume = new_directory()
                self.start_broker(Options(volumes={path: volume})).remove()
                self.assertTrue((volume / data / "meta.properties").exists())

    def test_a_volume_added_later_does_not_hide_existing_records(self):
        own = {"/var/lib/thalweg": new_directory()}
        broker = self.start_broker(Options(ports=PORTS, volumes=own))
        self.assert_round_trip(9092)
        broker.remove()
        broker = self.start_broker(Options(ports=PORTS, volumes=own | {"/var/lib/kafka/data": new_directory()}))
        self.assert_stored(9092)
        self.assertIn("/var/lib/kafka/data is not used", broker.log())

    def test_data_in_two_volumes_stops_the_container(self):
        volumes = {"/var/lib/thalweg": new_directory(), "/var/lib/kafka/data": new_directory()}
        for path, volume in volumes.items():
            self.start_broker(Options(volumes={path: volume})).remove()
        broker = self.start(Options(volumes=volumes))
        self.assertEqual(broker.process.wait(60), 1)
        self.assertIn("Set KAFKA_LOG_DIRS", broker.log())

    def test_a_host_directory_with_the_path_of_another_image_is_no_volume_there(self):
        """The mount table also lists a volume's path on the host, as with `-v /var/lib/kafka:/var/lib/thalweg`."""
        host = new_directory()
        mount("-t", "tmpfs", "tmpfs", host)
        volume = host / "var/lib/kafka"
        volume.mkdir(parents=True)
        self.start_broker(Options(volumes={"/var/lib/thalweg": volume})).remove()
        self.assertTrue((volume / "data/meta.properties").exists())

    def test_a_file_at_the_path_of_another_image_is_read(self):
        for path in ("/etc/kafka/docker", "/bitnami/kafka/config"):
            with self.subTest(path):
                file = new_directory() / "server.properties"
                file.write_text("listeners=PLAINTEXT://:9099\nlog.dirs=/var/lib/thalweg/data\n")
                broker = self.start_broker(Options(volumes={f"{path}/server.properties": file}))
                broker.output("nc", "-z", "localhost", "9099")
                broker.remove()

    def test_a_mounted_file_without_a_log_directory_uses_the_volume(self):
        file, volume = new_directory() / "server.properties", new_directory()
        file.write_text("num.partitions=2\n")
        self.start_broker(Options(volumes={"/var/lib/thalweg": volume, "/mnt/shared/config/server.properties": file})).remove()
        self.assertTrue((volume / "data/meta.properties").exists())

    def test_data_in_the_former_default_directory_is_found_on_a_volume_at_tmp(self):
        file = new_directory() / "server.properties"
        file.write_text("advertised.listeners=PLAINTEXT://localhost:9092\n")
        volumes = {"/tmp": new_directory(), "/etc/thalweg/server.properties": file}
        broker = self.start_broker(Options(ports=PORTS, volumes=volumes, environment={"KAFKA_LOG_DIRS": "/tmp/kafka-logs"}))
        self.assert_round_trip(9092)
        broker.remove()
        self.start_broker(Options(ports=PORTS, volumes=volumes))
        self.assert_stored(9092)

    def test_a_wrong_variable_stops_the_container_and_is_named(self):
        broker = self.start(Options(environment={"KAFKA_NUM_PARTITIONS": "many"}))
        self.assertEqual(broker.process.wait(60), 1)
        self.assertRegex(broker.log(), "num.partitions|KAFKA_NUM_PARTITIONS")

    def test_health_checks_fail_without_a_broker_and_pass_with_one(self):
        checks = [
            "nc -z localhost 9092",
            "echo >/dev/tcp/localhost/9092",
            "wget -q -O /dev/null http://localhost:9405/readyz",
            "netstat -ltn | grep -q :9092",
        ]
        tools = [
            "/opt/kafka/bin/kafka-broker-api-versions.sh --bootstrap-server localhost:9092",
            "/opt/kafka/bin/kafka-cluster.sh cluster-id --bootstrap-server localhost:9092",
            "kafka-topics.sh --bootstrap-server localhost:9092 --list",
            "kafka-topics --bootstrap-server broker:9092 --list",
            "thalweg topics --bootstrap-server localhost:9092 --list",
        ]
        idle = self.start(Options(hostname="idle", command=["sleep", "600"]))
        broker = self.start_broker(Options())
        for check in checks:
            self.assertEqual(idle.run("/bin/sh", "-c", check).returncode, 1, check)
        for check in checks + tools:
            broker.output("/bin/sh", "-c", check)

    def test_the_tools_and_the_load_generator_run(self):
        broker = self.start_broker(Options())
        topic = ["--bootstrap-server", "localhost:9092", "--topic", "events"]
        broker.output("/opt/kafka/bin/kafka-topics.sh", "--create", *topic)
        broker.output("/opt/kafka/bin/kafka-console-producer.sh", *topic, "--compression-codec", "zstd", stdin="my first event\n")
        consumed = broker.output("/opt/kafka/bin/kafka-console-consumer.sh", *topic, "--from-beginning", "--max-messages", "1")
        self.assertEqual(consumed, "my first event\n")
        broker.output("thalweg-loadgen", "run", "--bootstrap-server", "localhost:9092", "--topic", "measured", "--create-topics",
                      "--warmup", "0s", "--duration", "1s")

    def test_every_link_to_busybox_is_an_applet(self):
        idle = self.start(Options(command=["sleep", "600"]))
        links = {path.name for path in (idle.root / "usr/bin").iterdir() if path.resolve().name == "busybox"} - {"busybox"}
        self.assertIn("sed", links)
        self.assertEqual(links - set(idle.output("busybox", "--list").split()), set())


class SingleNode(ImageCase):
    """The ways in which Apache Kafka's single-node compose examples configure a broker."""

    KRAFT = {
        "CLUSTER_ID": "q1Sh-9_ISia_zwGINzRvyQ",
        "KAFKA_NODE_ID": "1",
        "KAFKA_PROCESS_ROLES": "broker,controller",
        "KAFKA_CONTROLLER_QUORUM_VOTERS": "1@broker:29093",
        "KAFKA_LISTENERS": "OUTSIDE://:9092,SSL://:9093,INSIDE://:19092,CONTROLLER://:29093",
    }
    SETTINGS = {
        "advertised.listeners": "OUTSIDE://localhost:9092,SSL://localhost:9093,INSIDE://broker:19092",
        "listener.security.protocol.map": "OUTSIDE:PLAINTEXT,SSL:SSL,INSIDE:PLAINTEXT,CONTROLLER:PLAINTEXT",
        "controller.listener.names": "CONTROLLER",
        "inter.broker.listener.name": "INSIDE",
        "log.dirs": "/tmp/kraft-combined-logs",
        "ssl.client.auth": "required",
    }

    def check(self, environment, volumes):
        broker = self.start_broker(Options(environment=self.KRAFT | environment, ports={9092: 9092, 9093: 9093},
                                           volumes={"/etc/kafka/secrets": certificate.secrets()} | volumes))
        self.assert_round_trip(9093, *certificate.client_options())
        self.assert_stored(9092)
        self.assertIn(self.KRAFT["CLUSTER_ID"], broker.output("cat", "/tmp/kraft-combined-logs/meta.properties"))

    def test_variables_with_files_of_secrets(self):
        variables = {f"KAFKA_{key.upper().replace('.', '_')}": value for key, value in self.SETTINGS.items()}
        variables |= {f"KAFKA_SSL_{name}_CREDENTIALS": "password" for name in ("KEY", "KEYSTORE", "TRUSTSTORE")}
        variables |= {"KAFKA_SSL_KEYSTORE_FILENAME": "keystore.p12", "KAFKA_SSL_TRUSTSTORE_FILENAME": "truststore.jks"}
        self.check(variables, {})

    def test_file_input(self):
        settings = self.SETTINGS | {
            "process.roles": "broker",
            "ssl.keystore.location": "/etc/kafka/secrets/keystore.p12",
            "ssl.truststore.location": "/etc/kafka/secrets/truststore.jks",
            "ssl.keystore.password": certificate.PASSWORD,
            "ssl.truststore.password": certificate.PASSWORD,
        }
        directory = new_directory()
        (directory / "server.properties").write_text("".join(f"{key}={value}\n" for key, value in settings.items()))
        self.check({}, {"/mnt/shared/config": directory})
