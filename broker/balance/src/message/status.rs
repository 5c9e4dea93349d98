//! What the balancer does, why, when it will end, and what blocks it.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::note::Note;
use crate::planner::Reason;
use crate::{Disks, Order, TopicPartition};

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    /// The `balancer.mode` that applies, never `auto`.
    pub mode: String,
    pub phase: Phase,
    /// Whether the controller can carry out `rebalance`, `decommission` and `replicate`.
    pub takes_orders: bool,
    pub order: Option<Order>,
    /// The order has work left for which no broker has room, or no leader exists.
    pub is_order_blocked: bool,
    /// The work that was last cancelled, and has not been ordered again.
    pub cancelled: Option<Order>,
    /// How full a rebalance may make a disk, if the balancer would relieve a fuller one.
    pub rebalance_percent_max: Option<u32>,
    pub moves: Vec<MoveStatus>,
    /// The moves that will follow those in progress.
    pub planned: BTreeMap<Reason, Pending>,
    /// The moves that the mode does not allow.
    pub advised: BTreeMap<Reason, Pending>,
    /// Of the moves in progress and those planned.
    pub bytes_left: u64,
    /// None unless bytes are being copied.
    pub seconds_left: Option<u64>,
    pub notes: Vec<Note>,
    pub brokers: Vec<BrokerStatus>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Phase {
    /// There is nothing to do.
    #[default]
    Steady,
    Moving,
    /// It has work, which begins by itself.
    Waiting,
    /// Replicas are missing or a disk is too full, and an operator has to act.
    Blocked,
    Paused,
}

impl Phase {
    pub fn name(self) -> &'static str {
        match self {
            Phase::Steady => "steady",
            Phase::Moving => "moving",
            Phase::Waiting => "waiting",
            Phase::Blocked => "blocked",
            Phase::Paused => "paused",
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MoveStatus {
    pub name: TopicPartition,
    pub from: Vec<i32>,
    pub to: Vec<i32>,
    pub reason: Reason,
    pub bytes: u64,
    pub copied_bytes: u64,
    /// What keeps it from completing, other than the copying.
    pub obstacle: Option<String>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pending {
    pub moves: usize,
    pub bytes: u64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BrokerStatus {
    pub id: i32,
    pub rack: Option<String>,
    /// A word or two, such as `running`.
    pub state: String,
    pub replicas: usize,
    pub leaders: usize,
    pub bytes: u64,
    /// What clients write to and read from the partitions that it leads, in bytes per second.
    pub traffic: u64,
    /// Its current throttle in bytes per second, while it takes part in a copy.
    pub pace: Option<u64>,
    /// None unless it has reported them.
    pub disks: Option<Disks>,
}
