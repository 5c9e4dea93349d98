//! A partition's replica assignment and its ongoing reassignment. Pure, with the rules of Kafka's `ReplicaAssignment`.

use std::collections::BTreeMap;

use thalweg_balance::planner::Reason;

use super::super::node::TopicNode;

/// The replicas of one partition. During a reassignment they include both the original and the target replicas.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Assignment {
    /// The broker ids, with the preferred leader first.
    pub replicas: Vec<i32>,
    pub adding: Vec<i32>,
    pub removing: Vec<i32>,
    /// An operator has chosen the replicas, so the balancer moves them only to heal.
    pub is_pinned: bool,
    /// Why the balancer has started the reassignment. None if someone else has.
    pub reason: Option<Reason>,
}

impl Assignment {
    /// An assignment without a reassignment.
    pub fn of(replicas: Vec<i32>) -> Assignment {
        Assignment { replicas, ..Assignment::default() }
    }

    /// Reads a partition's assignment from its topic's node.
    pub fn read(topic: &TopicNode, index: i32) -> Assignment {
        let (is_pinned, reason) =
            (topic.thalweg_pinned.contains(&index), topic.thalweg_moves.get(&index).copied());
        let index = index.to_string();
        let of = |replicas: &BTreeMap<String, Vec<i32>>| replicas.get(&index).cloned().unwrap_or_default();
        Assignment {
            replicas: of(&topic.partitions),
            adding: of(&topic.adding_replicas),
            removing: of(&topic.removing_replicas),
            is_pinned,
            reason,
        }
    }

    /// Writes the assignment into the topic's node.
    pub fn write(&self, topic: &mut TopicNode, index: i32) {
        topic.thalweg_pinned.remove(&index);
        topic.thalweg_pinned.extend(self.is_pinned.then_some(index));
        topic.thalweg_moves.remove(&index);
        topic.thalweg_moves.extend(self.reason.map(|reason| (index, reason)));
        let index = index.to_string();
        topic.partitions.insert(index.clone(), self.replicas.clone());
        let in_progress =
            [(&mut topic.adding_replicas, &self.adding), (&mut topic.removing_replicas, &self.removing)];
        for (node, replicas) in in_progress {
            match replicas.is_empty() {
                true => drop(node.remove(&index)),
                false => drop(node.insert(index.clone(), replicas.clone())),
            }
        }
    }

    pub fn is_reassigning(&self) -> bool {
        !(self.adding.is_empty() && self.removing.is_empty())
    }

    /// The replicas after the reassignment.
    pub fn target(&self) -> Vec<i32> {
        without(&self.replicas, &self.removing)
    }

    /// The replicas before the reassignment.
    pub fn origin(&self) -> Vec<i32> {
        without(&self.replicas, &self.adding)
    }

    /// A reassignment to `target`, which replaces an ongoing one.
    pub fn toward(&self, target: &[i32]) -> Assignment {
        let origin = self.origin();
        let (adding, removing) = (without(target, &origin), without(&origin, target));
        Assignment {
            replicas: [target, &removing].concat(),
            adding,
            removing,
            is_pinned: self.is_pinned,
            reason: None,
        }
    }
}

fn without(all: &[i32], some: &[i32]) -> Vec<i32> {
    all.iter().copied().filter(|id| !some.contains(id)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reassignment_has_both_replica_sets_and_may_be_replaced_or_cancelled() {
        let moving = Assignment::of(vec![1, 2, 3]).toward(&[4, 2]);
        assert_eq!(
            (&moving.replicas[..], &moving.adding[..], &moving.removing[..]),
            (&[4, 2, 1, 3][..], &[4][..], &[1, 3][..])
        );
        let moving = Assignment { is_pinned: true, reason: Some(Reason::Restore), ..moving };
        assert_eq!((moving.target(), moving.origin()), (vec![4, 2], vec![2, 1, 3]));
        let elsewhere = moving.toward(&[5, 1]);
        assert_eq!(elsewhere.replicas, [5, 1, 2, 3], "4 is not wanted any more");
        assert_eq!(
            (elsewhere.is_pinned, elsewhere.reason),
            (true, None),
            "it is not the balancer's move any more"
        );
        let mut node = TopicNode::new(uuid::Uuid::nil(), &[vec![9], vec![1, 2, 3]]);
        let before = node.clone();
        moving.write(&mut node, 1);
        assert_eq!(
            (Assignment::read(&node, 1), Assignment::read(&node, 0)),
            (moving.clone(), Assignment::of(vec![9]))
        );
        Assignment::of(vec![1, 2, 3]).write(&mut node, 1);
        assert_eq!(node, before);
        let back = moving.toward(&moving.origin());
        assert!(!back.is_reassigning());
        assert!(
            !Assignment::of(vec![1, 2]).toward(&[2, 1]).is_reassigning(),
            "only another preferred leader"
        );
    }
}
