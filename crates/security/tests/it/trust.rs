//! Tests which certificates Thalweg trusts.

use std::io::{Read, Write};
use std::net::TcpListener;
use std::sync::Arc;

use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{CertificateError, Error, ServerConnection, StreamOwned};
use thalweg_security::client::AuthenticationFailure;
use thalweg_security::location::{HttpTimeouts, Location};
use thalweg_security::trust::{TrustStore, Untrusted};

use crate::connection::{TLS12, TLS13, client, server, shake_hands};
use crate::pki::{Issued, Key, ca, draft, inline, key_store, pem_of};
use crate::shapes::{self, Shape};

pub const KEY_KINDS: [&str; 9] = [
    "RSA:2048",
    "RSA:1024",
    "RSA:2560",
    "RSA-PSS:2048",
    "RSA-PSS:1536:sha384:48",
    "EC:P-256",
    "EC:P-384",
    "EC:P-521",
    "ED25519",
];

pub fn needs_tls13(kind: &str) -> bool {
    kind.starts_with("RSA-PSS")
}

/// Why the chain is rejected as a client chain, and as a server chain.
fn refusals(shape: &Shape) -> [Option<String>; 2] {
    let store = TrustStore::load(&inline(pem_of(&shape.trusted))).unwrap();
    let chain: Vec<CertificateDer<'_>> = shape.chain.iter().map(|one| one.der.as_slice().into()).collect();
    let (host, now) = (ServerName::try_from(shape.host.unwrap_or("unchecked")).unwrap(), UnixTime::now());
    let of_clients = store.clone().client_verifier(true);
    let of_servers = store.server_verifier(shape.host.is_some());
    [
        of_clients.verify_client_cert(&chain[0], &chain[1..], now).err(),
        of_servers.verify_server_cert(&chain[0], &chain[1..], &host, &[], now).err(),
    ]
    .map(|error| error.map(|error| Untrusted::within(&error).unwrap().to_string()))
}

#[test]
fn every_certificate_case_has_its_expected_result() {
    let mut wrong = Vec::new();
    for shape in shapes::all() {
        let got = refusals(&shape);
        let is_right = |(got, expected): (&Option<String>, Option<&str>)| match (got, expected) {
            (Some(got), Some(expected)) => got.contains(expected),
            (got, expected) => got.is_none() && expected.is_none(),
        };
        if !got.iter().zip(shape.refusals).all(is_right) {
            wrong.push(format!("{}: expected {:?}, got {got:?}", shape.name, shape.refusals));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn every_kind_of_key_signs_handshakes_with_a_certificate_of_version_1() {
    let root = ca("root").self_signed();
    let trust = inline(pem_of(std::slice::from_ref(&root)));
    for kind in KEY_KINDS {
        let keys = key_store(&[draft("localhost").version(1).key(&Key::new(kind)).by(&root)]);
        for versions in [TLS12, TLS13] {
            let result = shake_hands(
                client(Some(&keys), &trust, versions, true),
                server(&keys, Some(&trust)),
                "localhost",
            );
            assert_eq!(
                result.is_ok(),
                versions == TLS13 || !needs_tls13(kind),
                "{kind} {versions:?}: {result:?}"
            );
        }
    }
}

#[test]
fn a_trusted_certificate_is_useless_without_its_private_key() {
    let (alice, other) = (draft("alice").self_signed(), draft("other").self_signed());
    let trust = inline(pem_of(&[alice.clone(), other.clone()]));
    let key = PrivateKeyDer::try_from(other.draft.key.pkcs8.clone()).unwrap();
    let key = thalweg_security::provider().key_provider.load_private_key(key).unwrap();
    let copied = Arc::new(SingleCertAndKey::from(CertifiedKey::new(vec![alice.der.into()], key)));
    let keys = key_store(&[other]);
    for versions in [TLS12, TLS13] {
        let (mut fake_client, mut fake_server) = (client(None, &trust, versions, false), server(&keys, None));
        (fake_client.client_auth_cert_resolver, fake_server.cert_resolver) = (copied.clone(), copied.clone());
        let refused = Err(CertificateError::BadSignature.into());
        assert_eq!(shake_hands(fake_client, server(&keys, Some(&trust)), "a"), refused);
        assert_eq!(shake_hands(client(None, &trust, versions, false), fake_server, "a"), refused);
    }
}

#[test]
fn a_client_presents_no_certificate_of_a_ca_that_the_server_does_not_list() {
    let broker = [draft("broker").self_signed()];
    let (trust, keys) =
        (inline(pem_of(&broker)), key_store(&[draft("alice").by(&ca("other").self_signed())]));
    let result = shake_hands(
        client(Some(&keys), &trust, TLS13, false),
        server(&key_store(&broker), Some(&trust)),
        "a",
    );
    assert_eq!(result, Err(Error::NoCertificatesPresented));
}

#[test]
fn a_client_error_names_the_issuer_and_the_setting() {
    let keys = key_store(&[draft("broker\nline").by(&ca("issuer").self_signed())]);
    let trust = inline(pem_of(&[ca("other").self_signed()]));
    let error = shake_hands(client(None, &trust, TLS13, false), server(&keys, None), "a").unwrap_err();
    let message = AuthenticationFailure::of_tls(&error).message;
    assert!(message.contains("CN=issuer") && message.contains("ssl.truststore.location"), "{message}");
    assert!(!message.contains('\n'), "{message}");
}

/// The response of an HTTPS server with the certificate `own` to a client that trusts `trusted`.
fn fetch(own: Issued, trusted: Issued) -> Result<String, String> {
    let config = Arc::new(server(&key_store(&[own]), None));
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let location = Location::parse(&format!("https://{}/keys", listener.local_addr().unwrap())).unwrap();
    let serving = std::thread::spawn(move || {
        let mut stream =
            StreamOwned::new(ServerConnection::new(config).unwrap(), listener.accept().unwrap().0);
        if stream.read(&mut [0; 4096]).is_ok() {
            stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nhi").unwrap();
        }
    });
    let answer =
        location.read(&TrustStore::load(&inline(pem_of(&[trusted]))).unwrap(), HttpTimeouts::default());
    serving.join().unwrap();
    answer
}

#[test]
fn an_identity_provider_is_trusted_by_the_same_rules() {
    let (own, alice) = (ca("provider").names("IP:127.0.0.1").self_signed(), draft("alice").self_signed());
    assert_eq!(fetch(own.clone(), own).as_deref(), Ok("hi"));
    let refused = fetch(draft("provider").names("IP:127.0.0.1").by(&alice), alice.clone()).unwrap_err();
    assert!(refused.contains("is not a CA"), "{refused}");
    assert!(fetch(alice.clone(), alice).unwrap_err().contains("not for 127.0.0.1"));
}
