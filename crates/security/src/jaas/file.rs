//! The JAAS file that `-Djava.security.auth.login.config` names. As in Java, an error in any section makes the whole file unusable.

use std::collections::BTreeMap;

use super::Module;
use super::parser::{Parser, Syntax};
use crate::java_options::{JavaOptions, VARIABLE};

const PROPERTY: &str = "java.security.auth.login.config";

/// A parsed JAAS file.
pub struct File {
    pub path: String,
    sections: BTreeMap<String, Vec<Module>>,
}

impl File {
    /// The file that `java` names; None if it names none.
    ///
    /// # Errors
    /// If the file cannot be read (with its path), or is malformed (with line and column).
    pub fn of(java: &JavaOptions) -> Result<Option<File>, String> {
        let Some(named) = java.property(PROPERTY) else { return Ok(None) };
        // A second equals sign tells a JVM to read no other file.
        let named = expand(named.strip_prefix('=').unwrap_or(named), java)
            .map_err(|why| format!("-D{PROPERTY} in {VARIABLE}: {why}"))?;
        let path = named.strip_prefix("file://").or(named.strip_prefix("file:")).unwrap_or(&named);
        let bytes = std::fs::read(path)
            .map_err(|error| format!("cannot read {path}, named in {VARIABLE}: {error}"))?;
        let (text, ..) = encoding_rs::UTF_8.decode(&bytes);
        if text.contains('\0') {
            return Err(format!("JAAS file {path} contains NUL bytes; save it as UTF-8"));
        }
        let sections = Parser::new(&text, Syntax::File(java)).file();
        let sections = sections.map_err(|error| format!("JAAS file {path}, {error}"))?;
        Ok(Some(File { path: path.to_owned(), sections }))
    }

    /// The modules of a section. As in Java, an empty section counts as missing.
    pub fn section(&self, name: &str) -> Option<&[Module]> {
        self.sections.get(name).map(Vec::as_slice).filter(|modules| !modules.is_empty())
    }
}

/// Replaces each `${NAME}` with that system property, as Java's `PropertyExpander` does. `${{...}}` stays.
pub(super) fn expand(value: &str, java: &JavaOptions) -> Result<String, String> {
    if value.is_empty() || java.property("policy.expandProperties") == Some("false") {
        return Ok(value.to_owned());
    }
    let (mut expanded, mut rest) = (String::new(), value);
    while let Some(start) = rest.find("${") {
        let close = if rest[start..].starts_with("${{") { "}}" } else { "}" };
        let Some(end) = rest[start..].find(close).map(|at| start + at + close.len()) else { break };
        if close == "}}" {
            expanded.push_str(&rest[..end]);
        } else {
            let found = system_property(&rest[start + 2..end - 1], java).ok_or_else(|| {
                // Do not show a placeholder that is embedded in other text, since it may be part of a password.
                let shown = if end - start == value.len() { value } else { "${...}" };
                format!(
                    "{} is not a system property that is set. Set it with -DNAME=VALUE in {VARIABLE}; config.providers \
                     apply only to sasl.jaas.config",
                    shown.escape_debug()
                )
            })?;
            expanded.extend([&rest[..start], &found]);
        }
        rest = &rest[end..];
    }
    expanded.push_str(rest);
    if expanded.is_empty() {
        Err("the system property in this value is empty".to_owned())
    } else {
        Ok(expanded)
    }
}

/// A system property from the command line, or one of the JVM's built-in properties that are used in paths.
fn system_property(name: &str, java: &JavaOptions) -> Option<String> {
    java.property(name).map(str::to_owned).or_else(|| match name {
        "/" | "file.separator" => Some("/".to_owned()),
        "java.io.tmpdir" => Some("/tmp".to_owned()),
        "user.dir" => std::env::current_dir().ok()?.into_os_string().into_string().ok(),
        "user.home" => std::env::home_dir()?.into_os_string().into_string().ok(),
        "user.name" => std::env::var("USER").ok(),
        _ => None,
    })
}
