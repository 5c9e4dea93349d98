//! What a controller leaves to the next one: the content of `/thalweg/balancer`. It holds only intent, and never a plan.
//!
//! Which moves are the balancer's own, and which partitions are pinned, stands in the topics' nodes, so that it changes atomically with them.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::bounds::{ORDERED_COPIES_MAX, THROTTLE_MIN};

const VERSION: i32 = 1;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Intent {
    version: i32,
    /// The cluster had no topic when it first had a balancer, so nobody relies on replicas that stay where they are.
    pub is_new_cluster: bool,
    pub is_paused: bool,
    pub order: Option<Order>,
    /// The work that was last cancelled, and has not been ordered again.
    pub cancelled: Option<Order>,
    /// The brokers that are being given their share of the replicas.
    pub filling: BTreeSet<i32>,
    /// The brokers from which the balancer has moved replicas, until they have run well for a while. Such a broker may delete its former logs.
    #[serde(default)]
    pub replaced: BTreeSet<i32>,
    pub permit: Option<Permit>,
    /// The brokers that have had the permit while they ran, and have not been seen running without it since.
    #[serde(default)]
    pub stopped: BTreeSet<i32>,
    /// Until when each broker may be away without being replaced, in milliseconds since 1970.
    pub maintenance: BTreeMap<i32, i64>,
}

/// What `decommission`, `replicate` and `rebalance` have left to the controller, with their options.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Order {
    pub leaving: BTreeSet<i32>,
    /// Whether a decommission may lower replication factors.
    pub shrinks: bool,
    /// The replication factor to raise all partitions to.
    pub factor: Option<usize>,
    pub rebalances: bool,
    /// In bytes per second.
    pub throttle: u64,
    pub concurrent_moves: usize,
    pub tolerance_percent: u32,
    pub disk_limit_percent: u32,
    pub rack_aware: bool,
}

/// The permit to stop a broker, of which a cluster has one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Permit {
    pub broker: i32,
    /// When the process that may stop was started. None if the broker was not running. Unlike its epoch, that outlasts a session.
    pub started_ms: Option<i64>,
    /// None for a caller without a name, which nobody can claim to be.
    pub caller: Option<String>,
    /// In milliseconds since 1970.
    pub expires_ms: i64,
}

impl Intent {
    pub fn new(is_new_cluster: bool) -> Intent {
        Intent {
            version: VERSION,
            is_new_cluster,
            is_paused: false,
            order: None,
            cancelled: None,
            filling: BTreeSet::new(),
            replaced: BTreeSet::new(),
            permit: None,
            stopped: BTreeSet::new(),
            maintenance: BTreeMap::new(),
        }
    }

    /// # Errors
    /// What is wrong with the node, also for a later version of the format.
    pub fn read(data: &[u8]) -> Result<Intent, String> {
        match serde_json::from_slice::<Intent>(data).map_err(|error| error.to_string())? {
            Intent { version: VERSION, order: Some(order), .. } if !order.is_valid() => {
                Err("its order is invalid".to_owned())
            }
            intent @ Intent { version: VERSION, .. } => Ok(intent),
            Intent { version, .. } => Err(format!("version {version} is not supported")),
        }
    }

    /// Adds an order to the one in progress, which takes its options.
    ///
    /// # Errors
    /// Why it is refused, with the fix.
    pub fn accept(&mut self, mut order: Order) -> Result<(), &'static str> {
        if !order.is_valid() {
            return Err("The order has a value that is out of range. Use the tools of the brokers' version.");
        }
        if self.is_paused {
            return Err("The balancer is paused, so nothing was moved. Run thalweg balancer resume first.");
        }
        if let Some(earlier) = self.order.take() {
            order.shrinks |= earlier.shrinks && order.leaving.is_empty();
            order.leaving.extend(earlier.leaving);
            order.factor = order.factor.or(earlier.factor);
            order.rebalances |= earlier.rebalances;
        }
        self.cancelled = self.cancelled.take().and_then(|cancelled| cancelled.without(&order));
        self.order = Some(order);
        Ok(())
    }

    /// Cancels what the order in progress has of `work`, and leaves the rest.
    pub fn cancel(&mut self, work: &Order) {
        let Some(order) = self.order.take_if(|order| order.overlaps(work)) else { return };
        self.order = order.clone().without(work);
        self.cancelled = match &self.order {
            Some(rest) => order.without(rest),
            None => Some(order),
        };
    }
}

impl Order {
    fn is_valid(&self) -> bool {
        (THROTTLE_MIN..=i64::MAX as u64).contains(&self.throttle)
            && (1..=ORDERED_COPIES_MAX).contains(&self.concurrent_moves)
            && self.tolerance_percent <= 1000
            && (1..=100).contains(&self.disk_limit_percent)
            && self.factor.is_none_or(|factor| (1..=i16::MAX as usize).contains(&factor))
            && self.leaving.iter().all(|id| *id >= 0)
    }

    /// Whether it has some of the work of `other`.
    pub fn overlaps(&self, other: &Order) -> bool {
        !self.leaving.is_disjoint(&other.leaving)
            || self.factor.is_some() && other.factor.is_some()
            || self.rebalances && other.rebalances
    }

    /// None if no work is left.
    fn without(mut self, other: &Order) -> Option<Order> {
        self.leaving.retain(|id| !other.leaving.contains(id));
        self.factor.take_if(|_| other.factor.is_some());
        self.rebalances &= !other.rebalances;
        Some(self).filter(|rest| !rest.is_done())
    }

    pub(crate) fn is_done(&self) -> bool {
        self.leaving.is_empty() && self.factor.is_none() && !self.rebalances
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const STORED: &str = r#"{"version":1,"is_new_cluster":true,"is_paused":false,"order":{"leaving":[3],"shrinks":false,"factor":null,
        "rebalances":true,"throttle":1024,"concurrent_moves":2,"tolerance_percent":10,"disk_limit_percent":90,"rack_aware":true},
        "cancelled":null,"filling":[4],"permit":{"broker":1,"epoch":7,"caller":"ci","expires_ms":9},"maintenance":{"1":8}}"#;

    #[test]
    fn version_1_is_read_and_a_later_one_is_refused() {
        let intent = Intent::read(STORED.as_bytes()).unwrap();
        assert_eq!((intent.order.unwrap().leaving, intent.maintenance), ([3].into(), [(1, 8)].into()));
        let changed = |from, to| Intent::read(STORED.replace(from, to).as_bytes()).unwrap_err();
        assert_eq!(changed("\"version\":1", "\"version\":2"), "version 2 is not supported");
        assert_eq!(changed("1024", "0"), "its order is invalid");
    }

    #[test]
    fn a_second_order_keeps_the_work_of_the_first_and_sets_the_options() {
        let mut intent = Intent::read(STORED.as_bytes()).unwrap();
        let first = intent.order.clone().unwrap();
        intent
            .accept(Order { leaving: [5].into(), rebalances: false, throttle: 9000, ..first.clone() })
            .unwrap();
        assert_eq!(intent.order, Some(Order { leaving: [3, 5].into(), throttle: 9000, ..first.clone() }));
        intent.is_paused = true;
        assert!(intent.accept(first).unwrap_err().contains("thalweg balancer resume"));
    }

    #[test]
    fn work_counts_as_cancelled_until_it_is_ordered_again() {
        let mut intent = Intent::read(STORED.as_bytes()).unwrap();
        let both = intent.order.clone().unwrap();
        let (drain, rebalance) =
            (Order { rebalances: false, ..both.clone() }, Order { leaving: [].into(), ..both.clone() });
        intent.cancel(&both);
        intent.accept(rebalance.clone()).unwrap();
        let cancelled = intent.cancelled.clone().unwrap();
        assert!(cancelled.overlaps(&drain) && !cancelled.overlaps(&rebalance));
        intent.accept(drain).unwrap();
        assert_eq!(intent.cancelled, None);
    }

    #[test]
    fn a_cancellation_ends_only_the_work_that_it_names() {
        let mut intent = Intent::read(STORED.as_bytes()).unwrap();
        let both = intent.order.clone().unwrap();
        let drain = |id| Order { leaving: [id].into(), rebalances: false, ..both.clone() };
        intent.cancel(&drain(4));
        assert_eq!((&intent.order, &intent.cancelled), (&Some(both.clone()), &None));
        intent.cancel(&drain(3));
        assert_eq!(
            (intent.order, intent.cancelled),
            (Some(Order { leaving: [].into(), ..both.clone() }), Some(drain(3)))
        );
    }

    proptest! {
        #[test]
        fn a_damaged_node_is_refused_or_has_a_valid_order(at in 0..STORED.len(), byte in any::<u8>()) {
            let mut data = STORED.as_bytes().to_vec();
            data[at] = byte;
            prop_assert!(Intent::read(&data).ok().and_then(|intent| intent.order).is_none_or(|order| order.is_valid()));
        }
    }
}
