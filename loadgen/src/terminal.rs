//! A full-screen terminal: the alternate screen, unbuffered key input, and restoring the original state at the end.
//!
//! This needs only a few escape sequences, while a library for it would take a twentieth of the project's build time.

use std::io::{self, IsTerminal, Read, Write};
use std::os::fd::AsFd;
use std::sync::Mutex;
use std::time::Duration;

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use rustix::termios::{
    LocalModes, OptionalActions, SpecialCodeIndex, Termios, tcgetattr, tcgetwinsize, tcsetattr,
};

/// Switches to the alternate screen, hides the cursor and disables line wrapping.
const ENTER: &str = "\x1b[?1049h\x1b[?25l\x1b[?7l\x1b[2J";
const LEAVE: &str = "\x1b[?7h\x1b[?25h\x1b[?1049l";

/// The original terminal settings, while they are changed. It is a static because the panic hook needs it too.
static BEFORE: Mutex<Option<Termios>> = Mutex::new(None);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Style {
    Plain,
    Bold,
    Dim,
    Reversed,
    Red,
    Green,
    Yellow,
    Magenta,
    Cyan,
}

impl Style {
    fn code(self) -> u8 {
        match self {
            Style::Plain => 0,
            Style::Bold => 1,
            Style::Dim => 2,
            Style::Reversed => 7,
            Style::Red => 31,
            Style::Green => 32,
            Style::Yellow => 33,
            Style::Magenta => 35,
            Style::Cyan => 36,
        }
    }
}

/// A line of styled text spans.
#[derive(Clone, Debug, Default)]
pub struct Line(Vec<(Style, String)>);

impl Line {
    pub fn of(style: Style, text: impl Into<String>) -> Self {
        Self::default().then(style, text)
    }

    pub fn then(mut self, style: Style, text: impl Into<String>) -> Self {
        self.0.push((style, text.into()));
        self
    }

    /// The line's text without styles.
    #[cfg(test)]
    pub fn text(&self) -> String {
        self.0.iter().map(|(_, text)| text.as_str()).collect()
    }

    /// Writes the first `width` characters. Control characters are shown as question marks, so that the
    /// terminal does not interpret them.
    fn write(&self, width: usize, out: &mut String) {
        let mut left = width;
        for (style, text) in &self.0 {
            *out += &format!("\x1b[0;{}m", style.code());
            for character in text.chars().take(left) {
                out.push(if character.is_control() { '?' } else { character });
                left -= 1;
            }
        }
        *out += "\x1b[0m\x1b[K";
    }
}

/// Keeps the terminal in full-screen mode until it is dropped.
#[derive(Debug)]
pub struct Terminal(());

impl Terminal {
    /// # Errors
    /// If stdin or stdout is not a terminal, or its settings cannot be changed.
    pub fn open() -> io::Result<Self> {
        if !io::stdout().is_terminal() || !io::stdin().is_terminal() {
            return Err(io::Error::other("--live needs a terminal; omit it to get a progress line"));
        }
        let before = tcgetattr(io::stdin())?;
        let mut keys = before.clone();
        keys.local_modes -= LocalModes::ICANON | LocalModes::ECHO | LocalModes::ISIG;
        keys.special_codes[SpecialCodeIndex::VMIN] = 0;
        keys.special_codes[SpecialCodeIndex::VTIME] = 0;
        tcsetattr(io::stdin(), OptionalActions::Now, &keys)?;
        if let Ok(mut stored) = BEFORE.lock() {
            *stored = Some(before);
        }
        let previous_hook = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            // Otherwise the panic message would disappear with the alternate screen.
            restore();
            previous_hook(panic);
        }));
        let terminal = Self(());
        io::stdout().write_all(ENTER.as_bytes())?;
        io::stdout().flush()?;
        Ok(terminal)
    }

    /// Draws the lines that `lines` returns for the terminal's columns and rows.
    ///
    /// # Errors
    /// If the terminal is gone.
    pub fn draw(&self, lines: impl FnOnce(usize, usize) -> Vec<Line>) -> io::Result<()> {
        let (columns, rows) = size_of(io::stdout());
        let mut out = String::from("\x1b[H");
        for (number, line) in lines(columns, rows).iter().take(rows).enumerate() {
            out += if number == 0 { "" } else { "\r\n" };
            line.write(columns, &mut out);
        }
        out += "\x1b[J";
        io::stdout().write_all(out.as_bytes())?;
        io::stdout().flush()
    }

    /// Keys pressed within `timeout`; the first ends the wait.
    ///
    /// # Errors
    /// If the terminal cannot be read.
    pub fn keys(&self, timeout: Duration) -> io::Result<Vec<u8>> {
        let stdin = io::stdin();
        let mut ready = [PollFd::new(stdin.as_fd(), PollFlags::POLLIN)];
        let timeout = PollTimeout::try_from(timeout).unwrap_or(PollTimeout::MAX);
        match poll(&mut ready, timeout) {
            Ok(0) | Err(nix::errno::Errno::EINTR) => return Ok(Vec::new()),
            Ok(_) => (),
            Err(error) => return Err(error.into()),
        }
        let mut keys = [0; 64];
        let read = stdin.lock().read(&mut keys)?;
        Ok(keys[..read].to_vec())
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        restore();
    }
}

/// Columns and rows of a terminal.
fn size_of(terminal: impl AsFd) -> (usize, usize) {
    let size = tcgetwinsize(terminal).map_or((0, 0), |size| (size.ws_col, size.ws_row));
    // Some terminals report a size of 0.
    if size.0 == 0 || size.1 == 0 { (80, 24) } else { (usize::from(size.0), usize::from(size.1)) }
}

/// Restores the original terminal settings, if they were changed.
fn restore() {
    let before = BEFORE.lock().ok().and_then(|mut before| before.take());
    if let Some(before) = before {
        let mut out = io::stdout();
        // If the terminal is gone, there is nowhere to report the error.
        drop(out.write_all(LEAVE.as_bytes()).and_then(|()| out.flush()));
        let _ = tcsetattr(io::stdin(), OptionalActions::Now, &before);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_is_truncated_to_the_width_and_control_characters_are_replaced() {
        let line = Line::of(Style::Bold, "ab\x1b[2J").then(Style::Red, "red");
        let mut out = String::new();
        line.write(8, &mut out);
        assert_eq!(out, "\x1b[0;1mab?[2J\x1b[0;31mre\x1b[0m\x1b[K");
    }
}
