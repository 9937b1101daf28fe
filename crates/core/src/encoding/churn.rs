//! Protobuf encoding of the format 6 instance churn and alert records.

use super::{DecodeError, message};
use crate::registry::{AppName, InstanceChurn, InstanceId, LegacyAcknowledgment, LegacyAlert, LostInstance};

pub fn encode_churn(app: &AppName, churn: &InstanceChurn) -> message::Turnover {
    let lost = |(id, lost): (&InstanceId, &LostInstance)| message::Gone {
        id: id.to_string(),
        zone: lost.zone.as_deref().map(str::to_owned),
        silent_since_ms: lost.last_heartbeat_ms,
        ended_ms: lost.expired_ms,
    };
    let arrivals = |(second, instances)| message::Came { second, instances };
    message::Turnover {
        app: app.to_string(),
        gone: churn.lost().map(lost).collect(),
        came: churn.arrivals().map(arrivals).collect(),
    }
}

pub fn decode_churn(message: message::Turnover) -> Result<(AppName, InstanceChurn), DecodeError> {
    let lost = message.gone.into_iter().map(|lost| {
        let message::Gone { id, zone, silent_since_ms, ended_ms } = lost;
        let zone = zone.map(String::into_boxed_str);
        Ok((
            InstanceId::parse(&id)?,
            LostInstance { zone, last_heartbeat_ms: silent_since_ms, expired_ms: ended_ms },
        ))
    });
    let lost = lost.collect::<Result<Vec<_>, DecodeError>>()?;
    let arrivals = message.came.into_iter().map(|arrivals| (arrivals.second, arrivals.instances));
    Ok((AppName::parse(&message.app)?, InstanceChurn::from_parts(lost, arrivals.collect())))
}

pub fn encode_legacy_alert((key, alert): (&str, &LegacyAlert)) -> message::KnownTrouble {
    message::KnownTrouble {
        key: key.to_owned(),
        since_ms: alert.since_ms,
        text: alert.text.to_string(),
        app: alert.app.as_deref().map(str::to_owned),
        on_it: alert.acknowledgment.as_ref().map(|ack| ack.user.to_string()),
        on_it_since_ms: alert.acknowledgment.as_ref().map_or(0, |ack| ack.since_ms),
    }
}

pub fn decode_legacy_alert(message: &message::KnownTrouble) -> (Box<str>, LegacyAlert) {
    let ack = message
        .on_it
        .as_deref()
        .map(|who| LegacyAcknowledgment { user: who.into(), since_ms: message.on_it_since_ms });
    let app = message.app.as_deref().map(Box::from);
    let alert = LegacyAlert {
        since_ms: message.since_ms,
        text: message.text.as_str().into(),
        app,
        acknowledgment: ack,
    };
    (message.key.as_str().into(), alert)
}
