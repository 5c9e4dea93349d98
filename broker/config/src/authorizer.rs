//! `authorizer.class.name` and the settings that Kafka's authorizers read.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::error::ConfigError;
use crate::keys::all_keys;
use crate::reader::Reader;

/// The class names of Kafka's authorizers. Both behave like the first one here.
const KNOWN: [&str; 2] =
    ["kafka.security.authorizer.AclAuthorizer", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"];

/// Kafka's keys that store ACLs in a separate ZooKeeper or with separate TLS settings, each paired with the
/// cluster key that it overrides.
fn overrides() -> impl Iterator<Item = (String, &'static str)> {
    let tls = all_keys().map(|key| key.name).filter(|name| name.starts_with("zookeeper.ssl."));
    let tls = tls.chain(["zookeeper.clientCnxnSocket"]).map(|name| (format!("authorizer.{name}"), name));
    tls.chain([("authorizer.zookeeper.url".to_owned(), "zookeeper.connect")])
}

/// The authorizer's settings, apart from the ACLs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AuthorizerConfig {
    /// `super.users`, as `User:NAME`. These principals are allowed every operation.
    pub super_users: BTreeSet<String>,
    /// `allow.everyone.if.no.acl.found`
    pub allows_without_acl: bool,
}

/// Returns None if no authorizer is configured, which allows every request.
pub(crate) fn resolve(reader: &Reader<'_>) -> Result<Option<Arc<AuthorizerConfig>>, ConfigError> {
    let Some(class) = reader.text("authorizer.class.name")? else { return Ok(None) };
    let conflict = |what: String| Err(ConfigError::Conflict(what));
    if !KNOWN.contains(&class.as_str()) {
        return conflict(format!(
            "authorizer.class.name={class}: Java classes cannot be loaded. Use {}, or remove the setting to allow every request",
            KNOWN.join(", or ")
        ));
    }
    for (key, clusters) in overrides() {
        let Some(value) = reader.raw(&key) else { continue };
        if value.trim() != reader.text(clusters)?.unwrap_or_default() {
            return conflict(format!(
                "{key} differs from {clusters}: ACLs are kept where the cluster's other metadata is; remove this key"
            ));
        }
    }
    let mut super_users = BTreeSet::new();
    for user in reader.text("super.users")?.iter().flat_map(|users| users.split(';')).map(str::trim) {
        match user.split_once(':') {
            Some(_) => drop(super_users.insert(user.to_owned())),
            None if user.is_empty() => {}
            None => {
                return conflict(format!(
                    "super.users: expected a string in format principalType:principalName but got {user}; several are separated \
                     by semicolons"
                ));
            }
        }
    }
    let allows_without_acl = reader.flag("allow.everyone.if.no.acl.found")?;
    Ok(Some(Arc::new(AuthorizerConfig { super_users, allows_without_acl })))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resolve;

    #[test]
    fn only_kafkas_authorizer_classes_are_accepted() {
        let resolved = |settings: &[(&str, &str)]| {
            let config = resolve(settings.iter().copied().collect(), 1);
            config.map(|(config, _)| config.authorizer).map_err(|error| error.to_string())
        };
        assert_eq!(resolved(&[("super.users", "User:a")]), Ok(None));
        for class in KNOWN {
            let users = ("super.users", "User:CN=a,O=b; User:b;");
            let config = resolved(&[("authorizer.class.name", class), users]).unwrap().unwrap();
            assert!(config.super_users.iter().eq(["User:CN=a,O=b", "User:b"]) && !config.allows_without_acl);
        }
        let refusal = |settings: &[(&str, &str)]| resolved(settings).unwrap_err();
        assert!(refusal(&[("authorizer.class.name", "a.B")]).contains("a.B"));
        let own = ("authorizer.class.name", KNOWN[0]);
        assert!(refusal(&[own, ("super.users", "al")]).contains("principalType:principalName"));
        let elsewhere = ("authorizer.zookeeper.url", "h:1");
        assert!(refusal(&[own, elsewhere]).contains(elsewhere.0));
        assert!(resolved(&[own, elsewhere, ("zookeeper.connect", "h:1")]).is_ok());
        assert!(
            refusal(&[own, ("authorizer.zookeeper.ssl.truststore.location", "/t")]).contains("truststore")
        );
    }
}
