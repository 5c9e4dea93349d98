//! Warnings about values that are parsed as Kafka parses them but are probably not what the operator meant. They are not corrected,
//! because a log directory that Kafka created from such a value must still be found.

use thalweg_engine_core::format::java_properties;

use crate::keys::broker_keys;
use crate::keys::value::trim;
use crate::properties::Properties;

/// A warning for each suspicious value that has an effect. None of them is a secret.
pub(crate) fn warnings(properties: &Properties) -> impl Iterator<Item = String> {
    let is_shown = |name: &str| broker_keys::find(name).is_some_and(|key| !key.is_sensitive());
    let known = properties.iter().filter(move |(name, _)| is_shown(name));
    let warnings = known.filter_map(|(name, _)| {
        warning(trim(properties.written(name)?)).map(|warning| format!("{name}: {warning}"))
    });
    let templated = properties.iter().filter(|(name, _)| {
        !name.ends_with("ssl.principal.mapping.rules")
            && properties.written(name).is_some_and(has_shell_variable)
    });
    let overruled = properties.overrules_log_dir().then(|| {
        "log.dir: it has no effect, since log.dirs is set and wins, as in Kafka. Remove one of the two"
            .to_owned()
    });
    warnings.chain(overruled).chain(templated.map(|(name, _)| {
        format!(
            "{}: ${{NAME}} is used as literal text, as in Kafka. For an environment variable, write ${{env:NAME}} and declare \
             the provider in config.providers",
            name.escape_debug()
        )
    }))
}

fn has_shell_variable(value: &str) -> bool {
    let mut names = value.split("${").skip(1).filter_map(|rest| rest.split_once('}'));
    names.any(|(name, _)| !name.contains(':'))
}

fn warning(value: &str) -> Option<String> {
    if let Some(meant) = utf8_in(value) {
        let mut escaped = String::new();
        java_properties::escape(&meant, &mut escaped);
        return Some(format!(
            "read as {value:?}, since properties files are ISO 8859-1, for Kafka too. If it is {meant:?}, write {escaped}"
        ));
    }
    let quoted = |quote| value.len() > 1 && value.starts_with(quote) && value.ends_with(quote);
    (quoted('"') || quoted('\'')).then(|| {
        format!(
            "the quotes of {value} are part of the value, for Kafka too; remove them if they should not be"
        )
    })
}

/// Decodes the ISO 8859-1 bytes of `value` as UTF-8. None unless they are valid UTF-8 with non-ASCII characters.
fn utf8_in(value: &str) -> Option<String> {
    let bytes: Result<Vec<u8>, _> = value.chars().map(u8::try_from).collect();
    bytes.ok().filter(|bytes| !bytes.is_ascii()).and_then(|bytes| String::from_utf8(bytes).ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(settings: &[(&str, &str)]) -> Vec<String> {
        warnings(&settings.iter().copied().collect()).collect()
    }

    #[test]
    fn suspicious_values_get_a_warning_with_the_fix() {
        let found = of(&[("log.dirs", "/data/cittÃ\u{a0}"), ("broker.rack", "'a'"), ("broker.id", "0")]);
        assert_eq!(found.len(), 2, "{found:?}");
        assert!(found[0].starts_with("broker.rack: the quotes of 'a'"), "{found:?}");
        assert!(
            found[1].starts_with("log.dirs: ") && found[1].ends_with("write /data/citt\\u00E0"),
            "{found:?}"
        );
    }

    #[test]
    fn an_unexpanded_template_variable_is_reported_without_the_value() {
        let found =
            of(&[("ssl.key.password", "a${HUNTER}"), ("ssl.principal.mapping.rules", "RULE:(?<a>.*)/${a}/")]);
        assert!(
            matches!(&found[..], [one] if one.starts_with("ssl.key.password") && !one.contains("HUNTER"))
        );
    }

    #[test]
    fn ordinary_values_and_keys_without_effect_get_no_warning() {
        let settings = [("broker.rack", "café \u{20ac}"), ("log.dir", "\""), ("ssl.key.password", "\"Ã©\"")];
        assert!(of(&settings).is_empty());
    }
}
