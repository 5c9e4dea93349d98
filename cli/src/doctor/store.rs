//! Checks the object store of tiered storage: under the key prefix, it makes each kind of request that a broker or a restore does.

use bytes::Bytes;
use thalweg_config::BrokerConfig;
use thalweg_config::tiered::{Backend, TieredConfig};
use thalweg_tiered::layout::Objects;
use thalweg_tiered::store::{self, Store, StoreError, block_on};
use uuid::Uuid;

use super::Finding::{self, Advice, Fault, Good};

/// `config` has `remote.log.storage.system.enable=true`.
pub(super) fn check(config: &BrokerConfig) -> Vec<Finding> {
    let Some(tiered) = config.tiered.config() else {
        return vec![Fault(format!(
            "tiered storage cannot work: {}",
            config.tiered.why_not().unwrap_or_default()
        ))];
    };
    let place = describe(tiered);
    // `Objects` loads the key pairs.
    match store::open(tiered).and_then(|store| Objects::new(store, tiered)) {
        Ok(objects) => probe(&**objects.store(), &tiered.key_prefix, objects.part_bytes(), &place),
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

fn probe(store: &dyn Store, prefix: &str, part_bytes: usize, place: &str) -> Vec<Finding> {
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
    findings.extend(
        upload(store, &key, part_bytes).err().map(|error| fault("upload a segment in parts to", error)),
    );
    let unlisted = block_on(store.list(&key)).err();
    findings
        .extend(block_on(store.delete(&key)).err().map(|error| fault(&format!("delete {key} from"), error)));
    if findings.is_empty() {
        findings.push(Good(format!("tiered storage can write, read and delete objects in {place}")));
    }
    findings.extend(unlisted.map(|error| {
        Advice(format!("{place} cannot be listed, which `thalweg restore --from-store` needs: {error}"))
    }));
    // Reading the setting takes a permission that the broker does not need.
    if block_on(store.keeps_versions()) == Ok(true) {
        findings.push(Advice(format!(
            "{place} is versioned, so deleting segments frees no space. Suspend versioning, or add a lifecycle rule that expires \
             noncurrent versions and delete markers"
        )));
    }
    findings
}

/// Uploads one part of the full size, which a proxy or a quota may refuse, and a last one.
fn upload(store: &dyn Store, key: &str, part_bytes: usize) -> Result<(), StoreError> {
    let mut upload = block_on(store.start_upload(key))?;
    let parts = [vec![0; part_bytes], vec![0]];
    match parts.into_iter().try_for_each(|part| block_on(upload.put_part(vec![part.into()]))) {
        Ok(()) => block_on(upload.finish()),
        Err(error) => {
            let _reported_with_the_part = block_on(upload.abort());
            Err(error)
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use thalweg_tiered::store::{MemoryStore, Operation};

    use super::*;

    fn check_root(home: &Path, root: &Path) -> Vec<Finding> {
        let file = home.join("server.properties");
        let settings =
            "remote.log.storage.system.enable=true\nrsm.config.key.prefix=a-\nrsm.config.storage.root";
        std::fs::write(&file, format!("{settings}={}\n", root.display())).unwrap();
        check(&crate::storage::read_config(&file).unwrap())
    }

    #[test]
    fn a_store_that_works_has_no_fault_and_nothing_is_left_in_it() {
        let (home, root) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let findings = check_root(home.path(), root.path());
        assert!(matches!(findings[..], [Good(_)]), "{findings:?}");
        assert!(std::fs::read_dir(root.path()).unwrap().next().is_none());
    }

    #[test]
    fn a_store_that_takes_only_small_objects_is_a_fault() {
        let (store, mut writes) = (MemoryStore::default(), 0..);
        // The small object and the start of the upload come first.
        store.set_hook(move |operation, _, body| {
            match operation == Operation::Put && writes.next() == Some(2) {
                true => Err(StoreError::Failed("413".to_owned())),
                false => Ok(body),
            }
        });
        let findings = probe(&store, "", 1000, "the bucket");
        assert!(matches!(&findings[..], [Fault(text)] if text.contains("413")), "{findings:?}");
        assert!(store.keys().is_empty());
    }

    #[test]
    fn a_missing_store_is_a_fault_that_names_it() {
        let home = tempfile::tempdir().unwrap();
        let findings = check_root(home.path(), &home.path().join("mistyped"));
        assert!(matches!(&findings[..], [Fault(text)] if text.contains("mistyped")), "{findings:?}");
        assert!(!home.path().join("mistyped").exists());
    }
}
