//! The log of a replay: every line has the virtual time and the host that wrote it.

use std::cell::Cell;
use std::fmt;

use thalweg_engine_core::io::Monotonic;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::FormatTime;

use crate::machine::Host;

thread_local! {
    static RUNNING: Cell<(Host, Monotonic)> = const { Cell::new((Host::CLIENTS, Monotonic(0))) };
}

/// Attributes the following log lines to `host`.
pub fn enter(host: Host, now: Monotonic) {
    RUNNING.set((host, now));
}

/// Logs to standard error from now on.
pub fn start() {
    let log = tracing_subscriber::fmt().with_max_level(tracing::Level::DEBUG).with_timer(VirtualTime);
    log.with_target(false).with_ansi(false).with_writer(std::io::stderr).init();
}

struct VirtualTime;

impl FormatTime for VirtualTime {
    fn format_time(&self, line: &mut Writer<'_>) -> fmt::Result {
        let (host, now) = RUNNING.get();
        write!(line, "{:9.4} ", now.0 as f64 / 1e9)?;
        match host {
            Host::ZOOKEEPER => write!(line, "zookeeper"),
            host if Host::CONTROLLERS.contains(&host) => write!(line, "quorum   "),
            host if Host::ETCD.contains(&host) => write!(line, "etcd     "),
            Host::CLIENTS => write!(line, "test     "),
            Host(id) => write!(line, "broker {id} "),
        }
    }
}
