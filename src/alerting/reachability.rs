//! Reports what clients get when they look up an application, and which instances they cannot reach.

use std::collections::{BTreeMap, BTreeSet};

use rs_registry_api::applications::{LookupName, ReachabilityWarning};
use rs_registry_api::instances::InstanceHealth;
use rs_registry_core::registry::InstanceSummary;

use super::scan::ScannedInstance;

/// Maximum number of instance IDs listed in a warning.
const MAX_LISTED_INSTANCES: usize = 20;
/// Bounds the list of lookup names, because every instance can have its own VIPs.
const MAX_LOOKUP_NAMES: usize = 100;
/// Maximum number of other applications listed for a shared VIP.
const MAX_SHARING_APPLICATIONS: usize = 100;

/// Whether an instance is reachable only from its own host. This is fine if all instances are local.
pub(crate) fn is_local(summary: &InstanceSummary<'_>) -> bool {
    let host = summary.host_name;
    host.eq_ignore_ascii_case("localhost")
        || host.starts_with("127.")
        || matches!(host, "::1" | "0.0.0.0" | "")
}

/// Splits a VIP address into distinct lowercase names. Clients compare them case-insensitively.
fn names(address: Option<&str>) -> BTreeSet<String> {
    let names = address.unwrap_or_default().split(',').map(|name| name.trim().to_lowercase());
    names.filter(|name| !name.is_empty()).collect()
}

/// The runs of adjacent instances that have the same VIP address, with its [`names`]. There is usually only one.
fn by_vip_address<'s, 'v>(
    instances: &'s [&'v ScannedInstance<'v>],
) -> impl Iterator<Item = (BTreeSet<String>, &'s [&'v ScannedInstance<'v>])> {
    let runs = instances.chunk_by(|one, other| one.summary.vip_address == other.summary.vip_address);
    runs.map(|run| (names(run[0].summary.vip_address), run))
}

/// Checks the instances of one application for likely misconfigurations.
pub(crate) fn warnings(
    app: &str,
    scanned: &[ScannedInstance<'_>],
    is_distributed: bool,
) -> Vec<ReachabilityWarning> {
    let routable: Vec<&ScannedInstance<'_>> =
        scanned.iter().filter(|scanned| scanned.health.is_called()).collect();
    let mut warnings = Vec::new();
    let mut add_warning = |ids: Vec<&ScannedInstance<'_>>, is_missed: bool, text: &dyn Fn(&str) -> String| {
        if !ids.is_empty() {
            let number = format!("{} of {}", ids.len(), routable.len());
            let more_ids = ids.len().saturating_sub(MAX_LISTED_INSTANCES);
            let ids = ids.iter().take(MAX_LISTED_INSTANCES).map(|scanned| scanned.id.to_string()).collect();
            warnings.push(ReachabilityWarning { text: text(&number), ids, more_ids, is_missed });
        }
    };
    let name = app.to_lowercase();
    if let Some(expected) = expected_vip(&routable, &name) {
        let lacking = by_vip_address(&routable).filter(|(names, _)| !names.contains(&expected));
        let lacking: Vec<&ScannedInstance<'_>> = lacking.flat_map(|(_, run)| run).copied().collect();
        let other =
            lacking.iter().find_map(|scanned| scanned.summary.vip_address.filter(|vip| !vip.is_empty()));
        // A VIP of its own is deliberate, as for a blue/green standby.
        let is_missed = lacking
            .iter()
            .any(|scanned| names(scanned.summary.vip_address).iter().all(|vip| is_misspelled(vip, &name)));
        add_warning(lacking, is_missed, &|number| match &other {
            Some(other) => {
                format!("Lookups of VIP {expected} miss {number} instances, which use VIP {other}.")
            }
            None => format!("Lookups of VIP {expected} miss {number} instances, which have no VIP."),
        });
        if is_misspelled(&expected, &name) {
            add_warning(routable.clone(), true, &|_| {
                format!("Lookups of {name} return no instances: the VIP is {expected}. Is it misspelled?")
            });
        }
    }
    let has_no_port = |scanned: &&&ScannedInstance<'_>| scanned.summary.usable_port().is_none();
    add_warning(routable.iter().filter(has_no_port).copied().collect(), true, &|number| {
        format!("Callers cannot use {number} instances: the port is disabled or invalid.")
    });
    if is_distributed {
        add_warning(
            routable.iter().filter(|scanned| is_local(&scanned.summary)).copied().collect(),
            true,
            &|number| format!("Other hosts cannot call {number} instances: they registered as localhost."),
        );
    }
    let unknown = scanned.iter().filter(|scanned| scanned.health == InstanceHealth::Unknown).collect();
    add_warning(unknown, false, &|_| "Some instances have status UNKNOWN, so callers skip them.".to_owned());
    warnings
}

/// Returns the VIP shared by a majority of instances. Without a majority, returns the application name if
/// some instances use it and others misspell it.
fn expected_vip(routable: &[&ScannedInstance<'_>], app: &str) -> Option<String> {
    let mut counts: BTreeMap<String, usize> = BTreeMap::new();
    for (names, run) in by_vip_address(routable) {
        for name in names {
            *counts.entry(name).or_default() += run.len();
        }
    }
    let is_name_misspelled = counts.contains_key(app) && counts.keys().any(|vip| is_misspelled(vip, app));
    let (vip, count) = counts.into_iter().max_by_key(|(_, count)| *count)?;
    if count * 2 > routable.len() { Some(vip) } else { is_name_misspelled.then(|| app.to_owned()) }
}

/// Whether a VIP is one edit away from the application name. Digits and suffixes such as `-b` are deliberate.
fn is_misspelled(vip: &str, app: &str) -> bool {
    let letters = |text: &str| text.chars().filter(|letter| letter.is_alphabetic()).collect::<String>();
    let has_suffix = vip.strip_prefix(app).is_some_and(|rest| !rest.starts_with(char::is_alphabetic));
    let (vip, app) = (letters(vip), letters(app));
    !has_suffix && vip != app && app.chars().count() >= 4 && is_one_edit_apart(&vip, &app)
}

/// Whether the strings differ by one substitution, insertion, deletion or adjacent transposition.
fn is_one_edit_apart(one: &str, other: &str) -> bool {
    let (one, other): (Vec<char>, Vec<char>) = (one.chars().collect(), other.chars().collect());
    let common_prefix = one.iter().zip(&other).take_while(|(one, other)| one == other).count();
    let (one, other) = (&one[common_prefix..], &other[common_prefix..]);
    let common_suffix =
        one.iter().rev().zip(other.iter().rev()).take_while(|(one, other)| one == other).count();
    let (one, other) = (&one[..one.len() - common_suffix], &other[..other.len() - common_suffix]);
    match (one, other) {
        ([_], [_] | []) | ([], [_]) => true,
        ([a, b], [c, d]) => a == d && b == c,
        _ => false,
    }
}

/// Counts the routable instances behind each lookup name of an application.
pub(crate) struct LookupNameCounter<'a> {
    app: &'a str,
    by_name: LookupName,
    vips: BTreeMap<String, LookupName>,
    secure_vips: BTreeMap<String, LookupName>,
}

impl<'a> LookupNameCounter<'a> {
    /// Collects the application's lookup names from its instances.
    pub(crate) fn of<'s, 'v: 's>(
        app: &'a str,
        instances: impl IntoIterator<Item = &'s ScannedInstance<'v>>,
    ) -> Self {
        let new = |by: &str, name: &str| LookupName {
            by: by.to_owned(),
            name: name.to_owned(),
            ..LookupName::default()
        };
        // Spring Cloud uses the application name as the VIP.
        let default_vip = app.to_lowercase();
        let mut vips = BTreeMap::from([(default_vip.clone(), new("vip", &default_vip))]);
        let mut secure_vips = BTreeMap::new();
        let mut previous_addresses = None;
        for scanned in instances {
            let addresses = Some((scanned.summary.vip_address, scanned.summary.secure_vip_address));
            if std::mem::replace(&mut previous_addresses, addresses) == addresses {
                continue;
            }
            for name in names(scanned.summary.vip_address) {
                vips.entry(name).or_insert_with_key(|name| new("vip", name));
            }
            for name in names(scanned.summary.secure_vip_address) {
                secure_vips.entry(name).or_insert_with_key(|name| new("secure_vip", name));
            }
        }
        Self { app, by_name: new("application", app), vips, secure_vips }
    }

    /// The plain and secure VIPs.
    pub(crate) fn vips(&self) -> impl Iterator<Item = &str> {
        self.vips.keys().chain(self.secure_vips.keys()).map(String::as_str)
    }

    /// Adds an instance to the counts. Call this for every instance of the application or with one of its VIPs.
    pub(crate) fn count(&mut self, scanned: &ScannedInstance<'_>) {
        if !scanned.health.is_called() {
            return;
        }
        let is_same_app = scanned.app.as_str() == self.app;
        self.by_name.called += usize::from(is_same_app);
        let vip_address = scanned.summary.vip_address;
        let secure_vip_address = scanned.summary.secure_vip_address;
        for (lookup_names, address) in
            [(&mut self.vips, vip_address), (&mut self.secure_vips, secure_vip_address)]
        {
            for name in names(address) {
                let Some(lookup_names) = lookup_names.get_mut(&name) else { continue };
                lookup_names.called += 1;
                if is_same_app || lookup_names.others.contains(scanned.app.as_str()) {
                    continue;
                }
                if lookup_names.others.len() < MAX_SHARING_APPLICATIONS {
                    lookup_names.others.insert(scanned.app.to_string());
                } else {
                    lookup_names.has_more_others = true;
                }
            }
        }
    }

    /// Returns up to [`MAX_LOOKUP_NAMES`] names and the number omitted.
    pub(crate) fn finish(self) -> (Vec<LookupName>, usize) {
        let count = 1 + self.vips.len() + self.secure_vips.len();
        let Self { app, by_name, mut vips, secure_vips } = self;
        let default_vip = vips.remove(&app.to_lowercase());
        let others = default_vip.into_iter().chain(vips.into_values()).chain(secure_vips.into_values());
        let lookup_names: Vec<LookupName> =
            std::iter::once(by_name).chain(others).take(MAX_LOOKUP_NAMES).collect();
        let more = count - lookup_names.len();
        (lookup_names, more)
    }
}

#[cfg(test)]
mod tests {
    use rs_registry_core::registry::{Instance, Origin, Registry, Status};
    use rs_registry_core::view::View;
    use rs_registry_testkit::arbitrary::{key_of, plain_instance};

    use super::*;
    use crate::alerting::scan::scan;
    use crate::leases::timeline::HealthClock;

    #[test]
    fn single_edit_counts_as_misspelling() {
        for (vip, expected_misspelled) in [
            ("mialer", true),
            ("maler", true),
            ("mailler", true),
            ("mauler", true),
            ("mailer", false),
            ("mailer-2", false),
            ("mailer-api", false),
            ("mailer-b", false),
            ("billing", false),
        ] {
            assert_eq!(is_misspelled(vip, "mailer"), expected_misspelled, "{vip}");
        }
        assert!(!is_misspelled("pax", "pay"), "short names may differ by one letter on purpose");
    }

    #[test]
    fn lookup_names_count_across_applications_and_are_truncated() {
        let mut registry = Registry::default();
        let many = (0..MAX_LOOKUP_NAMES * 2).map(|number| format!("v{number}")).collect::<Vec<_>>().join(",");
        for (app, id, vip, status) in [
            ("A", "1", "Shared, shared,a", Status::Up),
            ("A", "2", "shared", Status::Down),
            ("B", "1", "shared", Status::Up),
            ("MANY", "1", &many, Status::Up),
        ] {
            let key = key_of(app, id);
            let instance = Instance { status, vip_address: Some(vip.into()), ..plain_instance(&key) };
            registry.register(key, instance.into(), None, Origin::Client, &mut Vec::new());
        }
        let view = View::from_registry(&registry, 1);
        let lookup_names = |app: &str| {
            let all: Vec<ScannedInstance<'_>> = scan(&view, HealthClock::new(0, None)).collect();
            let mut names =
                LookupNameCounter::of(app, all.iter().filter(|scanned| scanned.app.as_str() == app));
            all.iter().for_each(|scanned| names.count(scanned));
            names.finish()
        };
        let (names_a, more) = lookup_names("A");
        let names_a: Vec<_> =
            names_a.iter().map(|one| (&*one.by, &*one.name, one.called, one.others.len())).collect();
        assert_eq!(names_a, [("application", "A", 1, 0), ("vip", "a", 1, 0), ("vip", "shared", 2, 1)]);
        assert_eq!(more, 0);
        let (names_many, more) = lookup_names("MANY");
        assert_eq!((names_many.len(), more), (MAX_LOOKUP_NAMES, MAX_LOOKUP_NAMES + 2));
    }
}
