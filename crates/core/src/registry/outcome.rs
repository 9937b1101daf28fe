//! The outcome of a command.

use std::sync::Arc;

use super::lease::Registration;

/// Limit on the total size of conflict documents per log entry. One batch can hit a large instance
/// repeatedly.
pub const MAX_CONFLICT_BYTES: usize = 4 << 20;

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CommandOutcome {
    Done,
    /// The lease does not exist, or the client must register again.
    NotFound,
    /// The write conflicts with the stored registration, which is usually newer than the replicating
    /// server's. Carries the stored one unless it was omitted, for example to bound the response size.
    Conflict(Option<Arc<Registration>>),
    /// The instance would exceed [`super::MAX_INSTANCE_BYTES`].
    TooLarge,
    /// The operator override limit ([`super::MAX_OPERATOR_OVERRIDES`]) is reached.
    TooManyOverrides,
    /// The number of leases evicted.
    Expired(u32),
}

/// Omits conflict documents beyond [`MAX_CONFLICT_BYTES`]. Clients can fetch those individually.
pub fn bound_conflicts(outcomes: &mut [CommandOutcome]) {
    let mut total_bytes = 0;
    for outcome in outcomes {
        if let CommandOutcome::Conflict(Some(stored)) = outcome {
            total_bytes += stored.instance.bytes().len();
            if total_bytes > MAX_CONFLICT_BYTES {
                *outcome = CommandOutcome::Conflict(None);
            }
        }
    }
}
