//! Corrupts states and snapshots, and plays the operator who repairs what the cluster cannot settle on its own.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::Path;

use rand::RngExt;
use rand::rngs::StdRng;

use super::fault_kinds::Corruption;
use super::host::SimHost;
use super::invariants::InvariantChecker;
use super::network::NodeId;

/// Injects one corruption at a time: no cluster survives the loss of every copy.
#[derive(Default)]
pub struct Corrupter {
    snapshot: Option<CorruptSnapshot>,
    /// The state is corrupted once per run. Two nodes with the same corruption would be a legitimate majority.
    has_corrupted_state: bool,
    /// How often the operator had to choose a state.
    pub interventions: usize,
}

struct CorruptSnapshot {
    node: NodeId,
    intact: Vec<u8>,
    corrupt: Vec<u8>,
}

impl Corrupter {
    pub fn inject(&mut self, corruption: Corruption, host: &SimHost, rng: &mut StdRng) {
        if corruption == Corruption::State {
            if !std::mem::replace(&mut self.has_corrupted_state, true) {
                host.corrupt_state();
            }
            return;
        }
        let Ok(intact) = fs::read(host.snapshot_path()) else { return };
        let mut corrupt = intact.clone();
        if corruption == Corruption::SnapshotRecord {
            let id = corrupt.windows(7).position(|window| window == b"steady-").expect("a registration");
            corrupt[id] = b'S';
            let (contents, checksum) = corrupt.split_at_mut(intact.len() - 4);
            checksum.copy_from_slice(&crc32fast::hash(contents).to_be_bytes());
        } else {
            // Half of the flips hit the header, which Raft reads separately.
            let range = if rng.random() { 64 } else { corrupt.len() };
            corrupt[rng.random_range(0..range)] ^= 1 << rng.random_range(0..8);
        }
        overwrite(&host.snapshot_path(), &corrupt);
        self.snapshot = Some(CorruptSnapshot { node: host.id, intact, corrupt });
    }

    /// Works toward the end of the fault. Returns true once every node is up again with the same kind of state.
    pub fn resolve(&mut self, hosts: &mut [SimHost], rules: &InvariantChecker) -> bool {
        // A snapshot that no node has needed would otherwise stay corrupt, and add to the next fault.
        if let Some(CorruptSnapshot { node, intact, corrupt }) = self.snapshot.take() {
            let path = hosts.iter().find(|host| host.id == node).expect("a host").snapshot_path();
            if fs::read(&path).is_ok_and(|bytes| bytes == corrupt) {
                overwrite(&path, &intact);
            }
        }
        let mut hosts: Vec<&mut SimHost> = hosts.iter_mut().filter(|host| !host.is_retired()).collect();
        if !hosts.iter().all(|host| host.is_healthy()) {
            return false;
        }
        hosts.retain(|host| rules.is_member(host.id));
        let members: Vec<NodeId> = hosts.iter().map(|host| host.id).collect();
        let has_alarm = hosts.iter().any(|host| host.has_dispute());
        let (corrupt, healthy): (Vec<_>, Vec<_>) =
            hosts.into_iter().partition(|host| host.has_corrupt_state());
        if corrupt.is_empty() || healthy.is_empty() {
            // A node that restarted during a dispute cannot see that it was settled, and rejects the snapshot that
            // it needs until the operator chooses a state.
            let mut hosts: Vec<_> = corrupt.into_iter().chain(healthy).collect();
            let purged_index = hosts.iter().map(|host| host.purged_index()).max().unwrap_or(0);
            let Some(stuck) =
                hosts.iter_mut().find(|host| host.has_dispute() && host.last_applied() < purged_index)
            else {
                return true;
            };
            discard_state(stuck, &members, rules);
            self.interventions += 1;
            return false;
        }
        if has_alarm {
            // The healthy state is only usable if it reaches the beginning of the others' logs.
            let reach = healthy.iter().map(|host| host.last_applied()).max();
            let is_usable = reach >= corrupt.iter().map(|host| host.purged_index()).max();
            for host in if is_usable { corrupt } else { healthy } {
                discard_state(host, &members, rules);
            }
            self.interventions += 1;
        }
        false
    }
}

fn discard_state(host: &mut SimHost, members: &[NodeId], rules: &InvariantChecker) {
    rules.trace(format!("the operator discards the state of node {}", host.id));
    // As the manual says: without its state, a node knows only the configured members.
    host.configure_members(members);
    host.restart_without_state();
}

/// Writes in place, so that handles which the node has open see the change.
fn overwrite(path: &Path, bytes: &[u8]) {
    let written = File::options().write(true).open(path).and_then(|file| file.write_all_at(bytes, 0));
    written.unwrap_or_else(|error| panic!("{}: {error}", path.display()));
}
