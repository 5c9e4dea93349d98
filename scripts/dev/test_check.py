"""scripts/check selects, schedules, counts and records steps correctly, in a repository with a small table of its own."""

import os
import shutil
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

from progress import progress
from steps import ROOT, TABLE, Checkout

STEPS = """
groups.every-slow-step = "toolchain"
build = { size = "plain", limit = 60, run = '${BUILD_DOES:-}' }
waiter = { size = "plain", needs = "build", lane = "a", limit = 60, run = 'until [ -e "$work/flag" ]; do sleep 0.1; done' }
setter = { size = "plain", needs = "build", lane = "b", limit = 60, run = 'touch "$work/flag"' }
lint = { limit = 60, run = 'test -e "$work/flag"' }
crash = { needs = "build", covers = "crash.rs", share = 1, limit = [60, 90], run = 'eval "${CRASH_DOES:-}"' }
shared = { covers = "shared.rs", share = 1, limit = 60, run = "" }
hangs = { size = "full", limit = [1, 60], run = '[ "$full" ] || sleep 60' }
"""


class Check(unittest.TestCase):
    def setUp(self):
        self.root = Path(self.enterContext(tempfile.TemporaryDirectory()))
        (self.root / "scripts/dev").mkdir(parents=True)
        for name in ("check", "dev/check.py", "dev/progress.py", "dev/step.sh", "dev/steps.py"):
            shutil.copy(ROOT / "scripts" / name, self.root / "scripts" / name)
        (self.root / TABLE).write_text(STEPS)
        self.checkout = Checkout(self.root)
        self.checkout.git("init", "-q")
        self.checkout.git("-c", "user.name=t", "-c", "user.email=t@example.com", "-c", "commit.gpgsign=false",
                          "commit", "-q", "--allow-empty", "-m", "first")

    def check(self, *arguments, code=0, **variables):
        """Returns the last line, and keeps the output in `said`."""
        environment = {"PATH": os.environ["PATH"], "HOME": os.environ["HOME"], **variables}
        done = subprocess.run([self.root / "scripts/check", *arguments], env=environment, capture_output=True, text=True)
        self.assertEqual((done.returncode, done.stderr), (code, ""), done.stdout)
        self.said = done.stdout
        return done.stdout.splitlines()[-1]

    def test_the_plain_check_runs_its_lanes_at_the_same_time_and_names_the_rest(self):
        self.assertEqual(self.check(), "3 passed, 0 failed")
        self.assertIn("CI=true scripts/check", self.said)
        self.assertEqual(self.check(code=1, BUILD_DOES="false"), "0 passed, 1 failed, 2 skipped")

    def test_ci_runs_the_changed_slow_steps_and_the_share_of_the_commit(self):
        self.assertEqual(self.check(CI="true"), "6 passed, 0 failed, 1 skipped")
        self.assertEqual(list(self.checkout.passed()), ["crash", "shared"])
        (self.root / TABLE).write_text(STEPS.replace("share = 1", "share = 2", 1))
        (selected,) = Checkout(self.root).share()
        (other,) = {"crash", "shared"} - {selected}
        self.assertEqual(self.check(CI="true"), "5 passed, 0 failed, 2 skipped")
        self.assertIn(f"skipped {other}: its files have not changed", self.said)
        self.assertEqual(self.check("--all"), "6 passed, 0 failed, 1 skipped")
        (self.root / f"{other}.rs").write_text("changed")
        self.assertEqual(self.check(CI="true"), "6 passed, 0 failed, 1 skipped")

    def test_a_step_that_exceeds_the_limit_of_its_size_fails(self):
        self.assertEqual(self.check("hangs", code=1), "0 passed, 1 failed")
        self.assertIn("was not done in its time", self.said)
        self.assertEqual(self.check("--full", "hangs"), "1 passed, 0 failed")

    def test_any_failing_command_fails_the_check_and_removes_the_record(self):
        for commands in ("false; true", "false | true", "try false; true", "try false; cannot_run later", "part false; true",
                         "printing ok echo other; true", "without_warnings echo 'warning: '; true"):
            with self.subTest(commands):
                self.checkout.record("crash", self.checkout.hash("crash"))
                self.assertEqual(self.check("crash", code=1, CRASH_DOES=commands), "1 passed, 1 failed")
                self.assertEqual(self.checkout.passed(), {})

    def test_a_step_is_recorded_only_if_all_its_tests_ran_on_the_current_code(self):
        cases = [({"CRASH_DOES": "cannot_run root"}, 0, "1 passed, 0 failed, 1 skipped"),
                 ({"CRASH_DOES": "echo skipped one: needs root"}, 0, "2 passed, 0 failed, 1 skipped"),
                 ({"THALWEG_SERVER": "/another/server"}, 0, "2 passed, 0 failed"),
                 ({"BUILD_DOES": "false"}, 1, "0 passed, 1 failed, 1 skipped"),
                 ({"CRASH_DOES": "echo edit >>crash.rs"}, 0, "2 passed, 0 failed")]
        for variables, code, summary in cases:
            with self.subTest(variables):
                self.assertEqual(self.check("crash", code=code, **variables), summary)
                self.assertEqual(self.checkout.passed(), {})

    def test_the_progress_names_the_crate_that_is_being_compiled_and_why_it_is_slow(self):
        command = ["rustc", "-c", "print(flush=True); input()", "--test", "-C", "opt-level=2"]
        with subprocess.Popen(command, executable=sys.executable, env=os.environ | {"CARGO_PKG_NAME": "large"}, process_group=0,
                              stdin=subprocess.PIPE, stdout=subprocess.PIPE) as compiler:
            compiler.stdout.readline()
            said = progress("   Compiling large\n   Compiling small\n", compiler.pid)
            compiler.communicate(b"\n")
        self.assertIn("2 crates begun; compiling the tests of large (optimised", said)


if __name__ == "__main__":
    unittest.main()
