//! DeleteAcls (key 31), versions 0 to 3: removes the ACLs that match filters, and lists them in the response.
//!
//! Without an authorizer the error is SECURITY_DISABLED, as in Kafka. An ACL that matches several filters is listed
//! under the first.

use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::delete_acls_response::{
    DeleteAclsFilterResult, DeleteAclsMatchingAcl, DeleteAclsResponse,
};
use kafka_protocol::protocol::StrBytes;
use thalweg_protocol::wire::Reader;
use thalweg_runtime::InTurns;

use super::acl::{Fields, refusal};
use super::{AdminServices, Api, Handler, Reply, Request, RequestError, oldest, shape};
use crate::authorizer::Binding;
use crate::bounds::ACL_MATCH_FILTERS_MAX;

pub(crate) static API: Api = Api {
    key: 31,
    name: "DeleteAcls",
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
            delete(&services, &requested.collect::<Result<Vec<_>, _>>()?, request.version).await
        }
    };
    let reply = |results| {
        let response = DeleteAclsResponse::default().with_filter_results(results);
        if request.version == 0 { reply_old(&request, &response) } else { request.reply(&response) }
    };
    request.reply_nested_in_turns(&services.io, results, |result| &mut result.matching_acls, reply).await
}

async fn delete(
    services: &Rc<AdminServices>,
    requested: &[Fields<'_>],
    version: i16,
) -> Vec<DeleteAclsFilterResult> {
    let filters: Vec<_> = requested.iter().map(|fields| fields.filter(version)).collect();
    if filters.iter().flatten().filter(|filter| filter.is_by_match()).count() > ACL_MATCH_FILTERS_MAX {
        let message =
            format!("More than {ACL_MATCH_FILTERS_MAX} filters with the pattern type MATCH in one request");
        return vec![refused(ResponseError::InvalidRequest, StrBytes::from_string(message)); requested.len()];
    }
    let deleted = services.control_plane.delete_acls(filters.iter().flatten().cloned().collect()).await;
    let mut deleted = match deleted {
        Ok(deleted) => deleted.into_iter(),
        Err(error) => {
            let message = StrBytes::from_string(error.to_string());
            return vec![refused(error.code(), message); requested.len()];
        }
    };
    // A filter with an unsupported value matches nothing.
    let found = filters.into_iter().map(|filter| filter.and_then(|_| deleted.next()).unwrap_or_default());
    let mut results = Vec::with_capacity(requested.len());
    for found in found {
        let acls = found.into_iter().map(matching).collect_in_turns(&services.io).await;
        results.push(DeleteAclsFilterResult::default().with_error_message(None).with_matching_acls(acls));
    }
    results
}

fn matching(Binding { resource, entry }: Binding) -> DeleteAclsMatchingAcl {
    DeleteAclsMatchingAcl::default()
        .with_error_message(None)
        .with_resource_type(resource.kind.code())
        .with_resource_name(StrBytes::from_string(resource.name))
        .with_pattern_type(resource.pattern.code())
        .with_principal(StrBytes::from_string(entry.principal))
        .with_host(StrBytes::from_string(entry.host))
        .with_operation(entry.operation.code())
        .with_permission_type(entry.permission.code())
}

fn refused(error: ResponseError, message: StrBytes) -> DeleteAclsFilterResult {
    DeleteAclsFilterResult::default().with_error_code(error.code()).with_error_message(Some(message))
}

/// Encodes version 0, which has no pattern types and which `kafka-protocol` does not support.
fn reply_old(request: &Request, response: &DeleteAclsResponse) -> Result<Reply, RequestError> {
    oldest::reply(request, |body| {
        body.i32(response.throttle_time_ms);
        body.count(Some(response.filter_results.len()))?;
        for result in &response.filter_results {
            body.i16(result.error_code);
            body.nullable_string(result.error_message.as_deref())?;
            body.count(Some(result.matching_acls.len()))?;
            for acl in &result.matching_acls {
                body.i16(acl.error_code);
                body.nullable_string(acl.error_message.as_deref())?;
                body.i8(acl.resource_type);
                body.string(&acl.resource_name)?;
                body.string(&acl.principal)?;
                body.string(&acl.host)?;
                body.i8(acl.operation);
                body.i8(acl.permission_type);
            }
        }
        Ok(())
    })
}
