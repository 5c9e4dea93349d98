"""The commands that earlier releases named for users work under their old paths, and the system tests form one package."""

import ast
import os
import re
import runpy
import subprocess
import unittest
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
LAUNCHER = ROOT / "tests/run"
PROGRAMS = {name: ROOT / "tests/system" / path for name, path in runpy.run_path(str(LAUNCHER))["PROGRAMS"].items()}

# What the README and the pages for users of released commits name, and the scripts for users.
RELEASED = {
    "benches/drivers": """
        bench-cluster bench-failover bench-floor bench-groups bench-kafka bench-kraft bench-scaling bench-segments
        bench-shards bench-startup""",
    "benches/drivers/bench": "many_topics.py markdown.py",
    "scripts": """
        bench-cluster bench-failover bench-floor bench-kafka bench-segments bench-shards check crash
        demo install-kafka kafka-acls.sh
        kafka-broker-api-versions.sh kafka-cluster.sh kafka-configs.sh kafka-console-consumer.sh kafka-console-producer.sh
        kafka-console-share-consumer.sh kafka-consumer-groups.sh kafka-consumer-perf-test.sh kafka-controller-start.sh
        kafka-controller-stop.sh kafka-delegation-tokens.sh kafka-delete-records.sh kafka-dump-log.sh kafka-features.sh
        kafka-get-offsets.sh kafka-groups.sh kafka-leader-election.sh kafka-log-dirs.sh kafka-metadata-quorum.sh
        kafka-producer-perf-test.sh kafka-reassign-partitions.sh kafka-server-start.sh kafka-server-stop.sh
        kafka-share-groups.sh kafka-storage.sh kafka-topics.sh kafka-transactions.sh kafka-verifiable-consumer.sh
        kafka-verifiable-producer.sh ktls package siege startup thalweg-run.sh
        zookeeper-server-start.sh zookeeper-server-stop.sh""",
    "scripts/bench": "bad_company.py commits.py commits_then_start.py groups many_topics.py markdown.py restart.py",
    "scripts/interop": "connect.sh streams.sh",
    "scripts/interop/transcripts": "run",
    "tests": "kraft-tools ktls maintenance run-page siege",
    "tests/interop": "connect.sh run streams.sh",
    "tests/interop/transcripts": "run",
}
COMMANDS = [ROOT / directory / name for directory, names in RELEASED.items() for name in names.split()]
WITH_USAGE = ("cluster", "cluster-tools", "crash", "failing-disks", "from-env", "kafka4", "kraft", "kraft-admin",
              "kraft-directories", "kraft-secured", "limits", "secured", "shared-reads")
# These are passed to an interpreter.
RELEASED_SOURCES = ("scripts/zookeeper_topics.py", "scripts/interop/zookeeper_topics.py")
# These may name old paths, as may the files in scripts/lint/older.
WITH_OLD_PATHS = (
    "scripts/dev/test_layout.py",
    # Paths inside the packages.
    "scripts/package",
)


def source_of(command):
    return PROGRAMS[command.name] if command.resolve() == LAUNCHER else command.resolve()


def python_sources():
    listed = subprocess.check_output(["git", "ls-files", "-co", "--exclude-standard", "tests/system", "benches/drivers",
                                      "packaging/train.py"], cwd=ROOT, text=True)
    files = [ROOT / name for name in listed.splitlines() if (ROOT / name).is_file()]
    return [file for file in files if file.suffix == ".py" or file.read_bytes().startswith(b"#!/usr/bin/env python")]


def is_module(name):
    path = ROOT / "tests" / name.replace(".", "/")
    return path.with_suffix(".py").is_file() or (path / "__init__.py").is_file()


class Layout(unittest.TestCase):
    def test_every_released_command_is_an_executable_program(self):
        for command in COMMANDS:
            with self.subTest(command=command):
                self.assertTrue(os.access(command, os.X_OK))
                self.assertTrue(source_of(command).is_file())
        for name in RELEASED_SOURCES:
            self.assertTrue((ROOT / name).is_file(), name)

    def test_every_released_python_command_with_options_prints_its_usage(self):
        """Other commands would take --help for an argument, and `migration` needs the Python clients to load."""
        environment = {name: value for name, value in os.environ.items() if name != "PYTHONPATH"}
        commands = {source_of(command): [command] for command in COMMANDS}
        commands |= {path: [LAUNCHER, name] for name, path in PROGRAMS.items() if name in WITH_USAGE}
        chosen = [command for source, command in commands.items() if "\nimport argparse\n" in source.read_text()]
        self.assertGreater(len(chosen), 20)
        for command in chosen:
            with self.subTest(command=command):
                done = subprocess.run([*command, "--help"], cwd="/", env=environment, capture_output=True, text=True, check=False)
                self.assertEqual(done.returncode, 0, done.stderr)
                self.assertIn("usage:", done.stdout)

    def test_the_class_of_every_tool_runs_it_and_other_classes_are_refused(self) -> None:
        script = ROOT / "scripts/kafka-run-class.sh"

        def run(*words: str) -> tuple[int, str]:
            done = subprocess.run([script, *words], env=os.environ | {"THALWEG": "/bin/echo"}, capture_output=True, text=True,
                                  check=False)
            return done.returncode, done.stdout or done.stderr

        for package in ("kafka.tools", "org.apache.kafka.tools"):
            self.assertEqual(run(f"{package}.GetOffsetShell", "--time", "-1"), (0, "get-offsets --time -1\n"))
        wrappers = "".join(path.read_text() for path in (ROOT / "scripts").glob("kafka-*.sh"))
        self.assertEqual({run(f"kafka.admin.{name}")[1].strip() for name in re.findall(r"(\w+)\) echo ", script.read_text())},
                         set(re.findall(r'/thalweg-run.sh" ([a-z-]+) ', wrappers)))
        for name in ("kafka.tools.JmxTool", "org.example.TopicCommand"):
            code, said = run(name)
            self.assertEqual(code, 1)
            self.assertIn(f"Could not find or load main class {name}", said)

    def test_sources_name_the_current_paths_and_not_the_links(self):
        links = [f"{top}/{path.name}" for top in ("scripts", "tests") for path in (ROOT / top).iterdir() if path.is_symlink()]
        pattern = rf"(?<![\w-])({'|'.join(map(re.escape, links))})(?![\w-]|\.\w)"
        exempt = [f":!{name}" for name in (*WITH_OLD_PATHS, *(ROOT / "scripts/lint/older").read_text().split())]
        done = subprocess.run(["git", "grep", "--untracked", "-nIoP", pattern, "--", *exempt], cwd=ROOT, capture_output=True,
                              text=True, check=False)
        self.assertEqual(done.returncode, 1, f"name the link's target, or `tests/run NAME`:\n{done.stdout}{done.stderr}")

    def test_the_launcher_lists_its_programs_and_rejects_other_names(self):
        self.assertEqual([name for name, path in PROGRAMS.items() if not path.is_file()], [])
        done = subprocess.run([LAUNCHER, "no-such-test"], capture_output=True, text=True, check=False)
        self.assertEqual(done.returncode, 2)
        self.assertIn("operator-actions", done.stderr)

    def test_imports_of_the_package_resolve_without_editing_the_path(self):
        """Some programs run only in `scripts/check --full`, or in benchmarks."""
        for file in python_sources():
            with self.subTest(file=file):
                self.assertNotIn("sys.path", file.read_text())
                for node in ast.walk(ast.parse(file.read_text())):
                    if isinstance(node, ast.ImportFrom) and (node.module or "").split(".")[0] == "system":
                        is_package = (ROOT / "tests" / node.module.replace(".", "/")).is_dir()
                        names = [f"{node.module}.{alias.name}" for alias in node.names] if is_package else [node.module]
                        self.assertEqual([name for name in names if not is_module(name)], [])


if __name__ == "__main__":
    unittest.main()
