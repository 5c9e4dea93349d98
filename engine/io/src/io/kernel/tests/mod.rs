//! One suite for both real drivers, against real files and loopback sockets.

/// Makes two tests of each function that is generic over the backend.
macro_rules! on_both_drivers {
    ($($test:ident,)+) => {
        mod uring {
            $(#[test]
            fn $test() {
                match crate::io::DriverChoice::Auto.select().unwrap().advice() {
                    None => super::$test::<crate::io::uring::Uring>(),
                    Some(reason) => crate::io::kernel::tests::report_skipped(reason),
                }
            })+
        }

        mod epoll {
            $(#[test]
            fn $test() {
                super::$test::<crate::io::epoll::Epoll>();
            })+
        }
    };
}

mod file;
mod link;
mod sandbox;
mod socket;
mod wait;
mod zero_copy;

use std::io::Write;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::rc::Rc;
use std::time::Duration;

use super::{Backend, KernelDriver};
use crate::io::{Completion, Driver, DriverChoice, Park};
use crate::reactor::Io;

const LOOPBACK: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 0);

/// The test harness cannot skip a test at run time, and captures `eprintln!`. `scripts/check` counts these lines.
pub(in crate::io) fn report_skipped(reason: &str) {
    let line = format!("\nskipped {}: {reason}\n", std::thread::current().name().unwrap_or_default());
    std::io::stderr().write_all(line.as_bytes()).unwrap();
}

pub(in crate::io) fn driver<B: Backend>() -> KernelDriver<B> {
    KernelDriver::new(&DriverChoice::Auto.select().unwrap().probe(&[] as &[&str])).unwrap()
}

pub(in crate::io) fn reactor<B: Backend>() -> Io {
    Io::new(Rc::new(driver::<B>()))
}

/// Runs the driver until `count` operations have completed.
pub(in crate::io) fn complete(driver: &impl Driver, count: usize) -> Vec<Completion> {
    let mut done = Vec::new();
    while done.len() < count {
        driver.turn(Park::Forever, &mut done).unwrap();
    }
    done
}

/// Asserts that nothing wakes the driver for `duration`.
fn assert_undisturbed(driver: &dyn Driver, duration: Duration) {
    let deadline = driver.now().after(duration);
    driver.turn(Park::Until(deadline), &mut Vec::new()).unwrap();
    assert_eq!(deadline.since(driver.now()), Duration::ZERO, "woken this much too early");
}
