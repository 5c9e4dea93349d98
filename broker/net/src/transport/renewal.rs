//! A TLS configuration that is rebuilt when its keystore or truststore file changes.

use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::SystemTime;

use arc_swap::ArcSwap;
use rustls::pki_types::UnixTime;
use thalweg_config::{Store, TlsSettings};
use thalweg_security::client::TlsOptions;

use super::TlsError;
use super::fitness::{Fitness, Requirements};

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
    fitness: ArcSwap<Fitness>,
    required: Requirements,
    /// The modification times of the files that the current value was built from.
    written: Mutex<Vec<Option<SystemTime>>>,
    /// The files and the error of the last reload that has failed, which is logged only once.
    failed: Mutex<Option<(Vec<Option<SystemTime>>, String)>>,
}

impl<T, S: Stores> Reloadable<T, S> {
    /// Builds the first value.
    ///
    /// # Errors
    /// If it cannot be built. The message begins with `what`.
    pub(crate) fn new(
        what: String,
        settings: S,
        required: Requirements,
        make: fn(&S) -> Result<T, TlsError>,
    ) -> Result<Reloadable<T, S>, TlsError> {
        let written = Mutex::new(written(&settings));
        let made = make(&settings).map_err(|error| TlsError::Config(format!("{what}: {error}")))?;
        let fitness = ArcSwap::from_pointee(Fitness::of(settings.stores(), &required, UnixTime::now()));
        let (current, failed) = (ArcSwap::from_pointee(made), Mutex::default());
        Ok(Reloadable { what, settings, make, current, fitness, required, written, failed })
    }

    pub(crate) fn certificate(&self) -> Vec<u8> {
        self.fitness.load().certificate.clone()
    }

    pub(crate) fn current(&self) -> Arc<T> {
        self.current.load_full()
    }

    /// Reloads the files if they have changed. If they cannot be used, the current value stays, and the next call tries again: a
    /// repair of their permissions changes no modification time.
    pub(crate) fn refresh(&self) {
        let now = written(&self.settings);
        let mut known = self.written.lock().unwrap_or_else(PoisonError::into_inner);
        if *known == now {
            return;
        }
        match self.reload() {
            Ok((made, fitness)) => {
                *known = now;
                self.current.store(Arc::new(made));
                self.fitness.store(Arc::new(fitness));
                let files = Vec::from_iter(files(&self.settings).map(|path| path.display().to_string()));
                tracing::info!("{}: reloaded the TLS certificates in {}", self.what, files.join(", "));
            }
            Err(error) => {
                let failure = (now, error.to_string());
                let before =
                    self.failed.lock().unwrap_or_else(PoisonError::into_inner).replace(failure.clone());
                if before != Some(failure) {
                    tracing::error!(
                        event = "tls_reload_failed",
                        "{}: failed to reload the TLS certificates, so the old ones stay in use: {error}",
                        self.what
                    );
                }
            }
        }
    }

    fn reload(&self) -> Result<(T, Fitness), TlsError> {
        let made = (self.make)(&self.settings)?;
        let fitness = Fitness::of(self.settings.stores(), &self.required, UnixTime::now());
        self.fitness.load().check_successor(&fitness).map_err(TlsError::Config)?;
        Ok((made, fitness))
    }
}

fn files(settings: &impl Stores) -> impl Iterator<Item = &PathBuf> {
    settings.stores().into_iter().flatten().flat_map(|store| store.source.files())
}

fn written(settings: &impl Stores) -> Vec<Option<SystemTime>> {
    files(settings).map(|path| std::fs::metadata(path).and_then(|file| file.modified()).ok()).collect()
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    /// Settings without files, whose value can be built unless they are marked as unreadable.
    struct Flaky {
        is_unreadable: Cell<bool>,
        version: Cell<u32>,
    }

    impl Stores for Flaky {
        fn stores(&self) -> [Option<&Store>; 2] {
            [None, None]
        }
    }

    #[test]
    fn a_reload_that_has_failed_is_tried_again_although_the_files_are_not_written_again() {
        let make = |it: &Flaky| match it.is_unreadable.get() {
            true => Err(TlsError::Config("permission denied".to_owned())),
            false => Ok(it.version.get()),
        };
        let settings = Flaky { is_unreadable: Cell::new(false), version: Cell::new(1) };
        let value = Reloadable::new("test".to_owned(), settings, Requirements::default(), make).unwrap();
        value.written.lock().unwrap().push(Some(SystemTime::UNIX_EPOCH));
        value.settings.version.set(2);
        for (is_unreadable, version) in [(true, 1), (false, 2)] {
            value.settings.is_unreadable.set(is_unreadable);
            value.refresh();
            assert_eq!(*value.current(), version);
        }
    }
}
