//! Who sent a command, and why.

/// The longest reason that is kept, in bytes.
pub const MAX_REASON_BYTES: usize = 300;

/// The user or token that sent a command, and the reason that somebody gave for it. It never has an address. Empty texts
/// stand for nothing known.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Author {
    pub who: Box<str>,
    pub reason: Box<str>,
}

impl Author {
    pub fn is_unknown(&self) -> bool {
        self.who.is_empty() && self.reason.is_empty()
    }
}

/// When the override of an instance was set, by whom, and for how long.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct OverrideOrigin {
    /// Epoch milliseconds of the log's clock.
    pub since_ms: i64,
    pub author: Author,
    pub ends_with: OverrideEnd,
    /// When the leader removes an operator override that was set for a limited time.
    pub expires_ms: Option<i64>,
}

/// The event that ends an override, if nobody removes it before.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum OverrideEnd {
    /// The end of the process: its lease ends or is cancelled, or its client registers after a drain. Eureka's requests set
    /// such overrides, which are mostly sent by the process itself or by its hook.
    #[default]
    Process,
    /// Nothing: an operator set it, and it stays also while the instance is away.
    Removal,
    /// The client's next registration, because the override was a part of its last one.
    Registration,
}
