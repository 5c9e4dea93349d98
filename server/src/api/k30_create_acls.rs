//! CreateAcls (key 30), versions 0 to 3: adds ACLs. An ACL is enforced by the time its success is reported.
//!
//! Without an authorizer the error is SECURITY_DISABLED, as in Kafka. Adding an existing ACL succeeds.

use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::create_acls_response::{AclCreationResult, CreateAclsResponse};
use kafka_protocol::protocol::StrBytes;
use thalweg_protocol::wire::Reader;
use thalweg_runtime::occupancy::Occupancy;

use super::acl::{Fields, refusal};
use super::{AdminServices, Api, Handler, Reply, Request, RequestError};
use crate::authorizer::Binding;

pub(crate) const API: Api = Api {
    key: 30,
    name: "CreateAcls",
    versions: (0, 3),
    flexible: 2,
    overlaps: false,
    handler: Handler::Admin(|services, request| Box::pin(handle(services, request))),
};

async fn handle(services: Rc<AdminServices>, request: Request) -> Result<Reply, RequestError> {
    let body = request.checked_body()?;
    let mut reader = Reader::new(&body, API.is_flexible(request.version));
    let count = reader.nullable_count()?.unwrap_or(0);
    let results = match refusal(&request.access(&services.authorizer)) {
        Some((error, message)) => vec![refused(error, message); count],
        None => {
            let requested = (0..count).map(|_| Fields::read(&mut reader, request.version));
            create(&services, &requested.collect::<Result<Vec<_>, _>>()?, request.version).await
        }
    };
    request.reply_from_version_1(&CreateAclsResponse::default().with_results(results))
}

async fn create(
    services: &Rc<AdminServices>,
    requested: &[Fields<'_>],
    version: i16,
) -> Vec<AclCreationResult> {
    let bytes = |Binding { resource, entry }: &Binding| {
        resource.name.len() + entry.principal.len() + entry.host.len()
    };
    let mut occupancy =
        Occupancy::of(services.metadata.image().acls().iter().map(|(_, binding)| bytes(binding)));
    let mut admitted = |binding| {
        if occupancy.admit(bytes(&binding)) { Ok(binding) } else { Err(Occupancy::FULL.to_owned()) }
    };
    let validated: Vec<_> =
        requested.iter().map(|fields| fields.binding(version).and_then(&mut admitted)).collect();
    let created = services.control_plane.create_acls(validated.iter().flatten().cloned().collect()).await;
    let result = |validated: Result<_, String>| match (validated, &created) {
        (Err(message), _) => refused(ResponseError::InvalidRequest, StrBytes::from_string(message)),
        (Ok(_), Ok(())) => AclCreationResult::default(),
        (Ok(_), Err(error)) => refused(error.code(), StrBytes::from_string(error.to_string())),
    };
    validated.into_iter().map(result).collect()
}

fn refused(error: ResponseError, message: StrBytes) -> AclCreationResult {
    AclCreationResult::default().with_error_code(error.code()).with_error_message(Some(message))
}
