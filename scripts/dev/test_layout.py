"""The commands of the repository load, and the system tests form one package."""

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

WITH_USAGE = ("cluster", "cluster-tools", "crash", "failing-disks", "from-env", "kafka4", "kraft", "kraft-admin",
              "kraft-directories", "kraft-secured", "kraft-tools", "ktls", "limits", "maintenance", "run-page", "secured",
              "shared-reads", "siege", "startup")


def python_sources():
    listed = subprocess.check_output(["git", "ls-files", "-co", "--exclude-standard", "tests/system", "benches/drivers",
                                      "packaging/train.py"], cwd=ROOT, text=True)
    files = [ROOT / name for name in listed.splitlines() if (ROOT / name).is_file()]
    return [file for file in files if file.suffix == ".py" or file.read_bytes().startswith(b"#!/usr/bin/env python")]


def is_module(name):
    path = ROOT / "tests" / name.replace(".", "/")
    return path.with_suffix(".py").is_file() or (path / "__init__.py").is_file()


class Layout(unittest.TestCase):
    def test_every_python_command_with_options_prints_its_usage(self):
        """Other commands would take --help for an argument, and `migration` needs the Python clients to load."""
        environment = {name: value for name, value in os.environ.items() if name != "PYTHONPATH"}
        commands = {file: [file] for file in python_sources() if ROOT / "benches" in file.parents and os.access(file, os.X_OK)}
        commands |= {PROGRAMS[name]: [LAUNCHER, name] for name in WITH_USAGE}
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
