use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;

use tempfile::tempdir;

use super::*;

fn store(root: &Path) -> Arc<dyn Store> {
    open(&TieredConfig::for_directory(root.to_owned())).unwrap()
}

fn is_empty(directory: &Path) -> bool {
    fs::read_dir(directory).unwrap().next().is_none()
}

#[test]
fn a_directory_follows_the_contract_and_is_left_empty() {
    let root = tempdir().unwrap();
    block_on(follows_the_contract(&*store(root.path())));
    assert!(is_empty(root.path()));
}

#[test]
fn a_root_that_has_vanished_fails_every_request_until_it_is_back() {
    let parent = tempdir().unwrap();
    let (root, away) = (parent.path().join("root"), parent.path().join("away"));
    fs::create_dir(&root).unwrap();
    let store = store(&root);
    block_on(store.put("t/0/a", pieces(&["kept"]))).unwrap();
    let unfinished = block_on(store.start_upload("t/0/b")).unwrap();
    fs::rename(&root, &away).unwrap();
    failure(block_on(unfinished.finish()));
    for is_file in [false, true] {
        if is_file {
            fs::write(&root, "").unwrap();
        }
        let messages = [
            failure(block_on(store.get("t/0/a", 9))),
            failure(block_on(store.get_range("t/0/a", 0..1))),
            failure(block_on(store.put("t/0/c", Vec::new()))),
            failure(block_on(store.start_upload("c"))),
            failure(block_on(store.delete("t/0/a"))),
            failure(block_on(store.list(""))),
        ];
        for message in messages {
            assert!(
                message.contains(root.to_str().unwrap()) && message.contains("rsm.config.storage.root"),
                "{message}"
            );
        }
        assert_eq!(root.exists(), is_file);
    }
    fs::remove_file(&root).unwrap();
    fs::rename(&away, &root).unwrap();
    assert_eq!(block_on(store.get("t/0/a", 9)).unwrap(), "kept");
    block_on(store.put("t/0/c", Vec::new())).unwrap();
}

#[test]
fn other_users_cannot_read_objects() {
    let root = tempdir().unwrap();
    block_on(store(root.path()).put("t/0/a", pieces(&["secret"]))).unwrap();
    let excess = ["t", "t/0", "t/0/a"].map(|name| root.path().join(name).metadata().unwrap().mode() & 0o027);
    assert_eq!(excess, [0; 3]);
}

#[test]
fn no_key_leaves_the_root() {
    let parent = tempdir().unwrap();
    let (root, outside) = (parent.path().join("root"), parent.path().join("outside"));
    fs::create_dir_all(root.join("a")).unwrap();
    fs::write(&outside, "kept").unwrap();
    let store = store(&root);
    for key in ["../outside", "a/../../outside", outside.to_str().unwrap(), "", ".", "a/"] {
        failure(block_on(store.get(key, 9)));
        failure(block_on(store.put(key, Vec::new())));
        failure(block_on(store.delete(key)));
    }
    assert_eq!(block_on(store.list("../")).unwrap(), []);
    assert_eq!(fs::read(outside).unwrap(), b"kept");
}

/// Such an upload failed with only the system's error, and so did its cleanup, for ever.
#[test]
fn a_name_that_is_too_long_is_refused_with_the_limit_and_its_upload_can_be_cleaned_up() {
    let root = tempdir().unwrap();
    let store = store(root.path());
    let key = |length| format!("{}-ASNFZ4mrze_7_7_-3LqYdg/0/a.log", "t".repeat(length));
    let message = failure(block_on(store.put(&key(233), Vec::new())));
    assert!(message.contains("232") && message.contains("rsm.config.key.prefix"), "{message}");
    assert!(matches!(block_on(store.get(&key(233), 9)), Err(StoreError::NotFound(_))));
    block_on(store.delete(&key(233))).unwrap();
    assert!(is_empty(root.path()));
    block_on(store.put(&key(232), Vec::new())).unwrap();
}

#[test]
fn an_abandoned_upload_leaves_nothing() {
    let root = tempdir().unwrap();
    let mut upload = block_on(store(root.path()).start_upload("t/0/a")).unwrap();
    block_on(upload.put_part(pieces(&["part"]))).unwrap();
    assert!(!is_empty(root.path()));
    drop(upload);
    eventually(|| is_empty(root.path()));
}

#[test]
fn deleting_an_object_removes_what_a_crash_left_of_it_and_ends_its_upload() {
    let root = tempdir().unwrap();
    let upload = block_on(store(root.path()).start_upload("t/0/a")).unwrap();
    block_on(store(root.path()).delete("t/0/a")).unwrap();
    assert!(is_empty(root.path()));
    failure(block_on(upload.finish()));
    assert!(is_empty(root.path()));
}

#[test]
fn pruning_does_not_disturb_writes_to_the_same_directory() {
    let root = tempdir().unwrap();
    let store = store(root.path());
    block_on(join_all(["t/0/a", "t/0/b", "t/1/c"].map(async |key| {
        for _ in 0..30 {
            store.put(key, pieces(&["x"])).await.unwrap();
            assert_eq!(store.get(key, 1).await.unwrap(), "x");
            store.delete(key).await.unwrap();
        }
    })));
    assert!(is_empty(root.path()));
}
