//! The `kafka.controller` metrics. A broker under KRaft controllers has none of them: the controllers export their own.

use thalweg_replication::ReplicaStatus;

use super::samples;
use crate::exposition::Exposition;
use crate::view::View;

pub(super) fn write(out: &mut Exposition, view: &View<'_>) {
    let Some(controller) = samples(view).find_map(|sample| sample.controller) else { return };
    // A standalone broker stays the leader of the logs in a directory that fails at runtime, so count those separately.
    let replicas = samples(view).filter(|sample| sample.is_standalone).flat_map(|sample| &sample.replicas);
    let failed = replicas.filter(|replica| replica.status == ReplicaStatus::Offline).count();
    for (name, help, value) in [
        (
            "kafka_controller_kafkacontroller_activecontrollercount",
            "1 if this broker is the active controller.",
            usize::from(controller.is_active),
        ),
        (
            "kafka_controller_kafkacontroller_offlinepartitionscount",
            "Partitions without a leader, on the active controller.",
            controller.offline_partitions + failed,
        ),
        (
            "kafka_controller_kafkacontroller_preferredreplicaimbalancecount",
            "Partitions that their preferred replica does not lead, on the active controller.",
            controller.imbalanced_partitions,
        ),
        (
            "kafka_controller_kafkacontroller_globaltopiccount",
            "Topics, on the active controller.",
            controller.topics,
        ),
        (
            "kafka_controller_kafkacontroller_globalpartitioncount",
            "Partitions, on the active controller.",
            controller.partitions,
        ),
        (
            "kafka_controller_kafkacontroller_activebrokercount",
            "Live brokers, on the active controller.",
            controller.live_brokers,
        ),
        (
            "kafka_controller_kafkacontroller_fencedbrokercount",
            "Always 0: only KRaft controllers fence brokers.",
            0,
        ),
    ] {
        out.gauge(name, help, value);
    }
    out.counter(
        "kafka_controller_controllerstats_uncleanleaderelections_total",
        "Unclean leader elections by this broker.",
        controller.unclean_elections,
    );
}
