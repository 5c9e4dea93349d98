//! `set-scram`: sets SCRAM passwords of a standalone broker without a login, for an operator who has lost the password.
//!
//! It leaves the credentials in the file that `format` uses, and the broker's next start applies them. It is not an effect of
//! `format --ignore-formatted`, which scripts run before every start, and which would then bring revoked passwords back.

use std::io::{ErrorKind, Write};

use thalweg_config::BrokerConfig;
use thalweg_config::initial_users::{self, FILE_NAME};
use thalweg_control_planes::CONTROL_PLANES;
use thalweg_engine_core::dir_lock::{DirLock, LockError};
use thalweg_lifecycle::{FormatItem, check_format};

use super::node::{self, Node};
use super::{directory, scram};
use crate::failure::Failure;
use crate::options::Parsed;
use crate::secret_file;

pub(super) fn run(options: &Parsed, config: &BrokerConfig, out: &mut dyn Write) -> Result<(), Failure> {
    if Node::of(config) == Node::Broker {
        return Err(Failure::message(
            "set-scram is only for a standalone broker, and the KRaft controllers keep the users of this one. See \"If a \
             password is lost\" in docs/security.md.",
        ));
    }
    check_format(CONTROL_PLANES, config, FormatItem::InitialUsers).map_err(Failure::message)?;
    let lines = secret_file::lines(options, "add-scram-file")?;
    let users = lines.iter().map(|line| scram::parse(line)).collect::<Result<Vec<_>, _>>()?;
    let dirs = node::directories(config);
    let dir = dirs.first().ok_or_else(|| Failure::message("The configuration must set log.dirs."))?;
    if directory::read(dir).map_err(Failure::message)?.is_none() {
        return Err(Failure::message(format!(
            "Log directory {} is not formatted. Check log.dirs, or create a new broker's users with kafka-storage.sh format.",
            dir.display()
        )));
    }
    // Beside a running broker, the file would wait for a restart, and then undo every change of these users since.
    let _stopped = DirLock::acquire(dir).map_err(|error| match error {
        LockError::Taken { .. } => {
            Failure::message(format!("A broker is using {}. Stop it first.", dir.display()))
        }
        error => Failure::message(format!("{error}. Run this command as the broker's user.")),
    })?;
    let path = dir.join(FILE_NAME);
    directory::write_new(dir, FILE_NAME, initial_users::encode(&users).as_bytes(), 0o600).map_err(|error| {
        Failure::message(match error.kind() {
            ErrorKind::AlreadyExists => format!(
                "{} holds credentials that the broker has not applied yet. Start the broker first, or remove that file.",
                path.display()
            ),
            _ => format!("Failed to write {}: {error}. Run this command as the broker's user.", path.display()),
        })
    })?;
    Ok(writeln!(out, "Wrote {}. Start the broker to apply the credentials.", path.display())?)
}
