//! The controller's changes to ACLs and delegation tokens.

use std::sync::Arc;

use thalweg_metadata::acl::{Binding, Filter, acl_entry, acl_removal};
use thalweg_metadata::delegation::TokenError;
use thalweg_metadata::{ChangeError, TokenUpdate};
use thalweg_runtime::InTurns;
use uuid::Uuid;

use crate::controller::{Controller, Shards, Source};

impl<S: Source, H: Shards> Controller<S, H> {
    /// Adds ACLs atomically. Existing ones are skipped.
    ///
    /// # Errors
    /// If the ACLs could not be made durable.
    pub(crate) async fn create_acls(&self, bindings: Vec<Binding>) -> Result<(), ChangeError> {
        let _lock = self.lock.acquire(1).await;
        let missing = self.metadata.snapshot().acls().missing(&self.shards, bindings).await;
        let record = |binding| acl_entry(Uuid::from_bytes(self.shards.random()), binding);
        let records = missing.into_iter().map(record).collect_in_turns(&self.shards).await;
        if records.is_empty() { Ok(()) } else { self.make(records).await }
    }

    /// Removes the ACLs that the filters match, atomically. Returns those of each filter.
    ///
    /// # Errors
    /// If the removal could not be made durable.
    pub(crate) async fn delete_acls(&self, filters: Vec<Filter>) -> Result<Vec<Vec<Binding>>, ChangeError> {
        let _lock = self.lock.acquire(1).await;
        let acls = Arc::clone(self.metadata.image().acls());
        let found = acls.found(&self.shards, &filters).await;
        let records =
            found.iter().flatten().map(|(id, _)| acl_removal(*id)).collect_in_turns(&self.shards).await;
        if !records.is_empty() {
            self.make(records).await?;
        }
        let bindings = |found: Vec<(Uuid, Binding)>| found.into_iter().map(|(_, binding)| binding).collect();
        Ok(found.into_iter().map(bindings).collect())
    }

    /// Stores the records that `update` computes from the current tokens, with no other change in between.
    ///
    /// # Errors
    /// [`TokenError`]; nothing has changed then.
    pub(crate) async fn update_tokens(&self, update: TokenUpdate) -> Result<(), TokenError> {
        let _lock = self.lock.acquire(1).await;
        let records = update(self.metadata.image().tokens())?;
        if !records.is_empty() {
            self.make(records).await?;
        }
        Ok(())
    }
}
