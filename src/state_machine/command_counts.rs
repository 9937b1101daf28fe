//! Counts the successful commands in one log entry, so that the registry itself needs no metrics code.

use rs_registry_core::command::Counter;
use rs_registry_core::registry::Outcome;
use rs_registry_support::metrics::AppliedCommands;

#[derive(Debug, Default)]
pub(crate) struct CommandCounts {
    renewals: u64,
    registrations: u64,
    cancellations: u64,
    expirations: u64,
}

impl CommandCounts {
    pub fn note(&mut self, counter: Option<Counter>, outcome: &Outcome) {
        let done = u64::from(matches!(outcome, Outcome::Done));
        match counter {
            Some(Counter::Renewals) => self.renewals += done,
            Some(Counter::Registrations) => self.registrations += done,
            Some(Counter::Cancellations) => self.cancellations += done,
            Some(Counter::Expirations) => {
                if let Outcome::Expired(leases) = outcome {
                    self.expirations += u64::from(*leases);
                }
            }
            None => {}
        }
    }

    pub fn add_to(&self, applied: &AppliedCommands) {
        applied.renewals.inc_by(self.renewals);
        applied.registrations.inc_by(self.registrations);
        applied.cancellations.inc_by(self.cancellations);
        applied.expirations.inc_by(self.expirations);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_successful_commands_count() {
        let mut counts = CommandCounts::default();
        let noted = [
            (Some(Counter::Renewals), Outcome::Done),
            (Some(Counter::Renewals), Outcome::NotFound),
            (Some(Counter::Registrations), Outcome::Done),
            (Some(Counter::Registrations), Outcome::Conflict(None)),
            (Some(Counter::Cancellations), Outcome::NotFound),
            (None, Outcome::Done),
            (Some(Counter::Expirations), Outcome::Expired(3)),
        ];
        noted.iter().for_each(|(counter, outcome)| counts.note(*counter, outcome));
        let applied = AppliedCommands::default();
        counts.add_to(&applied);
        counts.add_to(&applied);
        let AppliedCommands { renewals, registrations, cancellations, expirations } = applied;
        let totals = [renewals, registrations, cancellations, expirations].map(|counter| counter.get());
        assert_eq!(totals, [2, 2, 0, 6]);
    }
}
