//! Signal handling. SIGTERM and SIGINT shut the server down cleanly. So does SIGHUP, which a closing terminal
//! sends, unless nohup(1) has set it to be ignored. SIGQUIT is ignored: operators send it to a JVM for a
//! thread dump, and that habit must not stop the server.
//!
//! The signals are blocked in every thread and one thread waits for them, so none interrupts a shard. They
//! reach the first shard as a future that becomes ready. That thread touches no file, so a hung mount cannot
//! delay a shutdown request.

use nix::sys::signal::{SigSet, Signal};
use thalweg_engine_core::reactor::explain_thread_failure;
use thalweg_lifecycle::StopRequest;

/// Blocks the signals in the calling thread and in the threads that it starts later, and starts the thread
/// that waits for them. Call it before any other thread is started.
///
/// # Errors
/// If pthread_sigmask(3) or pthread_create(3) fails.
pub(super) fn listen() -> std::io::Result<StopRequest> {
    let mut signals = SigSet::from_iter([Signal::SIGTERM, Signal::SIGINT, Signal::SIGQUIT]);
    if !ignored(&std::fs::read_to_string("/proc/self/status")?, Signal::SIGHUP) {
        signals.add(Signal::SIGHUP);
    }
    signals.thread_block()?;
    let stop = StopRequest::default();
    let requested = stop.clone();
    let started = std::thread::Builder::new().name("signals".to_owned()).spawn(move || {
        // A second signal does not force an exit, because the shutdown is bounded in time.
        while let Ok(signal) = signals.wait() {
            if signal == Signal::SIGQUIT {
                tracing::warn!(
                    event = "sigquit_ignored",
                    "Ignoring SIGQUIT: Thalweg has no JVM and writes no thread dump"
                );
            } else {
                requested.request(signal.as_str());
            }
        }
    });
    started.map_err(explain_thread_failure)?;
    Ok(stop)
}

/// Whether the process was started with this signal ignored, by the mask `SigIgn` of proc_pid_status(5). A
/// signal that is both blocked and ignored would still be delivered to the waiting thread.
fn ignored(status: &str, signal: Signal) -> bool {
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let mask = mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok()).unwrap_or(0);
    mask & (1 << (signal as u32 - 1)) != 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_ignored_signal_is_found_in_the_mask() {
        let status = "Name:\tx\nSigBlk:\t0000000000000001\nSigIgn:\t0000000000001001\n";
        assert!(ignored(status, Signal::SIGHUP) && ignored(status, Signal::SIGPIPE));
        assert!(!ignored(status, Signal::SIGQUIT) && !ignored("", Signal::SIGHUP));
    }
}
