//! Decides what a request for the delta gets. [`choose`] is the only such decision, and it is pure.
//!
//! A client notices a missed change only through the hash code, which counts instances by status and so does not reveal
//! a replacement. Its cookie shows which version it has cached. If the delta cannot bring that version up to date, the
//! response gets a hash code that matches no cache, which is how Eureka's protocol requests a full fetch.
//!
//! Before 5.0.3, Spring discards its cookies after every failed request, so a client that has a gap often arrives without
//! one. Forcing a full fetch then would do so on every poll of a client that ignores cookies. Its new cookie is marked
//! instead, and forces one when it is returned.
//!
//! A client with a cookie jar for each host name returns with the cookie of its last visit, whatever it has cached since.
//! That matters only if it has missed a poll here, and another node may have been stale meanwhile.

use std::ops::RangeInclusive;
use std::time::Duration;

use crate::http::watch::reader_cookie::{CacheState, ReaderCookie};
use crate::readers::DeliveryHistory;

/// What is known about the client.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct DeltaClient {
    pub cookie: Option<ReaderCookie>,
    pub history: DeliveryHistory,
    /// The time since this node set the cookie, if the client has missed a poll.
    pub absence: Option<Duration>,
    /// The delta of a lane is derived from older entries too, so it cannot be shortened.
    pub reads_lanes: bool,
}

/// What the node has to offer.
#[derive(Debug, Clone, Default)]
pub(crate) struct DeltaSource {
    pub cluster: u32,
    /// The log index of the latest change that has left the delta, and that the hash code may not reveal.
    pub horizon: u64,
    /// Set if the client reads a provisional view: the versions whose differences from it are all in its delta.
    pub provisional: Option<RangeInclusive<u64>>,
    /// For how long every other node has been seen to be current.
    pub peers_ready_for: Duration,
    pub allows_short_deltas: bool,
    /// Whether the nodes are configured to show provisional changes.
    pub allows_provisional_changes: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Delta {
    /// Every recent change, as in Eureka.
    Whole,
    /// Only the changes after this log index.
    Short { after: u64 },
    /// The whole delta, and the node's provisional changes.
    Provisional,
    /// The whole or provisional delta, with a hash code that matches no cache.
    FullFetch,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct DeltaChoice {
    pub delta: Delta,
    /// Whether the client's next cookie is marked as [`CacheState::Unverified`].
    pub is_unverified: bool,
}

pub(crate) fn choose(client: &DeltaClient, source: &DeltaSource) -> DeltaChoice {
    let whole = if source.provisional.is_some() { Delta::Provisional } else { Delta::Whole };
    inject!(IgnoresDeltaGaps => return DeltaChoice { delta: whole, is_unverified: false });
    let Some(cookie) = client.cookie else {
        let may_have_gap = source.horizon > 0 || source.allows_provisional_changes;
        return DeltaChoice { delta: whole, is_unverified: may_have_gap };
    };
    let covers_cache = match cookie.cache {
        CacheState::Committed => true,
        CacheState::Provisional(version) => {
            source.provisional.as_ref().is_some_and(|covered| covered.contains(&version))
        }
        CacheState::Unverified => false,
    };
    let may_have_read_stale_node = client.absence.is_some_and(|absence| absence >= source.peers_ready_for);
    let has_gap = !covers_cache
        || may_have_read_stale_node
        || cookie.version.index < source.horizon
        || !cookie.version.may_belong_to(source.cluster)
        || client.history.has_unfinished_full_fetch;
    if has_gap {
        return DeltaChoice { delta: Delta::FullFetch, is_unverified: true };
    }
    let may_shorten = whole == Delta::Whole && source.allows_short_deltas && !client.reads_lanes;
    let delta = match client.history.received_until {
        Some(after) if may_shorten => Delta::Short { after },
        _ => whole,
    };
    DeltaChoice { delta, is_unverified: false }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::http::watch::reader_cookie::RegistryVersion;
    use crate::readers::ReaderId;

    type Edit = fn(&mut DeltaClient, &mut DeltaSource);

    const SHORT: Delta = Delta::Short { after: 5 };

    /// Starts from a client that polls a healthy node regularly.
    fn choose_after(edit: Edit) -> (Delta, bool) {
        let cookie = ReaderCookie::new(ReaderId::from_u64(1), RegistryVersion { index: 7, cluster: 1 });
        let history = DeliveryHistory { received_until: Some(5), ..DeliveryHistory::default() };
        let mut client = DeltaClient { cookie: Some(cookie), history, ..DeltaClient::default() };
        let mut source = DeltaSource {
            cluster: 1,
            horizon: 7,
            peers_ready_for: Duration::from_secs(100),
            allows_short_deltas: true,
            ..DeltaSource::default()
        };
        edit(&mut client, &mut source);
        let choice = choose(&client, &source);
        (choice.delta, choice.is_unverified)
    }

    fn set_cache(client: &mut DeltaClient, cache: CacheState) {
        client.cookie.as_mut().unwrap().cache = cache;
    }

    #[test]
    fn delta_that_repairs_the_cache() {
        let cases: [(&str, Edit, Delta); 9] = [
            ("a regular poll", |_, _| {}, SHORT),
            ("a cluster without an ID", |_, source| source.cluster = 0, SHORT),
            (
                "an absence in a healthy cluster",
                |client, _| client.absence = Some(Duration::from_secs(99)),
                SHORT,
            ),
            ("a stale node elsewhere", |_, source| source.peers_ready_for = Duration::ZERO, SHORT),
            ("too few deliveries", |client, _| client.history.received_until = None, Delta::Whole),
            ("lanes", |client, _| client.reads_lanes = true, Delta::Whole),
            ("short_deltas = false", |_, source| source.allows_short_deltas = false, Delta::Whole),
            ("provisional changes", |_, source| source.provisional = Some(100..=101), Delta::Provisional),
            (
                "a covered provisional version",
                |client, source| {
                    set_cache(client, CacheState::Provisional(100));
                    source.provisional = Some(100..=101);
                },
                Delta::Provisional,
            ),
        ];
        for (name, edit, expected) in cases {
            assert_eq!(choose_after(edit), (expected, false), "{name}");
        }
    }

    #[test]
    fn gap_forces_full_fetches_until_the_client_makes_one() {
        let cases: &[(&str, Edit)] = &[
            ("a change has left the delta", |_, source| source.horizon = 8),
            ("another cluster", |_, source| source.cluster = 2),
            ("an absence during a fault", |client, _| client.absence = Some(Duration::from_secs(100))),
            ("an aborted full fetch", |client, _| client.history.has_unfinished_full_fetch = true),
            ("a marked cookie", |client, _| set_cache(client, CacheState::Unverified)),
            ("another node's provisional changes", |client, _| {
                set_cache(client, CacheState::Provisional(100))
            }),
            ("a forgotten provisional change", |client, source| {
                set_cache(client, CacheState::Provisional(99));
                source.provisional = Some(100..=101);
            }),
        ];
        for (name, edit) in cases {
            assert_eq!(choose_after(*edit), (Delta::FullFetch, true), "{name}");
        }
    }

    #[test]
    fn client_without_a_cookie_gets_the_whole_delta_and_is_verified_later() {
        for (horizon, allows_provisional_changes, is_unverified) in
            [(0, false, false), (7, false, true), (0, true, true)]
        {
            let source = DeltaSource { horizon, allows_provisional_changes, ..DeltaSource::default() };
            assert_eq!(
                choose(&DeltaClient::default(), &source),
                DeltaChoice { delta: Delta::Whole, is_unverified }
            );
        }
    }
}
