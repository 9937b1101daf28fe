//! Reconciles the log with a state that came from a snapshot.

use super::*;
use crate::raft::identity::ClusterIdentity;
use crate::raft::transport::{PeerConnector, TcpConnector};
use crate::raft::{NodeLog, Peers, Resolver, restore};
use crate::state_machine::{EntryContent, LogPosition};

/// The log has entries 1 to 6 with these terms. Entries up to 2 are purged, and 3 is known to be committed.
const TERMS: [u64; 6] = [1, 1, 1, 2, 2, 4];

/// The log's last index after a start with a state that ends at `applied`.
async fn last_index_after_start(applied: LogPosition) -> u64 {
    let dir = tempfile::tempdir().unwrap();
    let (mut log, machine) = (log(dir.path()), machine(dir.path()));
    let entry = |(index, term)| RaftEntry { log_id: log_id(term, index), payload: EntryPayload::Blank };
    append(&mut log, &(1..).zip(TERMS).map(entry).collect::<Vec<_>>()).await;
    log.save_committed(Some(log_id(1, 3))).await.unwrap();
    log.purge(log_id(1, 2)).await.unwrap();
    machine.apply_entry(applied, EntryContent::Blank).unwrap();
    let connector: Arc<dyn PeerConnector> = Arc::new(TcpConnector(Resolver::system()));
    restore(&mut log, &machine, &Peers::new(&ClusterIdentity::named("test"), [], &connector)).await.unwrap();
    log.last_index()
}

#[tokio::test]
async fn entries_are_removed_only_if_they_conflict_with_the_state() {
    for (term, index, last_index, case) in [
        (1, 2, 6, "the state ends at the purge point"),
        (2, 5, 6, "the state ends inside the log"),
        (4, 6, 6, "the state ends with the log"),
        (5, 9, 6, "the state is ahead of the log"),
        (3, 5, 3, "the log has another entry at that index"),
        (3, 9, 3, "the log ends earlier, but in a later term"),
    ] {
        assert_eq!(last_index_after_start(LogPosition { term, index }).await, last_index, "{case}");
    }
}
