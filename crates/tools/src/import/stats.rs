//! Import statistics.

use std::fmt;

use super::merge::TaskOutcome;

/// Instance counts by outcome.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct ImportStats {
    pub registered: u64,
    /// The subset of `registered` that has an override.
    pub overridden: u64,
    /// Already registered with the same data.
    pub confirmed: u64,
    pub renewed: u64,
    pub cancelled: u64,
    /// Not modified, because their own clients maintain them in this cluster.
    pub owned_elsewhere: u64,
    /// Rejected by this cluster.
    pub rejected: u64,
    /// Not written for any other reason.
    pub failed: u64,
    /// No longer renewed, because no reachable source lists them.
    pub abandoned: u64,
}

impl ImportStats {
    pub(crate) fn record(&mut self, outcome: TaskOutcome) {
        match outcome {
            TaskOutcome::Registered { overridden } => {
                self.registered += 1;
                self.overridden += u64::from(overridden);
            }
            TaskOutcome::Confirmed => self.confirmed += 1,
            TaskOutcome::Renewed => self.renewed += 1,
            TaskOutcome::Cancelled => self.cancelled += 1,
            TaskOutcome::OwnedElsewhere => self.owned_elsewhere += 1,
            TaskOutcome::Rejected(400 | 403 | 413) => self.rejected += 1,
            TaskOutcome::Rejected(_) => self.failed += 1,
            // Counted when it is registered again.
            TaskOutcome::NotFound => {}
        }
    }

    pub(crate) fn merge(&mut self, other: &Self) {
        self.registered += other.registered;
        self.overridden += other.overridden;
        self.confirmed += other.confirmed;
        self.renewed += other.renewed;
        self.cancelled += other.cancelled;
        self.owned_elsewhere += other.owned_elsewhere;
        self.rejected += other.rejected;
        self.failed += other.failed;
        self.abandoned += other.abandoned;
    }

    /// Whether anything other than renewals happened.
    pub(crate) fn has_changes(&self) -> bool {
        let Self { registered, cancelled, owned_elsewhere, rejected, failed, abandoned, .. } = self;
        registered + cancelled + owned_elsewhere + rejected + failed + abandoned > 0
    }
}

impl fmt::Display for ImportStats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts = [
            (self.registered, "registered"),
            (self.overridden, "of them with an override"),
            (self.confirmed, "already present and renewed"),
            (self.cancelled, "cancelled"),
            (self.owned_elsewhere, "unchanged (maintained by their own clients)"),
            (self.rejected, "refused"),
            (self.failed, "not written"),
            (self.abandoned, "left to expire"),
            (self.renewed, "renewals"),
        ];
        let parts = parts.into_iter().filter(|(record, _)| *record > 0);
        let parts: Vec<String> = parts.map(|(record, label)| format!("{record} {label}")).collect();
        f.write_str(if parts.is_empty() { "nothing" } else { "" })?;
        f.write_str(&parts.join(", "))
    }
}
