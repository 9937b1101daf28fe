//! The sequential specification of an instance. Leases never expire in this model.

use serde::Serialize;

/// Uniquely identifies a registration. The client stores it in the instance metadata.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize)]
pub struct Version(pub u64);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize)]
pub enum Status {
    Up,
    Down,
    OutOfService,
    Unknown,
}

impl Status {
    pub const ALL: [Self; 4] = [Self::Up, Self::Down, Self::OutOfService, Self::Unknown];

    /// The status as Eureka spells it on the wire.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Up => "UP",
            Self::Down => "DOWN",
            Self::OutOfService => "OUT_OF_SERVICE",
            Self::Unknown => "UNKNOWN",
        }
    }

    pub fn parse(text: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|status| status.as_str() == text)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize)]
pub enum Action {
    /// Registers with status `UP` and no override. It omits `lastDirtyTimestamp`, so it always replaces the
    /// existing registration.
    Register(Version),
    Renew,
    Cancel,
    SetOverride(Status),
    /// Removes the override. The status reverts to the client's (`UP`), regardless of the one in the request.
    RemoveOverride(Option<Status>),
    Read,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize)]
pub enum Answer {
    /// Status 200 or 204.
    Done,
    NotFound,
    Shown(Registered),
}

/// A registered instance as returned by a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize)]
pub struct Registered {
    pub version: Version,
    pub status: Status,
    pub overridden: Option<Status>,
}

/// Applies an action. Returns the expected response and the resulting instance, if it exists.
pub fn step(instance: Option<Registered>, action: Action) -> (Answer, Option<Registered>) {
    match (action, instance) {
        (Action::Register(version), former) => (Answer::Done, Some(registered(version, former))),
        (_, None) => (Answer::NotFound, None),
        (Action::Cancel, Some(_)) => (Answer::Done, None),
        (Action::Read, Some(shown)) => (Answer::Shown(shown), instance),
        // A 404 makes the client re-register.
        (Action::Renew, Some(Registered { status: Status::Unknown, .. })) => (Answer::NotFound, instance),
        (Action::Renew, Some(_)) => (Answer::Done, instance),
        (Action::SetOverride(status), Some(former)) => (Answer::Done, Some(overridden(former, status))),
        (Action::RemoveOverride(_), Some(former)) => (Answer::Done, Some(released(former))),
    }
}

fn registered(version: Version, former: Option<Registered>) -> Registered {
    let overridden = former.and_then(|former| former.overridden);
    Registered { version, status: overridden.unwrap_or(Status::Up), overridden }
}

fn overridden(former: Registered, status: Status) -> Registered {
    // Setting the current status does not create an override.
    if former.status == status { former } else { Registered { status, overridden: Some(status), ..former } }
}

fn released(former: Registered) -> Registered {
    Registered { status: Status::Up, overridden: None, ..former }
}
