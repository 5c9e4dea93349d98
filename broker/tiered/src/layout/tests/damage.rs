use serde_json::{Value, json};

use super::*;

fn object(suffix: &str) -> String {
    format!("{MAIN_KEY}{suffix}")
}

fn edited(json: &[u8], pointer: &str, value: Value) -> Vec<u8> {
    let mut json: Value = serde_json::from_slice(json).unwrap();
    let (parent, field) = pointer.rsplit_once('/').unwrap();
    json.pointer_mut(parent).unwrap()[field] = value;
    json.to_string().into()
}

#[test]
fn a_manifest_that_contradicts_itself_or_the_list_is_refused() {
    let sizes = |sizes: &[u32]| json!(chunk_sizes::encode(sizes).unwrap());
    let cases = [
        ("plain", "/version", json!("2")),
        ("plain", "/cipher", json!("new")),
        ("plain", "/compression", json!(true)),
        ("plain", "/encryption", json!({"dataKey": "first:AA==", "aad": ""})),
        ("plain", "/chunkIndex/type", json!("sparse")),
        ("plain", "/chunkIndex/originalChunkSize", json!(0)),
        ("plain", "/chunkIndex/originalFileSize", json!(3500)),
        ("plain", "/chunkIndex/transformedChunkSize", json!(1001)),
        ("plain", "/chunkIndex/finalTransformedChunkSize", json!(499)),
        ("plain", "/segmentIndexes/offset/size", json!(-1)),
        ("plain", "/segmentIndexes/leaderEpoch/position", json!(0)),
        ("plain", "/segmentIndexes/transaction/size", json!(bounds::INDEX_BYTES_MAX + 1)),
        ("plain", "/remoteLogSegmentMetadata/startOffset", json!(101)),
        ("plain", "/remoteLogSegmentMetadata/endOffset", json!(198)),
        ("plain", "/remoteLogSegmentMetadata/remoteLogSegmentId/id", json!("AAAAAAAAEREAAAAAAAAiJg")),
        (
            "plain",
            "/remoteLogSegmentMetadata/remoteLogSegmentId/topicIdPartition/topicPartition/partition",
            json!(4),
        ),
        ("plain", CHECKSUMS, json!({"blockSize": 0, "crc32c": [1]})),
        ("plain", CHECKSUMS, json!({"blockSize": 1 << 30, "crc32c": [1]})),
        ("plain", CHECKSUMS, json!({"blockSize": 1 << 21, "crc32c": []})),
        ("plain", CHECKSUMS, json!({"blockSize": 1 << 21, "crc32c": [1, 2]})),
        ("compressed", "/compression", json!(false)),
        ("compressed", "/chunkIndex/transformedChunks", sizes(&[100, 100])),
        ("compressed", "/chunkIndex/transformedChunks", sizes(&[100, 0, 100])),
        ("compressed", "/chunkIndex/transformedChunks", sizes(&[100, 1 << 30, 100])),
        ("compressed", "/chunkIndex/transformedChunks", sizes(&vec![100; 1 << 16])),
    ];
    for (mode, pointer, value) in cases {
        let (store, objects) = open(&config(mode));
        let (key, original) = (object(name::MANIFEST), fixture(&format!("{mode}.rsm-manifest")));
        store.insert(&key, original.clone());
        block_on(objects.manifest(&segment(2500))).unwrap();
        store.insert(&key, edited(&original, pointer, value));
        let result = block_on(objects.manifest(&segment(2500)));
        assert!(
            matches!(&result, Err(ObjectError::Invalid(why)) if why.contains(&key)),
            "{pointer}: {result:?}"
        );
    }
}

#[test]
fn a_manifest_must_say_whether_there_are_aborted_transactions() {
    let json = String::from_utf8(fixture("compressed.rsm-manifest").into()).unwrap();
    assert!(Parsed::parse(json.as_bytes()).is_ok());
    assert!(Parsed::parse(json.replace(r#","transaction":null"#, "").as_bytes()).is_err());
}

#[test]
fn sizes_in_a_manifest_do_not_size_allocations_beyond_the_limits() {
    let huge = edited(&fixture("compressed.rsm-manifest"), "/chunkIndex/originalFileSize", json!(i32::MAX));
    for (chunk_bytes, limit) in [(1, bounds::CHUNKS_MAX), (1 << 30, bounds::READ_CHUNK_BYTES_MAX)] {
        let why =
            Parsed::parse(&edited(&huge, "/chunkIndex/originalChunkSize", json!(chunk_bytes))).err().unwrap();
        assert!(why.contains(&limit.to_string()), "{why}");
    }
    let (json, size) = (fixture("compressed.rsm-manifest"), 3 * BLOCK_BYTES);
    let json = edited(
        &edited(&json, "/chunkIndex/originalFileSize", json!(size)),
        "/chunkIndex/originalChunkSize",
        json!(BLOCK_BYTES),
    );
    for (blocks, is_accepted) in [(3, true), (6, false)] {
        let checksums = json!({"blockSize": size / blocks, "crc32c": vec![0; blocks as usize]});
        assert_eq!(
            Parsed::parse(&edited(&json, CHECKSUMS, checksums)).is_ok(),
            is_accepted,
            "{blocks} blocks"
        );
    }
    let padded = [&fixture("plain.rsm-manifest")[..], &vec![b' '; bounds::MANIFEST_BYTES_MAX]].concat();
    assert!(Parsed::parse(&padded).is_err());
}

#[test]
fn a_frame_of_another_size_than_its_chunk_is_refused() {
    for size in [999, 1001, 1 << 20] {
        let (store, objects) = open(&config("compressed"));
        let segment = upload(&objects, &content(1000, 0)).unwrap();
        let frame = zstd::bulk::compress(&vec![0; size], 1).unwrap();
        let sizes = json!(chunk_sizes::encode(&[frame.len() as u32]).unwrap());
        let manifest =
            edited(&store.object(&object(name::MANIFEST)).unwrap(), "/chunkIndex/transformedChunks", sizes);
        store.insert(&object(name::MANIFEST), manifest);
        store.insert(&object(name::LOG), frame);
        let manifest = block_on(objects.manifest(&segment)).unwrap();
        assert!(matches!(block_on(objects.read(&segment, &manifest, 0..10)), Err(ObjectError::Invalid(_))));
    }
}

#[test]
fn wrong_bytes_from_the_store_never_decode_to_wrong_records() {
    for mode in MODES {
        let (store, objects) = open(&config(mode));
        let segment = upload(&objects, &content(2500, 0)).unwrap();
        let manifest = block_on(objects.manifest(&segment)).unwrap();
        seeds("wrong_bytes_from_the_store_never_decode_to_wrong_records", 100).run(|seed| {
            let mut random = Random(seed);
            store.set_hook(move |_, _, body| {
                let (at, mut body) = (random.below(body.len()), body.to_vec());
                body[at] ^= 1 << random.below(8);
                body.truncate(if seed % 5 == 0 { at } else { usize::MAX });
                Ok(body.into())
            });
            // A frame has bits that mean nothing.
            let read = block_on(objects.read(&segment, &manifest, 0..2500));
            assert!(read.is_err() || mode == "compressed" && read == Ok(content(2500, 0)));
            assert!(
                matches!(mode, "plain" | "compressed")
                    || block_on(objects.index(&segment, &manifest, IndexKind::Offset)).is_err()
            );
        });
    }
}

#[test]
fn each_block_is_verified_and_damage_affects_no_other() {
    for mode in ["plain", "compressed"] {
        let (store, objects) = open(&TieredConfig { chunk_bytes: 700_000, ..config(mode) });
        let original = content(2 * BLOCK_BYTES as usize + 100, 0);
        let segment = upload(&objects, &original).unwrap();
        let json: Value = serde_json::from_slice(&store.object(&object(name::MANIFEST)).unwrap()).unwrap();
        let block = block_on(objects.manifest(&segment)).unwrap().block_bytes();
        assert_eq!(block, if mode == "plain" { BLOCK_BYTES } else { 1_400_000 });
        for damaged in 0..3 {
            let mut json = json.clone();
            json.pointer_mut(CHECKSUMS).unwrap()["crc32c"][damaged as usize] = json!(7);
            store.insert(&object(name::MANIFEST), json.to_string());
            let manifest = block_on(objects.manifest(&segment)).unwrap();
            for number in 0..3 {
                let start = number * block + 10;
                let read = block_on(objects.read(&segment, &manifest, start..start + 20)).ok();
                let right = original.slice(start as usize..start as usize + 20);
                assert_eq!(read, (number != damaged).then_some(right), "{mode} {damaged} {number}");
            }
        }
    }
}

#[test]
fn damaged_input_never_panics() {
    let mut manifests = MODES.map(|mode| fixture(&format!("{mode}.rsm-manifest")).to_vec()).to_vec();
    manifests.push(edited(&manifests[0], CHECKSUMS, json!({"blockSize": BLOCK_BYTES, "crc32c": [1]})));
    let (custom, sizes) = (fixture("both.custom").to_vec(), chunk_sizes::pack(&[70_000, 9, 300, 2]));
    seeds("damaged_input_never_panics", 2000).run(|seed| {
        let mut random = Random(seed);
        let mut damage = |sample: &[u8], alphabet: &[u8]| {
            let mut bytes = sample.to_vec();
            for _ in 0..=random.below(2) {
                let (at, byte) = (random.below(bytes.len()), alphabet[random.below(alphabet.len())]);
                match random.below(3) {
                    0 => bytes.insert(at, byte),
                    1 => drop(bytes.remove(at)),
                    _ => bytes[at] = byte,
                }
            }
            bytes
        };
        testing::check_manifest(&damage(&manifests[seed as usize % 5], b"0123456789-A"));
        testing::check_custom_metadata(&damage(&custom, &[0, 1, 2, 4, 0x7f, 0x80, 0xff]));
        testing::check_chunk_sizes(&damage(&sizes, &[0, 1, 2, 4, 0x7f, 0x80, 0xff]));
    });
}

#[test]
fn nothing_is_deleted_for_custom_metadata_that_is_foreign_or_names_another_segment() {
    let (store, objects) = open(&config("plain"));
    let stored = upload(&objects, &content(10, 0)).unwrap();
    let foreign = RemoteSegment { custom: Some(Bytes::from("bucket-7")), ..stored.clone() };
    let mut other = RemoteSegment {
        custom: Custom { main_key: Some(MAIN_KEY.to_owned()), ..Custom::default() }.encode(),
        ..stored
    };
    other.id.uuid = Uuid::from_u128(5);
    for segment in [foreign, other] {
        assert!(matches!(block_on(objects.delete(&segment)), Err(ObjectError::Invalid(_))));
        assert!(read_all(&objects, &segment).is_err());
    }
    assert_eq!(store.keys().len(), 3);
}

#[test]
fn a_scan_reports_incomplete_and_foreign_segments_and_leaves_them_out() {
    let changes: [fn(&MemoryStore); 7] = [
        |store| drop(store.remove(&object(name::LOG))),
        |store| drop(store.remove(&object(name::INDEXES))),
        |store| drop(store.remove(&object(name::MANIFEST))),
        |store| store.insert(&object(name::LOG), "short"),
        |store| store.insert(&object(name::MANIFEST), "{"),
        |store| store.insert(&object(name::MANIFEST), vec![b' '; bounds::MANIFEST_BYTES_MAX + 1]),
        |store| {
            store
                .keys()
                .iter()
                .for_each(|key| store.insert(&format!("other/{key}"), store.remove(key).unwrap()))
        },
    ];
    for (number, change) in changes.into_iter().enumerate() {
        let (store, objects) = open(&config("plain"));
        upload(&objects, &content(2500, 0)).unwrap();
        change(&store);
        store.insert("unrelated", "");
        let scan = block_on(objects.scan()).unwrap();
        assert_eq!((scan.segments.len(), scan.problems.len()), (0, 1), "{number}: {scan:?}");
    }
}

#[test]
fn a_scan_reads_no_object_of_another_program_or_cluster() {
    let (store, objects) = open(&config("plain"));
    for key in
        ["app.log", "a//b.rsm-manifest", "../t/0/x.rsm-manifest", &format!("east/{}", object(name::MANIFEST))]
    {
        store.insert(key, "{}");
    }
    let scan = block_on(objects.scan()).unwrap();
    assert!(matches!(&scan.problems[..], [other] if other.ends_with("prefix=east/")), "{scan:?}");
    assert_eq!(store.requests(Operation::Get), 0);
}

#[test]
fn a_scan_does_not_count_an_archived_segment_as_readable() {
    for (suffix, expected) in
        [(name::LOG, [0, 1, 0]), (name::INDEXES, [0, 1, 0]), (name::MANIFEST, [0, 0, 1])]
    {
        let (store, objects) = open(&config("plain"));
        upload(&objects, &content(10, 0)).unwrap();
        store.set_hook(move |_, key, body| match key.ends_with(suffix) {
            true => Err(StoreError::Archived("injected".to_owned())),
            false => Ok(body),
        });
        let scan = block_on(objects.scan()).unwrap();
        assert_eq!([scan.segments.len(), scan.archived.len(), scan.problems.len()], expected, "{suffix}");
    }
}

#[test]
fn a_scan_trusts_no_single_response() {
    for wrong_response in 0..2 {
        let (store, objects) = open(&config("plain"));
        upload(&objects, &content(10, 0)).unwrap();
        let mut responses = 0..;
        store.set_hook(move |operation, _, body| {
            let is_wrong = operation == Operation::Get && responses.next() == Some(wrong_response);
            Ok(if is_wrong { String::from_utf8_lossy(&body).replace(":5000", ":4000").into() } else { body })
        });
        assert!(matches!(block_on(objects.scan()), Err(ObjectError::Invalid(_))));
    }
}

#[test]
fn without_checksums_a_sample_detects_a_block_of_another_object() {
    let (store, objects) = open(&config("plain"));
    let (right, other) = (content(200_000, 0), content(200_000, 1));
    let segment = upload(&objects, &right).unwrap();
    let key = object(name::MANIFEST);
    store.insert(&key, edited(&store.object(&key).unwrap(), CHECKSUMS, Value::Null));
    let manifest = block_on(objects.manifest(&segment)).unwrap();
    let read = || block_on(objects.read(&segment, &manifest, 100..200_000));
    assert_eq!(read(), Ok(right.slice(100..)));
    store.set_hook(move |_, _, body| {
        Ok(if body.len() as u64 == bounds::SAMPLE_BYTES { body } else { other.slice(100..) })
    });
    assert!(matches!(read(), Err(ObjectError::Invalid(_))));
}

#[test]
fn a_scan_fails_instead_of_giving_a_partial_picture() {
    let (store, objects) = open(&config("plain"));
    upload(&objects, &content(10, 0)).unwrap();
    store.set_hook(|operation, _, body| match operation {
        Operation::Get => Err(StoreError::Failed("injected".to_owned())),
        _ => Ok(body),
    });
    assert!(block_on(objects.scan()).is_err());
}
