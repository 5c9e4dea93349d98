//! ACLs that allow a user to read a topic.

use kafka_protocol::messages::create_acls_request::AclCreation;
use kafka_protocol::messages::delete_acls_request::DeleteAclsFilter;
use kafka_protocol::messages::{CreateAclsRequest, DeleteAclsRequest, DescribeAclsRequest};

use super::{Client, Reply, check, text};

const ANY: i8 = 1;
const TOPIC: i8 = 2;
const LITERAL: i8 = 3;
const READ: i8 = 3;
const ALLOW: i8 = 3;

impl Client {
    pub async fn create_acl(&mut self, broker: i32, topic: &str) -> Reply<()> {
        let acl = AclCreation::default()
            .with_resource_type(TOPIC)
            .with_resource_name(text(topic))
            .with_resource_pattern_type(LITERAL)
            .with_principal(text("User:reader"))
            .with_host(text("*"))
            .with_operation(READ)
            .with_permission_type(ALLOW);
        let request = CreateAclsRequest::default().with_creations(vec![acl]);
        check(self.call(broker, 2, &request).await?.results[0].error_code)
    }

    pub async fn delete_acls(&mut self, broker: i32, topic: &str) -> Reply<()> {
        let filter = DeleteAclsFilter::default()
            .with_resource_type_filter(TOPIC)
            .with_resource_name_filter(Some(text(topic)))
            .with_pattern_type_filter(LITERAL)
            .with_principal_filter(None)
            .with_host_filter(None)
            .with_operation(ANY)
            .with_permission_type(ANY);
        let request = DeleteAclsRequest::default().with_filters(vec![filter]);
        check(self.call(broker, 2, &request).await?.filter_results[0].error_code)
    }

    pub async fn has_acl(&mut self, broker: i32, topic: &str) -> Reply<bool> {
        let request = DescribeAclsRequest::default()
            .with_resource_type_filter(TOPIC)
            .with_resource_name_filter(Some(text(topic)))
            .with_pattern_type_filter(LITERAL)
            .with_principal_filter(None)
            .with_host_filter(None)
            .with_operation(ANY)
            .with_permission_type(ANY);
        let response = self.call(broker, 2, &request).await?;
        check(response.error_code).map(|()| !response.resources.is_empty())
    }
}
