//! The client operations that are replicated to Eureka peers.

use rs_registry_core::registry::{Cause, Origin};

use crate::changes::What;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClientAction {
    Registered,
    Renewed,
    StatusSet,
    StatusRemoved,
    Cancelled,
}

impl ClientAction {
    /// Returns the client actions in a change, in send order. Changes that were replicated, imported or
    /// initiated by this cluster yield none.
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
        // The peer still has the override that this registration cleared.
        ends_override.then_some(Self::StatusRemoved).into_iter().chain(action)
    }
}

fn ends_override(what: &What) -> bool {
    let What::Instance { before: Some(before), after: Some(after), .. } = what else { return false };
    before.drained && !after.drained || before.overridden.is_some() && after.overridden.is_none()
}
