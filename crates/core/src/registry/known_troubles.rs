//! The predecessor of alert records, retained only to replay format 6.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::alert_record::{AlertEvent, AlertTransition};
use super::state_hash::known_trouble_hash;
use super::{Change, Outcome, Registry};
use crate::cluster::StorageFormat;

/// New alerts are dropped at this limit.
pub const MAX_KNOWN_TROUBLES: usize = 200;
/// Maximum length of an alert key, summary or user name.
pub const MAX_TROUBLE_BYTES: usize = 600;

pub(super) type KnownTroubles = BTreeMap<Box<str>, KnownTrouble>;

/// An active format 6 alert.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KnownTrouble {
    /// Start time in epoch milliseconds.
    pub since_ms: i64,
    /// The summary from when the alert started. Empty if it was acknowledged before the leader recorded it.
    pub text: Box<str>,
    /// The affected application, if any.
    pub app: Option<Box<str>>,
    pub on_it: Option<OnIt>,
}

/// An alert as detected by the leader.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FoundTrouble {
    pub since_ms: i64,
    pub text: Box<str>,
    pub app: Option<Box<str>>,
}

/// Who acknowledged an alert, and when.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OnIt {
    pub who: Box<str>,
    pub since_ms: i64,
}

impl Registry {
    /// The active alerts, sorted by key.
    pub fn known_troubles(&self) -> impl ExactSizeIterator<Item = (&str, &KnownTrouble)> {
        self.known_troubles.iter().map(|(key, known)| (&**key, known))
    }

    /// Starts an alert, or resolves it (`None`).
    pub fn note_trouble(
        &mut self,
        key: &str,
        found: Option<FoundTrouble>,
        changes: &mut Vec<Change>,
    ) -> Outcome {
        let former = self.known_troubles.get(key).cloned();
        let (transition, reported, known) = match (found, former) {
            (None, None) => return Outcome::NotFound,
            (None, Some(former)) => (AlertTransition::Resolved, former, None),
            // Already active: keep the original start time and summary.
            (Some(_), Some(former)) if !former.text.is_empty() => return Outcome::Done,
            (Some(FoundTrouble { since_ms, text, app }), former) => {
                let known =
                    KnownTrouble { since_ms, text, app, on_it: former.and_then(|former| former.on_it) };
                (AlertTransition::Started, known.clone(), Some(known))
            }
        };
        // The command may have been proposed just before the format was raised.
        if self.format >= StorageFormat::ALERTS || !self.put_known_trouble(key, known) {
            return Outcome::NotFound;
        }
        let event = |notification| Arc::new(AlertEvent { key: key.into(), transition, notification });
        changes.push(Change::Alert(reported.notification().map(event)));
        Outcome::Done
    }

    /// Acknowledges an alert, or clears the acknowledgment (`None`).
    pub fn take_trouble(&mut self, key: &str, who: Option<Box<str>>, changes: &mut Vec<Change>) -> Outcome {
        let since_ms = self.now_ms;
        // The acknowledgment can arrive before the leader records the alert.
        let new = KnownTrouble { since_ms, text: Box::default(), app: None, on_it: None };
        let former = self.known_troubles.get(key).cloned().unwrap_or(new);
        let on_it = who.map(|who| OnIt { who, since_ms });
        if self.format >= StorageFormat::ALERTS
            || !self.put_known_trouble(key, Some(KnownTrouble { on_it, ..former }))
        {
            return Outcome::NotFound;
        }
        changes.push(Change::Alert(None));
        Outcome::Done
    }

    /// Stores or removes (`None`) an alert. Returns false if the alert limit is reached.
    pub(super) fn put_known_trouble(&mut self, key: &str, known: Option<KnownTrouble>) -> bool {
        let former = self.known_troubles.remove(key);
        if former.is_none() && self.known_troubles.len() >= MAX_KNOWN_TROUBLES {
            return false;
        }
        if let Some(former) = former {
            self.hash.remove(known_trouble_hash(key, &former));
        }
        if let Some(known) = known {
            self.hash.add(known_trouble_hash(key, &known));
            self.known_troubles.insert(key.into(), known);
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(since_ms: i64, text: &str) -> FoundTrouble {
        FoundTrouble { since_ms, text: text.into(), app: None }
    }

    #[test]
    fn a_trouble_lasts_from_its_beginning_until_it_is_over_whoever_looks_after_it() {
        let (mut registry, mut changes) = (Registry::default(), Vec::new());
        let known = |registry: &Registry| registry.known_troubles().next().map(|(_, known)| known.clone());
        registry.advance(50, &mut changes);
        registry.take_trouble("zone a", Some("Ann".into()), &mut changes);
        registry.note_trouble("zone a", Some(found(40, "Zone a is lost")), &mut changes);
        registry.note_trouble("zone a", Some(found(60, "Zone a: 3 of 4")), &mut changes);
        let on_it = Some(OnIt { who: "Ann".into(), since_ms: 50 });
        let expected = KnownTrouble { since_ms: 40, text: "Zone a is lost".into(), app: None, on_it };
        assert_eq!(known(&registry), Some(expected));
        assert_eq!(registry.note_trouble("zone a", None, &mut changes), Outcome::Done);
        assert_eq!(
            (known(&registry), registry.state_hash()),
            (None, {
                let mut empty = Registry::default();
                empty.advance(50, &mut Vec::new());
                empty.state_hash()
            })
        );
        assert_eq!(registry.note_trouble("zone a", None, &mut changes), Outcome::NotFound);
        let news: Vec<_> = changes
            .into_iter()
            .filter_map(|change| match change {
                Change::Alert(event) => {
                    Some(event.map(|it| (it.notification.summary.clone(), it.transition)))
                }
                _ => None,
            })
            .collect();
        let lost = |transition| Some(("Zone a is lost".to_owned(), transition));
        assert_eq!(news, [None, lost(AlertTransition::Started), lost(AlertTransition::Resolved)]);
    }

    #[test]
    fn their_number_is_limited() {
        let (mut registry, mut changes) = (Registry::default(), Vec::new());
        for number in 0..=MAX_KNOWN_TROUBLES {
            let outcome = registry.note_trouble(&number.to_string(), Some(found(1, "x")), &mut changes);
            assert_eq!(outcome == Outcome::Done, number < MAX_KNOWN_TROUBLES);
        }
        assert_eq!(registry.known_troubles().len(), MAX_KNOWN_TROUBLES);
    }
}
