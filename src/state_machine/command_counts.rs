//! Counts the successful commands in one log entry, so that the registry itself needs no metrics code.

use rs_registry_core::command::CommandCounter;
use rs_registry_core::registry::CommandOutcome;
use rs_registry_support::metrics::AppliedCommands;

#[derive(Debug, Default)]
pub(crate) struct CommandCounts {
    renewals: u64,
    registrations: u64,
    cancellations: u64,
    expirations: u64,
}

impl CommandCounts {
    pub(crate) fn record(&mut self, counter: Option<CommandCounter>, outcome: &CommandOutcome) {
        let done = u64::from(matches!(outcome, CommandOutcome::Done));
        match counter {
            Some(CommandCounter::Renewals) => self.renewals += done,
            Some(CommandCounter::Registrations) => self.registrations += done,
            Some(CommandCounter::Cancellations) => self.cancellations += done,
            Some(CommandCounter::Expirations) => {
                if let CommandOutcome::Expired(leases) = outcome {
                    self.expirations += u64::from(*leases);
                }
            }
            None => {}
        }
    }

    pub(crate) fn add_to(&self, applied: &AppliedCommands) {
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
        let results = [
            (Some(CommandCounter::Renewals), CommandOutcome::Done),
            (Some(CommandCounter::Renewals), CommandOutcome::NotFound),
            (Some(CommandCounter::Registrations), CommandOutcome::Done),
            (Some(CommandCounter::Registrations), CommandOutcome::Conflict(None)),
            (Some(CommandCounter::Cancellations), CommandOutcome::NotFound),
            (None, CommandOutcome::Done),
            (Some(CommandCounter::Expirations), CommandOutcome::Expired(3)),
        ];
        results.iter().for_each(|(counter, outcome)| counts.record(*counter, outcome));
        let applied = AppliedCommands::default();
        counts.add_to(&applied);
        counts.add_to(&applied);
        let AppliedCommands { renewals, registrations, cancellations, expirations } = applied;
        let totals = [renewals, registrations, cancellations, expirations].map(|counter| counter.get());
        assert_eq!(totals, [2, 2, 0, 6]);
    }
}
