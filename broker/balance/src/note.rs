//! A sentence for an operator, with the partitions that it is about.

use serde::{Deserialize, Serialize};

use crate::PartitionList;

/// A finding. Its text names no topic, so that a reader who may not see those gets it too.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Note {
    pub text: String,
    pub partitions: PartitionList,
    /// It explains why the balancer is blocked.
    pub needs_operator: bool,
}

impl std::fmt::Display for Note {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.partitions.is_empty() {
            true => f.write_str(&self.text),
            false => write!(f, "{} Partitions: {}.", self.text, self.partitions),
        }
    }
}
