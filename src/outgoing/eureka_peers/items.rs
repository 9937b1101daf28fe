//! Builds batch items from an instance's pending actions and its current registration.

use rs_registry_core::eureka::{BatchAction, OutgoingItem};
use rs_registry_core::registry::{ChangeCause, LeaseOwner, Origin, Registration, Status};

use super::outbox::{OutboxEntry, StatusAction};
use crate::changes::ChangeKind;

/// Returns the items for one instance, in the order they must be applied. Obsolete actions yield none: a
/// lease that expired here also expires on the peer, and a lease owned by another server is replicated by
/// that server.
pub(crate) fn items<'r>(entry: &'r OutboxEntry, current: Option<&'r Registration>) -> Vec<OutgoingItem<'r>> {
    let mut items = Vec::new();
    let (app, id) = (entry.key.app.as_str(), entry.key.id.as_str());
    let cancellation = OutgoingItem {
        action: BatchAction::Cancel,
        app,
        id,
        last_dirty_ms: None,
        status: None,
        overridden_status: None,
        instance: None,
    };
    let pending = entry.pending;
    // An instance that deregistered here and is now owned by a peer has migrated; do not cancel it there.
    let is_peer_owned = current.is_some_and(|current| !current.lease.owner.is_client());
    if pending.cancelled && !is_peer_owned {
        items.push(cancellation);
    }
    if pending.status == Some(StatusAction::Reset) {
        // The override has replaced the client's status on Eureka. UNKNOWN makes the client register again.
        items.push(OutgoingItem {
            action: BatchAction::DeleteStatusOverride,
            status: Some(Status::Unknown),
            // Eureka fails this action without a timestamp. It keeps the greater one, so 0 changes nothing.
            last_dirty_ms: Some(0),
            ..cancellation
        });
    }
    let Some(current) = current else {
        return items;
    };
    let status = Some(current.status);
    let base = OutgoingItem { last_dirty_ms: Some(current.last_dirty_ms), status, ..cancellation };
    match pending.status {
        Some(StatusAction::Set) => {
            let status = current.overridden.or(status);
            items.push(OutgoingItem { action: BatchAction::StatusUpdate, status, ..base });
        }
        Some(StatusAction::Removed) => {
            items.push(OutgoingItem { action: BatchAction::DeleteStatusOverride, ..base });
        }
        Some(StatusAction::Reset) | None => {}
    }
    // The registration goes last, because its status reflects both the reported status and the override.
    if pending.registered {
        items.push(OutgoingItem { action: BatchAction::Register, instance: Some(current), ..base });
    } else if pending.renewed && current.lease.owner.is_client() {
        let overridden_status = current.overridden;
        items.push(OutgoingItem { action: BatchAction::Heartbeat, overridden_status, ..base });
    }
    items
}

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
    // The import may not have seen the override of the process that ran on the peer.
    let has_moved = before.lease.owner == LeaseOwner::Import && before.last_dirty_ms != after.last_dirty_ms;
    let may_have_had_override = before.overridden.is_some() || has_moved;
    (before.drained && !after.drained) || (may_have_had_override && after.overridden.is_none())
}

#[cfg(test)]
mod tests {
    use rs_registry_testkit::arbitrary::{key_of, plain_registration};

    use super::{ClientAction, *};
    use crate::outgoing::eureka_peers::outbox::Outbox;

    fn entry(client_actions: &[ClientAction]) -> OutboxEntry {
        let mut outbox = Outbox::up_to_date_at(0);
        client_actions.iter().for_each(|action| outbox.record(&key_of("DEMO", "d-1"), *action, 1));
        outbox.take(1).remove(0)
    }

    fn actions(client_actions: &[ClientAction], current: Option<&Registration>) -> Vec<BatchAction> {
        items(&entry(client_actions), current).iter().map(|item| item.action).collect()
    }

    #[test]
    fn pending_actions_are_coalesced_into_items() {
        use BatchAction::{Cancel, DeleteStatusOverride, Heartbeat, Register, StatusUpdate};
        let current = plain_registration(&key_of("DEMO", "d-1"));
        let actions_for = |client_actions: &[ClientAction]| actions(client_actions, Some(&current));
        assert_eq!(actions_for(&[ClientAction::Registered, ClientAction::Renewed]), [Register]);
        assert_eq!(actions_for(&[ClientAction::Renewed]), [Heartbeat]);
        assert_eq!(actions_for(&[ClientAction::Renewed, ClientAction::StatusSet]), [StatusUpdate, Heartbeat]);
        assert_eq!(
            actions_for(&[ClientAction::StatusSet, ClientAction::StatusRemoved]),
            [DeleteStatusOverride]
        );
        assert_eq!(
            actions_for(&[ClientAction::StatusSet, ClientAction::Registered]),
            [StatusUpdate, Register]
        );
        assert_eq!(actions_for(&[ClientAction::Cancelled, ClientAction::Registered]), [Cancel, Register]);
        assert_eq!(actions_for(&[ClientAction::Registered, ClientAction::Cancelled]), [Cancel]);
    }

    #[test]
    fn removed_instance_yields_only_a_cancellation() {
        assert_eq!(actions(&[ClientAction::Registered], None), []);
        assert_eq!(actions(&[ClientAction::Renewed], None), []);
        assert_eq!(
            actions(&[ClientAction::Registered, ClientAction::Cancelled], None),
            [BatchAction::Cancel]
        );
        assert_eq!(
            actions(&[ClientAction::Cancelled, ClientAction::Registered], None),
            [BatchAction::Cancel]
        );
    }

    #[test]
    fn peer_owned_instance_is_not_renewed() {
        let mut current = plain_registration(&key_of("DEMO", "d-1"));
        current.lease.owner = LeaseOwner::Peer;
        assert_eq!(actions(&[ClientAction::Renewed], Some(&current)), []);
        // It deregistered here because it migrated to the peer.
        assert_eq!(actions(&[ClientAction::Cancelled], Some(&current)), []);
        // Operator overrides and metadata updates are still replicated.
        assert_eq!(
            actions(&[ClientAction::Renewed, ClientAction::StatusSet], Some(&current)),
            [BatchAction::StatusUpdate]
        );
        assert_eq!(actions(&[ClientAction::Registered], Some(&current)), [BatchAction::Register]);
    }

    #[test]
    fn imported_successor_is_not_canceled() {
        let mut current = plain_registration(&key_of("DEMO", "d-1"));
        current.lease.owner = LeaseOwner::Import;
        assert_eq!(actions(&[ClientAction::Cancelled], Some(&current)), []);
    }

    #[test]
    fn items_carry_statuses_and_timestamps() {
        let mut current = plain_registration(&key_of("DEMO", "d-1"));
        (current.status, current.overridden) = (Status::Down, Some(Status::OutOfService));
        let entry = entry(&[ClientAction::StatusSet, ClientAction::Renewed]);
        let built = items(&entry, Some(&current));
        assert_eq!((built[0].status, built[0].overridden_status), (Some(Status::OutOfService), None));
        assert_eq!(
            (built[1].status, built[1].overridden_status),
            (Some(Status::Down), Some(Status::OutOfService))
        );
        assert!(built.iter().all(|item| item.last_dirty_ms == Some(current.last_dirty_ms)));
        assert_eq!((built[1].app, built[1].id), ("DEMO", "d-1"));
    }
}
