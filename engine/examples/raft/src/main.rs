//! The log storage of `openraft` on the engine. The program runs that crate's storage tests against it.
//!
//! ```text
//! cargo run --manifest-path engine/examples/raft/Cargo.toml
//! ```

mod log_store;
mod state_machine;

use std::io;

use openraft::StorageError;
use openraft::testing::log::{StoreBuilder, Suite};
use openraft::type_config::TypeConfigExt;
use tempfile::TempDir;
use thalweg_engine::{Engine, Options};

use log_store::LogStore;
use state_machine::StateMachine;

openraft::declare_raft_types!(pub Types: R = ());

/// Each test has an engine of its own, which closes before its directory is removed.
type Guard = (Engine, TempDir);

async fn open() -> io::Result<(Guard, LogStore, StateMachine)> {
    let dir = tempfile::tempdir()?;
    let engine = Engine::open(&dir, Options::default())?;
    let store = LogStore::open(&engine, 12_345).await?;
    Ok(((engine, dir), store, StateMachine::default()))
}

struct Builder;

impl StoreBuilder<Types, LogStore, StateMachine, Guard> for Builder {
    async fn build(&self) -> Result<(Guard, LogStore, StateMachine), StorageError<Types>> {
        open().await.map_err(|error| StorageError::read(Types::err_from_error(&error)))
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    Suite::test_all(Builder).await?;
    println!("openraft's storage tests have passed");
    Ok(())
}
