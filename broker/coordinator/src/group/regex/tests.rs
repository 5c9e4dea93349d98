use thalweg_engine_sim::Prng;
use thalweg_runtime::testing::Seeds;

use super::*;

const NAMES: [&str; 12] = ["a", "b", "A", "ab", "aa", "aab", "a.b", "a-b", "_", "1", "a1", "B-1"];

/// Each line has a pattern, and the error of RE2/J 1.8 or those of [`NAMES`] that it matches as a whole.
const RESULTS: &str = include_str!("re2j_results.txt");

#[test]
fn patterns_match_and_fail_as_they_do_in_kafka() {
    for (pattern, expected) in RESULTS.lines().map(|line| line.split_once("\t=>").unwrap()) {
        let result = match compile(pattern) {
            Ok(regex) => Vec::from_iter(NAMES.into_iter().filter(|name| regex.is_match(name))).join(" "),
            Err(cause) => format!("error: {cause}"),
        };
        assert_eq!(result, expected.trim(), "{pattern}");
    }
}

#[test]
fn a_pattern_with_catastrophic_backtracking_is_matched() {
    assert!(!compile("(a+)+(.*)*b").unwrap().is_match(&"a".repeat(249)));
}

#[test]
fn the_longest_usual_patterns_fit_and_larger_ones_are_refused() {
    let names = Vec::from_iter((0..300).map(|number| format!("orders-{number}.v1"))).join("|");
    for pattern in [r"[\w.-]{1,249}", r"(?i)\pL{1000}", &names] {
        assert_eq!(check(pattern), Ok(()));
    }
    for pattern in ["((a{1000}){1000}){1000}", &format!("{}a{}", "(".repeat(2000), ")".repeat(2000))] {
        assert_eq!(check(pattern), Err("expression too large".to_owned()));
    }
}

/// A syntax error in the rewritten pattern would be misreported as "too large".
#[test]
fn whatever_passes_validation_is_rewritten_to_a_valid_pattern() {
    let patterns: Vec<Vec<char>> =
        RESULTS.lines().map(|line| line.chars().take_while(|char| *char != '\t').collect()).collect();
    let test = "regex::tests::whatever_passes";
    Seeds { package: env!("CARGO_PKG_NAME"), test, variable: "REGEX_SEED", count: 3000 }.run(|seed| {
        let mut random = Prng::new(seed);
        let mut below = |bound: usize| random.below(bound as u64) as usize;
        let mut piece = || {
            let chars = &patterns[below(patterns.len())];
            let start = below(chars.len());
            String::from_iter(&chars[start..=start + below(chars.len() - start)])
        };
        let pattern = [piece(), piece(), piece()].concat();
        if let Ok(rewritten) = syntax::rewrite(&pattern) {
            assert!(Regex::new(&rewritten).is_ok(), "{pattern} became {rewritten}");
        }
    });
}
