//! DescribeUserScramCredentials (key 50), version 0: lists users' SCRAM credentials without their secrets (KIP-554).

use std::collections::{BTreeMap, HashMap};
use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::DescribeUserScramCredentialsRequest;
use kafka_protocol::messages::describe_user_scram_credentials_response::{
    CredentialInfo, DescribeUserScramCredentialsResponse, DescribeUserScramCredentialsResult,
};
use kafka_protocol::protocol::StrBytes;
use thalweg_metadata::MetadataImage;

use super::{AdminServices, Api, Handler, Reply, Request, RequestError};
use crate::security::scram::{Credential, mechanism_of, type_of};

pub(crate) static API: Api = Api {
    key: 50,
    name: "DescribeUserScramCredentials",
    versions: (0, 0),
    flexible: 0,
    overlaps: false,
    handler: Handler::Admin(|services, request| Box::pin(handle(services, request))),
};

async fn handle(services: Rc<AdminServices>, request: Request) -> Result<Reply, RequestError> {
    let requested: DescribeUserScramCredentialsRequest = request.decode()?;
    services.control_plane.refresh_settings().await;
    let image = services.metadata.image();
    let names: Vec<String> =
        requested.users.unwrap_or_default().iter().map(|user| user.name.to_string()).collect();
    let mut counts: HashMap<&str, usize> = HashMap::new();
    names.iter().for_each(|name| *counts.entry(name).or_default() += 1);
    let results = if names.is_empty() {
        let all = image.users().filter_map(|(user, settings)| described(user, settings));
        all.collect()
    } else {
        names.iter().map(|name| describe(&image, name, counts[name.as_str()])).collect()
    };
    let response = DescribeUserScramCredentialsResponse::default()
        .with_error_message(Some(StrBytes::from_static_str("")))
        .with_results(results);
    request.reply(&response)
}

fn describe(image: &MetadataImage, user: &str, count: usize) -> DescribeUserScramCredentialsResult {
    let refused = |error: ResponseError, message: String| {
        DescribeUserScramCredentialsResult::default()
            .with_error_code(error.code())
            .with_error_message(Some(StrBytes::from_string(message)))
            .with_user(StrBytes::from_string(user.to_owned()))
    };
    if count > 1 {
        let message =
            format!("Cannot describe SCRAM credentials for the same user twice in a single request: {user}");
        return refused(ResponseError::DuplicateResource, message);
    }
    image.user_settings(user).and_then(|settings| described(user, settings)).unwrap_or_else(|| {
        let message = format!("Attempt to describe a user credential that does not exist: {user}");
        refused(ResponseError::ResourceNotFound, message)
    })
}

/// Describes a user's credentials; None if the user has none.
fn described(user: &str, settings: &BTreeMap<String, String>) -> Option<DescribeUserScramCredentialsResult> {
    let info = |(name, value): (&String, &String)| {
        let kind = type_of(mechanism_of(name)?);
        let iterations = i32::try_from(Credential::parse(value)?.iterations).ok()?;
        Some(CredentialInfo::default().with_mechanism(kind).with_iterations(iterations))
    };
    let infos: Vec<CredentialInfo> = settings.iter().filter_map(info).collect();
    (!infos.is_empty()).then(|| {
        DescribeUserScramCredentialsResult::default()
            .with_error_message(None)
            .with_user(StrBytes::from_string(user.to_owned()))
            .with_credential_infos(infos)
    })
}
