//! A panic in any thread aborts the process. Other threads would wait for it forever, whereas an abort is an ordinary
//! crash that the journals recover from.

pub(super) fn abort_on_panic() {
    let previous_hook = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        previous_hook(panic);
        tracing::error!(
            event = "panic",
            "A thread panicked. Aborting the process; the broker recovers its logs at the next start"
        );
        std::process::abort();
    }));
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt;
    use std::process::Command;

    use nix::sys::signal::Signal;

    const INSIDE: &str = "THALWEG_TEST_PANIC";

    #[test]
    fn a_panic_outside_the_shards_aborts_the_process() {
        if std::env::var_os(INSIDE).is_some() {
            super::abort_on_panic();
            let _ = std::thread::spawn(|| panic!("on purpose")).join();
            return;
        }
        let name = "broker::panics::tests::a_panic_outside_the_shards_aborts_the_process";
        let child = Command::new(std::env::current_exe().unwrap())
            .args([name, "--exact", "--nocapture"])
            .env(INSIDE, "1")
            .output()
            .unwrap();
        assert_eq!(child.status.signal(), Some(Signal::SIGABRT as i32));
        assert!(String::from_utf8_lossy(&child.stderr).contains("on purpose"));
    }
}
