//! Events that `import --follow` logs to stderr, one line each.

use std::fmt;

use rs_registry_support::http_client::ServerUrl;

use super::merge::STALE_GRACE_PERIOD;
use super::source::SourceError;
use super::stats::ImportStats;
use super::writer::WriteError;

#[derive(Debug)]
pub(crate) enum ImportEvent {
    SourceLost {
        url: ServerUrl,
        reason: SourceError,
    },
    SourceRecovered {
        url: ServerUrl,
    },
    ClusterUnavailable {
        reason: WriteError,
    },
    ClusterRecovered,
    Changed(ImportStats),
    Skipped {
        name: String,
        reason: String,
    },
    /// A summary, logged once a minute.
    Status {
        instances: usize,
        renewed: usize,
        reachable: usize,
        sources: usize,
        stats: ImportStats,
    },
}

impl fmt::Display for ImportEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ImportEvent::SourceLost { url, reason } => write!(
                f,
                "{url} is not responding; instances that only it lists are renewed for {} more minutes: \
                 {reason}",
                STALE_GRACE_PERIOD.as_secs() / 60
            ),
            ImportEvent::SourceRecovered { url } => write!(f, "{url} is responding again"),
            ImportEvent::ClusterUnavailable { reason } => {
                write!(f, "no node accepts writes; retrying: {reason}")
            }
            ImportEvent::ClusterRecovered => write!(f, "a node accepts writes again"),
            ImportEvent::Changed(stats) => write!(f, "{stats}"),
            ImportEvent::Skipped { name, reason } => write!(f, "skipped {name}: {reason}"),
            ImportEvent::Status { instances, renewed, reachable, sources, stats } => write!(
                f,
                "{instances} instances at {reachable} of {sources} servers, {renewed} of them renewed here; in the last minute: \
                 {stats}"
            ),
        }
    }
}
