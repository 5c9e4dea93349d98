//! Parking: the doorbell, deadlines and signals.

use std::net::TcpStream;
use std::os::unix::thread::JoinHandleExt;
use std::thread;
use std::time::Duration;

use nix::libc;
use nix::sys::signal::{SaFlags, SigAction, SigHandler, SigSet, Signal, sigaction};

use super::{Backend, LOOPBACK, assert_undisturbed, driver};
use crate::io::{Driver, ListenOptions, Monotonic, Op, OpId, Park};

on_both_drivers!(
    the_doorbell_wakes_a_parked_driver_and_stays_pending_for_a_running_one,
    a_wake_up_during_busy_polling_ends_only_that_poll,
    a_turn_waits_until_its_deadline_and_no_longer,
    the_deadline_of_a_wait_that_was_interrupted_affects_no_later_wait,
    a_signal_does_not_break_a_wait,
);

fn the_doorbell_wakes_a_parked_driver_and_stays_pending_for_a_running_one<B: Backend>() {
    let driver = driver::<B>();
    let bell = driver.doorbell();
    let mut none = Vec::new();
    bell.ring();
    driver.turn(Park::Forever, &mut none).unwrap();
    for _ in 0..100 {
        let bell = driver.doorbell();
        let ringer = thread::spawn(move || {
            thread::sleep(Duration::from_micros(200));
            bell.ring();
        });
        driver.turn(Park::Forever, &mut none).unwrap();
        ringer.join().unwrap();
        // A wake-up that arrived while the driver was waking would count for the next park.
        driver.turn(Park::Poll, &mut none).unwrap();
    }
    assert!(none.is_empty());
}

/// If the wake-up stayed pending, it would end every later poll too, and the shard would spin on its core.
fn a_wake_up_during_busy_polling_ends_only_that_poll<B: Backend>() {
    let driver = driver::<B>().with_busy_poll(Duration::from_millis(1));
    let mut none = Vec::new();
    driver.turn(Park::Poll, &mut none).unwrap();
    driver.event_loop.borrow_mut().busy_poll.waited(Duration::from_micros(900));
    driver.doorbell().ring();
    driver.turn(Park::Forever, &mut none).unwrap();
    assert_undisturbed(&driver, Duration::from_millis(20));
}

fn a_turn_waits_until_its_deadline_and_no_longer<B: Backend>() {
    let driver = driver::<B>();
    let mut none = Vec::new();
    driver.turn(Park::Poll, &mut none).unwrap();
    let started = driver.now();
    driver.turn(Park::Until(started.after(Duration::from_millis(20))), &mut none).unwrap();
    let waited = driver.now().since(started);
    assert!(waited >= Duration::from_millis(19) && waited < Duration::from_secs(5), "{waited:?}");
    driver.turn(Park::Until(Monotonic(0)), &mut none).unwrap();
}

fn the_deadline_of_a_wait_that_was_interrupted_affects_no_later_wait<B: Backend>() {
    let driver = driver::<B>();
    let (listener, address) = driver.listen(LOOPBACK, ListenOptions::default()).unwrap();
    for (interrupted, next) in [(3_600_000, 1), (20, 40)] {
        driver.submit(OpId(0), Op::Accept { listener });
        let client = thread::spawn(move || {
            thread::sleep(Duration::from_millis(2));
            TcpStream::connect(address).unwrap()
        });
        let mut done = Vec::new();
        while done.is_empty() {
            driver
                .turn(Park::Until(driver.now().after(Duration::from_millis(interrupted))), &mut done)
                .unwrap();
        }
        assert_undisturbed(&driver, Duration::from_millis(next));
        client.join().unwrap();
    }
}

fn a_signal_does_not_break_a_wait<B: Backend>() {
    extern "C" fn ignore(_: libc::c_int) {}
    let action = SigAction::new(SigHandler::Handler(ignore), SaFlags::empty(), SigSet::empty());
    // SAFETY: the handler does nothing.
    unsafe { sigaction(Signal::SIGURG, &action) }.unwrap();
    let waiting = thread::spawn(|| {
        let driver = driver::<B>();
        driver.turn(Park::Until(driver.now().after(Duration::from_millis(50))), &mut Vec::new())
    });
    while !waiting.is_finished() {
        // SAFETY: the thread has not been joined.
        unsafe { libc::pthread_kill(waiting.as_pthread_t() as _, libc::SIGURG) };
        thread::sleep(Duration::from_millis(1));
    }
    waiting.join().unwrap().unwrap();
}
