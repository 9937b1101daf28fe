//! The tests with real processes that `cargo test` runs: startup, probes, restarts, and killing the leader of three
//! nodes. They must stay quick and pass on a busy machine. `tests/cluster/run.sh` runs the rest.

mod drop_in;
mod probes;
mod renewals;
mod restart;
