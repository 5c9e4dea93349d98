//! Parses the arguments of `--to-datetime` and `--by-duration`.

use jiff::{Span, SpanRelativeTo, Timestamp, Unit, civil};

use super::Failure;

/// Parses `YYYY-MM-DDTHH:mm:SS.sss` to milliseconds since the epoch. The time is in UTC unless `Z`, `+hh`,
/// `+hhmm` or `+hh:mm` follows.
///
/// # Errors
/// If the text is malformed.
pub fn datetime(text: &str) -> Result<i64, Failure> {
    let Some((_, time)) = text.split_once('T').filter(|(_, time)| !time.is_empty()) else {
        return Err(Failure::message(
            "Error parsing timestamp. It does not contain a 'T' according to ISO8601 format",
        ));
    };
    let zoned = time.contains(['+', '-', 'Z']);
    let unparseable =
        || Failure::message(format!("Unparseable date: \"{text}{}\"", if zoned { "" } else { "Z" }));
    let split = if zoned { text.rfind(['+', '-', 'Z']).ok_or_else(unparseable)? } else { text.len() };
    let (local, zone) = text.split_at(split);
    let (local, minutes) = local_time(local).zip(zone_minutes(zone)).ok_or_else(unparseable)?;
    let utc = local.to_zoned_datetime(jiff::tz::TimeZone::UTC).ok().ok_or_else(unparseable)?;
    Ok(utc.timestamp().as_millisecond() - minutes * 60_000)
}

/// Parses like Java's `yyyy-MM-dd'T'HH:mm:ss.SSS`: numbers may have any length, and the last one is in milliseconds.
fn local_time(text: &str) -> Option<civil::DateTime> {
    let (date, time) = text.split_once('T')?;
    let (time, millis) = time.split_once('.')?;
    let number =
        |text: &str| text.bytes().all(|b| b.is_ascii_digit()).then(|| text.parse::<i32>().ok()).flatten();
    let three = |text: &str, mark| {
        let numbers: Option<Vec<i32>> = text.split(mark).map(number).collect();
        <[i32; 3]>::try_from(numbers?).ok()
    };
    let ([year, month, day], [hour, minute, second]) = (three(date, '-')?, three(time, ':')?);
    let small = |number: i32| i8::try_from(number).ok();
    let nanos = number(millis)?.checked_mul(1_000_000)?;
    let year = i16::try_from(year).ok()?;
    civil::DateTime::new(
        year,
        small(month)?,
        small(day)?,
        small(hour)?,
        small(minute)?,
        small(second)?,
        nanos,
    )
    .ok()
}

fn zone_minutes(zone: &str) -> Option<i64> {
    if zone.is_empty() || zone == "Z" {
        return Some(0);
    }
    let (sign, digits) = zone.split_at(1);
    let digits = digits.replace(':', "");
    if !matches!(digits.len(), 2 | 4) || !digits.bytes().all(|digit| digit.is_ascii_digit()) {
        return None;
    }
    let hours: i64 = digits[..2].parse().ok()?;
    let minutes: i64 = if digits.len() == 4 { digits[2..].parse().ok()? } else { 0 };
    if hours > 23 {
        return None;
    }
    // Java ignores the minutes of a zone offset if they are out of range.
    let minutes = if minutes > 59 { 0 } else { minutes };
    let total = hours * 60 + minutes;
    Some(if sign == "-" { -total } else { total })
}

/// The timestamp in milliseconds that is a duration `PnDTnHnMnS` before now.
///
/// # Errors
/// If the duration is malformed. Years, months and weeks are rejected, because they have no fixed length.
pub fn before_now(text: &str) -> Result<i64, Failure> {
    Ok(Timestamp::now().as_millisecond() - duration_ms(text)?)
}

/// Parses a duration `PnDTnHnMnS` to milliseconds.
///
/// # Errors
/// As [`before_now`].
pub fn duration_ms(text: &str) -> Result<i64, Failure> {
    let unparseable = || Failure::message("Text cannot be parsed to a Duration");
    let span: Span =
        text.parse().ok().filter(|_| text.contains('P') || text.contains('p')).ok_or_else(unparseable)?;
    if span.get_years() != 0 || span.get_months() != 0 || span.get_weeks() != 0 {
        return Err(unparseable());
    }
    let millis = span
        .total((Unit::Millisecond, SpanRelativeTo::days_are_24_hours()))
        .map_err(|error| Failure::message(format!("Text cannot be parsed to a Duration: {error}")))?;
    Ok(millis as i64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_has_a_zone_or_is_in_utc() {
        let noon = 1_600_000_003_000;
        for text in [
            "2020-09-13T12:26:43.000",
            "2020-09-13T12:26:43.000Z",
            "2020-09-13T14:26:43.000+02:00",
            "2020-09-13T14:26:43.000+02",
            "2020-09-13T14:26:43.000+02:60",
            "2020-09-13T07:26:43.000-0500",
            "2020-9-13T12:26:43.0",
        ] {
            assert_eq!(datetime(text).unwrap(), noon, "{text}");
        }
    }

    #[test]
    fn the_last_number_is_in_milliseconds_however_long_it_is() {
        assert_eq!(datetime("1970-1-1T0:0:1.5").unwrap(), 1005);
        assert!(datetime("1970-1-1T0:0:1.1000").is_err());
    }

    #[test]
    fn invalid_times_are_rejected() {
        for text in ["2020-09-13", "2020-09-13T"] {
            assert!(datetime(text).unwrap_err().text().contains("'T'"), "{text}");
        }
        for text in [
            "2020-09-13T12:26:43.000+25:00",
            "2020-09-13Tsoon",
            "2020-13-13T12:26:43.000",
            "2020-09-13T12:26:43",
            "2020-09-13T12:26:43.0+2",
        ] {
            assert!(datetime(text).unwrap_err().text().starts_with("Unparseable"), "{text}");
        }
        for (text, shown) in [("2020-09-13Tsoon", "2020-09-13TsoonZ"), ("2020-09-13T12Z", "2020-09-13T12Z")] {
            assert_eq!(datetime(text).unwrap_err().text(), format!("Unparseable date: \"{shown}\""));
        }
    }

    #[test]
    fn a_duration_is_counted_back_from_now() {
        let then = before_now("P1DT2H3M4S").unwrap();
        let ago = Timestamp::now().as_millisecond() - then;
        assert!((93_784_000..93_794_000).contains(&ago), "{ago}");
        assert!(before_now("P1M").is_err() && before_now("soon").is_err() && before_now("1h").is_err());
    }
}
