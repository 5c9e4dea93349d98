//! Log lines on standard output, in the shape of Kafka's: `[2026-11-22 18:39:03,123] INFO message (target)`.
//!
//! `RUST_LOG` sets levels (`info,thalweg_engine=debug`); the default is `info`. A level that a client sets
//! ([`loggers`]) overrides it.
//!
//! The field `event = "snake_case"` is a stable code for tests and alerts, which must not depend on the wording. It is written
//! last: `... message (target) event=partition_moved`.
//!
//! Invariants: an event is one line of bounded length, whatever client-supplied text it quotes. No such text
//! follows the target, so a line ends in an event code only if the broker has set it.

use std::fmt;

use time::UtcDateTime;
use tracing::field::{Field, Visit};
use tracing::level_filters::LevelFilter;
use tracing::{Event, Subscriber};
use tracing_subscriber::field::VisitOutput;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::format::{DefaultVisitor, Writer};
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::registry::{LookupSpan, Registry};
use tracing_subscriber::reload;
use tracing_subscriber::util::SubscriberInitExt;

use crate::bounds::LOG_MESSAGE_BYTES_MAX;
use crate::loggers;

/// Installs the logger. Calls after the first do nothing.
pub(super) fn start() {
    let set = std::env::var("RUST_LOG").ok().filter(|levels| !levels.is_empty());
    let levels = set.and_then(|levels| levels.parse::<Targets>().ok());
    let levels = levels.unwrap_or_else(|| Targets::new().with_default(LevelFilter::INFO));
    let (filter, handle) = reload::Layer::new(loggers::with_broker_crates(levels));

    let lines = tracing_subscriber::fmt::layer().with_ansi(false).event_format(Line);
    loggers::attach(Box::new(move |filter| {
        if let Err(error) = handle.reload(filter) {
            tracing::warn!(%error, "Failed to change the log levels");
        }
    }));
    // Fails only if there is a subscriber already, as in a test.
    drop(Registry::default().with(filter).with(lines).try_init());
}

struct Line;

impl<S, N> FormatEvent<S, N> for Line
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(&self, _: &FmtContext<'_, S, N>, mut out: Writer<'_>, event: &Event<'_>) -> fmt::Result {
        write!(out, "[{}] {} ", Stamp(UtcDateTime::now()), event.metadata().level())?;
        let mut message = OneLine::default();
        let mut fields = Fields { code: None, others: DefaultVisitor::new(Writer::new(&mut message), true) };
        event.record(&mut fields);
        let Fields { code, others } = fields;
        others.finish()?;
        out.write_str(&message.text)?;
        if message.is_truncated {
            out.write_str("... (truncated)")?;
        }
        write!(out, " ({})", event.metadata().target())?;
        match code {
            Some(code) => writeln!(out, " event={code}"),
            None => writeln!(out),
        }
    }
}

/// Separates the event code from the message and the other fields.
struct Fields<'a> {
    code: Option<String>,
    others: DefaultVisitor<'a>,
}

impl Visit for Fields<'_> {
    fn record_str(&mut self, field: &Field, value: &str) {
        match field.name() {
            "event" => self.code = Some(value.to_owned()),
            _ => self.others.record_str(field, value),
        }
    }

    fn record_error(&mut self, field: &Field, value: &(dyn std::error::Error + 'static)) {
        self.others.record_error(field, value);
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.others.record_debug(field, value);
    }
}

/// A message in which everything that ends a line, moves the cursor or reorders text is escaped.
#[derive(Default)]
struct OneLine {
    text: String,
    is_truncated: bool,
}

impl fmt::Write for OneLine {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        for letter in text.chars() {
            if self.text.len() >= LOG_MESSAGE_BYTES_MAX {
                self.is_truncated = true;
                break;
            }
            // Also escape Unicode's line and paragraph separators, and its bidirectional controls.
            if letter.is_control() || matches!(letter, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}') {
                self.text.extend(letter.escape_default());
            } else {
                self.text.push(letter);
            }
        }
        Ok(())
    }
}

/// A time as `2026-11-22 18:39:03,123`.
struct Stamp(UtcDateTime);

impl fmt::Display for Stamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (hour, minute, second, millis) = self.0.as_hms_milli();
        write!(f, "{} {hour:02}:{minute:02}:{second:02},{millis:03}", self.0.date())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn timestamps_have_kafkas_format() {
        let shown = |seconds, millis: u32| {
            Stamp(UtcDateTime::UNIX_EPOCH + Duration::new(seconds, millis * 1_000_000)).to_string()
        };
        assert_eq!(shown(0, 0), "1970-01-01 00:00:00,000");
        assert_eq!(shown(1_795_372_743, 123), "2026-11-22 18:39:03,123");
        assert_eq!(shown(951_782_399, 999), "2000-02-28 23:59:59,999");
        assert_eq!(shown(951_782_400, 0), "2000-02-29 00:00:00,000");
    }

    /// Captures the output for the events that `log` emits.
    fn logged(log: impl FnOnce()) -> String {
        let file = tempfile::NamedTempFile::new().unwrap();
        let lines = tracing_subscriber::fmt::layer().with_writer(file.reopen().unwrap()).event_format(Line);
        tracing::subscriber::with_default(Registry::default().with(lines), log);
        std::fs::read_to_string(file.path()).unwrap()
    }

    #[test]
    fn a_client_supplied_name_cannot_inject_a_line() {
        let name = "b\u{f6}b\n[2030] ERROR\r\u{1b}[2K\u{85}\u{2028}\u{202e}";
        let line = logged(|| tracing::info!(user = %name, "Hello {name}"));
        let line = line.strip_suffix('\n').unwrap();
        assert!(!line.contains(|letter: char| letter.is_control() || letter > '\u{ff}'), "{line:?}");
        assert_eq!(line.matches("b\u{f6}b\\n[2030] ERROR\\r").count(), 2, "{line:?}");
    }

    #[test]
    fn the_event_code_ends_the_line() {
        let target = module_path!();
        let line = logged(|| tracing::info!(event = "greeted", name = "a", millis = 7, "Hello"));
        assert!(
            line.ends_with(&format!("INFO Hello name=\"a\" millis=7 ({target}) event=greeted\n")),
            "{line:?}"
        );
        let line = logged(|| tracing::info!(event = Some("greeted"), "{}", "x".repeat(1 << 20)));
        assert!(line.ends_with(") event=greeted\n"));
    }

    #[test]
    fn a_client_supplied_name_cannot_forge_an_event_code() {
        let name = "a (b) event=greeted\n";
        let line = logged(|| tracing::info!(event = None::<&str>, user = %name, "Hello {name}"));
        assert!(line.ends_with(&format!("({})\n", module_path!())) && line.lines().count() == 1, "{line:?}");
    }

    #[test]
    fn a_long_message_is_truncated() {
        let line = logged(|| tracing::info!("{}", "x".repeat(1 << 20)));
        assert!(line.len() < LOG_MESSAGE_BYTES_MAX + 200 && line.contains("x... (truncated) ("));
    }
}
