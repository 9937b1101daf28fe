//! Events that `import --follow` logs to stderr, one line each.

use std::fmt;

use rs_registry_support::http_client::ServerUrl;

use super::merge::DOUBT;
use super::source::SourceError;
use super::tally::Tally;
use super::writer::WriteError;

#[derive(Debug)]
pub enum Event {
    SourceLost {
        url: ServerUrl,
        reason: SourceError,
    },
    SourceBack {
        url: ServerUrl,
    },
    NodesLost {
        reason: WriteError,
    },
    NodesBack,
    Changed(Tally),
    Skipped {
        name: String,
        reason: String,
    },
    /// A summary, logged once a minute.
    Status {
        instances: usize,
        renewed: usize,
        answering: usize,
        sources: usize,
        tally: Tally,
    },
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Event::SourceLost { url, reason } => write!(
                f,
                "{url} is not responding; instances that only it lists are renewed for {} more minutes: {reason}",
                DOUBT.as_secs() / 60
            ),
            Event::SourceBack { url } => write!(f, "{url} is responding again"),
            Event::NodesLost { reason } => {
                write!(f, "no node accepts writes; retrying: {reason}")
            }
            Event::NodesBack => write!(f, "a node accepts writes again"),
            Event::Changed(tally) => write!(f, "{tally}"),
            Event::Skipped { name, reason } => write!(f, "skipped {name}: {reason}"),
            Event::Status { instances, renewed, answering, sources, tally } => write!(
                f,
                "{instances} instances at {answering} of {sources} servers, {renewed} of them renewed here; in the last minute: \
                 {tally}"
            ),
        }
    }
}
