//! Selects the real I/O driver, from the operator's setting and the kernel's capabilities.

use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

use super::kernel::KernelDriver;
use super::kernel::backend::Backend;
use super::probe::{self, OpenFileLimit, RingSupport};
use super::{Capabilities, Driver, EpollDriver, StartError, UringDriver};

/// The I/O driver that the operator has configured.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DriverChoice {
    /// io_uring, or epoll where that is forbidden, missing or too old.
    #[default]
    Auto,
    Uring,
    /// Makes no io_uring system call.
    Epoll,
}

/// The driver that runs on this machine.
#[derive(Clone, Debug)]
pub struct SelectedDriver(Selected);

#[derive(Clone, Debug)]
enum Selected {
    Uring(RingSupport),
    Epoll,
    /// Epoll, and why io_uring is not available.
    Fallback(String),
}

/// How a thread's driver is set up. See the methods of [`UringDriver`] with these names.
#[derive(Clone, Debug, Default)]
pub struct DriverOptions {
    pub isolate: Vec<PathBuf>,
    pub allow_workers: Option<u32>,
    pub allow_cpus: Option<Vec<usize>>,
    pub busy_poll: Duration,
}

impl DriverChoice {
    /// `auto`, `uring` or `epoll`.
    pub fn from_name(name: &str) -> Option<DriverChoice> {
        match name {
            "auto" => Some(DriverChoice::Auto),
            "uring" => Some(DriverChoice::Uring),
            "epoll" => Some(DriverChoice::Epoll),
            _ => None,
        }
    }

    /// Probes the kernel, and selects the driver.
    ///
    /// # Errors
    /// With `Uring`, if io_uring cannot be used. With `Auto`, only if the kernel has it but lacks the resources for a ring.
    pub fn select(self) -> Result<SelectedDriver, StartError> {
        Ok(SelectedDriver(match self {
            DriverChoice::Epoll => Selected::Epoll,
            DriverChoice::Uring => Selected::Uring(probe::ring()?),
            DriverChoice::Auto => match probe::ring() {
                Ok(support) => Selected::Uring(support),
                Err(error @ (StartError::NoMemory(_) | StartError::Ring(_))) => return Err(error),
                Err(unavailable) => Selected::Fallback(unavailable.to_string()),
            },
        }))
    }

    /// A driver for the calling thread, without any per-directory settings.
    ///
    /// # Errors
    /// As [`select`](Self::select) and [`SelectedDriver::open`].
    pub fn open(self) -> io::Result<Rc<dyn Driver>> {
        let selected = self.select().map_err(io::Error::other)?;
        selected.open(&selected.probe(&[] as &[&Path]), &DriverOptions::default())
    }
}

impl SelectedDriver {
    /// `uring` or `epoll`, as in the setting.
    pub fn name(&self) -> &'static str {
        if matches!(self.0, Selected::Uring(_)) { "uring" } else { "epoll" }
    }

    /// Why this is not the faster driver, and how to get that one. None if it is.
    pub fn advice(&self) -> Option<&str> {
        match &self.0 {
            Selected::Uring(_) => None,
            Selected::Epoll => {
                Some("io.driver is set to epoll. With auto, the broker uses io_uring where it is available")
            }
            Selected::Fallback(reason) => Some(reason),
        }
    }

    /// Probes the machine, for an engine whose data lies in `dirs`, and raises the limit on open files.
    pub fn probe(&self, dirs: &[impl AsRef<Path>]) -> Capabilities {
        probe::machine(self.ring(), dirs, OpenFileLimit::Raise)
    }

    /// Like [`probe`](Self::probe), but leaves the limit on open files as it is.
    pub fn probe_within_limits(&self, dirs: &[impl AsRef<Path>]) -> Capabilities {
        probe::machine(self.ring(), dirs, OpenFileLimit::Keep)
    }

    fn ring(&self) -> Option<RingSupport> {
        if let Selected::Uring(support) = self.0 { Some(support) } else { None }
    }

    /// A driver for the calling thread, which alone may use it.
    ///
    /// # Errors
    /// As eventfd(2), and io_uring_setup(2) or epoll_create1(2).
    pub fn open(&self, capabilities: &Capabilities, options: &DriverOptions) -> io::Result<Rc<dyn Driver>> {
        Ok(match self.0 {
            Selected::Uring(_) => options.apply(UringDriver::new(capabilities)?),
            Selected::Epoll | Selected::Fallback(_) => options.apply(EpollDriver::new(capabilities)?),
        })
    }
}

impl DriverOptions {
    fn apply<B: Backend>(&self, driver: KernelDriver<B>) -> Rc<dyn Driver> {
        driver.isolate(&self.isolate);
        if let Some(workers) = self.allow_workers {
            driver.allow_workers(workers);
        }
        if let Some(cpus) = &self.allow_cpus {
            driver.allow_cpus(cpus);
        }
        Rc::new(driver.with_busy_poll(self.busy_poll))
    }
}
