//! Recognizes secrets in the values of keys that are not passwords, so that no message or description shows them.

/// Whether a value that messages and descriptions would show holds a secret.
pub(crate) fn is_in(value: &str) -> bool {
    misplaced(value).is_some() || has_credentials(value)
}

/// What to do about a secret in `value` that belongs to another key. None if there is none.
pub(crate) fn misplaced(value: &str) -> Option<&'static str> {
    let has_any = |parts: &[&str]| parts.iter().any(|part| value.contains(part));
    if value.contains("PRIVATE KEY-----") {
        Some(
            "It contains a private key. Set ssl.keystore.key to PEM text, or ssl.keystore.location to the path of a file",
        )
    } else if has_any(&[".password=", ".secret=", ".secret.key=", ".jaas.config="]) {
        Some(
            "It contains a setting with a password. Put that on its own line, without a backslash on the line before",
        )
    } else if value.contains("LoginModule ") {
        Some("It contains a login module. Set sasl.jaas.config to that")
    } else {
        None
    }
}

/// Whether a URL names a user, or has a secret in its query. A password may contain `/`, so any `@` counts.
fn has_credentials(value: &str) -> bool {
    let Some((_, rest)) = value.split_once("://") else { return false };
    let query = rest.split_once('?').map(|(_, query)| query.to_ascii_lowercase()).unwrap_or_default();
    rest.contains('@') || ["password", "secret", "token", "key"].iter().any(|word| query.contains(word))
}

/// `message` without `value`, or without its items if that is a list, where they hold a secret.
pub(crate) fn redact(message: String, value: &str) -> String {
    let quotable = std::iter::once(value).chain(value.split(',')).map(str::trim).filter(|part| is_in(part));
    quotable.fold(message, |message, part| {
        message.replace(part, "[hidden]").replace(&part.escape_debug().to_string(), "[hidden]")
    })
}

#[cfg(test)]
mod tests {
    use crate::{Properties, describe_broker, resolve};

    #[test]
    fn the_lines_of_a_pasted_key_are_reported_only_by_their_numbers() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let key = "-----BEGIN PRIVATE KEY-----\nMIIhunter2+AAAA\nhunter2==\n-----END PRIVATE KEY-----";
        std::fs::write(file.path(), format!("ssl.keystore.key={key}\nnum.partition=3\nmy-hunter2\n"))
            .unwrap();
        let (config, warnings) = resolve(Properties::load(file.path()).unwrap(), 1).unwrap();
        let shown = format!("{warnings:?} {:?}", describe_broker(&config, 0));
        assert!(!shown.contains("hunter2") && !shown.contains("-----END"), "{warnings:?}");
        assert_eq!(warnings[0], "num.partition: unknown key, ignored");
        assert!(
            warnings[1].contains("lines 2, 3, 4, 6 ") && warnings[1].contains("backslash"),
            "{warnings:?}"
        );
    }

    #[test]
    fn a_secret_in_the_value_of_another_key_is_refused_and_not_quoted() {
        for (key, value) in [
            ("ssl.keystore.location", "-----BEGIN PRIVATE KEY-----hunter2-----END PRIVATE KEY-----"),
            ("listener.name.a.ssl.keystore.type", "-----BEGIN EC PRIVATE KEY-----\nhunter2"),
            ("ssl.truststore.location", "/trust.p12ssl.truststore.password=hunter2"),
            ("num.partitions", "3ssl.key.password=hunter2"),
            ("sasl.login.class", "a.PlainLoginModule required password=\"hunter2\";"),
            ("etcd.endpoints", "http://a:2379, ftp://al:hunter2@b:2379"),
            ("metrics.listener", "http://al:hunter2@b:1"),
        ] {
            let error = resolve([(key, value)].into_iter().collect(), 1).unwrap_err().to_string();
            assert!(error.contains(key) && !error.contains("hunter2"), "{error}");
        }
    }
}
