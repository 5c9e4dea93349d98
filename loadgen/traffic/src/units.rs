//! Parses units on the command line: sizes (`64KiB`, `50MB`), durations (`30s`, `5ms`), rates (`100000/s`,
//! `50MB/s`, `max`) and CPU lists (`0,2-3`). Every error message shows the accepted format.

use std::fmt;
use std::time::{Duration, SystemTime};

use bytesize::ByteSize;
use jiff::{Span, SpanRelativeTo};

/// Bytes. `k`, `M`, `G` (with or without `B`) are powers of 1000; `KiB`, `MiB`, `GiB` of 1024.
pub fn bytes(text: &str) -> Result<u64, String> {
    match text.replace('_', "").parse() {
        // The library ignores case, but `Mb` means bits, and `m` minutes.
        Ok(ByteSize(bytes)) if !text.trim().ends_with(['b', 'm']) => Ok(bytes),
        _ => Err(format!("`{text}` is not a size; write it as 1024, 64KiB, 1MiB or 1MB")),
    }
}

/// A duration; the unit is required, so that nobody mistakes seconds for milliseconds.
pub fn duration(text: &str) -> Result<Duration, String> {
    const HELP: &str = "write a number with us, ms, s, m, h or d, such as 30s, 1.5h or 7d";
    let span = if text == "0" { Ok(Span::new()) } else { text.trim().parse() };
    span.and_then(|span| span.to_duration(SpanRelativeTo::days_are_24_hours())?.try_into())
        .map_err(|_invalid| format!("`{text}` is not a duration; {HELP}"))
}

/// A point in time, from seconds since 1970.
pub fn unix_time(text: &str) -> Result<SystemTime, String> {
    let since = text.trim().parse().ok().and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
    since.and_then(|since| SystemTime::UNIX_EPOCH.checked_add(since)).ok_or_else(|| {
        format!("`{text}` is not a Unix time in seconds; `date -d '+30 seconds' +%s` prints one")
    })
}

/// The value of a broker or topic setting as the plain number that brokers take, if the setting's name says that it
/// is a size or a time and the value has a unit. Any other value is returned unchanged, for the broker to validate.
pub fn setting(key: &str, value: &str) -> Result<String, String> {
    let has_unit = value.starts_with(|c: char| c.is_ascii_digit()) && value.ends_with(char::is_alphabetic);
    let is_size = key.split('.').any(|word| word == "bytes")
        || [".buffer.size", ".receive.size", ".throttled.rate"].iter().any(|end| key.ends_with(end));
    let number = match (has_unit, time_unit(key)) {
        (true, Some(unit)) => duration(value).and_then(|time| whole(time, unit)),
        (true, None) if is_size => bytes(value.strip_suffix("/s").filter(|_| is_rate(key)).unwrap_or(value)),
        _ => return Ok(value.to_string()),
    };
    number.map(|number| number.to_string()).map_err(|e| format!("{key}={value}: {e}"))
}

fn is_rate(key: &str) -> bool {
    key.ends_with(".per.second") || key.ends_with(".rate")
}

/// The time unit that a setting's name ends in, and its length in microseconds.
fn time_unit(key: &str) -> Option<(&'static str, u128)> {
    let units =
        [("us", 1), ("ms", 1000), ("seconds", 1_000_000), ("minutes", 60_000_000), ("hours", 3_600_000_000)];
    let (_, last) = key.rsplit_once('.')?;
    units.into_iter().find(|(name, _)| *name == last)
}

fn whole(time: Duration, (name, unit_us): (&str, u128)) -> Result<u64, String> {
    let us = (time.as_nanos() + 500) / 1000;
    let count = u64::try_from(us / unit_us).ok().filter(|_| us.is_multiple_of(unit_us));
    count.ok_or_else(|| format!("this setting takes a whole number of {name}"))
}

/// The total send rate of all producers.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Rate {
    /// Closed loop: as fast as the in-flight limit lets them.
    Max,
    /// Open loop, in records per second.
    Records(f64),
    /// Open loop, in bytes of record value per second.
    Bytes(f64),
}

/// Formats the rate in the syntax of `--rate`.
impl fmt::Display for Rate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Rate::Max => f.write_str("max"),
            Rate::Records(records) => write!(f, "{records}/s"),
            Rate::Bytes(bytes) => write!(f, "{}MB/s", bytes / 1e6),
        }
    }
}

impl Rate {
    /// Records per second, or `None` for [`Rate::Max`].
    pub fn records_per_second(self, record_bytes: usize) -> Option<f64> {
        match self {
            Rate::Max => None,
            Rate::Records(r) => Some(r),
            Rate::Bytes(b) => Some(b / record_bytes as f64),
        }
    }
}

pub fn rate(text: &str) -> Result<Rate, String> {
    const HELP: &str = "write max, 100000/s (records) or 50MB/s (bytes)";
    if text == "max" {
        return Ok(Rate::Max);
    }
    let invalid = || format!("`{text}` is not a valid rate; {HELP}");
    let per_second = text.strip_suffix("/s").ok_or_else(invalid)?.trim();
    let number = per_second.trim_end_matches(char::is_alphabetic);
    let value = number.trim().replace('_', "").parse::<f64>().ok().filter(|value| value.is_finite());
    let value = value.ok_or_else(invalid)?;
    let rate = match &per_second[number.len()..] {
        "" => Rate::Records(value),
        "k" => Rate::Records(value * 1e3),
        "M" => Rate::Records(value * 1e6),
        _ => Rate::Bytes(bytes(per_second).map_err(|_not_a_size| invalid())? as f64),
    };
    if value > 0.0 { Ok(rate) } else { Err(format!("a rate must be above 0; {HELP}")) }
}

/// CPU numbers from a list such as `0,2-3`.
pub fn cpus(text: &str) -> Result<Vec<usize>, String> {
    let bad = || format!("`{text}` is not a valid CPU list; write it as 0 or 0,2-3");
    let mut out = Vec::new();
    for part in text.split(',') {
        let (from, to) = part.split_once('-').unwrap_or((part, part));
        let from: usize = from.trim().parse().map_err(|_e| bad())?;
        let to: usize = to.trim().parse().map_err(|_e| bad())?;
        if from > to || to >= 1024 {
            return Err(bad());
        }
        out.extend(from..=to);
    }
    Ok(out)
}

/// Formats a number for display.
pub fn figure(value: f64) -> String {
    match value.abs() {
        v if v >= 1e9 => format!("{:.2}G", value / 1e9),
        v if v >= 1e6 => format!("{:.2}M", value / 1e6),
        v if v >= 100.0 => format!("{value:.0}"),
        v if v >= 1.0 => format!("{value:.2}"),
        0.0 => "0".into(),
        _ => format!("{value:.3}"),
    }
}

/// A size in the decimal units of disks: `2.0 GB`.
pub fn decimal_size(bytes: f64) -> String {
    bytesize::ByteSize(bytes as u64).display().si().to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_durations_and_rates_take_units() {
        assert_eq!(bytes("64KiB"), Ok(65536));
        assert_eq!(bytes("1.5MB"), Ok(1_500_000));
        assert_eq!(duration("250ms"), Ok(Duration::from_millis(250)));
        assert_eq!(rate("50MB/s"), Ok(Rate::Bytes(5e7)));
        assert_eq!(rate("100_000/s"), Ok(Rate::Records(1e5)));
        assert_eq!(rate("2k/s"), Ok(Rate::Records(2e3)));
        assert_eq!(cpus("0,2-3"), Ok(vec![0, 2, 3]));
    }

    #[test]
    fn only_units_with_an_i_are_binary() {
        let sizes =
            ["2k", "2K", "2kB", "2KB", "2Ki", "2KiB", "2M", "2 B", "2_000"].map(|text| bytes(text).unwrap());
        assert_eq!(sizes, [2000, 2000, 2000, 2000, 2048, 2048, 2_000_000, 2, 2000]);
    }

    #[test]
    fn bits_and_minutes_are_not_sizes_and_sizes_are_not_durations() {
        assert!(["50Mb", "50mb", "1Gib", "5m"].iter().all(|text| bytes(text).is_err()));
        assert!(rate("50Mb/s").is_err());
        assert!(["5M", "1mo", "-1s", ""].iter().all(|text| duration(text).is_err()));
        assert_eq!(["0", "0s", "5m", "5min"].map(|text| duration(text).unwrap().as_secs()), [0, 0, 300, 300]);
    }

    #[test]
    fn settings_of_sizes_and_times_take_units() {
        for (key, value, plain) in [
            ("segment.bytes", "1MiB", "1048576"),
            ("retention.bytes", "2TB", "2000000000000"),
            ("log.cleaner.dedupe.buffer.size", "64KB", "64000"),
            ("cold.read.bytes.per.second", "10MB/s", "10000000"),
            ("retention.ms", "7d", "604800000"),
            ("flush.ms", "1.1s", "1100"),
            ("segment.ms", "5m", "300000"),
            ("idle.poll.us", "1ms", "1000"),
            ("log.retention.hours", "2d", "48"),
        ] {
            assert_eq!(setting(key, value).as_deref(), Ok(plain), "{key}");
        }
    }

    #[test]
    fn other_values_of_settings_stay_as_they_are() {
        for (key, value) in [
            ("retention.bytes", "-1"),
            ("flush.ms", "9223372036854775807"),
            ("segment.ms", "1000"),
            ("cache.bytes", "auto"),
            ("broker.rack", "1k"),
            ("group.max.size", "1k"),
            ("message.format.version", "3.0-IV1"),
            ("segment.bytes", ""),
        ] {
            assert_eq!(setting(key, value).as_deref(), Ok(value), "{key}");
        }
    }

    #[test]
    fn a_setting_with_the_wrong_unit_is_refused() {
        for (key, value, fix) in [
            ("segment.bytes", "5s", "MiB"),
            ("segment.bytes", "1MB/s", "MiB"),
            ("retention.ms", "1MiB", "30s"),
            ("flush.ms", "500us", "whole number of ms"),
        ] {
            assert!(setting(key, value).is_err_and(|e| e.contains(key) && e.contains(fix)), "{key}={value}");
        }
    }

    #[test]
    fn a_rate_is_displayed_in_its_input_syntax() {
        for text in ["max", "2000/s", "0.5/s", "50MB/s"] {
            assert_eq!(rate(text).unwrap().to_string(), text);
        }
    }

    #[test]
    fn error_messages_show_the_accepted_format() {
        assert!(duration("30").is_err_and(|e| e.contains("not a duration") && e.contains("30s")));
        assert!(bytes("12parsecs").is_err_and(|e| e.contains("KiB")));
        assert!(rate("fast").is_err_and(|e| e.contains("max")));
        assert!(rate("0/s").is_err_and(|e| e.contains("above 0")));
        assert!(cpus("3-1").is_err());
    }
}
