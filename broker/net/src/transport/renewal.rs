//! A TLS configuration that is rebuilt when its keystore or truststore file changes.

use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::SystemTime;

use arc_swap::ArcSwap;
use thalweg_config::{Store, StoreSource, TlsSettings};
use thalweg_security::client::TlsOptions;
use thalweg_security::keystore;

use super::TlsError;

/// The TLS settings of either side of a connection.
pub(crate) trait Stores {
    /// The keystore and the truststore.
    fn stores(&self) -> [Option<&Store>; 2];
}

impl Stores for TlsSettings {
    fn stores(&self) -> [Option<&Store>; 2] {
        [Some(&self.keystore), self.truststore.as_ref()]
    }
}

impl Stores for TlsOptions {
    fn stores(&self) -> [Option<&Store>; 2] {
        [self.keystore.as_ref(), self.truststore.as_ref()]
    }
}

/// A value that is built from TLS settings and reloaded with their files.
pub(crate) struct Reloadable<T, S = TlsSettings> {
    /// Names the user of this value in log lines.
    what: String,
    pub settings: S,
    make: fn(&S) -> Result<T, TlsError>,
    current: ArcSwap<T>,
    /// The keystore's certificate at load time. The file may have been overwritten since.
    certificate: ArcSwap<Vec<u8>>,
    /// The modification times of the files that the current value was built from.
    written: Mutex<Vec<Option<SystemTime>>>,
}

impl<T, S: Stores> Reloadable<T, S> {
    /// Builds the first value.
    ///
    /// # Errors
    /// If it cannot be built. The message begins with `what`.
    pub(crate) fn new(
        what: String,
        settings: S,
        make: fn(&S) -> Result<T, TlsError>,
    ) -> Result<Reloadable<T, S>, TlsError> {
        let written = Mutex::new(written(&settings));
        let made = make(&settings).map_err(|error| TlsError::Config(format!("{what}: {error}")))?;
        let certificate = ArcSwap::new(certificate(&settings));
        Ok(Reloadable { what, settings, make, current: ArcSwap::from_pointee(made), certificate, written })
    }

    pub(crate) fn certificate(&self) -> Arc<Vec<u8>> {
        self.certificate.load_full()
    }

    pub(crate) fn current(&self) -> Arc<T> {
        self.current.load_full()
    }

    /// Reloads the files if they have changed. If they cannot be used, the current value stays.
    pub(crate) fn refresh(&self) {
        let now = written(&self.settings);
        let mut known = self.written.lock().unwrap_or_else(PoisonError::into_inner);
        if *known == now {
            return;
        }
        *known = now;
        match (self.make)(&self.settings) {
            Ok(made) => {
                self.current.store(Arc::new(made));
                self.certificate.store(certificate(&self.settings));
                tracing::info!("{}: reloaded the TLS certificates", self.what);
            }
            Err(error) => tracing::error!(
                event = "tls_reload_failed",
                "{}: failed to reload the TLS certificates, so the old ones stay in use: {error}",
                self.what
            ),
        }
    }
}

/// The keystore's leaf certificate in DER. Empty if it cannot be read.
fn certificate(settings: &impl Stores) -> Arc<Vec<u8>> {
    let [keystore, _] = settings.stores();
    let identity = keystore.and_then(|store| keystore::identity(store).ok());
    Arc::new(identity.and_then(|identity| Some(identity.chain.first()?.to_vec())).unwrap_or_default())
}

fn written(settings: &impl Stores) -> Vec<Option<SystemTime>> {
    let path = |store: &Store| match &store.source {
        StoreSource::File(path) => Some(path.clone()),
        StoreSource::Text(_) => None,
    };
    let stores = settings.stores().into_iter().flatten();
    let written = |path: PathBuf| std::fs::metadata(path).and_then(|file| file.modified()).ok();
    stores.filter_map(path).map(written).collect()
}
