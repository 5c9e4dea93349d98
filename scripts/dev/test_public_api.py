"""scripts/dev/public-api rejects each kind of incompatible change of a small crate, and accepts compatible ones."""

import runpy
import subprocess
import tempfile
import unittest
from pathlib import Path

API = runpy.run_path(str(Path(__file__).resolve().with_name("public-api")))

RELEASED = """
mod inner { #[derive(Clone, Debug)] pub struct Handle { id: u32 } }
pub use inner::Handle;
pub mod log { pub const LIMIT: usize = 1; pub const fn size(bytes: &[u8]) -> usize { 0 } }
impl Handle { pub async fn read(&self, offset: i64) -> Option<Vec<u8>> { None } }
impl Iterator for Handle { type Item = u8; fn next(&mut self) -> Option<u8> { None } }
pub struct Entry { pub offset: i64 }
#[non_exhaustive] pub struct Options { pub shards: u16 }
pub enum Lane { Durable, Cached(u8), Named { name: u8 } }
#[non_exhaustive] pub enum Mode { Plain }
pub trait Driver { fn submit(&self); fn name(&self) -> u8 { 0 } }
pub fn open<T: Clone>(value: T) -> Handle { loop {} }
pub struct Cursor<'a> { bytes: &'a [u8] }
#[doc(hidden)] pub const OLD_LIMIT: usize = 1;
"""

# The text to replace, its replacement, and a part of the fact that breaks.
INCOMPATIBLE = [
    ("pub const LIMIT: usize = 1;", "", "const log::LIMIT"),
    ("pub mod log", "pub mod logs", "item log"),
    ("#[doc(hidden)] pub const OLD_LIMIT: usize = 1;", "", "const OLD_LIMIT"),
    ("pub struct Cursor<'a>", "pub type Cursor = Reader<'static>; pub struct Reader<'a>", "struct Cursor"),
    ("pub use inner::Handle", "use inner::Handle", "item Handle"),
    ("pub async fn read", "pub async fn fetch", "fn Handle::read"),
    ("pub async fn read", "pub(crate) async fn read", "fn Handle::read"),
    ("pub async fn read", "pub fn read", "async fn Handle::read"),
    ("read(&self", "read(&mut self", "fn Handle::read"),
    ("offset: i64) ->", "offset: i64, more: bool) ->", "fn Handle::read"),
    ("Option<Vec<u8>>", "Option<Vec<i8>>", "fn Handle::read"),
    ("pub const fn size", "pub fn size", "is const"),
    ("T: Clone", "T: Clone + Send", "fn open"),
    ("pub offset: i64", "pub offset: u64", "field Entry.offset"),
    ("pub offset: i64", "pub offset: i64, pub gap: u32", "literal Entry"),
    ("pub offset: i64", "pub offset: i64, gap: u32", "literal Entry"),
    ("pub struct Entry", "#[non_exhaustive] pub struct Entry", "literal Entry"),
    ("Durable,", "Durable, Remote,", "enum Lane has exactly"),
    ("Cached(u8)", "Cached(u8, u8)", "literal Lane::Cached"),
    ("name: u8 }", "name: u8, more: u8 }", "literal Lane::Named"),
    ("Mode { Plain }", "Mode { Other }", "variant Mode::Plain"),
    ("fn submit(&self);", "fn submit(&self); fn flush(&self);", "requires only"),
    ("-> u8 { 0 } }", "-> u8; }", "requires only"),
    ("fn submit(&self);", "fn submit(&self); fn each<T>(&self) {}", "dyn compatible"),
    ("trait Driver", "trait Driver: Send", "trait Driver"),
    ("Clone, Debug", "Debug", "Handle implements Clone"),
    ("id: u32", "id: std::rc::Rc<u32>", "Handle implements Send"),
    ("id: u32", "id: std::cell::Cell<u32>", "Handle implements Sync"),
    ("type Item = u8; fn next(&mut self) -> Option<u8>", "type Item = i8; fn next(&mut self) -> Option<i8>", "::Item"),
]

COMPATIBLE = [
    [
        ("pub shards: u16", "pub shards: u16, pub more: u8"),
        ("Mode { Plain }", "Mode { Plain, KRaft }"),
        ("id: u32", "id: u64, more: u8"),
    ],
    [("fn submit(&self);", "fn submit(&self) {} fn flush(&self) {}"), ("Clone, Debug", "Clone, Debug, Default")],
    [("inner", "moved"), ("bytes: &[u8]", "data: &[u8]"), ("pub mod log {", "pub mod log { pub fn more() {}")],
    [("pub use inner::Handle;", "pub use inner::Handle; pub mod A { pub use crate::Handle; }")],
    [("Handle", "Access"), ("pub use inner::Access;", "pub use inner::Access; #[deprecated] pub type Handle = Access;")],
    [("pub struct Cursor<'a>", "#[doc(hidden)] pub type Cursor<'a> = Reader<'a>; pub struct Reader<'a>")],
    [
        ("pub const LIMIT: usize = 1;", "#[doc(hidden)] pub use crate::old::*;"),
        ("pub mod log {", "mod old { #[deprecated] pub const LIMIT: usize = 1; } pub mod log {"),
        ("impl Handle {", "#[doc(hidden)] impl Handle {"),
    ],
]


def document(source):
    with tempfile.NamedTemporaryFile("w", suffix=".rs") as file:
        file.write(source)
        file.flush()
        return API["rustdoc"](API["Library"]("sample", Path(file.name)))


class PublicApi(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.baseline = API["encode"](API["Api"](document(RELEASED), set()).facts())

    def broken(self, replacements):
        source = RELEASED
        for old, new in replacements:
            self.assertIn(old, source)
            source = source.replace(old, new)
        return API["broken"](self.baseline, document(source))

    def test_each_incompatible_change_is_named(self):
        for old, new, fact in INCOMPATIBLE:
            with self.subTest(old=old, new=new):
                self.assertIn(fact, "\n".join(self.broken([(old, new)])))

    def test_items_are_compared_in_the_internal_crate_that_they_have_moved_to(self):
        for old, new, fact in [("", "", None), INCOMPATIBLE[0]]:
            with self.subTest(old=old), tempfile.TemporaryDirectory() as work:
                lower, upper = Path(work, "lower.rs"), Path(work, "upper.rs")
                lower.write_text(RELEASED.replace(old, new))
                upper.write_text("pub use lower::*;")
                options = ["--crate-type=lib", "--edition=2024", "--emit=metadata", "--cap-lints=allow", "--out-dir", work]
                subprocess.run(["rustc", *options, lower], cwd=API["ROOT"], check=True)
                crates = [("sample", upper, [f"--extern=lower={work}/liblower.rmeta"]), ("lower", lower)]
                found = API["broken"](self.baseline, API["merged"]([API["rustdoc"](API["Library"](*it)) for it in crates]))
                self.assertTrue(fact in "\n".join(found) if fact else not found, found)

    def test_a_hidden_module_keeps_its_released_items_and_gains_none(self):
        released = {"item log", "fn log::Log::end(self: &Self) -> i64"}
        shown = {"item logs", "fn Engine::select() -> log::Selected"}
        new = {"async fn log::Log::pin(self: &Self)", "log::Pin implements Send", "fn (<'a> log::View<'a>)::len() -> usize"}
        self.assertEqual(API["offered"](released | shown | new, released, "io|log"), released | shown)

    def test_compatible_changes_pass(self):
        for replacements in COMPATIBLE:
            with self.subTest(replacements=replacements):
                self.assertEqual(self.broken(replacements), [])


if __name__ == "__main__":
    unittest.main()
