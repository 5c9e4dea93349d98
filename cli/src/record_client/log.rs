//! Lines on stderr in the layout of Kafka's own `tools-log4j.properties`, which is what
//! users of the tools read and grep.

use std::fmt::Display;
use std::io::Write;

use rdkafka::config::RDKafkaLogLevel;

use super::relay;
use crate::calendar::LocalTime;

/// The log level. Kafka's tools show nothing below a warning.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Level {
    Warn,
    Error,
}

/// Writes a log line such as `[2022-05-03 10:11:12,345] WARN message (logger)`.
pub fn write(level: Level, logger: &str, message: impl Display) {
    let level = match level {
        Level::Warn => "WARN",
        Level::Error => "ERROR",
    };
    let line = format!("[{}] {level} {message} ({logger})\n", stamp());
    // Ignore a write error: if stderr is closed, there is nowhere to report it.
    let _ = std::io::stderr().lock().write_all(line.as_bytes());
}

/// Like [`write`](fn@write), with the caught exception on the next line.
pub fn write_caught(level: Level, logger: &str, message: impl Display, caught: impl Display) {
    write(level, logger, message);
    let _ = writeln!(std::io::stderr().lock(), "{caught}");
}

/// Forwards librdkafka's log to stderr: its errors, resets of offsets that are out of range, and disconnects that
/// suggest a wrong `security.protocol`. Other messages are dropped.
pub fn forward(level: RDKafkaLogLevel, facility: &str, message: &str) {
    // With TLS or SASL, the relay detects and reports this more precisely.
    let is_early_disconnect = is_early_disconnect(message) && !relay::is_in_use();
    let level = match level {
        RDKafkaLogLevel::Emerg | RDKafkaLogLevel::Alert | RDKafkaLogLevel::Critical => Level::Error,
        RDKafkaLogLevel::Error => Level::Warn,
        _ if is_early_disconnect || reset_partition(facility, message).is_some() => Level::Warn,
        _ => return,
    };
    let advice = if is_early_disconnect {
        "; if its listener uses TLS or SASL, set security.protocol to match it"
    } else {
        ""
    };
    write(level, "librdkafka", format!("{message} [{facility}]{advice}"));
}

/// The topic and partition, if the message says that a consumer has left an offset that is out of range.
pub(super) fn reset_partition<'a>(facility: &str, message: &'a str) -> Option<(&'a str, i32)> {
    let (subject, _) = message.split_once("]: offset reset (").filter(|_| facility == "OFFSET")?;
    let (before, partition) = subject.rsplit_once(" [")?;
    Some((before.rsplit(' ').next()?, partition.parse().ok()?))
}

/// Whether a broker closed the connection during the first requests, as a listener does without explanation
/// if the security protocol is wrong.
fn is_early_disconnect(message: &str) -> bool {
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
    fn an_immediate_disconnect_is_distinguished_from_a_later_one() {
        assert!(is_early_disconnect("a:1/bootstrap: Disconnected (after 3ms in state APIVERSION_QUERY)"));
        assert!(is_early_disconnect("a:1/bootstrap: Send failed: Broken pipe (after 0ms in state UP)"));
        assert!(!is_early_disconnect("a:1/0: Disconnected (after 60000ms in state UP)"));
        assert!(!is_early_disconnect(
            "a:1/bootstrap: Connect to a:1 failed: Connection refused (after 0ms in state CONNECT)"
        ));
    }
}
