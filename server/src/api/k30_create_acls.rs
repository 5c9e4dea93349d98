//! CreateAcls (key 30), versions 0 to 3: adds ACLs. An ACL is enforced by the time its success is reported.
//!
//! Without an authorizer the error is SECURITY_DISABLED, as in Kafka. Adding an existing ACL succeeds.

use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::create_acls_response::{AclCreationResult, CreateAclsResponse};
use kafka_protocol::protocol::StrBytes;
use thalweg_protocol::wire::Reader;
use thalweg_runtime::InTurns;
use thalweg_runtime::occupancy::Occupancy;

use super::acl::{Fields, refusal};
use super::{AdminServices, Api, Handler, Reply, Request, RequestError, shape};
use crate::authorizer::Binding;

pub(crate) static API: Api = Api {
    key: 30,
    name: "CreateAcls",
    versions: (0, 3),
    flexible: 2,
    overlaps: false,
    handler: Handler::Admin(|services, request| Box::pin(handle(services, request))),
};

async fn handle(services: Rc<AdminServices>, request: Request) -> Result<Reply, RequestError> {
    let body = request.body();
    shape::check_in_turns(&services.io, &API, &body, request.version).await?;
    let mut reader = Reader::new(&body, API.is_flexible(request.version));
    let count = reader.nullable_count()?.unwrap_or(0);
    let results = match refusal(&request.access(&services.authorizer)) {
        Some((error, message)) => vec![refused(error, message); count],
        None => {
            let requested = (0..count).map(|_| Fields::read(&mut reader, request.version));
            let requested = requested.collect_in_turns(&services.io).await.into_iter();
            create(&services, &requested.collect::<Result<Vec<_>, _>>()?, request.version).await
        }
    };
    let reply = |results| request.reply_from_version_1(&CreateAclsResponse::default().with_results(results));
    request.reply_in_turns(&services.io, results.into_iter().map(Some), reply).await
}

async fn create(
    services: &Rc<AdminServices>,
    requested: &[Fields<'_>],
    version: i16,
) -> Vec<AclCreationResult> {
    let io = &services.io;
    let mut occupancy = services.metadata.image().acls().occupancy();
    let mut admitted = |binding: Binding| {
        services.control_plane.check_acl_name(&binding.resource.name)?;
        if occupancy.admit(binding.name_bytes()) { Ok(binding) } else { Err(Occupancy::FULL.to_owned()) }
    };
    let mut valid = Vec::with_capacity(requested.len());
    let validate = |fields: &Fields<'_>| {
        fields.binding(version).and_then(&mut admitted).map(|binding| valid.push(binding))
    };
    let validated = requested.iter().map(validate).collect_in_turns(io).await;
    let created = services.control_plane.create_acls(valid).await;
    let result = |validated: Result<_, String>| match (validated, &created) {
        (Err(message), _) => refused(ResponseError::InvalidRequest, StrBytes::from_string(message)),
        (Ok(_), Ok(())) => AclCreationResult::default(),
        (Ok(_), Err(error)) => refused(error.code(), StrBytes::from_string(error.to_string())),
    };
    validated.into_iter().map(result).collect_in_turns(io).await
}

fn refused(error: ResponseError, message: StrBytes) -> AclCreationResult {
    AclCreationResult::default().with_error_code(error.code()).with_error_message(Some(message))
}
