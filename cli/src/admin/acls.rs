//! Admin requests that describe, create and delete ACLs.

use std::fmt;

use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::delete_acls_request::DeleteAclsFilter;
use kafka_protocol::messages::{CreateAclsRequest, DeleteAclsRequest, DescribeAclsRequest};

use super::{check_error, str_bytes};
use crate::client::{Client, ClientError};

/// Defines a protocol enumeration whose values have an upper-case name and a wire code.
macro_rules! numbered {
    ($(#[$about:meta])* $kind:ident: $($name:ident = $number:literal,)*) => {
        $(#[$about])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub struct $kind(i8);

        impl $kind {
            $(pub const $name: $kind = $kind($number);)*
            const NAMES: &[(&str, $kind)] = &[$((stringify!($name), $kind::$name),)*];
        }

        impl fmt::Display for $kind {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                let known = $kind::NAMES.iter().find(|(_, one)| one == self);
                f.write_str(known.map_or("UNKNOWN", |(name, _)| name))
            }
        }
    };
}

numbered! {
    Resource:
    ANY = 1,
    TOPIC = 2,
    GROUP = 3,
    CLUSTER = 4,
    TRANSACTIONAL_ID = 5,
    DELEGATION_TOKEN = 6,
    USER = 7,
}

numbered! {
    /// How a resource name is matched. `ANY` and `MATCH` are valid only in filters.
    PatternType:
    ANY = 1,
    MATCH = 2,
    LITERAL = 3,
    PREFIXED = 4,
}

numbered! {
    Operation:
    UNKNOWN = 0,
    ANY = 1,
    ALL = 2,
    READ = 3,
    WRITE = 4,
    CREATE = 5,
    DELETE = 6,
    ALTER = 7,
    DESCRIBE = 8,
    CLUSTER_ACTION = 9,
    DESCRIBE_CONFIGS = 10,
    ALTER_CONFIGS = 11,
    IDEMPOTENT_WRITE = 12,
    CREATE_TOKENS = 13,
    DESCRIBE_TOKENS = 14,
    TWO_PHASE_COMMIT = 15,
}

numbered! {
    Permission:
    ANY = 1,
    DENY = 2,
    ALLOW = 3,
}

impl PatternType {
    pub fn parse(name: &str) -> Option<PatternType> {
        let found = PatternType::NAMES.iter().find(|(known, _)| known.eq_ignore_ascii_case(name));
        found.map(|(_, one)| *one)
    }
}

impl Operation {
    /// Parses a command-line name such as `DescribeConfigs`, which may also be all upper or lower case.
    pub fn parse(name: &str) -> Operation {
        let is_it = |known: &str| known.replace('_', "").eq_ignore_ascii_case(name);
        Operation::NAMES.iter().find(|(known, _)| is_it(known)).map_or(Operation::UNKNOWN, |(_, one)| *one)
    }
}

/// A resource pattern, or a filter for patterns. Only a filter may lack the name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pattern {
    pub resource: Resource,
    pub name: Option<String>,
    pub kind: PatternType,
}

impl Pattern {
    /// The filter that matches every resource.
    pub const ANY: Pattern = Pattern { resource: Resource::ANY, name: None, kind: PatternType::ANY };
}

/// Formats the pattern as the Java client does.
impl fmt::Display for Pattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Pattern { resource, name, kind } = self;
        let name = name.as_deref().unwrap_or("<any>");
        write!(f, "ResourcePattern(resourceType={resource}, name={name}, patternType={kind})")
    }
}

/// An access control entry: allows or denies an operation to a principal on a host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    pub principal: String,
    pub host: String,
    pub operation: Operation,
    pub permission: Permission,
}

/// Formats the entry as the Java client does.
impl fmt::Display for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Entry { principal, host, operation, permission } = self;
        write!(f, "(principal={principal}, host={host}, operation={operation}, permissionType={permission})")
    }
}

/// The ACLs of all resources that match, by resource.
///
/// # Errors
/// The error that the broker returns.
pub fn describe(client: &mut Client, wanted: &Pattern) -> Result<Vec<(Pattern, Vec<Entry>)>, ClientError> {
    let request = |_| {
        DescribeAclsRequest::default()
            .with_resource_type_filter(wanted.resource.0)
            .with_resource_name_filter(wanted.name.as_deref().map(str_bytes))
            .with_pattern_type_filter(wanted.kind.0)
            .with_principal_filter(None)
            .with_host_filter(None)
            .with_operation(Operation::ANY.0)
            .with_permission_type(Permission::ANY.0)
    };
    let response = client.call_checked(&client.writer(), request, |response| {
        check_error(response.error_code, response.error_message.as_deref())
    })?;
    let found = response.resources.iter().map(|resource| {
        let entries = resource.acls.iter().map(|one| Entry {
            principal: one.principal.to_string(),
            host: one.host.to_string(),
            operation: Operation(one.operation),
            permission: Permission(one.permission_type),
        });
        let pattern = Pattern {
            resource: Resource(resource.resource_type),
            name: Some(resource.resource_name.to_string()),
            kind: PatternType(resource.pattern_type),
        };
        (pattern, entries.collect())
    });
    Ok(found.collect())
}

/// Adds ACLs of one resource.
///
/// # Errors
/// The first error that the broker returns.
pub fn create(client: &mut Client, resource: &Pattern, entries: &[Entry]) -> Result<(), ClientError> {
    let name = resource.name.as_deref().unwrap_or_default();
    let creations = entries.iter().map(|entry| {
        AclCreation::default()
            .with_resource_type(resource.resource.0)
            .with_resource_name(str_bytes(name))
            .with_resource_pattern_type(resource.kind.0)
            .with_principal(str_bytes(&entry.principal))
            .with_host(str_bytes(&entry.host))
            .with_operation(entry.operation.0)
            .with_permission_type(entry.permission.0)
    });
    let creations: Vec<AclCreation> = creations.collect();
    let request = |_| CreateAclsRequest::default().with_creations(creations.clone());
    client.call_checked(&client.writer(), request, |response| {
        response.results.iter().try_for_each(|one| check_error(one.error_code, one.error_message.as_deref()))
    })?;
    Ok(())
}

/// Removes these entries of all resources that match, or all entries if there are none.
///
/// # Errors
/// The first error that the broker returns.
pub fn delete(client: &mut Client, matched: &Pattern, entries: &[Entry]) -> Result<(), ClientError> {
    let filter = |entry: Option<&Entry>| {
        DeleteAclsFilter::default()
            .with_resource_type_filter(matched.resource.0)
            .with_resource_name_filter(matched.name.as_deref().map(str_bytes))
            .with_pattern_type_filter(matched.kind.0)
            .with_principal_filter(entry.map(|entry| str_bytes(&entry.principal)))
            .with_host_filter(entry.map(|entry| str_bytes(&entry.host)))
            .with_operation(entry.map_or(Operation::ANY, |entry| entry.operation).0)
            .with_permission_type(entry.map_or(Permission::ANY, |entry| entry.permission).0)
    };
    let filters: Vec<DeleteAclsFilter> = match entries {
        [] => vec![filter(None)],
        entries => entries.iter().map(|entry| filter(Some(entry))).collect(),
    };
    let request = |_| DeleteAclsRequest::default().with_filters(filters.clone());
    client.call_checked(&client.writer(), request, |response| {
        response.filter_results.iter().try_for_each(|found| {
            check_error(found.error_code, found.error_message.as_deref())?;
            found
                .matching_acls
                .iter()
                .try_for_each(|one| check_error(one.error_code, one.error_message.as_deref()))
        })
    })?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn operations_are_parsed_from_their_command_line_names() {
        for name in ["DescribeConfigs", "describeconfigs", "DESCRIBECONFIGS"] {
            assert_eq!(Operation::parse(name), Operation::DESCRIBE_CONFIGS);
        }
        assert_eq!(Operation::parse("Describe_Configs"), Operation::UNKNOWN);
        assert_eq!(
            (PatternType::parse("prefixed"), PatternType::parse("x")),
            (Some(PatternType::PREFIXED), None)
        );
    }

    #[test]
    fn display_formats_match_java() {
        let pattern =
            Pattern { resource: Resource::TOPIC, name: Some("t".to_owned()), kind: PatternType::LITERAL };
        assert_eq!(pattern.to_string(), "ResourcePattern(resourceType=TOPIC, name=t, patternType=LITERAL)");
        let (principal, host) = ("User:al".to_owned(), "*".to_owned());
        let entry = Entry { principal, host, operation: Operation::READ, permission: Permission::ALLOW };
        assert_eq!(entry.to_string(), "(principal=User:al, host=*, operation=READ, permissionType=ALLOW)");
    }
}
