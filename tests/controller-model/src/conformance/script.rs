//! Scripts for a broker's lifecycle, with one rule each.

use kafka_protocol::messages::alter_partition_request::PartitionData;
use kafka_protocol::messages::*;
use uuid::Uuid;

use super::broker::{Exit, LOST, WRONG_EPOCH, directory};
use super::driver::Driver;
use crate::wire::text;

type Mistake<T> = (&'static str, fn(&mut T));

pub(super) fn registration(driver: &mut Driver) {
    driver.section("Registration");
    let mistakes: [Mistake<BrokerRegistrationRequest>; 9] = [
        ("of another cluster", |request| request.cluster_id = text("AAAAAAAAAAAAAAAAAAAAAw")),
        ("as a ZooKeeper broker", |request| request.is_migrating_zk_broker = true),
        ("without directories", |request| request.log_dirs.clear()),
        ("with a reserved directory", |request| request.log_dirs = vec![Uuid::from_u128(99)]),
        ("with a directory twice", |request| request.log_dirs.push(request.log_dirs[0])),
        ("without metadata.version", |request| drop(request.features.remove(0))),
        ("without another feature", |request| drop(request.features.pop())),
        ("with an old metadata.version", |request| request.features[0].max_supported_version = 32),
        ("requiring an unknown feature", |request| {
            request
                .features
                .push(request.features[1].clone().with_name(text("x")).with_min_supported_version(1));
        }),
    ];
    for (what, mistake) in mistakes {
        let mut request = driver.registration(1, Exit::Crash);
        mistake(&mut request);
        driver.register(what, &request);
    }
    driver.heartbeat(1, "is unknown", |_| ());
    let (first, behind) = (driver.registration(1, Exit::Crash), driver.position.offset - 1);
    driver.register("for the first time", &first);
    driver.heartbeat(1, "is behind", |request| {
        (request.want_fence, request.current_metadata_offset) = (false, behind)
    });
    driver.heartbeat(1, "has another epoch", |request| request.broker_epoch = WRONG_EPOCH);
    driver.set_fenced(1, true);
    driver.set_fenced(1, false);
    driver.register("as a second process", &driver.registration(1, Exit::Clean));
    driver.register("as the same process", &first);
    let with_same_directory = driver.registration(2, Exit::Crash).with_log_dirs(first.log_dirs);
    driver.register("with another broker's directory", &with_same_directory);
    for epoch in [driver.registered_epoch(1), driver.registered_epoch(1), WRONG_EPOCH] {
        let request =
            AllocateProducerIdsRequest::default().with_broker_id(BrokerId(1)).with_broker_epoch(epoch);
        let block = driver.call(0, &request);
        driver.note(format!(
            "producer ids: {} {}+{}",
            block.error_code, block.producer_id_start.0, block.producer_id_len
        ));
    }
}

pub(super) fn alter_partition(driver: &mut Driver) {
    driver.section("AlterPartition");
    (2..=4).for_each(|broker| driver.start(broker, Exit::Crash));
    driver.create("isr", &[&[1, 2, 3]], "1");
    let shrink = driver.proposal("isr", 0, &[1, 3]);
    driver.propose("that shrinks", &shrink);
    driver.propose("repeated", &shrink);
    driver.set_isr("isr", 0, &[1, 3]);
    let mistakes: [Mistake<PartitionData>; 6] = [
        ("with a newer leader epoch", |wanted| wanted.leader_epoch += 1),
        ("with an older leader epoch", |wanted| wanted.leader_epoch -= 1),
        ("with a newer partition epoch", |wanted| wanted.partition_epoch += 1),
        ("with another epoch of a member", |wanted| wanted.new_isr_with_epochs[1].broker_epoch = WRONG_EPOCH),
        ("as recovering", |wanted| wanted.leader_recovery_state = 1),
        ("without an epoch of a member", |wanted| wanted.new_isr_with_epochs[1].broker_epoch = -1),
    ];
    for (what, mistake) in mistakes {
        let mut request = driver.proposal("isr", 0, &[1, 2, 3]);
        mistake(&mut request.topics[0].partitions[0]);
        driver.propose(what, &request);
    }
    let valid = driver.proposal("isr", 0, &[1, 2]);
    driver.propose("with another broker epoch", &valid.clone().with_broker_epoch(WRONG_EPOCH));
    driver.propose(
        "from a follower",
        &valid.with_broker_id(BrokerId(2)).with_broker_epoch(driver.registered_epoch(2)),
    );
    for (topic, index, isr) in
        [("u", 0, &[1][..]), ("isr", 1, &[1]), ("isr", 0, &[2]), ("isr", 0, &[1, 4]), ("isr", 0, &[1, 1])]
    {
        driver.set_isr(topic, index, isr);
    }
    driver.set_fenced(2, true);
    driver.set_isr("isr", 0, &[1, 2, 3]);
    driver.set_fenced(2, false);
    driver.set_isr("isr", 0, &[1, 2, 3]);
}

pub(super) fn controlled_shutdown(driver: &mut Driver) {
    driver.section("Controlled shutdown");
    driver.brokers.entry(4).or_default().stuck_at = Some(driver.position.offset - 1);
    driver.shut_down(1);
    driver.shut_down(1);
    driver.set_isr("isr", 0, &[1, 2, 3]);
    driver.brokers.entry(4).or_default().stuck_at = None;
    driver.note("broker 4 catches up");
    driver.shut_down(1);
    driver.register("at once", &driver.registration(1, Exit::Clean));
    driver.silence(1);
    driver.start(1, Exit::Clean);
    driver.shut_down(4);
    driver.set_fenced(4, false);
    driver.heartbeat(2, "ends a crashed process", |request| {
        (request.want_fence, request.want_shut_down) = (true, true)
    });
    driver.set_fenced(2, false);
    driver.delete("isr");
}

pub(super) fn eligible_leaders(driver: &mut Driver) {
    driver.section("Eligible leader replicas");
    driver.create("elr", &[&[1, 2, 3], &[3, 2, 1]], "2");
    [3, 2, 1].into_iter().for_each(|broker| driver.silence(broker));
    driver.set_fenced(3, false);
    driver.brokers.entry(3).or_default();
    driver.start(1, Exit::Crash);
    driver.start(2, Exit::Clean);
    driver.set_isr("elr", 0, &[2, 1]);
    driver.silence(2);
    driver.start(2, Exit::Crash);
    driver.set_isr("elr", 1, &[2]);
    driver.elect(1, None);
    driver.delete("elr");
}

pub(super) fn directories(driver: &mut Driver) {
    driver.section("Directories");
    driver.create("dirs", &[&[2, 1], &[2, 1], &[2, 4]], "1");
    driver.set_isr("dirs", 2, &[2]);
    for (broker, topic, index) in
        [(2, "u", 0), (2, "dirs", 3), (3, "dirs", 0), (5, "dirs", 0), (2, "dirs", 0), (2, "dirs", 2)]
    {
        driver.assign(broker, topic, index, directory(broker, 0));
    }
    driver.fail_directory(2, directory(2, 0));
    driver.fail_directory(2, directory(2, 0));
    driver.assign(2, "dirs", 1, LOST);
    driver.assign(2, "dirs", 2, directory(2, 1));
    driver.assign(2, "dirs", 2, directory(2, 1));
    driver.silence(1);
    driver.start(1, Exit::DiskReplaced);
    driver.assign(1, "dirs", 0, directory(1, 2));
    driver.assign(1, "dirs", 0, directory(1, 2));
    driver.delete("dirs");
}

/// This script must run last. Kafka 4.4.0 leaves the cleared replicas in its index of ELR members. That
/// causes surplus records at their next unclean registration, or a failover if the topic is gone by then, and
/// the model does neither.
pub(super) fn cleared_elr(driver: &mut Driver) {
    driver.section("A new minimum ISR clears the ELR");
    driver.silence(1);
    driver.start(1, Exit::Clean);
    driver.create("clear", &[&[1, 2]], "2");
    driver.set_fenced(1, true);
    driver.configure((2, "clear"), "min.insync.replicas", Some("1"));
    driver.set_fenced(1, false);
    driver.set_isr("clear", 0, &[2, 1]);
}

pub(super) fn unregistration(driver: &mut Driver) {
    driver.section("Unregistration");
    driver.set_elr(true);
    let last = driver.heartbeat_of(3);
    driver.brokers.remove(&3);
    for _ in 0..2 {
        let code =
            driver.forward(0, &UnregisterBrokerRequest::default().with_broker_id(BrokerId(3))).error_code;
        driver.note(format!("UnregisterBroker 3: {code}"));
    }
    driver.heartbeat(3, "goes on", |request| *request = last);
}
