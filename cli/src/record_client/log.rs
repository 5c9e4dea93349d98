//! Lines on stderr in the layout of Kafka's own `tools-log4j.properties`, which is what
//! users of the tools read and grep.

use std::fmt::Display;
use std::io::Write;

use rdkafka::config::RDKafkaLogLevel;

use super::relay;
use crate::calendar::LocalTime;

/// How bad it is. Kafka's tools show nothing below a warning.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Level {
    Warn,
    Error,
}

/// `[2022-05-03 10:11:12,345] WARN message (logger)`
pub fn write(level: Level, logger: &str, message: impl Display) {
    let level = match level {
        Level::Warn => "WARN",
        Level::Error => "ERROR",
    };
    let line = format!("[{}] {level} {message} ({logger})\n", stamp());
    // stderr may be closed, and then there is nobody left to tell.
    let _ = std::io::stderr().lock().write_all(line.as_bytes());
}

/// The same with what was caught on the next line.
pub fn write_caught(level: Level, logger: &str, message: impl Display, caught: impl Display) {
    write(level, logger, message);
    let _ = writeln!(std::io::stderr().lock(), "{caught}");
}

/// librdkafka's log on stderr: its errors, and what a listener does that wants another `security.protocol`. The rest is not for users of
/// the tools.
pub fn pass_on(level: RDKafkaLogLevel, facility: &str, message: &str) {
    // The relay knows it better, and tells it.
    let is_shut_out = is_shut_out(message) && !relay::is_in_use();
    let level = match level {
        RDKafkaLogLevel::Emerg | RDKafkaLogLevel::Alert | RDKafkaLogLevel::Critical => Level::Error,
        RDKafkaLogLevel::Error => Level::Warn,
        _ if is_shut_out => Level::Warn,
        _ => return,
    };
    let advice = if is_shut_out {
        "; if its listener uses TLS or SASL, set security.protocol to match it"
    } else {
        ""
    };
    write(level, "librdkafka", format!("{message} [{facility}]{advice}"));
}

/// Whether a broker has closed a connection at the first requests. Its listener says nothing about it.
fn is_shut_out(message: &str) -> bool {
    let end = message.rsplit_once("(after ").and_then(|(_, end)| end.split_once("ms in state "));
    end.is_some_and(|(millis, state)| {
        let is_early = millis.parse::<u32>().is_ok_and(|millis| millis < 1000);
        state.starts_with("APIVERSION_QUERY") || is_early && state.starts_with("UP")
    })
}

fn stamp() -> String {
    LocalTime::now().format("yyyy-MM-dd HH:mm:ss,SSS").unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connection_that_was_closed_at_once_is_told_from_one_that_was_used() {
        assert!(is_shut_out("a:1/bootstrap: Disconnected (after 3ms in state APIVERSION_QUERY)"));
        assert!(is_shut_out("a:1/bootstrap: Send failed: Broken pipe (after 0ms in state UP)"));
        assert!(!is_shut_out("a:1/0: Disconnected (after 60000ms in state UP)"));
        assert!(!is_shut_out(
            "a:1/bootstrap: Connect to a:1 failed: Connection refused (after 0ms in state CONNECT)"
        ));
    }
}
