//! What all connections to one etcd share: its addresses, its identity, the certificates and the token.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;

use rustls::ClientConfig;
use thalweg_config::EtcdConfig;
use thalweg_engine_core::reactor::Io;
use thalweg_runtime::run_blocking;
use thalweg_security::client::{SettingError, TlsOptions};

use crate::bounds::KEY_STORE_TIMEOUT;
use crate::error::Failure;
use crate::names::Name;

/// The result of the last login.
#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) enum Token {
    #[default]
    Missing,
    /// etcd has not enabled authentication.
    Needless,
    Granted(String),
}

pub(crate) struct Endpoints {
    pub io: Io,
    pub config: EtcdConfig,
    pub names: Vec<Rc<Name>>,
    tls: RefCell<Option<Arc<ClientConfig>>>,
    /// Every member of one etcd cluster accepts it.
    pub token: Rc<RefCell<Token>>,
    /// The id of the etcd cluster that the [survey](crate::survey) has chosen. No response from another one is believed.
    pub etcd_id: Cell<Option<u64>>,
    /// The addresses at which another etcd cluster has responded, each with its token there. That is kept because each login to a
    /// restored etcd lowers the [gauge](crate::gauge).
    pub strays: RefCell<BTreeMap<SocketAddr, Token>>,
}

impl Endpoints {
    pub(crate) fn new(io: &Io, config: &EtcdConfig) -> Result<Endpoints, SettingError> {
        Ok(Endpoints {
            io: io.clone(),
            config: config.clone(),
            names: config.endpoints.iter().map(|(host, port)| Name::new(io, host, *port)).collect(),
            tls: RefCell::new(config.tls.as_ref().map(TlsOptions::config).transpose()?.map(Arc::new)),
            token: Rc::default(),
            etcd_id: Cell::new(None),
            strays: RefCell::default(),
        })
    }

    pub(crate) fn tls(&self) -> Option<Arc<ClientConfig>> {
        self.tls.borrow().clone()
    }

    /// Reads the key store and the trust store again, which may have been renewed. After a failure the previous ones stay.
    pub(crate) async fn reload_certificates(&self) -> Result<(), Failure> {
        let Some(options) = self.config.tls.clone() else { return Ok(()) };
        let reading = run_blocking("etcd-keys", move || options.config().map_err(|error| error.to_string()));
        let read = match self.io.timeout(KEY_STORE_TIMEOUT, reading).await {
            Ok(read) => read.unwrap_or_else(|error| Err(error.to_string())),
            Err(_elapsed) => Err(format!("reading takes longer than {KEY_STORE_TIMEOUT:?}")),
        };
        self.tls.replace(Some(Arc::new(read.map_err(Failure::KeyStore)?)));
        Ok(())
    }

    /// Whether there is a login, and etcd has not asked for it.
    pub(crate) fn is_login_unused(&self) -> bool {
        *self.token.borrow() == Token::Needless
    }
}
