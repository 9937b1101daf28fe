//! Resolves the key in an alert action to the records that it updates.

use rs_registry_core::registry::{AlertUpdate, AppName, Severity};

use crate::alerting::{Alert, Evaluation, MAX_KEY_BYTES, application_silence_key};

/// The prefix of an application's availability alert, which is what the CLI sends for a bare name.
const AVAILABILITY_PREFIX: &str = "application ";
/// The prefix of [`application_silence_key`].
const ALL_ALERTS_PREFIX: &str = "all ";

pub(super) struct Target {
    pub key: String,
    /// The application whose permissions apply.
    pub application: Option<String>,
    /// The highest severity that a silence would cover; `None` for all.
    pub max_severity: Option<Severity>,
}

impl Target {
    fn for_alert(alert: &Alert) -> Self {
        Self::new(&alert.key, alert.application(), Some(alert.severity))
    }

    fn new(key: &str, application: Option<&str>, max_severity: Option<Severity>) -> Self {
        let application = application.map(str::to_owned);
        Self { key: key.to_owned(), application, max_severity }
    }
}

#[derive(Debug, thiserror::Error)]
pub(super) enum TargetError {
    #[error("no alert has the key {0:?}; rs-registry get alerts lists the keys")]
    UnknownKey(String),
    #[error("the silence {0} has ended, or has another key; rs-registry get alerts lists the silences")]
    UnknownSilence(i64),
    #[error("application {0} not found; rs-registry get apps lists the names")]
    UnknownApplication(AppName),
    #[error(
        "{app} has another firing alert: silence the key {key:?}, or {:?} for all of its alerts",
        application_silence_key(.app.as_str())
    )]
    OtherAlertFiring { app: AppName, key: String },
}

/// Returns at least one target. `is_known` reports whether an application has instances or a history.
pub(super) fn resolve(
    evaluation: &Evaluation,
    key: &str,
    update: &AlertUpdate,
    is_known: impl Fn(&str) -> bool,
) -> Result<Vec<Target>, TargetError> {
    // A version 0.3 key can map to several alerts.
    let firing: Vec<&Alert> = evaluation
        .alerts()
        .map(|active| &*active.alert)
        .filter(|alert| alert.key == key || alert.legacy_key.as_deref() == Some(key))
        .collect();
    let mut targets: Vec<Target> = firing.iter().copied().map(Target::for_alert).collect();
    match update {
        AlertUpdate::Acknowledge { who: None } => {
            targets.extend(firing.iter().filter_map(|alert| legacy_record(evaluation, alert)));
        }
        // The alert may have ended since the operator saw it.
        AlertUpdate::Silence { max_severity: Some(_), .. } if firing.is_empty() => {
            let recorded = evaluation.record(key).and_then(|record| record.notification.as_ref());
            let named = named_application(key).filter(|app| is_known(app.as_str()));
            targets.extend(
                recorded
                    .map(|last| Target::new(key, last.application(), None))
                    .or_else(|| Some(Target::new(key, Some(named?.as_str()), None))),
            );
        }
        AlertUpdate::Silence { max_severity: None, .. }
            if firing.is_empty() || is_maintenance(evaluation, key) =>
        {
            targets = Vec::from_iter(silence_without_alert(evaluation, key, is_known)?);
        }
        AlertUpdate::Unsilence { id: Some(id) } => {
            let record = evaluation
                .record(key)
                .filter(|record| record.silences.iter().any(|silence| silence.since_ms == *id));
            let record = record.ok_or(TargetError::UnknownSilence(*id))?;
            targets = vec![Target::new(key, record.application.as_deref(), None)];
        }
        AlertUpdate::Unsilence { id: None } => {
            if firing.is_empty() {
                targets.extend(stored_silence(evaluation, key));
            }
            targets.extend(covering_silence(evaluation, key, &firing));
            targets.dedup_by(|one, other| one.key == other.key);
        }
        _ => {}
    }
    if targets.is_empty() {
        return Err(TargetError::UnknownKey(key.chars().take(MAX_KEY_BYTES).collect()));
    }
    Ok(targets)
}

/// Whether the key names an application with no alert above `info`. A silence up to that severity would do nothing.
fn is_maintenance(evaluation: &Evaluation, key: &str) -> bool {
    let Some(app) = named_application(key) else { return false };
    let mut own = evaluation.alerts().filter(|active| active.alert.application() == Some(app.as_str()));
    own.all(|active| active.alert.severity == Severity::Info)
}

fn legacy_record(evaluation: &Evaluation, alert: &Alert) -> Option<Target> {
    let key = alert.legacy_key.as_deref()?;
    evaluation.record(key)?;
    Some(Target::new(key, alert.application(), None))
}

/// The application's silence, if the key names that application or has no silence of its own.
fn covering_silence(evaluation: &Evaluation, key: &str, firing: &[&Alert]) -> Option<Target> {
    if let Some(app) = named_application(key) {
        return stored_silence(evaluation, &application_silence_key(app.as_str()));
    }
    if stored_silence(evaluation, key).is_some() {
        return None;
    }
    let app = firing.first()?.application()?;
    stored_silence(evaluation, &application_silence_key(app))
}

fn named_application(key: &str) -> Option<AppName> {
    AppName::parse(key.strip_prefix(AVAILABILITY_PREFIX).or_else(|| key.strip_prefix(ALL_ALERTS_PREFIX))?)
        .ok()
}

fn stored_silence(evaluation: &Evaluation, key: &str) -> Option<Target> {
    let record = evaluation.record(key)?;
    Some(Target::new(key, record.application.as_deref(), record.silences.last()?.max_severity))
}

fn silence_without_alert(
    evaluation: &Evaluation,
    key: &str,
    is_known: impl Fn(&str) -> bool,
) -> Result<Option<Target>, TargetError> {
    // Receivers still consider a recorded alert firing, as between two failures of a flapping application.
    let recorded = evaluation.record(key).and_then(|record| record.notification.as_ref());
    let is_firing = evaluation.alerts().any(|active| active.alert.key == key);
    if let Some(last) = recorded
        && !is_firing
    {
        return Ok(Some(Target::new(key, last.application(), Some(last.severity))));
    }
    let stored = stored_silence(evaluation, key);
    let Some(app) = named_application(key) else {
        return Ok(stored);
    };
    let all_key = application_silence_key(app.as_str());
    let is_extension = stored_silence(evaluation, &all_key).is_some();
    // The most important one. An operator who means this alert must not silence an outage by accident.
    let other = evaluation.alerts().find(|it| it.alert.application() == Some(app.as_str()));
    if let Some(other) = other.filter(|it| it.needs_attention() && key.starts_with(AVAILABILITY_PREFIX)) {
        return Err(TargetError::OtherAlertFiring { key: other.alert.key.clone(), app });
    }
    if !(is_extension || stored.is_some() || other.is_some() || is_known(app.as_str())) {
        return Err(TargetError::UnknownApplication(app));
    }
    Ok(Some(Target::new(&all_key, Some(app.as_str()), None)))
}
