//! What is made of a listener's keys and certificates, and made anew when their files change.

use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::SystemTime;

use arc_swap::ArcSwap;
use thalweg_config::{Store, StoreSource, TlsSettings};
use thalweg_security::keystore;

use super::TlsError;

/// See the module.
pub(crate) struct Renewed<T> {
    /// For whom it is, in the log.
    what: String,
    pub settings: TlsSettings,
    make: fn(&TlsSettings) -> Result<T, TlsError>,
    current: ArcSwap<T>,
    /// The keystore's own, as it was then: the file may have been overwritten since.
    certificate: ArcSwap<Vec<u8>>,
    /// When the files were written that it was made of.
    written: Mutex<Vec<Option<SystemTime>>>,
}

impl<T> Renewed<T> {
    /// # Errors
    /// Why it cannot be made, beginning with `what`.
    pub fn new(
        what: String,
        settings: TlsSettings,
        make: fn(&TlsSettings) -> Result<T, TlsError>,
    ) -> Result<Renewed<T>, TlsError> {
        let written = Mutex::new(written(&settings));
        let made = make(&settings).map_err(|error| TlsError::Config(format!("{what}: {error}")))?;
        let certificate = ArcSwap::new(certificate(&settings));
        Ok(Renewed { what, settings, make, current: ArcSwap::from_pointee(made), certificate, written })
    }

    pub fn certificate(&self) -> Arc<Vec<u8>> {
        self.certificate.load_full()
    }

    pub fn current(&self) -> Arc<T> {
        self.current.load_full()
    }

    /// Takes up files that were written since. What cannot be used changes nothing.
    pub fn refresh(&self) {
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
                tracing::info!("{}: new certificates are in use", self.what);
            }
            Err(error) => tracing::error!(
                "{}: the new certificates cannot be used, and the old ones stay: {error}",
                self.what
            ),
        }
    }
}

/// Empty if it cannot be read.
fn certificate(settings: &TlsSettings) -> Arc<Vec<u8>> {
    let identity = keystore::identity(&settings.keystore).ok();
    Arc::new(identity.and_then(|identity| Some(identity.chain.first()?.to_vec())).unwrap_or_default())
}

fn written(settings: &TlsSettings) -> Vec<Option<SystemTime>> {
    let path = |store: &Store| match &store.source {
        StoreSource::File(path) => Some(path.clone()),
        StoreSource::Text(_) => None,
    };
    let stores = std::iter::once(&settings.keystore).chain(&settings.truststore);
    let written = |path: PathBuf| std::fs::metadata(path).and_then(|file| file.modified()).ok();
    stores.filter_map(path).map(written).collect()
}
