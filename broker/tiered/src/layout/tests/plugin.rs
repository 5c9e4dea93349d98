//! Compares with the objects that Aiven's plugin wrote.

use serde_json::Value;

use super::*;

fn plugin_config(mode: &str) -> TieredConfig {
    TieredConfig { key_prefix: format!("{mode}-"), custom_metadata: ALL_FIELDS, ..config(mode) }
}

fn has_transactions(mode: &str) -> bool {
    matches!(mode, "plain" | "both")
}

fn listed(mode: &str) -> RemoteSegment {
    let custom = Some(fixture(&format!("{mode}.custom")));
    RemoteSegment { custom, is_transaction_index_empty: !has_transactions(mode), ..segment(2500) }
}

fn insert(store: &MemoryStore, mode: &str) {
    for (suffix, file) in
        [(name::LOG, ".chunks"), (name::INDEXES, ".indexes"), (name::MANIFEST, ".rsm-manifest")]
    {
        store.insert(&format!("{mode}-{MAIN_KEY}{suffix}"), fixture(&format!("{mode}{file}")));
    }
}

#[test]
fn what_the_plugin_wrote_is_read_scanned_and_deleted() {
    for mode in MODES {
        let (store, objects) = open(&plugin_config(mode));
        insert(&store, mode);
        assert_eq!(
            read_all(&objects, &listed(mode)).unwrap(),
            intact(2500, has_transactions(mode)),
            "{mode}"
        );
        assert_eq!(
            block_on(objects.scan()).unwrap(),
            Scan { segments: vec![listed(mode)], ..Scan::default() }
        );
        block_on(objects.delete(&listed(mode))).unwrap();
        assert!(store.keys().is_empty());
    }
}

#[test]
fn an_upload_equals_that_of_the_plugin_but_for_random_keys_frames_and_checksums() {
    for mode in MODES {
        let (store, objects) = open(&plugin_config(mode));
        let source = &mut Steps(content(2500, 0), 700);
        let custom =
            block_on(objects.upload(&listed(mode), &indexes(has_transactions(mode)), source)).unwrap();
        let ours = |suffix| store.object(&format!("{mode}-{MAIN_KEY}{suffix}")).unwrap();
        let comparable = |json: Bytes| {
            let mut json: Value = serde_json::from_slice(&json).unwrap();
            for pointer in ["/encryption/dataKey", "/encryption/aad", "/chunkIndex/transformedChunks"] {
                json.pointer_mut(pointer).map(Value::take);
            }
            json
        };
        let mut manifest = comparable(ours(name::MANIFEST));
        let checksums =
            manifest["remoteLogSegmentMetadata"].as_object_mut().unwrap().remove("thalwegChecksums");
        assert_eq!(checksums.is_none(), matches!(mode, "encrypted" | "both"), "{mode}");
        assert_eq!(manifest, comparable(fixture(&format!("{mode}.rsm-manifest"))));
        if mode == "plain" {
            let crc = thalweg_protocol::checksum::crc32c_append(0, &content(2500, 0));
            let added = format!(r#","thalwegChecksums":{{"blockSize":2097152,"crc32c":[{crc}]}}"#);
            let text = String::from_utf8(ours(name::MANIFEST).into()).unwrap();
            assert_eq!(text.replace(&added, ""), fixture("plain.rsm-manifest"));
            assert_eq!(
                (ours(name::LOG), ours(name::INDEXES)),
                (fixture("plain.chunks"), fixture("plain.indexes"))
            );
            let mut expected = Custom::decode(&listed(mode).custom.unwrap()).unwrap();
            expected.remote_size = expected.remote_size.map(|size| size + added.len() as i64);
            assert_eq!(custom, expected.encode());
        }
        if mode == "compressed" {
            assert_eq!(zstd::zstd_safe::get_frame_content_size(&ours(name::LOG)).unwrap(), Some(1000));
        }
    }
}

#[test]
fn custom_metadata_finds_and_deletes_the_objects_after_a_change_of_the_prefix() {
    let (store, objects) = open(&TieredConfig { key_prefix: "new/".to_owned(), ..config("plain") });
    insert(&store, "plain");
    assert!(matches!(read_all(&objects, &segment(2500)), Err(ObjectError::Store(StoreError::NotFound(_)))));
    assert_eq!(read_all(&objects, &listed("plain")).unwrap(), intact(2500, true));
    block_on(objects.delete(&listed("plain"))).unwrap();
    assert!(store.keys().is_empty());
}

#[test]
fn a_manifest_without_a_description_is_read_but_cannot_be_restored() {
    let (store, objects) = open(&plugin_config("plain"));
    insert(&store, "plain");
    let mut json: Value = serde_json::from_slice(&fixture("plain.rsm-manifest")).unwrap();
    json.as_object_mut().unwrap().remove("remoteLogSegmentMetadata").unwrap();
    store.insert(&format!("plain-{MAIN_KEY}{}", name::MANIFEST), json.to_string());
    assert_eq!(read_all(&objects, &listed("plain")).unwrap(), intact(2500, true));
    let scan = block_on(objects.scan()).unwrap();
    assert_eq!((scan.segments.len(), scan.problems.len()), (0, 1));
}

#[test]
fn chunk_sizes_are_packed_as_the_plugin_does() {
    assert_eq!(chunk_sizes::pack(&[]), [0; 4]);
    assert_eq!(chunk_sizes::pack(&[258]), [0, 0, 0, 1, 0, 0, 1, 2]);
    assert_eq!(chunk_sizes::pack(&[9, 2]), [0, 0, 0, 2, 0, 0, 0, 9, 1, 0, 0, 0, 0, 2]);
    assert_eq!(chunk_sizes::pack(&[265, 9, 2]), [0, 0, 0, 3, 0, 0, 0, 9, 2, 1, 0, 0, 0, 0, 0, 0, 2]);
    assert_eq!(chunk_sizes::decode("KLUv/SAPeQAAAAAAAwAAAKsBBgAAAABl", 3).unwrap(), [177, 171, 101]);
}
