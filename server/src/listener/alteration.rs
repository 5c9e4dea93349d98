//! Handles a request that alters this broker's listeners. The change is stored only if it can be applied, and
//! is applied before the response is sent.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;

use thalweg_config::{BrokerConfig, DynamicConfig, StoredListeners, is_listener_setting, is_password};
use thalweg_engine_core::reactor::sync::oneshot;
use thalweg_metadata::Pending;
use thalweg_metadata::{
    self, Alteration, AlterationError, CONTROLLER_SHARD, Caller, ChangeError, ConfigEdit, ConfigResource,
    EditKind,
};
use thalweg_runtime::{Turns, detached_call_on};
use thalweg_security::placeholder;
use thalweg_startup::Setup;

use super::reconfiguration::{apply, endpoints};
use super::{Blocking, Listeners, SetupError, validation};
use crate::api::ConfigWriter;
use crate::connection;

impl ConfigWriter for Listeners {
    fn alter_configs(
        self: Rc<Self>,
        caller: Option<Caller>,
        alterations: Vec<Alteration>,
        validate_only: bool,
    ) -> Pending<'static, Vec<Result<(), AlterationError>>> {
        Box::pin(async move { alter_configs(&self, caller, alterations, validate_only).await })
    }
}

/// Alters configurations, or checks whether they could be (`validate_only`). One response per alteration, in their order.
async fn alter_configs(
    listeners: &Rc<Listeners>,
    caller: Option<Caller>,
    alterations: Vec<Alteration>,
    validate_only: bool,
) -> Vec<Result<(), AlterationError>> {
    let (mut results, mut others) = (Vec::new(), Vec::new());
    let mut stored = listeners.metadata.image().config.stored();
    let mut turns = Turns::new(&listeners.io);
    for alteration in alterations {
        turns.step().await;
        if matches!(alteration.resource, ConfigResource::Broker | ConfigResource::Cluster) {
            thalweg_metadata::edit_stored(&mut stored, &alteration);
            read_providers(listeners, &stored).await;
        }
        let is_named = alteration
            .edits
            .iter()
            .any(|edit| is_listener_setting(&edit.name) || placeholder::is_key(&edit.name));
        if alteration.resource == ConfigResource::Broker && (is_named || alteration.replaces) {
            results
                .push(Some(alter_on_first_shard(listeners, caller.clone(), alteration, validate_only).await));
        } else {
            results.push(None);
            others.push(alteration);
        }
    }
    let mut stored =
        listeners.control_plane.alter_configs_as(caller, others, validate_only).await.into_iter();
    results.into_iter().filter_map(|result| result.or_else(|| stored.next())).collect()
}

/// Reads the files that config provider placeholders in `stored` name, in a blocking task, before these
/// settings are validated or applied. Returns whether there are any placeholders.
pub(crate) async fn read_providers(listeners: &Rc<Listeners>, stored: &DynamicConfig) -> bool {
    if !stored.uses_providers() {
        return false;
    }
    let stored = stored.clone();
    let read = move |there: Rc<Listeners>| async move {
        // Before the listeners are open, blocking the shard delays no client.
        let blocking = there.applied().map_or(Blocking::Inline, |applied| applied.blocking);
        let file = Arc::clone(&there.config);
        let read = move || {
            file.read_providers(stored);
            Ok(())
        };
        if let Err(error) = blocking.run(read).await {
            tracing::warn!("Failed to read the values of config providers: {error}");
        }
    };
    // The call fails only if the broker is stopping.
    let _stopped = thalweg_runtime::detached_call_on(listeners, CONTROLLER_SHARD, read).await;
    true
}

/// Runs the alteration on shard 0 as a task of its own, since the client may disconnect before it completes.
async fn alter_on_first_shard(
    listeners: &Rc<Listeners>,
    caller: Option<Caller>,
    alteration: Alteration,
    validate_only: bool,
) -> Result<(), AlterationError> {
    let run = move |there: Rc<Listeners>| async move {
        let ((result, received), io) = (oneshot(), there.io.clone());
        let task = async move { result.send(alter(&there, caller, alteration, validate_only).await) };
        io.spawn("listener change", task).detach();
        received.await.ok()
    };
    let received = detached_call_on(listeners, CONTROLLER_SHARD, run).await;
    received.ok().flatten().unwrap_or(Err(ChangeError::Closing.into()))
}

async fn alter(
    listeners: &Rc<Listeners>,
    caller: Option<Caller>,
    requested: Alteration,
    validate_only: bool,
) -> Result<(), AlterationError> {
    let _lock = listeners.lock.acquire(1).await;
    let applied = listeners.applied().ok_or(ChangeError::Closing)?;
    let before = StoredListeners::of(&listeners.config, &listeners.metadata.image().config.stored());
    let after = stored_after(listeners, &requested)?;
    if before.is_empty() && after.is_empty() {
        return store(listeners, caller, requested, validate_only).await;
    }
    let (file, old) = (Arc::clone(&listeners.config), before.clone());
    let encoded = match encodes_passwords(listeners) {
        true => {
            applied.blocking.run(move || encode_passwords(requested, &file, &old)).await.map_err(refused)?
        }
        false => requested,
    };
    let after = stored_after(listeners, &encoded)?;
    let changed: BTreeSet<String> = before.differences(&after).into_iter().map(str::to_owned).collect();
    if !listeners.config.applies_stored_listeners {
        if let Some(name) = changed.iter().find(|name| after.get(name).is_some()) {
            let why = format!(
                "{name} would have no effect: with dynamic.listener.config.enable=false it can only be deleted"
            );
            return Err(AlterationError::Value(why.into()));
        }
        return store(listeners, caller, encoded, validate_only).await;
    }
    let (file, old) = (Arc::clone(&listeners.config), Arc::clone(&applied.setup));
    let build = move || {
        let new = Setup::build(&file, after, old.connector.is_some(), Some(&old))?;
        validation::check(&old, &new, &changed).map(|()| new)
    };
    let setup = applied.blocking.run(build).await.map_err(refused)?;
    check_addresses(listeners, &setup).map_err(refused)?;
    store(listeners, caller, encoded, validate_only).await?;
    if validate_only {
        return Ok(());
    }
    let outcome = apply(listeners, Arc::new(setup), applied.blocking).await;
    listeners.stored_settings_changed();
    outcome.map(drop).map_err(|error| {
        AlterationError::Value(
            format!("The change is stored, and the broker keeps trying to apply it: {error}").into(),
        )
    })
}

fn stored_after(listeners: &Listeners, alteration: &Alteration) -> Result<StoredListeners, AlterationError> {
    let image = listeners.metadata.snapshot();
    let broker = thalweg_metadata::settings_after(alteration, &image, &[])?;
    Ok(StoredListeners::of(&listeners.config, &DynamicConfig { broker, ..image.config.stored() }))
}

/// Whether passwords are stored encoded. A Kafka KRaft node stores them as they are, and could not read
/// encoded ones. A standalone broker that replaces such a node encodes them only if it has a secret.
fn encodes_passwords(listeners: &Listeners) -> bool {
    let config = &listeners.config;
    listeners.control_plane.forwarding().is_none()
        && (!config.is_kraft_node || config.password_encoder.has_secret())
}

/// Encodes the passwords of an alteration. `kafka-configs.sh` sends all passwords again with every change, so
/// an unchanged one keeps its stored text and does not count as a change.
fn encode_passwords(
    mut alteration: Alteration,
    file: &BrokerConfig,
    before: &StoredListeners,
) -> Result<Alteration, SetupError> {
    let encoder = &file.password_encoder;
    for edit in
        alteration.edits.iter_mut().filter(|edit| edit.kind == EditKind::Set && is_password(&edit.name))
    {
        let Some(clear) = &edit.value else { continue };
        let is_same =
            |stored: &&str| stored != clear && encoder.decode(stored).is_ok_and(|old| old.0 == *clear);
        edit.value = Some(match before.get(&edit.name).filter(is_same) {
            Some(stored) => stored.to_owned(),
            None => encoder.encode(clear)?,
        });
    }
    Ok(alteration)
}

/// Checks that every listener can be bound, and that no other broker advertises one of its addresses.
fn check_addresses(listeners: &Listeners, setup: &Setup) -> Result<(), SetupError> {
    for listener in &setup.listeners {
        connection::probe(&listeners.connections, &listener.settings)?;
    }
    let image = listeners.metadata.image();
    let configured = setup.listeners.iter().map(|listener| (&listener.settings, listener.settings.bind));
    for own in endpoints(configured) {
        let others = image.brokers().values().filter(|broker| broker.id != image.broker.id);
        let mut theirs = others.flat_map(|broker| broker.endpoints.values().map(|at| (broker.id, at)));
        if let Some((id, _)) =
            theirs.find(|(_, at)| at.port == own.port && at.host.eq_ignore_ascii_case(&own.host))
        {
            let message = format!(
                "advertised.listeners: {}:{} is already registered by broker {id}",
                own.host, own.port
            );
            return Err(SetupError::Change(message));
        }
    }
    Ok(())
}

fn refused(error: SetupError) -> AlterationError {
    AlterationError::Value(format!("Invalid dynamic configuration: {error}").into())
}

async fn store(
    listeners: &Listeners,
    caller: Option<Caller>,
    alteration: Alteration,
    validate_only: bool,
) -> Result<(), AlterationError> {
    let mut results = listeners.control_plane.alter_configs_as(caller, vec![alteration], validate_only).await;
    results.pop().unwrap_or(Err(ChangeError::Closing.into()))
}

/// Re-encodes the passwords that are not encoded with `password.encoder.secret`, so that the old secret can be dropped.
pub(super) async fn reencode_passwords(listeners: Rc<Listeners>) {
    let _lock = listeners.lock.acquire(1).await;
    let Some(applied) = listeners.applied() else { return };
    let mut stored = listeners.metadata.image().config.dynamic.broker.clone();
    stored.retain(|name, _| is_password(name));
    if stored.is_empty() || !encodes_passwords(&listeners) {
        return;
    }
    let encoder = listeners.config.password_encoder.clone();
    let edit = move |(name, stored): (String, String)| {
        Some(ConfigEdit { name, kind: EditKind::Set, value: Some(encoder.reencode(&stored)?) })
    };
    let edits =
        applied.blocking.run(move || Ok(stored.into_iter().filter_map(edit).collect::<Vec<_>>())).await;
    let stored = match edits {
        Ok(edits) if edits.is_empty() => return,
        Ok(edits) => {
            store(
                &listeners,
                None,
                Alteration { resource: ConfigResource::Broker, edits, replaces: false },
                false,
            )
            .await
        }
        Err(error) => Err(refused(error)),
    };
    match stored {
        Ok(()) => tracing::info!("Stored passwords are now encoded with password.encoder.secret"),
        Err(error) => {
            tracing::warn!("Failed to re-encode stored passwords; keep password.encoder.old.secret: {error}")
        }
    }
    listeners.stored_settings_changed();
}
