//! Protobuf encoding of self-preservation, shared by commands and the persisted state.

use super::{DecodeError, message};
use crate::registry::{AppName, LaneName, OverdueStats, PreservationScope, SelfPreservation};

pub fn encode_self_preservation(
    (scope, active): (&PreservationScope, &SelfPreservation),
) -> message::SelfPreservation {
    message::SelfPreservation {
        app: scope.application().map(ToString::to_string),
        site: scope.site().map(ToString::to_string),
        since_ms: active.since_ms,
        silence: Some(overdue_stats_to_message(active.stats)),
    }
}

pub fn decode_self_preservation(
    messages: &[message::SelfPreservation],
) -> Result<Vec<(PreservationScope, SelfPreservation)>, DecodeError> {
    let decode = |message: &message::SelfPreservation| {
        let overdue_stats =
            message.silence.map(overdue_stats).ok_or(DecodeError::Missing("overdue lease statistics"))?;
        Ok((
            scope(message.app.as_deref(), message.site.as_deref())?,
            SelfPreservation { since_ms: message.since_ms, stats: overdue_stats },
        ))
    };
    messages.iter().map(decode).collect()
}

pub(super) fn scope(app: Option<&str>, site: Option<&str>) -> Result<PreservationScope, DecodeError> {
    Ok(match (app, site) {
        (Some(app), _) => PreservationScope::Application(AppName::parse(app)?),
        (None, Some(site)) => PreservationScope::Site(
            LaneName::parse(site).map_err(|_| DecodeError::Missing("a valid site name"))?,
        ),
        (None, None) => PreservationScope::Cluster,
    })
}

pub(super) fn overdue_stats_to_message(overdue_stats: OverdueStats) -> message::Silence {
    message::Silence { silent: overdue_stats.overdue, leases: overdue_stats.leases }
}

pub(super) fn overdue_stats(message: message::Silence) -> OverdueStats {
    OverdueStats { overdue: message.silent, leases: message.leases }
}
