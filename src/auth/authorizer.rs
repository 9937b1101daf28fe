//! The single place that authorizes writes, based on application names and VIPs.

use std::collections::HashMap;
use std::fmt;
use std::net::IpAddr;
use std::sync::{Arc, PoisonError, RwLock};

use rs_registry_support::input::{NamePattern, printable};
use rs_registry_support::metrics::Metrics;
use rs_registry_support::runtime::WallClock;
use serde::de::{Deserialize, Deserializer, Error};

use super::denied_writes::{DeniedWrite, DeniedWriteTracker};
use super::{Principal, Role, join_truncated};

/// A write to be authorized.
#[derive(Debug, Clone)]
pub enum WriteIntent<'w> {
    /// Acknowledges or silences an alert that is not about a single application.
    SharedAlert,
    /// Registers an instance under an application and these VIPs.
    Register { application: &'w str, vips: Vec<&'w str> },
    /// Modifies already registered instances of these applications.
    Change { applications: Vec<&'w str> },
}

/// The part of a write that falls outside the principal's scope.
struct ScopeViolation {
    action: String,
    application: String,
    /// The applications or VIPs that the principal has no permission for.
    names: String,
    is_vip: bool,
}

/// An authorization failure. The message includes the cause and the fix.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Forbidden(String);

pub struct WriteAuthorizer {
    metrics: Arc<Metrics>,
    clock: WallClock,
    denied: DeniedWriteTracker,
}

impl WriteAuthorizer {
    pub fn new(metrics: Arc<Metrics>, clock: WallClock) -> Self {
        Self { metrics, clock, denied: DeniedWriteTracker::default() }
    }

    /// Authorizes a write. Violations are counted, logged and recorded, and are an error unless the auth file
    /// sets `rights = "log"`.
    pub fn check(
        &self,
        principal: &Principal,
        from: Option<IpAddr>,
        write: &WriteIntent<'_>,
    ) -> Result<(), Forbidden> {
        let Some(scope) = &principal.scope else {
            return Ok(());
        };
        let Some(ScopeViolation { action, application, names, is_vip }) =
            write.out_of_scope(&scope.applications)
        else {
            return Ok(());
        };
        let counts = &self.metrics.denied_writes;
        match (scope.is_enforced, is_vip) {
            (false, _) => &counts.log_only,
            (true, true) => &counts.vip,
            (true, false) => &counts.application,
        }
        .inc();
        let may_write = scope.applications.to_string();
        let reason = printable(&format!("{principal} may not {action}; it may write {may_write}"));
        let forbidden = Forbidden(format!(
            "{reason}. Use an allowed name, or ask the registry operator to add {} to the applications of \
             {principal} in auth_file",
            printable(&names)
        ));
        self.record_denial(principal, from, application, may_write, reason, scope.is_enforced);
        if scope.is_enforced { Err(forbidden) } else { Ok(()) }
    }

    /// Records and denies a request that requires a higher role. `application` is empty if the request has
    /// none.
    pub fn deny_for_role(
        &self,
        principal: &Principal,
        from: IpAddr,
        needed: Role,
        application: String,
    ) -> Forbidden {
        self.metrics.denied_writes.role.inc();
        let (has, needs) = (principal.role.as_str(), needed.as_str());
        let reason = format!("{principal} has the {has} role, but this requires the {needs} role");
        let forbidden = Forbidden(format!(
            "{reason}. Use other credentials, or ask the registry operator to grant that role in auth_file"
        ));
        let may_write = match &principal.scope {
            Some(scope) => scope.applications.to_string(),
            None if principal.role < Role::Write => "nothing".to_owned(),
            None => "*".to_owned(),
        };
        self.record_denial(principal, Some(from), application, may_write, reason, true);
        forbidden
    }

    /// Writes denied in the last ten minutes, most recent first: one entry per user and application, up to
    /// 200.
    pub fn recent_denials(&self) -> Vec<DeniedWrite> {
        self.denied.recent()
    }

    fn record_denial(
        &self,
        principal: &Principal,
        from: Option<IpAddr>,
        application: String,
        may_write: String,
        reason: String,
        is_enforced: bool,
    ) {
        let now_ms = self.clock.epoch_ms();
        self.denied.record(DeniedWrite {
            who: principal.to_string(),
            application,
            from,
            may_write,
            reason,
            is_enforced,
            first_ms: now_ms,
            last_ms: now_ms,
            count: 1,
        });
    }
}

impl WriteIntent<'_> {
    fn out_of_scope(&self, allowed: &AllowedApplications) -> Option<ScopeViolation> {
        let out_of_scope = |names: &[&str]| {
            let names: Vec<&str> = names.iter().copied().filter(|name| !allowed.contains(name)).collect();
            (!names.is_empty()).then(|| join_truncated(&names))
        };
        match self {
            Self::SharedAlert => {
                let action = "change an alert that concerns all applications".to_owned();
                Some(ScopeViolation {
                    action,
                    application: String::new(),
                    names: out_of_scope(&["*"])?,
                    is_vip: false,
                })
            }
            Self::Register { application, vips } => {
                let (names, is_vip) = match out_of_scope(&[application]) {
                    Some(names) => (names, false),
                    None => (out_of_scope(vips)?, true),
                };
                let vip_suffix = if is_vip { format!(" with the VIP {names}") } else { String::new() };
                let action = format!("register {application}{vip_suffix}");
                Some(ScopeViolation { action, application: (*application).to_owned(), names, is_vip })
            }
            Self::Change { applications } => {
                let names = out_of_scope(applications)?;
                let action = format!("change {names}");
                Some(ScopeViolation { action, application: names.clone(), names, is_vip: false })
            }
        }
    }
}

const MAX_PATTERNS: usize = 100;
/// Size limit of the match cache. Most clients write to one application and renew it repeatedly.
const MAX_CACHED_NAMES: usize = 100;

/// The applications that a user or token may write to, as patterns from the auth file.
#[derive(Debug)]
pub(crate) struct AllowedApplications {
    patterns: Box<[NamePattern]>,
    /// Match cache by name. Nearly every renewal is checked, and matching 100 patterns is 40 times slower.
    cache: RwLock<HashMap<Box<str>, bool>>,
}

impl AllowedApplications {
    /// Whether an application or VIP name matches any pattern. Surrounding whitespace is ignored, as it is in
    /// lookups.
    pub(crate) fn contains(&self, name: &str) -> bool {
        if let Some(matches) = self.cache.read().unwrap_or_else(PoisonError::into_inner).get(name) {
            return *matches;
        }
        let matches = NamePattern::any_matches(&self.patterns, name.trim());
        let mut cache = self.cache.write().unwrap_or_else(PoisonError::into_inner);
        if cache.len() < MAX_CACHED_NAMES {
            cache.insert(name.into(), matches);
        }
        matches
    }

    pub(super) fn union<'a>(all: impl Iterator<Item = &'a Self>) -> Self {
        Self { patterns: all.flat_map(|it| it.patterns.iter().cloned()).collect(), cache: RwLock::default() }
    }

    pub(super) fn patterns(&self) -> Vec<String> {
        self.patterns.iter().map(ToString::to_string).collect()
    }

    fn from_patterns(texts: &[String]) -> Result<Self, String> {
        let names = texts.iter().flat_map(|text| text.split(',')).map(str::trim);
        let patterns: Box<[NamePattern]> =
            names.filter(|name| !name.is_empty()).filter_map(|name| name.parse().ok()).collect();
        match patterns.len() {
            0 => Err("no applications are listed; omit this line to allow all, or use the read role to \
                 allow none"
                .to_owned()),
            1..=MAX_PATTERNS => Ok(Self { patterns, cache: RwLock::default() }),
            count => Err(format!(
                "{count} names exceed the limit of {MAX_PATTERNS}; use * as a wildcard, as in ORDERS-*"
            )),
        }
    }
}

/// Accepts an array of strings or a single comma-separated string.
impl<'de> Deserialize<'de> for AllowedApplications {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let texts = match toml::Value::deserialize(deserializer)? {
            toml::Value::String(text) => Some(vec![text]),
            toml::Value::Array(items) => {
                let texts = items.into_iter().map(|item| match item {
                    toml::Value::String(text) => Some(text),
                    _ => None,
                });
                texts.collect()
            }
            _ => None,
        };
        let texts = texts.ok_or_else(|| {
            D::Error::custom("expected quoted names: applications = [\"ORDERS\", \"ORDERS-*\"]")
        })?;
        Self::from_patterns(&texts).map_err(D::Error::custom)
    }
}

impl fmt::Display for AllowedApplications {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&join_truncated(&self.patterns))
    }
}

#[cfg(test)]
impl AllowedApplications {
    pub(crate) fn named(names: &[&str]) -> Self {
        Self::from_patterns(&names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>()).expect("names")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::auth::WriteScope;

    const FROM: Option<IpAddr> = Some(IpAddr::V4(std::net::Ipv4Addr::LOCALHOST));

    fn authorizer() -> WriteAuthorizer {
        WriteAuthorizer::new(Arc::default(), WallClock::new(|| 1_700_000_000_000))
    }

    fn developers(is_enforced: bool) -> Principal {
        let scope =
            WriteScope { applications: AllowedApplications::named(&["DEV-*", "TEST"]).into(), is_enforced };
        Principal { scope: Some(scope), ..Principal::for_user("developers", Role::Write) }
    }

    fn register<'w>(application: &'w str, vips: &[&'w str]) -> WriteIntent<'w> {
        WriteIntent::Register { application, vips: vips.to_vec() }
    }

    #[test]
    fn application_and_every_vip_must_be_allowed() {
        let (authorizer, principal) = (authorizer(), developers(true));
        let denied = |write: &WriteIntent<'_>| {
            authorizer.check(&principal, FROM, write).err().map(|error| error.to_string())
        };
        assert_eq!(denied(&register("DEV-1", &["dev-1", "test"])), None);
        assert_eq!(denied(&WriteIntent::Change { applications: vec!["DEV-1", "TEST"] }), None);
        for (write, reason) in [
            (
                register("ORDERS", &["dev-1"]),
                "user developers may not register ORDERS; it may write DEV-*, TEST. ",
            ),
            (register("DEV-1", &["dev-1", "orders"]), "may not register DEV-1 with the VIP orders; "),
            (register("OR\u{1b}[2J", &[]), "may not register OR\u{fffd}[2J; "),
            (
                WriteIntent::Change { applications: vec!["CART", "TEST", "ORDERS"] },
                "may not change CART, ORDERS; ",
            ),
        ] {
            let message = denied(&write).expect("write should be denied");
            assert!(message.contains(reason) && message.contains("auth_file"), "{message}");
        }
        let unrestricted = Principal::for_user("apps", Role::Write);
        assert_eq!(authorizer.check(&unrestricted, FROM, &register("ORDERS", &["cart"])), Ok(()));
        let counts = &authorizer.metrics.denied_writes;
        assert_eq!((counts.application.get(), counts.vip.get(), counts.log_only.get()), (3, 1, 0));
    }

    #[test]
    fn log_only_mode_allows_and_records_violations() {
        let authorizer = authorizer();
        assert_eq!(authorizer.check(&developers(false), FROM, &register("ORDERS", &[])), Ok(()));
        assert_eq!(authorizer.metrics.denied_writes.log_only.get(), 1);
        let denied = &authorizer.recent_denials()[0];
        assert_eq!((&*denied.who, &*denied.application), ("user developers", "ORDERS"));
        assert!(!denied.is_enforced && denied.from == FROM && denied.may_write == "DEV-*, TEST");
    }

    #[test]
    fn insufficient_role_error_names_both_roles() {
        let authorizer = authorizer();
        let reader = Principal::for_user("eve", Role::Read);
        let message =
            authorizer.deny_for_role(&reader, FROM.expect("FROM is set"), Role::Write, "ORDERS".to_owned());
        assert!(
            message.to_string().starts_with("user eve has the read role, but this requires the write role. ")
        );
        assert_eq!(authorizer.recent_denials()[0].may_write, "nothing");
    }

    #[test]
    fn matching_ignores_case_and_whitespace() {
        let applications = AllowedApplications::named(&[" orders", "Orders-*, *-LANE-*", ""]);
        for name in ["ORDERS", "orders", " orders ", "ORDERS-EU", "ORDERS-A/B", "CART-LANE-7"] {
            assert!(applications.contains(name) && applications.contains(name), "{name}");
        }
        for name in ["", "ORDERS2", "MY-ORDERS", "ORDERS,CART", "CART-LANE"] {
            assert!(!applications.contains(name), "{name}");
        }
        assert_eq!(applications.to_string(), "ORDERS, ORDERS-*, *-LANE-*");
        assert!(AllowedApplications::named(&["*"]).contains("anything"));
    }

    #[test]
    fn match_results_are_cached() {
        let mut applications = AllowedApplications::named(&["ORDERS-*"]);
        assert!(applications.contains("ORDERS-1") && !applications.contains("CART"));
        applications.patterns = AllowedApplications::named(&["CART", "MENU"]).patterns;
        assert!(applications.contains("ORDERS-1") && !applications.contains("CART"));
        assert!(applications.contains("MENU"));
    }

    #[test]
    fn match_cache_is_bounded() {
        let applications = AllowedApplications::named(&["*"]);
        assert!((0..3 * MAX_CACHED_NAMES).all(|number| applications.contains(&number.to_string())));
        assert_eq!(applications.cache.read().expect("lock poisoned").len(), MAX_CACHED_NAMES);
    }
}
