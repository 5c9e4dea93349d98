//! Maps variable names to keys, and recognizes variables that are not settings. Does no I/O.

use thalweg_security::Mechanism;

use super::{CLUSTER_ID_VARIABLES, is_known};
use crate::keys::value::items;

const PREFIX: &str = "KAFKA_";
pub(super) const BITNAMI_PREFIX: &str = "KAFKA_CFG_";
const LISTENER_PREFIX: &str = "listener.name.";

/// The one key with capital letters.
const ZOOKEEPER_SOCKET: &str = "zookeeper.clientCnxnSocket";

/// Variables of the images' scripts, without [`PREFIX`].
const OF_SCRIPTS: &[&str] = &[
    "CLIENT_LISTENER_NAME",
    "DEBUG",
    "ENABLE_KRAFT",
    "HOME",
    "INITIAL_CONTROLLERS",
    "SKIP_KRAFT_STORAGE_INIT",
    "VERSION",
];

/// Prefixes of the variables for the JVM and log4j, without [`PREFIX`].
const OF_JVM: &[&str] = &["JMX_", "LOG4J_", "TOOLS_LOG4J_"];

/// The key that `variable` stands for: in lower case, with `.` for `_`, `_` for `__` and `-` for `___`. None without a prefix.
pub(super) fn key(variable: &str) -> Option<String> {
    let name = variable.strip_prefix(BITNAMI_PREFIX).or_else(|| variable.strip_prefix(PREFIX))?;
    let key = name.to_lowercase().replace('_', ".").replace("...", "-").replace("..", "_");
    Some(if key.eq_ignore_ascii_case(ZOOKEEPER_SOCKET) { ZOOKEEPER_SOCKET.to_owned() } else { key })
}

/// Whether the variable is meant for the JVM or a start script, or is a Kubernetes service variable.
pub(super) fn is_for_others(variable: &str, value: &str) -> bool {
    let name = variable.strip_prefix(PREFIX).unwrap_or(variable);
    OF_SCRIPTS.contains(&name)
        || OF_JVM.iter().any(|start| name.starts_with(start))
        || variable.ends_with("_OPTS")
        || super::identity::setting_of_command(variable).is_some()
        || CLUSTER_ID_VARIABLES.contains(&variable)
        || describes_service(variable, value)
}

/// Kubernetes sets these in every pod, for each service of the namespace whose name is `kafka` or begins with `kafka-`.
fn describes_service(variable: &str, value: &str) -> bool {
    const PROTOCOLS: [&str; 3] = ["TCP", "UDP", "SCTP"];
    let is_protocol = |word: &str| PROTOCOLS.iter().any(|one| one.eq_ignore_ascii_case(word));
    let words: Vec<&str> = variable.split('_').collect();
    let names_port = |three: &[&str]| matches!(three, ["PORT", number, protocol] if number.parse::<u16>().is_ok() && is_protocol(protocol));
    variable.ends_with("_SERVICE_HOST")
        || words.windows(2).any(|two| two == ["SERVICE", "PORT"])
        || words.windows(3).any(names_port)
        || variable.ends_with("_PORT")
            && value.split_once("://").is_some_and(|(scheme, _)| is_protocol(scheme))
}

/// The names in a value of `listeners`, in lower case, the longest first.
pub(super) fn listener_names(listeners: &str) -> Vec<String> {
    let name = |address: String| Some(address.split_once("://")?.0.to_lowercase());
    let mut names: Vec<String> = items(listeners).into_iter().filter_map(name).collect();
    names.sort_by_key(|name| std::cmp::Reverse(name.len()));
    names
}

/// Corrects the spelling of the listener and mechanism names in `key`. People write
/// `KAFKA_LISTENER_NAME_SASL_SSL_SCRAM_SHA_256_...` with single underscores, which Bitnami's image partly
/// accepts; a restriction that is set this way must not be lost.
pub(super) fn respell(key: String, listeners: &[String]) -> String {
    let Some(own) = key.strip_prefix(LISTENER_PREFIX) else { return key };
    let of_listener = |listener: &String| {
        let rest = strip_name(own, listener)?;
        let of_mechanism = Mechanism::ALL.iter().find_map(|mechanism| {
            let name = mechanism.name().to_lowercase();
            strip_name(rest, &name).map(|rest| format!("{name}.{rest}"))
        });
        let respelled = format!("{LISTENER_PREFIX}{listener}.{}", of_mechanism.as_deref().unwrap_or(rest));
        (is_known(&respelled) || super::security::secret_key(&respelled).is_some()).then_some(respelled)
    };
    listeners.iter().find_map(of_listener).unwrap_or(key)
}

/// Strips `name` and a dot from the start of `key`. The words of the name may be separated by `.`, `_` or `-`.
fn strip_name<'a>(key: &'a str, name: &str) -> Option<&'a str> {
    let (start, rest) = key.split_at_checked(name.len())?;
    let dotted = |text: &str| text.replace(['_', '-'], ".");
    rest.strip_prefix('.').filter(|_| dotted(start) == dotted(name))
}
