//! The file in which `kafka-storage.sh format --add-scram` leaves SCRAM credentials for a standalone broker's
//! next start. Pure.
//!
//! It is a properties file with one line per credential: `MECHANISM=CREDENTIAL USER`.

use thalweg_engine_core::format::java_properties::{self, Property};
use thalweg_security::Mechanism;
use thalweg_security::scram::{self, Credential};

/// The name of the file in the first log directory.
pub const FILE_NAME: &str = "thalweg.users";

/// One credential of a user.
#[derive(Clone, PartialEq, Eq)]
pub struct InitialUser {
    pub name: String,
    pub mechanism: Mechanism,
    pub credential: Credential,
}

/// Encodes `users` as the content of the file.
pub fn encode(users: &[InitialUser]) -> String {
    let line = |InitialUser { name, mechanism, credential }: &InitialUser| {
        let mut line = format!("{}=", mechanism.name());
        java_properties::escape(&format!("{} {name}", credential.write()), &mut line);
        line + "\n"
    };
    users.iter().map(line).collect()
}

/// # Errors
/// The number of the first line that is malformed.
pub fn decode(bytes: &[u8]) -> Result<Vec<InitialUser>, usize> {
    let user = |property: &Property| {
        let (credential, name) = property.value.split_once(' ').filter(|(_, name)| !name.is_empty())?;
        let (mechanism, credential) = (scram::mechanism_of(&property.key)?, Credential::parse(credential)?);
        Some(InitialUser { name: name.to_owned(), mechanism, credential })
    };
    let found = java_properties::decode(bytes).map_err(|error| error.line)?;
    found.iter().map(|property| user(property).ok_or(property.line)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_user_name_round_trips_and_a_malformed_line_is_reported() {
        let mechanism = Mechanism::ScramSha512;
        let credential = Credential::new(mechanism, vec![1, 2], b"salted", 4096);
        let user =
            |name: &str| InitialUser { name: name.to_owned(), mechanism, credential: credential.clone() };
        let users = ["alice", " a b ", "line\nbreak\\", "zürich=#"].map(user);
        let file = encode(&users);
        assert!(decode(file.as_bytes()).unwrap() == users);
        assert_eq!(decode(format!("{file}SCRAM-SHA-256=salt bob").as_bytes()).err(), Some(5));
    }
}
