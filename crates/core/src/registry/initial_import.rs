//! The import of a new cluster's initial registry. Its progress is replicated, so that every node knows when the
//! registry is complete, and several nodes can import concurrently or resume for each other.

use super::{Change, CommandOutcome, EncodedInstance, InstanceKey, Origin, Registry};

/// The progress of the import, in order.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum InitialImport {
    #[default]
    None,
    /// The registry is incomplete and must not be served.
    Pending,
    Done,
}

impl Registry {
    pub fn initial_import(&self) -> InitialImport {
        self.initial_import
    }

    pub fn advance_initial_import(&mut self, to: InitialImport) -> CommandOutcome {
        self.initial_import = self.initial_import.max(to);
        CommandOutcome::Done
    }

    /// Registers the instance with the override in its document. A command that commits after the import has
    /// finished is a no-op, because the instance may have deregistered since.
    pub fn import_instance(
        &mut self,
        key: InstanceKey,
        instance: EncodedInstance,
        last_dirty_ms: i64,
        changes: &mut Vec<Change>,
    ) -> CommandOutcome {
        if self.initial_import != InitialImport::Pending || self.get(&key).is_some() {
            return CommandOutcome::Conflict(None);
        }
        self.register(key, instance, Some(last_dirty_ms), Origin::Import, changes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::encoding::{decode_header, encode_header};
    use crate::registry::LeaseOwner;
    use crate::registry::arbitrary::{key_of, plain_instance};

    fn key(id: &str) -> InstanceKey {
        key_of("APP", id)
    }

    fn import(registry: &mut Registry, id: &str, last_dirty_ms: i64) -> bool {
        let instance = plain_instance(&key(id)).into();
        registry.import_instance(key(id), instance, last_dirty_ms, &mut Vec::new()) == CommandOutcome::Done
    }

    #[test]
    fn only_missing_instances_are_imported_and_only_while_pending() {
        let mut registry = Registry::default();
        assert!(!import(&mut registry, "a", 1));
        registry.advance_initial_import(InitialImport::Pending);
        assert!(import(&mut registry, "a", 1));
        assert!(!import(&mut registry, "a", 2));
        let stored = registry.get(&key("a")).unwrap();
        assert_eq!((stored.last_dirty_ms, stored.lease.owner), (1, LeaseOwner::Import));

        registry.advance_initial_import(InitialImport::Done);
        registry.cancel(&key("a"), Origin::Client, &mut Vec::new());
        registry.advance_initial_import(InitialImport::Pending);
        assert!(!import(&mut registry, "a", 1), "a late import must not undo a deregistration");
    }

    #[test]
    fn progress_is_stored_and_hashed() {
        let mut registry = Registry::default();
        for to in [InitialImport::Pending, InitialImport::Done] {
            let before = registry.state_hash();
            registry.advance_initial_import(to);
            assert_ne!(registry.state_hash(), before);
            let loaded = Registry::from_snapshot(decode_header(&encode_header(&registry)).unwrap()).unwrap();
            assert_eq!(loaded.initial_import(), to);
        }
    }
}
