//! Builds batch items from an instance's pending actions and its current registration.

use rs_registry_core::eureka::{BatchAction, OutgoingItem};
use rs_registry_core::registry::{LeaseOwner, Registration};

use super::outbox::{Entry, StatusAction};

/// Returns the items for one instance, in the order they must be applied. Obsolete actions yield none: a
/// lease that expired here also expires on the peer, and a lease owned by another server is replicated by
/// that server.
pub fn items<'r>(entry: &'r Entry, held: Option<&'r Registration>) -> Vec<OutgoingItem<'r>> {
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
    let is_elsewhere = held.is_some_and(|held| held.lease.owner == LeaseOwner::Peer);
    if pending.cancelled && !is_elsewhere {
        items.push(cancellation);
    }
    let Some(held) = held else {
        return items;
    };
    let status = Some(held.status);
    let of_held = OutgoingItem { last_dirty_ms: Some(held.last_dirty_ms), status, ..cancellation };
    match pending.status {
        Some(StatusAction::Set) => {
            let status = held.overridden.or(status);
            items.push(OutgoingItem { action: BatchAction::StatusUpdate, status, ..of_held });
        }
        Some(StatusAction::Removed) => {
            items.push(OutgoingItem { action: BatchAction::DeleteStatusOverride, ..of_held });
        }
        None => {}
    }
    // The registration goes last, because its status reflects both the reported status and the override.
    if pending.registered {
        items.push(OutgoingItem { action: BatchAction::Register, instance: Some(held), ..of_held });
    } else if pending.renewed && held.lease.owner.is_client() {
        let overridden_status = held.overridden;
        items.push(OutgoingItem { action: BatchAction::Heartbeat, overridden_status, ..of_held });
    }
    items
}

#[cfg(test)]
mod tests {
    use rs_registry_core::registry::Status;
    use rs_registry_core::registry::arbitrary::{key_of, plain_registration};

    use super::*;
    use crate::outgoing::eureka_peers::client_action::ClientAction;
    use crate::outgoing::eureka_peers::outbox::Outbox;

    fn entry(client_actions: &[ClientAction]) -> Entry {
        let mut outbox = Outbox::up_to_date_at(0);
        client_actions.iter().for_each(|action| outbox.note(&key_of("DEMO", "d-1"), *action, 1));
        outbox.take(1).remove(0)
    }

    fn actions(client_actions: &[ClientAction], held: Option<&Registration>) -> Vec<BatchAction> {
        items(&entry(client_actions), held).iter().map(|item| item.action).collect()
    }

    #[test]
    fn items_have_the_present_registration() {
        use BatchAction::{Cancel, DeleteStatusOverride, Heartbeat, Register, StatusUpdate};
        let held = plain_registration(&key_of("DEMO", "d-1"));
        let of = |client_actions: &[ClientAction]| actions(client_actions, Some(&held));
        assert_eq!(of(&[ClientAction::Registered, ClientAction::Renewed]), [Register]);
        assert_eq!(of(&[ClientAction::Renewed]), [Heartbeat]);
        assert_eq!(of(&[ClientAction::Renewed, ClientAction::StatusSet]), [StatusUpdate, Heartbeat]);
        assert_eq!(of(&[ClientAction::StatusSet, ClientAction::StatusRemoved]), [DeleteStatusOverride]);
        assert_eq!(of(&[ClientAction::StatusSet, ClientAction::Registered]), [StatusUpdate, Register]);
        assert_eq!(of(&[ClientAction::Cancelled, ClientAction::Registered]), [Cancel, Register]);
        assert_eq!(of(&[ClientAction::Registered, ClientAction::Cancelled]), [Cancel]);
    }

    #[test]
    fn a_removed_instance_has_only_a_cancellation() {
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
    fn an_instance_of_another_server_is_not_renewed_from_here() {
        let mut held = plain_registration(&key_of("DEMO", "d-1"));
        held.lease.owner = LeaseOwner::Peer;
        assert_eq!(actions(&[ClientAction::Renewed], Some(&held)), []);
        // It deregistered here because it migrated to the peer.
        assert_eq!(actions(&[ClientAction::Cancelled], Some(&held)), []);
        // Operator overrides and metadata updates are still replicated.
        assert_eq!(
            actions(&[ClientAction::Renewed, ClientAction::StatusSet], Some(&held)),
            [BatchAction::StatusUpdate]
        );
        assert_eq!(actions(&[ClientAction::Registered], Some(&held)), [BatchAction::Register]);
    }

    #[test]
    fn statuses_and_times_go_along() {
        let mut held = plain_registration(&key_of("DEMO", "d-1"));
        (held.status, held.overridden) = (Status::Down, Some(Status::OutOfService));
        let entry = entry(&[ClientAction::StatusSet, ClientAction::Renewed]);
        let items = items(&entry, Some(&held));
        assert_eq!((items[0].status, items[0].overridden_status), (Some(Status::OutOfService), None));
        assert_eq!(
            (items[1].status, items[1].overridden_status),
            (Some(Status::Down), Some(Status::OutOfService))
        );
        assert!(items.iter().all(|item| item.last_dirty_ms == Some(held.last_dirty_ms)));
        assert_eq!((items[1].app, items[1].id), ("DEMO", "d-1"));
    }
}
