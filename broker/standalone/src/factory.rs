//! Selects the standalone control plane, and checks the log directories before recovery.

use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;

use thalweg_config::DynamicConfig;
use thalweg_engine_core::recovery::preview;
use thalweg_lifecycle::{
    BrokerContext, ControlPlaneFactory, FatalError, Identity, Lifecycle, Selection, SelectionInput, Selector,
    with_reactor,
};
use thalweg_metadata::METADATA_LOG;
use thalweg_runtime::Shard;
use thalweg_runtime::budget::MemoryBudget;

use crate::plane::StandalonePlane;
use crate::preflight;
use crate::start::MetadataStartError;
use crate::unseen_dir::UnseenDir;

/// The value of `cluster.mode` for this control plane.
const MODE: &str = "standalone";

/// The standalone selector. It never declines, so it comes last among the selectors.
pub const SELECTOR: Selector = Selector {
    modes: &[MODE],
    keys: &[],
    claims: None,
    check: |_| Ok(()),
    select,
    check_format: |_, _| Ok(()),
};

fn select(input: SelectionInput<'_>) -> Result<Selection, FatalError> {
    Ok(Selection::Selected(Box::new(StandaloneFactory { reason: input.declined.to_owned() })))
}

/// The standalone control plane, before the shards run.
#[derive(Default)]
pub struct StandaloneFactory {
    /// Why this broker is standalone, for the log.
    reason: String,
}

fn metadata_log(identity: &Identity) -> Option<PathBuf> {
    identity.dirs.iter().map(|dir| dir.join(METADATA_LOG)).find(|log| log.is_dir())
}

impl ControlPlaneFactory for StandaloneFactory {
    fn replicates(&self) -> bool {
        false
    }

    fn may_have_listener_settings(&self, context: &BrokerContext) -> Result<bool, FatalError> {
        Ok(metadata_log(&context.identity).is_some())
    }

    fn preview_settings(&self, context: &BrokerContext) -> Result<Option<DynamicConfig>, FatalError> {
        let Some(log) = metadata_log(&context.identity) else { return Ok(Some(DynamicConfig::default())) };
        let empty = (*context.metadata.snapshot()).clone();
        with_reactor(context.config.io_driver, async |io| {
            Ok(Some(preflight::settings(io, &log, empty).await?))
        })
    }

    /// Refuses a damaged metadata log, and a start without data that may be on a failed, unmounted or unlisted disk.
    fn preflight(&self, context: &BrokerContext) -> Result<(), FatalError> {
        let (identity, empty) = (&context.identity, (*context.metadata.snapshot()).clone());
        let log = metadata_log(identity);
        if log.is_none() {
            let unusable = empty.config.log_dirs.len().saturating_sub(identity.dirs.len());
            if unusable > 0 {
                return Err(MetadataStartError::Degraded(unusable).into());
            }
            if let Some(unseen) = UnseenDir::of(identity) {
                return Err(MetadataStartError::from(unseen.may_have_metadata()).into());
            }
        }
        with_reactor(context.config.io_driver, async |io| {
            preview::check_no_duplicates(io, &identity.dirs).await?;
            let Some(log) = log else { return Ok(()) };
            Ok(preflight::check(io, &log, empty, identity).await?)
        })
    }

    fn build(
        &self,
        shard: &Rc<Shard>,
        context: &Arc<BrokerContext>,
        _budget: &Arc<MemoryBudget>,
    ) -> Rc<dyn Lifecycle> {
        Rc::new(StandalonePlane::new(shard, context, self.reason.clone()))
    }
}
