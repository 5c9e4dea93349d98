//! DescribeAcls (key 29), versions 0 to 3: the ACLs that match a filter, grouped by resource.
//!
//! Without an authorizer the error is SECURITY_DISABLED, as in Kafka. In a cluster the result includes ACLs just added
//! through other brokers, provided that ZooKeeper responds.

use std::rc::Rc;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::DescribeAclsResponse;
use kafka_protocol::messages::describe_acls_response::{AclDescription, DescribeAclsResource};
use kafka_protocol::protocol::StrBytes;
use thalweg_protocol::wire::Reader;
use thalweg_runtime::InTurns;

use super::acl::{Fields, is_known};
use super::{AdminServices, Api, Handler, Reply, Request, RequestError, oldest};
use crate::authorizer::{Binding, Operation};

pub(crate) static API: Api = Api {
    key: 29,
    name: "DescribeAcls",
    versions: (0, 3),
    flexible: 2,
    overlaps: false,
    handler: Handler::Admin(|services, request| Box::pin(handle(services, request))),
};

async fn handle(services: Rc<AdminServices>, request: Request) -> Result<Reply, RequestError> {
    let body = request.checked_body()?;
    let refused = |error: ResponseError, message| {
        DescribeAclsResponse::default().with_error_code(error.code()).with_error_message(Some(message))
    };
    let access = request.access(&services.authorizer);
    let reply = |response| {
        if request.version == 0 { reply_old(&request, &response) } else { request.reply(&response) }
    };
    if !access.is_restricted() {
        let message = StrBytes::from_static_str("No Authorizer is configured on the broker");
        reply(refused(ResponseError::SecurityDisabled, message))
    } else if !access.allows_cluster(Operation::Describe) {
        reply(refused(ResponseError::ClusterAuthorizationFailed, super::acl::cluster_denied_message()))
    } else {
        services.control_plane.refresh_acls().await;
        let flexible = API.is_flexible(request.version);
        let filter =
            Fields::read(&mut Reader::new(&body, flexible), request.version)?.filter(request.version);
        let image = services.metadata.snapshot();
        let matches = |binding: &&Binding| {
            filter.as_ref().is_some_and(|filter| filter.matches(binding))
                && is_known(binding.resource.kind, request.version)
        };
        let found =
            image.acls().iter().map(|(_, binding)| binding).filter_in_turns(&services.io, matches).await;
        let resources = found.chunk_by(|one, next| one.resource == next.resource).map(described);
        let reply = |resources| reply(DescribeAclsResponse::default().with_resources(resources));
        request.reply_in_turns(&services.io, resources, reply).await
    }
}

/// Describes the ACLs of one resource, if there are any.
fn described(acls: &[&Binding]) -> Option<DescribeAclsResource> {
    let resource = &acls.first()?.resource;
    let acls = acls.iter().map(|Binding { entry, .. }| {
        AclDescription::default()
            .with_principal(StrBytes::from_string(entry.principal.clone()))
            .with_host(StrBytes::from_string(entry.host.clone()))
            .with_operation(entry.operation.code())
            .with_permission_type(entry.permission.code())
    });
    let described = DescribeAclsResource::default()
        .with_resource_type(resource.kind.code())
        .with_resource_name(StrBytes::from_string(resource.name.clone()))
        .with_pattern_type(resource.pattern.code());
    Some(described.with_acls(acls.collect()))
}

/// Encodes version 0, which has no pattern types and which `kafka-protocol` does not support.
fn reply_old(request: &Request, response: &DescribeAclsResponse) -> Result<Reply, RequestError> {
    oldest::reply(request, |body| {
        body.i32(response.throttle_time_ms);
        body.i16(response.error_code);
        body.nullable_string(response.error_message.as_deref())?;
        body.count(Some(response.resources.len()))?;
        for resource in &response.resources {
            body.i8(resource.resource_type);
            body.string(&resource.resource_name)?;
            body.count(Some(resource.acls.len()))?;
            for acl in &resource.acls {
                body.string(&acl.principal)?;
                body.string(&acl.host)?;
                body.i8(acl.operation);
                body.i8(acl.permission_type);
            }
        }
        Ok(())
    })
}
