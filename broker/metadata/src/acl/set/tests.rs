//! Compares authorization with Kafka 3.2.0's decisions on the same ACLs.

use thalweg_runtime::testing::{FakeLoop, at_once};

use super::*;

const KAFKAS: &str = include_str!("../decisions.txt");

fn binding(fields: &[&str]) -> Binding {
    let [kind, pattern, name, principal, host, operation, permission] = fields else { panic!("{fields:?}") };
    let resource = Resource {
        kind: ResourceKind::parse(kind).unwrap(),
        pattern: PatternKind::parse(pattern).unwrap(),
        name: (*name).to_owned(),
    };
    let entry = Entry {
        principal: (*principal).to_owned(),
        host: (*host).to_owned(),
        operation: Operation::parse(operation).unwrap(),
        permission: Permission::parse(permission).unwrap(),
    };
    Binding { resource, entry }
}

#[test]
fn authorization_matches_kafka() {
    let (mut acls, mut checks) = (Acls::default(), 0);
    for (line, id) in KAFKAS.lines().zip(1..).filter(|(line, _)| !line.starts_with('#')) {
        let fields: Vec<&str> = line.split(' ').collect();
        let ["may", principal, host, operation, name, answers @ ..] = &fields[..] else {
            match line {
                "acls" => acls = Acls::default(),
                _ => acls.insert(Uuid::from_u128(id), binding(&fields)),
            }
            continue;
        };
        let who = Requester::new((*principal).to_owned(), (*host).to_owned());
        let (operation, kind) = (Operation::parse(operation).unwrap(), ResourceKind::Topic);
        let decided = [false, true].map(|by_default| match *name {
            "any" => acls.authorize_any(&who, operation, kind, by_default),
            name => match acls.authorize(&who, operation, kind, name) {
                Verdict::Allowed => true,
                Verdict::Denied => false,
                Verdict::NoAcl => by_default,
            },
        });
        assert_eq!(decided.map(|may| if may { "yes" } else { "no" }), answers, "line {id}: {line}");
        checks += 1;
    }
    assert!(checks > 300, "{checks}");
}

#[test]
fn all_prefixes_of_a_name_are_found() {
    let names = ["", "a", "ab", "abc", "abd", "ac", "b", "\u{e9}"].map(|name| (name.to_owned(), name.len()));
    let names = RedBlackTreeMapSync::from_iter(names);
    let found = |name: &str| prefixes(&names, name).copied().collect::<Vec<_>>();
    assert_eq!(
        (found("abca"), found("abb"), found("a\u{ea}")),
        (vec![3, 2, 1, 0], vec![2, 1, 0], vec![1, 0])
    );
    assert_eq!((found("\u{ea}"), found("\u{e9}a"), found("")), (vec![0], vec![2, 0], vec![0]));
}

#[test]
fn a_removed_acl_has_no_effect_and_duplicates_are_not_added() {
    let one = binding(&["Topic", "Literal", "t", "User:a", "*", "Read", "Allow"]);
    let other = binding(&["Topic", "Prefixed", "t", "User:a", "*", "Read", "Allow"]);
    let mut acls = Acls::default();
    acls.insert(Uuid::from_u128(1), one.clone());
    assert_eq!(
        at_once(acls.missing(&FakeLoop::default(), vec![one.clone(), other.clone(), other.clone()])),
        std::slice::from_ref(&other)
    );
    let who = Requester::new("User:a".to_owned(), "h".to_owned());
    let authorize = |acls: &Acls| acls.authorize(&who, Operation::Describe, ResourceKind::Topic, "t");
    assert_eq!(authorize(&acls), Verdict::Allowed);
    assert!(acls.remove(Uuid::from_u128(1)) && !acls.remove(Uuid::from_u128(1)));
    assert_eq!((authorize(&acls), acls.iter().count()), (Verdict::NoAcl, 0));
}

#[test]
fn an_acl_belongs_to_the_first_filter_that_matches_it() {
    use crate::acl::PatternFilter;

    let bindings = [
        ("Literal", "t", "User:a"),
        ("Literal", "*", "User:b"),
        ("Prefixed", "t", "User:a"),
        ("Literal", "u", "User:b"),
    ]
    .map(|(pattern, name, principal)| binding(&["Topic", pattern, name, principal, "*", "Read", "Allow"]));
    let mut filters = Vec::new();
    for pattern in [PatternFilter::Only(PatternKind::Literal), PatternFilter::Match, PatternFilter::Any] {
        for name in [Some("t"), Some("tt"), Some("u"), None] {
            for (principal, host) in [(Some("User:a"), Some("h")), (Some("User:b"), Some("*")), (None, None)]
            {
                let [name, principal, host] = [name, principal, host].map(|text| text.map(str::to_owned));
                filters.push(Filter {
                    kind: None,
                    name,
                    pattern,
                    principal,
                    host,
                    operation: None,
                    permission: None,
                });
            }
        }
    }
    for _ in 0..filters.len() {
        filters.rotate_left(1);
        let index = FilterIndex::new(&filters);
        for binding in &bindings {
            assert_eq!(index.first(binding), filters.iter().position(|filter| filter.matches(binding)));
        }
    }
}

#[test]
fn a_change_of_one_acl_copies_no_other_of_its_resource_and_is_counted() {
    let of = |principal: &str| binding(&["Topic", "LITERAL", "t", principal, "*", "Read", "Allow"]);
    let (mut before, long) = (Acls::default(), format!("User:{}", "x".repeat(293)));
    before.insert(Uuid::from_u128(1), of("User:a"));
    before.insert(Uuid::from_u128(2), of("User:b"));
    let mut after = before.clone();
    after.insert(Uuid::from_u128(3), of(&long));
    after.insert(Uuid::from_u128(3), of(&long));
    assert!(after.remove(Uuid::from_u128(2)));
    let first = |acls: &Acls| std::ptr::from_ref(acls.applicable(ResourceKind::Topic, "t").next().unwrap());
    assert_eq!(first(&before), first(&after));
    assert_eq!((before.iter().count(), after.occupancy()), (2, Occupancy::of([8, 300].into_iter())));
}
