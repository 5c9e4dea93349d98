//! The signatures of handshakes, and what a resumed session may skip.

use std::sync::Arc;

use rustls::sign::{CertifiedKey, Signer, SigningKey, SingleCertAndKey};
use rustls::{AlertDescription, Error, PeerMisbehaved, SignatureAlgorithm, SignatureScheme};
use thalweg_security::client::AuthenticationFailure;
use thalweg_security::keystore::Keys;

use crate::connection::{TLS12, TLS13, client, connect, server, shake_hands};
use crate::pki::{Key, ca, draft, inline, key_store, openssl, pem, pem_of};

const PSS_PSS_SHA256: SignatureScheme = SignatureScheme::Unknown(0x0809);
const PSS_PSS_SHA384: SignatureScheme = SignatureScheme::Unknown(0x080a);

/// A peer that signs with one scheme, whether or not that fits its key.
#[derive(Debug, Clone)]
struct Peer {
    key: Key,
    scheme: SignatureScheme,
    signature: &'static str,
}

impl SigningKey for Peer {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        offered.contains(&self.scheme).then(|| Box::new(self.clone()) as Box<dyn Signer>)
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        if self.key.kind == "ED448" { SignatureAlgorithm::ED448 } else { SignatureAlgorithm::RSA }
    }
}

impl Signer for Peer {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        Ok(self.key.sign(self.signature, message))
    }

    fn scheme(&self) -> SignatureScheme {
        self.scheme
    }
}

#[test]
fn a_peer_signs_with_its_own_key_and_a_scheme_for_that_key() {
    let root = [ca("root").self_signed()];
    let (own, trust) = (key_store(&[draft("a").by(&root[0])]), inline(pem_of(&root)));
    let [ed448, other, rsa, pss] = ["ED448", "ED448", "RSA:1024", "RSA-PSS:1024:sha256:32"].map(Key::new);
    let forged = || Err(rustls::CertificateError::BadSignature.into());
    let misused = || Err(PeerMisbehaved::SignedHandshakeWithUnadvertisedSigScheme.into());
    for (certified, key, scheme, signature, versions, expected) in [
        (&ed448, &ed448, SignatureScheme::ED448, "own", TLS13, Ok(())),
        (&ed448, &ed448, SignatureScheme::ED448, "own", TLS12, Ok(())),
        (&ed448, &other, SignatureScheme::ED448, "own", TLS13, forged()),
        (&pss, &pss, PSS_PSS_SHA256, "pss:sha256:32", TLS13, Ok(())),
        (&pss, &rsa, PSS_PSS_SHA256, "pss:sha256:32", TLS13, forged()),
        (&pss, &pss, PSS_PSS_SHA384, "pss:sha384:48", TLS13, forged()),
        (&pss, &pss, SignatureScheme::RSA_PSS_SHA256, "pss:sha256:32", TLS13, misused()),
        (&pss, &pss, SignatureScheme::RSA_PKCS1_SHA256, "sha256", TLS12, misused()),
        (&rsa, &rsa, PSS_PSS_SHA256, "pss:sha256:32", TLS13, misused()),
    ] {
        let chain = vec![draft("a").key(certified).by(&root[0]).der.into()];
        let peer = Arc::new(Peer { key: Key::clone(key), scheme, signature });
        let peer = Arc::new(SingleCertAndKey::from(CertifiedKey::new(chain, peer)));
        let case = format!("{} {scheme:?} {versions:?}", key.kind);
        let mut as_client = client(None, &trust, versions, false);
        as_client.client_auth_cert_resolver = peer.clone();
        // Use the client's cipher suites, with which a server may use Ed448 in TLS 1.2.
        let builder = rustls::ServerConfig::builder_with_provider(as_client.crypto_provider().clone());
        let builder = builder.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
        assert_eq!(shake_hands(as_client, server(&own, Some(&trust)), "a"), expected, "client {case}");
        let result =
            shake_hands(client(None, &trust, versions, false), builder.with_cert_resolver(peer), "a");
        assert_eq!(result, expected, "server {case}");
    }
}

#[test]
fn an_rsa_key_of_an_unusual_size_signs_with_every_scheme_that_fits_it() {
    use SignatureScheme as Scheme;
    let dir = tempfile::tempdir().unwrap();
    let write = |name: &str, content: &[u8]| std::fs::write(dir.path().join(name), content).unwrap();
    for kind in ["RSA:1024", "RSA:1100"] {
        let chain = [draft("a").key(&Key::new(kind)).self_signed()];
        let keys = Keys::load(&inline(pem("RSA PRIVATE KEY", &chain[0].draft.key.pkcs1()) + &pem_of(&chain)))
            .unwrap();
        write("public", pem("PUBLIC KEY", &chain[0].draft.key.info).as_bytes());
        write("message", b"message");
        for (scheme, hash, padding) in [
            (Scheme::RSA_PSS_SHA256, 256, "pss -sigopt rsa_pss_saltlen:32"),
            (Scheme::RSA_PSS_SHA384, 384, "pss -sigopt rsa_pss_saltlen:48"),
            (Scheme::RSA_PSS_SHA512, 512, "pss -sigopt rsa_pss_saltlen:64"),
            (Scheme::RSA_PKCS1_SHA256, 256, "pkcs1"),
            (Scheme::RSA_PKCS1_SHA384, 384, "pkcs1"),
            (Scheme::RSA_PKCS1_SHA512, 512, "pkcs1"),
        ] {
            let chosen = rustls::client::ResolvesClientCert::resolve(&keys, &[], &[scheme]);
            assert_eq!(chosen.is_none(), (kind, scheme) == ("RSA:1024", Scheme::RSA_PSS_SHA512));
            let Some(chosen) = chosen else { continue };
            write("signature", &chosen.key.choose_scheme(&[scheme]).unwrap().sign(b"message").unwrap());
            let options = format!("-sha{hash} -sigopt rsa_padding_mode:{padding}");
            openssl(dir.path(), &format!("dgst {options} -verify public -signature signature message"));
        }
    }
}

#[test]
fn a_client_error_names_what_cannot_be_negotiated() {
    let message = |error: Error| AuthenticationFailure::of_tls(&error).message;
    assert!(message(Error::AlertReceived(AlertDescription::HandshakeFailure)).contains("replace a DSA key"));
    assert!(message(PeerMisbehaved::SignedKxWithWrongAlgorithm.into()).contains("needs TLSv1.3"));
}

#[test]
fn a_client_resumes_no_session_from_before_its_trust_store_changed() {
    let (broker, other) = ([draft("broker").self_signed()], [draft("other").self_signed()]);
    let server = server(&key_store(&broker), None);
    for versions in [TLS12, TLS13] {
        let before = client(None, &inline(pem_of(&broker)), versions, false);
        assert_eq!(connect(before.clone(), server.clone(), "a"), Ok(false));
        assert_eq!(connect(before, server.clone(), "a"), Ok(true), "the server offers resumption");
        let after = connect(client(None, &inline(pem_of(&other)), versions, false), server.clone(), "a");
        assert!(matches!(after, Err(Error::InvalidCertificate(_))), "{after:?}");
    }
}
