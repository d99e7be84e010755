//! Runs openraft's own test suite with this crate's log and state machine.

use openraft::{
    StorageError,
    testing::log::{StoreBuilder, Suite},
};
use swarm_manager_replica::ElectionBackoff;

use super::fixture::open_with_journal;
use crate::raft::{
    platform::StateMachine,
    storage::log_store::{self, LogStore},
    types::TypeConfig,
};

struct Fresh;

impl StoreBuilder<TypeConfig, LogStore, StateMachine, tempfile::TempDir> for Fresh {
    async fn build(
        &self,
    ) -> Result<(tempfile::TempDir, LogStore, StateMachine), StorageError<TypeConfig>> {
        let dir = tempfile::tempdir().unwrap();
        let db = open_with_journal(dir.path());
        let machine = StateMachine::open(db.clone()).unwrap();
        Ok((
            dir,
            log_store::open(db, ElectionBackoff::default()).unwrap(),
            machine,
        ))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn openrafts_storage_suite_passes() {
    Suite::test_all(Fresh).await.unwrap();
}
