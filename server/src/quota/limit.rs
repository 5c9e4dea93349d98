//! Selects the quota that applies to a client, and the group of clients that shares it. Pure.
//!
//! A more specific quota takes precedence, and users take precedence over client ids:
//!
//! ```text
//! user and client id    user and any client id    user
//! any user and client id    any user and any client id    any user    client id    any client id
//! ```
//! A user quota is shared by all client ids of that user, and a client id quota by all users with that id. A default
//! ("any") quota applies to each entity separately.

use thalweg_metadata::quota::{Entity, Name};

/// The group of clients that shares a quota.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct Owner {
    /// The user name. Empty if the quota is shared by all users.
    pub user: String,
    pub client_id: String,
}

/// The most specific quota of `user` with `client_id` that `quota_of` returns. A client without an id has
/// only the quotas of its user.
pub(super) fn limit(
    user: &str,
    client_id: &str,
    quota_of: impl Fn(&Entity) -> Option<f64>,
) -> Option<(f64, Owner)> {
    let named = |name: &str| Name::Is(name.to_owned());
    let both = [
        Entity::Both(named(user), named(client_id)),
        Entity::Both(named(user), Name::Default),
        Entity::User(named(user)),
        Entity::Both(Name::Default, named(client_id)),
        Entity::Both(Name::Default, Name::Default),
        Entity::User(Name::Default),
        Entity::ClientId(named(client_id)),
        Entity::ClientId(Name::Default),
    ];
    let is_for_it = |entity: &&Entity| !client_id.is_empty() || matches!(entity, Entity::User(_));
    let found = both.iter().filter(is_for_it).find_map(|entity| Some((quota_of(entity)?, entity)));
    found.map(|(limit, entity)| {
        let (user, client_id) = match entity {
            Entity::User(_) => (user, ""),
            Entity::ClientId(_) => ("", client_id),
            Entity::Both(..) | Entity::Ip(_) => (user, client_id),
        };
        (limit, Owner { user: user.to_owned(), client_id: client_id.to_owned() })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Kafka's documentation lists the eight precedence levels in this order.
    #[test]
    fn the_most_specific_quota_applies() {
        let name = |name: &str| if name == "*" { Name::Default } else { Name::Is(name.to_owned()) };
        let order = [
            (Entity::Both(name("u"), name("c")), ("u", "c")),
            (Entity::Both(name("u"), name("*")), ("u", "c")),
            (Entity::User(name("u")), ("u", "")),
            (Entity::Both(name("*"), name("c")), ("u", "c")),
            (Entity::Both(name("*"), name("*")), ("u", "c")),
            (Entity::User(name("*")), ("u", "")),
            (Entity::ClientId(name("c")), ("", "c")),
            (Entity::ClientId(name("*")), ("", "c")),
        ];
        for first in 0..order.len() {
            let quotas = |entity: &Entity| {
                let place = order.iter().position(|(one, _)| one == entity)?;
                (place >= first).then_some([1.0, 2.0, 3.0, 4.0, 5.0, 6.0, 7.0, 8.0][place])
            };
            let (limit, owner) = limit("u", "c", quotas).unwrap();
            assert_eq!((owner.user.as_str(), owner.client_id.as_str()), order[first].1);
            assert_eq!(Some(limit), quotas(&order[first].0));
        }
        assert_eq!(limit("u", "c", |_| None), None);
    }

    #[test]
    fn a_client_without_an_id_has_the_quota_of_its_user() {
        let all_ids =
            |entity: &Entity| matches!(entity, Entity::ClientId(_) | Entity::Both(..)).then_some(1.0);
        assert_eq!(limit("u", "", all_ids), None);
        let user = |entity: &Entity| matches!(entity, Entity::User(Name::Default)).then_some(1.0);
        assert_eq!(limit("u", "", user).unwrap().1.user, "u");
    }
}
