//! Alert types.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

use rs_registry_core::registry::{APPLICATION_LABEL, Author, Notification, Severity, redact_text};
use xxhash_rust::xxh3::xxh3_64;

pub(crate) const MAX_KEY_BYTES: usize = 400;
/// Size limit for each text and label in a notification, because notifications are replicated.
const MAX_TEXT_BYTES: usize = 1024;
/// Keeps a next step within [`MAX_TEXT_BYTES`], so that no command is cut off.
const MAX_ARGUMENT_BYTES: usize = 200;
const MAX_LISTED_HOSTS: usize = 5;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Category {
    /// Concerns the registry's own nodes.
    Cluster,
    /// Reports missing healthy instances in a [`Scope`]. Only a recovery of instances resolves it.
    Availability,
    /// Any other condition of registered instances.
    Advisory,
}

macro_rules! alert_kinds {
    ($($(#[$doc:meta])* $kind:ident = ($name:literal, $category:ident, $rank:literal),)*) => {
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum AlertKind { $($(#[$doc])* $kind,)* }

        impl AlertKind {
            fn properties(self) -> (&'static str, Category, u16) {
                match self { $(Self::$kind => ($name, Category::$category, $rank),)* }
            }

            pub(super) fn from_name(name: &str) -> Option<Self> {
                match name { $($name => Some(Self::$kind),)* _ => None }
            }
        }
    };
}

// The name in the API and the metrics, the category, and the rank in a list of alerts of equal severity.
alert_kinds! {
    QuorumLost = ("quorum_lost", Cluster, 10),
    NodeNotReady = ("node_not_ready", Cluster, 20),
    DiskFailure = ("disk_failure", Cluster, 30),
    StateDiverged = ("state_diverged", Cluster, 40),
    NodeUnreachable = ("node_unreachable", Cluster, 50),
    LeaderFlapping = ("leader_flapping", Cluster, 60),
    CertificateExpiry = ("certificate_expiry", Cluster, 70),
    InvalidFile = ("invalid_file", Cluster, 73),
    ConfigDrift = ("config_drift", Cluster, 76),
    WebhookFailing = ("webhook_failing", Cluster, 80),
    EurekaPeerUnreachable = ("eureka_peer_unreachable", Cluster, 90),
    IdentityProviderUnreachable = ("identity_provider_unreachable", Cluster, 95),
    /// A node's warning that has no kind of its own.
    NodeWarning = ("node_warning", Cluster, 100),
    VersionSkew = ("version_skew", Cluster, 110),
    WriteDenied = ("write_denied", Cluster, 120),
    HeartbeatsLost = ("heartbeats_lost", Availability, 130),
    ZoneOutage = ("zone_outage", Availability, 140),
    HostOutage = ("host_outage", Availability, 150),
    ZoneOutOfService = ("zone_out_of_service", Advisory, 160),
    Outage = ("outage", Availability, 170),
    BelowMinimum = ("below_minimum", Availability, 180),
    Degraded = ("degraded", Availability, 190),
    SelfPreservation = ("self_preservation", Availability, 200),
    OutOfService = ("out_of_service", Availability, 210),
    Starting = ("starting", Availability, 220),
    HealthChecksFailing = ("health_checks_failing", Advisory, 225),
    Undiscoverable = ("undiscoverable", Advisory, 230),
    Override = ("override", Advisory, 240),
    InstancesExpired = ("instances_expired", Advisory, 250),
    Misconfigured = ("misconfigured", Advisory, 260),
    DuplicateId = ("duplicate_id", Advisory, 270),
    DuplicateAddress = ("duplicate_address", Advisory, 280),
}

impl AlertKind {
    pub fn as_str(self) -> &'static str {
        self.properties().0
    }

    pub(super) fn is_availability_alert(self) -> bool {
        self.properties().1 == Category::Availability
    }

    pub(super) fn rank(self) -> u16 {
        self.properties().2
    }
}

/// The instances that an availability alert is about, as a label name and value.
pub(super) type Scope<'a> = (&'static str, &'a str);
pub(super) const ALL_INSTANCES: Scope<'static> = ("", "");

/// `None` unless this is an availability alert.
pub(super) fn scope(it: &Notification) -> Option<Scope<'_>> {
    let mut labels = [APPLICATION_LABEL, "zone", "host"].into_iter();
    let labeled = labels.find_map(|name| Some((name, it.labels.get(name)?.as_str())));
    AlertKind::from_name(&it.kind)?.is_availability_alert().then(|| labeled.unwrap_or(ALL_INSTANCES))
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Alert {
    /// Identical on every node and stable for the alert's lifetime, even if its kind or severity changes.
    pub key: String,
    pub kind: AlertKind,
    pub severity: Severity,
    pub labels: BTreeMap<&'static str, String>,
    /// The application, zone, host or node, for display.
    pub subject: String,
    pub summary: String,
    pub description: String,
    /// Backticks enclose its commands, and occur nowhere else.
    pub next_step: String,
    /// This node's estimate of when the condition began. For display, use [`super::ActiveAlert`].
    pub observed_since_ms: i64,
    /// When the alert changes or ages out if nothing else happens.
    pub until_ms: Option<i64>,
    /// The author of the override that caused the alert. `reason` is the override's reason.
    pub who: Option<String>,
    pub reason: Option<String>,
    /// The number of recently expired instances covered by the alert.
    pub expired: usize,
    /// The number of registered instances that an operator can take out of service or return to service.
    pub affected: usize,
    /// This condition's key in version 0.3, if different. Acknowledgments stored under that key still apply.
    pub legacy_key: Option<String>,
    /// The instances that have not failed, if most of a degraded application has.
    pub(super) survivors: Option<usize>,
    /// Has no effect on an alert that is already recorded.
    pub(super) inhibition: Inhibition,
}

/// Whether a broader failure explains an alert or a failed instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Inhibition {
    None,
    /// That failure is clearing. The alert is listed, but not announced yet.
    Deferred,
    /// The alert is neither listed nor announced.
    Inhibited,
}

/// Builds an alert key from its subject. Keys that existed in version 0.3 keep their format.
pub(crate) fn key(prefix: &str, subject: impl Display) -> String {
    let key = format!("{prefix} {subject}");
    if key.len() <= MAX_KEY_BYTES {
        return key;
    }
    format!("{} {:016x}", truncated(&key, MAX_KEY_BYTES - 17), xxh3_64(key.as_bytes()))
}

/// The key of the record whose silence covers all alerts of an application.
pub(crate) fn application_silence_key(app: &str) -> String {
    key("all", app)
}

pub(crate) fn truncated(text: &str, max_bytes: usize) -> &str {
    let end = (0..=max_bytes.min(text.len())).rev().find(|end| text.is_char_boundary(*end));
    &text[..end.unwrap_or(0)]
}

/// "1 instance" or "3 instances".
pub(crate) fn plural(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// Joins the first few names and counts the rest, as in "a, b, c and 2 more".
pub(crate) fn abbreviated_list(names: impl ExactSizeIterator<Item = impl Display>) -> String {
    list_up_to(3, names)
}

pub(super) fn list_up_to(max_names: usize, names: impl ExactSizeIterator<Item = impl Display>) -> String {
    let more = names.len().saturating_sub(max_names);
    let listed = names.take(max_names).map(|name| name.to_string()).collect::<Vec<_>>().join(", ");
    if more == 0 { listed } else { format!("{listed} and {more} more") }
}

/// A sentence to append to a description, or nothing if there are no hosts.
pub(super) fn describe_hosts(hosts: &BTreeSet<&str>) -> String {
    match hosts.len() {
        0 => String::new(),
        1 => format!(" Host: {}.", list_up_to(1, hosts.iter())),
        _ => format!(" Hosts: {}.", list_up_to(MAX_LISTED_HOSTS, hosts.iter())),
    }
}

/// A name as an argument of a command in a next step, or else `placeholder`. Operators paste these commands into a
/// shell, and clients choose the names.
pub(super) fn argument<'a>(name: &'a str, placeholder: &'a str) -> &'a str {
    let is_word =
        name.starts_with(|first: char| first.is_ascii_alphanumeric()) && name.chars().all(is_shell_safe);
    if is_word && name.len() <= MAX_ARGUMENT_BYTES { name } else { placeholder }
}

pub(crate) fn is_shell_safe(character: char) -> bool {
    character.is_ascii_alphanumeric() || "-_.:=/".contains(character)
}

/// The arguments that select an instance in a command.
pub(super) fn instance_arguments(app: &str, id: &str) -> String {
    format!("{} {}", argument(app, "APP"), argument(id, "INSTANCE"))
}

impl Alert {
    /// The summary is `subject` followed by `predicate`, and the key consists of the kind and the subject.
    pub(super) fn new(
        kind: AlertKind,
        severity: Severity,
        subject: impl Into<String>,
        predicate: impl Display,
    ) -> Self {
        let subject = subject.into();
        Self {
            key: key(kind.as_str(), &subject),
            kind,
            severity,
            labels: BTreeMap::new(),
            summary: format!("{subject} {predicate}"),
            subject,
            description: String::new(),
            next_step: String::new(),
            observed_since_ms: i64::MAX,
            until_ms: None,
            who: None,
            reason: None,
            expired: 0,
            affected: 0,
            legacy_key: None,
            survivors: None,
            inhibition: Inhibition::None,
        }
    }

    pub(super) fn for_application(
        kind: AlertKind,
        severity: Severity,
        app: &str,
        predicate: impl Display,
    ) -> Self {
        Self::new(kind, severity, app, predicate).label(APPLICATION_LABEL, app)
    }

    pub(super) fn keyed(self, prefix: &str) -> Self {
        Self { key: key(prefix, &self.subject), ..self }
    }

    pub(super) fn label(mut self, name: &'static str, value: impl Display) -> Self {
        self.labels.insert(name, value.to_string());
        self
    }

    pub(super) fn explain(self, description: impl Into<String>, next_step: impl Into<String>) -> Self {
        Self { description: description.into(), next_step: next_step.into(), ..self }
    }

    pub(super) fn since(self, since_ms: Option<i64>) -> Self {
        Self { observed_since_ms: since_ms.unwrap_or(i64::MAX), ..self }
    }

    pub(super) fn by(self, author: Option<&Author>) -> Self {
        let text = |text: &str| (!text.is_empty()).then(|| text.to_owned());
        Self {
            who: author.and_then(|it| text(&it.user)),
            reason: author.and_then(|it| text(&redact_text(&it.reason))),
            ..self
        }
    }

    /// The keys under which the alert may be recorded, the current one first.
    pub(super) fn keys(&self) -> impl Iterator<Item = &str> {
        std::iter::once(self.key.as_str()).chain(self.legacy_key.as_deref())
    }

    pub fn application(&self) -> Option<&str> {
        self.labels.get(APPLICATION_LABEL).map(String::as_str)
    }

    pub(super) fn notification(&self, since_ms: i64) -> Notification {
        let bounded = |text: &str| truncated(text, MAX_TEXT_BYTES).to_owned();
        Notification {
            kind: self.kind.as_str().to_owned(),
            severity: self.severity,
            labels: self.labels.iter().map(|(name, value)| ((*name).to_owned(), bounded(value))).collect(),
            since_ms,
            summary: bounded(&self.summary),
            description: bounded(&self.description),
            next_step: bounded(&self.next_step),
        }
    }
}
