//! The goal that a move serves.

use serde::{Deserialize, Serialize};

/// Why a partition moves, the most urgent first. The names are stored in the topics' nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Reason {
    Restore,
    Drain,
    Replicate,
    Relief,
    Rebalance,
    Racks,
    Fill,
    Even,
    Traffic,
    Leaders,
    /// A later version has started the move.
    #[serde(other)]
    Unknown,
}

impl Reason {
    /// Whether an operator's command asks for the move.
    pub fn is_ordered(self) -> bool {
        matches!(self, Reason::Drain | Reason::Replicate | Reason::Rebalance)
    }

    pub fn describe(self) -> &'static str {
        match self {
            Reason::Restore => "restore a lost replica",
            Reason::Drain => "decommission a broker",
            Reason::Replicate => "raise the replication factor",
            Reason::Relief => "relieve a full disk",
            Reason::Rebalance => "carry out a rebalance",
            Reason::Racks => "span more racks",
            Reason::Fill => "fill a new broker",
            Reason::Even => "even out replicas",
            Reason::Traffic => "even out traffic",
            Reason::Leaders => "even out leaders",
            Reason::Unknown => "unknown",
        }
    }
}
