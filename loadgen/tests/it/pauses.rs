//! Support for timing tests on machines that occasionally stall.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use super::ms;

/// A stall of this length can explain a wrong time measurement.
const NOTICEABLE: Duration = ms(5);
const TRIES: u32 = 10;

/// Runs a timing test that passes on any machine that does not stall. A failure without a stall is final. A
/// failure during a stall is inconclusive, so the test is retried.
pub fn retry_on_stall(test: impl Fn()) {
    for tries_left in (0..TRIES).rev() {
        let watch = Watch::begin();
        let outcome = catch_unwind(AssertUnwindSafe(&test));
        let longest = watch.end();
        match outcome {
            Ok(()) => return,
            Err(failure) if longest < NOTICEABLE || tries_left == 0 => resume_unwind(failure),
            Err(_) => eprintln!("the machine stood still for {longest:?}: once more"),
        }
    }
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
