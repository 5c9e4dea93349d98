//! The ACL records.

use super::flexible::{Reader, Tags, put_string};
use super::{Body, EncodeError};
use crate::format::Malformed;
use std::ops::RangeInclusive;
use uuid::Uuid;

/// Adds an ACL (api key 18). The numeric codes are those of Kafka's protocol.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AccessControlEntryRecord {
    pub id: Uuid,
    pub resource_type: i8,
    pub resource_name: String,
    pub pattern_type: i8,
    /// The principal, such as `User:alice`.
    pub principal: String,
    /// The client's address, or `*` for any.
    pub host: String,
    pub operation: i8,
    pub permission_type: i8,
}

impl Body for AccessControlEntryRecord {
    const NAME: &'static str = "AccessControlEntryRecord";
    const API_KEY: u32 = 18;
    const VERSIONS: RangeInclusive<u32> = 0..=0;

    fn read(from: &mut Reader<'_>, _: u32) -> Result<Self, Malformed> {
        let record = Self {
            id: from.uuid()?,
            resource_type: from.i8()?,
            resource_name: from.string()?,
            pattern_type: from.i8()?,
            principal: from.string()?,
            host: from.string()?,
            operation: from.i8()?,
            permission_type: from.i8()?,
        };
        from.no_tags()?;
        Ok(record)
    }

    fn write(&self, _: u32, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        out.extend_from_slice(self.id.as_bytes());
        out.extend_from_slice(&self.resource_type.to_be_bytes());
        put_string(&self.resource_name, out)?;
        out.extend_from_slice(&self.pattern_type.to_be_bytes());
        put_string(&self.principal, out)?;
        put_string(&self.host, out)?;
        out.extend_from_slice(&self.operation.to_be_bytes());
        out.extend_from_slice(&self.permission_type.to_be_bytes());
        Tags::default().finish(out);
        Ok(())
    }
}

/// Removes the ACL of an [`AccessControlEntryRecord`] (api key 19).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RemoveAccessControlEntryRecord {
    pub id: Uuid,
}

impl Body for RemoveAccessControlEntryRecord {
    const NAME: &'static str = "RemoveAccessControlEntryRecord";
    const API_KEY: u32 = 19;
    const VERSIONS: RangeInclusive<u32> = 0..=0;

    fn read(from: &mut Reader<'_>, _: u32) -> Result<Self, Malformed> {
        let record = Self { id: from.uuid()? };
        from.no_tags()?;
        Ok(record)
    }

    fn write(&self, _: u32, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        out.extend_from_slice(self.id.as_bytes());
        Tags::default().finish(out);
        Ok(())
    }
}
