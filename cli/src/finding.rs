//! The results of checks, as `thalweg doctor` and `thalweg migrate` print them.

use std::io::Write;

use crate::bounds::NAMES_SHOWN_MAX;
use crate::failure::Failure;

/// The exit code when nothing is wrong, but a check could not be made.
const INCOMPLETE: u8 = 2;

/// The result of one check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Finding {
    Good(String),
    /// The setup works, but could be better or safer. The text says what to improve and how.
    Advice(String),
    /// The check could not run. The text says why, and how to allow it.
    Unknown(String),
    /// The setup cannot work. The text says why, and names the fix.
    Fault(String),
}

impl Finding {
    /// The same kind of finding, with `prefix` before its text.
    #[must_use]
    pub fn prefixed(mut self, prefix: &str) -> Finding {
        let (Finding::Good(text) | Finding::Advice(text) | Finding::Unknown(text) | Finding::Fault(text)) =
            &mut self;
        text.insert_str(0, prefix);
        self
    }
}

/// Prints a line for each finding.
///
/// # Errors
/// Exit code 1 if there is a fault, or else 2 if a check could not be made.
pub fn report(findings: &[Finding], out: &mut dyn Write) -> Result<(), Failure> {
    let mut code = 0;
    for finding in findings {
        let (label, text, own) = match finding {
            Finding::Good(text) => ("ok", text, 0),
            Finding::Advice(text) => ("advice", text, 0),
            Finding::Unknown(text) => ("unknown", text, INCOMPLETE),
            Finding::Fault(text) => ("FAULT", text, 1),
        };
        // Names and values come from the cluster, so replace control characters that could forge an output line.
        writeln!(out, "{label:<8}{}", text.replace(char::is_control, "\u{fffd}"))?;
        code = if code == 1 || own == 0 { code } else { own };
    }
    if code == 0 { Ok(()) } else { Err(Failure::Reported(code)) }
}

/// Lists the first few names, and how many more there are.
pub fn listed(names: &[impl std::fmt::Display]) -> String {
    let shown = crate::java::join(names.iter().take(NAMES_SHOWN_MAX), ", ");
    match names.len().saturating_sub(NAMES_SHOWN_MAX) {
        0 => shown,
        more => format!("{shown} and {more} more"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fault_outweighs_an_incomplete_check_and_a_finding_is_one_line() {
        let code = |findings: &[Finding]| match report(findings, &mut Vec::new()) {
            Err(Failure::Reported(code)) => code,
            _ => 0,
        };
        let [advice, unknown, fault] =
            [Finding::Advice, Finding::Unknown, Finding::Fault].map(|kind| kind("a\nok".into()));
        assert_eq!(code(&[unknown.clone(), advice.clone()]), 2);
        assert_eq!(code(&[unknown.clone(), fault, unknown]), 1);
        let mut out = Vec::new();
        report(&[advice], &mut out).unwrap();
        assert_eq!(String::from_utf8(out).unwrap(), "advice  a\u{fffd}ok\n");
    }
}
