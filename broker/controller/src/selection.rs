//! Decides whether this broker is a member of a ZooKeeper or etcd cluster. Runs once, before the engine starts, and
//! writes nothing.
//!
//! A log directory keeps its mode: one with an embedded metadata log belongs to a standalone broker, and a
//! member's directory needs its ZooKeeper. Only if neither applies does `zookeeper.connect` decide. Kafka's
//! default `server.properties` names a ZooKeeper on this machine, so with new directories a local one that does
//! not come up in time is ignored. Directories with a cluster id never turn standalone by a timeout. `etcd.endpoints` is never ignored.

use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use thalweg_config::{BrokerConfig, ConfigError, ConnectString};
use thalweg_lifecycle::identity::SESSION_FILE;
use thalweg_lifecycle::{FatalError, Identity, Selection, SelectionInput, Selector};
use thalweg_metadata::METADATA_LOG;
use thalweg_node_store::RETRY_BACKOFF;

use crate::address::StoreAddress;
use crate::bounds::LOCAL_ZOOKEEPER_WAIT;
use crate::cluster::SessionStore;
use crate::config_check::{self, ETCD_MODE, MODE};
use crate::factory::ZooKeeperFactory;

const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// The ZooKeeper control plane, for the list of control planes.
pub const SELECTOR: Selector = Selector {
    modes: &[MODE, ETCD_MODE],
    keys: &[],
    claims: None,
    check: config_check::check,
    select,
    check_format: config_check::check_format,
};

/// Selects this control plane if the broker is to be a member of a ZooKeeper or etcd cluster.
///
/// # Errors
/// If the settings contradict the log directories, or the ZooKeeper login cannot be read.
fn select(input: SelectionInput<'_>) -> Result<Selection, FatalError> {
    let dirs = &input.identity.dirs;
    let mode = Mode::find(input.config, input.identity, || input.stop.is_requested());
    match mode.map_err(|error| FatalError::new(&error).with_event(error.event()))? {
        Mode::Standalone(reason) => Ok(Selection::Declined(reason)),
        Mode::Member(address, reason) => {
            // Check the login here, so that this error is reported before that of a listener which uses the
            // same broken JAAS file.
            address.sasl_login()?;
            let store = SessionStore::in_directory(&dirs[0]);
            Ok(Selection::Selected(Box::new(ZooKeeperFactory::new(address, store, reason))))
        }
    }
}

/// The selected mode, with the reason for it.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Mode {
    Standalone(String),
    Member(StoreAddress, String),
}

/// The settings contradict the log directories.
#[derive(Debug, thiserror::Error)]
enum ModeError {
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error(
        "{_0} is set, but {} holds the metadata of a standalone broker. `thalweg migrate` makes this broker the first member of a \
         cluster; any other new member needs empty log.dirs. To keep serving this data, set cluster.mode=standalone", _1.display()
    )]
    Embedded(&'static str, PathBuf),
    #[error(
        "{_0} is set, but {} has left its cluster by a start with cluster.mode=standalone. To rejoin, move {METADATA_LOG} out of \
         log.dirs, and start again. To stay standalone, set cluster.mode=standalone",
        _1.display()
    )]
    Left(&'static str, PathBuf),
    #[error(
        "{} belongs to a member of a ZooKeeper or etcd cluster, whose ACLs a standalone broker would lack, and \
         allow.everyone.if.no.acl.found=true would then allow everything. Move the metadata with `thalweg migrate --execute` first. \
         To leave without it, set allow.everyone.if.no.acl.found=false until you have created the ACLs again",
        _0.display()
    )]
    LeavesAcls(PathBuf),
    #[error(
        "{} belongs to a member of a ZooKeeper or etcd cluster, and zookeeper.connect is not set, nor etcd.endpoints. Set the one \
         that names that cluster's store. To leave the cluster for good with this broker's replicas, but without topic settings and \
         ACLs, set cluster.mode=standalone",
        _0.display()
    )]
    Member(PathBuf),
    #[error(
        "no ZooKeeper listens at zookeeper.connect after {} ms (zookeeper.connection.timeout.ms), and authorizer.class.name is \
         set: a standalone broker would not have the ACLs that are in ZooKeeper. Start ZooKeeper, or set cluster.mode=standalone to \
         start standalone without ACLs", _0.as_millis()
    )]
    Authorizer(Duration),
    #[error(
        "no ZooKeeper listens at zookeeper.connect after {} ms (zookeeper.connection.timeout.ms), and log.dirs may belong to its \
         cluster. Start ZooKeeper, and then this broker. To serve this data without that cluster, and without the topic settings and \
         ACLs that are in ZooKeeper, add the line cluster.mode=standalone", _0.as_millis()
    )]
    ZooKeeperAbsent(Duration),
}

impl ModeError {
    /// The event code of the log line that reports this error, if it has one.
    fn event(&self) -> Option<&'static str> {
        match self {
            Self::Member(_) => Some("zookeeper_connect_missing"),
            Self::ZooKeeperAbsent(_) => Some("zookeeper_absent"),
            Self::Authorizer(_) | Self::LeavesAcls(_) => Some("acls_unavailable"),
            _ => None,
        }
    }
}

impl Mode {
    /// Decides the mode. May wait for a ZooKeeper on this machine; if
    /// `is_stopping` ends that wait, the result is meaningless.
    ///
    /// # Errors
    /// [`ModeError`].
    fn find(
        config: &BrokerConfig,
        identity: &Identity,
        is_stopping: impl Fn() -> bool,
    ) -> Result<Mode, ModeError> {
        Mode::decide(config, identity, |zookeeper, limit| starts_listening(zookeeper, limit, is_stopping))
    }

    fn decide(
        config: &BrokerConfig,
        identity: &Identity,
        starts_listening: impl FnOnce(&ConnectString, Duration) -> bool,
    ) -> Result<Mode, ModeError> {
        let dirs = &identity.dirs;
        let standalone = |why: &str| Ok(Mode::Standalone(why.to_owned()));
        let embedded = dirs.iter().find(|dir| dir.join(METADATA_LOG).is_dir());
        let of_member = dirs.iter().find(|dir| dir.join(SESSION_FILE).is_file());
        if config_check::is_ruled_out(config) {
            of_member.filter(|_| embedded.is_none()).map_or(Ok(()), |dir| check_leaving(config, dir))?;
            return standalone(&format!("cluster.mode={}", config.cluster.mode));
        }
        let is_embedded = |setting, dir: &PathBuf| match of_member {
            Some(_) => Err(ModeError::Left(setting, dir.clone())),
            None => Err(ModeError::Embedded(setting, dir.clone())),
        };
        let Some(address) = config_check::store_address(config)? else {
            return match (embedded, of_member) {
                (None, Some(dir)) => Err(ModeError::Member(dir.clone())),
                _ => standalone("zookeeper.connect is not set"),
            };
        };
        let member = |why: &str| Ok(Mode::Member(address.clone(), why.to_owned()));
        let zookeeper = match (&address, embedded) {
            (StoreAddress::ZooKeeper(zookeeper), _) => zookeeper,
            (StoreAddress::Etcd(_), None) => return member("etcd.endpoints is set"),
            (StoreAddress::Etcd(_), Some(dir)) => return is_embedded("etcd.endpoints", dir),
        };
        let limit = config.cluster.connection_timeout.unwrap_or(LOCAL_ZOOKEEPER_WAIT);
        // A directory that is offline may have the cluster id.
        let is_new = identity.stored.is_empty() && dirs.len() == config.log_dirs.len();
        match (config.cluster.mode.as_str(), embedded) {
            (MODE, Some(dir)) => is_embedded("cluster.mode=zookeeper", dir),
            (MODE, None) => member("cluster.mode=zookeeper"),
            (_, Some(_)) => standalone(
                "log.dirs hold the metadata of a standalone broker, so zookeeper.connect has no effect",
            ),
            (_, None) if of_member.is_some() => member("log.dirs belong to a cluster member"),
            (_, None) if !zookeeper.is_local() || starts_listening(zookeeper, limit) => {
                member("zookeeper.connect is set")
            }
            (_, None) if config.authorizer.is_some() => Err(ModeError::Authorizer(limit)),
            (_, None) if !is_new => Err(ModeError::ZooKeeperAbsent(limit)),
            (_, None) => {
                tracing::warn!(
                    event = "standalone_fallback",
                    "No ZooKeeper has come up within {limit:?}. Starting standalone, because log.dirs are new. \
                     These log.dirs stay standalone at later starts. Set cluster.mode=zookeeper to \
                     prevent this fallback."
                );
                standalone("zookeeper.connect names this machine, where no ZooKeeper listens")
            }
        }
    }
}

/// For the first standalone start on a member's directory that no migration has prepared.
fn check_leaving(config: &BrokerConfig, dir: &Path) -> Result<(), ModeError> {
    if config.authorizer.as_ref().is_some_and(|authorizer| authorizer.allows_without_acl) {
        return Err(ModeError::LeavesAcls(dir.to_owned()));
    }
    tracing::warn!(
        event = "cluster_left",
        "{} belongs to a cluster member, so this broker leaves that cluster without its topic settings, ACLs and users. To keep \
         them, stop the broker, move {METADATA_LOG} out of log.dirs, and run `thalweg migrate`.",
        dir.display()
    );
    Ok(())
}

/// Whether a server accepts a connection within `limit`. Also true once `is_stopping`, so that an interrupted
/// wait does not select standalone mode.
fn starts_listening(zookeeper: &ConnectString, limit: Duration, is_stopping: impl Fn() -> bool) -> bool {
    let began = Instant::now();
    if listens(zookeeper) {
        return true;
    }
    tracing::info!(
        event = "zookeeper_wait",
        "zookeeper.connect names this machine, where no ZooKeeper listens yet. Waiting up to {limit:?} \
         (zookeeper.connection.timeout.ms). To start standalone without this wait, remove zookeeper.connect or set cluster.mode=standalone"
    );
    while began.elapsed() < limit {
        std::thread::sleep(RETRY_BACKOFF);
        if is_stopping() || listens(zookeeper) {
            return true;
        }
    }
    false
}

/// Whether any of the servers accepts a connection.
fn listens(zookeeper: &ConnectString) -> bool {
    let addresses = |(host, port): &(String, u16)| (host.as_str(), *port).to_socket_addrs();
    let mut addresses = zookeeper.servers.iter().filter_map(|server| addresses(server).ok()).flatten();
    addresses.any(|address: SocketAddr| TcpStream::connect_timeout(&address, PROBE_TIMEOUT).is_ok())
}

#[cfg(test)]
mod tests {
    use std::cell::OnceCell;
    use std::net::TcpListener;

    use super::*;
    use thalweg_config::resolve;

    const LOCAL: (&str, &str) = ("zookeeper.connect", "localhost:2181");
    const STANDALONE: (&str, &str) = ("cluster.mode", "standalone");
    const EMBEDDED: &str = "__cluster_metadata-0/00000000000000000000.log";

    /// The mode that is selected with these settings, in a directory with these files.
    fn mode(settings: &[(&str, &str)], files: &[&str], starts_listening: bool) -> String {
        let dir = tempfile::tempdir().unwrap();
        for file in files.iter().map(|file| dir.path().join(file)) {
            std::fs::create_dir_all(file.parent().unwrap()).unwrap();
            std::fs::write(file, "version=0\nbroker.id=1\ncluster.id=AAAAAAAAAAAAAAAAAAAAAQ\n").unwrap();
        }
        let config = resolve(settings.iter().copied().collect(), 1).unwrap().0;
        let identity = thalweg_lifecycle::identity::read(&config, &[dir.path().to_owned()]).unwrap();
        match Mode::decide(&config, &identity, |_, _| starts_listening) {
            Ok(Mode::Standalone(why)) => format!("standalone: {why}"),
            Ok(Mode::Member(_, why)) => format!("member: {why}"),
            Err(error) => format!("refused: {error:?}"),
        }
    }

    #[test]
    fn a_log_directory_keeps_its_mode() {
        let far = ("zookeeper.connect", "zoo1:2181,zoo2:2181/kafka");
        for listens in [false, true] {
            assert!(mode(&[], &[], listens).starts_with("standalone: zookeeper.connect is not set"));
            assert!(mode(&[far], &[EMBEDDED], listens).starts_with("standalone: log.dirs hold"));
            assert!(mode(&[LOCAL], &[SESSION_FILE], listens).starts_with("member: log.dirs belong"));
            assert!(mode(&[far], &[], listens).starts_with("member: zookeeper.connect"));
        }
        assert!(mode(&[LOCAL], &[], false).starts_with("standalone: zookeeper.connect names this machine"));
        assert!(mode(&[LOCAL], &[], true).starts_with("member: zookeeper.connect is set"));
    }

    /// A Kafka broker was replaced, and its machine rebooted. ZooKeeper was slow to start, and the broker acknowledged records
    /// standalone that its cluster never got.
    #[test]
    fn a_directory_with_a_cluster_id_never_turns_standalone_by_a_timeout() {
        let (kafkas, timeout) = (["meta.properties"], ("zookeeper.connection.timeout.ms", "18000"));
        assert!(mode(&[LOCAL, timeout], &kafkas, false).starts_with("refused: ZooKeeperAbsent"));
        assert!(mode(&[LOCAL], &kafkas, false).starts_with("refused: ZooKeeperAbsent"));
        assert!(mode(&[LOCAL, timeout], &kafkas, true).starts_with("member: "));
        assert!(mode(&[LOCAL, timeout, STANDALONE], &kafkas, false).starts_with("standalone: "));
        assert!(mode(&[LOCAL, timeout], &[], false).starts_with("standalone: "));
        let one_is_offline = ("log.dirs", "/a,/b");
        assert!(mode(&[LOCAL, timeout, one_is_offline], &[], false).starts_with("refused: ZooKeeperAbsent"));
    }

    #[test]
    fn cluster_mode_overrides_the_detection_but_not_an_embedded_metadata_log() {
        let zookeeper = ("cluster.mode", "zookeeper");
        assert!(mode(&[LOCAL, zookeeper], &[], false).starts_with("member: cluster.mode"));
        assert!(mode(&[LOCAL, STANDALONE], &[SESSION_FILE], true).starts_with("standalone: cluster.mode"));
        assert!(mode(&[LOCAL, zookeeper], &[EMBEDDED], true).starts_with("refused: Embedded"));
    }

    #[test]
    fn a_members_directory_needs_zookeeper_connect_until_it_has_been_made_standalone() {
        assert!(mode(&[], &[SESSION_FILE], false).starts_with("refused: Member"));
        assert!(mode(&[STANDALONE], &[SESSION_FILE], false).starts_with("standalone: "));
        assert!(mode(&[], &[SESSION_FILE, EMBEDDED], false).starts_with("standalone: "));
    }

    /// A refused `thalweg migrate` was overlooked, and the new file let a denied client write.
    #[test]
    fn a_member_does_not_become_a_standalone_broker_that_allows_everything() {
        let authorizer = ("authorizer.class.name", "kafka.security.authorizer.AclAuthorizer");
        let open = [STANDALONE, authorizer, ("allow.everyone.if.no.acl.found", "true")];
        assert!(mode(&open, &[SESSION_FILE], false).starts_with("refused: LeavesAcls"));
        assert!(mode(&open[..2], &[SESSION_FILE], false).starts_with("standalone: "));
        for files in [&[][..], &[SESSION_FILE, EMBEDDED]] {
            assert!(mode(&open, files, false).starts_with("standalone: "));
        }
    }

    #[test]
    fn a_member_that_has_left_without_a_migration_is_told_how_to_rejoin() {
        let etcd = ("etcd.endpoints", "localhost:2379");
        assert!(mode(&[etcd], &[SESSION_FILE, EMBEDDED], false).starts_with("refused: Left"));
    }

    #[test]
    fn etcd_endpoints_never_falls_back_to_standalone() {
        let etcd = ("etcd.endpoints", "localhost:2379");
        assert!(mode(&[etcd], &[], false).starts_with("member: etcd.endpoints"));
        assert!(mode(&[etcd], &[EMBEDDED], false).starts_with("refused: Embedded"));
        assert!(mode(&[etcd, LOCAL], &[], true).contains("are both set"));
        assert!(
            mode(&[etcd, LOCAL, ("cluster.mode", "etcd")], &[], true).starts_with("member: etcd.endpoints")
        );
        assert!(mode(&[etcd, ("zookeeper.set.acl", "true")], &[], true).contains("does not apply to etcd"));
    }

    #[test]
    fn a_broker_with_an_authorizer_does_not_fall_back_to_standalone() {
        let authorizer = ("authorizer.class.name", "kafka.security.authorizer.AclAuthorizer");
        assert!(mode(&[LOCAL, authorizer], &[], false).starts_with("refused: Authorizer"));
        assert!(mode(&[LOCAL, authorizer, STANDALONE], &[], false).starts_with("standalone: "));
    }

    #[test]
    fn a_zookeeper_that_begins_to_listen_during_the_wait_is_found() {
        let address = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        let zookeeper = ConnectString::parse(&address.to_string()).unwrap();
        assert!(!starts_listening(&zookeeper, Duration::from_millis(1), || false));
        let late = OnceCell::new();
        let start_late = || {
            late.get_or_init(|| TcpListener::bind(address).unwrap());
            false
        };
        assert!(starts_listening(&zookeeper, Duration::from_secs(60), start_late));
    }
}
