"""scripts/check runs, skips, counts and records its steps correctly, in a repository whose tools and tests are stand-ins."""

import json
import os
import re
import runpy
import shutil
import subprocess
import tempfile
import unittest
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
TOOL = runpy.run_path(str(ROOT / "scripts/dev/slow-steps"))
Checkout, TABLE = TOOL["Checkout"], TOOL["TABLE"]
SLOW = list(Checkout(ROOT).steps)
FAST = ["format", "build", "kcat", "crash-short", "lint", "links", "workflow", "dependencies", "test", "api", "doc",
        "simulation-short", "musl"]
SHARES = ["library", "benches simulation"]
STAND_INS = ["target/checked/thalweg-simulation", "packaging/compile",
             *(f"bin/{name}" for name in ("cc", "c++", "make", "rustup", "kcat", "openssl", "shellcheck", "curl")),
             *(f"scripts/dev/{name}"
               for name in ("crates", "dependencies", "doc", "features", "links", "lint-scripts", "public-api"))]


class Check(unittest.TestCase):
    """Every slow step has passed, and then the file that `crash` covers has changed."""

    def setUp(self):
        self.root = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.script("tests/run", 'eval "${TEST_DOES:-}"')
        self.script("bin/cargo", 'exit "${CARGO_EXITS:-0}"')
        self.script("scripts/dev/install-linter", "echo true")
        for name in STAND_INS:
            self.script(name, "")
        for test in ROOT.glob("scripts/dev/test_*.py"):
            (self.root / test.relative_to(ROOT)).touch()
        for name in ("scripts/check", "scripts/dev/slow-steps"):
            shutil.copy(ROOT / name, self.root / name)
        steps = "".join(f"{step} = {json.dumps(f'src/{step}')}\n" for step in SLOW)
        (self.root / TABLE).write_text(f"shared = []\nwithout-slow-step = []\nshares = {SHARES}\n[steps]\n{steps}")
        (self.root / ".gitignore").write_text("target\n")
        subprocess.run(["git", "init", "-q"], cwd=self.root, check=True)
        self.checkout = Checkout(self.root)
        self.checkout.store(dict.fromkeys(SLOW, self.checkout.hash("crash")))
        self.script("src/crash", "")

    def script(self, name, text):
        path = self.root / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(f"#!/bin/sh\n{text}\n")
        path.chmod(0o755)

    def check(self, *arguments, code=0, **variables):
        environment = {"PATH": f"{self.root / 'bin'}:{os.environ['PATH']}", "HOME": os.environ["HOME"], **variables}
        done = subprocess.run([self.root / "scripts/check", *arguments], env=environment, capture_output=True, text=True)
        self.assertEqual((done.returncode, done.stderr), (code, ""), done.stdout)
        return done.stdout.splitlines()

    def is_recorded(self):
        return self.checkout.passed().get("crash") == self.checkout.hash("crash")

    def test_without_ci_only_the_tests_run_and_the_last_lines_name_the_rest(self):
        lines = self.check()
        self.assertEqual([line.split()[1] for line in lines if line.startswith("ok ")], ["build", "test", "kcat", "crash-short"])
        self.assertIn("CI=true scripts/check", lines[-2])
        self.assertEqual(lines[-1], "4 passed, 0 failed")
        self.assertFalse(self.is_recorded())
        self.assertEqual(self.check(code=1, TEST_DOES="exit 1")[-1], "2 passed, 2 failed")
        self.assertEqual(self.check(code=1, CARGO_EXITS="1")[-1], "0 passed, 1 failed")

    def test_ci_runs_the_fast_steps_and_the_changed_one_and_counts_the_others_as_skipped(self):
        table = self.root / TABLE
        table.write_text(table.read_text().replace(str(SHARES), "['crash']"))
        git = ["git", "-c", "user.name=t", "-c", "user.email=t@example.com", "-c", "commit.gpgsign=false"]
        subprocess.run([*git, "commit", "-q", "--allow-empty", "-m", "first"], cwd=self.root, check=True)
        lines = self.check(CI="true")
        self.assertEqual([line.split()[1] for line in lines if line.startswith("ok ")], [*FAST, "crash"])
        skipped = [line.split()[1].rstrip(":") for line in lines if line.startswith("skipped ")]
        self.assertCountEqual(skipped, [*(set(SLOW) - {"crash"}), "upgrade", "fuzz", "packages"])
        self.assertEqual(lines[-1], f"{len(FAST) + 1} passed, 0 failed, {len(skipped)} skipped")
        self.assertTrue(self.is_recorded())

    def test_continuous_integration_also_runs_the_share_that_the_commit_selects(self):
        seen = set()
        while len(seen) < len(SHARES):
            git = ["git", "-c", "user.name=t", "-c", "user.email=t@example.com", "-c", "commit.gpgsign=false"]
            subprocess.run([*git, "commit", "-q", "--allow-empty", "-m", "next"], cwd=self.root, check=True)
            share = tuple(self.checkout.share())
            if share not in seen:
                seen.add(share)
                ran = {line.split()[1] for line in self.check(CI="true") if line.startswith("ok ")}
                self.assertEqual(ran - {*FAST, "crash"}, set(share))

    def test_the_full_check_resumes_after_the_steps_that_passed_on_the_same_files(self):
        def started(*arguments, code=0, fails="none"):
            (self.root / "target/started").write_text("")
            self.check("--full", *arguments, "crash", "library", code=code,
                       TEST_DOES=f'echo "$1" >>target/started; [ "$1" != {fails} ]')
            return (self.root / "target/started").read_text().split()

        self.assertEqual(started(code=1, fails="library"), ["crash", "library"])
        self.assertEqual(started("--resume"), ["library"])
        self.assertEqual(started("--resume"), [])
        self.assertEqual(started(code=1, fails="crash"), ["crash", "library"])
        self.assertEqual(started("--resume"), ["crash"])
        self.script("any/other/file", "")
        self.assertEqual(started("--resume"), ["crash", "library"])

    def test_the_list_from_which_the_workflow_makes_its_jobs_has_every_step(self):
        steps = set(re.findall(r"\bwanted ([a-z0-9-]+) &&", (ROOT / "scripts/check").read_text()))
        self.assertCountEqual(self.check("--list"), steps | {"build", "clients"})

    def test_a_named_step_runs_although_it_is_recorded_and_its_failure_removes_the_record(self):
        self.checkout.record("crash", self.checkout.hash("crash"))
        self.assertEqual(self.check("crash", code=1, TEST_DOES="exit 1")[-1], "1 passed, 1 failed")
        self.assertFalse(self.is_recorded())

    def test_a_step_is_recorded_only_if_all_its_tests_ran_on_the_current_code(self):
        cases = [({"TEST_DOES": "echo needs root; exit 77"}, 0, "1 passed, 0 failed, 1 skipped"),
                 ({"TEST_DOES": "echo skipped one: needs root"}, 0, "2 passed, 0 failed, 1 skipped"),
                 ({"THALWEG_SERVER": "/another/server"}, 0, "2 passed, 0 failed"),
                 ({"CARGO_EXITS": "1"}, 1, "1 passed, 1 failed"),
                 ({"TEST_DOES": "echo edit >>src/crash"}, 0, "2 passed, 0 failed")]
        before = self.checkout.passed()
        for variables, code, summary in cases:
            with self.subTest(variables):
                self.assertEqual(self.check("crash", code=code, **variables)[-1], summary)
                self.assertEqual(self.checkout.passed(), before)


if __name__ == "__main__":
    unittest.main()
