"""The table of steps fits the repository, and a slow step is due exactly when a file that it covers has changed."""

import subprocess
import tempfile
import tomllib
import unittest
from pathlib import Path

from steps import RECORD, ROOT, SIZES, TABLE, Checkout


class Table(unittest.TestCase):
    checkout = Checkout(ROOT)
    patterns = sorted({*checkout.groups["@no-slow-step"]}.union(*map(checkout.patterns, checkout.slow)))

    def test_every_pattern_matches_a_file(self):
        self.assertEqual([pattern for pattern in self.patterns if not self.checkout.files([pattern])], [], f"correct {TABLE}")

    def test_every_source_directory_of_the_product_is_covered(self):
        members = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["members"]
        crates = [member for member in members if not member.startswith(("benches", "tests/"))]
        sources = {Path(name) for name in self.checkout.files([f"{crate}/src/**/*.rs" for crate in crates])}
        self.assertGreater(len(sources), 100)
        missing = {path.parent for path in sources - set(map(Path, self.checkout.files(self.patterns)))}
        product = sorted(str(path) for path in missing if not any(part.endswith("tests") for part in path.parts))
        self.assertEqual(product, [], f"add these to a step in {TABLE}, or to `no-slow-step`")

    def test_every_entry_has_a_size_needs_only_earlier_steps_and_has_a_share_if_it_is_slow(self):
        earlier = set()
        for name, step in self.checkout.steps.items():
            self.assertIn(step.size, SIZES, name)
            self.assertLessEqual(set(step.needs.split()), earlier, name)
            self.assertEqual(bool(step.share), bool(step.covers), name)
            earlier.add(name)

    def test_the_commands_pass_shellcheck_and_hide_no_failure(self):
        self.assertEqual([name for name, step in self.checkout.steps.items() if "&&" in step.run], [])
        functions = "".join(f"step_{name}() (\n{step.run}\n)\n" for name, step in self.checkout.steps.items())
        script = f"full=$1 work=$2 target=$3 other_programs=$4\n. scripts/dev/step.sh\n{functions}"
        # These codes are about code in single quotes, variables of a subshell, and optional arguments.
        subprocess.run(["shellcheck", "-xs", "bash", "-e", "SC2016,SC2030,SC2031,SC2119", "-"], input=script, text=True, cwd=ROOT,
                       check=True)

    def test_a_change_on_the_path_of_a_request_makes_the_crash_and_cluster_steps_due(self):
        path = {"server/src/connection/serve.rs", "server/src/dispatch/mod.rs", "server/src/api/k00_produce/mod.rs",
                "crates/protocol/src/batch/produced.rs", "broker/runtime/src/shard.rs", "engine/journal/src/journal/writer.rs"}
        for step in ("crash", "cluster", "kraft"):
            self.assertEqual(path - set(self.checkout.files(self.checkout.patterns(step))), set(), step)


class Record(unittest.TestCase):
    """Step `a` covers the directory a/, and has passed. Step `b` has never run."""

    def setUp(self):
        self.root = Path(self.enterContext(tempfile.TemporaryDirectory()))
        table = ('groups.every-slow-step = "shared"\n'
                 'a = { run = "", limit = 1, covers = "a" }\nb = { run = "", limit = 1, covers = "b/*.rs" }\n')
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
        return [name for name in self.checkout.slow if self.checkout.passed().get(name) != self.checkout.hash(name)]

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
