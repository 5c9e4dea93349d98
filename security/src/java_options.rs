//! Java system properties. Kafka's scripts pass them to the JVM in `KAFKA_OPTS`, so that is where users have them.

/// The environment variable.
pub const VARIABLE: &str = "KAFKA_OPTS";

/// The options of a JVM.
#[derive(Clone, Default)]
pub struct JavaOptions(pub String);

impl JavaOptions {
    /// Those in this process's environment.
    pub fn of_process() -> JavaOptions {
        JavaOptions(std::env::var_os(VARIABLE).unwrap_or_default().to_string_lossy().into_owned())
    }

    /// The value of `-DNAME=VALUE`; of several the last, as for a JVM. `-DNAME` alone is an empty value.
    pub fn property(&self, name: &str) -> Option<&str> {
        self.0.split_whitespace().rev().find_map(|option| {
            let rest = option.strip_prefix("-D")?.strip_prefix(name)?;
            rest.strip_prefix('=').or(rest.is_empty().then_some(""))
        })
    }

    /// Whether the allowlist in the property `name` has `item`. Without the property, everything is allowed.
    pub fn allows(&self, name: &str, item: &str) -> bool {
        self.property(name).is_none_or(|list| list.split(',').any(|allowed| allowed == item))
    }
}
