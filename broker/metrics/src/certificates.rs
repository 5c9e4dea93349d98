//! The validity of the certificates that the listeners present. A renewal that has failed shows only here, because the file may be newer.

use std::ops::Range;
use std::time::{SystemTime, UNIX_EPOCH};

use crate::exposition::{Exposition, Kind};
use crate::view::View;

fn validities<'a>(view: &'a View<'_>) -> impl Iterator<Item = &'a (String, Range<i64>)> {
    view.samples().flat_map(|sample| &sample.certificates)
}

pub(crate) fn write(out: &mut Exposition, view: &View<'_>) {
    let mut each = |name, help, of: fn(&Range<i64>) -> i64| {
        let mut family = out.family(Kind::Gauge, name, help);
        validities(view).for_each(|(listener, valid)| family.sample(&[("listener", listener)], of(valid)));
    };
    let help = "When the certificate that a listener presents became valid, as Unix time.";
    each("thalweg_certificate_start_time_seconds", help, |valid| valid.start);
    let help = "When the certificate that a listener presents expires, as Unix time.";
    each("thalweg_certificate_expiry_time_seconds", help, |valid| valid.end);
}

/// One line for each listener whose certificate has expired.
pub(crate) fn problems(view: &View<'_>) -> Vec<String> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs().cast_signed();
    let expired = validities(view).filter(|(_, valid)| valid.end < now);
    let line = |(listener, _): &(String, _)| {
        format!(
            "The certificate of listener {listener} has expired, so clients refuse it. Renew it in the same file"
        )
    };
    expired.map(line).collect()
}
