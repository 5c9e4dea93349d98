//! Java system properties. Kafka's scripts pass them to the JVM in `KAFKA_OPTS`, so that is where users have them.

/// The environment variable that holds the JVM options.
pub const VARIABLE: &str = "KAFKA_OPTS";

/// The options of a JVM.
#[derive(Clone, Default)]
pub struct JavaOptions(pub String);

impl JavaOptions {
    /// The JVM options in this process's environment.
    pub fn of_process() -> JavaOptions {
        JavaOptions(std::env::var_os(VARIABLE).unwrap_or_default().to_string_lossy().into_owned())
    }

    /// The value of `-DNAME=VALUE`. As in a JVM, the last occurrence wins, and `-DNAME` alone is an empty value.
    pub fn property(&self, name: &str) -> Option<&str> {
        self.0.split_whitespace().rev().find_map(|option| {
            let rest = option.strip_prefix("-D")?.strip_prefix(name)?;
            rest.strip_prefix('=').or(rest.is_empty().then_some(""))
        })
    }

    /// # Errors
    /// If the options enable certificate revocation checks, which are not supported.
    pub fn check_revocation(&self) -> Result<(), String> {
        const PROPERTY: &str = "com.sun.net.ssl.checkRevocation";
        if self.property(PROPERTY).is_some_and(|value| value.eq_ignore_ascii_case("true")) {
            return Err(format!(
                "certificate revocation checks are not supported: remove -D{PROPERTY} from {VARIABLE}"
            ));
        }
        Ok(())
    }

    /// Whether the allowlist in the property `name` has `item`. Without the property, everything is allowed.
    pub fn allows(&self, name: &str, item: &str) -> bool {
        self.property(name).is_none_or(|list| list.split(',').any(|allowed| allowed == item))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_for_revocation_checks_is_refused() {
        let check =
            |value| JavaOptions(format!("-Dcom.sun.net.ssl.checkRevocation={value}")).check_revocation();
        assert!(check("TRUE").is_err() && check("false").is_ok());
    }
}
