//! Query parameters of the instance list.

use rs_registry_core::registry::AppName;

use super::Sort;
use crate::health::scan::{InstanceHealth, ScannedInstance};

pub const MAX_LIMIT: usize = 200;
const DEFAULT_LIMIT: usize = 50;
pub(super) const MAX_TEXT_BYTES: usize = 256;
const PARAMETERS: &str =
    "q, app, status, zone, host, version, overridden, lanes, meta.NAME, sort, order, offset or limit";

/// Filters, sort order and pagination for the instance list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Query {
    /// All terms must match.
    terms: Vec<Term>,
    pub(super) app: Option<String>,
    /// Any of these may match. Empty disables the filter.
    standings: Vec<InstanceHealth>,
    zone: Option<String>,
    /// An exact host name or IP address, lowercased.
    host: Option<String>,
    overridden: Option<bool>,
    includes_lanes: bool,
    /// Required metadata pairs. An empty value also matches a missing key.
    metadata: Vec<(String, String)>,
    pub(super) sort: Sort,
    pub(super) is_descending: bool,
    pub(super) offset: usize,
    pub(super) limit: usize,
}

/// A lowercased search term.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Term {
    /// Matches a substring of the instance's names, addresses or metadata values.
    Word(String),
    /// `version=3.4`: matches a prefix of a metadata value, or of `app`, `host`, `zone` or `status`.
    Pair(String, String),
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadQuery {
    #[error("unknown parameter {name:?}: use {known}")]
    Unknown { name: String, known: &'static str },
    #[error("{name} must be {wanted}")]
    Value { name: &'static str, wanted: &'static str },
}

impl Default for Query {
    fn default() -> Self {
        Self {
            terms: Vec::new(),
            app: None,
            standings: Vec::new(),
            zone: None,
            host: None,
            overridden: None,
            includes_lanes: true,
            metadata: Vec::new(),
            sort: Sort::Application,
            is_descending: false,
            offset: 0,
            limit: DEFAULT_LIMIT,
        }
    }
}

impl Query {
    pub fn parse(parameters: impl IntoIterator<Item = (String, String)>) -> Result<Self, BadQuery> {
        let mut query = Self::default();
        for (name, value) in parameters {
            query.set(name, value)?;
        }
        Ok(query)
    }

    fn set(&mut self, name: String, value: String) -> Result<(), BadQuery> {
        let bad = |name, wanted| BadQuery::Value { name, wanted };
        match name.as_str() {
            "q" if value.len() > MAX_TEXT_BYTES => return Err(bad("q", "at most 256 bytes long")),
            "q" => self.terms = value.to_lowercase().split_whitespace().map(Term::new).collect(),
            "app" => self.app = Some(value.to_uppercase()),
            "status" => {
                for name in value.split(',') {
                    let standing =
                        standing(name).ok_or_else(|| bad("status", "a status, such as UP or SILENT"))?;
                    self.standings.push(standing);
                }
            }
            "zone" => self.zone = Some(value),
            "host" => self.host = Some(value.to_lowercase()),
            "version" => self.metadata.push(("version".to_owned(), value)),
            "overridden" => {
                self.overridden = match value.as_str() {
                    "yes" => Some(true),
                    "no" => Some(false),
                    _ => return Err(bad("overridden", "yes or no")),
                }
            }
            "lanes" => {
                self.includes_lanes = match value.as_str() {
                    "yes" => true,
                    "no" => false,
                    _ => return Err(bad("lanes", "yes or no")),
                }
            }
            "sort" => self.sort = Sort::parse(&value).ok_or_else(|| bad("sort", Sort::WANTED))?,
            "order" => {
                self.is_descending = match value.as_str() {
                    "asc" => false,
                    "desc" => true,
                    _ => return Err(bad("order", "asc or desc")),
                }
            }
            "offset" => self.offset = value.parse().map_err(|_| bad("offset", "a number"))?,
            "limit" => {
                let limit = value.parse().ok().filter(|limit| (1..=MAX_LIMIT).contains(limit));
                self.limit = limit.ok_or_else(|| bad("limit", "a number from 1 to 200"))?;
            }
            _ => match name.strip_prefix("meta.") {
                Some(of) if !of.is_empty() => self.metadata.push((of.to_owned(), value)),
                _ => return Err(BadQuery::Unknown { name, known: PARAMETERS }),
            },
        }
        Ok(())
    }

    /// Whether `app` would be hidden if it is a lane. A lane named in the query is always listed.
    pub(super) fn hides_lane(&self, app: &AppName) -> bool {
        !self.includes_lanes && self.app.as_deref() != Some(app.as_str())
    }

    pub(super) fn wants(&self, scanned: &ScannedInstance<'_>) -> bool {
        let summary = &scanned.summary;
        self.app.as_deref().is_none_or(|app| scanned.app.as_str() == app)
            && (self.standings.is_empty() || self.standings.contains(&scanned.health))
            && self.zone.as_ref().is_none_or(|zone| summary.zone.as_deref().unwrap_or_default() == zone)
            && self.host.as_ref().is_none_or(|host| {
                [&summary.host_name, &summary.ip_addr].iter().any(|name| name.to_lowercase() == *host)
            })
            && self.overridden.is_none_or(|is| scanned.instance.registration().overridden.is_some() == is)
            && self.metadata.iter().all(|(name, value)| summary.value(name).unwrap_or_default() == value)
            && self.terms.iter().all(|term| term.matches(scanned))
    }
}

/// Values of the `status` parameter: the Eureka statuses plus `SILENT`.
const STANDINGS: [(&str, InstanceHealth); 6] = [
    ("UP", InstanceHealth::Up),
    ("SILENT", InstanceHealth::Overdue),
    ("DOWN", InstanceHealth::Down),
    ("OUT_OF_SERVICE", InstanceHealth::OutOfService),
    ("STARTING", InstanceHealth::Starting),
    ("UNKNOWN", InstanceHealth::Unknown),
];

fn standing(name: &str) -> Option<InstanceHealth> {
    STANDINGS.iter().find(|(known, _)| *known == name).map(|(_, standing)| *standing)
}

/// Whether the health state's name starts with `prefix`. Accepts both `out-of` and `out_of`.
fn is_called(standing: InstanceHealth, begin: &str) -> bool {
    let begin = begin.replace('-', "_").to_uppercase();
    STANDINGS.iter().any(|(name, known)| *known == standing && name.starts_with(&begin))
}

impl Term {
    fn new(text: &str) -> Self {
        match text.split_once('=') {
            Some((name, value)) if !name.is_empty() => Self::Pair(name.to_owned(), value.to_owned()),
            _ => Self::Word(text.to_owned()),
        }
    }

    fn matches(&self, scanned: &ScannedInstance<'_>) -> bool {
        let summary = &scanned.summary;
        let metadata = || summary.metadata.iter();
        match self {
            Self::Word(word) => {
                let vip = summary.vip_address.as_deref().unwrap_or_default();
                let zone = summary.zone.as_deref().unwrap_or_default();
                let texts = [
                    scanned.app.as_str(),
                    scanned.id.as_str(),
                    &summary.host_name,
                    &summary.ip_addr,
                    vip,
                    zone,
                ];
                let values = metadata().map(|(_, value)| value.as_str());
                texts.into_iter().chain(values).any(|text| text.to_lowercase().contains(word))
            }
            Self::Pair(name, value) => {
                let begins = |text: &str| text.to_lowercase().starts_with(value);
                let is_own = match name.as_str() {
                    "zone" => return begins(summary.zone.as_deref().unwrap_or_default()),
                    "status" => is_called(scanned.health, value),
                    "app" => begins(scanned.app.as_str()),
                    "host" => begins(&summary.host_name) || begins(&summary.ip_addr),
                    _ => false,
                };
                is_own || metadata().any(|(known, of)| known.to_lowercase() == *name && begins(of))
            }
        }
    }
}
