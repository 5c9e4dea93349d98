//! A broker's start up to recovery. The server and `thalweg doctor` both run it, so they refuse the same configurations.
//!
//! ```text
//! server:  Configuration::load -> check_data_place -> take_dirs (creates and locks) -> check -> recovery
//! doctor:  Configuration::load -> dry_run: inspects the directories -> check
//! ```
//!
//! Invariants: only [`take_dirs`] changes a log directory, and only it and [`temporary_dir::protect`] lock. [`check()`] writes nothing. A new reason to
//! refuse a start belongs there, or in what it calls. This crate names no control plane.

#![forbid(unsafe_code)]
#![warn(unreachable_pub)]

mod check;
mod configuration;
mod default_dir;
mod dry_run;
mod error;
mod host_name;
mod listeners;
mod log_dirs;
mod memory;
pub mod migration;
pub mod retention;
pub mod temporary_dir;

pub use check::{Checked, Start, check, context};
pub use configuration::{Configuration, Sources};
pub use default_dir::{DefaultDirError, check_data_place, check_default_has_data, settle_note};
pub use dry_run::{DryRun, dry_run};
pub use error::StartupError;
pub use listeners::{ListenerSecurity, LoadError, Setup, name_listeners};
pub use log_dirs::take_dirs;
