"""The table of slow steps fits the repository, and a step is due exactly when a file that it covers has changed."""

import re
import runpy
import subprocess
import tempfile
import tomllib
import unittest
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
TOOL = runpy.run_path(str(ROOT / "scripts/dev/slow-steps"))
Checkout, TABLE, RECORD = TOOL["Checkout"], TOOL["TABLE"], TOOL["RECORD"]


class Table(unittest.TestCase):
    checkout = Checkout(ROOT)
    patterns = sorted({*checkout.without_slow_step, *(pattern for each in checkout.steps.values() for pattern in each)})

    def test_every_pattern_matches_a_file(self):
        self.assertEqual([pattern for pattern in self.patterns if not self.checkout.files([pattern])], [], f"correct {TABLE}")

    def test_every_source_directory_of_the_product_is_covered(self):
        members = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["members"]
        crates = [member for member in members if not member.startswith(("benches", "tests/"))]
        sources = {Path(name) for name in self.checkout.files([f"{crate}/src/**/*.rs" for crate in crates])}
        self.assertGreater(len(sources), 100)
        missing = {path.parent for path in sources - set(map(Path, self.checkout.files(self.patterns)))}
        product = sorted(str(path) for path in missing if not any(part.endswith("tests") for part in path.parts))
        self.assertEqual(product, [], f"add these to a step in {TABLE}, or to `without-slow-step`")

    def test_every_slow_step_is_a_step_of_the_check(self):
        steps = re.search(r"^order=\((.*?)\)", (ROOT / "scripts/check").read_text(), re.MULTILINE | re.DOTALL)[1].split()
        self.assertEqual(set(self.checkout.steps) - set(steps), set())

    def test_every_slow_step_is_in_exactly_one_share(self):
        self.assertCountEqual([step for share in self.checkout.shares for step in share], self.checkout.steps)

    def test_a_change_on_the_path_of_a_request_makes_the_crash_and_cluster_steps_due(self):
        path = {"server/src/connection/serve.rs", "server/src/dispatch/mod.rs", "server/src/api/k00_produce/mod.rs",
                "crates/protocol/src/batch/produced.rs", "broker/runtime/src/shard.rs", "engine/journal/src/journal/writer.rs"}
        for step in ("crash", "cluster", "kraft"):
            self.assertEqual(path - set(self.checkout.files(self.checkout.steps[step])), set(), step)


class Record(unittest.TestCase):
    """Step `a` covers the directory a/, and has passed. Step `b` has never run."""

    def setUp(self):
        self.root = Path(self.enterContext(tempfile.TemporaryDirectory()))
        table = 'shared = ["shared"]\nwithout-slow-step = []\n[steps]\na = "a"\nb = "b/*.rs"\n'
        for name, text in {TABLE: table, ".gitignore": "*.log", "shared": "", "a/one.rs": "1", "b/two.rs": "2"}.items():
            self.write(name, text)
        self.git("init", "-q")
        self.git("add", ".")
        self.checkout = Checkout(self.root)
        self.assertEqual(self.due(), ["a", "b"])
        self.assertIn("commit", self.checkout.record("a", self.checkout.hash("a")))

    def git(self, *words):
        subprocess.run(["git", *words], cwd=self.root, check=True)

    def write(self, name, text):
        (self.root / name).parent.mkdir(parents=True, exist_ok=True)
        (self.root / name).write_text(text)

    def due(self):
        return [line.split()[0] for line in self.checkout.status() if line.endswith(" due")]

    def test_ignored_and_uncovered_files_leave_a_step_unchanged(self):
        self.write("a/output.log", "x")
        self.write("b/two.rs", "changed")
        self.assertEqual(self.due(), ["b"])

    def test_an_edit_makes_a_step_due_until_it_is_undone(self):
        for name, original in (("a/one.rs", "1"), ("shared", "")):
            self.write(name, "changed")
            self.assertEqual(self.due(), ["a", "b"])
            self.write(name, original)
            self.assertEqual(self.due(), ["b"])

    def test_a_new_file_counts_the_same_before_and_after_it_is_added(self):
        self.write("a/deep/new.rs", "")
        self.assertEqual(self.due(), ["a", "b"])
        self.checkout.record("a", self.checkout.hash("a"))
        self.git("add", ".")
        self.assertEqual(self.due(), ["b"])

    def test_a_renamed_or_removed_file_makes_a_step_due(self):
        renamed = (self.root / "a/one.rs").rename(self.root / "a/other.rs")
        self.assertEqual(self.due(), ["a", "b"])
        renamed.unlink()
        self.assertEqual(self.due(), ["a", "b"])

    def test_a_step_whose_files_changed_while_it_ran_is_not_recorded(self):
        at_start = self.checkout.hash("b")
        self.write("b/two.rs", "changed")
        self.assertIn("not recorded", self.checkout.record("b", at_start))
        self.assertEqual(list(self.checkout.passed()), ["a"])

    def test_a_step_that_failed_is_due_again(self):
        self.checkout.forget("a")
        self.assertEqual(self.due(), ["a", "b"])

    def test_a_merge_conflict_in_the_record_is_no_error(self):
        self.write(RECORD, f"<<<<<<< ours\n{(self.root / RECORD).read_text()}=======\nb 0\n>>>>>>> theirs\n")
        self.assertEqual(self.due(), ["b"])


if __name__ == "__main__":
    unittest.main()
