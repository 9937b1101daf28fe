//! Parses watch requests and decides whether a watcher can resume from its position.

use std::sync::Arc;
use std::time::Duration;

use axum::http::HeaderName;
use axum::http::request::Parts;
use rs_registry_support::input::parse_duration;
use tokio::time::timeout;

use super::progress::Progress;
use crate::auth::Rights;
use crate::changes::{Filter, Listener, MarkedPosition, Position};
use crate::http::request::Parameters;
use crate::http::state::AppState;
use crate::http::watch::reading::ReaderIdentity;
use crate::serving::Standing;

const LAST_EVENT_ID: HeaderName = HeaderName::from_static("last-event-id");
/// How long a lagging node may take to reach a watcher's position.
pub const ARRIVAL: Duration = Duration::from_secs(1);
const USUAL_WAIT: Duration = Duration::from_secs(50);
const LONGEST_WAIT: Duration = Duration::from_secs(600);

pub struct Request {
    pub filter: Filter,
    pub start: Start,
    /// Long poll timeout.
    pub wait: Duration,
    /// `None` if authentication is disabled.
    pub rights: Option<Rights>,
    /// `None` for the rs-registry CLI, which never calls instances.
    who: Option<ReaderIdentity>,
}

/// Where a watch starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Start {
    /// The watcher has no state and needs a snapshot.
    Empty,
    At(Position),
    /// The watcher has state, but its position is not valid here, so it needs a reset.
    Unknown,
}

/// Whether this node has reached a watcher's position, which may come from another node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Arrival {
    Here,
    /// This node is lagging; another node can serve the position.
    Elsewhere,
    /// The cluster never had the position, or this node may hold the newest surviving state.
    Nowhere,
}

impl Start {
    /// Resolves a client-supplied position against this cluster's mark.
    fn after(marked: MarkedPosition, cluster: u32) -> Self {
        // Position 0 is sent to clients whose snapshot is incomplete.
        let is_useful = marked.may_be_of(cluster) && marked.position.index() > 0;
        if is_useful { Self::At(marked.position) } else { Self::Unknown }
    }
}

impl Request {
    /// `cluster` is this cluster's mark. The error is a user-facing message.
    pub fn parse(head: &Parts, cluster: u32) -> Result<Self, String> {
        let (mut filter, mut start, mut wait) = (Filter::default(), Start::Empty, USUAL_WAIT);
        for (name, value) in Parameters::new(head.uri.query()).pairs() {
            match name.as_str() {
                "position" if value.trim().is_empty() => {}
                "position" => {
                    let position = value.parse().map_err(|error| format!("position {value:?} {error}"))?;
                    start = Start::after(position, cluster);
                }
                "wait" => {
                    wait = parse_duration(value.trim()).map_err(|error| format!("wait {value:?} {error}"))?;
                    if wait > LONGEST_WAIT {
                        return Err(format!("wait {value:?} is too long; use at most 10m"));
                    }
                }
                name => filter.add(name, &value).map_err(|error| error.to_string())?,
            }
        }
        // The header takes precedence: a reconnecting browser reuses the URL with its original position.
        if let Some(id) = head.headers.get(LAST_EVENT_ID).filter(|id| !id.is_empty()) {
            let position = id.to_str().ok().and_then(|id| id.parse().ok());
            start = position.map_or(Start::Unknown, |position| Start::after(position, cluster));
        }
        let rights = head.extensions.get::<Rights>().cloned();
        Ok(Self { filter, start, wait, rights, who: head.extensions.get().cloned() })
    }

    /// Whether the watcher's permissions are still valid.
    pub fn is_allowed(&self) -> bool {
        self.rights.as_ref().is_none_or(Rights::hold)
    }

    /// Subscribes to changes and registers the watcher as a reader.
    pub fn listen(&self, state: &Arc<AppState>) -> (Listener, Progress) {
        let changes = state.state_machine.changes();
        let sent = match self.start {
            // A later position may be from another cluster, so ignore it until this node reaches it.
            Start::At(position) if position.index() <= state.state_machine.last_applied() => {
                position.complete_index()
            }
            Start::At(_) | Start::Empty | Start::Unknown => 0,
        };
        let progress = Progress::begin(state, self.who.as_ref(), &self.filter, sent);
        (changes.listen(self.filter.topics()), progress)
    }
}

/// Waits briefly for this node to reach a position that the watcher got from another node.
pub async fn arrive_at(state: &AppState, position: Position) -> Arrival {
    let mut applied = state.state_machine.applied_index();
    let arriving = applied.wait_for(|applied| *applied >= position.index());
    if matches!(timeout(ARRIVAL, arriving).await, Ok(Ok(_))) {
        return Arrival::Here;
    }
    let consensus = &state.consensus;
    let is_behind =
        if consensus.knows_leader() { consensus.lags() } else { state.standing.now() != Standing::Alone };
    if is_behind { Arrival::Elsewhere } else { Arrival::Nowhere }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(query: &str, last_event_id: Option<&str>) -> Result<Request, String> {
        let mut request = axum::http::Request::get(format!("/api/watch?{query}"));
        if let Some(id) = last_event_id {
            request = request.header(LAST_EVENT_ID, id);
        }
        Request::parse(&request.body(()).expect("valid request").into_parts().0, 0xab)
    }

    #[test]
    fn the_id_of_the_last_event_counts_before_the_address() {
        let at = |text: &str| Start::At(text.parse().expect("valid position"));
        for (query, id, start) in [
            ("app=A", None, Start::Empty),
            ("position=", Some(""), Start::Empty),
            ("position=7", None, at("7")),
            ("position=7", Some("9-2"), at("9-2")),
            ("position=7.ab", Some("9-2.ab"), at("9-2")),
            ("position=7", Some("from another server"), Start::Unknown),
            ("position=7", Some("9-2.cd"), Start::Unknown),
            ("position=7.cd", None, Start::Unknown),
            ("position=7", Some("0"), Start::Unknown),
        ] {
            assert_eq!(parse(query, id).expect(query).start, start, "{query} {id:?}");
        }
    }

    #[test]
    fn a_person_learns_what_is_wrong() {
        for (query, part) in [
            ("position=x", "expected an event ID"),
            ("wait=5", "use a number and a unit"),
            ("wait=11m", "at most 10m"),
            ("application=A", "expected app, vip"),
            ("status=OK", "OUT_OF_SERVICE"),
        ] {
            let problem = parse(query, None).err().expect(query);
            assert!(problem.contains(part), "{query}: {problem}");
        }
    }
}
