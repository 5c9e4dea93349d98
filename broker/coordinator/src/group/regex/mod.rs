//! Subscriptions by regular expression: RE2's syntax, matched against whole topic names in linear time.
//!
//! `regex-lite` does the matching. Its syntax differs from RE2's in many corners, so [`syntax`] validates an expression as Kafka's
//! RE2/J does and rewrites it in the few constructs on which both agree.

mod class;
mod resolution;
mod syntax;
#[cfg(test)]
mod tests;

use regex_lite::{Regex, RegexBuilder};
pub use resolution::TopicFilter;
pub(super) use resolution::resolve;

use crate::bounds::{REGEX_DEPTH_MAX, REGEX_PROGRAM_BYTES_MAX};

/// Validates a regular expression that a consumer may subscribe to.
///
/// # Errors
/// Why `pattern` is invalid, with the error message of RE2/J.
pub fn check(pattern: &str) -> Result<(), String> {
    compile(pattern).map(drop).map_err(str::to_owned)
}

fn compile(pattern: &str) -> Result<Regex, &'static str> {
    let anchored = format!("^(?:{})$", syntax::rewrite(pattern)?);
    let built =
        RegexBuilder::new(&anchored).size_limit(REGEX_PROGRAM_BYTES_MAX).nest_limit(REGEX_DEPTH_MAX).build();
    built.map_err(|_beyond_a_limit| "expression too large")
}
