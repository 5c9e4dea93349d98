//! ACLs in the metadata: as records, and changed by the controller.

use thalweg_engine::format::metadata_record::{
    AccessControlEntryRecord, MetadataRecord, RemoveAccessControlEntryRecord,
};
use uuid::Uuid;

use super::{Acls, Binding, Entry, Operation, PatternKind, Permission, Resource, ResourceKind};

/// An ACL counts from here on.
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

/// An ACL does not count any more.
pub fn removal(id: Uuid) -> MetadataRecord {
    RemoveAccessControlEntryRecord { id }.into()
}

/// What a record says; None if it speaks of something that there is not in this version.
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

/// Records that add up to all ACLs.
pub(crate) fn records(acls: &Acls) -> impl Iterator<Item = MetadataRecord> {
    acls.iter().map(|(id, binding)| entry(id, binding.clone()))
}
