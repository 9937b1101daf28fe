//! A linearizability checker for client operations on an instance. Each operation must appear to take effect
//! atomically between its invocation and its response, in a total order consistent with all responses.
//! Instances are independent, so each history is checked separately.
//!
//! The search uses `WGLChecker` from todc-utils: the Wing and Gong algorithm with Lowe's memoization. This
//! module adds the sequential specification ([`instance`]) and the handling of indeterminate operations
//! ([`simplify`]).
#![allow(dead_code, unused_imports, reason = "each test binary includes all of it and uses its part")]

mod check;
mod instance;
mod search;
#[cfg(test)]
mod tests;

pub use check::{CheckResult, check, first_violation};
pub use instance::{
    InstanceAction, InstanceState, Operation, OperationResponse, Outcome, Status, Version, step,
};
