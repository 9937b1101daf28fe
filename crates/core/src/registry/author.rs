//! Attribution of commands and overrides: who sent them, and why.

/// Maximum stored length of a reason.
pub const MAX_REASON_BYTES: usize = 300;

/// The user or token that sent a command, and the reason given. Never holds a network address. An empty
/// string means unknown.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Author {
    pub user: Box<str>,
    pub reason: Box<str>,
}

impl Author {
    pub fn is_unknown(&self) -> bool {
        self.user.is_empty() && self.reason.is_empty()
    }
}

/// An override's start time, author and lifetime.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct OverrideOrigin {
    /// Log time in epoch milliseconds.
    pub since_ms: i64,
    pub author: Author,
    pub lifetime: OverrideLifetime,
    /// When the leader removes an operator override that has a TTL.
    pub expires_ms: Option<i64>,
}

/// What clears an override, other than explicit removal.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum OverrideLifetime {
    /// Cleared when the process exits: its lease expires or is canceled, or its client registers after a
    /// drain. Eureka's status endpoint sets these, usually called by the process itself or its shutdown hook.
    #[default]
    UntilProcessExit,
    /// An operator override. It persists even while the instance is not registered.
    UntilRemoved,
    /// Declared in the client's registration, and cleared by its next one.
    UntilNextRegistration,
}
