//! Checks the object store of tiered storage: it writes, reads, lists and deletes one object under the key prefix.

use std::path::Path;

use bytes::Bytes;
use thalweg_config::tiered::{Backend, TieredConfig};
use thalweg_tiered::layout::Objects;
use thalweg_tiered::store::{self, Store, StoreError, block_on};
use uuid::Uuid;

use super::Finding::{self, Advice, Fault, Good, Unknown};

/// `file` is the configuration of a broker with `remote.log.storage.system.enable=true`.
pub(super) fn check(file: &Path) -> Vec<Finding> {
    let config = match crate::storage::read_config(file) {
        Ok(config) => config,
        Err(failure) => return vec![Unknown(format!("tiered storage was not checked: {}", failure.text()))],
    };
    let Some(tiered) = config.tiered.config() else {
        return vec![Fault(format!(
            "tiered storage cannot work: {}",
            config.tiered.why_not().unwrap_or_default()
        ))];
    };
    let place = describe(tiered);
    // `Objects` loads the key pairs.
    match store::open(tiered).and_then(|store| Objects::new(store, tiered)) {
        Ok(objects) => probe(&**objects.store(), &tiered.key_prefix, &place),
        Err(why) => vec![Fault(format!("tiered storage cannot use {place}: {why}"))],
    }
}

/// Names the bucket or the directory, with the key prefix.
pub(crate) fn describe(config: &TieredConfig) -> String {
    let store = match &config.backend {
        Backend::Directory(root) => format!("the directory {}", root.display()),
        Backend::S3(s3) => format!("the bucket {}", s3.bucket),
    };
    match config.key_prefix.as_str() {
        "" => store,
        prefix => format!("{store} with the key prefix {prefix}"),
    }
}

fn probe(store: &dyn Store, prefix: &str, place: &str) -> Vec<Finding> {
    let key = format!("{prefix}thalweg-doctor.{}", Uuid::new_v4().simple());
    let content = Bytes::from(key.clone());
    let fault =
        |action: &str, error: StoreError| Fault(format!("tiered storage cannot {action} {place}: {error}"));
    if let Err(error) = block_on(store.put(&key, vec![content.clone()])) {
        return vec![fault("write to", error)];
    }
    let mut findings = Vec::new();
    // The broker reads records by range, which a server or proxy may lack.
    match block_on(store.get_range(&key, 1..content.len() as u64)) {
        Ok(read) if read == content[1..] => (),
        Ok(_) => findings.push(Fault(format!("{place} has returned other bytes than were written to {key}"))),
        Err(error) => findings.push(fault("read from", error)),
    }
    let unlisted = block_on(store.list(&key)).err();
    findings
        .extend(block_on(store.delete(&key)).err().map(|error| fault(&format!("delete {key} from"), error)));
    if findings.is_empty() {
        findings.push(Good(format!("tiered storage can write, read and delete objects in {place}")));
    }
    findings.extend(unlisted.map(|error| {
        Advice(format!("{place} cannot be listed, which `thalweg restore --from-store` needs: {error}"))
    }));
    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check_root(home: &Path, root: &Path) -> Vec<Finding> {
        let file = home.join("server.properties");
        let settings =
            "remote.log.storage.system.enable=true\nrsm.config.key.prefix=a-\nrsm.config.storage.root";
        std::fs::write(&file, format!("{settings}={}\n", root.display())).unwrap();
        check(&file)
    }

    #[test]
    fn a_store_that_works_has_no_fault_and_nothing_is_left_in_it() {
        let (home, root) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let findings = check_root(home.path(), root.path());
        assert!(matches!(findings[..], [Good(_)]), "{findings:?}");
        assert!(std::fs::read_dir(root.path()).unwrap().next().is_none());
    }

    #[test]
    fn a_missing_store_is_a_fault_that_names_it() {
        let home = tempfile::tempdir().unwrap();
        let findings = check_root(home.path(), &home.path().join("mistyped"));
        assert!(matches!(&findings[..], [Fault(text)] if text.contains("mistyped")), "{findings:?}");
        assert!(!home.path().join("mistyped").exists());
    }
}
