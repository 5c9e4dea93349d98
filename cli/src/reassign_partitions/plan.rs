//! The JSON file of `--reassignment-json-file`.

use std::collections::BTreeSet;

use serde::Deserialize;
use serde_json::Value;

use crate::admin::TopicPartition;
use crate::admin::log_dir_moves::{ReplicaId, Targets};
use crate::admin::reassignments::Assignment;
use crate::failure::Failure;
use crate::{java, json_file};

/// The entry of `log_dirs` that leaves the choice to the broker.
const ANY_LOG_DIR: &str = "any";

/// A reassignment plan: the target replicas and log directories.
#[derive(Debug, Default)]
pub struct Plan {
    /// The partitions as the file lists them, including any duplicates.
    pub partitions: Vec<(TopicPartition, Vec<i32>)>,
    pub log_dirs: Targets,
}

#[derive(Deserialize)]
struct File {
    version: Option<i64>,
    #[serde(default)]
    partitions: Vec<Entry>,
}

#[derive(Deserialize)]
struct Entry {
    topic: String,
    partition: i32,
    replicas: Vec<i32>,
    log_dirs: Option<Vec<String>>,
}

impl Plan {
    /// # Errors
    /// If the file is not a well-formed plan. [`Plan::check_executable`] validates its content.
    pub fn read(path: &str) -> Result<Plan, Failure> {
        Plan::of(json_file::read(path, "reassignment plan")?)
    }

    fn of(file: File) -> Result<Plan, Failure> {
        json_file::check_version(file.version)?;
        let mut plan = Plan::default();
        for Entry { topic, partition, replicas, log_dirs } in file.partitions {
            let topic_partition = TopicPartition { topic, partition };
            if let Some(dirs) = log_dirs.as_ref().filter(|dirs| dirs.len() != replicas.len()) {
                let (replicas, dirs) = (java::join(&replicas, ", "), dirs.join(", "));
                return Err(Failure::message(format!(
                    "Size of replicas list [{replicas}] is different from size of log dirs list [{dirs}] for partition {topic_partition}"
                )));
            }
            let named =
                replicas.iter().zip(log_dirs.unwrap_or_default()).filter(|(_, dir)| dir != ANY_LOG_DIR);
            plan.log_dirs.extend(
                named.map(|(&broker, dir)| {
                    (ReplicaId { broker, topic_partition: topic_partition.clone() }, dir)
                }),
            );
            plan.partitions.push((topic_partition, replicas));
        }
        Ok(plan)
    }

    /// The last entry of each partition.
    pub fn assignment(&self) -> Assignment {
        self.partitions.iter().cloned().collect()
    }

    pub fn topics(&self) -> BTreeSet<String> {
        self.partitions.iter().map(|(topic_partition, _)| topic_partition.topic.clone()).collect()
    }

    pub fn brokers(&self) -> BTreeSet<i32> {
        self.partitions.iter().flat_map(|(_, replicas)| replicas).copied().collect()
    }

    /// # Errors
    /// If a list is empty or has duplicates.
    pub fn check_executable(&self) -> Result<(), Failure> {
        let partitions =
            json_file::duplicates(self.partitions.iter().map(|(topic_partition, _)| topic_partition));
        let replicas = self.partitions.iter().filter_map(|(topic_partition, replicas)| {
            let ids = Some(json_file::duplicates(replicas)).filter(|ids| !ids.is_empty())?;
            Some(format!("{topic_partition} contains multiple entries for {}", java::join(ids, ",")))
        });
        let replicas = java::join(replicas, ". ");
        let refusal = if self.partitions.is_empty() {
            "Partition reassignment list cannot be empty".to_owned()
        } else if self.partitions.iter().any(|(_, replicas)| replicas.is_empty()) {
            "Partition replica list cannot be empty".to_owned()
        } else if !partitions.is_empty() {
            format!(
                "Partition reassignment contains duplicate topic partitions: {}",
                java::join(partitions, ",")
            )
        } else if !replicas.is_empty() {
            format!("Partition replica lists may not contain duplicate entries: {replicas}")
        } else {
            return Ok(());
        };
        Err(Failure::message(refusal))
    }
}

/// An assignment as a plan on one line, with the fields in Kafka's order. A replica that `dirs` lacks may be in any directory.
pub fn to_json(assignment: &Assignment, dirs: &Targets) -> String {
    let entries = assignment.iter().map(|(topic_partition, replicas)| {
        let dir = |&broker| {
            dirs.get(&ReplicaId { broker, topic_partition: topic_partition.clone() })
                .map_or(ANY_LOG_DIR, String::as_str)
        };
        let log_dirs = Value::from_iter(replicas.iter().map(dir));
        let (topic, partition) = (Value::from(topic_partition.topic.as_str()), topic_partition.partition);
        let replicas = java::join(replicas, ",");
        format!(
            r#"{{"topic":{topic},"partition":{partition},"replicas":[{replicas}],"log_dirs":{log_dirs}}}"#
        )
    });
    format!(r#"{{"version":1,"partitions":[{}]}}"#, java::join(entries, ","))
}

#[cfg(test)]
mod tests {
    use proptest::collection::{btree_map, vec};
    use proptest::prelude::*;

    use super::*;

    const PLAN: &str = "{\"partitions\": [\r\n{\"topic\": \"t\", \"partition\": 0, \"replicas\": [2, 1], \
                        \"log_dirs\": [\"any\", \"/b\"]}\r\n]}\r\n";

    fn read(bytes: &[u8]) -> Result<Plan, Failure> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, bytes).unwrap();
        Plan::read(file.path().to_str().unwrap())
    }

    #[test]
    fn a_plan_file_saved_on_windows_is_read() {
        let marked = format!("\u{feff}{PLAN}");
        let utf16: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in [PLAN.as_bytes(), marked.as_bytes(), &utf16] {
            let (plan, topic_partition) = (read(bytes).unwrap(), TopicPartition::new("t", 0));
            assert_eq!(plan.partitions, [(topic_partition.clone(), vec![2, 1])]);
            assert_eq!(
                plan.log_dirs,
                Targets::from([(ReplicaId { broker: 1, topic_partition }, "/b".to_owned())])
            );
        }
    }

    #[test]
    fn a_printed_plan_names_the_known_log_directories() {
        let plan = read(PLAN.as_bytes()).unwrap();
        assert_eq!(
            to_json(&plan.assignment(), &plan.log_dirs),
            r#"{"version":1,"partitions":[{"topic":"t","partition":0,"replicas":[2,1],"log_dirs":["any","/b"]}]}"#
        );
    }

    /// `--generate` prints the current plan before the proposed one. Kafka's tool reads only the first of them.
    #[test]
    fn two_plans_in_one_file_are_rejected_with_the_line() {
        let refusal = read(PLAN.repeat(2).as_bytes()).unwrap_err().text();
        assert!(refusal.contains("trailing characters at line 4"), "{refusal}");
    }

    proptest! {
        #[test]
        fn a_printed_plan_reads_back(partitions in btree_map((".{0,8}", any::<i32>()), vec(any::<i32>(), 0..4), 0..4)) {
            let topic_partition = |((topic, partition), replicas)| (TopicPartition { topic, partition }, replicas);
            let assignment: Assignment = partitions.into_iter().map(topic_partition).collect();
            let plan = Plan::of(serde_json::from_str(&to_json(&assignment, &Targets::new())).unwrap()).unwrap();
            prop_assert!(plan.log_dirs.is_empty());
            prop_assert_eq!(plan.assignment(), assignment);
        }
    }
}
