//! Authorization checks for one request.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

use thalweg_config::AuthorizerConfig;
use thalweg_coordinator::group::TopicFilter;
use thalweg_engine_core::io::Monotonic;
use thalweg_metadata::Metadata;
use thalweg_metadata::acl::{Acls, CLUSTER, Operation, Requester, ResourceKind, Verdict};

use super::refusal;

/// The permissions of one request. It costs nothing if no authorizer is configured.
pub(crate) struct Access(Option<Rules>);

/// One shard's references to what all shards share. Requests clone its `Rc`: with the `Arc`s, every core would write to the same
/// reference counts.
struct Policy {
    config: Arc<AuthorizerConfig>,
    acls: Arc<Acls>,
}

struct Rules {
    /// The ACLs and configuration at the time the request began.
    policy: Rc<Policy>,
    who: Rc<Requester>,
    /// The request's API name and receive time, for the authorizer log.
    api: &'static str,
    received: Monotonic,
}

/// Authorizes requests against the ACLs of the current metadata image.
#[derive(Clone)]
pub(crate) struct Authorizer {
    /// The policy that the latest request used. None without an authorizer.
    policy: Option<Rc<RefCell<Rc<Policy>>>>,
    metadata: Arc<Metadata>,
}

impl Authorizer {
    pub(crate) fn new(config: Option<Arc<AuthorizerConfig>>, metadata: Arc<Metadata>) -> Authorizer {
        let policy =
            config.map(|config| Rc::new(RefCell::new(Rc::new(Policy { config, acls: Arc::default() }))));
        Authorizer { policy, metadata }
    }

    /// Whether `authorizer.class.name` is set.
    pub(crate) fn is_enabled(&self) -> bool {
        self.policy.is_some()
    }

    /// The access of one request. `who` is called only if the authorizer is enabled; `api` and `received` are for the log.
    pub(crate) fn access(
        &self,
        who: impl FnOnce() -> Rc<Requester>,
        api: &'static str,
        received: Monotonic,
    ) -> Access {
        let policy = self.policy.as_ref().map(|latest| current_policy(latest, self.metadata.image().acls()));
        Access(policy.map(|policy| Rules { policy, who: who(), api, received }))
    }
}

/// Replaces the `latest` policy if the ACLs have changed.
fn current_policy(latest: &RefCell<Rc<Policy>>, acls: &Arc<Acls>) -> Rc<Policy> {
    let mut latest = latest.borrow_mut();
    if !Arc::ptr_eq(&latest.acls, acls) {
        *latest = Rc::new(Policy { config: Arc::clone(&latest.config), acls: Arc::clone(acls) });
    }
    Rc::clone(&latest)
}

impl Access {
    /// Whether any operation can be denied.
    pub(crate) fn is_restricted(&self) -> bool {
        self.0.is_some()
    }

    /// Whether `super.users` names the client. Without an authorizer, it names nobody.
    pub(crate) fn is_super_user(&self) -> bool {
        self.0.as_ref().is_some_and(Rules::is_super_user)
    }

    /// Whether the operation is allowed on the named resource. A denial is logged.
    pub(crate) fn allows(&self, operation: Operation, kind: ResourceKind, name: &str) -> bool {
        let Some(rules) = &self.0 else { return true };
        let is_allowed = rules.allow(operation, kind, name);
        if !is_allowed {
            rules.who.denials.update(|count| count.wrapping_add(1));
            refusal::log(rules.api, &rules.who, (operation, kind, name), rules.received);
        }
        is_allowed
    }

    /// Like [`allows`](Self::allows) without logging, for resources that the client did not name or can reach
    /// through another permission.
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

    /// Whether the client may see the secret of another user's delegation token, and so log in as that user. That takes an ACL or
    /// a super user, and is the one thing that a broker without an authorizer does not allow.
    pub(crate) fn may_describe_token(&self, id: &str, owner: &str) -> bool {
        self.0.as_ref().is_some_and(|rules| {
            rules.allow(Operation::Describe, ResourceKind::DelegationToken, id)
                || rules.allow(Operation::DescribeTokens, ResourceKind::User, owner)
        })
    }

    /// Whether the client may write to any topic.
    pub(crate) fn allows_write_to_any_topic(&self) -> bool {
        self.0.as_ref().is_none_or(|rules| {
            let by_default = rules.policy.config.allows_without_acl;
            let (write, topic) = (Operation::Write, ResourceKind::Topic);
            rules.is_super_user() || rules.policy.acls.authorize_any(&rules.who, write, topic, by_default)
        })
    }

    /// The topics that the client may describe, as a value that can go to another shard and outlive the request.
    pub(crate) fn topic_filter(&self) -> TopicFilter {
        let rules = self.0.as_ref()?;
        let policy =
            Policy { config: Arc::clone(&rules.policy.config), acls: Arc::clone(&rules.policy.acls) };
        let who = Requester::new(rules.who.principal.clone(), rules.who.host.clone());
        Some(Box::new(move |topic| policy.decide(&who, Operation::Describe, ResourceKind::Topic, topic)))
    }

    /// The authorized operations on a resource, as a bit field (KIP-430).
    pub(crate) fn operations(&self, kind: ResourceKind, name: &str) -> i32 {
        let allowed = kind.operations().iter().filter(|operation| self.would_allow(**operation, kind, name));
        allowed.fold(0, |bits, operation| bits | 1 << operation.code())
    }
}

impl Rules {
    fn is_super_user(&self) -> bool {
        self.policy.config.super_users.contains(&self.who.principal)
    }

    fn allow(&self, operation: Operation, kind: ResourceKind, name: &str) -> bool {
        let decide = || self.policy.decide(&self.who, operation, kind, name);
        self.who.cache.allows(self.policy.acls.version(), (operation, kind), name, decide)
    }
}

impl Policy {
    fn decide(&self, who: &Requester, operation: Operation, kind: ResourceKind, name: &str) -> bool {
        self.config.super_users.contains(&who.principal)
            || match self.acls.authorize(who, operation, kind, name) {
                Verdict::Allowed => true,
                Verdict::Denied => false,
                // Kafka 3.2 has no ACLs on users. An operator who enables this setting does not intend to let
                // clients create or read each other's tokens.
                Verdict::NoAcl => {
                    self.config.allows_without_acl
                        && ![ResourceKind::User, ResourceKind::DelegationToken].contains(&kind)
                }
            }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_an_authorizer_all_operations_are_allowed_and_reported_as_in_kafka() {
        let access = Access(None);
        let logged = [ResourceKind::Topic, ResourceKind::Cluster, ResourceKind::Group]
            .map(|kind| access.operations(kind, "x"));
        assert_eq!(logged, [3576, 8096, 3400]);
        assert!(access.allows_cluster(Operation::ClusterAction) && access.allows_write_to_any_topic());
    }

    #[test]
    fn super_users_are_allowed_and_the_configuration_decides_if_there_is_no_acl() {
        let access = |principal: &str, allows_without_acl| {
            let config =
                AuthorizerConfig { super_users: ["User:root".to_owned()].into(), allows_without_acl };
            let who = Requester::new(principal.to_owned(), "10.0.0.1".to_owned());
            let (config, who, received) = (Arc::new(config), Rc::new(who), Monotonic(0));
            Access(Some(Rules {
                policy: Rc::new(Policy { config, acls: Arc::default() }),
                who,
                api: "Produce",
                received,
            }))
        };
        let write = |access: &Access| access.allows_topic(Operation::Write, "t");
        assert!(write(&access("User:root", false)) && !write(&access("User:al", false)));
        assert!(write(&access("User:al", true)));
        assert_eq!(access("User:al", false).operations(ResourceKind::Topic, "t"), 0);
        let may_pass_for =
            |access: &Access| access.would_allow(Operation::CreateTokens, ResourceKind::User, "User:root");
        assert!(may_pass_for(&access("User:root", true)) && !may_pass_for(&access("User:al", true)));
        let sees_token = |access: &Access| access.may_describe_token("id", "User:bo");
        assert!(sees_token(&access("User:root", false)));
        assert!(!sees_token(&access("User:al", true)) && !sees_token(&Access(None)));
    }

    #[test]
    fn requests_take_no_reference_to_shared_acls_and_see_a_change_at_once() {
        let config =
            Arc::new(AuthorizerConfig { super_users: Default::default(), allows_without_acl: false });
        let latest = RefCell::new(Rc::new(Policy { config, acls: Arc::default() }));
        let (before, after) = (Arc::default(), Arc::default());
        let running: Vec<_> = (0..100).map(|_| current_policy(&latest, &before)).collect();
        assert_eq!((Arc::strong_count(&before), Arc::strong_count(&running[0].config)), (2, 1));
        assert!(Arc::ptr_eq(&current_policy(&latest, &after).acls, &after));
        assert!(Arc::ptr_eq(&running[0].acls, &before));
    }
}
