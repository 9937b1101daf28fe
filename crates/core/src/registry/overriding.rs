//! Status overrides: their sources, lifetimes and precedence.
//!
//! | source | set by | lasts until |
//! | --- | --- | --- |
//! | an operator | a persistent status request | it is removed |
//! | the process or its hook | Eureka's status endpoint | the process exits |
//! | the client | an override in its document | its next registration |
//!
//! An operator override takes precedence, except that an operator's `UP` does not block other overrides.
//! Without an override, readers see the status from the client's latest registration.
//!
//! Formats before [`StorageFormat::STATUS_PRECEDENCE`] use Eureka's rules instead.

use std::sync::Arc;

use super::author::{OverrideEnd, OverrideOrigin};
use super::changing::Update;
use super::kept_overrides::KeptOverride;
use super::lease::Registration;
use super::name::Key;
use super::status::{Origin, Status};
use super::{Cause, Change, Outcome, Registry};
use crate::cluster::StorageFormat;

impl Registry {
    /// Whether the precedence rules above apply instead of Eureka's.
    pub(super) fn has_last_word(&self) -> bool {
        self.format >= StorageFormat::LAST_WORD
    }

    /// The origin to record for an override set by the current command. `None` if the format has no authors.
    pub(super) fn override_origin(&self, ends_with: OverrideEnd) -> Option<Arc<OverrideOrigin>> {
        let is_kept = self.format >= StorageFormat::NAMES_AUTHORS;
        let ends_with = if self.has_last_word() { ends_with } else { OverrideEnd::default() };
        let origin = || OverrideOrigin {
            since_ms: self.now_ms,
            author: self.author.clone(),
            ends_with,
            expires_ms: None,
        };
        is_kept.then(|| Arc::new(origin()))
    }

    /// Overrides the status of an instance. `until_removed` makes it an operator override.
    pub fn set_status(
        &mut self,
        key: &Key,
        status: Status,
        last_dirty_ms: Option<i64>,
        until_removed: bool,
        origin: Origin,
        changes: &mut Vec<Change>,
    ) -> Outcome {
        let is_operator = until_removed && origin == Origin::Client && self.has_last_word();
        let ends_with = if is_operator { OverrideEnd::Removal } else { OverrideEnd::Process };
        self.set_override(key, status, last_dirty_ms, self.override_origin(ends_with), origin, changes)
    }

    /// Sets an operator override that [`Self::expire_override`] removes after `duration_ms`.
    pub fn set_timed_override(
        &mut self,
        key: &Key,
        status: Status,
        duration_ms: u64,
        changes: &mut Vec<Change>,
    ) -> Outcome {
        let expires_ms = Some(self.now_ms.saturating_add_unsigned(duration_ms));
        let timed = |origin| Arc::new(OverrideOrigin { expires_ms, ..Arc::unwrap_or_clone(origin) });
        self.set_override(
            key,
            status,
            None,
            self.override_origin(OverrideEnd::Removal).map(timed),
            Origin::Client,
            changes,
        )
    }

    /// A no-op unless the override has expired: an operator may have replaced it since the leader's check.
    pub fn expire_override(&mut self, key: &Key, changes: &mut Vec<Change>) -> Outcome {
        if !self.kept_overrides.get(key).is_some_and(|kept| kept.is_expired(self.now_ms)) {
            return Outcome::NotFound;
        }
        // A drain or hook may have replaced an operator's UP, and must stay in effect.
        if self.get(key).is_some_and(|existing| !existing.override_ends_with(OverrideEnd::Removal)) {
            self.keep_override(key, None, changes);
            return Outcome::Done;
        }
        self.remove_status(key, None, None, Origin::Client, changes)
    }

    fn set_override(
        &mut self,
        key: &Key,
        status: Status,
        last_dirty_ms: Option<i64>,
        override_origin: Option<Arc<OverrideOrigin>>,
        origin: Origin,
        changes: &mut Vec<Change>,
    ) -> Outcome {
        let is_operator = override_origin.as_ref().is_some_and(|it| it.ends_with == OverrideEnd::Removal);
        let existing = self.get(key).cloned();
        if is_operator {
            if existing.is_none() && !self.kept_overrides.contains_key(key) {
                return Outcome::NotFound;
            }
            if !self.can_keep_override(key) {
                return Outcome::TooManyOverrides;
            }
        }
        if is_operator && let Some(origin) = &override_origin {
            self.keep_override(key, Some(KeptOverride { status, origin: origin.clone() }), changes);
        }
        let Some(existing) = existing else {
            return if is_operator { Outcome::Done } else { Outcome::NotFound };
        };
        if origin == Origin::Import && !existing.is_imports_alone() {
            return Outcome::Conflict(None);
        }
        let differs = existing.status != status;
        // Record the override even if the status matches: the client may report `UP` next, and a process that
        // is shutting down must not receive traffic.
        let is_new_word = self.has_last_word()
            && status != Status::Up
            && (existing.overridden != Some(status)
                || existing.override_ends_with(OverrideEnd::Registration));
        let is_set = is_operator || (differs || is_new_word) && !existing.is_held();
        // Otherwise only the author and lifetime change, and documents include neither.
        let is_visible = is_set && (differs || existing.overridden != Some(status));
        let now_ms = self.now_ms;
        let cause = Cause::StatusSet(origin);
        let update = Update { cause, owner: None, visible: is_visible };
        self.update(key, update, changes, |registration| {
            registration.drained = false;
            if is_set {
                registration.overridden = Some(status);
                registration.override_origin = override_origin;
            }
            if is_visible {
                registration.show(status, last_dirty_ms, now_ms);
                registration.stamp_service_up(now_ms);
            }
        });
        if is_set
            && !is_visible
            && let Some(registration) = self.get(key).cloned()
        {
            changes.push(Change::Put { key: key.clone(), registration, former: Some(existing), cause });
        }
        Outcome::Done
    }

    /// Removes an instance's override. `status` applies only if the client's own status is not known.
    ///
    /// Peers also replicate this when a drained instance restarts, so a replicated request does not remove an
    /// operator override.
    pub fn remove_status(
        &mut self,
        key: &Key,
        status: Option<Status>,
        last_dirty_ms: Option<i64>,
        origin: Origin,
        changes: &mut Vec<Change>,
    ) -> Outcome {
        let existing = self.get(key).cloned();
        if origin == Origin::Import && existing.as_ref().is_some_and(|existing| !existing.is_imports_alone())
        {
            return Outcome::Conflict(None);
        }
        let spares_operator =
            origin == Origin::Replication && self.format >= StorageFormat::INDEPENDENT_SITES;
        let was_kept = origin != Origin::Import && !spares_operator && self.keep_override(key, None, changes);
        let Some(existing) = existing else {
            return if was_kept { Outcome::Done } else { Outcome::NotFound };
        };
        let shown = if self.has_last_word() {
            existing.own_status().or(status)
        } else if self.trusts_clients() {
            status.or(existing.reported).or_else(|| existing.own_status())
        } else {
            status
        };
        // An older format's rules can leave a status that is neither the client's nor an override.
        let is_astray = self.has_last_word() && shown.is_some_and(|shown| shown != existing.status);
        let is_spared = spares_operator && existing.override_ends_with(OverrideEnd::Removal);
        let is_changed = (existing.overridden.is_some() || is_astray) && !is_spared;
        let stamps_up = status.is_none() || self.has_last_word();
        let now_ms = self.now_ms;
        let update = Update { cause: Cause::StatusRemoved(origin), owner: None, visible: is_changed };
        self.update(key, update, changes, |registration| {
            if is_changed {
                registration.overridden = None;
                registration.override_origin = None;
                registration.drained = false;
                registration.show(shown.unwrap_or(Status::Unknown), last_dirty_ms, now_ms);
                if stamps_up {
                    registration.stamp_service_up(now_ms);
                }
            }
        });
        Outcome::Done
    }

    /// Marks a drain as finished, so that the client's next registration clears `OUT_OF_SERVICE`. Returns
    /// `NotFound` if the instance is no longer out of service, and `Conflict` if an operator override would
    /// keep the next process out of rotation.
    pub fn finish_drain(&mut self, key: &Key, changes: &mut Vec<Change>) -> Outcome {
        let out_of_service = Status::OutOfService;
        let is_out = |existing: &Arc<Registration>| {
            existing.status == out_of_service || existing.overridden == Some(out_of_service)
        };
        if self.kept_overrides.get(key).is_some_and(|kept| kept.status != Status::Up) {
            return Outcome::Conflict(None);
        }
        if !self.get(key).is_some_and(is_out) {
            return Outcome::NotFound;
        }
        let update = Update { cause: Cause::DrainFinished, owner: None, visible: false };
        self.update(key, update, changes, |registration| registration.drained = true);
        Outcome::Done
    }
}

impl Registration {
    /// Whether an import may change the status: the import owns the lease and there is no operator override.
    fn is_imports_alone(&self) -> bool {
        !self.is_protected_from(Origin::Import) && !self.override_ends_with(OverrideEnd::Removal)
    }

    fn show(&mut self, status: Status, last_dirty_ms: Option<i64>, now_ms: i64) {
        self.status = status;
        self.last_updated_ms = now_ms;
        if let Some(dirty) = last_dirty_ms {
            self.last_dirty_ms = self.last_dirty_ms.max(dirty);
            self.client_dirty_ms = self.client_dirty_ms.map(|own| own.max(dirty));
        }
    }
}
