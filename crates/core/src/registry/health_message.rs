//! Protobuf encoding of the alert state. The state hash is computed from these bytes, so a new field must be absent by default.

use std::sync::Arc;

use super::alert_record::{
    Acknowledgment, AlertDelivery, AlertEnding, AlertRecord, AlertSilence, AlertUpdate, Notification,
    Severity,
};
use super::app_history::{AppHistory, Exit, ExpiredInstance};
use super::health_state::HealthRecord;
use super::instance_message::DecodeError;
use super::name::{AppName, InstanceId};
use super::vacancy::{Vacancies, Vacancy};
use crate::encoding::message;
use crate::encoding::message::update_alert::Update;

impl From<&HealthRecord> for message::HealthRecord {
    fn from(record: &HealthRecord) -> Self {
        match record {
            HealthRecord::Application(app, history) => Self {
                app: Some(app.to_string()),
                history: history.as_deref().map(Into::into),
                ..Self::default()
            },
            HealthRecord::Alert(key, alert) => Self {
                alert_key: key.to_string(),
                alert: alert.as_deref().map(Into::into),
                ..Self::default()
            },
        }
    }
}

impl TryFrom<message::HealthRecord> for HealthRecord {
    type Error = DecodeError;

    fn try_from(record: message::HealthRecord) -> Result<Self, DecodeError> {
        Ok(match record.app {
            Some(app) => Self::Application(
                AppName::parse(&app)?,
                record.history.map(AppHistory::try_from).transpose()?.map(Arc::new),
            ),
            None => Self::Alert(
                record.alert_key.into(),
                record.alert.map(AlertRecord::try_from).transpose()?.map(Arc::new),
            ),
        })
    }
}

impl From<&AppHistory> for message::AppHistory {
    fn from(history: &AppHistory) -> Self {
        let exit = |Exit { at_ms, is_crash, min_instances }| message::Exit { at_ms, is_crash, min_instances };
        let expired = |it: &ExpiredInstance| message::ExpiredInstance {
            id: it.id.to_string(),
            zone: it.zone.as_deref().map(str::to_owned),
            at_ms: it.at_ms,
        };
        Self {
            registered: history.registered,
            up: history.up,
            serving_since_ms: history.serving_since_ms,
            down_since_ms: history.down_since_ms,
            last_exit: history.last_exit.map(exit),
            departures: history.departures.0,
            last_departure_ms: history.departures.1,
            expired: history.expired.iter().map(expired).collect(),
            more_expired: history.more_expired,
            cleared_ms: history.cleared_ms,
            is_failing: history.is_failing,
            vacancies: history.vacancies.0.iter().cloned().map(Into::into).collect(),
        }
    }
}

impl From<Vacancy> for message::Vacancy {
    fn from(vacancy: Vacancy) -> Self {
        let Vacancy { expired_ms, fillable_from_ms, is_failed_start, zone, ip_addr, successor } = vacancy;
        let zone = zone.map(Into::into);
        Self { expired_ms, fillable_from_ms, is_failed_start, zone, ip_addr: ip_addr.into(), successor }
    }
}

impl From<message::Vacancy> for Vacancy {
    fn from(vacancy: message::Vacancy) -> Self {
        let message::Vacancy { expired_ms, fillable_from_ms, is_failed_start, zone, ip_addr, successor } =
            vacancy;
        let zone = zone.map(Into::into);
        Self { expired_ms, fillable_from_ms, is_failed_start, zone, ip_addr: ip_addr.into(), successor }
    }
}

impl TryFrom<message::AppHistory> for AppHistory {
    type Error = DecodeError;

    fn try_from(history: message::AppHistory) -> Result<Self, DecodeError> {
        let exit = |message::Exit { at_ms, is_crash, min_instances }| Exit { at_ms, is_crash, min_instances };
        let expired = |message::ExpiredInstance { id, zone, at_ms }| {
            Ok::<_, DecodeError>(ExpiredInstance {
                id: InstanceId::parse(&id)?,
                zone: zone.map(Into::into),
                at_ms,
            })
        };
        Ok(Self {
            registered: history.registered,
            up: history.up,
            serving_since_ms: history.serving_since_ms,
            down_since_ms: history.down_since_ms,
            last_exit: history.last_exit.map(exit),
            departures: (history.departures, history.last_departure_ms),
            expired: history.expired.into_iter().map(expired).collect::<Result<_, _>>()?,
            more_expired: history.more_expired,
            cleared_ms: history.cleared_ms,
            is_failing: history.is_failing,
            vacancies: Vacancies(history.vacancies.into_iter().map(Into::into).collect()),
        })
    }
}

impl From<&AlertRecord> for message::AlertRecord {
    fn from(record: &AlertRecord) -> Self {
        let AlertRecord {
            notification,
            notified_ms,
            acknowledgment,
            silences,
            application,
            is_downgraded,
            deliveries,
            ending,
        } = record.clone();
        let mut silences =
            silences.into_iter().map(|AlertSilence { who, reason, since_ms, until_ms, max_severity }| {
                message::AlertSilence {
                    max_severity: max_severity.map(encode_severity),
                    who,
                    reason,
                    since_ms,
                    until_ms,
                }
            });
        Self {
            is_downgraded,
            deliveries: deliveries
                .into_iter()
                .map(|(receiver, it)| encode_delivery(receiver, Some(it)))
                .collect(),
            ending: ending.map(|AlertEnding { notification, is_resolved, at_ms }| message::AlertEnding {
                notification: Some(notification.into()),
                is_resolved,
                at_ms,
            }),
            notification: notification.map(Into::into),
            notified_ms,
            acknowledgment: acknowledgment
                .map(|Acknowledgment { who, since_ms }| message::Acknowledgment { who, since_ms }),
            silence: silences.next(),
            later_silences: silences.collect(),
            application,
        }
    }
}

impl TryFrom<message::AlertRecord> for AlertRecord {
    type Error = DecodeError;

    fn try_from(record: message::AlertRecord) -> Result<Self, DecodeError> {
        let message::AlertRecord {
            notification,
            notified_ms,
            acknowledgment,
            silence,
            application,
            is_downgraded,
            deliveries,
            ending,
            later_silences,
        } = record;
        let delivery = |message::ReceiverDelivery { receiver, delivery }| {
            let delivery = delivery.ok_or(DecodeError::Missing("an alert delivery"))?;
            Ok::<_, DecodeError>((receiver, AlertDelivery::try_from(delivery)?))
        };
        Ok(Self {
            is_downgraded,
            deliveries: deliveries.into_iter().map(delivery).collect::<Result<_, _>>()?,
            ending: ending.map(AlertEnding::try_from).transpose()?,
            notification: notification.map(Notification::try_from).transpose()?,
            notified_ms,
            acknowledgment: acknowledgment
                .map(|message::Acknowledgment { who, since_ms }| Acknowledgment { who, since_ms }),
            silences: silence
                .into_iter()
                .chain(later_silences)
                .map(AlertSilence::try_from)
                .collect::<Result<_, _>>()?,
            application,
        })
    }
}

impl TryFrom<message::AlertSilence> for AlertSilence {
    type Error = DecodeError;

    fn try_from(silence: message::AlertSilence) -> Result<Self, DecodeError> {
        let message::AlertSilence { who, reason, since_ms, until_ms, max_severity } = silence;
        let max_severity = max_severity.map(decode_severity).transpose()?;
        Ok(Self { who, reason, since_ms, until_ms, max_severity })
    }
}

impl TryFrom<message::AlertEnding> for AlertEnding {
    type Error = DecodeError;

    fn try_from(ending: message::AlertEnding) -> Result<Self, DecodeError> {
        let message::AlertEnding { notification, is_resolved, at_ms } = ending;
        let notification = notification.ok_or(DecodeError::Missing("a notification"))?.try_into()?;
        Ok(Self { notification, is_resolved, at_ms })
    }
}

fn encode_delivery(receiver: String, delivery: Option<AlertDelivery>) -> message::ReceiverDelivery {
    let delivery = delivery.map(|AlertDelivery { notified_ms, severity, is_confirmed }| {
        message::AlertDelivery { notified_ms, severity: encode_severity(severity), is_confirmed }
    });
    message::ReceiverDelivery { receiver, delivery }
}

impl TryFrom<message::AlertDelivery> for AlertDelivery {
    type Error = DecodeError;

    fn try_from(delivery: message::AlertDelivery) -> Result<Self, DecodeError> {
        let message::AlertDelivery { notified_ms, severity, is_confirmed } = delivery;
        Ok(Self { notified_ms, severity: decode_severity(severity)?, is_confirmed })
    }
}

fn encode_severity(severity: Severity) -> i32 {
    i32::from(match severity {
        Severity::Info => message::Severity::Info,
        Severity::Warning => message::Severity::Warning,
        Severity::Critical => message::Severity::Critical,
    })
}

fn decode_severity(value: i32) -> Result<Severity, DecodeError> {
    match message::Severity::try_from(value) {
        Ok(message::Severity::Info) => Ok(Severity::Info),
        Ok(message::Severity::Warning) => Ok(Severity::Warning),
        Ok(message::Severity::Critical) => Ok(Severity::Critical),
        Err(_) => Err(DecodeError::UnknownEnumValue { what: "severity", value }),
    }
}

impl From<Notification> for message::Notification {
    fn from(
        Notification { kind, severity, labels, since_ms, summary, description, next_step }: Notification,
    ) -> Self {
        let labels = labels.into_iter().map(|(name, value)| message::Pair { name, value }).collect();
        Self { kind, severity: encode_severity(severity), labels, since_ms, summary, description, next_step }
    }
}

impl TryFrom<message::Notification> for Notification {
    type Error = DecodeError;

    fn try_from(notification: message::Notification) -> Result<Self, DecodeError> {
        let message::Notification { kind, severity, labels, since_ms, summary, description, next_step } =
            notification;
        let severity = decode_severity(severity)?;
        let labels = labels.into_iter().map(|pair| (pair.name, pair.value)).collect();
        Ok(Self { kind, severity, labels, since_ms, summary, description, next_step })
    }
}

impl From<AlertUpdate> for Update {
    fn from(update: AlertUpdate) -> Self {
        match update {
            AlertUpdate::Fire(notification) => Self::Fire((*notification).into()),
            AlertUpdate::Downgrade(notification) => Self::Downgrade((*notification).into()),
            AlertUpdate::End { resolution } => Self::End(message::EndAlert { resolution }),
            AlertUpdate::Acknowledge { who } => Self::Acknowledge(message::AcknowledgeAlert { who }),
            AlertUpdate::Silence { duration_ms, application, max_severity } => {
                let max_severity = max_severity.map(encode_severity);
                Self::Silence(message::SilenceAlert { duration_ms, application, max_severity })
            }
            AlertUpdate::Unsilence { id } => {
                Self::Unsilence(message::UnsilenceAlert { only_if_expired: false, id })
            }
            AlertUpdate::ExpireSilence => {
                Self::Unsilence(message::UnsilenceAlert { only_if_expired: true, id: None })
            }
            AlertUpdate::SetDelivery { receiver, delivery } => {
                Self::SetDelivery(encode_delivery(receiver, delivery))
            }
        }
    }
}

impl TryFrom<Update> for AlertUpdate {
    type Error = DecodeError;

    fn try_from(update: Update) -> Result<Self, DecodeError> {
        Ok(match update {
            Update::Fire(notification) => Self::Fire(Box::new(notification.try_into()?)),
            Update::Downgrade(notification) => Self::Downgrade(Box::new(notification.try_into()?)),
            Update::End(message::EndAlert { resolution }) => Self::End { resolution },
            Update::Acknowledge(message::AcknowledgeAlert { who }) => Self::Acknowledge { who },
            Update::Silence(message::SilenceAlert { duration_ms, application, max_severity }) => {
                let max_severity = max_severity.map(decode_severity).transpose()?;
                Self::Silence { duration_ms, application, max_severity }
            }
            Update::Unsilence(message::UnsilenceAlert { only_if_expired: false, id }) => {
                Self::Unsilence { id }
            }
            Update::Unsilence(message::UnsilenceAlert { only_if_expired: true, .. }) => Self::ExpireSilence,
            Update::SetDelivery(message::ReceiverDelivery { receiver, delivery }) => {
                Self::SetDelivery { receiver, delivery: delivery.map(AlertDelivery::try_from).transpose()? }
            }
        })
    }
}
