//! The comparison with a JVM, which `scripts/check secured` runs. One process of `Reference.java` does all of Java's part.

use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};
use std::sync::Arc;

use rustls::{ClientConfig, ClientConnection, ServerConfig, ServerConnection, StreamOwned};

use crate::connection::{TLS12, TLS13, client, server};
use crate::pki::{Issued, Key, ca, draft, inline, key_store, openssl, pem, pem_of};
use crate::shapes;
use crate::stores::{chain_of, ders, file, trusted_by};
use crate::trust::{KEY_KINDS, needs_tls13};

/// A running JVM. It exits when its input is closed.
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

    /// Writes the files for a command, sends the command, and returns the JVM's response line.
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
    for compare in [verdicts, handshakes, peers_only, stores, plain_keys] {
        compare(&mut jvm, dir.path());
    }
    assert!(jvm.process.wait().unwrap().success());
}

fn verdicts(jvm: &mut Jvm, dir: &Path) {
    let mut different = Vec::new();
    for shape in shapes::all() {
        let commands = ["client".to_owned(), format!("server {}", shape.host.unwrap_or_default())];
        for (command, refusal) in commands.iter().zip(shape.refusals) {
            let command = if shape.is_path_only { "path" } else { command };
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
        // The last case allows only P-521 for the key exchange.
        for (versions, keeps_groups) in [(TLS12, true), (TLS13, true), (TLS13, false)] {
            if versions == TLS12 && needs_tls13(kind) {
                continue;
            }
            let mut config = client(Some(&key_store(&chain)), &inline(pem_of(&root)), versions, true);
            if !keeps_groups {
                let mut provider = (**config.crypto_provider()).clone();
                provider.kx_groups.retain(|group| group.name() == rustls::NamedGroup::secp521r1);
                let builder = ClientConfig::builder_with_provider(Arc::new(provider));
                let trust = thalweg_security::trust::TrustStore::load(&inline(pem_of(&root))).unwrap();
                let builder = builder.with_safe_default_protocol_versions().unwrap().dangerous();
                let builder = builder.with_custom_certificate_verifier(trust.server_verifier(true));
                config = builder.with_client_cert_resolver(config.client_auth_cert_resolver);
            }
            connect(jvm, dir, config, &chain, &root)
                .unwrap_or_else(|error| panic!("{kind} {versions:?}: {error}"));
        }
        let config = server(&key_store(&chain), Some(&inline(pem_of(&root))));
        accept(jvm, dir, config, "TLSv1.3", &chain, &root).unwrap_or_else(|error| panic!("{kind}: {error}"));
    }
}

/// Java signs with Ed448, which Thalweg only verifies.
fn peers_only(jvm: &mut Jvm, dir: &Path) {
    let root = [ca("root").self_signed()];
    let (own, trust) = (key_store(&[draft("localhost").by(&root[0])]), inline(pem_of(&root)));
    let chain = [draft("localhost").key(&Key::new("ED448")).by(&root[0])];
    for (versions, name) in [(TLS12, "TLSv1.2"), (TLS13, "TLSv1.3")] {
        connect(jvm, dir, client(Some(&own), &trust, versions, true), &chain, &root).expect(name);
        accept(jvm, dir, server(&own, Some(&trust)), name, &chain, &root).expect(name);
    }
}

/// Connects to a Java server that presents `chain`.
fn connect(
    jvm: &mut Jvm,
    dir: &Path,
    config: ClientConfig,
    chain: &[Issued],
    trusted: &[Issued],
) -> io::Result<()> {
    let port: u16 = jvm.ask(dir, "listen", chain, trusted).parse().unwrap();
    let session = ClientConnection::new(Arc::new(config), "localhost".try_into().unwrap()).unwrap();
    StreamOwned::new(session, TcpStream::connect(("127.0.0.1", port))?).read_exact(&mut [0])
}

/// Accepts a Java client that presents `chain`.
fn accept(
    jvm: &mut Jvm,
    dir: &Path,
    config: ServerConfig,
    version: &str,
    chain: &[Issued],
    trusted: &[Issued],
) -> io::Result<()> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    jvm.ask(dir, &format!("connect {} {version}", listener.local_addr()?.port()), chain, trusted);
    let mut stream = StreamOwned::new(ServerConnection::new(Arc::new(config)).unwrap(), listener.accept()?.0);
    stream.read_exact(&mut [0])?;
    stream.write_all(&[1])?;
    stream.flush()
}

/// Java ignores an entry whose key is not encrypted, so its certificate is not trusted either.
fn plain_keys(jvm: &mut Jvm, dir: &Path) {
    let chain = [draft("broker").self_signed()];
    std::fs::write(dir.join("both.pem"), pem("PRIVATE KEY", &chain[0].draft.key.pkcs8) + &pem_of(&chain))
        .unwrap();
    for options in
        ["", "-certpbe NONE", "-keypbe NONE", "-keypbe NONE -certpbe NONE", "-keypbe NONE -name broker"]
    {
        openssl(
            dir,
            &format!("pkcs12 -export -in both.pem -out plain.p12 -passout pass:store-secret {options}"),
        );
        let store = file(dir, "plain.p12", Some("store-secret"), None);
        let trusted = trusted_by(&store).map_or(0, |all| all.len());
        let entries = jvm.ask(dir, "entries plain.p12", &chain, &chain);
        assert_eq!(entries, format!("{trusted} {trusted}"), "{options}");
    }
}

/// Java writes a key entry and a trusted certificate in each format and with each encryption.
fn stores(jvm: &mut Jvm, dir: &Path) {
    let (root, trusted) = (ca("root").self_signed(), [ca("trusted").self_signed()]);
    let chain = [draft("broker").by(&root), root];
    let mut unread = BTreeMap::new();
    for name in jvm.ask(dir, "stores", &chain, &trusted).split(' ') {
        let password = (!name.starts_with("open")).then_some("store-secret");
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
