//! Decides whether a delta is enough to bring a client's cache up to date.
//!
//! The cookie shows which version the cache has. Spring discards its cookies after every failed request, so the client
//! that most likely has a gap arrives without one. Forcing a full fetch then would do so on every poll of a client that
//! ignores cookies. It gets a cookie with version 0 instead, which counts as a gap once it is returned.

use axum::http::HeaderMap;
use rs_registry_core::encoding::message::DeltaMark;

use crate::http::state::AppState;
use crate::http::watch::reader_cookie::{ReaderCookie, RegistryVersion};
use crate::provisional::ProvisionalView;

/// The longest gap that is assumed for a client without a cookie.
const MAX_UNVERIFIED_GAP_MS: i64 = 86_400_000;

/// No delta covers this provisional version.
const UNKNOWN_PROVISIONAL_VERSION: u64 = 0;

/// Response extension: the state of the client's cache once it has applied a full or delta page.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ClientCache {
    /// It reflects every change up to this log index.
    Complete(u64),
    /// A full page has replaced it with the registry at this log index.
    Replaced(u64),
    /// It also reflects the uncommitted changes of this version.
    Provisional { index: u64, version: u64 },
    /// The client sent no cookie, and may have missed a change.
    Unverified,
    /// The client sent no cookie, and may have cached uncommitted changes from any node.
    PossiblyProvisional,
    /// It lacks a change that has left the delta.
    Incomplete,
}

impl ClientCache {
    /// `index` is that of the committed view.
    pub(crate) fn after_full_fetch(index: u64, provisional: Option<&ProvisionalView>) -> Self {
        match provisional.and_then(ProvisionalView::cached_version) {
            Some(version) => Self::Provisional { index, version },
            None => Self::Replaced(index),
        }
    }

    pub(crate) fn after_delta(
        state: &AppState,
        headers: &HeaderMap,
        index: u64,
        provisional: Option<&ProvisionalView>,
    ) -> Self {
        #[cfg(feature = "injected-bugs")]
        if crate::injected_bugs::is_injected(crate::injected_bugs::InjectedBug::IgnoresDeltaGaps) {
            return Self::Complete(index);
        }
        let cookie = ReaderCookie::from_headers(headers);
        if cookie.is_none() && state.config.provisional_changes {
            return Self::PossiblyProvisional;
        }
        if let Some(version) = cookie.and_then(|cookie| cookie.provisional)
            && !provisional.is_some_and(|provisional| provisional.delta_covers(version))
        {
            return Self::Incomplete;
        }
        let machine = &state.state_machine;
        let cached = cookie.map(|cookie| cookie.version);
        let served = RegistryVersion { index, cluster: machine.cluster_tag() };
        let cache = Self::classify(cached, served, machine.delta_horizon(), state.health.now_ms());
        match (cache, provisional.and_then(ProvisionalView::cached_version)) {
            (Self::Complete(_), Some(version)) => Self::Provisional { index, version },
            _ => cache,
        }
    }

    /// The provisional version for the client's next cookie.
    pub(crate) fn provisional_version(self) -> Option<u64> {
        match self {
            Self::Provisional { version, .. } => Some(version),
            Self::PossiblyProvisional => Some(UNKNOWN_PROVISIONAL_VERSION),
            Self::Complete(_) | Self::Replaced(_) | Self::Unverified | Self::Incomplete => None,
        }
    }

    fn classify(
        cached: Option<RegistryVersion>,
        served: RegistryVersion,
        horizon: DeltaMark,
        now_ms: i64,
    ) -> Self {
        match cached {
            Some(cached) if cached.index < horizon.index || !cached.may_belong_to(served.cluster) => {
                Self::Incomplete
            }
            None if horizon.index > 0 && now_ms - horizon.at_ms < MAX_UNVERIFIED_GAP_MS => Self::Unverified,
            _ => Self::Complete(served.index),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::ClientCache::*;
    use super::*;

    #[test]
    fn cache_is_incomplete_only_if_it_predates_the_horizon_or_the_cluster() {
        let version = |index, cluster| RegistryVersion { index, cluster };
        for (cached, horizon_index, now_ms, expected) in [
            (Some(version(6, 1)), 7, i64::MAX, Incomplete),
            (Some(version(7, 1)), 7, 0, Complete(9)),
            (Some(version(7, 0)), 7, 0, Complete(9)),
            (Some(version(7, 2)), 0, 0, Incomplete),
            (None, 7, MAX_UNVERIFIED_GAP_MS - 1, Unverified),
            (None, 7, MAX_UNVERIFIED_GAP_MS, Complete(9)),
            (None, 0, 0, Complete(9)),
        ] {
            let horizon = DeltaMark { at_ms: 0, index: horizon_index };
            assert_eq!(ClientCache::classify(cached, version(9, 1), horizon, now_ms), expected, "{cached:?}");
        }
    }
}
