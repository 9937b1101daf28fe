//! Per-second event counts for a run, and their CSV encoding.

use std::fmt::Write;

/// Counts for one second: calls, failed calls, drains started and instances stopped.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SecondCounts {
    pub calls: u32,
    pub failed: u32,
    pub drained: u32,
    pub stopped: u32,
}

/// The per-second counts of a run against one registry, starting at its first call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Timeline {
    pub registry: String,
    pub seconds: Vec<SecondCounts>,
}

const HEADER: &str = "registry,second,calls,failed,drained,stopped";

impl Timeline {
    pub fn total(&self, count: impl Fn(&SecondCounts) -> u32) -> u32 {
        self.seconds.iter().map(count).sum()
    }

    /// Returns the indices of the seconds in which `count` is nonzero.
    pub fn seconds_with(&self, count: impl Fn(&SecondCounts) -> u32) -> Vec<usize> {
        let matching = self.seconds.iter().enumerate().filter(|(_, second)| count(second) > 0);
        matching.map(|(index, _)| index).collect()
    }
}

pub fn to_csv(timelines: &[Timeline]) -> String {
    let mut csv = format!("{HEADER}\n");
    for Timeline { registry, seconds } in timelines {
        for (index, SecondCounts { calls, failed, drained, stopped }) in seconds.iter().enumerate() {
            writeln!(csv, "{registry},{index},{calls},{failed},{drained},{stopped}").expect("infallible");
        }
    }
    csv
}

/// Parses the output of [`to_csv`], panicking on any other input.
pub fn from_csv(csv: &str) -> Vec<Timeline> {
    let mut lines = csv.lines();
    assert_eq!(lines.next(), Some(HEADER), "unexpected CSV header");
    let mut timelines: Vec<Timeline> = Vec::new();
    for line in lines {
        let (registry, numbers) =
            line.split_once(',').unwrap_or_else(|| panic!("missing comma in CSV line: {line}"));
        let numbers: Result<Vec<u32>, _> = numbers.split(',').map(str::parse).collect();
        let Ok([_, calls, failed, drained, stopped]) = numbers.as_deref() else {
            panic!("expected five numbers: {line}")
        };
        if timelines.last().is_none_or(|last| last.registry != registry) {
            timelines.push(Timeline { registry: registry.to_owned(), seconds: Vec::new() });
        }
        let second = SecondCounts { calls: *calls, failed: *failed, drained: *drained, stopped: *stopped };
        timelines.last_mut().expect("a timeline").seconds.push(second);
    }
    timelines
}
