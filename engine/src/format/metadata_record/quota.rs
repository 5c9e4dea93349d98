//! The client quota record.

use super::flexible::{Reader, Tags, put_optional_string, put_string, put_vec};
use super::{Body, EncodeError};
use crate::format::Malformed;
use std::ops::RangeInclusive;

/// Sets or removes a client quota (api key 14).
#[derive(Debug, Clone)]
pub struct ClientQuotaRecord {
    /// The components of the entity that the quota applies to.
    pub entity: Vec<QuotaEntity>,
    /// The quota's name, such as `producer_byte_rate`.
    pub key: String,
    /// The quota's value. It is ignored if `remove` is set.
    pub value: f64,
    pub remove: bool,
}

/// Compares the value by its bits, so that NaN equals itself.
impl PartialEq for ClientQuotaRecord {
    fn eq(&self, other: &Self) -> bool {
        let fields = |record: &Self| (record.value.to_bits(), record.remove);
        fields(self) == fields(other) && self.key == other.key && self.entity == other.entity
    }
}

impl Eq for ClientQuotaRecord {}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QuotaEntity {
    /// `user`, `client-id` or `ip`.
    pub entity_type: String,
    /// The entity's name. `None` is the default for all entities without a quota of their own.
    pub entity_name: Option<String>,
}

impl QuotaEntity {
    /// The smallest encoding: an empty string, a null and tags.
    const BYTES_MIN: usize = 3;

    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        let entity = Self { entity_type: from.string()?, entity_name: from.optional_string()? };
        from.no_tags()?;
        Ok(entity)
    }

    fn write(&self, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        put_string(&self.entity_type, out)?;
        put_optional_string(self.entity_name.as_deref(), out)?;
        Tags::default().finish(out);
        Ok(())
    }
}

impl Body for ClientQuotaRecord {
    const NAME: &'static str = "ClientQuotaRecord";
    const API_KEY: u32 = 14;
    const VERSIONS: RangeInclusive<u32> = 0..=0;

    fn read(from: &mut Reader<'_>, _: u32) -> Result<Self, Malformed> {
        let record = Self {
            entity: from.vec(QuotaEntity::BYTES_MIN, QuotaEntity::read)?,
            key: from.string()?,
            value: from.f64()?,
            remove: from.bool()?,
        };
        from.no_tags()?;
        Ok(record)
    }

    fn write(&self, _: u32, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        put_vec(&self.entity, out, QuotaEntity::write)?;
        put_string(&self.key, out)?;
        out.extend_from_slice(&self.value.to_be_bytes());
        out.push(self.remove.into());
        Tags::default().finish(out);
        Ok(())
    }
}
