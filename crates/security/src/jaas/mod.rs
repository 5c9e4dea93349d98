//! Login modules of Java's authentication service (JAAS), in which Kafka's users keep their passwords:
//! `org.apache.kafka.common.security.plain.PlainLoginModule required user_alice="secret";`, in
//! `sasl.jaas.config` or in a section of a [`File`].
//!
//! Text that Kafka's `JaasConfig` and Java's `ConfigFile` accept has the same meaning here, or is rejected as
//! ambiguous. Three things that they reject are accepted: `#` comments, unquoted values such as `1234`, and
//! several modules in a setting. No error shows a value.

mod file;
mod parser;
mod token;

use std::collections::BTreeMap;

pub use file::File;

use crate::java_options::{JavaOptions, VARIABLE};
use parser::{Parser, Syntax};

pub const PLAIN: &str = "org.apache.kafka.common.security.plain.PlainLoginModule";
pub const SCRAM: &str = "org.apache.kafka.common.security.scram.ScramLoginModule";
pub const OAUTHBEARER: &str = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule";
pub const DIGEST: &str = "org.apache.zookeeper.server.auth.DigestLoginModule";
/// The Kerberos module. It is only used for GSSAPI, which is never offered, so it is tolerated next to other modules.
const KERBEROS: &str = "com.sun.security.auth.module.Krb5LoginModule";

/// Options of a login module.
pub type LoginOptions = BTreeMap<String, String>;

/// A login module's class and options.
#[derive(Clone, PartialEq, Eq)]
pub struct Module {
    pub class: String,
    pub options: LoginOptions,
}

/// The modules in a value of `sasl.jaas.config`; at least one.
///
/// # Errors
/// The line and column at which it is malformed, and what is expected there.
pub fn modules(text: &str) -> Result<Vec<Module>, String> {
    Parser::new(text, Syntax::Setting).setting().map_err(|error| error.to_string())
}

/// The merged options of all modules. If several have the same option, the first wins.
pub fn options<'a>(modules: impl IntoIterator<Item = &'a Module>) -> LoginOptions {
    let mut options = LoginOptions::new();
    for (name, value) in modules.into_iter().flat_map(|module| &module.options) {
        options.entry(name.clone()).or_insert_with(|| value.clone());
    }
    options
}

/// Rejects modules that only a JVM could run, and those that Kafka's system properties forbid.
///
/// # Errors
/// A message that names the class.
pub fn check_classes(modules: &[Module], java: &JavaOptions) -> Result<(), String> {
    const ALLOWED: &str = "org.apache.kafka.allowed.login.modules";
    const DISALLOWED: &str = "org.apache.kafka.disallowed.login.modules";
    for Module { class, .. } in modules {
        if ![PLAIN, SCRAM, OAUTHBEARER, DIGEST, KERBEROS].contains(&class.as_str()) {
            return Err(format!(
                "login module {}: Java classes cannot be loaded. Use {PLAIN}, {SCRAM} or {OAUTHBEARER}",
                class.escape_debug()
            ));
        }
        let (property, is_allowed) = match (java.property(ALLOWED), java.property(DISALLOWED)) {
            (None, Some(list)) => (DISALLOWED, list.split(',').all(|listed| listed != class)),
            _ => (ALLOWED, java.allows(ALLOWED, class)),
        };
        if !is_allowed {
            return Err(format!("login module {class} is not allowed by -D{property} in {VARIABLE}"));
        }
    }
    Ok(())
}

/// For fuzzing: takes `bytes` as a setting and as a file.
pub(crate) fn parse(bytes: &[u8]) {
    let (text, ..) = encoding_rs::UTF_8.decode(bytes);
    assert!(modules(&text).ok().is_none_or(|found| !found.is_empty()));
    let _sections = Parser::new(&text, Syntax::File(&JavaOptions::default())).file();
}

#[cfg(test)]
mod tests;
