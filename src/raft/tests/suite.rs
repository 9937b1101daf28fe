//! Runs openraft's conformance suite against the log and the state machine.

use openraft::StorageError;
use openraft::testing::log::{StoreBuilder, Suite};
use tempfile::TempDir;

use super::*;

struct TempDirStoreBuilder;

impl StoreBuilder<TypeConfig, LogStore, StateMachine, TempDir> for TempDirStoreBuilder {
    async fn build(&self) -> Result<(TempDir, LogStore, StateMachine), StorageError<TypeConfig>> {
        let dir = tempfile::tempdir().unwrap();
        let (log, machine) = (log(dir.path()), machine(dir.path()));
        Ok((dir, log, machine))
    }
}

#[tokio::test]
async fn storage_passes_openraft_suite() {
    Suite::test_all(TempDirStoreBuilder).await.unwrap();
}
