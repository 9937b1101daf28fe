//! Protobuf encoding of self-preservation, shared by commands and the persisted state.

use super::{DecodeError, message};
use crate::registry::{AppName, LaneName, Scope, SelfPreservation, Silence};

pub fn encode_self_preservation((scope, in_force): (&Scope, &SelfPreservation)) -> message::SelfPreservation {
    message::SelfPreservation {
        app: scope.application().map(ToString::to_string),
        site: scope.site().map(ToString::to_string),
        since_ms: in_force.since_ms,
        silence: Some(silence_to_message(in_force.silence)),
    }
}

pub fn decode_self_preservation(
    messages: &[message::SelfPreservation],
) -> Result<Vec<(Scope, SelfPreservation)>, DecodeError> {
    let one = |message: &message::SelfPreservation| {
        let silence = message.silence.map(silence).ok_or(DecodeError::Missing("overdue lease statistics"))?;
        Ok((
            scope(message.app.as_deref(), message.site.as_deref())?,
            SelfPreservation { since_ms: message.since_ms, silence },
        ))
    };
    messages.iter().map(one).collect()
}

pub(super) fn scope(app: Option<&str>, site: Option<&str>) -> Result<Scope, DecodeError> {
    Ok(match (app, site) {
        (Some(app), _) => Scope::Application(AppName::parse(app)?),
        (None, Some(site)) => {
            Scope::Site(LaneName::parse(site).map_err(|_| DecodeError::Missing("a valid site name"))?)
        }
        (None, None) => Scope::Cluster,
    })
}

pub(super) fn silence_to_message(silence: Silence) -> message::Silence {
    message::Silence { silent: silence.silent, leases: silence.leases }
}

pub(super) fn silence(message: message::Silence) -> Silence {
    Silence { silent: message.silent, leases: message.leases }
}
