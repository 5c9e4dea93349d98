//! The resource patterns and ACL entries that a command line specifies.

use crate::admin::acls::{Entry, Operation, Pattern, PatternType, Permission, Resource};
use crate::failure::Failure;
use crate::options::Parsed;

const CLUSTER: &str = "kafka-cluster";
const EVERYWHERE: &str = "*";

/// The valid operations of each resource type, in the order in which Kafka's tool lists them.
const SUPPORTED: [(Resource, &[Operation]); 6] = [
    (Resource::TOPIC, {
        use Operation as O;
        &[
            O::READ,
            O::WRITE,
            O::CREATE,
            O::DELETE,
            O::ALTER,
            O::DESCRIBE,
            O::DESCRIBE_CONFIGS,
            O::ALTER_CONFIGS,
            O::ALL,
        ]
    }),
    (Resource::GROUP, {
        use Operation as O;
        &[O::READ, O::DESCRIBE, O::DELETE, O::DESCRIBE_CONFIGS, O::ALTER_CONFIGS, O::ALL]
    }),
    (Resource::CLUSTER, {
        use Operation as O;
        &[
            O::CREATE,
            O::CLUSTER_ACTION,
            O::DESCRIBE_CONFIGS,
            O::ALTER_CONFIGS,
            O::IDEMPOTENT_WRITE,
            O::ALTER,
            O::DESCRIBE,
            O::ALL,
        ]
    }),
    (
        Resource::TRANSACTIONAL_ID,
        &[Operation::DESCRIBE, Operation::WRITE, Operation::TWO_PHASE_COMMIT, Operation::ALL],
    ),
    (Resource::DELEGATION_TOKEN, &[Operation::DESCRIBE, Operation::ALL]),
    (Resource::USER, &[Operation::CREATE_TOKENS, Operation::DESCRIBE_TOKENS, Operation::ALL]),
];

/// The resources that are named, in the order of Kafka's tool.
///
/// # Errors
/// For an unknown pattern type.
pub fn resources(options: &Parsed) -> Result<Vec<Pattern>, Failure> {
    let kind = pattern_type(options)?;
    let mut found: Vec<Pattern> = Vec::new();
    let mut add = |resource, name: &str, kind| {
        let pattern = Pattern { resource, name: Some(name.trim().to_owned()), kind };
        if !found.contains(&pattern) {
            found.push(pattern);
        }
    };
    options.values("topic").iter().for_each(|name| add(Resource::TOPIC, name, kind));
    if kind == PatternType::LITERAL && (options.has("cluster") || options.has("idempotent")) {
        add(Resource::CLUSTER, CLUSTER, kind);
    }
    for (option, resource) in [
        ("group", Resource::GROUP),
        ("transactional-id", Resource::TRANSACTIONAL_ID),
        ("delegation-token", Resource::DELEGATION_TOKEN),
        ("user-principal", Resource::USER),
    ] {
        options.values(option).iter().for_each(|name| add(resource, name, kind));
    }
    Ok(found)
}

fn pattern_type(options: &Parsed) -> Result<PatternType, Failure> {
    let name = options.value("resource-pattern-type")?.unwrap_or_default();
    PatternType::parse(name).ok_or_else(|| {
        Failure::message(format!("Cannot parse argument '{name}' of option resource-pattern-type"))
    })
}

/// The ACL entries to add or remove, by resource. An empty list stands for all entries of the resource.
///
/// # Errors
/// If no resource is named, a principal is malformed, or an operation is invalid for its resource type.
pub fn acls(options: &Parsed) -> Result<Vec<(Pattern, Vec<Entry>)>, Failure> {
    let resources = resources(options)?;
    if resources.is_empty() {
        return Err(Failure::usage(
            "You must provide at least one resource: --topic <topic> or --cluster or --group <group> or --delegation-token <Delegation Token ID>",
        ));
    }
    let (produces, consumes) = (options.has("producer"), options.has("consumer"));
    let mut found = Vec::new();
    for resource in resources {
        let operations = if produces || consumes {
            role(&resource, produces, consumes, options.has("idempotent"))
        } else {
            let named = options.values("operation").iter().map(|name| Operation::parse(name.trim()));
            Some(named.collect::<Vec<_>>()).filter(|named| !named.is_empty()).unwrap_or(vec![Operation::ALL])
        };
        if !operations.is_empty() {
            let entries = entries(options, &operations)?;
            check(&resource, &entries)?;
            found.push((resource, entries));
        }
    }
    Ok(found)
}

/// The operations that `--producer` and `--consumer` need on a resource. Empty for resource types that they do not use.
fn role(resource: &Pattern, produces: bool, consumes: bool, is_idempotent: bool) -> Vec<Operation> {
    use Operation as O;
    let (needed, more): (&[O], &[O]) = match resource.resource {
        Resource::TOPIC => (&[O::WRITE, O::DESCRIBE, O::CREATE], &[O::READ, O::DESCRIBE]),
        Resource::TRANSACTIONAL_ID => (&[O::WRITE, O::DESCRIBE], &[]),
        Resource::CLUSTER if is_idempotent => (&[O::IDEMPOTENT_WRITE], &[]),
        Resource::GROUP => (&[], &[O::READ]),
        _ => (&[], &[]),
    };
    let mut operations = if produces { needed.to_vec() } else { Vec::new() };
    let more = more.iter().filter(|_| consumes);
    more.for_each(|one| {
        if !operations.contains(one) {
            operations.push(*one);
        }
    });
    operations
}

fn entries(options: &Parsed, operations: &[Operation]) -> Result<Vec<Entry>, Failure> {
    let mut entries = Vec::new();
    for (whom, from, permission) in [
        ("allow-principal", "allow-host", Permission::ALLOW),
        ("deny-principal", "deny-host", Permission::DENY),
    ] {
        let everywhere = [EVERYWHERE.to_owned()];
        let hosts = if options.has(from) { options.values(from) } else { &everywhere };
        for principal in options.values(whom) {
            let principal = principal_of(principal)?;
            for operation in operations {
                entries.extend(hosts.iter().map(|host| Entry {
                    principal: principal.clone(),
                    host: host.trim().to_owned(),
                    operation: *operation,
                    permission,
                }));
            }
        }
    }
    Ok(entries)
}

/// Validates a principal of the form `TYPE:NAME`, such as `User:alice`.
///
/// # Errors
/// If it is malformed, with the message of the Java clients.
pub fn principal_of(text: &str) -> Result<String, Failure> {
    let text = text.trim();
    match text.split_once(':') {
        Some((kind, name)) if !kind.is_empty() && !name.is_empty() => Ok(text.to_owned()),
        _ => Err(Failure::message(format!(
            "expected a string in format principalType:principalName but got {text}"
        ))),
    }
}

fn check(resource: &Pattern, entries: &[Entry]) -> Result<(), Failure> {
    let supported = SUPPORTED.iter().find(|(known, _)| *known == resource.resource);
    let supported = supported.map_or(&[][..], |(_, operations)| operations);
    if entries.iter().all(|entry| supported.contains(&entry.operation)) {
        return Ok(());
    }
    let names: Vec<String> = supported.iter().map(Operation::to_string).collect();
    Err(Failure::usage(format!(
        "ResourceType {} only supports operations {}",
        resource.resource,
        names.join(",")
    )))
}

#[cfg(test)]
mod tests {
    use super::super::options::SPEC;
    use super::*;

    fn wanted(line: &str) -> Result<Vec<String>, String> {
        let words: Vec<String> = line.split(' ').map(str::to_owned).collect();
        let found = acls(&Parsed::parse(&SPEC, &words).unwrap()).map_err(|failure| failure.text())?;
        let shown = found.iter().map(|(resource, entries)| {
            let entries: Vec<String> = entries
                .iter()
                .map(|one| format!("{} {} {} {}", one.permission, one.principal, one.operation, one.host))
                .collect();
            format!(
                "{} {}: {}",
                resource.resource,
                resource.name.as_deref().unwrap_or("-"),
                entries.join(", ")
            )
        });
        Ok(shown.collect())
    }

    #[test]
    fn producer_and_consumer_options_grant_the_operations_they_need() {
        let line = "--producer --consumer --idempotent --topic t --group g --allow-principal User:a";
        assert_eq!(
            wanted(line).unwrap(),
            [
                "TOPIC t: ALLOW User:a WRITE *, ALLOW User:a DESCRIBE *, ALLOW User:a CREATE *, ALLOW User:a READ *",
                "CLUSTER kafka-cluster: ALLOW User:a IDEMPOTENT_WRITE *",
                "GROUP g: ALLOW User:a READ *",
            ]
        );
    }

    #[test]
    fn an_entry_is_created_for_each_principal_operation_and_host() {
        let line = "--topic t --operation Read --allow-principal User:a --deny-principal User:b --deny-host 1.2.3.4 --deny-host ::1";
        assert_eq!(
            wanted(line).unwrap(),
            ["TOPIC t: ALLOW User:a READ *, DENY User:b READ 1.2.3.4, DENY User:b READ ::1"]
        );
        assert_eq!(wanted("--topic t").unwrap(), ["TOPIC t: "], "all that there are");
    }

    #[test]
    fn invalid_arguments_are_reported() {
        let refused = |line| wanted(line).unwrap_err();
        assert!(refused("--operation Read").starts_with("You must provide at least one resource"));
        assert!(refused("--topic t --allow-principal al").ends_with("but got al"));
        assert!(
            refused("--topic t --operation Fly --allow-principal User:a")
                .starts_with("ResourceType TOPIC only")
        );
        assert!(
            refused("--group g --operation Write --allow-principal User:a")
                .starts_with("ResourceType GROUP only")
        );
        assert!(refused("--topic t --resource-pattern-type x").contains("'x'"));
    }

    #[test]
    fn the_resources_and_operations_of_kafka_4_are_accepted() {
        for (resource, operation) in [
            ("--user-principal User:b", "CreateTokens"),
            ("--group g", "AlterConfigs"),
            ("--transactional-id t", "TwoPhaseCommit"),
        ] {
            let line = format!("--allow-principal User:a --operation {operation}");
            assert_eq!(wanted(&format!("{resource} {line}")).unwrap().len(), 1);
            assert!(wanted(&format!("--delegation-token d {line}")).unwrap_err().contains("only supports"));
        }
    }
}
