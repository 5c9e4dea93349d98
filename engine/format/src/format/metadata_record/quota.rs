//! The client quota record.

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
