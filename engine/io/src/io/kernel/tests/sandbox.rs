//! Kernels and sandboxes that refuse system calls, imitated with seccomp.

use std::io;
use std::thread;

use nix::libc::{self, c_long};

use crate::io::{DriverChoice, OpenMode, StartError};
use crate::reactor::Io;

/// Runs `test` on a thread on which each of these system calls fails with the given errno. Threads that it
/// starts inherit that.
fn refusing<T: Send>(calls: &[(c_long, i32)], test: impl FnOnce() -> T + Send) -> T {
    let actions = calls.iter().map(|(call, error)| (*call, libc::SECCOMP_RET_ERRNO | *error as u32));
    with_filter(actions, test)
}

/// Like `refusing`, with any seccomp action for each call.
fn with_filter<T: Send>(
    actions: impl IntoIterator<Item = (c_long, u32)>,
    test: impl FnOnce() -> T + Send,
) -> T {
    let step = |code: u32, skip_unless, k| libc::sock_filter { code: code as u16, jt: 0, jf: skip_unless, k };
    let mut steps = vec![step(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, 0, 0)];
    for (call, action) in actions {
        steps.push(step(libc::BPF_JMP | libc::BPF_JEQ, 1, call as u32));
        steps.push(step(libc::BPF_RET, 0, action));
    }
    steps.push(step(libc::BPF_RET, 0, libc::SECCOMP_RET_ALLOW));
    let filtered = || {
        let program = libc::sock_fprog { len: steps.len() as u16, filter: steps.as_mut_ptr() };
        nix::sys::prctl::set_no_new_privs().unwrap();
        let mode = libc::c_ulong::from(libc::SECCOMP_MODE_FILTER);
        // SAFETY: the program and its steps outlive the call.
        assert_eq!(unsafe { libc::prctl(libc::PR_SET_SECCOMP, mode, &raw const program) }, 0);
        test()
    };
    thread::scope(|scope| scope.spawn(filtered).join().unwrap())
}

#[test]
fn auto_falls_back_to_epoll_and_reports_why_io_uring_failed() {
    for refused in [
        (libc::SYS_io_uring_setup, libc::EPERM),
        (libc::SYS_io_uring_setup, libc::ENOSYS),
        (libc::SYS_io_uring_setup, libc::EINVAL),
        (libc::SYS_io_uring_enter, libc::EPERM),
        (libc::SYS_io_uring_register, libc::EPERM),
    ] {
        refusing(&[refused], || {
            let selected = DriverChoice::Auto.select().unwrap();
            let error = DriverChoice::Uring.select().unwrap_err().to_string();
            assert_eq!((selected.name(), selected.advice()), ("epoll", Some(&*error)));
        });
    }
}

#[test]
fn auto_falls_back_to_epoll_under_a_filter_that_kills_for_io_uring() {
    for call in [libc::SYS_io_uring_setup, libc::SYS_io_uring_enter, libc::SYS_io_uring_register] {
        for action in [libc::SECCOMP_RET_KILL_PROCESS, libc::SECCOMP_RET_KILL_THREAD, libc::SECCOMP_RET_TRAP]
        {
            with_filter([(call, action)], || {
                assert_eq!(DriverChoice::Auto.select().unwrap().name(), "epoll");
                assert!(matches!(DriverChoice::Uring.select(), Err(StartError::Forbidden)));
            });
        }
    }
}

#[test]
fn a_filter_that_kills_for_another_call_does_not_change_the_driver() {
    let select = || DriverChoice::Auto.select().unwrap().name();
    assert_eq!(with_filter([(libc::SYS_reboot, libc::SECCOMP_RET_KILL_PROCESS)], select), select());
}

#[test]
fn auto_does_not_hide_a_locked_memory_limit() {
    let error =
        refusing(&[(libc::SYS_io_uring_setup, libc::ENOMEM)], || DriverChoice::Auto.select().unwrap_err());
    let error = error.with_alternative();
    assert!(error.contains("ulimit -l") && error.contains("io.driver=epoll"), "{error}");
}

/// Returns the file's content after one durable write on the epoll driver.
fn write_durably() -> io::Result<Vec<u8>> {
    let dir = tempfile::tempdir().unwrap();
    let (io, path) = (Io::new(DriverChoice::Epoll.open().unwrap()), dir.path().join("a"));
    io.block_on(async {
        io.open(&path, OpenMode::BufferedCreate).await?.write_at("kept".into(), 0, true).await
    })??;
    std::fs::read(path)
}

#[test]
fn a_durable_write_syncs_separately_where_pwritev2_or_its_flag_is_missing() {
    for missing in [libc::ENOSYS, libc::EOPNOTSUPP] {
        let missing = (libc::SYS_pwritev2, missing);
        assert_eq!(refusing(&[missing], write_durably).unwrap(), b"kept");
        let unsynced = refusing(&[missing, (libc::SYS_fdatasync, libc::EIO)], write_durably);
        assert_eq!(unsynced.unwrap_err().raw_os_error(), Some(libc::EIO));
    }
}

/// After a failed sync, a second one may succeed although the data is lost.
#[test]
fn a_durable_write_that_fails_is_not_repeated() {
    let failed = refusing(&[(libc::SYS_pwritev2, libc::EIO)], write_durably);
    assert_eq!(failed.unwrap_err().raw_os_error(), Some(libc::EIO));
}
