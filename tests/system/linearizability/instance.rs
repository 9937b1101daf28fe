//! The sequential specification of an instance, and client operations on it. Leases never expire in this model.

use std::time::Duration;

use serde::{Serialize, Serializer};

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
pub enum InstanceAction {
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
pub enum OperationResponse {
    /// Status 200 or 204.
    Done,
    NotFound,
    Found(InstanceState),
}

/// A registered instance as returned by a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize)]
pub struct InstanceState {
    pub version: Version,
    pub status: Status,
    pub overridden: Option<Status>,
}

/// Applies an action. Returns the expected response and the resulting instance, if it exists.
pub fn step(
    instance: Option<InstanceState>,
    action: InstanceAction,
) -> (OperationResponse, Option<InstanceState>) {
    match (action, instance) {
        (InstanceAction::Register(version), previous) => {
            (OperationResponse::Done, Some(apply_register(version, previous)))
        }
        (_, None) => (OperationResponse::NotFound, None),
        (InstanceAction::Cancel, Some(_)) => (OperationResponse::Done, None),
        (InstanceAction::Read, Some(current)) => (OperationResponse::Found(current), instance),
        // A 404 makes the client re-register.
        (InstanceAction::Renew, Some(InstanceState { status: Status::Unknown, .. })) => {
            (OperationResponse::NotFound, instance)
        }
        (InstanceAction::Renew, Some(_)) => (OperationResponse::Done, instance),
        (InstanceAction::SetOverride(status), Some(previous)) => {
            (OperationResponse::Done, Some(apply_override(previous, status)))
        }
        (InstanceAction::RemoveOverride(_), Some(previous)) => {
            (OperationResponse::Done, Some(remove_override(previous)))
        }
    }
}

fn apply_register(version: Version, previous: Option<InstanceState>) -> InstanceState {
    let overridden = previous.and_then(|previous| previous.overridden);
    InstanceState { version, status: overridden.unwrap_or(Status::Up), overridden }
}

fn apply_override(previous: InstanceState, status: Status) -> InstanceState {
    // Setting the current status does not create an override.
    if previous.status == status {
        previous
    } else {
        InstanceState { status, overridden: Some(status), ..previous }
    }
}

fn remove_override(previous: InstanceState) -> InstanceState {
    InstanceState { status: Status::Up, overridden: None, ..previous }
}

/// One operation in a history. Timestamps come from a monotonic clock shared by all clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct Operation {
    pub action: InstanceAction,
    /// Taken just before the request was sent. Requests are never retried.
    #[serde(rename = "invoked_us", serialize_with = "micros")]
    pub invoked: Duration,
    /// When the response arrived or the client timed out.
    #[serde(rename = "returned_us", serialize_with = "micros")]
    pub returned: Duration,
    pub outcome: Outcome,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub enum Outcome {
    Completed(OperationResponse),
    /// Indeterminate: the operation may take effect at any time after its invocation, or never.
    Unknown,
    /// The request was not sent because the client could not connect.
    NotSent,
}

impl Operation {
    pub fn response(&self) -> Option<OperationResponse> {
        match self.outcome {
            Outcome::Completed(response) => Some(response),
            Outcome::Unknown | Outcome::NotSent => None,
        }
    }
}

fn micros<S: Serializer>(time: &Duration, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_u64(u64::try_from(time.as_micros()).unwrap_or(u64::MAX))
}
