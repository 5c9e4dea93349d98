//! Code shared by DescribeAcls, CreateAcls and DeleteAcls: the seven fields of an ACL or an ACL filter.
//!
//! Version 0 has no pattern types, so all patterns are literal. ACLs on user resources exist from version 3.

use kafka_protocol::error::ResponseError;
use kafka_protocol::protocol::StrBytes;
use thalweg_protocol::wire::{Reader, WireError};

use super::RequestError;
use crate::authorizer::{
    Access, Binding, CLUSTER, Entry, Filter, Operation, PatternFilter, PatternKind, Permission, Resource,
    ResourceKind, any_or,
};

/// First version with ACLs about users (KIP-373).
const USERS_FROM: i16 = 3;

const ANY: i8 = 1;

/// The error for a client that may not change ACLs, or `None` if it may.
pub(crate) fn refusal(access: &Access) -> Option<(ResponseError, StrBytes)> {
    if !access.is_restricted() {
        let message = StrBytes::from_static_str("No Authorizer is configured.");
        return Some((ResponseError::SecurityDisabled, message));
    }
    let is_refused = !access.allows_cluster(Operation::Alter);
    is_refused.then(|| (ResponseError::ClusterAuthorizationFailed, cluster_denied_message()))
}

/// An ACL or a filter, as it is on the wire.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Fields<'a> {
    kind: i8,
    name: Option<&'a str>,
    pattern: i8,
    principal: Option<&'a str>,
    host: Option<&'a str>,
    operation: i8,
    permission: i8,
}

impl<'a> Fields<'a> {
    /// # Errors
    /// If the fields are truncated or one is UNKNOWN. Kafka closes the connection in both cases.
    pub(crate) fn read(from: &mut Reader<'a>, version: i16) -> Result<Fields<'a>, RequestError> {
        let fields = Fields::read_all(from, version)?;
        let Fields { kind, pattern, operation, permission, .. } = fields;
        match [kind, pattern, operation, permission].contains(&0) {
            true => Err(RequestError::Malformed(
                "an ACL has an unknown resource type, pattern type, operation or permission type".to_owned(),
            )),
            false => Ok(fields),
        }
    }

    fn read_all(from: &mut Reader<'a>, version: i16) -> Result<Fields<'a>, WireError> {
        let fields = Fields {
            kind: from.i8()?,
            name: from.nullable_string()?,
            pattern: if version == 0 { PatternKind::Literal.code() } else { from.i8()? },
            principal: from.nullable_string()?,
            host: from.nullable_string()?,
            operation: from.i8()?,
            permission: from.i8()?,
        };
        from.skip_tags()?;
        Ok(fields)
    }

    /// The fields as a filter, or `None` for a filter that matches nothing.
    pub(crate) fn filter(&self, version: i16) -> Option<Filter> {
        let text = |text: Option<&str>| text.map(str::to_owned);
        Some(Filter {
            kind: any_or(self.kind, ResourceKind::of_code)?,
            name: text(self.name),
            pattern: PatternFilter::of_code(self.pattern)?,
            principal: text(self.principal),
            host: text(self.host),
            operation: any_or(self.operation, Operation::of_code)?,
            permission: any_or(self.permission, Permission::of_code)?,
        })
        .filter(|filter| filter.kind.is_none_or(|kind| is_known(kind, version)))
    }

    /// The fields as an ACL binding.
    ///
    /// # Errors
    /// Kafka's message for an invalid binding.
    pub(crate) fn binding(&self, version: i16) -> Result<Binding, String> {
        let invalid = |field: &str, code: i8| {
            format!("Invalid {field} {}", if code == ANY { "ANY" } else { "UNKNOWN" })
        };
        let kind = ResourceKind::of_code(self.kind).filter(|kind| is_known(*kind, version));
        let kind = kind.ok_or_else(|| invalid("resourceType", self.kind))?;
        let pattern =
            PatternKind::of_code(self.pattern).ok_or_else(|| invalid("patternType", self.pattern))?;
        // Only KRaft controllers store the two-phase commit operation. A Kafka broker could not read it from ZooKeeper.
        let operation =
            Operation::of_code(self.operation).filter(|known| *known != Operation::TwoPhaseCommit);
        let operation = operation.ok_or_else(|| invalid("operation", self.operation))?;
        let permission = Permission::of_code(self.permission);
        let permission = permission.ok_or_else(|| invalid("permissionType", self.permission))?;
        let text = |text: Option<&str>| text.unwrap_or_default().to_owned();
        let (name, principal, host) = (text(self.name), text(self.principal), text(self.host));
        if kind == ResourceKind::Cluster && name != CLUSTER {
            return Err(format!("The only valid name for the CLUSTER resource is {CLUSTER}"));
        }
        if name.is_empty() {
            return Err("Invalid empty resource name".to_owned());
        }
        if !principal.contains(':') {
            return Err(format!(
                "expected a string in format principalType:principalName but got {principal}"
            ));
        }
        // A malformed range would match no client, so a DENY would have no effect.
        if host.contains('/') && !thalweg_metadata::acl::is_range(&host) {
            return Err("Invalid CIDR notation: a range of hosts is written as 10.0.0.0/8 or 2001:db8::/32"
                .to_owned());
        }
        let entry = Entry { principal, host, operation, permission };
        Ok(Binding { resource: Resource { kind, pattern, name }, entry })
    }
}

/// Whether this API version supports ACLs of this resource type.
pub(crate) fn is_known(kind: ResourceKind, version: i16) -> bool {
    kind != ResourceKind::User || version >= USERS_FROM
}

/// For the fuzz target: parses the body of a DescribeAcls, CreateAcls or DeleteAcls request.
///
/// # Errors
/// The same as for `Fields::read`.
pub fn parse(body: &[u8], version: i16, flexible: bool) -> Result<(), RequestError> {
    let fields = Fields::read(&mut Reader::new(body, flexible), version)?;
    let _filter = fields.filter(version);
    let _binding = fields.binding(version);
    Ok(())
}

/// Kafka's message for CLUSTER_AUTHORIZATION_FAILED.
pub(crate) fn cluster_denied_message() -> StrBytes {
    StrBytes::from_static_str("Cluster authorization failed.")
}

#[cfg(test)]
mod tests {
    use super::*;

    const WRITE: Fields<'_> = Fields {
        kind: 2,
        name: Some("t"),
        pattern: 3,
        principal: Some("User:a"),
        host: Some("*"),
        operation: 4,
        permission: 3,
    };

    #[test]
    fn an_invalid_acl_is_rejected_as_in_kafka() {
        assert!(WRITE.binding(1).is_ok());
        let error_text = |fields: Fields<'_>| fields.binding(2).unwrap_err();
        assert_eq!(
            error_text(Fields { kind: 4, ..WRITE }),
            "The only valid name for the CLUSTER resource is kafka-cluster"
        );
        assert_eq!(error_text(Fields { name: Some(""), ..WRITE }), "Invalid empty resource name");
        assert_eq!(error_text(Fields { pattern: 1, ..WRITE }), "Invalid patternType ANY");
        assert_eq!(error_text(Fields { kind: 7, ..WRITE }), "Invalid resourceType UNKNOWN");
        assert!(error_text(Fields { principal: Some("a"), ..WRITE }).ends_with("but got a"));
        assert!(Fields { kind: 7, ..WRITE }.binding(3).is_ok());
    }

    #[test]
    fn a_malformed_range_of_hosts_is_refused() {
        let is_accepted = |host| Fields { host: Some(host), ..WRITE }.binding(2).is_ok();
        assert_eq!(["10.0.0.0/8", "2001:db8::/32", "10.0.0.1"].map(is_accepted), [true; 3]);
        assert_eq!(
            ["10.0.0/8", "10.0.0.0/33", "10.0.0.0/", "10.0.0.0/255.0.0.0"].map(is_accepted),
            [false; 4]
        );
    }

    #[test]
    fn a_filter_matches_by_its_fields_and_an_unsupported_value_matches_nothing() {
        let binding = WRITE.binding(2).unwrap();
        let any = Fields {
            kind: 1,
            name: None,
            pattern: 1,
            principal: None,
            host: None,
            operation: 1,
            permission: 1,
        };
        let finds = |fields: Fields<'_>| fields.filter(2).is_some_and(|filter| filter.matches(&binding));
        assert!(finds(any) && finds(WRITE) && finds(Fields { pattern: 2, ..any }));
        assert!(!finds(Fields { operation: 3, ..any }) && !finds(Fields { name: Some("tt"), ..any }));
        assert!(!finds(Fields { kind: 77, ..any }) && !finds(Fields { host: Some("::1"), ..any }));
    }

    #[test]
    fn a_field_with_the_code_unknown_is_malformed() {
        let body = [2, 0, 1, b't', 3, 255, 255, 255, 255, 0, 3];
        assert!(Fields::read(&mut Reader::new(&body, false), 1).is_err());
        let body = [&body[..9], &[1, 3]].concat();
        let known = Fields::read(&mut Reader::new(&body, false), 1).unwrap();
        assert_eq!((known.name, known.principal, known.operation), (Some("t"), None, 1));
    }
}
