use std::sync::Mutex;

use super::*;

#[test]
fn any_range_of_any_upload_reads_back() {
    let keyring = open(&config("both")).1.keyring;
    seeds("any_range_of_any_upload_reads_back", 48).run(|seed| {
        let (random, (store, mut objects)) = (&mut Random(seed), open(&config("plain")));
        let chunk = 1 + random.below(300);
        let size = [0, 1, chunk, 3 * chunk, 3 * chunk + 1, random.below(4000)][(seed / 4 % 6) as usize];
        (objects.config.chunk_bytes, objects.part_bytes, objects.config.compression) =
            (chunk as u32, 1 + random.below(2000), seed % 2 == 1);
        if seed % 4 >= 2 {
            objects.keyring = Arc::clone(&keyring);
        }
        let (segment, original) = (segment(size), content(size, 0));
        block_on(objects.upload(
            &segment,
            &indexes(true),
            &mut Steps(original.clone(), 1 + random.below(900)),
        ))
        .unwrap();
        assert_eq!(read_all(&objects, &segment).unwrap(), intact(size, true));
        let manifest = block_on(objects.manifest(&segment)).unwrap();
        for _ in 0..20 {
            let start = random.below(size + 1);
            let end = start + random.below(size - start + 1);
            assert_eq!(
                block_on(objects.read(&segment, &manifest, start as u32..end as u32)).unwrap(),
                original[start..end]
            );
        }
        assert!(block_on(objects.read(&segment, &manifest, 0..size as u32 + 1)).is_err());
        assert_eq!(block_on(objects.scan()).unwrap(), Scan { segments: vec![segment], ..Scan::default() });
        assert_eq!((store.keys().len(), objects.in_flight.bytes()), (3, 0));
    });
}

#[test]
fn chunk_sizes_of_any_width_read_back() {
    seeds("chunk_sizes_of_any_width_read_back", 200).run(|seed| {
        let random = &mut Random(seed);
        let (base, spread) = (random.below(1 << 20), 1 << random.below(31));
        let sizes: Vec<u32> = (0..random.below(9)).map(|_| (base + random.below(spread)) as u32).collect();
        assert_eq!(chunk_sizes::decode(&chunk_sizes::encode(&sizes).unwrap(), sizes.len()).unwrap(), sizes);
    });
}

#[test]
fn the_manifest_is_written_last_and_deleted_first() {
    let (store, objects) = open(&config("plain"));
    let suffixes = Arc::new(Mutex::new(Vec::new()));
    let seen = Arc::clone(&suffixes);
    store.set_hook(move |_, key, body| {
        seen.lock().unwrap().push(key.strip_prefix(MAIN_KEY).unwrap().to_owned());
        Ok(body)
    });
    block_on(objects.delete(&upload(&objects, &content(2500, 0)).unwrap())).unwrap();
    assert_eq!(
        *suffixes.lock().unwrap(),
        [".log", ".indexes", ".rsm-manifest", ".rsm-manifest", ".indexes", ".log"]
    );
}

#[test]
fn whichever_request_fails_the_upload_fails_without_a_manifest() {
    // The start, five parts, the completion, the indexes and the manifest.
    for failing in 0..=9 {
        let (store, mut objects) = open(&config("plain"));
        objects.part_bytes = 500;
        let mut requests = 0..;
        store.set_hook(move |_, _, body| match requests.next() == Some(failing) {
            true => Err(StoreError::Failed("injected".to_owned())),
            false => Ok(body),
        });
        assert_eq!(upload(&objects, &content(2500, 0)).is_ok(), failing == 9);
        assert_eq!(store.object(&format!("{MAIN_KEY}{}", name::MANIFEST)).is_some(), failing == 9);
        assert_eq!(objects.in_flight.bytes(), 0);
    }
}

#[test]
fn several_parts_are_in_flight() {
    let (store, mut objects) = open(&config("plain"));
    objects.part_bytes = 100;
    let mut writer = parts::PartWriter::new(&objects, "key".to_owned());
    block_on(writer.write(vec![content(101, 0)])).unwrap();
    store.set_paused(true);
    assert!(futures_util::FutureExt::now_or_never(writer.write(vec![content(2000, 0)])).is_none());
    assert_eq!(store.requests(Operation::Put), 1 + bounds::PARTS_IN_FLIGHT_MAX as u64);
}

#[test]
fn beyond_the_budget_an_upload_reads_no_part_while_it_sends_one() {
    for (others, own) in [(0, 100), (bounds::UPLOAD_BYTES_IN_FLIGHT, 0)] {
        let (_, mut objects) = open(&config("plain"));
        objects.part_bytes = 100;
        let _others = objects.in_flight.add(others);
        let mut writer = parts::PartWriter::new(&objects, "key".to_owned());
        block_on(writer.write(vec![content(101, 0)])).unwrap();
        assert_eq!(objects.in_flight.bytes(), others + own);
    }
}

#[test]
fn a_source_of_another_size_stores_nothing() {
    for (mode, actual) in
        MODES.into_iter().flat_map(|mode| [0, 2000, 2499, 2501].map(|actual| (mode, actual)))
    {
        let (store, mut objects) = open(&config(mode));
        objects.part_bytes = 500;
        let result =
            block_on(objects.upload(&segment(2500), &indexes(true), &mut Steps(content(actual, 0), 500)));
        assert!(matches!(result, Err(ObjectError::Source(_))), "{mode} {actual}");
        assert!(store.keys().is_empty());
    }
}

#[test]
fn a_plain_segment_is_read_with_one_request_and_without_a_copy() {
    let (store, objects) = open(&config("plain"));
    let segment = upload(&objects, &content(2500, 0)).unwrap();
    let manifest = block_on(objects.manifest(&segment)).unwrap();
    let read = block_on(objects.read(&segment, &manifest, 10..2400)).unwrap();
    assert_eq!(read.as_ptr(), store.object(&format!("{MAIN_KEY}.log")).unwrap()[10..].as_ptr());
    assert_eq!(store.requests(Operation::GetRange), 1);
}

#[test]
fn a_huge_chunk_size_is_limited_where_chunks_must_be_held_in_memory() {
    let size = bounds::WRITTEN_CHUNK_BYTES_MAX as usize + 5;
    let (_, objects) = open(&TieredConfig { chunk_bytes: 1 << 30, ..config("compressed") });
    let segment = upload(&objects, &vec![7; size].into()).unwrap();
    let manifest = block_on(objects.manifest(&segment)).unwrap();
    assert_eq!(manifest.chunk_bytes, bounds::WRITTEN_CHUNK_BYTES_MAX);
    assert_eq!(
        block_on(objects.read(&segment, &manifest, size as u32 - 7..size as u32)).unwrap(),
        [7; 7][..]
    );
}

#[test]
fn the_heuristic_compresses_only_segments_whose_first_batch_is_not_compressed() {
    for (magic, position, codec, is_compressed) in
        [(2, 22, 0x10, true), (2, 22, 4, false), (1, 17, 1, false), (1, 22, 1, true)]
    {
        let (_, objects) = open(&TieredConfig { compression_heuristic: true, ..config("compressed") });
        let mut batch = vec![0; 100];
        (batch[16], batch[position]) = (magic, codec);
        let segment = upload(&objects, &batch.clone().into()).unwrap();
        assert_eq!(block_on(objects.manifest(&segment)).unwrap().codec.is_compressed, is_compressed);
        assert_eq!(read_all(&objects, &segment).unwrap().0, batch);
    }
}

#[test]
fn custom_metadata_that_is_too_long_is_refused_before_the_upload() {
    let (store, objects) =
        open(&TieredConfig { custom_metadata: ALL_FIELDS, custom_metadata_bytes_max: 50, ..config("plain") });
    let message = upload(&objects, &content(10, 0)).unwrap_err().to_string();
    assert!(message.contains("remote.log.metadata.custom.metadata.max.bytes") && store.keys().is_empty());
}
