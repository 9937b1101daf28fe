//! Query parameters of the instance list.

use std::borrow::Cow;

use rs_registry_api::instances::InstanceHealth;
use rs_registry_core::registry::{AppName, redact_value};

use super::SortColumn;
use crate::alerting::scan::ScannedInstance;

pub(crate) const MAX_LIMIT: usize = 200;
const DEFAULT_LIMIT: usize = 50;
pub(super) const MAX_TEXT_BYTES: usize = 256;
const PARAMETERS: &str =
    "q, app, status, zone, host, version, overridden, lanes, meta.NAME, ids, sort, order, offset or limit";

/// Filters, sort order and pagination for the instance list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct InstanceQuery {
    /// All terms must match.
    terms: Vec<SearchTerm>,
    pub(super) app: Option<String>,
    /// Any of these may match. Empty disables the filter.
    health_states: Vec<InstanceHealth>,
    zone: Option<String>,
    /// An exact host name or IP address, lowercased.
    host: Option<String>,
    overridden: Option<bool>,
    includes_lanes: bool,
    /// Required metadata pairs. An empty value also matches a missing key.
    metadata: Vec<(String, String)>,
    pub(super) lists_ids: bool,
    pub(super) sort: SortColumn,
    pub(super) is_descending: bool,
    pub(super) offset: usize,
    pub(super) limit: usize,
}

/// A lowercased search term.
#[derive(Debug, Clone, PartialEq, Eq)]
enum SearchTerm {
    /// Matches a substring of the instance's names, addresses or metadata values.
    Word(String),
    /// `version=3.4`: matches a prefix of a metadata value, or of `app`, `host`, `zone` or `status`.
    Pair(String, String),
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum QueryError {
    #[error("unknown parameter {name:?}: use {known}")]
    UnknownParameter { name: String, known: &'static str },
    #[error("{name} must be {wanted}")]
    InvalidValue { name: &'static str, wanted: &'static str },
}

pub(in crate::dashboard) fn yes_or_no(name: &'static str, value: &str) -> Result<bool, QueryError> {
    match value {
        "yes" => Ok(true),
        "no" => Ok(false),
        _ => Err(QueryError::InvalidValue { name, wanted: "yes or no" }),
    }
}

impl Default for InstanceQuery {
    fn default() -> Self {
        Self {
            terms: Vec::new(),
            app: None,
            health_states: Vec::new(),
            zone: None,
            host: None,
            overridden: None,
            includes_lanes: true,
            metadata: Vec::new(),
            lists_ids: false,
            sort: SortColumn::Application,
            is_descending: false,
            offset: 0,
            limit: DEFAULT_LIMIT,
        }
    }
}

impl InstanceQuery {
    pub(crate) fn parse(parameters: impl IntoIterator<Item = (String, String)>) -> Result<Self, QueryError> {
        let mut query = Self::default();
        for (name, value) in parameters {
            query.set(name, value)?;
        }
        Ok(query)
    }

    fn set(&mut self, name: String, value: String) -> Result<(), QueryError> {
        let invalid = |name, wanted| QueryError::InvalidValue { name, wanted };
        match name.as_str() {
            "q" if value.len() > MAX_TEXT_BYTES => return Err(invalid("q", "at most 256 bytes long")),
            "q" => self.terms = value.to_lowercase().split_whitespace().map(SearchTerm::new).collect(),
            "app" => self.app = Some(value.to_uppercase()),
            "status" => {
                for name in value.split(',') {
                    let health =
                        health(name).ok_or_else(|| invalid("status", "a status, such as UP or SILENT"))?;
                    self.health_states.push(health);
                }
            }
            "zone" => self.zone = Some(value),
            "host" => self.host = Some(value.to_lowercase()),
            "version" => self.metadata.push(("version".to_owned(), value)),
            "overridden" => self.overridden = Some(yes_or_no("overridden", &value)?),
            "lanes" => self.includes_lanes = yes_or_no("lanes", &value)?,
            "ids" => self.lists_ids = yes_or_no("ids", &value)?,
            "sort" => {
                self.sort =
                    SortColumn::parse(&value).ok_or_else(|| invalid("sort", SortColumn::VALID_VALUES))?
            }
            "order" => {
                self.is_descending = match value.as_str() {
                    "asc" => false,
                    "desc" => true,
                    _ => return Err(invalid("order", "asc or desc")),
                }
            }
            "offset" => self.offset = value.parse().map_err(|_| invalid("offset", "a number"))?,
            "limit" => {
                let limit = value.parse().ok().filter(|limit| (1..=MAX_LIMIT).contains(limit));
                self.limit = limit.ok_or_else(|| invalid("limit", "a number from 1 to 200"))?;
            }
            _ => match name.strip_prefix("meta.") {
                Some(key) if !key.is_empty() => self.metadata.push((key.to_owned(), value)),
                _ => return Err(QueryError::UnknownParameter { name, known: PARAMETERS }),
            },
        }
        Ok(())
    }

    /// Whether `app` would be hidden if it is a lane. A lane named in the query is always listed.
    pub(super) fn hides_lane(&self, app: &AppName) -> bool {
        !self.includes_lanes && self.app.as_deref() != Some(app.as_str())
    }

    pub(super) fn matches(&self, scanned: &ScannedInstance<'_>) -> bool {
        let summary = &scanned.summary;
        self.app.as_deref().is_none_or(|app| scanned.app.as_str() == app)
            && (self.health_states.is_empty() || self.health_states.contains(&scanned.health))
            && self.zone.as_ref().is_none_or(|zone| summary.zone.unwrap_or_default() == zone)
            && self.host.as_ref().is_none_or(|host| {
                [summary.host_name, summary.ip_addr].iter().any(|name| lowercase(name) == *host)
            })
            && self
                .overridden
                .is_none_or(|expected| scanned.instance.registration().overridden.is_some() == expected)
            && self.metadata.iter().all(|(name, value)| {
                redact_value(name, summary.metadata_value(name).unwrap_or_default()) == *value
            })
            && self.terms.iter().all(|term| term.matches(scanned))
    }
}

/// Values of the `status` parameter: the Eureka statuses, `SILENT`, and the marks of probes.
const HEALTH_NAMES: [(&str, InstanceHealth); 8] = [
    ("UP", InstanceHealth::Up),
    ("SILENT", InstanceHealth::Overdue),
    ("DOWN", InstanceHealth::Down),
    ("CRASHED", InstanceHealth::Crashed),
    ("NOT_SERVING", InstanceHealth::NotServing),
    ("OUT_OF_SERVICE", InstanceHealth::OutOfService),
    ("STARTING", InstanceHealth::Starting),
    ("UNKNOWN", InstanceHealth::Unknown),
];

fn health(name: &str) -> Option<InstanceHealth> {
    HEALTH_NAMES.iter().find(|(known, _)| *known == name).map(|(_, health)| *health)
}

/// Whether the health state's name starts with `prefix`. Accepts both `out-of` and `out_of`.
fn health_name_starts_with(health: InstanceHealth, prefix: &str) -> bool {
    let prefix = prefix.replace('-', "_").to_uppercase();
    HEALTH_NAMES.iter().any(|(name, candidate)| *candidate == health && name.starts_with(&prefix))
}

impl SearchTerm {
    fn new(text: &str) -> Self {
        match text.split_once('=') {
            Some((name, value)) if !name.is_empty() => Self::Pair(name.to_owned(), value.to_owned()),
            _ => Self::Word(text.to_owned()),
        }
    }

    fn matches(&self, scanned: &ScannedInstance<'_>) -> bool {
        let summary = &scanned.summary;
        match self {
            Self::Word(word) => {
                let vip = summary.vip_address.unwrap_or_default();
                let zone = summary.zone.unwrap_or_default();
                let texts = [
                    scanned.app.as_str(),
                    scanned.id.as_str(),
                    summary.host_name,
                    summary.ip_addr,
                    vip,
                    zone,
                ];
                texts.into_iter().any(|text| contains_word(text, word))
                    || summary.metadata().any(|(name, value)| value_contains_word(name, value, word))
                    || word.rsplit_once(':').is_some_and(|(host, port)| has_address(scanned, host, port))
            }
            Self::Pair(name, value) => {
                let has_prefix = |text: &str| lowercase(text).starts_with(value);
                let matches_builtin_field = match name.as_str() {
                    "zone" => return has_prefix(summary.zone.unwrap_or_default()),
                    "status" => health_name_starts_with(scanned.health, value),
                    "app" => has_prefix(scanned.app.as_str()),
                    "host" => has_prefix(summary.host_name) || has_prefix(summary.ip_addr),
                    _ => false,
                };
                matches_builtin_field
                    || summary.metadata().any(|(key, actual)| {
                        lowercase(key) == *name && has_prefix(&redact_value(key, actual))
                    })
            }
        }
    }
}

fn lowercase(text: &str) -> Cow<'_, str> {
    // A fold without short-circuiting is auto-vectorized.
    let is_lowercase =
        text.bytes().fold(true, |all, byte| all & byte.is_ascii() & !byte.is_ascii_uppercase());
    if is_lowercase { Cow::Borrowed(text) } else { Cow::Owned(text.to_lowercase()) }
}

/// `word` is lowercase.
fn contains_word(text: &str, word: &str) -> bool {
    let may_match = text.len() >= word.len() || !text.is_ascii();
    may_match && lowercase(text).contains(word)
}

/// Searches the value as it is displayed, so that a search cannot reveal a secret. Redaction is slow, and adds only
/// asterisks, so it is skipped for a value that cannot match.
fn value_contains_word(name: &str, value: &str, word: &str) -> bool {
    let may_match = contains_word(value, word) || word.contains('*');
    may_match && contains_word(&redact_value(name, value), word)
}

/// Matches an address while it is typed, so the port may be incomplete.
fn has_address(scanned: &ScannedInstance<'_>, host: &str, port: &str) -> bool {
    let summary = &scanned.summary;
    let host = host.trim_matches(['[', ']']);
    [summary.host_name, summary.ip_addr].iter().any(|own| lowercase(own).ends_with(host))
        && [summary.port, summary.secure_port].iter().flatten().any(|own| own.to_string().starts_with(port))
}
