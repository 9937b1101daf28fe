//! Instance statuses, and the rules that choose between the client's status and an override (eureka-core's
//! `InstanceStatusOverrideRule` chain).

use std::fmt;

/// The five statuses in Eureka's protocol, in alphabetical order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Status {
    Down,
    OutOfService,
    Starting,
    Unknown,
    Up,
}

impl Status {
    pub const ALL: [Status; 5] =
        [Status::Down, Status::OutOfService, Status::Starting, Status::Unknown, Status::Up];

    /// The wire representation.
    pub const fn as_str(self) -> &'static str {
        match self {
            Status::Down => "DOWN",
            Status::OutOfService => "OUT_OF_SERVICE",
            Status::Starting => "STARTING",
            Status::Unknown => "UNKNOWN",
            Status::Up => "UP",
        }
    }

    /// Parses the wire representation, case-sensitively.
    pub fn from_exact(text: &str) -> Option<Self> {
        Status::ALL.into_iter().find(|status| status.as_str() == text)
    }
}

impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The kind of sender that a change came from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Origin {
    Client,
    /// Another Eureka server replicating a request from one of its clients.
    Replication,
    /// An import from another registry. It never modifies instances registered by clients or Eureka peers.
    Import,
}

/// Computes the status that readers see. The first matching rule wins.
///
/// `declared` is the status in the instance's document, `overridden` is the active override, and `existing`
/// is the status of the previous lease, if any.
pub fn effective_status(
    declared: Status,
    overridden: Option<Status>,
    existing: Option<Status>,
    origin: Origin,
) -> Status {
    if !matches!(declared, Status::Up | Status::OutOfService) {
        return declared;
    }
    if let Some(status) = overridden {
        return status;
    }
    match (origin, existing) {
        (Origin::Client, Some(status @ (Status::Up | Status::OutOfService))) => status,
        _ => declared,
    }
}
