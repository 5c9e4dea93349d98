//! Authorization checks for one request.

use std::rc::Rc;
use std::sync::Arc;

use thalweg_config::AuthorizerConfig;
use thalweg_engine::io::Monotonic;
use thalweg_metadata::Metadata;
use thalweg_metadata::acl::{Acls, CLUSTER, Operation, Requester, ResourceKind, Verdict};

use super::refusal;

/// See the module. Costs nothing where there is no authorizer.
pub(crate) struct Access(Option<Rules>);

struct Rules {
    config: Arc<AuthorizerConfig>,
    /// As they were when the request began.
    acls: Arc<Acls>,
    who: Rc<Requester>,
    /// Of the request, for the log: which it is, and when it came.
    api: &'static str,
    received: Monotonic,
}

/// Decides on requests by the ACLs of the current metadata image.
#[derive(Clone)]
pub(crate) struct Authorizer {
    config: Option<Arc<AuthorizerConfig>>,
    metadata: Arc<Metadata>,
}

impl Authorizer {
    pub(crate) fn new(config: Option<Arc<AuthorizerConfig>>, metadata: Arc<Metadata>) -> Authorizer {
        Authorizer { config, metadata }
    }

    /// Whether `authorizer.class.name` is set.
    pub(crate) fn is_enabled(&self) -> bool {
        self.config.is_some()
    }

    /// The access of one request. `who` is called only if the authorizer is enabled; `api` and `received` are for the log.
    pub(crate) fn access(
        &self,
        who: impl FnOnce() -> Rc<Requester>,
        api: &'static str,
        received: Monotonic,
    ) -> Access {
        Access(self.config.as_ref().map(|config| Rules {
            config: Arc::clone(config),
            acls: Arc::clone(self.metadata.image().acls()),
            who: who(),
            api,
            received,
        }))
    }
}

impl Access {
    /// Whether anything can be refused.
    pub(crate) fn is_restricted(&self) -> bool {
        self.0.is_some()
    }

    /// Whether the operation is allowed on the named resource. A denial is logged.
    pub(crate) fn allows(&self, operation: Operation, kind: ResourceKind, name: &str) -> bool {
        let Some(rules) = &self.0 else { return true };
        let is_allowed = rules.allow(operation, kind, name);
        if !is_allowed {
            refusal::log(rules.api, &rules.who, (operation, kind, name), rules.received);
        }
        is_allowed
    }

    /// The same without logging, for resources that the client did not name or can reach through another permission.
    pub(crate) fn would_allow(&self, operation: Operation, kind: ResourceKind, name: &str) -> bool {
        self.0.as_ref().is_none_or(|rules| rules.allow(operation, kind, name))
    }

    pub(crate) fn allows_topic(&self, operation: Operation, name: &str) -> bool {
        self.allows(operation, ResourceKind::Topic, name)
    }

    pub(crate) fn allows_group(&self, operation: Operation, name: &str) -> bool {
        self.allows(operation, ResourceKind::Group, name)
    }

    pub(crate) fn allows_transaction(&self, operation: Operation, id: &str) -> bool {
        self.allows(operation, ResourceKind::TransactionalId, id)
    }

    pub(crate) fn allows_cluster(&self, operation: Operation) -> bool {
        self.allows(operation, ResourceKind::Cluster, CLUSTER)
    }

    /// Whether there is any topic that may be written to.
    pub(crate) fn allows_some_writing(&self) -> bool {
        self.0.as_ref().is_none_or(|rules| {
            let by_default = rules.config.allows_without_acl;
            let (write, topic) = (Operation::Write, ResourceKind::Topic);
            rules.is_super_user() || rules.acls.authorize_any(&rules.who, write, topic, by_default)
        })
    }

    /// All that may be done to it, a bit for each operation (KIP-430).
    pub(crate) fn operations(&self, kind: ResourceKind, name: &str) -> i32 {
        let allowed = kind.operations().iter().filter(|operation| self.would_allow(**operation, kind, name));
        allowed.fold(0, |bits, operation| bits | 1 << operation.code())
    }
}

impl Rules {
    fn is_super_user(&self) -> bool {
        self.config.super_users.contains(&self.who.principal)
    }

    fn allow(&self, operation: Operation, kind: ResourceKind, name: &str) -> bool {
        let decide = || {
            self.is_super_user()
                || match self.acls.authorize(&self.who, operation, kind, name) {
                    Verdict::Allowed => true,
                    Verdict::Denied => false,
                    // Kafka 3.2 has no ACLs on users. An operator who enables this setting does not intend to let
                    // clients create tokens for each other.
                    Verdict::NoAcl => self.config.allows_without_acl && kind != ResourceKind::User,
                }
        };
        self.who.cache.allows(self.acls.version(), (operation, kind), name, decide)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_an_authorizer_everything_is_allowed_as_kafka_tells_it() {
        let access = Access(None);
        let logged = [ResourceKind::Topic, ResourceKind::Cluster, ResourceKind::Group]
            .map(|kind| access.operations(kind, "x"));
        assert_eq!(logged, [3576, 8096, 328]);
        assert!(access.allows_cluster(Operation::ClusterAction) && access.allows_some_writing());
    }

    #[test]
    fn super_users_pass_and_the_configuration_decides_where_no_acl_does() {
        let access = |principal: &str, allows_without_acl| {
            let config =
                AuthorizerConfig { super_users: ["User:root".to_owned()].into(), allows_without_acl };
            let who = Requester::new(principal.to_owned(), "10.0.0.1".to_owned());
            let (config, who, received) = (Arc::new(config), Rc::new(who), Monotonic(0));
            Access(Some(Rules { config, acls: Arc::default(), who, api: "Produce", received }))
        };
        let write = |access: &Access| access.allows_topic(Operation::Write, "t");
        assert!(write(&access("User:root", false)) && !write(&access("User:al", false)));
        assert!(write(&access("User:al", true)));
        assert_eq!(access("User:al", false).operations(ResourceKind::Topic, "t"), 0);
        let may_pass_for =
            |access: &Access| access.would_allow(Operation::CreateTokens, ResourceKind::User, "User:root");
        assert!(may_pass_for(&access("User:root", true)) && !may_pass_for(&access("User:al", true)));
    }
}
