//! Derives the command's status from consecutive health check results.

/// The status to register the command with.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CommandStatus {
    Up,
    Down,
}

impl CommandStatus {
    /// The Eureka status name.
    pub(crate) fn name(self) -> &'static str {
        match self {
            CommandStatus::Up => "UP",
            CommandStatus::Down => "DOWN",
        }
    }
}

/// Consecutive failures that mark the command as down. A single failure may be just a GC pause.
const FAILURE_THRESHOLD: u32 = 2;
/// Consecutive passes that mark it as up again.
const SUCCESS_THRESHOLD: u32 = 3;

#[derive(Debug, Default)]
pub(crate) struct HealthTracker {
    status: Option<CommandStatus>,
    /// Consecutive results that contradict the current status.
    streak: u32,
}

impl HealthTracker {
    /// `None` until the first check has passed.
    pub(crate) fn status(&self) -> Option<CommandStatus> {
        self.status
    }

    /// Records a result and returns whether the status changed.
    pub(crate) fn record(&mut self, passed: bool) -> bool {
        let (next, needed) = match self.status {
            None if passed => (CommandStatus::Up, 1),
            Some(CommandStatus::Up) if !passed => (CommandStatus::Down, FAILURE_THRESHOLD),
            Some(CommandStatus::Down) if passed => (CommandStatus::Up, SUCCESS_THRESHOLD),
            _ => {
                self.streak = 0;
                return false;
            }
        };
        self.streak += 1;
        if self.streak < needed {
            return false;
        }
        *self = Self { status: Some(next), streak: 0 };
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The status after each of these results: `+` for a pass, `-` for a failure.
    fn statuses(results: &str) -> String {
        let mut health = HealthTracker::default();
        let status = |result| {
            health.record(result == '+');
            match health.status() {
                None => ' ',
                Some(CommandStatus::Up) => 'U',
                Some(CommandStatus::Down) => 'D',
            }
        };
        results.chars().map(status).collect()
    }

    #[test]
    fn first_pass_marks_up_and_later_transitions_need_a_streak() {
        assert_eq!(statuses("--+"), "  U");
        assert_eq!(statuses("+-+-+--"), "UUUUUUD");
        assert_eq!(statuses("+--++-+++"), "UUDDDDDDU");
    }
}
