//! The parts of an ACL: a resource pattern, and an entry that allows or denies an operation to a principal on a host. Names and
//! codes are Kafka's.

macro_rules! named {
    ($(#[$about:meta])* $name:ident { $($variant:ident = $code:literal,)* }) => {
        $(#[$about])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum $name {
            $($variant = $code,)*
        }

        impl $name {
            pub const ALL: &[$name] = &[$($name::$variant,)*];

            /// The code on the wire and in metadata records.
            pub fn code(self) -> i8 {
                self as i8
            }

            pub fn of_code(code: i8) -> Option<$name> {
                $name::ALL.iter().copied().find(|one| one.code() == code)
            }

            /// The name that Kafka writes to ZooKeeper and to its log.
            pub fn name(self) -> &'static str {
                match self {
                    $($name::$variant => stringify!($variant),)*
                }
            }

            /// Parses a [`name`](Self::name), also in upper case and with underscores.
            pub fn parse(name: &str) -> Option<$name> {
                let plain = name.replace('_', "");
                $name::ALL.iter().copied().find(|one| one.name().eq_ignore_ascii_case(&plain))
            }
        }
    };
}

named! {
    /// The type of a resource.
    ResourceKind {
        Topic = 2,
        Group = 3,
        Cluster = 4,
        TransactionalId = 5,
        DelegationToken = 6,
        User = 7,
    }
}

named! {
    /// How a resource name is matched: literally (`*` matches all), or as a prefix.
    PatternKind {
        Literal = 3,
        Prefixed = 4,
    }
}

named! {
    Operation {
        All = 2,
        Read = 3,
        Write = 4,
        Create = 5,
        Delete = 6,
        Alter = 7,
        Describe = 8,
        ClusterAction = 9,
        DescribeConfigs = 10,
        AlterConfigs = 11,
        IdempotentWrite = 12,
        CreateTokens = 13,
        DescribeTokens = 14,
        TwoPhaseCommit = 15,
    }
}

named! {
    Permission {
        Deny = 2,
        Allow = 3,
    }
}

/// Matches every resource name and every host. `User:*` matches every principal.
pub(super) const WILDCARD: &str = "*";
pub(crate) const EVERYBODY: &str = "User:*";

/// The name of the cluster resource.
pub const CLUSTER: &str = "kafka-cluster";

impl ResourceKind {
    /// The name in Kafka's ACL change notifications, such as `TRANSACTIONAL_ID`.
    pub fn constant(self) -> String {
        let mut constant = String::new();
        for (at, letter) in self.name().char_indices() {
            if at > 0 && letter.is_ascii_uppercase() {
                constant.push('_');
            }
            constant.push(letter.to_ascii_uppercase());
        }
        constant
    }

    /// The operations that apply to this resource type (`AclEntry.supportedOperations`).
    pub fn operations(self) -> &'static [Operation] {
        use Operation::{
            Alter, AlterConfigs, ClusterAction, Create, Delete, Describe, DescribeConfigs, IdempotentWrite,
            Read, Write,
        };
        match self {
            ResourceKind::Topic => {
                &[Read, Write, Create, Delete, Alter, Describe, DescribeConfigs, AlterConfigs]
            }
            ResourceKind::Group => &[Read, Delete, Describe, DescribeConfigs, AlterConfigs],
            ResourceKind::Cluster => {
                &[Create, Alter, Describe, ClusterAction, DescribeConfigs, AlterConfigs, IdempotentWrite]
            }
            ResourceKind::TransactionalId => &[Write, Describe],
            ResourceKind::DelegationToken => &[Describe],
            ResourceKind::User => &[Operation::CreateTokens, Operation::DescribeTokens],
        }
    }
}

/// A resource pattern: one resource, or all whose names match.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Resource {
    pub kind: ResourceKind,
    pub pattern: PatternKind,
    pub name: String,
}

/// Allows or denies an operation to a principal on a host.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Entry {
    /// The principal with its type, such as `User:alice`.
    pub principal: String,
    /// An address as Java prints it, a range such as `10.0.0.0/8`, or [`WILDCARD`].
    pub host: String,
    pub operation: Operation,
    pub permission: Permission,
}

/// An ACL.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Binding {
    pub resource: Resource,
    pub entry: Entry,
}

impl Binding {
    /// The length of the resource's name, the principal and the host together.
    pub fn name_bytes(&self) -> usize {
        self.resource.name.len() + self.entry.principal.len() + self.entry.host.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_codes_match_kafka() {
        assert_eq!(ResourceKind::TransactionalId.constant(), "TRANSACTIONAL_ID");
        assert_eq!(ResourceKind::Topic.constant(), "TOPIC");
        for text in ["TransactionalId", "TRANSACTIONAL_ID", "TRANSACTIONALID"] {
            assert_eq!(ResourceKind::parse(text), Some(ResourceKind::TransactionalId));
        }
        assert_eq!(
            (Operation::parse("IdempotentWrite"), Operation::parse("Any")),
            (Operation::of_code(12), None)
        );
        assert_eq!((PatternKind::of_code(1), Permission::of_code(3)), (None, Some(Permission::Allow)));
    }
}
