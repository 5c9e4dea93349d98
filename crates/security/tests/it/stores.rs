//! Tests key stores and trust stores in their common forms, and the errors for unusable ones.

use std::path::Path;

use tempfile::TempDir;
use thalweg_security::Secret;
use thalweg_security::keystore::{self, Keys, Store, StoreKind, StoreSource};

use crate::pki::{Issued, Key, ca, der, draft, inline, key_store, oid, openssl, pem, pem_of, sequence};
use crate::shapes;

pub fn file(dir: &Path, name: &str, password: Option<&str>, key_password: Option<&str>) -> Store {
    let kind = if name.ends_with(".pem") { StoreKind::Pem } else { StoreKind::Java };
    let secret = |password: Option<&str>| password.map(|password| Secret(password.to_owned()));
    Store {
        kind,
        source: StoreSource::File(dir.join(name)),
        password: secret(password),
        key_password: secret(key_password),
    }
}

pub fn ders(certificates: &[Issued]) -> Vec<Vec<u8>> {
    certificates.iter().map(|one| one.der.clone()).collect()
}

/// The chain of a store, after checking that the store's key matches it.
pub fn chain_of(store: &Store) -> Result<Vec<Vec<u8>>, String> {
    let identity =
        Keys::load(store).and_then(|_| keystore::identity(store)).map_err(|error| error.to_string())?;
    Ok(identity.chain.iter().map(|one| one.to_vec()).collect())
}

pub fn trusted_by(store: &Store) -> Result<Vec<Vec<u8>>, String> {
    let found = keystore::certificates(store).map_err(|error| error.to_string())?;
    Ok(found.iter().map(|one| one.to_vec()).collect())
}

/// A directory with `key.pem`, and `chain.pem` of three certificates.
struct Files {
    dir: TempDir,
    chain: [Issued; 3],
    key: String,
}

impl Files {
    fn new() -> Files {
        let root = ca("root").self_signed();
        let middle = ca("middle").by(&root);
        let chain = [draft("broker").by(&middle), middle, root];
        let key = pem("PRIVATE KEY", &chain[0].draft.key.pkcs8);
        let files = Files { dir: tempfile::tempdir().unwrap(), chain, key };
        files.write("key.pem", &files.key);
        files.write("chain.pem", pem_of(&files.chain));
        files
    }

    fn write(&self, name: &str, content: impl AsRef<[u8]>) -> Store {
        std::fs::write(self.dir.path().join(name), content).unwrap();
        file(self.dir.path(), name, None, None)
    }

    fn openssl(&self, arguments: &str) -> Vec<u8> {
        openssl(self.dir.path(), arguments)
    }

    fn pkcs12(&self, options: &str) -> Vec<u8> {
        self.openssl(&format!("pkcs12 -export -inkey key.pem -in chain.pem -passout pass:secret {options}"))
    }

    /// The key that `openssl` prints, followed by the chain.
    fn with_chain(&self, arguments: &str) -> Vec<u8> {
        [self.openssl(arguments), pem_of(&self.chain).into_bytes()].concat()
    }

    /// A JKS file with a key entry that is not decrypted, a trusted certificate, and a digest for no password.
    fn jks(&self) -> Vec<u8> {
        let block = |bytes: &[u8]| [&u32::try_from(bytes.len()).unwrap().to_be_bytes()[..], bytes].concat();
        let certificate = |one: &Issued| [&b"\0\x05X.509"[..], &block(&one.der)].concat();
        let entry = |kind: u8| [&[0, 0, 0, kind, 0, 1, b'a' + kind][..], &[0; 8]].concat();
        let key = block(&sequence(&[sequence(&[oid("1.3.6.1.4.1.42.2.17.1.1")]), der(4, &[0; 60])]));
        let header = b"\xfe\xed\xfe\xed\0\0\0\x02\0\0\0\x02".to_vec();
        let [own, middle, root] = self.chain.each_ref().map(certificate);
        [header, entry(1), key, vec![0, 0, 0, 2], own, middle, entry(2), root, vec![0; 20]].concat()
    }
}

fn with_password(store: Store, password: &str) -> Store {
    Store { password: Some(Secret(password.to_owned())), ..store }
}

fn with_key_password(store: Store, password: &str) -> Store {
    Store { key_password: Some(Secret(password.to_owned())), ..store }
}

#[test]
fn pem_is_read_in_any_layout() {
    let files = Files::new();
    let text = files.key.clone() + &pem_of(&files.chain);
    for (layout, text) in [
        ("continued lines", text.replace('\n', " ")),
        ("continued lines without blanks", text.replace('\n', "")),
        ("escaped line breaks", text.replace('\n', "\\r\\n")),
        ("Windows", text.replace('\n', "\r\n")),
        ("indented", text.replace('\n', "  \n\t  ")),
        ("byte-order marks", text.replace("-----BEGIN", "\u{feff}-----BEGIN")),
        ("joined without final line breaks", text.replace("-\n-----BEGIN", "------BEGIN")),
        (
            "text between blocks",
            text.replace("-----BEGIN", "Bag Attributes\n  name: a-b\n# CN=c\n-----BEGIN"),
        ),
        ("key last", pem_of(&files.chain) + &files.key),
        ("no padding", text.replace('=', "")),
        (
            "commented out",
            text.clone() + &pem_of(&[ca("old").self_signed()]).replace("-----BEGIN", "# -----BEGIN"),
        ),
    ] {
        assert_eq!(chain_of(&inline(text.clone())), Ok(ders(&files.chain)), "{layout}");
        assert_eq!(trusted_by(&inline(text)), Ok(ders(&files.chain)), "{layout}");
    }
    let utf16: Vec<u8> = format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    assert_eq!(chain_of(&files.write("utf16.pem", utf16)), Ok(ders(&files.chain)));
    let traditional = files.write("sec1.pem", files.with_chain("pkey -in key.pem -traditional"));
    assert_eq!(chain_of(&traditional), Ok(ders(&files.chain)));
}

#[test]
fn encrypted_pem_keys_are_opened() {
    let files = Files::new();
    for scheme in [
        "-v1 PBE-SHA1-3DES",
        "-v1 PBE-SHA1-2DES",
        "-v1 PBE-SHA1-RC2-40",
        "-v1 PBE-SHA1-RC2-128",
        "-v1 PBE-SHA1-RC4-40",
        "-v1 PBE-SHA1-RC4-128",
        "-v1 PBE-MD5-DES",
        "-v1 PBE-SHA1-DES",
        "-v2 aes-256-cbc",
        "-v2 aes-128-cbc -v2prf hmacWithSHA1",
        "-v2 aes-192-cbc -v2prf hmacWithSHA512",
        "-v2 des3",
    ] {
        let command = format!(
            "pkcs8 -topk8 -in key.pem -provider legacy -provider default -iter 3 -passout pass:secret {scheme}"
        );
        let store = files.write("store.pem", files.with_chain(&command));
        assert_eq!(chain_of(&with_key_password(store.clone(), "secret")), Ok(ders(&files.chain)), "{scheme}");
        let wrong = chain_of(&with_key_password(store.clone(), "other")).unwrap_err();
        assert!(wrong.contains("ssl.key.password does not decrypt"), "{scheme}: {wrong}");
        assert!(chain_of(&store).unwrap_err().contains("set ssl.key.password"), "{scheme}");
    }
}

#[test]
fn pkcs12_files_of_openssl_are_opened() {
    let files = Files::new();
    for options in ["", "-legacy", "-macalg sha512", "-nomac", "-certpbe NONE", "-noiter -nomaciter"] {
        let store = with_password(files.write("store.p12", files.pkcs12(options)), "secret");
        assert_eq!(chain_of(&store), Ok(ders(&files.chain)), "{options}");
    }
    for (options, password) in [
        ("-passout pass:", None),
        ("-legacy -passout pass:", None),
        ("-passout pass:p\u{e4}ss", Some("p\u{e4}ss")),
    ] {
        files.write("store.p12", files.pkcs12(options));
        assert_eq!(
            chain_of(&file(files.dir.path(), "store.p12", password, None)),
            Ok(ders(&files.chain)),
            "{options}"
        );
    }
}

#[test]
fn a_key_entry_contributes_only_its_own_certificate_to_a_trust_store() {
    let files = Files::new();
    let [own, _, root] = files.chain.clone().map(|one| one.der);
    assert_eq!(
        trusted_by(&with_password(files.write("a.p12", files.pkcs12("")), "secret")),
        Ok(vec![own.clone()])
    );
    assert_eq!(trusted_by(&files.write("a.jks", files.jks())), Ok(vec![root, own]));
}

#[test]
fn a_pkcs12_key_that_is_not_encrypted_is_usable_and_not_trusted() {
    let files = Files::new();
    let store = with_password(files.write("a.p12", files.pkcs12("-keypbe NONE")), "secret");
    assert!(!chain_of(&store).unwrap().is_empty());
    assert!(trusted_by(&store).unwrap_err().contains("keytool -importcert"));
}

#[test]
fn an_error_names_the_file_and_the_cause() {
    let files = Files::new();
    let (chain, p12, jks) = (pem_of(&files.chain), files.pkcs12(""), files.jks());
    let both = files.key.clone() + &chain;
    let key_of = |kind| pem("PRIVATE KEY", &Key::new(kind).pkcs8) + &chain;
    let reversed: Vec<Issued> = files.chain.iter().rev().cloned().collect();
    let legacy = files.with_chain("pkey -in key.pem -traditional -aes128 -passout pass:secret");
    let camellia = files.with_chain("pkcs8 -topk8 -in key.pem -v2 camellia128 -passout pass:secret");
    let restricted = [draft("broker").key(&Key::new("RSA-PSS:1024:sha256:33")).by(&files.chain[1])];
    let long_salt = pem("PRIVATE KEY", &restricted[0].draft.key.pkcs8) + &pem_of(&restricted);
    let cases: [(&str, Vec<u8>, &str); 23] = [
        ("a.pem", Vec::new(), "it is empty"),
        ("a.pem", chain.clone().into(), "no private key"),
        ("a.pem", files.key.clone().into(), "no certificate"),
        ("a.pem", both[..both.len() - 40].into(), "no END line"),
        ("a.pem", both.replacen("MI", "M!", 1).into(), "line 1 is not valid Base64"),
        ("a.pem", (files.key.clone() + &pem("CERTIFICATE", b"text")).into(), "line 6: malformed certificate"),
        ("a.pem", (files.key.clone() + &pem_of(&reversed)).into(), "number 3 in the chain"),
        ("a.pem", key_of("EC:P-256").into(), "does not match"),
        ("a.pem", key_of("RSA:1024").into(), "does not match"),
        ("a.pem", key_of("RSA:768").into(), "RSA with 768 bits"),
        ("a.pem", key_of("DSA:1024:160").into(), "DSA, which is not supported: use RSA"),
        ("a.pem", key_of("ED448").into(), "Ed448, which is not supported: use RSA"),
        ("a.pem", files.with_chain("genrsa -primes 3 1024"), "more than two primes"),
        ("a.pem", long_salt.into(), "parameters that TLS does not have"),
        ("a.pem", key_of("EC:secp256k1").into(), "secp256k1"),
        ("a.pem", legacy, "legacy encryption"),
        ("a.pem", camellia, "not supported"),
        ("a.pem", p12.clone(), "set ssl.keystore.type=PKCS12"),
        ("a.jks", both.into(), "set ssl.keystore.type=PEM"),
        ("a.jks", files.chain[0].der.clone(), "certificate in DER"),
        ("a.jks", b"text".into(), "neither PEM nor"),
        ("a.jks", jks[..jks.len() - 30].into(), "truncated"),
        ("a.p12", p12[..p12.len() - 30].into(), "truncated"),
    ];
    for (name, content, cause) in cases {
        let error = chain_of(&with_password(files.write(name, content), "secret")).unwrap_err();
        let error = error.strip_prefix(files.dir.path().join(name).to_str().unwrap()).unwrap();
        assert!(error.contains(cause) && !error.contains("password"), "{cause}{error}");
    }
    for store in [files.write("a.p12", &p12), files.write("a.jks", &jks)] {
        let store = with_password(store, "hunter2");
        assert!(
            chain_of(&store)
                .unwrap_err()
                .ends_with("ssl.keystore.password is incorrect, or the file was modified")
        );
        assert!(trusted_by(&store).unwrap_err().contains("ssl.truststore.password is incorrect"));
    }
    assert!(trusted_by(&files.write("a.p12", &p12)).unwrap_err().contains("set ssl.truststore.password"));
    let unmarked = with_password(files.write("a.p12", files.pkcs12("-nokeys")), "secret");
    assert!(trusted_by(&unmarked).unwrap_err().contains("keytool -importcert"));
}

/// `THALWEG_FIRST_SEED=N` selects different random corruptions.
#[test]
fn damaged_certificates_and_stores_cause_no_panic() {
    let seed: u64 = std::env::var("THALWEG_FIRST_SEED").map_or(0, |seed| seed.parse().unwrap());
    let mut state = seed;
    let mut random = move |bound: usize| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (state >> 33) as usize % bound
    };
    let files = Files::new();
    let StoreSource::Text(Secret(text)) = key_store(&files.chain).source else { unreachable!() };
    let stores = [
        files.jks(),
        files.pkcs12("-certpbe NONE"),
        text.into_bytes(),
        files.chain[0].draft.key.pkcs8.clone(),
        Key::new("RSA:1024").pkcs8.clone(),
    ];
    // A certificate is checked with its own key, so only self-signed ones reach the arithmetic of each algorithm.
    let signed = ["DSA:1024:160", "ED448"].map(|kind| ca("ca").key(&Key::new(kind)).self_signed());
    let certificates = shapes::all().into_iter().filter_map(|mut shape| shape.chain.pop());
    let certificates = certificates.chain(signed.into_iter().cycle().take(60)).map(|one| one.der);
    for mut bytes in certificates.chain(stores.into_iter().cycle().take(250)) {
        for _ in 0..3 {
            let at = random(bytes.len());
            bytes[at] = [0, 0x80, 0xff, bytes[at] ^ (1 << random(8))][random(4)];
            let outcome = std::panic::catch_unwind(|| thalweg_security::parse(&bytes));
            assert!(outcome.is_ok(), "seed {seed}: {bytes:02x?}");
        }
    }
}

/// A renewal replaces the two files one after the other, and a reload in between must keep the old pair.
#[test]
fn a_key_and_a_chain_in_two_files_are_one_store_only_while_they_match() {
    let files = Files::new();
    let paths = ["key.pem", "chain.pem"].map(|name| files.dir.path().join(name));
    let store =
        Store { source: StoreSource::Files(paths.into()), ..files.write("key.pem", files.key.trim_end()) };
    assert_eq!(chain_of(&store), Ok(ders(&files.chain)));
    files.write("key.pem", files.openssl("genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-256"));
    let error = chain_of(&store).unwrap_err();
    assert!(error.contains("key.pem and ") && error.contains("chain.pem"), "{error}");
}
