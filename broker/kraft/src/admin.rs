//! The admin operations of a broker under KRaft controllers: changes are [forwarded](crate::forward), and
//! reads are served from the image.

use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::{CreateTopicsRequest, CreateTopicsResponse};
use thalweg_metadata::{
    Admin, Alteration, AlterationError, Caller, Creation, CreationError, FeatureRange, ForwardError,
    Forwarding, MetadataImage, PartitionName, Pending, Reassignment, SubscriptionChange, TopicSpec,
};

use crate::features;
use crate::plane::Kraft;

impl Admin for Kraft {
    fn forwarding(&self) -> Option<&dyn Forwarding> {
        Some(self)
    }

    fn create_topics(
        &self,
        specs: Vec<TopicSpec>,
        validate_only: bool,
        timeout: Duration,
    ) -> Pending<'_, Vec<Result<(Creation, i16), CreationError>>> {
        Box::pin(self.forwarder.create_topics(specs, validate_only, timeout))
    }

    fn alter_configs(
        &self,
        alterations: Vec<Alteration>,
        validate_only: bool,
    ) -> Pending<'_, Vec<Result<(), AlterationError>>> {
        Box::pin(self.forwarder.alter_configs(None, alterations, validate_only))
    }

    fn refresh_settings(&self) -> Pending<'_, ()> {
        Box::pin(self.forwarder.refresh())
    }

    fn refresh_acls(&self) -> Pending<'_, ()> {
        Box::pin(self.forwarder.refresh())
    }

    fn reassignments(
        &self,
        partitions: Option<Vec<PartitionName>>,
    ) -> Pending<'_, Option<Result<Vec<Reassignment>, ResponseError>>> {
        Box::pin(async move {
            let mut moving = reassignments(&self.member.metadata.image());
            moving.retain(|one| partitions.as_ref().is_none_or(|wanted| wanted.contains(&one.partition)));
            Some(Ok(moving))
        })
    }
}

impl Forwarding for Kraft {
    fn controller_versions(&self, api_key: i16) -> Option<(i16, i16)> {
        let versions = self.member.quorum.controller_versions()?;
        versions
            .api_keys
            .iter()
            .find(|api| api.api_key == api_key)
            .map(|api| (api.min_version, api.max_version))
    }

    fn supported_features(&self) -> Vec<FeatureRange> {
        let image = self.member.metadata.image();
        let ranges = features::announced(|name| image.feature_level(name)).into_iter();
        ranges.map(|(name, min, max)| FeatureRange { name: name.to_owned(), min, max }).collect()
    }

    fn forward(&self, caller: Caller, request: Bytes) -> Pending<'_, Result<Bytes, ForwardError>> {
        Box::pin(self.forwarder.forward(caller, request))
    }

    fn create_topics_for(
        &self,
        caller: Caller,
        request: CreateTopicsRequest,
    ) -> Pending<'_, Result<CreateTopicsResponse, ForwardError>> {
        Box::pin(self.forwarder.create_requested_topics(caller, request))
    }

    fn auto_create_topics_for(
        &self,
        caller: Caller,
        specs: Vec<TopicSpec>,
    ) -> Pending<'_, Vec<Result<Creation, CreationError>>> {
        Box::pin(self.forwarder.auto_create_topics(Some(caller), specs))
    }

    fn alter_configs_for(
        &self,
        caller: Caller,
        alterations: Vec<Alteration>,
        validate_only: bool,
    ) -> Pending<'_, Vec<Result<(), AlterationError>>> {
        Box::pin(self.forwarder.alter_configs(Some(caller), alterations, validate_only))
    }

    fn alter_subscriptions_for(
        &self,
        caller: Caller,
        changes: Vec<SubscriptionChange>,
        validate_only: bool,
    ) -> Pending<'_, Vec<Result<(), AlterationError>>> {
        Box::pin(self.forwarder.alter_subscriptions(caller, changes, validate_only))
    }
}

fn reassignments(image: &MetadataImage) -> Vec<Reassignment> {
    let partitions = image.topics().flat_map(|topic| {
        (0..).zip(&topic.partitions).map(move |(index, partition)| (topic, index, &partition.placement))
    });
    partitions
        .filter(|(_, _, placement)| !placement.adding.is_empty() || !placement.removing.is_empty())
        .map(|(topic, index, placement)| Reassignment {
            partition: (topic.name.clone(), index),
            replicas: placement.replicas.clone(),
            adding: placement.adding.clone(),
            removing: placement.removing.clone(),
        })
        .collect()
}
