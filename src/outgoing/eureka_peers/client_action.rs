//! The actions of clients on an instance.

use crate::changes::What;
use crate::registry::{Cause, Origin};

/// An action of a client on an instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClientAction {
    Registered,
    Renewed,
    StatusSet,
    StatusRemoved,
    Cancelled,
}

impl ClientAction {
    /// The actions in a change, in the order in which they are sent. There are none if it came from another server, was imported,
    /// or was decided here.
    pub fn all_of(what: &What) -> impl Iterator<Item = Self> + use<> {
        let action = match what {
            What::Instance { cause, .. } => match cause {
                Cause::Registered(Origin::Client) => Some(Self::Registered),
                Cause::Renewed(Origin::Client) => Some(Self::Renewed),
                Cause::StatusSet(Origin::Client) => Some(Self::StatusSet),
                Cause::StatusRemoved(Origin::Client) => Some(Self::StatusRemoved),
                Cause::Cancelled(Origin::Client) => Some(Self::Cancelled),
                _ => None,
            },
            What::SelfPreservation { .. } | What::Alert(_) => None,
        };
        let ends_override = action == Some(Self::Registered) && ends_override(what);
        // That server still has the override.
        ends_override.then_some(Self::StatusRemoved).into_iter().chain(action)
    }
}

fn ends_override(what: &What) -> bool {
    let What::Instance { before: Some(before), after: Some(after), .. } = what else { return false };
    before.drained && !after.drained || before.overridden.is_some() && after.overridden.is_none()
}
