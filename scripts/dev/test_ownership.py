"""Scripts and benchmark drivers refuse a directory or a port that belongs to somebody else, and leave it as it was."""

import os
import socket
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
INTEROP = ROOT / "tests/system/interop"
DRIVERS = ROOT / "benches/drivers"


class Ownership(unittest.TestCase):
    def setUp(self):
        self.home = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.cache = Path(self.enterContext(tempfile.TemporaryDirectory()))
        # If a refusal is missing, the program fails at once instead of starting a benchmark or a download.
        self.environment = os.environ | {
            "THALWEG_CACHE": str(self.cache), "THALWEG_SERVER": "/missing", "KAFKA_RUN": str(self.cache / "run"),
            "APT_CONFIG": str(self.cache / "apt.conf"), "PYTHONDONTWRITEBYTECODE": "1",
        }
        (self.cache / "apt.conf").write_text("not a setting", encoding="utf-8")
        Path(self.execute("bash", "-c", ". scripts/lib/cache.sh && kafka_jars 3.2.0").stdout.strip()).mkdir()

    def execute(self, *command):
        return subprocess.run(list(map(str, command)), cwd=ROOT, env=self.environment, stdin=subprocess.DEVNULL,
                              capture_output=True, text=True, timeout=120, check=False)

    def contents(self):
        return {path: path.is_file() and path.read_bytes() for path in self.home.rglob("*")}

    def assert_refused(self, foreign, message, *command):
        """The command fails with the message, and changes nothing in the directory that has the `foreign` file."""
        (self.home / foreign).parent.mkdir(parents=True, exist_ok=True)
        (self.home / foreign).write_text("a user's data", encoding="utf-8")
        before = self.contents()
        done = self.execute(*command)
        self.assertEqual(self.contents(), before)
        self.assertNotEqual(done.returncode, 0)
        self.assertIn(message, done.stderr)

    def test_bench_kafka_keeps_a_log_directory_that_is_named_like_its_results(self):
        self.assert_refused("kafka-logs/orders-0/00000000000000000000.log", "kafka-logs has data",
                            DRIVERS / "bench-kafka", "--table", "--json", self.home / "kafka.json")

    def test_bench_kafka_keeps_a_page_that_is_named_like_its_results(self):
        self.assert_refused("notes.md", "notes.md is no earlier result",
                            DRIVERS / "bench-kafka", "--table", "--json", self.home / "notes.json")

    def test_the_restart_benchmark_refuses_a_home_with_other_files(self):
        self.assert_refused("copy/thesis", "choose another --home",
                            sys.executable, DRIVERS / "bench/restart.py", "--home", self.home)

    def test_the_restart_benchmark_accepts_the_home_of_an_earlier_run(self):
        for _ in range(2):
            done = self.execute(sys.executable, DRIVERS / "bench/restart.py", "--home", self.home)
            self.assertIn("/missing is missing", done.stderr)
            (self.home / "load.log").touch()

    def test_kafka_wrote_keeps_the_directory_that_it_refuses(self):
        self.assert_refused("run/thesis", "is already there", INTEROP / "kafka-wrote", self.home)

    def test_both_ways_starts_no_broker_on_existing_data(self):
        self.assert_refused("own/meta.properties", "is not empty", ROOT / "tests/run", "both-ways", self.home)

    def test_unpack_debian_keeps_packages_that_it_did_not_download(self):
        self.assert_refused("mine.deb", "has other files", ROOT / "packaging/unpack-debian", self.home, "amd64", "musl-dev")

    def test_whatever_listens_on_a_port_is_not_taken_for_the_started_kafka(self):
        for command, offset in (("start", 0), ("zookeeper", 1)):
            with self.subTest(command), socket.create_server(("127.0.0.1", 0)) as foreign:
                port = foreign.getsockname()[1]
                done = self.execute(INTEROP / "kafka", command, "3.2.0", port - offset)
                self.assertIn(f"port {port} is in use", done.stderr)
                self.assertEqual(list(self.cache.rglob("*.pid")), [])


if __name__ == "__main__":
    unittest.main()
