//! Scripted runs: one ordinary operation or known fault each, under the same invariants and audit as the random runs.
//!
//! A scenario that names a canary has to pass without it and to fail with it.

mod ahead;
mod balancer;
mod damage;
mod disk;
mod early;
mod etcd;
mod failover;
mod group;
mod health;
mod kraft;
mod late;
mod leftover;
mod older_copy;
mod outage;
mod replication;
mod rights;
mod segment;
mod standing;
mod tiered;
mod transaction;
mod whole_disk;
mod zookeeper;

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::LazyLock;

use kafka_protocol::error::ResponseError;
use thalweg_coordinator::partition_of;

use crate::canary;
use crate::canary::Rule as Canary;
use crate::check;
use crate::client::{Acks, Client, Producer};
use crate::cluster::Cluster;
use crate::history::Partition;
use crate::machine::Host;
use crate::plan::{ControlPlane, Plan};
use crate::workload::{create_topic, eventually, producer};

/// One scripted run, with its control plane and its optional canary.
pub struct Scenario {
    name: &'static str,
    pub control_plane: ControlPlane,
    is_tiered: bool,
    /// It has a fourth broker, and a balancer that acts within seconds.
    has_balancer: bool,
    /// Broker settings in addition to those of a calm plan.
    settings: &'static [(&'static str, &'static str)],
    pub canary: Option<canary::Canary>,
    script: fn(Stage) -> Pin<Box<dyn Future<Output = ()>>>,
}

/// For rules that have to hold before any broker is suspected. A failover on suspicion would cut their scenarios short.
const WITHOUT_PROBES: [(&str, &str); 1] = [("broker.probe.timeout.ms", "0")];

/// Each group names the control planes that its scenarios run on. Those of the module `tiered` have tiered storage.
macro_rules! scenarios {
    ($($($plane:ident),+ { $($module:ident::$name:ident => $(None)? $(Some($canary:expr))?,)* })*) => {
        static ALL: LazyLock<Vec<Scenario>> = LazyLock::new(|| {
            let mut all = Vec::new();
            $(for &control_plane in &[$(ControlPlane::$plane),+] {
                all.extend([$(Scenario {
                    name: stringify!($name),
                    control_plane,
                    is_tiered: stringify!($module) == "tiered",
                    has_balancer: stringify!($module) == "balancer",
                    settings: match stringify!($module) {
                        "failover" => &failover::SETTINGS,
                        "early" | "group" | "transaction" => &WITHOUT_PROBES,
                        "health" => &health::SETTINGS,
                        "rights" => &rights::SETTINGS,
                        "ahead" => &ahead::SETTINGS,
                        "balancer" => &balancer::SETTINGS,
                        _ => &[],
                    },
                    canary: [$(canary::Canary::from($canary))?].first().copied(),
                    script: |stage| Box::pin($module::$name(stage)),
                },)*]);
            })*
            all
        });
    };
}

scenarios! {
    Zookeeper, Etcd {
        balancer::a_dead_broker_is_replaced_across_a_failover_and_filled_again_with_the_fewest_copies => None,
        balancer::a_replaced_broker_keeps_a_log_whose_records_it_cannot_find_elsewhere => None,
        balancer::a_replaced_broker_keeps_a_log_whose_last_record_the_leader_lacks => None,
        balancer::a_throttle_that_a_reassignment_has_left_does_not_hold_up_the_healing => None,
        balancer::a_rolling_restart_with_permits_keeps_the_minimum_and_copies_nothing => None,
        balancer::one_permit_outlasts_its_controller => None,
        balancer::no_broker_may_stop_right_after_another_has_crashed => None,
        balancer::a_pause_outlasts_its_controller => None,
        balancer::a_foreign_reassignment_and_a_manual_assignment_stay => None,
        balancer::a_full_disk_gets_no_copy_and_no_new_partition => None,
        balancer::a_decommission_goes_on_under_the_next_controller => None,
        replication::a_former_leader_of_an_idle_partition_follows_again => Some(Canary::EmptyEpochKept),
        replication::an_empty_replica_joins_the_isr_only_by_its_own_fetch => Some(Canary::StaleProgressJoinsIsr),
        replication::retention_waits_for_the_topics_settings => Some(Canary::RetentionWithDefaults),
        replication::a_broker_without_a_session_does_not_delete_by_an_outdated_retention => None,
        replication::aborted_records_stay_hidden_after_a_truncation => Some(Canary::ProducerStateNotRebuilt),
        replication::a_restarted_coordinator_writes_every_marker => Some(Canary::UnknownTopicIsDeleted),
        replication::settings_altered_at_different_brokers_are_all_kept => Some(Canary::SettingsOverwritten),
        replication::the_shards_share_as_many_fetchers_as_are_set => None,
        replication::a_write_outlasts_the_loss_of_a_follower => Some(Canary::EpochChangeFailsWrites),
        replication::the_latest_offset_does_not_go_back => Some(Canary::LatestOffsetGoesBack),
        replication::deleted_records_stay_deleted_after_a_failover => Some(Canary::DeleteRecordsOnLeaderOnly),
        replication::an_old_deletion_mark_spares_a_new_topic => Some(Canary::StaleDeletionMarkKept),
        replication::a_new_replica_copies_a_log_that_starts_inside_a_batch => None,
        replication::a_diverged_replica_follows_a_log_that_starts_inside_a_batch => None,
        replication::nobody_replaces_a_leader_that_shrank_the_isr_to_itself => None,
        replication::a_follower_replaces_a_leader_that_is_cut_off => None,
        replication::a_leader_without_a_session_stops_serving_once_a_peer_shows_that_it_is_replaced => None,
        replication::a_topic_deleted_during_a_pause_is_forgotten => None,
        replication::min_insync_replicas_holds_before_and_after_the_append => None,
        disk::an_empty_disk_that_returns_first_does_not_lead => Some(Canary::EmptyReplicaLeads),
        disk::the_last_isr_member_hands_over_when_its_disk_is_empty => None,
        disk::the_successor_of_a_lost_log_deletes_what_others_have_deleted => Some(Canary::SuccessorKeepsDeletedRecords),
        disk::the_successor_of_a_lost_log_keeps_what_was_removed_by_hand_elsewhere => Some(Canary::MissingSegmentsCountAsDeleted),
        disk::a_late_request_for_the_previous_disk_creates_no_log => None,
        disk::a_topic_is_deleted_only_when_its_logs_are_gone => None,
        disk::a_damaged_replica_does_not_lead => Some(Canary::DamagedReplicaLeads),
        disk::a_leader_with_a_full_disk_hands_over => Some(Canary::FullDiskLeads),
        disk::a_follower_with_a_full_disk_leaves_the_isr_at_once => None,
        older_copy::the_last_isr_member_hands_over_when_its_log_is_an_older_copy => None,
        older_copy::two_older_copies_hand_over_to_the_complete_replica => None,
        older_copy::one_replica_leads_when_all_are_older_copies => None,
        whole_disk::a_snapshot_of_a_running_broker_does_not_lead => None,
        whole_disk::a_snapshot_from_just_before_a_crash_yields_to_the_other_isr_members => None,
        whole_disk::a_snapshot_from_just_before_a_shutdown_does_not_lead => None,
        whole_disk::one_isr_member_leads_alone_after_a_power_loss => None,
        whole_disk::a_former_disk_does_not_lead_although_its_starts_are_interrupted => None,
        whole_disk::the_most_complete_replica_leads_when_all_disks_are_older => None,
        whole_disk::the_only_replica_serves_from_a_snapshot => None,
        whole_disk::the_only_replica_waits_for_a_disk_that_is_not_mounted => None,
        whole_disk::a_partition_waits_when_the_disks_of_all_its_replicas_are_not_mounted => None,
        whole_disk::an_unclean_election_gives_up_the_only_copy => None,
        whole_disk::an_unclean_election_does_not_prefer_a_new_disk_to_an_intact_one => None,
        whole_disk::an_unclean_election_does_not_prefer_a_stale_replica_to_an_isr_member => None,
        whole_disk::an_empty_partition_returns_with_its_disk => None,
        whole_disk::a_topic_with_unclean_elections_gives_up_the_only_copy => None,
        whole_disk::a_broker_exits_if_another_process_has_used_its_id => None,
        early::a_leader_that_lost_replicated_batches_gives_up_its_epoch => Some(Canary::RestartedLeaderKeepsEpoch),
        early::a_leader_gives_up_its_epoch_after_several_restarts => Some(Canary::RestartedLeaderKeepsEpoch),
        early::the_first_batch_of_an_epoch_is_committed_before_it_is_replicated => Some(Canary::FirstBatchReplicatedEarly),
        early::a_deletion_leaves_the_epoch_of_batches_that_were_replicated_early => Some(Canary::DeletionErasesEpoch),
        early::the_only_isr_member_replicates_only_what_it_has_committed => Some(Canary::SoleIsrMemberReplicatesEarly),
        early::the_isr_shrinks_to_the_leader_only_after_its_commit => Some(Canary::IsrShrinksBeforeCommit),
        early::consumers_wait_for_the_leaders_own_commit => Some(Canary::HighWatermarkPassesLeader),
        early::a_follower_truncates_what_a_reelected_leader_has_lost => None,
        ahead::what_a_follower_has_not_committed_is_not_replicated => Some(Canary::ReceivedCountsAsStored),
        ahead::a_follower_is_at_most_one_response_ahead_of_its_commits => Some(Canary::FollowerRunsAhead),
        late::late_metadata_does_not_bring_back_a_deleted_topic => Some(Canary::LateRequestApplied),
        late::a_late_role_creates_no_log_of_a_deleted_topic => Some(Canary::LateRequestApplied),
        late::late_metadata_does_not_delete_a_recreated_topic => Some(Canary::LateRequestApplied),
        late::a_late_stop_does_not_delete_the_log_of_a_recreated_topic => Some(Canary::LateRequestApplied),
        late::late_metadata_restores_no_old_leader_and_hides_no_broker => Some(Canary::LateRequestApplied),
        failover::a_topic_is_created_whenever_the_controller_fails => None,
        failover::partitions_are_added_whenever_the_controller_fails => None,
        failover::a_topic_is_deleted_whenever_the_controller_fails => None,
        failover::a_topic_is_deleted_without_a_broker_whenever_the_controller_fails => None,
        failover::a_reassignment_ends_whenever_the_controller_fails => None,
        failover::a_reassignment_is_cancelled_whenever_the_controller_fails => None,
        failover::a_leader_is_elected_whenever_the_controller_fails => None,
        failover::a_setting_is_altered_whenever_the_controller_fails => None,
        failover::an_acl_is_created_whenever_the_controller_fails => None,
        failover::an_acl_is_deleted_whenever_the_controller_fails => None,
        leftover::a_broker_deletes_the_logs_of_a_topic_that_was_deleted_while_it_was_down => None,
        leftover::a_leader_deletes_the_log_of_a_topic_that_was_deleted_while_it_was_paused => None,
        leftover::a_log_that_was_moved_away_does_not_block_the_next_topic_of_its_name => None,
        leftover::a_replica_that_was_moved_away_during_a_pause_is_set_aside_and_can_return => None,
        leftover::a_broker_that_the_store_does_not_know_sets_its_logs_aside_before_it_registers => None,
        leftover::a_log_that_returns_during_the_deletion_of_its_topic_is_set_aside => None,
        leftover::a_log_stays_while_its_topic_node_cannot_be_parsed => None,
        leftover::offsets_are_deleted_with_their_topic_although_the_coordinator_has_just_failed => None,
        leftover::the_record_of_a_missed_deletion_expires => None,
        tiered::the_objects_of_a_deleted_topic_go_although_its_only_broker_has_just_failed => None,
        transaction::a_replaced_coordinator_confirms_no_commit => Some(Canary::RetryConfirmedFromMemory),
        transaction::a_replaced_coordinator_lets_a_commit_be_retried => Some(Canary::RetryConfirmedFromMemory),
        transaction::a_late_marker_does_not_commit_the_next_transaction => Some(Canary::LateMarkerAccepted),
        segment::a_replica_that_copies_a_compacted_log_has_every_key => None,
        segment::a_restarted_leader_serves_large_responses_with_sendfile => None,
        group::a_partition_moves_to_a_member_only_after_its_revocation => Some(Canary::PartitionAssignedBeforeRevoked),
        group::an_acknowledged_acceptance_outlasts_its_leader => Some(Canary::AcknowledgedBeforeStored),
        group::a_late_initialization_of_a_replaced_coordinator_undoes_no_acceptance => Some(Canary::InitializationKeepsEpoch),
        group::a_late_initialization_of_a_lost_connection_undoes_no_acceptance => Some(Canary::InitializationKeepsEpoch),
        group::a_replaced_coordinator_ends_no_consumer_of_a_newer_group => None,
        group::a_replaced_coordinator_ends_no_share_consumer_of_a_newer_group => None,
        group::a_new_leader_delivers_what_its_predecessor_has_left => Some(Canary::InFlightRecordsSkipped),
        standing::the_only_isr_member_waits_for_its_disk_if_one_copy_was_enough => Some(Canary::DisplacedLogGivenUp),
        standing::an_older_copy_on_the_last_isr_member_does_not_lead_after_a_start_without_it => None,
        health::a_leader_whose_disk_hangs_while_another_broker_resumes_releases_its_writes => None,
        health::a_broken_link_between_two_brokers_stops_no_transaction => None,
        health::a_coordinator_that_no_peer_reaches_sends_its_clients_away => None,
        rights::a_broker_that_is_cut_off_denies_nothing => None,
        health::a_marker_for_a_frozen_leader_goes_to_its_successor => None,
        health::a_disk_that_hangs_holds_up_no_deletion_and_no_metadata => None,
        health::a_broker_that_starts_without_a_link_to_the_controller_gets_its_roles => None,
        health::a_killed_leader_is_replaced_within_a_second => None,
        health::a_killed_controller_is_replaced_within_a_second => None,
        health::a_frozen_controller_is_replaced_within_three_seconds => None,
        health::a_leader_that_no_peer_reaches_is_replaced_and_knows_it => None,
        health::a_leader_that_does_not_reach_the_controller_gets_another => None,
    }
    Zookeeper {
        zookeeper::an_older_copy_is_repaired_from_the_logs => None,
    }
    Etcd {
        etcd::a_late_write_does_not_bring_back_a_deleted_topic => Some(canary::Canary::LateWriteUnfenced),
        etcd::a_controller_notices_a_death_that_was_compacted => None,
        etcd::an_election_that_crosses_the_quota_is_announced_later => None,
        etcd::a_stray_member_that_is_repaired_during_a_start_is_not_chosen => None,
        etcd::a_stray_member_does_not_lock_brokers_out => None,
        etcd::a_broker_with_an_empty_disk_founds_no_cluster_in_a_stray_member => None,
        etcd::an_etcd_with_another_cluster_id_gets_no_write_until_the_brokers_restart => None,
        etcd::a_controller_whose_watch_hangs_elects_a_leader_promptly => None,
        etcd::the_first_broker_after_a_mass_expiry_does_not_take_every_partition => None,
        outage::no_request_waits_for_an_etcd_without_a_quorum => None,
        balancer::no_broker_may_stop_without_a_quorum => None,
        outage::no_request_waits_for_a_full_etcd => None,
        outage::an_election_in_etcd_fails_no_request => None,
        etcd::leaders_serve_while_etcd_has_no_quorum => None,
        etcd::an_emptied_etcd_gets_no_write => None,
        etcd::a_restored_etcd_gets_no_write => None,
        etcd::a_restored_etcd_with_a_bumped_revision_gets_no_write => None,
        etcd::a_stale_broker_waits_for_the_repair_of_a_snapshot => None,
        etcd::a_stale_broker_waits_for_the_repair_of_older_disks => None,
        etcd::a_broker_that_was_paused_over_a_restore_does_not_elect_itself => None,
    }
    Kraft {
        kraft::the_high_watermark_stands_still_below_the_minimum_isr => Some(Canary::HighWatermarkIgnoresMinIsr),
        kraft::a_proposed_member_counts_until_the_log_tells => Some(Canary::UnclearProposalForgotten),
        kraft::a_deletion_that_the_quorum_loses_deletes_nothing => None,
        kraft::a_snapshot_removes_what_it_lacks => None,
        disk::a_stray_log_is_renamed_once_the_disk_has_space => Some(Canary::StrayRenameNotRetried),
        kraft::brokers_follow_the_quorum_to_its_next_leader => None,
        kraft::a_clean_shutdown_keeps_a_replica_electable => None,
        kraft::a_removed_replica_in_the_elr_blocks_elections_until_it_crashes => None,
        kraft::a_removed_replica_in_the_elr_that_is_added_again_is_not_electable => None,
        kraft::a_replica_that_is_added_again_and_elected_unawares_does_not_lead => Some(Canary::ElectedReplicaCountsAsNew),
        kraft::a_replica_that_is_elected_by_its_report_as_lost_resigns => None,
        kraft::a_replica_without_records_does_not_complete_its_reassignment => Some(Canary::ReassignmentCompletedWithoutLog),
        kraft::a_replica_without_records_is_not_elected_to_replace_its_successor => Some(Canary::ReassignmentCompletedWithoutLog),
        kraft::a_replica_of_a_new_partition_is_not_reported_as_lost => Some(Canary::NewReplicaCountsAsLost),
        kraft::a_deletion_waits_for_an_elr_member_that_late_metadata_hides => Some(Canary::DeleteRecordsOnLeaderOnly),
        kraft::a_deletion_does_not_wait_for_a_fenced_elr_member => None,
        kraft::an_empty_disk_waits_for_an_eligible_replica => None,
        replication::a_former_leader_of_an_idle_partition_follows_again => None,
        replication::an_empty_replica_joins_the_isr_only_by_its_own_fetch => None,
        replication::a_write_outlasts_the_loss_of_a_follower => None,
        replication::the_latest_offset_does_not_go_back => Some(Canary::LatestOffsetGoesBack),
        replication::a_new_replica_copies_a_log_that_starts_inside_a_batch => None,
        replication::nobody_replaces_a_leader_that_shrank_the_isr_to_itself => None,
        replication::a_follower_replaces_a_leader_that_is_cut_off => None,
        replication::a_topic_deleted_during_a_pause_is_forgotten => None,
        disk::the_successor_of_a_lost_log_deletes_what_others_have_deleted => Some(Canary::SuccessorKeepsDeletedRecords),
        disk::the_successor_of_a_lost_log_keeps_what_was_removed_by_hand_elsewhere => Some(Canary::MissingSegmentsCountAsDeleted),
        disk::a_deletion_is_lost_with_the_disk_of_the_only_isr_member => None,
        disk::a_damaged_replica_does_not_lead => None,
        disk::a_leader_with_a_full_disk_hands_over => Some(Canary::FullDiskLeads),
        older_copy::the_last_isr_member_hands_over_when_its_log_is_an_older_copy => None,
        older_copy::two_older_copies_hand_over_to_the_complete_replica => None,
        older_copy::one_replica_leads_when_all_are_older_copies => None,
        older_copy::an_older_copy_in_the_elr_is_not_elected_before_it_has_caught_up => None,
        transaction::a_loaded_decision_is_replicated_before_its_markers => Some(Canary::MarkersBeforeReplication),
        early::a_leader_that_registers_before_it_is_fenced_gives_up_its_epoch => Some(Canary::RestartedLeaderKeepsEpoch),
    }
    Zookeeper, Etcd, Kraft {
        standing::a_deleted_key_stays_deleted_after_a_long_absence => Some(Canary::PurgedTombstonesMissed),
        standing::a_trimmed_last_isr_member_does_not_empty_the_others => Some(Canary::MissingSegmentsCountAsDeleted),
        standing::replicas_that_are_all_trimmed_go_on_without_a_copy => None,
        health::a_leader_whose_disk_hangs_hands_over => None,
        health::a_coordinator_whose_disk_hangs_releases_its_commits => None,
        health::a_follower_whose_disk_crawls_leaves_the_isr => None,
        health::the_last_isr_member_keeps_a_partition_although_its_disk_hangs => None,
        health::nothing_moves_while_all_disks_are_equally_slow => None,
        standing::a_compacted_replica_with_an_emptied_segment_is_copied_again => None,
        standing::records_that_compaction_has_removed_are_not_served => None,
        damage::a_coordinator_that_cannot_load_its_log_hands_over => None,
        damage::followers_do_not_skip_a_damaged_transaction_marker => None,
        damage::a_leader_whose_disk_cannot_read_a_segment_hands_over_and_is_copied_again => None,
        damage::the_last_isr_member_forgets_read_errors_that_have_passed => None,
        damage::compaction_takes_a_replica_for_damaged_only_if_its_reads_keep_failing => None,
        damage::a_leader_that_lacks_a_segment_hands_over_and_is_copied_again => None,
        damage::followers_pass_the_damage_of_the_last_isr_member_once_no_replica_has_those_records => None,
        tiered::a_replica_that_restarts_from_the_store_serves_all_and_knows_duplicates => Some(canary::Canary::StoreLosesWrites),
        tiered::a_topic_that_is_deleted_during_an_outage_leaves_no_objects => None,
    }
}

pub fn all() -> impl Iterator<Item = &'static Scenario> {
    ALL.iter()
}

pub fn find(name: &str) -> Result<&'static Scenario, String> {
    let names = || ALL.iter().map(Scenario::to_string).collect::<Vec<_>>().join(", ");
    ALL.iter()
        .find(|scenario| scenario.to_string() == name)
        .ok_or_else(|| format!("the scenarios are {}", names()))
}

/// The name has the prefix `etcd/` or `kraft/`, or none for ZooKeeper.
impl fmt::Display for Scenario {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.control_plane {
            ControlPlane::Zookeeper => out.write_str(self.name),
            plane => write!(out, "{plane}/{}", self.name),
        }
    }
}

/// Three running brokers. Broker 3 has the only replica of `__transaction_state`, and without KRaft it is the controller.
pub struct Stage {
    cluster: Rc<Cluster>,
    client: Client,
}

impl Scenario {
    /// # Panics
    /// If the scenario fails.
    pub fn run(&'static self, seed: u64) {
        let mut plan = Plan::calm(seed, self.control_plane);
        (plan.has_balancer, plan.brokers) = (self.has_balancer, plan.brokers + i32::from(self.has_balancer));
        let is_for = |key: &str, plane| key.starts_with(&format!("{plane}.")) && plane != self.control_plane;
        let is_foreign = |key: &str| is_for(key, ControlPlane::Etcd) || is_for(key, ControlPlane::Zookeeper);
        plan.settings.extend(
            self.settings
                .iter()
                .filter(|(key, _)| !is_foreign(key))
                .map(|(key, value)| (*key, (*value).to_owned())),
        );
        Cluster::run(if self.is_tiered { plan.tiered() } else { plan }, async |cluster| {
            let mut stage = Stage { client: Client::new(&cluster), cluster: Rc::clone(&cluster) };
            cluster.start(3);
            stage.transactional_producer().await;
            cluster.brokers().for_each(|id| cluster.start(id));
            check::settle(&cluster).await;
            stage.wait_for_broker_metadata().await;
            let _watch = cluster.io.spawn("invariants", check::watch_replicas(Rc::clone(&cluster)));
            (self.script)(stage).await;
            cluster.brokers().for_each(|id| cluster.start(id));
            check::audit(&cluster).await;
        });
    }
}

impl Stage {
    /// Waits until every broker's metadata lists all others, which happens some time after they register.
    async fn wait_for_broker_metadata(&mut self) {
        let count = self.cluster.brokers().count();
        for broker in self.cluster.brokers() {
            let knows_all = async |client: &mut Client| {
                let known = client.metadata(broker, "t").await?.brokers.len();
                if known == count { Ok(()) } else { Err(ResponseError::BrokerNotAvailable) }
            };
            eventually(&mut self.client, "metadata with all brokers", knows_all).await;
        }
    }

    /// Creates a partition with several segments of records and unlimited retention.
    async fn partition(&mut self, replicas: &[i32]) -> Partition {
        let settings =
            [("retention.ms", "-1"), ("min.insync.replicas", if replicas.len() > 2 { "2" } else { "1" })];
        let partition = create_topic(&self.cluster, "t", &[replicas.to_vec()], &settings).await.remove(0);
        for _ in 0..20 {
            self.write(&partition).await;
        }
        partition
    }

    async fn write(&mut self, partition: &Partition) {
        eventually(&mut self.client, "a write", async |client| {
            producer::write(client, partition, Acks::All).await
        })
        .await;
    }

    async fn transactional_producer(&mut self) -> Producer {
        eventually(&mut self.client, "InitProducerId", async |client| client.init_producer(Some("p")).await)
            .await
    }

    async fn wait_for_leader(&self, partition: &Partition, leader: i32) {
        let leads = || self.cluster.observer.state(partition).is_some_and(|state| state.leader == leader);
        assert!(self.cluster.within_ms(30_000, leads).await, "{partition} does not get leader {leader}");
    }

    async fn wait_for_isr(&self, partition: &Partition, isr: &[i32]) {
        let has_isr = || self.cluster.observer.state(partition).is_some_and(|state| state.isr == isr);
        assert!(self.cluster.within_ms(30_000, has_isr).await, "{partition} does not get ISR {isr:?}");
    }

    /// Reassigns the partition of an internal topic that has `key`, so that brokers 2 and 1 succeed broker 3.
    async fn replicate_coordinator(&mut self, topic: &str, key: &str) -> Partition {
        let partition = Partition { topic: topic.to_owned(), partition: partition_of(key, 2) };
        for replicas in [&[3][..], &[3, 2, 1]] {
            let reassign = async |client: &mut Client| client.reassign(&partition, Some(replicas)).await;
            eventually(&mut self.client, "a reassignment", reassign).await;
            self.wait_for_leader(&partition, 3).await;
            check::settle(&self.cluster).await;
        }
        partition
    }

    /// The links between `broker` and all other servers, in both directions.
    fn links(&self, broker: i32) -> Vec<(Host, Host)> {
        let brokers = self.cluster.brokers().filter(|id| *id != broker).map(Host::broker);
        let others = brokers.chain(self.cluster.plan.control_hosts().iter().copied());
        others.flat_map(|other| [(Host::broker(broker), other), (other, Host::broker(broker))]).collect()
    }

    /// Only clients still reach `broker`.
    fn isolate(&self, broker: i32) {
        self.links(broker)
            .into_iter()
            .for_each(|(from, to)| self.cluster.network.borrow_mut().block(from, to));
    }

    fn reconnect(&self, broker: i32) {
        self.links(broker)
            .into_iter()
            .for_each(|(from, to)| self.cluster.network.borrow_mut().unblock(from, to));
    }

    fn block(&self, from: i32, to: i32) {
        self.cluster.network.borrow_mut().block(Host::broker(from), Host::broker(to));
    }

    fn unblock(&self, from: i32, to: i32) {
        self.cluster.network.borrow_mut().unblock(Host::broker(from), Host::broker(to));
    }
}
