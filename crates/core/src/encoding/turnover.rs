//! Protobuf encoding of the format 6 instance churn and alert records.

use super::{DecodeError, message};
use crate::registry::{AppName, Gone, InstanceId, KnownTrouble, OnIt, Turnover};

pub fn encode_turnover(app: &AppName, turnover: &Turnover) -> message::Turnover {
    let gone = |(id, gone): (&InstanceId, &Gone)| message::Gone {
        id: id.to_string(),
        zone: gone.zone.as_deref().map(str::to_owned),
        silent_since_ms: gone.silent_since_ms,
        ended_ms: gone.ended_ms,
    };
    let came = |(second, instances)| message::Came { second, instances };
    message::Turnover {
        app: app.to_string(),
        gone: turnover.gone().map(gone).collect(),
        came: turnover.came().map(came).collect(),
    }
}

pub fn decode_turnover(message: message::Turnover) -> Result<(AppName, Turnover), DecodeError> {
    let gone = message.gone.into_iter().map(|gone| {
        let message::Gone { id, zone, silent_since_ms, ended_ms } = gone;
        let zone = zone.map(String::into_boxed_str);
        Ok((InstanceId::parse(&id)?, Gone { zone, silent_since_ms, ended_ms }))
    });
    let gone = gone.collect::<Result<Vec<_>, DecodeError>>()?;
    let came = message.came.into_iter().map(|came| (came.second, came.instances));
    Ok((AppName::parse(&message.app)?, Turnover::of(gone, came.collect())))
}

pub fn encode_known_trouble((key, known): (&str, &KnownTrouble)) -> message::KnownTrouble {
    message::KnownTrouble {
        key: key.to_owned(),
        since_ms: known.since_ms,
        text: known.text.to_string(),
        app: known.app.as_deref().map(str::to_owned),
        on_it: known.on_it.as_ref().map(|on_it| on_it.who.to_string()),
        on_it_since_ms: known.on_it.as_ref().map_or(0, |on_it| on_it.since_ms),
    }
}

pub fn decode_known_trouble(message: &message::KnownTrouble) -> (Box<str>, KnownTrouble) {
    let on_it =
        message.on_it.as_deref().map(|who| OnIt { who: who.into(), since_ms: message.on_it_since_ms });
    let app = message.app.as_deref().map(Box::from);
    let known = KnownTrouble { since_ms: message.since_ms, text: message.text.as_str().into(), app, on_it };
    (message.key.as_str().into(), known)
}
