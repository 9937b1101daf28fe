//! The client operations that are replicated to Eureka peers.

use rs_registry_core::registry::{ChangeCause, Origin};

use crate::changes::ChangeKind;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ClientAction {
    Registered,
    Renewed,
    StatusSet,
    StatusRemoved,
    Cancelled,
}

impl ClientAction {
    /// Returns the client actions in a change, in send order. Changes that were replicated, imported or
    /// initiated by this cluster yield none.
    pub(crate) fn from_change(change: &ChangeKind) -> impl Iterator<Item = Self> + use<> {
        let action = match change {
            ChangeKind::Instance { cause, .. } => match cause {
                ChangeCause::Registered(Origin::Client) => Some(Self::Registered),
                ChangeCause::Renewed(Origin::Client) => Some(Self::Renewed),
                ChangeCause::StatusSet(Origin::Client) => Some(Self::StatusSet),
                ChangeCause::StatusRemoved(Origin::Client) => Some(Self::StatusRemoved),
                ChangeCause::Cancelled(Origin::Client) => Some(Self::Cancelled),
                _ => None,
            },
            ChangeKind::SelfPreservation { .. } | ChangeKind::Alert(_) => None,
        };
        let clears_override = action == Some(Self::Registered) && clears_override(change);
        // The peer still has the override that this registration cleared.
        clears_override.then_some(Self::StatusRemoved).into_iter().chain(action)
    }
}

fn clears_override(change: &ChangeKind) -> bool {
    let ChangeKind::Instance { before: Some(before), after: Some(after), .. } = change else { return false };
    before.drained && !after.drained || before.overridden.is_some() && after.overridden.is_none()
}
