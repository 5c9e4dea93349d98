//! TLS and a login for the sweep's own brokers. The certificate and the password are new for each start of a sweep, and only their owner
//! can read their files.

use std::path::{Path, PathBuf};
use std::process::Command;

use super::out_file::{self, SIGNATURE};

pub const PROTOCOLS: [&str; 3] = ["SSL", "SASL_SSL", "SASL_PLAINTEXT"];

/// Returns the lines for the brokers' properties, and the file of their clients.
pub fn create(protocol: &str, out: &Path) -> Result<(String, PathBuf), String> {
    let (mut broker, mut client) = (
        format!("security.inter.broker.protocol={protocol}\n"),
        format!("# {SIGNATURE}\nsecurity.protocol={protocol}\n"),
    );
    if protocol.ends_with("SSL") {
        let mut path = String::new();
        thalweg_properties::escape(
            &out_file::private(out, "sweep-identity.pem", &identity()?)?.to_string_lossy(),
            &mut path,
        );
        let store = |name: &str| format!("ssl.{name}.type=PEM\nssl.{name}.location={path}\n");
        broker += &(store("keystore") + &store("truststore"));
        client += &store("truststore");
    }
    if protocol.starts_with("SASL") {
        let password = super::unique() + &super::unique();
        let login = format!(
            "sasl.jaas.config=org.apache.kafka.common.security.plain.PlainLoginModule required username=\"sweep\" password=\"{password}\""
        );
        broker += "sasl.enabled.mechanisms=PLAIN\nsasl.mechanism.inter.broker.protocol=PLAIN\n";
        broker +=
            &format!("listener.name.{}.plain.{login} user_sweep=\"{password}\";\n", protocol.to_lowercase());
        client += &format!("sasl.mechanism=PLAIN\n{login};\n");
    }
    Ok((broker, out_file::private(out, "sweep-client.properties", &client)?))
}

/// A key and its self-signed certificate, in PEM.
fn identity() -> Result<String, String> {
    const WORDS: &str = "req -x509 -config /dev/null -newkey rsa:2048 -noenc -keyout - -out - -days 365 -subj /CN=sweep \
                         -addext subjectAltName=IP:127.0.0.1";
    let failed = |why: String| format!("--security-protocol needs OpenSSL 3 for a certificate: {why}");
    match Command::new("openssl")
        .args(WORDS.split(' '))
        .output()
        .map_err(|error| failed(error.to_string()))?
    {
        done if done.status.success() => Ok(String::from_utf8_lossy(&done.stdout).into_owned()),
        done => Err(failed(String::from_utf8_lossy(&done.stderr).lines().last().unwrap_or_default().into())),
    }
}
