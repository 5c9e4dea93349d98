"""scripts/dev/interface reports each kind of break, and accepts compatible changes. It also notices if rustdoc's pages change."""

import runpy
import tempfile
import unittest
from pathlib import Path

from built_library import Library

TOOL = runpy.run_path(str(Path(__file__).with_name("interface")))
# Released source, changed source, and the declaration that is then missing.
CASES = [
    ("pub fn f() {}", "", "fn f()"),
    ("pub fn f() {}", "#[doc(hidden)] pub fn f() {}", "fn f()"),
    ("pub fn f(a: u8) {}", "pub fn f(a: u16) {}", "fn f(u8)"),
    ("pub struct S; impl S { pub fn f(&self) {} }", "pub struct S; impl S { pub fn f(&mut self) {} }", "fn f(&self)"),
    ("pub struct S { pub a: u8 }", "pub struct S { pub a: u8, pub b: u8 }", "struct S { a: u8, }"),
    ("pub struct S { pub a: u8, b: u8 }", "pub struct S { pub a: i8, b: u8 }", "a: u8"),
    ("pub struct S(u8);", "pub struct S(std::cell::RefCell<std::panic::AssertUnwindSafe<u8>>);", "impl Sync for S"),
    ("#[derive(Clone)] pub struct S;", "pub struct S;", "impl Clone for S"),
    ("pub enum E { A }", "pub enum E { A, B }", "enum E { A, }"),
    ("#[non_exhaustive] pub enum E { A, B }", "#[non_exhaustive] pub enum E { A }", "B"),
    ("#[non_exhaustive] pub enum E { A { a: u8 } }", "#[non_exhaustive] pub enum E { A { a: u8, b: u8 } }", "A { a: u8, }"),
    ("pub trait T { fn f(); }", "pub trait T { const C: u8; fn f(); }", "requires f"),
    ("#[doc(no_inline)] pub use std::time::Duration;", "", "use Duration"),
    ("#[doc(hidden)] pub fn f() {}", "", None),
    ("pub fn f(a: u8) {} pub const C: u8 = 1;", "pub fn f(b: u8) {} pub const C: u8 = 2; pub fn g() {}", None),
    ("#[non_exhaustive] pub enum E { A }", "#[non_exhaustive] pub enum E { A, B }", None),
    ("pub struct S { a: u8 }", "pub struct S { a: u8, pub b: u8 } impl S { pub fn f() {} }", None),
    ("pub trait T { fn f(); }", "pub trait T { fn f(); fn g() {} }", None),
]


def documented(side):
    with tempfile.NamedTemporaryFile("w", suffix=".rs") as source:
        print(*(f"pub mod m{number} {{ {case[side]} }}" for number, case in enumerate(CASES)), file=source, flush=True)
        return TOOL["documented"]([Library("sample", Path(source.name))])


class Interface(unittest.TestCase):
    def test_exactly_the_incompatible_changes_are_reported(self) -> None:
        missing = TOOL["missing"](documented(0), documented(1))
        for number, (released, changed, expected) in enumerate(CASES):
            with self.subTest(released=released, changed=changed):
                found = [line.partition(": ")[2] for line in missing if line.split(":")[2] == f"m{number}"]
                self.assertTrue(expected in found if expected else not found, found)


if __name__ == "__main__":
    unittest.main()
