//! Delegation tokens in the metadata.

use std::collections::BTreeMap;
use std::sync::Arc;

use thalweg_engine::format::metadata_record::{DelegationTokenRecord, MetadataRecord};

use super::TokenUpdate;
use super::controller::{Controller, Shards, Source};
use crate::delegation::{DelegationToken, TokenError};

/// By id. Copying it costs nothing.
#[derive(Debug, Clone, Default)]
pub struct Tokens(Arc<BTreeMap<String, Arc<DelegationToken>>>);

impl Tokens {
    pub fn get(&self, id: &str) -> Option<&DelegationToken> {
        self.0.get(id).map(|token| &**token)
    }

    pub fn iter(&self) -> impl Iterator<Item = &DelegationToken> {
        self.0.values().map(|token| &**token)
    }

    pub(crate) fn set(&mut self, record: &DelegationTokenRecord) {
        let token = Arc::new(DelegationToken::from(record.clone()));
        Arc::make_mut(&mut self.0).insert(record.token_id.clone(), token);
    }

    pub(super) fn remove(&mut self, id: &str) {
        Arc::make_mut(&mut self.0).remove(id);
    }

    pub(super) fn records(&self) -> impl Iterator<Item = MetadataRecord> {
        self.iter().map(|token| token.record.clone().into())
    }
}

impl<S: Source, H: Shards> Controller<S, H> {
    /// Makes the records durable that `decide` makes of the tokens that there are, with nobody else's change between.
    ///
    /// # Errors
    /// [`TokenError`]; nothing has changed then.
    pub(super) async fn update_tokens(&self, update: TokenUpdate) -> Result<(), TokenError> {
        let _turn = self.turn.acquire(1).await;
        let records = update(self.metadata.image().tokens())?;
        if !records.is_empty() {
            self.make(records).await?;
        }
        Ok(())
    }
}
