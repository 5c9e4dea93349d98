//! A status line on stderr that is redrawn in place. It is shown only if stderr is a terminal.

use std::cell::RefCell;
use std::io::{self, IsTerminal, Write};

use crate::terminal::size_of;

#[derive(Debug, Default)]
pub struct StatusLine {
    shown: RefCell<String>,
}

impl StatusLine {
    pub fn open() -> Option<Self> {
        io::stderr().is_terminal().then(Self::default)
    }

    pub fn show(&self, text: &str) {
        *self.shown.borrow_mut() = text.to_owned();
        write("", text);
    }

    /// Prints a permanent line above the status line.
    pub fn say(&self, text: &str) {
        write(&format!("{text}\n"), &self.shown.borrow());
    }

    pub fn clear(&self) {
        self.show("");
    }
}

/// Truncates `text` to the terminal's width, because a wrapped part would survive the next redraw.
fn write(before: &str, text: &str) {
    let (columns, _) = size_of(io::stderr());
    let text: String = text.chars().take(columns - 1).collect();
    // If the terminal is gone, there is nowhere to report the error.
    drop(io::stderr().write_all(format!("\r\x1b[K{before}{text}").as_bytes()));
}
