//! "May this broker stop?", partition by partition, and the permit that keeps two callers from both getting yes.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::bounds::{CALLER_BYTES_MAX, MAINTENANCE_MAX, PERMIT_DURATION};
use crate::note::Note;
use crate::{Intent, PartitionList, PartitionState, Permit, TopicPartition};

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StopRequest {
    pub broker: i32,
    pub caller: Option<String>,
    /// For how long the broker may stay away without being replaced, in seconds.
    pub maintenance_seconds: u64,
    /// No member of etcd stops with the broker, so etcd may lack one.
    #[serde(default)]
    pub keeps_etcd: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StopResponse {
    /// Why the broker may not stop. None means yes.
    pub refusal: Option<Note>,
    /// What the replicas that the blocking partitions wait for have yet to copy, and how long that will take.
    pub bytes_left: u64,
    pub seconds_left: Option<u64>,
    /// The partitions that no restart leaves writable, because they have no more replicas than their minimum. They do not block.
    pub unprotected: PartitionList,
}

impl StopResponse {
    pub fn no(text: impl Into<String>) -> StopResponse {
        StopResponse {
            refusal: Some(Note { text: text.into(), ..Note::default() }),
            ..StopResponse::default()
        }
    }
}

/// What the stop of one broker would do to the partitions.
#[derive(Debug, Default)]
pub struct Findings {
    pub blocking: Vec<TopicPartition>,
    /// The other brokers whose replicas of those partitions do not count.
    awaited: BTreeSet<i32>,
    unprotected: PartitionList,
}

impl Findings {
    /// Adds one partition, for a broker that runs. `is_sound` says whether another broker can be relied on.
    pub fn check(&mut self, broker: i32, partition: &PartitionState, is_sound: impl Fn(i32) -> bool) {
        if !partition.holders().any(|id| id == broker) || partition.failed.contains(&broker) {
            return;
        }
        let counts = |id: &i32| *id != broker && is_sound(*id) && !partition.failed.contains(id);
        let in_sync = partition.isr.iter().filter(|id| counts(id)).count();
        // A reassignment may complete at any time, and take the replicas that it removes out of the ISR.
        let will_be_in_sync = |id: &&i32| partition.isr.contains(id) || !partition.replicas.contains(id);
        let in_target =
            partition.future_replicas().iter().filter(will_be_in_sync).filter(|id| **id != broker);
        let rest = in_sync.min(in_target.filter(|id| counts(id) || !partition.isr.contains(id)).count());

        let factor = partition.replicas.len().min(partition.future_replicas().len());
        let is_protected = factor > partition.min_isr;
        let blocks = match partition.isr.contains(&broker) {
            true => rest < partition.min_isr && is_protected || rest == 0 && factor > 1,
            // It is what a partition below its minimum waits for.
            false => in_sync < partition.min_isr && is_protected && partition.leader.is_some(),
        };
        if blocks {
            self.blocking.push(partition.name.clone());
            let is_awaited = |id: &i32| !partition.isr.contains(id) || *id != broker && !counts(id);
            self.awaited.extend(partition.holders().filter(is_awaited));
        } else if !is_protected && partition.isr.contains(&broker) {
            self.unprotected.push(&partition.name);
        }
    }

    pub fn response(&self) -> StopResponse {
        let refusal = (!self.blocking.is_empty()).then(|| Note {
            text: format!(
                "Partitions would fall below min.insync.replicas, or lose their last in-sync replica. They wait for {} to be in sync.",
                brokers(&self.awaited)
            ),
            partitions: self.blocking.iter().collect(),
            needs_operator: false,
        });
        StopResponse { refusal, unprotected: self.unprotected.clone(), ..StopResponse::default() }
    }
}

/// "broker 1", or "brokers 1, 2".
pub fn brokers<'a>(ids: impl IntoIterator<Item = &'a i32>) -> String {
    let ids = Vec::from_iter(ids.into_iter().map(i32::to_string));
    format!("broker{} {}", if ids.len() == 1 { "" } else { "s" }, ids.join(", "))
}

/// A duration for a message, rounded up.
pub(crate) fn span(duration: Duration) -> String {
    match duration.as_millis().div_ceil(1000) {
        seconds @ ..120 => format!("{seconds} s"),
        seconds @ ..7200 => format!("{} min", seconds.div_ceil(60)),
        seconds => format!("{} h", seconds.div_ceil(3600)),
    }
}

/// The time until `until_ms`.
pub(crate) fn time_left(until_ms: i64, now_ms: i64) -> Duration {
    Duration::from_millis(until_ms.saturating_sub(now_ms).try_into().unwrap_or(0))
}

impl StopRequest {
    /// # Errors
    /// What is wrong with the request, with the fix.
    pub fn validate(&self) -> Result<(), String> {
        let is_name = |name: &String| {
            (1..=CALLER_BYTES_MAX).contains(&name.len()) && name.chars().all(|c| c.is_ascii_graphic())
        };
        if !self.caller.as_ref().is_none_or(is_name) {
            return Err(format!(
                "The caller must be 1 to {CALLER_BYTES_MAX} printable ASCII characters without spaces."
            ));
        }
        if self.maintenance_seconds > MAINTENANCE_MAX.as_secs() {
            return Err(format!(
                "A maintenance lasts at most {}. Declare it again later.",
                span(MAINTENANCE_MAX)
            ));
        }
        Ok(())
    }
}

impl Intent {
    /// Gives the permit to a caller whose request is valid. `started_ms` says when a broker's process was started, if it runs.
    ///
    /// # Errors
    /// Who has the permit, or which broker has not returned with it.
    pub fn grant(
        &mut self,
        request: &StopRequest,
        started_ms: impl Fn(i32) -> Option<i64>,
        now_ms: i64,
    ) -> Result<(), String> {
        if let Some(held) = self.permit.as_ref().filter(|held| held.expires_ms > now_ms) {
            let is_same_caller = held.caller.is_some() && held.caller == request.caller;
            // A broker that does not come back well must be able to stop again.
            let is_used = held.started_ms != started_ms(held.broker);
            if held.broker != request.broker || !(is_same_caller || is_used) {
                let (caller, id) = (held.caller.as_deref().unwrap_or("Another caller"), held.broker);
                return Err(format!(
                    "{caller} has the permit to stop broker {id}. It ends when that broker has restarted and caught up, and in {} at the \
                     latest. To end it now, run: thalweg may-stop {id} --cancel",
                    span(time_left(held.expires_ms, now_ms))
                ));
            }
        }
        // What keeps that broker from starting may be what the next one is about to get.
        let is_lost = |id: &&i32| started_ms(**id).is_none() && !self.maintenance.contains_key(id);
        if let Some(id) = self.stopped.iter().find(is_lost).filter(|_| started_ms(request.broker).is_some()) {
            return Err(format!(
                "Broker {id} was stopped with a permit, and has not returned. Start it, or decommission it. To go on without it, run: \
                 thalweg may-stop {id} --cancel"
            ));
        }
        let after = |duration: Duration| now_ms.saturating_add(duration.as_millis() as i64);
        let (broker, caller) = (request.broker, request.caller.clone());
        self.stopped.extend(started_ms(broker).map(|_| broker));
        self.permit = Some(Permit {
            broker,
            started_ms: started_ms(broker),
            caller,
            expires_ms: after(PERMIT_DURATION),
        });
        if request.maintenance_seconds > 0 {
            self.maintenance.insert(broker, after(Duration::from_secs(request.maintenance_seconds)));
        }
        Ok(())
    }

    /// Ends a broker's permit and its maintenance. Returns whether it had either.
    pub fn revoke(&mut self, broker: i32) -> bool {
        self.permit.take_if(|held| held.broker == broker).is_some()
            | self.stopped.remove(&broker)
            | self.maintenance.remove(&broker).is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn partition(replicas: &[i32], isr: &[i32], min_isr: usize) -> PartitionState {
        PartitionState {
            replicas: replicas.to_vec(),
            isr: isr.to_vec(),
            leader: isr.first().copied(),
            min_isr,
            ..Default::default()
        }
    }

    /// Whether the partition blocks broker 1, and whether it is reported as unprotected. Broker 9 does not respond.
    fn verdict(partition: &PartitionState) -> (bool, bool) {
        let mut findings = Findings::default();
        findings.check(1, partition, |id| id != 9);
        (findings.response().refusal.is_some(), !findings.unprotected.is_empty())
    }

    #[test]
    fn a_broker_may_stop_unless_a_partition_would_fall_below_its_minimum() {
        assert_eq!(verdict(&partition(&[1, 2, 3], &[1, 2, 3], 2)), (false, false));
        assert_eq!(verdict(&partition(&[1, 2, 3], &[1, 2], 2)), (true, false));
        assert_eq!(verdict(&partition(&[1, 2, 3], &[1, 2], 1)), (false, false));
        assert_eq!(verdict(&partition(&[1, 2, 3], &[2, 3], 2)), (false, false));
    }

    #[test]
    fn a_dead_broker_that_shares_no_partition_does_not_block() {
        assert_eq!(verdict(&partition(&[2, 3, 9], &[2], 2)), (false, false));
    }

    #[test]
    fn the_replica_that_a_partition_below_its_minimum_waits_for_may_not_stop() {
        assert_eq!(verdict(&partition(&[1, 2, 3], &[2], 2)), (true, false));
        assert_eq!(
            verdict(&PartitionState { failed: vec![1], ..partition(&[1, 2, 3], &[2], 2) }),
            (false, false)
        );
    }

    #[test]
    fn a_partition_that_can_never_pass_is_reported_and_blocks_only_its_last_in_sync_replica_of_several() {
        assert_eq!(verdict(&partition(&[1], &[1], 1)), (false, true));
        assert_eq!(verdict(&partition(&[1, 2], &[1, 2], 2)), (false, true));
        assert_eq!(verdict(&partition(&[1, 2], &[1], 2)), (true, false));
    }

    #[test]
    fn an_isr_member_that_does_not_respond_does_not_count() {
        let mut findings = Findings::default();
        findings.check(1, &partition(&[1, 2, 9], &[1, 2, 9], 2), |id| id != 9);
        assert!(findings.response().refusal.unwrap().text.ends_with("wait for broker 9 to be in sync."));
    }

    #[test]
    fn a_replica_that_a_reassignment_is_about_to_remove_does_not_count_twice() {
        let moving =
            |isr: &[i32]| PartitionState { target: Some(vec![1, 4, 3]), ..partition(&[1, 2, 3], isr, 2) };
        assert!(verdict(&moving(&[1, 2, 4])).0, "4 replaces 2, and 3 is out of sync");
        assert!(!verdict(&moving(&[1, 2, 3])).0);
    }

    fn request(broker: i32, caller: Option<&str>) -> StopRequest {
        StopRequest { broker, caller: caller.map(str::to_owned), ..StopRequest::default() }
    }

    #[test]
    fn two_callers_never_both_get_yes() {
        for first in [None, Some("a")] {
            let mut intent = Intent::new(true);
            intent.grant(&request(1, first), |_| Some(5), 0).unwrap();
            for (broker, caller) in [(2, first), (2, Some("b")), (1, Some("b")), (1, None)] {
                assert!(
                    intent
                        .grant(&request(broker, caller), |_| Some(5), 1)
                        .unwrap_err()
                        .contains("may-stop 1 --cancel")
                );
            }
            assert_eq!(intent.grant(&request(1, first), |_| Some(5), 1).is_ok(), first.is_some());
        }
    }

    #[test]
    fn a_permit_is_free_again_when_it_expires_is_returned_or_its_broker_has_to_stop_once_more() {
        let mut held = Intent::new(true);
        held.grant(&request(1, None), |_| Some(5), 0).unwrap();
        assert!(
            held.clone().grant(&request(2, None), |_| Some(6), PERMIT_DURATION.as_millis() as i64).is_ok()
        );
        assert!(held.clone().grant(&request(1, None), |_| Some(8), 1).is_ok());
        assert!(!held.revoke(2) && held.revoke(1) && held.grant(&request(2, None), |_| Some(6), 1).is_ok());
    }
}
