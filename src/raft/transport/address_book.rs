//! The peer address of each member. openraft keeps a member's network client even when its address changes,
//! so each client checks here before it connects.

use std::collections::BTreeMap;
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use serde::{Deserialize, Serialize};

use crate::raft::types::NodeId;

/// Shared handle to the members' addresses.
#[derive(Debug, Clone, Default)]
pub struct AddressBook(Arc<RwLock<AddressBookInner>>);

#[derive(Debug, Default)]
struct AddressBookInner {
    /// Addresses from the latest membership.
    members: BTreeMap<NodeId, String>,
    changes: BTreeMap<NodeId, AddressChange>,
}

impl AddressBookInner {
    /// Drops overrides that no longer apply to the membership.
    fn drop_written(&mut self) {
        let Self { members, changes } = self;
        changes.retain(|id, change| change.applies_to(members.get(id).map(String::as_str)));
    }
}

/// An address override that an operator set while there was no leader to write it to the membership. It
/// applies as long as the membership has the old address.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddressChange {
    pub from: String,
    pub to: String,
}

impl AddressChange {
    fn applies_to(&self, addr: Option<&str>) -> bool {
        addr == Some(&*self.from)
    }
}

impl AddressBook {
    /// Sets the overrides that are not in the membership yet.
    pub fn set_changes(&self, changes: BTreeMap<NodeId, AddressChange>) {
        let mut inner = self.write();
        inner.changes = changes;
        if !inner.members.is_empty() {
            inner.drop_written();
        }
    }

    /// Updates from the latest membership, and returns each member's effective address.
    pub fn set_members(&self, members: BTreeMap<NodeId, String>) -> BTreeMap<NodeId, String> {
        let mut inner = self.write();
        inner.members = members;
        inner.drop_written();
        let members = inner.members.iter();
        members
            .map(|(id, addr)| (*id, inner.changes.get(id).map_or(addr, |change| &change.to).clone()))
            .collect()
    }

    /// The effective address of a node, if known.
    pub fn get(&self, id: NodeId) -> Option<String> {
        let inner = self.read();
        inner.changes.get(&id).map(|change| &change.to).or(inner.members.get(&id)).cloned()
    }

    /// The overrides that have yet to be written to this membership.
    pub fn unwritten<'a>(
        &self,
        members: impl Iterator<Item = (NodeId, &'a str)>,
    ) -> BTreeMap<NodeId, String> {
        let inner = self.read();
        let unwritten = members.filter_map(|(id, addr)| {
            let change = inner.changes.get(&id).filter(|change| change.applies_to(Some(addr)))?;
            Some((id, change.to.clone()))
        });
        unwritten.collect()
    }

    /// Whether all overrides have been written to the membership.
    pub fn is_written(&self) -> bool {
        self.read().changes.is_empty()
    }

    fn read(&self) -> RwLockReadGuard<'_, AddressBookInner> {
        self.0.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, AddressBookInner> {
        self.0.write().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn members(addresses: [&str; 2]) -> BTreeMap<NodeId, String> {
        (1..).zip(addresses.map(str::to_owned)).collect()
    }

    #[test]
    fn override_applies_until_written_to_membership() {
        let addresses = AddressBook::default();
        assert_eq!(addresses.get(1), None);
        assert_eq!(addresses.set_members(members(["a:1", "b:1"])), members(["a:1", "b:1"]));
        let change = AddressChange { from: "b:1".to_owned(), to: "b:2".to_owned() };
        addresses.set_changes(BTreeMap::from([(2, change)]));
        assert_eq!(addresses.get(2).as_deref(), Some("b:2"));
        assert_eq!(addresses.set_members(members(["a:2", "b:1"])), members(["a:2", "b:2"]), "other change");
        let unwritten = |addr| addresses.unwritten([(1, "a:2"), (2, addr)].into_iter());
        assert_eq!(unwritten("b:1"), BTreeMap::from([(2, "b:2".to_owned())]));
        assert_eq!(unwritten("b:3"), BTreeMap::new(), "override is superseded");
        assert!(!addresses.is_written());

        addresses.set_members(members(["a:2", "b:2"]));
        assert!(addresses.is_written());
        assert_eq!(
            addresses.set_members(members(["a:2", "b:1"])),
            members(["a:2", "b:1"]),
            "a written override must not apply again"
        );
    }
}
