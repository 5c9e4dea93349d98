//! Quota entities: users, client ids and IP addresses.

use thalweg_engine_core::format::metadata_record::QuotaEntity;

/// An entity name, or the default for all entities without a quota of their own.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Name {
    Default,
    Is(String),
}

/// The entity that a quota applies to: a user, a client id, both, or an IP address.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Entity {
    User(Name),
    ClientId(Name),
    /// A client id of a user.
    Both(Name, Name),
    Ip(Name),
}

/// An invalid entity. The messages are Kafka's.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum EntityError {
    #[error("Invalid empty client quota entity")]
    Empty,
    #[error("Unhandled client quota entity type: {0}")]
    Unknown(String),
    #[error("Empty {0} not supported")]
    Nameless(&'static str),
    #[error("Invalid quota entity combination, IP entity should not be used with user/client ID entity.")]
    Mixed,
}

impl Name {
    fn of(name: Option<&str>) -> Name {
        name.map_or(Name::Default, |name| Name::Is(name.to_owned()))
    }

    /// The name, or None for the default entity.
    pub fn text(&self) -> Option<&str> {
        match self {
            Name::Default => None,
            Name::Is(name) => Some(name),
        }
    }
}

impl Entity {
    pub const USER: &'static str = "user";
    pub const CLIENT_ID: &'static str = "client-id";
    pub const IP: &'static str = "ip";

    /// Builds an entity from pairs of entity type and name, as in requests and metadata records.
    ///
    /// # Errors
    /// [`EntityError`].
    pub fn of<'a>(
        parts: impl IntoIterator<Item = (&'a str, Option<&'a str>)>,
    ) -> Result<Entity, EntityError> {
        let (mut user, mut client_id, mut ip) = (None, None, None);
        for (kind, name) in parts {
            let (place, kind) = match kind {
                Entity::USER => (&mut user, Entity::USER),
                Entity::CLIENT_ID => (&mut client_id, Entity::CLIENT_ID),
                Entity::IP => (&mut ip, Entity::IP),
                other => return Err(EntityError::Unknown(other.to_owned())),
            };
            if name == Some("") {
                return Err(EntityError::Nameless(kind));
            }
            *place = Some(Name::of(name));
        }
        match (user, client_id, ip) {
            (Some(user), None, None) => Ok(Entity::User(user)),
            (None, Some(client_id), None) => Ok(Entity::ClientId(client_id)),
            (Some(user), Some(client_id), None) => Ok(Entity::Both(user, client_id)),
            (None, None, Some(ip)) => Ok(Entity::Ip(ip)),
            (None, None, None) => Err(EntityError::Empty),
            (_, _, Some(_)) => Err(EntityError::Mixed),
        }
    }

    /// The entity as pairs of entity type and name.
    pub fn parts(&self) -> Vec<(&'static str, Option<&str>)> {
        match self {
            Entity::User(user) => vec![(Entity::USER, user.text())],
            Entity::ClientId(id) => vec![(Entity::CLIENT_ID, id.text())],
            Entity::Both(user, id) => vec![(Entity::USER, user.text()), (Entity::CLIENT_ID, id.text())],
            Entity::Ip(ip) => vec![(Entity::IP, ip.text())],
        }
    }

    /// The length of its names together.
    pub fn name_bytes(&self) -> usize {
        self.parts().iter().filter_map(|(_, name)| name.map(str::len)).sum()
    }

    /// The entity in the form of a metadata record.
    pub fn record(&self) -> Vec<QuotaEntity> {
        let part = |(kind, name): (&str, Option<&str>)| QuotaEntity {
            entity_type: kind.to_owned(),
            entity_name: name.map(str::to_owned),
        };
        self.parts().into_iter().map(part).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entity_round_trips_through_its_parts() {
        let named = |name: &str| Name::Is(name.to_owned());
        for entity in [
            Entity::User(named("a")),
            Entity::ClientId(Name::Default),
            Entity::Both(Name::Default, named("b")),
            Entity::Ip(named("::1")),
        ] {
            assert_eq!(Entity::of(entity.parts()), Ok(entity.clone()));
        }
        assert_eq!(Entity::of([]), Err(EntityError::Empty));
        assert_eq!(Entity::of([("ip", None), ("user", Some("a"))]), Err(EntityError::Mixed));
        assert_eq!(Entity::of([("user", Some(""))]), Err(EntityError::Nameless("user")));
        assert_eq!(Entity::of([("group", None)]), Err(EntityError::Unknown("group".to_owned())));
    }
}
