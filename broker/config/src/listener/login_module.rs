//! Which JAAS login modules a listener has for a mechanism. In Kafka's order:
//!
//! 1. `listener.name.NAME.MECHANISM.sasl.jaas.config`
//! 2. the section `NAME.KafkaServer` of the JAAS file
//! 3. its section `KafkaServer`
//!
//! Kafka ignores a `sasl.jaas.config` without a mechanism prefix. Here it is the last fallback, in cases
//! where Kafka would not start.

use std::collections::BTreeMap;

use thalweg_security::jaas::{self, Module};
use thalweg_security::{Mechanism, Secret};

use crate::error::ConfigError;
use crate::listener::security::{OfListener, conflict};

const KEY: &str = "sasl.jaas.config";
const SECTION: &str = "KafkaServer";

/// Where a listener's login modules are configured.
enum Source {
    Setting {
        name: String,
        text: String,
    },
    File {
        path: String,
        modules: Vec<Module>,
    },
    /// The path of a JAAS file that has no section for the listener.
    Missing(Option<String>),
}

impl OfListener<'_> {
    /// The listener's login modules for a mechanism. The list may be empty, which is enough for SCRAM.
    pub(crate) fn login_modules(
        &self,
        listener: &str,
        mechanism: Mechanism,
    ) -> Result<Vec<Module>, ConfigError> {
        let (place, modules) = match self.source(listener, mechanism)? {
            Source::Setting { name, text } => {
                let modules = jaas::modules(&text).map_err(|why| conflict(format!("{name}, {why}")))?;
                (name, modules)
            }
            Source::File { path, modules } => (format!("JAAS file {path}"), modules),
            Source::Missing(Some(path)) if mechanism == Mechanism::Plain => {
                return Err(conflict(format!(
                    "Could not find a '{SECTION}' or '{}.{SECTION}' entry in the JAAS file {path}. Add one with the users of \
                     PLAIN, or set {}plain.{KEY}",
                    listener.to_lowercase(),
                    self.prefix
                )));
            }
            Source::Missing(_) => return Ok(Vec::new()),
        };
        jaas::check_classes(&modules, &self.java).map_err(|why| conflict(format!("{place}: {why}")))?;
        Ok(modules)
    }

    /// The `user_NAME` options of `PlainLoginModule`. Kafka reads those of no other module.
    pub(crate) fn plain_users(&self, listener: &str) -> Result<BTreeMap<String, Secret>, ConfigError> {
        let modules = self.login_modules(listener, Mechanism::Plain)?;
        let options = jaas::options(modules.iter().filter(|module| module.class == jaas::PLAIN));
        let user =
            |(name, value): (String, String)| Some((name.strip_prefix("user_")?.to_owned(), Secret(value)));
        Ok(options.into_iter().filter_map(user).collect())
    }

    /// A warning if the listener uses the JAAS file and ignores an unprefixed `sasl.jaas.config`.
    pub(crate) fn overruled_login_module(&self, listener: &str, mechanism: Mechanism) -> Option<String> {
        self.text(KEY).ok()??;
        let Ok(Source::File { path, .. }) = self.source(listener, mechanism) else { return None };
        Some(format!(
            "{KEY} should be prefixed with the SASL mechanism name: listener {listener} ignores it and uses {path}, as in Kafka. \
             To override that file, set {}{}.{KEY}",
            self.prefix,
            mechanism.name().to_lowercase()
        ))
    }

    fn source(&self, listener: &str, mechanism: Mechanism) -> Result<Source, ConfigError> {
        let of_mechanism = format!("{}.{KEY}", mechanism.name().to_lowercase());
        // Use the setting even if it is empty, so that the listener does not get the users of another listener.
        if let Some(text) = self.own(&of_mechanism) {
            return Ok(Source::Setting {
                name: format!("{}{of_mechanism}", self.prefix),
                text: text.to_owned(),
            });
        }
        let file = jaas::File::of(&self.java).map_err(conflict)?;
        if let Some(file) = &file
            && let Some(modules) =
                file.section(&format!("{}.{SECTION}", listener.to_lowercase())).or(file.section(SECTION))
        {
            return Ok(Source::File { path: file.path.clone(), modules: modules.to_vec() });
        }
        let prefix = if self.own(KEY).is_some() { self.prefix.as_str() } else { "" };
        Ok(match self.text(KEY)? {
            Some(text) => Source::Setting { name: format!("{prefix}{KEY}"), text },
            None => Source::Missing(file.map(|file| file.path)),
        })
    }
}

#[cfg(test)]
mod tests {
    use thalweg_security::java_options::JavaOptions;

    use super::*;
    use crate::reader::Reader;

    /// The users of PLAIN on the listener OUT, and whether there is a warning. `@` stands for the module's class and flag.
    fn users(file: &str, settings: &[(&str, &str)]) -> Result<(String, bool), String> {
        let filled = |text: &str| text.replace('@', &format!("{} required", jaas::PLAIN));
        let path = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&path, filled(file)).unwrap();
        let mut properties = crate::Properties::default();
        settings.iter().for_each(|(key, value)| properties.set((*key).to_owned(), filled(value)));
        let reader = Reader::new(&properties);
        let java = JavaOptions(format!("-Djava.security.auth.login.config={}", path.path().display()));
        let of = OfListener { java, ..OfListener::new(&reader, "OUT") };
        let users = of.plain_users("OUT").map_err(|error| error.to_string())?;
        let users: Vec<String> =
            users.iter().map(|(user, password)| format!("{user}={}", password.0)).collect();
        Ok((users.join(" "), of.overruled_login_module("OUT", Mechanism::Plain).is_some()))
    }

    const ALL: &str = "KafkaServer { @ user_all=x; };";
    const OWN: &str = "listener.name.out.plain.sasl.jaas.config";

    #[test]
    fn login_modules_are_looked_up_in_kafkas_order() {
        let both = format!("{ALL} out.KafkaServer {{ @ user_out=x; }};");
        let unprefixed = (KEY, "@ user_unprefixed=x;");
        let found = |user: &str, warns| Ok((format!("{user}=x"), warns));
        assert_eq!(users(&both, &[unprefixed, (OWN, "@ user_own=x;")]), found("own", false));
        assert_eq!(users(&both, &[]), found("out", false));
        assert_eq!(users(ALL, &[unprefixed]), found("all", true));
        assert_eq!(users("Client { a.B required; };", &[unprefixed]), found("unprefixed", false));
        assert!(users("", &[]).unwrap_err().contains("'out.KafkaServer'"));
    }

    #[test]
    fn a_listener_with_a_broken_module_does_not_get_the_users_of_another() {
        let broken = format!("{ALL}\nout.KafkaServer {{ @ user_out=x }};");
        assert!(users(&broken, &[]).unwrap_err().contains("line 2"));
        assert!(users(ALL, &[(OWN, "")]).unwrap_err().contains(OWN));
    }

    #[test]
    fn users_come_only_from_the_plain_login_module() {
        let file = format!(
            "KafkaServer {{ {} required user_al=old user_eve=x; @ user_al=a; @ user_al=b user_bo=c; }};",
            jaas::SCRAM
        );
        assert_eq!(users(&file, &[]).unwrap().0, "al=a bo=c");
    }
}
