//! Keys that only a broker under KRaft controllers reads. Its control plane adds them with
//! [`with_keys`](crate::BrokerConfig::with_keys); in the other modes they have no effect.

use crate::keys::key::{Check, Key, Kind};

/// The keys of a KRaft broker, sorted by name.
#[rustfmt::skip]
pub const KRAFT_KEYS: &[Key] = &[
    Key::new("broker.heartbeat.interval.ms", Kind::Int, Some("2000"), "Time between heartbeats to the active controller. A change of the broker's state is reported at once.").check(Check::Min(1)),
    Key::new("broker.session.timeout.ms", Kind::Int, Some("9000"), "A heartbeat times out after half of this. Without a heartbeat response for this long, the broker is not ready and gives up a controlled shutdown. The controller's own value decides when it fences the broker.").check(Check::Min(1)),
    Key::new("controller.listener.names", Kind::String, None, "The first name selects the security protocol and the listener.name.NAME.* settings of connections to controllers. These listeners are not opened."),
    Key::new("controller.quorum.bootstrap.servers", Kind::List, Some(""), "HOST:PORT of some or all controllers. The broker learns the others from them."),
    Key::new("controller.quorum.fetch.timeout.ms", Kind::Int, Some("2000"), "The broker looks for another active controller when a fetch of the metadata log has had no response for this long.").check(Check::Min(0)),
    Key::new("controller.quorum.request.timeout.ms", Kind::Int, Some("2000"), "Timeout for connecting to a controller and for asking it which one is active.").check(Check::Min(0)),
    Key::new("controller.quorum.retry.backoff.ms", Kind::Int, Some("20"), "Initial delay before a failed request to a controller is retried.").check(Check::Min(0)),
    Key::new("controller.quorum.voters", Kind::List, Some(""), "ID@HOST:PORT of every controller of a static quorum."),
    Key::new("initial.broker.registration.timeout.ms", Kind::Int, Some("60000"), "A broker that is not registered after this long logs an error with the reason, and again at this interval. Unlike Kafka, it keeps trying.").check(Check::Min(1)),
    Key::new("log.dir.failure.timeout.ms", Kind::Long, Some("30000"), "The broker shuts down if it cannot report a failed log directory to the controller for this long.").check(Check::Min(1)),
    Key::new("process.roles", Kind::List, Some(""), "With broker, this node joins a KRaft cluster. Thalweg is never a controller.").check(Check::EachOneOf(&["broker", "controller"])),
    Key::new("sasl.mechanism.controller.protocol", Kind::String, Some("GSSAPI"), "SASL mechanism of connections to controllers. It must be PLAIN, SCRAM-SHA-256, SCRAM-SHA-512 or OAUTHBEARER if their listener uses SASL."),
];
