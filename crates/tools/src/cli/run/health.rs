//! Derives the command's status from consecutive health check results.

/// The status to register the command with.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Status {
    Up,
    Down,
}

impl Status {
    /// The Eureka status name.
    pub fn name(self) -> &'static str {
        match self {
            Status::Up => "UP",
            Status::Down => "DOWN",
        }
    }
}

/// Consecutive failures that mark the command as down. A single failure may be just a GC pause.
const FAILURES: u32 = 2;
/// Consecutive passes that mark it as up again.
const PASSES: u32 = 3;

#[derive(Debug, Default)]
pub struct Health {
    status: Option<Status>,
    /// Consecutive results that contradict the current status.
    contrary: u32,
}

impl Health {
    /// `None` until the first check has passed.
    pub fn status(&self) -> Option<Status> {
        self.status
    }

    /// Records a result and returns whether the status changed.
    pub fn count(&mut self, passed: bool) -> bool {
        let (next, needed) = match self.status {
            None if passed => (Status::Up, 1),
            Some(Status::Up) if !passed => (Status::Down, FAILURES),
            Some(Status::Down) if passed => (Status::Up, PASSES),
            _ => {
                self.contrary = 0;
                return false;
            }
        };
        self.contrary += 1;
        if self.contrary < needed {
            return false;
        }
        *self = Self { status: Some(next), contrary: 0 };
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The status after each of these results: `+` for a pass, `-` for a failure.
    fn statuses(results: &str) -> String {
        let mut health = Health::default();
        let status = |result| {
            health.count(result == '+');
            match health.status() {
                None => ' ',
                Some(Status::Up) => 'U',
                Some(Status::Down) => 'D',
            }
        };
        results.chars().map(status).collect()
    }

    #[test]
    fn the_first_pass_is_enough_and_later_changes_need_several_results_in_a_row() {
        assert_eq!(statuses("--+"), "  U");
        assert_eq!(statuses("+-+-+--"), "UUUUUUD");
        assert_eq!(statuses("+--++-+++"), "UUDDDDDDU");
    }
}
