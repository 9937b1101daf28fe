//! Instances read from a source, validated and converted to registrations.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use rs_registry_core::eureka::{
    InvalidInstance, ListedInstance, MAX_INSTANCE_BYTES, printable_name, stored_size,
};
use rs_registry_core::registry::{
    Action, AppName, InstanceId, InstanceKey, Lease, LeaseOwner, Registration, Status,
};

/// How many times a lease is renewed per lease duration.
const RENEWALS_PER_DURATION: u32 = 3;

/// An instance as listed by a source. Only the timestamps needed to pick the newer entry are retained.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SourceInstance {
    pub registration: Registration,
}

/// Instances that are not imported, with reasons. Beyond a limit, they are only counted.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct SkippedInstances {
    /// Keyed by printable instance name.
    reasons: BTreeMap<String, String>,
    overflow: usize,
}

const MAX_REASONS: usize = 1_000;

impl SourceInstance {
    /// Validates an instance as if its client had registered it. The error is its name and the reason.
    pub(crate) fn validate(instance: ListedInstance) -> Result<(InstanceKey, Arc<Self>), (String, String)> {
        let ListedInstance { document, renewed_ms, .. } = instance;
        let id = document.effective_id().unwrap_or("?");
        let name = format!("{}({})", printable_name(&document.app.to_uppercase()), printable_name(id));
        let app = document.app.clone();
        let accepted =
            document.into_registration(&app).map_err(|rejection| (name.clone(), rejection.to_string()))?;
        let bytes = stored_size(&accepted.instance);
        if bytes > MAX_INSTANCE_BYTES {
            let reason = format!("its document is {bytes} bytes; the limit is {MAX_INSTANCE_BYTES}");
            return Err((name, reason));
        }
        let overridden = Some(accepted.instance.overridden_status);
        let registration = Registration {
            status: accepted.instance.status,
            overridden: overridden.filter(|status| *status != Status::Unknown),
            override_origin: None,
            client_dirty_ms: None,
            lost_address: false,
            reported: None,
            drained: false,
            last_dirty_ms: accepted.last_dirty_ms.unwrap_or(0),
            last_updated_ms: 0,
            action: Action::Added,
            lease: Lease {
                duration_ms: u64::from(accepted.instance.duration_secs) * 1000,
                registered_ms: 0,
                renewed_ms,
                evicted_ms: 0,
                service_up_ms: 0,
                renew_seq: 0,
                owner: LeaseOwner::Import,
            },
            instance: accepted.instance.into(),
        };
        Ok((accepted.key, Arc::new(Self { registration })))
    }

    pub(crate) fn status(&self) -> Status {
        self.registration.status
    }

    pub(crate) fn overridden(&self) -> Option<Status> {
        self.registration.overridden
    }

    /// Whether the two are indistinguishable to clients.
    pub(crate) fn is_equivalent(&self, other: &Self) -> bool {
        let visible_fields = |listed: &Self| {
            let Registration { status, overridden, last_dirty_ms, .. } = listed.registration;
            (status, overridden, last_dirty_ms)
        };
        visible_fields(self) == visible_fields(other)
            && self.registration.instance == other.registration.instance
    }

    pub(crate) fn renewal_interval(&self) -> Duration {
        Duration::from_millis(self.registration.lease.duration_ms) / RENEWALS_PER_DURATION
    }
}

/// Parses only the key, for a deleted instance whose other fields may be invalid.
pub(crate) fn key_of(instance: &ListedInstance) -> Option<InstanceKey> {
    let app = AppName::parse(&instance.document.app).ok()?;
    Some(InstanceKey::new(app, InstanceId::parse(instance.document.effective_id()?).ok()?))
}

impl SkippedInstances {
    pub(crate) fn add(&mut self, name: String, reason: String) {
        if self.reasons.len() < MAX_REASONS || self.reasons.contains_key(&name) {
            self.reasons.insert(name, reason);
        } else {
            self.overflow += 1;
        }
    }

    pub(crate) fn add_unreadable(&mut self, unreadable: InvalidInstance) {
        self.add(unreadable.name, unreadable.reason.to_string());
    }

    pub(crate) fn merge(&mut self, others: Self) {
        for (name, reason) in others.reasons {
            self.add(name, reason);
        }
        self.overflow += others.overflow;
    }

    pub(crate) fn count(&self) -> usize {
        self.reasons.len() + self.overflow
    }

    /// Names and reasons, excluding instances beyond the limit.
    pub(crate) fn reasons(&self) -> impl Iterator<Item = (&str, &str)> {
        self.reasons.iter().map(|(name, reason)| (name.as_str(), reason.as_str()))
    }
}
