//! Drain progress: a single updating line on a terminal, otherwise one line per change.

use std::io::{self, IsTerminal};
use std::time::Duration;

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use rs_registry_api::readers::{Caller, DrainState, DrainStatus};

use crate::cli::{plain, print_to_stderr};

/// Maximum number of caller addresses listed in a message.
const MAX_LISTED_ADDRESSES: usize = 5;

pub(crate) struct ProgressLine {
    bar: Option<ProgressBar>,
    /// The last line printed, with numbers removed.
    last: String,
}

impl ProgressLine {
    pub(crate) fn new() -> Self {
        const DRAWS_PER_SECOND: u8 = 5;
        let bar = io::stderr().is_terminal().then(|| {
            let style = ProgressStyle::with_template("{spinner} {msg} ({elapsed})");
            ProgressBar::with_draw_target(None, ProgressDrawTarget::stderr_with_hz(DRAWS_PER_SECOND))
                .with_style(style.unwrap_or_else(|_| ProgressStyle::default_spinner()))
        });
        if let Some(bar) = &bar {
            bar.enable_steady_tick(Duration::from_millis(200));
        }
        Self { bar, last: String::new() }
    }

    pub(crate) fn show(&mut self, text: String) {
        if let Some(bar) = &self.bar {
            bar.set_message(plain(&text));
            return;
        }
        // Do not print a new line just because a countdown changed.
        let words = text.split(' ').filter(|word| word.parse::<u64>().is_err());
        let without_numbers = words.collect::<Vec<_>>().join(" ");
        if without_numbers != self.last {
            print_to_stderr(&text);
            self.last = without_numbers;
        }
    }
}

impl Drop for ProgressLine {
    fn drop(&mut self) {
        if let Some(bar) = &self.bar {
            bar.finish_and_clear();
        }
    }
}

/// Describes what the drain is waiting for, given a progress line from the node.
pub(crate) fn describe_progress(line: &DrainStatus) -> String {
    if line.state == DrainState::Settling {
        if let Some(peers) = line.peers.as_ref().filter(|peers| peers.left_ms > 0) {
            let seconds = peers.left_ms.div_ceil(1000);
            return format!("waiting {seconds} s for clients of Eureka peers and other sites");
        }
        let seconds = line.left_ms.unwrap_or_default().div_ceil(1000);
        return format!("all callers have the change; waiting {seconds} s for client-side caches (--settle)");
    }
    format!("waiting for {}", describe_pending_callers(line))
}

/// Lists the callers that have not seen the change, followed by the node's advice.
pub(crate) fn describe_pending_callers(line: &DrainStatus) -> String {
    let nodes: Vec<String> =
        line.unreported_nodes.iter().flatten().map(|node| node.node_id.to_string()).collect();
    let callers =
        describe_callers(line.behind.as_deref().unwrap_or_default(), line.behind_count.unwrap_or_default());
    let unresponsive =
        (!nodes.is_empty()).then(|| format!("unreported callers of node {}", nodes.join(", ")));
    let peers =
        line.peers.iter().flat_map(|peers| &peers.unaccepted).map(|peer| format!("the peer {}", plain(peer)));
    let pending = callers.into_iter().chain(unresponsive).chain(peers).collect::<Vec<_>>().join("; and ");
    match &line.advice {
        Some(advice) => format!("{pending}. {}", plain(advice)),
        None => pending,
    }
}

/// `listed` holds the first of `count` callers. Those that share an address are only counted.
fn describe_callers(listed: &[Caller], count: usize) -> Option<String> {
    let mut groups: Vec<(&Caller, usize)> = Vec::new();
    for reader in listed {
        match groups.iter_mut().find(|(first, _)| first.address == reader.address) {
            Some((_, size)) => *size += 1,
            None => groups.push((reader, 1)),
        }
    }
    let is_truncated = count > listed.len();
    let describe = |(first, size): &(&Caller, usize)| match size {
        1 => caller(first),
        _ if is_truncated => format!("{size} or more at {}", plain(&first.address)),
        _ => format!("{size} at {}", plain(&first.address)),
    };
    let mut names: Vec<String> = groups.iter().take(MAX_LISTED_ADDRESSES).map(describe).collect();
    if is_truncated || groups.len() > names.len() {
        names.push("…".to_owned());
    }
    match (count, &groups[..]) {
        (0, _) => None,
        (1, _) => Some(format!("1 caller: {}", names.join("; "))),
        (_, [(first, _)]) if !is_truncated => Some(format!("{count} callers at {}", plain(&first.address))),
        _ => Some(format!("{count} callers: {}", names.join("; "))),
    }
}

fn caller(reader: &Caller) -> String {
    let (mut name, agent) = (plain(&reader.name), plain(&reader.agent));
    if !agent.is_empty() && !name.contains(&agent) {
        name.push_str(&format!(", {agent}"));
    }
    match reader.read_ms_ago.filter(|_| !reader.is_connected) {
        Some(ms) => format!("{name}, last fetch {} s ago", ms / 1000),
        None => name,
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct PeerWait {
    worst_case: Duration,
    /// Measured from the start of the drain.
    pub duration: Duration,
}

impl PeerWait {
    /// Applies the server's peer wait rule to the whole drain, which may span several requests.
    pub(crate) fn new(worst_case: Duration, requested: Option<Duration>, timeout: Duration) -> Self {
        Self { worst_case, duration: requested.unwrap_or(worst_case).min(timeout) }
    }

    pub(crate) fn warning(self) -> String {
        let [worst_case, duration] = [self.worst_case, self.duration].map(|time| time.as_secs_f64().round());
        if duration < worst_case {
            format!(
                "warning: clients of Eureka peers and other sites are not covered: they may need {worst_case} s to see \
                 the change, but --peer-wait or the timeout limits the wait to {duration} s"
            )
        } else {
            format!(
                "clients of Eureka peers and other sites are not confirmed: the wait of {duration} s assumes default \
                 intervals and working replication (see rs-registry cluster status)"
            )
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn lists_pending_callers_and_unresponsive_nodes() {
        let billing = json!({"name": "BILLING (10.0.0.7)", "agent": "Java/17.0.15", "read_ms_ago": 12_300});
        let line = json!({"state": "waiting", "behind": [billing], "behind_count": 1, "silent_nodes": [],
                          "advice": "Wait."});
        assert_eq!(
            describe_progress(&serde_json::from_value(line).unwrap()),
            "waiting for 1 caller: BILLING (10.0.0.7), Java/17.0.15, last fetch 12 s ago. Wait."
        );
        let line = json!({"behind": [{"name": "A", "address": "::1"}, {"name": "B\n"}], "behind_count": 30,
                          "silent_nodes": [{"node_id": 2, "left_ms": 100}]});
        assert_eq!(
            describe_pending_callers(&serde_json::from_value(line).unwrap()),
            "30 callers: A; B\u{fffd}; …; and unreported callers of node 2"
        );
    }

    #[test]
    fn settling_shows_the_remaining_time_and_the_flag() {
        let line = json!({"state": "settling", "left_ms": 39_990});
        assert_eq!(
            describe_progress(&serde_json::from_value(line).unwrap()),
            "all callers have the change; waiting 40 s for client-side caches (--settle)"
        );
    }

    #[test]
    fn callers_that_share_an_address_are_counted() {
        let at =
            |address: &str| Caller { name: "A".to_owned(), address: address.to_owned(), ..Caller::default() };
        let listed = ["10.0.0.1", "10.0.0.1", "10.0.0.2", "10.0.0.1"].map(at);
        assert_eq!(describe_callers(&listed[..2], 2).unwrap(), "2 callers at 10.0.0.1");
        assert_eq!(describe_callers(&listed, 4).unwrap(), "4 callers: 3 at 10.0.0.1; A");
        assert_eq!(describe_callers(&listed[..2], 30).unwrap(), "30 callers: 2 or more at 10.0.0.1; …");
    }
}
