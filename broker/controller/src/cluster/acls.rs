//! ACLs in ZooKeeper, as Kafka 3.2.0's `AclAuthorizer` stores them (`ZkData.scala`): one node per resource, and change
//! notifications.
//!
//! A change and its notification are one transaction, so no broker misses a change whose writer has failed. Every broker with an
//! authorizer reads the notifications and removes old ones.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use thalweg_metadata::acl::{Binding, Entry, Operation, PatternKind, Permission, Resource, ResourceKind};
use thalweg_node_store::{Op, RETRY_BACKOFF, Session, StoreError, StoreKind};

use super::membership::Cluster;
use super::notification::NotificationLog;
use crate::bounds::ZOOKEEPER_LOG_REPEAT_INTERVAL;
use crate::error::ClusterError;
use crate::node;
use crate::sanitizer::{plain, sanitized};
use crate::stale::Stale;

/// For each pattern type, the parent node of its resources and the parent node of its notifications.
const PATTERN_PATHS: [(PatternKind, &str, &str); 2] = [
    (PatternKind::Literal, "/kafka-acl", "/kafka-acl-changes"),
    (PatternKind::Prefixed, "/kafka-acl-extended/prefixed", "/kafka-acl-extended-changes"),
];

/// The suffix of a resource type's second folder, for names that are not valid as a node's. Kafka does not read it, so only etcd has it.
const ENCODED: &str = ".encoded";

/// This broker's position in the ACL change notifications.
#[derive(Default)]
pub(super) struct AclNotifications {
    stale: Stale,
    /// Notifications may have been missed while there was no session.
    are_lost: Cell<bool>,
    /// For each pattern type, the first sequence number that has not been read.
    next: [Cell<u64>; PATTERN_PATHS.len()],
    /// Resources whose node cannot be read, and why. A manual repair writes no notification, so they are polled.
    unreadable: RefCell<BTreeMap<Resource, String>>,
}

impl AclNotifications {
    /// Marks all ACLs as possibly changed.
    pub(super) fn invalidate(&self) {
        self.are_lost.set(true);
        self.stale.mark();
    }

    /// Handles a watch event. Returns whether `path` concerns ACLs.
    pub(super) fn changed(&self, path: &str) -> bool {
        let is_ours = PATTERN_PATHS.iter().any(|(_, _, notifications)| *notifications == path);
        if is_ours {
            self.stale.mark();
        }
        is_ours
    }
}

/// The JSON in a resource's ACL node.
#[derive(Debug, Serialize, Deserialize)]
struct AclNode {
    version: i32,
    acls: Vec<AclEntry>,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct AclEntry {
    principal: String,
    permission_type: String,
    operation: String,
    host: String,
}

/// The notification for a prefixed pattern. That for a literal one is `TOPIC:name`.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct ExtendedNotification {
    version: i32,
    resource_type: String,
    name: String,
    pattern_type: String,
}

fn place(pattern: PatternKind) -> (&'static str, &'static str) {
    let (_, resources, notifications) =
        if pattern == PatternKind::Literal { PATTERN_PATHS[0] } else { PATTERN_PATHS[1] };
    (resources, notifications)
}

fn notification_log(folder: &'static str) -> NotificationLog {
    NotificationLog { folder, prefix: "acl_changes_" }
}

/// Whether the store can have a node with this name.
fn is_node_name(store: &StoreKind, name: &str) -> bool {
    // ZooKeeper refuses these ranges of UTF-16, which include all surrogate pairs.
    let is_reserved = |c: char| store.admits_kafka && matches!(c, '\u{e000}'..='\u{f8ff}' | '\u{fff0}'..);
    !matches!(name, "" | "." | "..") && !name.contains(|c: char| c == '/' || c.is_control() || is_reserved(c))
}

/// Checks that the store can hold the ACLs of a resource.
///
/// # Errors
/// The reason, with the remedy.
pub(crate) fn check_acl_name(store: &StoreKind, name: &str) -> Result<(), String> {
    if !store.admits_kafka || is_node_name(store, name) {
        return Ok(());
    }
    Err(format!(
        "ZooKeeper cannot store ACLs for the resource name {name:?}. A name must not be \".\" or \"..\", or contain a slash, a control \
         character or a character such as an emoji. Use a prefixed ACL that ends before that character, or keep the metadata in etcd"
    ))
}

fn path(store: &StoreKind, resource: &Resource) -> String {
    let (resources, kind, name) = (place(resource.pattern).0, resource.kind.name(), &resource.name);
    match store.admits_kafka || is_node_name(store, name) {
        true => format!("{resources}/{kind}/{name}"),
        false => format!("{resources}/{kind}{ENCODED}/{}", sanitized(name).replace('.', "%2E")),
    }
}

fn read_entries(path: &str, data: &[u8]) -> Result<BTreeSet<Entry>, ClusterError> {
    if data.is_empty() {
        return Ok(BTreeSet::new());
    }
    let unknown =
        |what: &str| ClusterError::Malformed { path: path.to_owned(), what: format!("unknown {what}") };
    let entry = |entry: AclEntry| -> Result<Entry, ClusterError> {
        if !entry.principal.contains(':') {
            return Err(unknown(&format!("principal type in {}", entry.principal.escape_debug())));
        }
        Ok(Entry {
            operation: Operation::parse(&entry.operation).ok_or_else(|| unknown(&entry.operation))?,
            permission: Permission::parse(&entry.permission_type)
                .ok_or_else(|| unknown(&entry.permission_type))?,
            principal: entry.principal,
            host: entry.host,
        })
    };
    node::read::<AclNode>(path, data)?.acls.into_iter().map(entry).collect()
}

fn write_entries(entries: &BTreeSet<Entry>) -> Vec<u8> {
    let entry = |entry: &Entry| AclEntry {
        principal: entry.principal.clone(),
        permission_type: entry.permission.name().to_owned(),
        operation: entry.operation.name().to_owned(),
        host: entry.host.clone(),
    };
    node::write(&AclNode { version: 1, acls: entries.iter().map(entry).collect() })
}

fn read_notification(pattern: PatternKind, path: &str, data: &[u8]) -> Result<Resource, ClusterError> {
    let malformed = || ClusterError::Malformed {
        path: path.to_owned(),
        what: "it is not an ACL change notification".to_owned(),
    };
    let (kind, pattern, name) = match pattern {
        PatternKind::Literal => {
            let text = String::from_utf8_lossy(data).into_owned();
            let (kind, name) = text.split_once(':').ok_or_else(malformed)?;
            (ResourceKind::parse(kind), Some(pattern), name.to_owned())
        }
        PatternKind::Prefixed => {
            let notification = node::read::<ExtendedNotification>(path, data)?;
            (
                ResourceKind::parse(&notification.resource_type),
                PatternKind::parse(&notification.pattern_type),
                notification.name,
            )
        }
    };
    Ok(Resource { kind: kind.ok_or_else(malformed)?, pattern: pattern.ok_or_else(malformed)?, name })
}

fn write_notification(resource: &Resource) -> Vec<u8> {
    let kind = resource.kind.constant();
    match resource.pattern {
        PatternKind::Literal => format!("{kind}:{}", resource.name).into_bytes(),
        PatternKind::Prefixed => node::write(&ExtendedNotification {
            version: 1,
            resource_type: kind,
            name: resource.name.clone(),
            pattern_type: "PREFIXED".to_owned(),
        }),
    }
}

/// Lists the resources that have ACLs. The parent nodes are absent in a cluster that has never had an authorizer.
async fn resources_with_acls(zk: &Session, may_be_absent: bool) -> Result<BTreeSet<Resource>, ClusterError> {
    let mut found = BTreeSet::new();
    for (pattern, resources, _) in PATTERN_PATHS {
        let kinds = match zk.with_retries(|zk| zk.children(resources, false)).await {
            Err(StoreError::NoNode) if may_be_absent => continue,
            kinds => kinds?,
        };
        for kind in kinds {
            let encoded = kind.strip_suffix(ENCODED);
            let Some(known) = ResourceKind::parse(encoded.unwrap_or(&kind)) else {
                tracing::warn!("Skipping the ACLs of the unknown resource type {kind} in the metadata store");
                continue;
            };
            let path = format!("{resources}/{kind}");
            for mut name in zk.with_retries(|zk| zk.children(&path, false)).await? {
                if encoded.is_some() {
                    let malformed = || ClusterError::Malformed {
                        path: format!("{path}/{name}"),
                        what: "its name is not percent-encoded".to_owned(),
                    };
                    name = plain(&name).ok_or_else(malformed)?.into_owned();
                }
                found.insert(Resource { kind: known, pattern, name });
            }
        }
    }
    Ok(found)
}

/// Reads all ACLs. A node that cannot be parsed is an error.
pub(crate) async fn all_acls(zk: &Session) -> Result<Vec<Binding>, ClusterError> {
    let mut bindings = Vec::new();
    for resource in resources_with_acls(zk, true).await? {
        let path = path(zk.kind(), &resource);
        let (data, _) = zk.with_retries(|zk| zk.get(&path, false)).await?.unwrap_or_default();
        let entries = read_entries(&path, &data)?.into_iter();
        bindings.extend(entries.map(|entry| Binding { resource: resource.clone(), entry }));
    }
    Ok(bindings)
}

/// The path and the data of the nodes that hold these ACLs.
pub(crate) fn acl_nodes(store: &StoreKind, bindings: &[Binding]) -> impl Iterator<Item = (String, Vec<u8>)> {
    let mut nodes = BTreeMap::<String, BTreeSet<Entry>>::new();
    for Binding { resource, entry } in bindings {
        nodes.entry(path(store, resource)).or_default().insert(entry.clone());
    }
    nodes.into_iter().map(|(path, entries)| (path, write_entries(&entries)))
}

/// The resources whose ACLs may have changed.
#[derive(Debug, PartialEq, Eq)]
pub enum ChangedAcls {
    These(BTreeSet<Resource>),
    /// The ACLs of any resource may have changed.
    All,
}

impl Cluster {
    /// Creates the parent nodes of ACLs, as every broker with an authorizer does.
    ///
    /// # Errors
    /// [`ClusterError`]; a connection loss is retried.
    pub async fn ensure_acl_nodes(&self) -> Result<(), ClusterError> {
        // Kafka 3.2 has no User resource type.
        let kinds = ResourceKind::ALL.iter().filter(|kind| **kind != ResourceKind::User);
        let of = |(_, resources, notifications): &(_, &str, &str)| {
            let kinds = kinds.clone().map(|kind| format!("{resources}/{}", kind.name()));
            kinds.chain([(*notifications).to_owned()]).collect::<Vec<_>>()
        };
        let paths: Vec<String> = PATTERN_PATHS.iter().flat_map(of).collect();
        let paths: Vec<&str> = paths.iter().map(String::as_str).collect();
        Ok(self.zk.ensure(&paths).await?)
    }

    /// All resources that have ACLs.
    ///
    /// # Errors
    /// As [`ensure_acl_nodes`](Self::ensure_acl_nodes).
    pub async fn resources_with_acls(&self) -> Result<BTreeSet<Resource>, ClusterError> {
        resources_with_acls(&self.zk, false).await
    }

    /// The ACLs of a resource.
    ///
    /// # Errors
    /// As [`ensure_acl_nodes`](Self::ensure_acl_nodes).
    pub async fn acls(&self, resource: &Resource) -> Result<BTreeSet<Entry>, ClusterError> {
        let path = path(self.zk.kind(), resource);
        match self.zk.with_retries(|zk| zk.get(&path, false)).await? {
            Some((data, _)) => read_entries(&path, &data),
            None => Ok(BTreeSet::new()),
        }
    }

    /// The ACLs to enforce for a resource. A node that cannot be parsed may hold a DENY, so it denies all
    /// operations to all principals.
    ///
    /// # Errors
    /// As [`ensure_acl_nodes`](Self::ensure_acl_nodes).
    pub async fn enforced_acls(&self, resource: &Resource) -> Result<BTreeSet<Entry>, ClusterError> {
        let why = match self.acls(resource).await {
            Ok(entries) => {
                self.acls.unreadable.borrow_mut().remove(resource);
                return Ok(entries);
            }
            Err(ClusterError::Malformed { what, .. }) => what,
            Err(ClusterError::Store(error @ StoreError::NoAuth)) => error.to_string(),
            Err(error) => return Err(error),
        };
        if self.acls.unreadable.borrow_mut().insert(resource.clone(), why.clone()).is_none() {
            let error = ClusterError::UnreadableAcls { path: path(self.zk.kind(), resource), why };
            tracing::error!(
                event = "acl_node_invalid",
                "Denying access to a resource for all but super users: {error}"
            );
            // This starts polling the unreadable node.
            self.acls.stale.mark();
        }
        Ok(BTreeSet::from([Entry {
            principal: "User:*".to_owned(),
            host: "*".to_owned(),
            operation: Operation::All,
            permission: Permission::Deny,
        }]))
    }

    /// Checks that all ACL nodes could be parsed.
    ///
    /// # Errors
    /// If [`enforced_acls`](Self::enforced_acls) has found a node that still cannot be parsed.
    pub fn require_readable_acls(&self) -> Result<(), ClusterError> {
        match self.acls.unreadable.borrow().first_key_value() {
            Some((resource, why)) => {
                Err(ClusterError::UnreadableAcls { path: path(self.zk.kind(), resource), why: why.clone() })
            }
            None => Ok(()),
        }
    }

    /// Changes the ACLs of a resource and notifies all brokers. `change` is called again after a concurrent write.
    ///
    /// # Errors
    /// As [`ensure_acl_nodes`](Self::ensure_acl_nodes).
    pub async fn alter_acls(
        &self,
        resource: &Resource,
        mut change: impl FnMut(&mut BTreeSet<Entry>),
    ) -> Result<(), ClusterError> {
        let path = path(self.zk.kind(), resource);
        let notification =
            notification_log(place(resource.pattern).1).notification(write_notification(resource));
        let mut has_children = false;
        loop {
            let found = self.zk.with_retries(|zk| zk.get(&path, false)).await?;
            let before = found.as_ref().map_or(Ok(BTreeSet::new()), |(data, _)| read_entries(&path, data))?;
            let mut after = before.clone();
            change(&mut after);
            if after == before {
                return Ok(());
            }
            let data = write_entries(&after);
            let write = match &found {
                Some((_, stat)) if after.is_empty() && !has_children => {
                    Op::Delete { path: path.clone(), version: stat.version }
                }
                Some((_, stat)) => Op::set(&path, data, stat.version),
                None => Op::create(&path, data),
            };
            let Err(failure) = self.zk.multi(&[write, notification.clone()]).await else { return Ok(()) };
            match failure.error {
                // Another broker has changed the node concurrently, so retry.
                StoreError::BadVersion | StoreError::NodeExists => {}
                // Kafka stores a name with a slash below the node of the name's first part.
                StoreError::NotEmpty => has_children = true,
                StoreError::NoNode => {
                    let (folder, _) = path.rsplit_once('/').unwrap_or_default();
                    self.zk.ensure(&[folder, place(resource.pattern).1]).await?;
                }
                StoreError::ConnectionLoss | StoreError::SessionExpired => self.io.sleep(RETRY_BACKOFF).await,
                error => return Err(error.into()),
            }
        }
    }

    /// Marks all ACLs as possibly changed.
    pub fn invalidate_acls(&self) {
        self.acls.invalidate();
    }

    /// Waits until ACLs may have changed.
    pub async fn some_changed_acls(&self) {
        if self.acls.unreadable.borrow().is_empty() {
            return self.acls.stale.marked().await;
        }
        let _poll_is_due = self.io.timeout(ZOOKEEPER_LOG_REPEAT_INTERVAL, self.acls.stale.marked()).await;
    }

    /// Reads the new notifications, and watches for more.
    ///
    /// # Errors
    /// As [`ensure_acl_nodes`](Self::ensure_acl_nodes).
    pub async fn changed_acls(&self) -> Result<ChangedAcls, ClusterError> {
        let mut changed: BTreeSet<Resource> = self.acls.unreadable.borrow().keys().cloned().collect();
        let mut are_lost = self.acls.are_lost.replace(false);
        for ((pattern, _, folder), next) in PATTERN_PATHS.iter().zip(&self.acls.next) {
            let take = |path: &str, data: &[u8]| match read_notification(*pattern, path, data) {
                Ok(resource) => drop(changed.insert(resource)),
                Err(error) => {
                    tracing::warn!(
                        "Reading all ACLs again, since a change notification is unreadable: {error}"
                    );
                    are_lost = true;
                }
            };
            let has_missed = notification_log(folder).read(&self.zk, &self.io, next, take).await?;
            are_lost |= has_missed;
        }
        Ok(if are_lost { ChangedAcls::All } else { ChangedAcls::These(changed) })
    }
}

#[cfg(test)]
mod tests {
    use thalweg_etcd::Etcd;
    use thalweg_zookeeper::ZooKeeper;

    use super::*;

    #[test]
    fn etcd_encodes_the_names_that_zookeeper_refuses() {
        let on_etcd = |name: &str| {
            assert_eq!(check_acl_name(&Etcd::KIND, name), Ok(()));
            let (kind, pattern) = (ResourceKind::Group, PatternKind::Literal);
            path(&Etcd::KIND, &Resource { kind, pattern, name: name.to_owned() })
        };
        for (name, node, fits_zookeeper) in [
            ("team/orders", "Group.encoded/team%2Forders", false),
            ("team%2Forders", "Group/team%2Forders", true),
            ("..", "Group.encoded/%2E%2E", false),
            ("a\nb", "Group.encoded/a%0Ab", false),
            ("a \u{e9}", "Group/a \u{e9}", true),
            ("\u{1f600}", "Group/\u{1f600}", false),
        ] {
            assert_eq!(on_etcd(name), format!("/kafka-acl/{node}"));
            assert_eq!(check_acl_name(&ZooKeeper::KIND, name).is_ok(), fits_zookeeper, "{name}");
        }
    }

    /// The test data was written by Kafka 3.2.0.
    #[test]
    fn acl_nodes_are_read_and_written_in_kafkas_format() {
        let resource = |kind, pattern, name: &str| Resource { kind, pattern, name: name.to_owned() };
        let text = br#"{"version":1,"acls":[{"principal":"User:a","permissionType":"Allow","operation":"IdempotentWrite","host":"*"}]}"#;
        let entries = read_entries("/a", text).unwrap();
        assert_eq!(entries.first().unwrap().operation, Operation::IdempotentWrite);
        assert_eq!(write_entries(&entries), text);
        assert!(read_entries("/a", b"").unwrap().is_empty() && read_entries("/a", b"x").is_err());
        let untyped = String::from_utf8_lossy(text).replace("User:a", "a");
        assert!(read_entries("/a", untyped.as_bytes()).is_err(), "a DENY like it would match nobody");
        let literal = resource(ResourceKind::TransactionalId, PatternKind::Literal, "a:b");
        let prefixed = resource(ResourceKind::Topic, PatternKind::Prefixed, "t");
        assert_eq!(path(&ZooKeeper::KIND, &literal), "/kafka-acl/TransactionalId/a:b");
        assert_eq!(path(&ZooKeeper::KIND, &prefixed), "/kafka-acl-extended/prefixed/Topic/t");
        assert_eq!(write_notification(&literal), b"TRANSACTIONAL_ID:a:b");
        let notification = br#"{"version":1,"resourceType":"TOPIC","name":"t","patternType":"PREFIXED"}"#;
        assert_eq!(write_notification(&prefixed), notification);
        for resource in [literal, prefixed] {
            assert_eq!(
                read_notification(resource.pattern, "/n", &write_notification(&resource)).unwrap(),
                resource
            );
        }
        assert!(read_notification(PatternKind::Literal, "/n", b"TOPIC").is_err());
    }
}
