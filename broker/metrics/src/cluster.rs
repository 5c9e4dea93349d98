//! The cluster for the status page: brokers, partitions that need attention, and reassignments.
//!
//! Everything but the reassignments comes from the metadata image, so every broker shows what its controller
//! has last sent. A broker is down if it is assigned a replica and is not alive. Each list of partitions has
//! at most [`STATUS_PARTITIONS_MAX`] entries.

use std::collections::{BTreeMap, HashMap};

use serde_json::{Value, json};
use thalweg_metadata::{Endpoint, MetadataImage, Partition, Reassignment, Topic};
use thalweg_statistics::kafka_name;

use crate::bounds::STATUS_PARTITIONS_MAX;
use crate::findings::Reassignments;
use crate::view::detail;

/// The cluster's state for the status page.
pub(crate) struct Cluster<'a> {
    image: &'a MetadataImage,
    reassignments: &'a Reassignments,
    /// Every broker that is registered or has replicas.
    brokers: BTreeMap<i32, Load>,
    offline: Listing<'a>,
    under_min_isr: Listing<'a>,
    under_replicated: Listing<'a>,
}

#[derive(Default)]
struct Load {
    replicas: usize,
    leaders: usize,
    /// Replicas outside the ISR.
    out_of_sync: usize,
}

/// A count of partitions, and the first few of them in name order.
#[derive(Default)]
struct Listing<'a> {
    count: usize,
    first: Vec<(&'a Topic, i32, &'a Partition)>,
}

impl<'a> Listing<'a> {
    fn add(&mut self, topic: &'a Topic, index: i32, partition: &'a Partition) {
        self.count += 1;
        if self.first.len() < STATUS_PARTITIONS_MAX {
            self.first.push((topic, index, partition));
        }
    }

    fn json(&self, image: &MetadataImage) -> Value {
        let first = self.first.iter().map(|(topic, index, partition)| {
            json!({
                "topic": detail(image, &topic.name),
                "partition": index,
                "leader": partition.has_leader().then_some(partition.leader),
                "replicas": partition.placement.replicas,
                "isr": partition.placement.isr,
                "offline": image.offline_replicas(partition).collect::<Vec<_>>(),
                "min_isr": image.min_isr(topic, partition),
            })
        });
        json!({ "count": self.count, "first": first.collect::<Vec<_>>() })
    }
}

impl<'a> Cluster<'a> {
    pub(crate) fn of(image: &'a MetadataImage, reassignments: &'a Reassignments) -> Cluster<'a> {
        let brokers = image.brokers().keys().map(|id| (*id, Load::default())).collect();
        let (offline, under_min_isr, under_replicated) = Default::default();
        let mut cluster = Cluster { image, reassignments, brokers, offline, under_min_isr, under_replicated };
        let moving = if let Reassignments::Known(moving) = reassignments { moving.as_slice() } else { &[] };
        let moving: HashMap<(&str, i32), &Reassignment> =
            moving.iter().map(|moving| ((moving.partition.0.as_str(), moving.partition.1), moving)).collect();
        for topic in image.topics() {
            for (index, partition) in (0..).zip(&topic.partitions) {
                let adding = moving.get(&(topic.name.as_str(), index)).map(|moving| moving.adding.as_slice());
                cluster.count_replicas(partition);
                cluster.classify(topic, index, partition, adding.unwrap_or_default());
            }
        }
        cluster
    }

    fn count_replicas(&mut self, partition: &Partition) {
        for id in &partition.placement.replicas {
            let load = self.brokers.entry(*id).or_default();
            load.replicas += 1;
            load.leaders += usize::from(partition.leader == *id);
            load.out_of_sync += usize::from(!partition.placement.isr.contains(id));
        }
    }

    /// As in Kafka, replicas that a reassignment is `adding` do not count towards the replication factor.
    fn classify(&mut self, topic: &'a Topic, index: i32, partition: &'a Partition, adding: &[i32]) {
        if !partition.has_leader() {
            return self.offline.add(topic, index, partition);
        }
        let in_sync = partition.placement.isr.len();
        let factor = partition.placement.replicas.iter().filter(|id| !adding.contains(id)).count();
        if in_sync < usize::try_from(self.image.min_isr_with_factor(topic, partition, factor)).unwrap_or(1) {
            self.under_min_isr.add(topic, index, partition);
        }
        if in_sync < factor {
            self.under_replicated.add(topic, index, partition);
        }
    }

    /// One line for each kind of problem.
    pub(crate) fn problems(&self) -> Vec<String> {
        let counts = [
            (self.offline.count, "Offline partitions in the cluster (no leader, so no reads or writes)"),
            (
                self.under_min_isr.count,
                "Partitions in the cluster that are below min.insync.replicas and reject acks=all",
            ),
            (self.under_replicated.count, "Under-replicated partitions in the cluster"),
        ];
        let counts = counts.iter().filter(|(count, _)| *count > 0);
        self.brokers_down()
            .into_iter()
            .chain(counts.map(|(count, what)| format!("{what}: {count}")))
            .collect()
    }

    fn brokers_down(&self) -> Option<String> {
        let down = self.brokers.keys().filter(|id| self.image.live_broker(**id).is_none());
        match down.map(i32::to_string).collect::<Vec<_>>().as_slice() {
            [] => None,
            [id] => Some(format!("Broker {id} is down")),
            ids => Some(format!("Brokers {} are down", ids.join(", "))),
        }
    }

    pub(crate) fn json(&self) -> Value {
        json!({
            "controller": self.image.controller(),
            "brokers": self.brokers.iter().map(|(id, load)| self.broker(*id, load)).collect::<Vec<_>>(),
            "partitions": self.image.topics().map(|topic| topic.partitions.len()).sum::<usize>(),
            "offline": self.offline.json(self.image),
            "under_min_isr": self.under_min_isr.json(self.image),
            "under_replicated": self.under_replicated.json(self.image),
            "reassignments": self.reassignments(),
        })
    }

    fn broker(&self, id: i32, load: &Load) -> Value {
        let registration = self.image.brokers().get(&id);
        let endpoints = registration.into_iter().flat_map(|broker| &broker.endpoints);
        json!({
            "id": id,
            "up": self.image.live_broker(id).is_some(),
            "addresses": endpoints.map(|(listener, at)| address(listener, at)).collect::<Vec<_>>(),
            "rack": registration.and_then(|broker| broker.rack.as_deref()),
            "replicas": load.replicas,
            "leaders": load.leaders,
            "out_of_sync": load.out_of_sync,
        })
    }

    fn reassignments(&self) -> Value {
        let why = match self.reassignments {
            Reassignments::Known(moving) => return self.moving(moving),
            Reassignments::Pending => return json!({ "pending": true }),
            Reassignments::NoController => "no controller has contacted this broker".to_owned(),
            Reassignments::Failed(id, error) => format!("the request to controller {id} failed: {error}"),
            Reassignments::Refused(id, error) => {
                format!("controller {id} responded with {}", kafka_name(*error))
            }
        };
        json!({ "error": why })
    }

    fn moving(&self, moving: &[Reassignment]) -> Value {
        let mut sorted: Vec<&Reassignment> = moving.iter().collect();
        sorted.sort_unstable_by_key(|moving| &moving.partition);
        let first = sorted.iter().take(STATUS_PARTITIONS_MAX).map(|moving| {
            let (topic, index) = &moving.partition;
            let state = self.image.topic(topic).and_then(|topic| topic.state(*index));
            json!({
                "topic": detail(self.image, topic),
                "partition": index,
                "replicas": moving.replicas,
                "adding": moving.adding,
                "removing": moving.removing,
                "isr": state.map(|state| state.placement.isr.as_slice()).unwrap_or_default(),
            })
        });
        json!({ "count": moving.len(), "first": first.collect::<Vec<_>>() })
    }
}

fn address(listener: &str, Endpoint { host, port }: &Endpoint) -> String {
    if host.contains(':') {
        format!("{listener}://[{host}]:{port}")
    } else {
        format!("{listener}://{host}:{port}")
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use kafka_protocol::error::ResponseError;
    use thalweg_engine_core::format::metadata_record::{MetadataRecord, PartitionRecord, TopicRecord};
    use uuid::Uuid;

    use super::*;

    fn indexes(listing: &Value) -> Vec<i64> {
        listing["first"]
            .as_array()
            .unwrap()
            .iter()
            .map(|entry| entry["partition"].as_i64().unwrap())
            .collect()
    }

    /// Broker 3 is being added to these partitions of `topic`.
    fn adding(topic: &str, indexes: impl Iterator<Item = i32>) -> Reassignments {
        let moving = |index| Reassignment {
            partition: (topic.to_owned(), index),
            replicas: vec![1, 2, 3],
            adding: vec![3],
            removing: vec![2],
        };
        Reassignments::Known(Arc::new(indexes.map(moving).collect()))
    }

    #[test]
    fn brokers_that_are_down_and_partitions_led_elsewhere_are_listed() {
        let image = MetadataImage::sample_cluster();
        let cluster = Cluster::of(&image, &Reassignments::Pending);
        let json = cluster.json();
        let up = json!({ "id": 2, "up": true, "addresses": ["A://b2:9092"], "rack": "r2", "replicas": 4, "leaders": 1,
            "out_of_sync": 0 });
        assert_eq!(json["brokers"][1], up);
        let down = &json["brokers"][2];
        assert_eq!([&down["id"], &down["up"], &down["out_of_sync"]], [&json!(3), &json!(false), &json!(4)]);
        assert_eq!((indexes(&json["offline"]), indexes(&json["under_replicated"])), (vec![3], vec![0, 1, 2]));
        assert_eq!(json["under_replicated"]["first"][0]["offline"], json!([3]));
        assert_eq!((&json["under_min_isr"]["count"], cluster.problems().len()), (&json!(0), 3));
        assert_eq!(cluster.problems()[0], "Broker 3 is down");
    }

    #[test]
    fn a_replica_that_is_being_added_does_not_make_its_partition_under_replicated() {
        let json = Cluster::of(&MetadataImage::sample_cluster(), &adding("t", 1..2)).json();
        assert_eq!(
            (indexes(&json["reassignments"]), indexes(&json["under_replicated"])),
            (vec![1], vec![0, 2])
        );
    }

    #[test]
    fn unknown_reassignments_are_not_shown_as_an_empty_list() {
        let refused = Reassignments::Refused(2, ResponseError::ClusterAuthorizationFailed);
        let json = Cluster::of(&MetadataImage::sample_cluster(), &refused).json();
        assert!(json["reassignments"]["count"].is_null());
        assert!(json["reassignments"]["error"].as_str().unwrap().ends_with("CLUSTER_AUTHORIZATION_FAILED"));
    }

    #[test]
    fn a_hundred_thousand_partitions_are_counted_and_only_the_first_are_named() {
        let topic_id = Uuid::from_u128(500);
        let partition = |partition_id| {
            MetadataRecord::from(PartitionRecord {
                partition_id,
                topic_id,
                replicas: vec![1, 2, 3],
                isr: vec![1],
                removing_replicas: Vec::new(),
                adding_replicas: Vec::new(),
                leader: if partition_id % 2 == 0 { 1 } else { -1 },
                leader_recovery_state: 0,
                leader_epoch: 0,
                partition_epoch: 0,
                directories: Vec::new(),
                eligible_leader_replicas: None,
                last_known_elr: None,
            })
        };
        let mut records = vec![TopicRecord { name: "wide".into(), topic_id }.into()];
        records.extend((0..100_000).map(partition));
        let image = MetadataImage::sample(1, &[("min.insync.replicas", "2")]).after(&records);
        let json = Cluster::of(&image, &adding("wide", (0..50_000).rev())).json();
        for listing in ["offline", "under_min_isr", "under_replicated", "reassignments"] {
            let named = indexes(&json[listing]);
            assert_eq!(
                (&json[listing]["count"], named.len()),
                (&json!(50_000), STATUS_PARTITIONS_MAX),
                "{listing}"
            );
            assert!(named.is_sorted() && named[0] <= 1, "{listing}");
        }
    }
}
