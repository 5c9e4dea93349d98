//! The output of the consumer performance test.

use std::io::{self, Write};
use std::time::Duration;

use jiff::ZonedDateTime;

use crate::calendar::LocalTime;
use crate::failure::Failure;
use crate::options::Parsed;
use crate::record_client::number::fixed;

const COLUMNS: &str = "data.consumed.in.MB, MB.sec, data.consumed.in.nMsg, nMsg.sec, rebalance.time.ms, fetch.time.ms, \
                       fetch.MB.sec, fetch.nMsg.sec";

/// The records and bytes consumed so far.
#[derive(Debug, Default, Clone, Copy)]
pub struct Progress {
    pub records: u64,
    pub bytes: u64,
}

impl Progress {
    fn megabytes(self) -> f64 {
        self.bytes as f64 / (1024.0 * 1024.0)
    }

    fn since(self, before: Progress) -> Progress {
        Progress { records: self.records - before.records, bytes: self.bytes - before.bytes }
    }
}

/// The format and interval of the reports.
#[derive(Debug)]
pub struct Reporter {
    detailed: bool,
    header: bool,
    date_format: String,
    pub interval: Duration,
}

impl Reporter {
    /// # Errors
    /// If the interval or the date format is invalid.
    pub fn new(options: &Parsed) -> Result<Reporter, Failure> {
        let illegal = |why: String| Failure::message(format!("java.lang.IllegalArgumentException: {why}"));
        let interval = options.number::<i32>("reporting-interval")?.unwrap_or(0);
        let interval = u64::try_from(interval).ok().filter(|&interval| interval > 0);
        let interval =
            interval.ok_or_else(|| illegal("Reporting interval must be greater than 0.".to_owned()))?;
        let date_format = options.value("date-format")?.unwrap_or_default().to_owned();
        LocalTime::now().format(&date_format).map_err(|error| illegal(error.to_string()))?;
        Ok(Reporter {
            detailed: options.has("show-detailed-stats"),
            header: !options.has("hide-header"),
            date_format,
            interval: Duration::from_millis(interval),
        })
    }

    /// # Errors
    /// If writing to the output fails.
    pub fn header(&self, out: &mut dyn Write) -> io::Result<()> {
        if self.header {
            let times = if self.detailed { "time, threadId" } else { "start.time, end.time" };
            writeln!(out, "{times}, {COLUMNS}")?;
        }
        Ok(())
    }

    fn date(&self, time: &ZonedDateTime) -> String {
        LocalTime::of(time.clone()).format(&self.date_format).unwrap_or_default()
    }

    /// Prints the line for one interval, if detailed statistics are enabled.
    ///
    /// # Errors
    /// If writing to the output fails.
    pub fn progress(
        &self,
        read: Progress,
        before: Progress,
        elapsed: Duration,
        joined: Duration,
        out: &mut dyn Write,
    ) -> io::Result<()> {
        if !self.detailed {
            return Ok(());
        }
        let part = read.since(before);
        let (elapsed_ms, joined_ms) = (millis(elapsed), millis(joined));
        let fetch_ms = elapsed_ms - joined_ms;
        let rate = |amount: f64| if fetch_ms <= 0.0 { 0.0 } else { 1000.0 * amount / fetch_ms };
        writeln!(
            out,
            "{}, 0, {}, {}, {}, {}, {joined_ms}, {fetch_ms}, {}, {}",
            self.date(&ZonedDateTime::now()),
            fixed(read.megabytes(), 4),
            fixed(1000.0 * part.megabytes() / elapsed_ms, 4),
            read.records,
            fixed(part.records as f64 / elapsed_ms * 1000.0, 4),
            fixed(rate(part.megabytes()), 4),
            fixed(rate(part.records as f64), 4)
        )?;
        out.flush()
    }

    /// Prints the summary line, unless detailed statistics are enabled.
    ///
    /// # Errors
    /// If writing to the output fails.
    pub fn total(
        &self,
        begun: &ZonedDateTime,
        elapsed: Duration,
        joined: Duration,
        read: Progress,
        out: &mut dyn Write,
    ) -> Result<(), Failure> {
        if self.detailed {
            return Ok(());
        }
        let (elapsed_ms, joined_ms) = (millis(elapsed), millis(joined));
        let fetch_ms = elapsed_ms - joined_ms;
        let per_second = |amount: f64, ms: f64| fixed(amount / (ms / 1000.0), 4);
        writeln!(
            out,
            "{}, {}, {}, {}, {}, {}, {joined_ms}, {fetch_ms}, {}, {}",
            self.date(begun),
            self.date(&ZonedDateTime::now()),
            fixed(read.megabytes(), 4),
            per_second(read.megabytes(), elapsed_ms),
            read.records,
            per_second(read.records as f64, elapsed_ms),
            per_second(read.megabytes(), fetch_ms),
            per_second(read.records as f64, fetch_ms)
        )?;
        Ok(())
    }
}

/// Whole milliseconds, as Java counts them.
fn millis(duration: Duration) -> f64 {
    duration.as_millis() as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_have_kafkas_columns() {
        let reporter = |detailed| Reporter {
            detailed,
            header: true,
            date_format: "'T'".to_owned(),
            interval: Duration::from_secs(1),
        };
        let read = Progress { records: 200, bytes: 2 << 20 };
        let (second, half) = (Duration::from_secs(1), Duration::from_millis(500));
        let mut out = Vec::new();
        reporter(false).total(&ZonedDateTime::now(), second, half, read, &mut out).unwrap();
        assert_eq!(out, b"T, T, 2.0000, 2.0000, 200, 200.0000, 500, 500, 4.0000, 400.0000\n");
        let mut out = Vec::new();
        reporter(true)
            .progress(read, Progress { records: 100, bytes: 1 << 20 }, second, half, &mut out)
            .unwrap();
        assert_eq!(out, b"T, 0, 2.0000, 1.0000, 200, 100.0000, 500, 500, 2.0000, 200.0000\n");
    }
}
