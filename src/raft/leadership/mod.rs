//! Gaining, holding and giving up leadership: heartbeats, early elections, leadership transfer, and
//! withdrawal from the cluster after a failure.

mod dead_leader;
mod early_election;
mod heartbeat;
mod roles;
mod transfer;
mod withdraw;

pub use roles::watch_role_changes;
