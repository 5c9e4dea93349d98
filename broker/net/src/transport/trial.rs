//! TLS handshakes in memory, to find out whether two brokers would accept each other's certificates.

use std::sync::Arc;

use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, Connection, ServerConfig, ServerConnection};
use thalweg_config::TlsSettings;

use super::client::{client_config, client_options};
use super::fitness::Requirements;
use super::renewal::Reloadable;

/// The number of flights per side after which a handshake has either succeeded or failed.
const FLIGHTS_MAX: usize = 8;

/// A client with the stores of a listener. It does not check host names.
pub struct TrialClient(Reloadable<ClientConfig>);

impl TrialClient {
    /// Returns None if the settings cannot be used for a client.
    pub fn new(settings: &TlsSettings) -> Option<TrialClient> {
        let settings = TlsSettings { checks_names: false, ..settings.clone() };
        Reloadable::new(
            "validation of inter-broker stores".to_owned(),
            settings,
            Requirements::BROKERS,
            |settings| client_config(&client_options(settings)),
        )
        .ok()
        .map(TrialClient)
    }

    /// Reloads the keystore and truststore if they have changed.
    pub fn refresh(&self) {
        self.0.refresh();
    }

    /// Runs a handshake with `server` in memory.
    ///
    /// # Errors
    /// If either side rejects the other.
    pub fn handshake(&self, server: &Arc<ServerConfig>) -> Result<(), String> {
        let name = ServerName::try_from("localhost").map_err(|error| error.to_string())?;
        // A resumed session would present no certificate.
        let mut config = ClientConfig::clone(&self.0.current());
        config.resumption = rustls::client::Resumption::disabled();
        let client = ClientConnection::new(Arc::new(config), name).map_err(|error| error.to_string())?;
        let server = ServerConnection::new(Arc::clone(server)).map_err(|error| error.to_string())?;
        let (mut client, mut server) = (Connection::from(client), Connection::from(server));
        for _ in 0..FLIGHTS_MAX {
            deliver(&mut client, &mut server).map_err(|error| error.to_string())?;
            deliver(&mut server, &mut client).map_err(|error| error.to_string())?;
            if !client.is_handshaking() && !server.is_handshaking() {
                return Ok(());
            }
        }
        Err("the TLS handshake did not complete".to_owned())
    }
}

fn deliver(from: &mut Connection, to: &mut Connection) -> std::io::Result<()> {
    let mut flight = Vec::new();
    while from.wants_write() {
        from.write_tls(&mut flight)?;
    }
    let mut rest = &flight[..];
    while !rest.is_empty() && to.read_tls(&mut rest)? > 0 {
        to.process_new_packets().map_err(std::io::Error::other)?;
    }
    Ok(())
}
