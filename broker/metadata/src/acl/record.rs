//! ACLs as metadata records.

use thalweg_engine_core::format::metadata_record::{
    AccessControlEntryRecord, MetadataRecord, RemoveAccessControlEntryRecord,
};
use uuid::Uuid;

use super::{Acls, Binding, Entry, Operation, PatternKind, Permission, Resource, ResourceKind};

/// The record that adds an ACL.
pub fn entry(id: Uuid, binding: Binding) -> MetadataRecord {
    let Binding { resource, entry } = binding;
    AccessControlEntryRecord {
        id,
        resource_type: resource.kind.code(),
        resource_name: resource.name,
        pattern_type: resource.pattern.code(),
        principal: entry.principal,
        host: entry.host,
        operation: entry.operation.code(),
        permission_type: entry.permission.code(),
    }
    .into()
}

/// The record that removes an ACL.
pub fn removal(id: Uuid) -> MetadataRecord {
    RemoveAccessControlEntryRecord { id }.into()
}

/// The ACL of a record. None if it has a code that this version does not know.
pub(crate) fn binding(record: &AccessControlEntryRecord) -> Option<Binding> {
    let resource = Resource {
        kind: ResourceKind::of_code(record.resource_type)?,
        pattern: PatternKind::of_code(record.pattern_type)?,
        name: record.resource_name.clone(),
    };
    let entry = Entry {
        principal: record.principal.clone(),
        host: record.host.clone(),
        operation: Operation::of_code(record.operation)?,
        permission: Permission::of_code(record.permission_type)?,
    };
    Some(Binding { resource, entry })
}

/// The records that replay to `acls`.
pub(crate) fn records(acls: &Acls) -> impl Iterator<Item = MetadataRecord> {
    acls.iter().map(|(id, binding)| entry(id, binding.clone()))
}
