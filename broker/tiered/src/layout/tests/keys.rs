use super::*;

fn with_keys(store: &Arc<MemoryStore>, encryption: Option<EncryptionConfig>) -> Result<Objects, String> {
    Objects::new(Arc::clone(store) as Arc<dyn Store>, &TieredConfig { encryption, ..config("plain") })
}

#[test]
fn a_missing_key_pair_is_named_and_an_inactive_one_still_decrypts() {
    let (store, objects) = open(&config("encrypted"));
    let segment = upload(&objects, &content(2500, 0)).unwrap();
    for keys in [None, encryption("second", key_pair())] {
        let objects = with_keys(&store, keys).unwrap();
        let Err(ObjectError::Key(message)) = read_all(&objects, &segment) else { panic!() };
        assert!(
            message.contains("first") && message.contains("rsm.config.encryption.key.pairs"),
            "{message}"
        );
        assert_eq!(block_on(objects.scan()).unwrap().segments.len(), 1);
    }
    let mut rotated = encryption("second", key_pair()).unwrap();
    rotated.key_pairs.insert("first".to_owned(), key_pair());
    assert_eq!(read_all(&with_keys(&store, Some(rotated)).unwrap(), &segment).unwrap(), intact(2500, true));
}

#[test]
fn each_segment_has_its_own_key_and_each_chunk_its_own_nonce() {
    let (store, objects) = open(&config("encrypted"));
    let segment = upload(&objects, &vec![0; 2000].into()).unwrap();
    let (first, log) =
        (block_on(objects.manifest(&segment)).unwrap(), store.object(&format!("{MAIN_KEY}.log")).unwrap());
    assert_ne!(log[..12], log[1028..1040]);
    upload(&objects, &vec![0; 2000].into()).unwrap();
    assert!(block_on(objects.read(&segment, &first, 0..1)).is_err());
}

#[test]
fn key_files_are_read_as_editors_and_java_programs_write_them() {
    let variants: [fn(&str) -> String; 6] = [
        |text| text.replace('\n', "\r\n"),
        |text| format!("\u{feff}{text}"),
        |text| format!("Bag Attributes\n{text}\n\n  \n"),
        |text| text.trim_end().to_owned(),
        |text| text.replace('\n', ""),
        |text| text.replace("BEGIN ", "BEGIN RSA ").replace("END ", "END RSA "),
    ];
    let directory = tempfile::tempdir().unwrap();
    for (number, variant) in variants.into_iter().enumerate() {
        let [public_key, private_key] = ["public.pem", "private.pem"].map(|name| {
            let path = directory.path().join(name);
            std::fs::write(&path, variant(std::str::from_utf8(&fixture(name)).unwrap())).unwrap();
            path
        });
        let loaded =
            with_keys(&MemoryStore::new(), encryption("first", KeyPairFiles { public_key, private_key }));
        assert_eq!(loaded.err(), None, "{number}");
    }
}

#[test]
fn an_unusable_key_pair_is_refused_with_its_setting() {
    for (public, private, setting) in [
        ("other-public.pem", "private.pem", "first.public.key.file"),
        ("missing.pem", "private.pem", "first.public.key.file"),
        ("private.pem", "public.pem", "first.public.key.file"),
        ("public.pem", "plain.chunks", "first.private.key.file"),
    ] {
        let files = KeyPairFiles { public_key: fixture_path(public), private_key: fixture_path(private) };
        let message = with_keys(&MemoryStore::new(), encryption("first", files)).err().unwrap();
        assert!(message.contains(setting) && !message.contains("MII"), "{message}");
    }
}
