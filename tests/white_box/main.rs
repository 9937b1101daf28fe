//! Tests of real processes that also need the server's code: to forge a stored state, or to stand in for a later version.
//!
//! `tests/cluster/run.sh` runs them with the other cluster tests.

mod divergence;
mod next_version;
