//! Measures appends: when the last one was, and their recent rates. Pure.

use std::cell::Cell;
use std::time::Duration;

use thalweg_engine_io::io::Monotonic;

use crate::bounds::LOAD_WINDOW;

/// Appends per second.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Rates {
    pub bytes: f64,
    pub batches: f64,
}

/// The appends of one shard, to one disk or to all.
#[derive(Default)]
pub struct Load {
    last_append: Cell<Option<Monotonic>>,
    /// The current window: its start, and the bytes and batches appended since.
    window: Cell<(Monotonic, u64, u64)>,
    /// Of the previous window.
    rates: Cell<Rates>,
}

impl Load {
    #[inline]
    pub fn note_append(&self, bytes: usize, now: Monotonic) {
        self.last_append.set(Some(now));
        let (began, before, batches) = self.window.get();
        let (passed, bytes, batches) = (now.since(began), before + bytes as u64, batches + 1);
        if passed < LOAD_WINDOW {
            return self.window.set((began, bytes, batches));
        }
        let seconds = passed.as_secs_f64();
        self.rates.set(Rates { bytes: bytes as f64 / seconds, batches: batches as f64 / seconds });
        self.window.set((now, 0, 0));
    }

    /// The time since the last append.
    pub fn quiet_for(&self, now: Monotonic) -> Duration {
        self.last_append.get().map_or(Duration::MAX, |at| now.since(at))
    }

    /// The rates of the last window that had appends.
    pub fn rates(&self) -> Rates {
        self.rates.get()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rates_are_those_of_the_last_whole_window() {
        let (load, step) = (Load::default(), LOAD_WINDOW / 10);
        assert_eq!(load.quiet_for(Monotonic(0)), Duration::MAX);
        (1..=15).for_each(|number| load.note_append(1000, Monotonic(0).after(step * number)));
        let batches = 1.0 / step.as_secs_f64();
        assert_eq!(load.rates(), Rates { bytes: 1000.0 * batches, batches });
        assert_eq!(load.quiet_for(Monotonic(0).after(step * 17)), 2 * step);
    }
}
