//! The comparison with a JVM, which `scripts/check secured` runs. One process of `Reference.java` does all of Java's part.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};
use std::sync::Arc;

use rustls::{ClientConnection, StreamOwned};

use crate::connection::{TLS12, TLS13, client};
use crate::pki::{Issued, Key, ca, draft, inline, key_store, pem_of};
use crate::shapes;
use crate::stores::{chain_of, ders, file, trusted_by};
use crate::trust::KEY_KINDS;

/// It ends when its input is closed.
struct Jvm {
    process: Child,
    output: BufReader<ChildStdout>,
}

impl Jvm {
    fn start(dir: &Path) -> Jvm {
        let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/Reference.java");
        let mut command = Command::new("java");
        command.args(["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", source]).current_dir(dir);
        let mut process =
            command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("a JDK is installed");
        Jvm { output: BufReader::new(process.stdout.take().unwrap()), process }
    }

    /// Writes the files that the command is about, and returns the line that answers it.
    fn ask(&mut self, dir: &Path, command: &str, chain: &[Issued], trusted: &[Issued]) -> String {
        std::fs::write(dir.join("key.der"), &chain[0].draft.key.pkcs8).unwrap();
        std::fs::write(dir.join("chain.pem"), pem_of(chain)).unwrap();
        std::fs::write(dir.join("trusted.pem"), pem_of(trusted)).unwrap();
        writeln!(self.process.stdin.as_mut().unwrap(), "{command}").unwrap();
        let mut line = String::new();
        assert!(self.output.read_line(&mut line).unwrap() > 0, "the JVM ended at: {command}");
        line.trim().to_owned()
    }
}

#[test]
#[ignore = "needs a JDK"]
fn java_agrees() {
    let dir = tempfile::tempdir().unwrap();
    let mut jvm = Jvm::start(dir.path());
    for compare in [verdicts, handshakes, stores] {
        compare(&mut jvm, dir.path());
    }
    assert!(jvm.process.wait().unwrap().success());
}

fn verdicts(jvm: &mut Jvm, dir: &Path) {
    let mut different = Vec::new();
    for shape in shapes::all() {
        let commands = ["client".to_owned(), format!("server {}", shape.host.unwrap_or_default())];
        for (command, refusal) in commands.iter().zip(shape.refusals) {
            let verdict = jvm.ask(dir, command, &shape.chain, &shape.trusted);
            if (verdict == "accepted") != (refusal.is_none() || shape.is_unsupported) {
                different
                    .push(format!("{}, as {command}: expected {refusal:?}, Java: {verdict}", shape.name));
            }
        }
    }
    assert!(different.is_empty(), "{}", different.join("\n"));
}

/// Each side verifies the other's signature.
fn handshakes(jvm: &mut Jvm, dir: &Path) {
    let root = [ca("root").self_signed()];
    for kind in KEY_KINDS {
        let chain = [draft("localhost").version(1).key(&Key::new(kind)).by(&root[0])];
        // The last one has only P-521 for the key exchange.
        for (versions, keeps_groups) in [(TLS12, true), (TLS13, true), (TLS13, false)] {
            let mut config = client(Some(&key_store(&chain)), &inline(pem_of(&root)), versions, true);
            if !keeps_groups {
                let mut provider = (**config.crypto_provider()).clone();
                provider.kx_groups.retain(|group| group.name() == rustls::NamedGroup::secp521r1);
                let builder = rustls::ClientConfig::builder_with_provider(Arc::new(provider));
                let trust = thalweg_security::trust::TrustStore::load(&inline(pem_of(&root))).unwrap();
                let builder = builder.with_safe_default_protocol_versions().unwrap().dangerous();
                let builder = builder.with_custom_certificate_verifier(trust.server_verifier(true));
                config = builder.with_client_cert_resolver(config.client_auth_cert_resolver);
            }
            let port: u16 = jvm.ask(dir, "listen", &chain, &root).parse().unwrap();
            let session = ClientConnection::new(Arc::new(config), "localhost".try_into().unwrap()).unwrap();
            let mut stream = StreamOwned::new(session, TcpStream::connect(("127.0.0.1", port)).unwrap());
            stream.read_exact(&mut [0]).unwrap_or_else(|error| panic!("{kind} {versions:?}: {error}"));
        }
    }
}

/// Java writes a key entry and a trusted certificate in each format and with each encryption.
fn stores(jvm: &mut Jvm, dir: &Path) {
    let (root, trusted) = (ca("root").self_signed(), [ca("trusted").self_signed()]);
    let chain = [draft("broker").by(&root), root];
    let mut unread = BTreeMap::new();
    for name in jvm.ask(dir, "stores", &chain, &trusted).split(' ') {
        let password = Some("store-secret").filter(|_| !name.starts_with("open"));
        let store = file(dir, name, password, Some("key-secret"));
        let expected = Ok(vec![trusted[0].der.clone(), chain[0].der.clone()]);
        let without_password = name.ends_with("ks").then(|| trusted_by(&file(dir, name, None, None)));
        let results = (chain_of(&store), trusted_by(&store), without_password.unwrap_or(expected.clone()));
        if results != (Ok(ders(&chain)), expected.clone(), expected) {
            unread.insert(name.to_owned(), [results.0.err(), results.1.err(), results.2.err()]);
        }
    }
    assert!(unread.is_empty(), "{unread:#?}");
    // Java leaves the public key out of the EC keys that it generates.
    for curve in ["secp256r1", "secp384r1", "secp521r1"] {
        jvm.ask(dir, &format!("generate {curve}"), &chain, &trusted);
        let read = |name| std::fs::read(dir.join(name)).unwrap();
        let key = std::rc::Rc::new(Key { kind: "EC", pkcs8: read("key.der"), info: read("public.der") });
        let chain = [draft("broker").key(&key).by(&chain[1])];
        assert_eq!(chain_of(&key_store(&chain)), Ok(ders(&chain)), "{curve}");
    }
}
