//! A broker's ZooKeeper credentials, found as ZooKeeper's Java client finds them: through JVM system
//! properties and the JAAS file.

use crate::Secret;
use crate::digest_md5::Login;
use crate::jaas;
use crate::java_options::JavaOptions;

/// The accepted login modules. All are in common use, and all just supply a user name and a password.
const MODULES: [&str; 3] = [jaas::DIGEST, jaas::PLAIN, jaas::SCRAM];

/// The user and password for ZooKeeper, according to `KAFKA_OPTS`; None for no authentication.
///
/// # Errors
/// A message that names the fix, without any of the file's secrets.
pub fn zookeeper_login() -> Result<Option<Login>, String> {
    of_options(&JavaOptions::of_process())
}

fn of_options(java: &JavaOptions) -> Result<Option<Login>, String> {
    let property = |name| java.property(name);
    if property("zookeeper.sasl.client").is_some_and(|value| !value.eq_ignore_ascii_case("true")) {
        return Ok(None);
    }
    let section = property("zookeeper.sasl.clientconfig").unwrap_or("Client");
    let file = jaas::File::of(java)?;
    let Some(modules) = file.as_ref().and_then(|file| file.section(section)) else { return Ok(None) };
    let wanted = format!("{} required username=\"...\" password=\"...\";", MODULES[0]);
    // As in a JVM, the first module is used.
    let Some(module) = modules.first().filter(|module| MODULES.contains(&&module.class[..])) else {
        return Err(format!(
            "section {section} of the JAAS file names an unsupported login module, such as Kerberos \
             (GSSAPI): set {wanted} or disable authentication with -Dzookeeper.sasl.client=false in \
             KAFKA_OPTS"
        ));
    };
    let option = |name: &str| module.options.get(name).filter(|value| !value.is_empty()).cloned();
    match (option("username"), option("password")) {
        (Some(user), Some(password)) => Ok(Some(Login { user, password: Secret(password) })),
        _ => Err(format!("section {section} of the JAAS file lacks username or password: set {wanted}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = r#"
        KafkaServer { org.apache.kafka.common.security.plain.PlainLoginModule required username="x" password="hidden"; };
        Client { org.apache.zookeeper.server.auth.DigestLoginModule required username="kafka" password="hidden"; };
        Other { org.apache.kafka.common.security.plain.PlainLoginModule required username="other" password="hidden"; };
        Kerberos { com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true username="a" password="hidden"; };
        Half { org.apache.zookeeper.server.auth.DigestLoginModule required password="hidden"; };"#;

    /// The user name, or the error message.
    fn user(file: &str, options: &str) -> Result<Option<String>, String> {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("jaas.conf");
        std::fs::write(&path, file).unwrap();
        let options = format!("-Xmx1g -Djava.security.auth.login.config={} {options}", path.display());
        of_options(&JavaOptions(options)).map(|login| login.map(|login| login.user))
    }

    #[test]
    fn the_jaas_section_is_selected_as_in_a_jvm() {
        for (options, expected) in [
            ("", Some("kafka")),
            ("-Dzookeeper.sasl.clientconfig=Other", Some("other")),
            ("-Dzookeeper.sasl.clientconfig=Other -Dzookeeper.sasl.clientconfig=Client", Some("kafka")),
            ("-Dzookeeper.sasl.clientconfig=None", None),
            ("-Dzookeeper.sasl.client=false", None),
            ("-Dzookeeper.sasl.client=false -Dzookeeper.sasl.clientconfig=Kerberos", None),
            ("-Dzookeeper.sasl.client=true", Some("kafka")),
        ] {
            assert_eq!(user(FILE, options), Ok(expected.map(str::to_owned)), "{options}");
        }
        assert_eq!(user("KafkaServer { a.B required; };", ""), Ok(None));
        assert_eq!(of_options(&JavaOptions("-Xmx1g".to_owned())), Ok(None));
    }

    #[test]
    fn unsupported_settings_are_named_without_secrets() {
        for (section, named) in
            [("Kerberos", "DigestLoginModule required username"), ("Half", "lacks username or password")]
        {
            let error = user(FILE, &format!("-Dzookeeper.sasl.clientconfig={section}")).unwrap_err();
            assert!(error.contains(section) && error.contains(named) && !error.contains("hidden"), "{error}");
        }
        assert!(user("Client { a.B required password \"x\"; };", "").unwrap_err().contains("line 1, column"));
        let missing =
            of_options(&JavaOptions("-Djava.security.auth.login.config=/no/where".to_owned())).unwrap_err();
        assert!(missing.contains("/no/where, named in KAFKA_OPTS"), "{missing}");
    }
}
