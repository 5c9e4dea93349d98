//! AlterUserScramCredentials (key 51), version 0: sets and removes SCRAM credentials (KIP-554).
//!
//! The client sends passwords salted and hashed. Validation and error messages follow Kafka 3.2.0 (`ZkAdminManager`).
//! Each user's changes are applied atomically and have one result.
//!
//! Unlike in Kafka, a client cannot delete the credential that it has logged in with, and a user's delegation tokens are removed
//! with its last credential.

use std::collections::{HashMap, HashSet};
use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::AlterUserScramCredentialsRequest;
use kafka_protocol::messages::alter_user_scram_credentials_request::{
    ScramCredentialDeletion, ScramCredentialUpsertion,
};
use kafka_protocol::messages::alter_user_scram_credentials_response::{
    AlterUserScramCredentialsResponse, AlterUserScramCredentialsResult,
};
use kafka_protocol::protocol::StrBytes;
use thalweg_config::Mechanism;
use thalweg_metadata::MetadataImage;
use thalweg_metadata::delegation::{self, TokenError};
use thalweg_runtime::occupancy::Occupancy;

use super::{AdminServices, Api, Handler, Reply, Request, RequestError, token};
use crate::authorizer::Operation;
use crate::bounds::{SCRAM_ITERATIONS, SCRAM_SALT_BYTES_MAX};
use crate::errors;
use crate::security::scram::{Credential, mechanism_of, mechanism_of_type};

pub(crate) static API: Api = Api {
    key: 51,
    name: "AlterUserScramCredentials",
    versions: (0, 0),
    flexible: 0,
    overlaps: false,
    handler: Handler::Admin(|services, request| Box::pin(handle(services, request))),
};

/// The error that rejects all changes of a user.
type Refusal = (ResponseError, &'static str);

/// The new credential for one mechanism; None deletes it.
type Change = (Mechanism, Option<Credential>);

type Validated = Result<Change, Refusal>;

/// All changes of each user, in the order of the request.
type Plan<'a> = Vec<Planned<'a>>;

type Planned<'a> = (&'a StrBytes, Result<Vec<Change>, Refusal>);

async fn handle(services: Rc<AdminServices>, request: Request) -> Result<Reply, RequestError> {
    let requested: AlterUserScramCredentialsRequest = request.decode()?;
    let plan = if !request.access(&services.authorizer).allows_cluster(Operation::Alter) {
        refuse_all(&requested, (ResponseError::ClusterAuthorizationFailed, "Cluster authorization failed."))
    } else if let Err(refusal) = check_own_login(&request, &requested) {
        refuse_all(&requested, refusal)
    } else if services.control_plane.is_controller() {
        plan(&requested, &services.metadata.image())
    } else {
        refuse_all(&requested, (ResponseError::NotController, errors::NOT_CONTROLLER))
    };
    // Each user gets a result of its own, so users are stored together only if that is atomic.
    let together = if services.control_plane.sets_users_atomically() { plan.len().max(1) } else { 1 };
    let mut results = Vec::with_capacity(plan.len());
    for users in plan.chunks(together) {
        let settings: Vec<_> = users
            .iter()
            .flat_map(|(user, changes)| {
                changes.iter().flatten().map(|(mechanism, credential)| {
                    (user.to_string(), mechanism.name(), credential.as_ref().map(Credential::write))
                })
            })
            .collect();
        let deleted = deleted_principals(users, &services.metadata.image());
        let stored =
            if settings.is_empty() { Ok(()) } else { services.control_plane.set_users(settings).await };
        let stored = match stored {
            Ok(()) => remove_tokens(&services, deleted).await.map_err(|error| {
                let message = format!(
                    "The credentials were changed, but the delegation tokens of deleted users remain: {error}. Expire them with \
                     kafka-delegation-tokens.sh"
                );
                (token::code(&error), message)
            }),
            Err(error) => Err((error.code(), error.to_string())),
        };
        results.extend(users.iter().map(|(user, changes)| {
            let (code, message) = match (changes, &stored) {
                (Err((error, message)), _) => (error.code(), Some(StrBytes::from_static_str(message))),
                (Ok(_), Err((error, message))) => {
                    (error.code(), Some(StrBytes::from_string(message.clone())))
                }
                (Ok(_), Ok(())) => (errors::NONE, None),
            };
            AlterUserScramCredentialsResult::default()
                .with_user((*user).clone())
                .with_error_code(code)
                .with_error_message(message)
        }));
    }
    request.reply(&AlterUserScramCredentialsResponse::default().with_results(results))
}

/// Whoever deletes a credential must remain able to set one, so that no request locks the last administrator out.
///
/// # Errors
/// If the request deletes the credential that its client has logged in with.
pub(crate) fn check_own_login(
    request: &Request,
    requested: &AlterUserScramCredentialsRequest,
) -> Result<(), Refusal> {
    let is_own = |deletion: &ScramCredentialDeletion| {
        mechanism_of_type(deletion.mechanism)
            .is_some_and(|mechanism| request.client.session.rests_on(mechanism, &deletion.name))
    };
    if requested.deletions.iter().any(is_own) {
        return Err((
            ResponseError::PolicyViolation,
            "A client cannot delete the credential that it has logged in with, because that would lock it out. To revoke the \
             password, set a new one, which also ends its sessions. To delete the user, log in as another one",
        ));
    }
    Ok(())
}

/// The principals of the users that are left without a credential.
fn deleted_principals(users: &[Planned<'_>], image: &MetadataImage) -> HashSet<String> {
    let is_deleted = |(user, changes): &&Planned<'_>| {
        let (Ok(changes), Some(stored)) = (changes, image.user_settings(user)) else { return false };
        // The plan has verified that each deletion names another stored credential.
        changes.iter().all(|(_, credential)| credential.is_none())
            && changes.len() == stored.keys().filter_map(|name| mechanism_of(name)).count()
    };
    users.iter().filter(is_deleted).map(|(user, _)| format!("User:{}", user.as_str())).collect()
}

async fn remove_tokens(services: &AdminServices, owners: HashSet<String>) -> Result<(), TokenError> {
    if owners.is_empty() || services.config.delegation.is_none() {
        return Ok(());
    }
    let removing = services.control_plane.change_tokens(move |tokens| {
        let owned = tokens.iter().filter(|token| owners.contains(&token.record.owner));
        Ok((owned.map(|token| delegation::removal(&token.record.token_id)).collect(), ()))
    });
    removing.await
}

fn refuse_all(requested: &AlterUserScramCredentialsRequest, refusal: Refusal) -> Plan<'_> {
    let deletions = requested.deletions.iter().map(|deletion| &deletion.name);
    let users = deletions.chain(requested.upsertions.iter().map(|upsertion| &upsertion.name));
    by_user(users.map(|user| (user, Err(refusal))))
}

fn plan<'a>(requested: &'a AlterUserScramCredentialsRequest, image: &MetadataImage) -> Plan<'a> {
    let deletions = requested.deletions.iter().map(|deletion| (&deletion.name, delete(deletion)));
    let upsertions = requested.upsertions.iter().map(|upsertion| (&upsertion.name, upsert(upsertion)));
    let mut plan = by_user(deletions.chain(upsertions));
    let mut occupancy = image.user_occupancy();
    for (user, planned) in &mut plan {
        if let Ok(changes) = planned
            && let Err(refusal) = check_together(image, user, changes, &mut occupancy)
        {
            *planned = Err(refusal);
        }
    }
    plan
}

/// One error rejects all changes of that user. If there are several, the last one is reported, as in Kafka.
fn by_user<'a>(validated: impl Iterator<Item = (&'a StrBytes, Validated)>) -> Plan<'a> {
    let (mut places, mut plan) = (HashMap::new(), Plan::new());
    for (user, validated) in validated {
        let place = *places.entry(user).or_insert_with(|| {
            plan.push((user, Ok(Vec::new())));
            plan.len() - 1
        });
        match (&mut plan[place].1, validated) {
            (planned, Err(refusal)) => *planned = Err(refusal),
            (Ok(changes), Ok(change)) => changes.push(change),
            (Err(_), Ok(_)) => {}
        }
    }
    plan
}

fn delete(requested: &ScramCredentialDeletion) -> Validated {
    Ok((check(&requested.name, requested.mechanism)?, None))
}

fn upsert(requested: &ScramCredentialUpsertion) -> Validated {
    let mechanism = check(&requested.name, requested.mechanism)?;
    if requested.iterations < *SCRAM_ITERATIONS.start() {
        return Err((ResponseError::UnacceptableCredential, "Too few iterations"));
    }
    if requested.iterations > *SCRAM_ITERATIONS.end() {
        return Err((ResponseError::UnacceptableCredential, "Too many iterations"));
    }
    if requested.salt.len() > SCRAM_SALT_BYTES_MAX {
        return Err((ResponseError::UnacceptableCredential, "Salt is too long"));
    }
    let (salt, salted) = (requested.salt.to_vec(), &requested.salted_password);
    Ok((mechanism, Some(Credential::new(mechanism, salt, salted, requested.iterations.unsigned_abs()))))
}

fn check(user: &str, mechanism: i8) -> Result<Mechanism, Refusal> {
    if user.is_empty() {
        return Err((ResponseError::UnacceptableCredential, "Username must not be empty"));
    }
    let unknown = (ResponseError::UnsupportedSaslMechanism, "Unknown SCRAM mechanism");
    mechanism_of_type(mechanism).ok_or(unknown)
}

fn check_together(
    image: &MetadataImage,
    user: &str,
    changes: &[Change],
    occupancy: &mut Occupancy,
) -> Result<(), Refusal> {
    let mut mechanisms = HashSet::new();
    if !changes.iter().all(|(mechanism, _)| mechanisms.insert(mechanism)) {
        return Err((
            ResponseError::DuplicateResource,
            "A user credential cannot be altered twice in the same request",
        ));
    }
    let stored = image.user_settings(user);
    let is_missing =
        |mechanism: &Mechanism| stored.is_none_or(|stored| !stored.contains_key(mechanism.name()));
    if changes.iter().any(|(mechanism, credential)| credential.is_none() && is_missing(mechanism)) {
        return Err((
            ResponseError::ResourceNotFound,
            "Attempt to delete a user credential that does not exist",
        ));
    }
    if stored.is_none() && !occupancy.admit(user.len()) {
        return Err((ResponseError::PolicyViolation, Occupancy::FULL));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The error of each user. Mechanism 1 is SCRAM-SHA-256, 2 is SCRAM-SHA-512.
    fn refusals(
        deletions: &[(&'static str, i8)],
        upsertions: &[(&'static str, i8, i32)],
    ) -> Vec<Option<ResponseError>> {
        let deletion = |(user, mechanism): &(&'static str, i8)| {
            ScramCredentialDeletion::default()
                .with_name(StrBytes::from_static_str(user))
                .with_mechanism(*mechanism)
        };
        let upsertion = |(user, mechanism, iterations): &(&'static str, i8, i32)| {
            ScramCredentialUpsertion::default()
                .with_name(StrBytes::from_static_str(user))
                .with_mechanism(*mechanism)
                .with_iterations(*iterations)
        };
        let requested = AlterUserScramCredentialsRequest::default()
            .with_deletions(deletions.iter().map(deletion).collect())
            .with_upsertions(upsertions.iter().map(upsertion).collect());
        plan(&requested, &MetadataImage::sample(1, &[]))
            .into_iter()
            .map(|(_, planned)| planned.err().map(|(error, _)| error))
            .collect()
    }

    #[test]
    fn a_user_is_deleted_with_its_last_credential() {
        let (sha256, sha512) = (Mechanism::ScramSha256, Mechanism::ScramSha512);
        let stored =
            [sha256, sha512].map(|it| thalweg_metadata::user_record("al", it.name(), Some("x".to_owned())));
        let (image, al) = (MetadataImage::sample(1, &[]).after(&stored), StrBytes::from_static_str("al"));
        let deleted = |changes| Vec::from_iter(deleted_principals(&[(&al, Ok(changes))], &image));
        let new = Credential::new(sha512, vec![1], b"salted", 4096);
        assert_eq!(deleted(vec![(sha256, None), (sha512, None)]), ["User:al"]);
        assert!(deleted(vec![(sha256, None)]).is_empty());
        assert!(deleted(vec![(sha256, None), (sha512, Some(new))]).is_empty());
    }

    #[test]
    fn the_changes_of_a_user_are_atomic() {
        let (al, bo) = (("al", 1, 4096), ("bo", 1, 4096));
        assert_eq!(refusals(&[], &[al, bo, ("al", 2, 4096)]), [None, None]);
        let unacceptable = [Some(ResponseError::UnacceptableCredential), None];
        assert_eq!(refusals(&[], &[al, bo, ("al", 2, 20_000)]), unacceptable);
        assert_eq!(refusals(&[], &[("al", 2, 1), bo, al]), unacceptable);
        assert_eq!(refusals(&[("al", 2)], &[al, bo]), [Some(ResponseError::ResourceNotFound), None]);
        assert_eq!(
            refusals(&[], &[("al", 2, 4096), al, al, bo]),
            [Some(ResponseError::DuplicateResource), None]
        );
    }
}
