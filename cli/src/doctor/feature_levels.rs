//! Whether a KRaft controller would accept a Thalweg broker's registration. Pure.

use thalweg_kraft::features::supported;
use thalweg_metadata::feature;

use crate::admin::features::Features;
use crate::finding::Finding;
use crate::java;
use crate::metadata_version::shown;

pub(super) fn check(features: &Features) -> Vec<Finding> {
    let on = || features.finalized.iter().filter(|(_, level)| **level > 0);
    let mut findings: Vec<Finding> =
        on().filter_map(|(name, level)| objection(name, *level)).map(Finding::Fault).collect();
    if findings.is_empty() {
        let levels = java::join(on().map(|(name, level)| format!("{name}={}", shown(name, *level))), ", ");
        findings
            .push(Finding::Good(format!("Thalweg supports the features of this KRaft cluster: {levels}")));
    }
    if features.level(feature::STREAMS) > 0 {
        findings.push(Finding::Advice(format!(
            "Thalweg does not serve streams groups (KIP-1071). To keep applications from using them, run: kafka-features.sh \
             disable --feature {}",
            feature::STREAMS
        )));
    }
    findings
}

fn objection(name: &str, level: i16) -> Option<String> {
    let Some(levels) = supported(name) else {
        return Some(format!(
            "the cluster has {name}={level}, which Thalweg does not know. Use a newer Thalweg, or run: kafka-features.sh disable --feature {name}"
        ));
    };
    let (min, max) = levels.into_inner();
    let fix = match level {
        _ if level < min => {
            format!("Upgrade Kafka if necessary, and run: kafka-features.sh upgrade --feature {name}={min}")
        }
        _ if level > max => {
            format!("Use a newer Thalweg, or try: kafka-features.sh downgrade --feature {name}={max}")
        }
        _ => return None,
    };
    let [level, min, max] = [level, min, max].map(|level| shown(name, level));
    Some(format!("the cluster has {name}={level}, and Thalweg supports {min} to {max}. {fix}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unsupported_level_or_unknown_feature_is_a_fault_unless_the_feature_is_off() {
        for (name, level, expected) in [
            (feature::METADATA, 21, None),
            (feature::METADATA, 33, None),
            (feature::METADATA, 20, Some("upgrade --feature metadata.version=21")),
            (feature::METADATA, 34, Some("newer Thalweg")),
            (feature::SHARE, 3, Some("downgrade --feature share.version=2")),
            ("future.version", 1, Some("disable --feature future.version")),
            ("future.version", 0, None),
        ] {
            let findings =
                check(&Features { finalized: [(name.to_owned(), level)].into(), ..Features::default() });
            match (&findings[..], expected) {
                ([Finding::Good(_)], None) => {}
                ([Finding::Fault(text)], Some(fix)) if text.contains(fix) => {}
                _ => panic!("{name}={level}: {findings:?}"),
            }
        }
    }
}
