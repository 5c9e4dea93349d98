//! Support for timing tests on machines that occasionally stall.

use std::io::{self, Write};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use super::ms;

/// A stall of this length can explain a wrong time measurement.
const NOTICEABLE: Duration = ms(5);

/// Runs a timing test once. A failure without a stall is final. A failure during a stall is inconclusive, and is reported
/// in the line that `scripts/check` counts as a skipped test.
pub fn skip_on_stall(test: impl FnOnce()) {
    let watch = Watch::begin();
    let outcome = catch_unwind(AssertUnwindSafe(test));
    let longest = watch.end();
    let Err(failure) = outcome else { return };
    if longest < NOTICEABLE {
        resume_unwind(failure);
    }
    let message =
        failure.downcast_ref::<String>().map(String::as_str).or(failure.downcast_ref::<&str>().copied());
    let message = message.unwrap_or_default().replace('\n', " ");
    let name = thread::current().name().unwrap_or_default().to_owned();
    let line = format!(
        "\nskipped {name}: {name} failed while the machine stalled for {longest:.0?}: {message:.200}\n"
    );
    // The test harness captures `eprintln!`.
    io::stderr().write_all(line.as_bytes()).unwrap();
}

/// Detects stalls with a thread that wakes every millisecond and records when it was late.
struct Watch {
    done: Sender<()>,
    thread: JoinHandle<Duration>,
}

impl Watch {
    fn begin() -> Self {
        let (done, ended) = channel();
        let thread = thread::spawn(move || {
            let mut longest = Duration::ZERO;
            loop {
                let asleep = Instant::now();
                let woken = ended.recv_timeout(ms(1));
                longest = longest.max(asleep.elapsed());
                if woken != Err(RecvTimeoutError::Timeout) {
                    return longest;
                }
            }
        });
        Self { done, thread }
    }

    fn end(self) -> Duration {
        drop(self.done);
        self.thread.join().unwrap()
    }
}
