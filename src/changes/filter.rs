//! Filters that select the instances a subscriber watches.

use std::sync::Arc;

use arcstr::ArcStr;
use rs_registry_core::registry::{AppName, InstanceKey, LaneApp, Registration, Status, vip_names};

use super::history::{ChangeKind, ChangeRecord, ZoneChange};

/// Maximum number of values per parameter.
const MAX_FILTER_VALUES: usize = 100;

/// An instance matches if, for every parameter given, it has one of the listed values.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct InstanceFilter {
    apps: Vec<AppName>,
    vips: Vec<String>,
    zones: Vec<String>,
    statuses: Vec<Status>,
    /// Derived from `apps`, or from `vips` if `apps` is empty.
    topics: Vec<ChangeTopic>,
}

/// How a change appears to a subscriber with a given filter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WatchAction {
    /// The instance was added or updated.
    Put,
    /// The instance was removed or no longer matches.
    Deleted,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FilterError {
    #[error(
        "unknown parameter {0:?}: expected app, vip, zone or status (watches also accept position and wait)"
    )]
    UnknownParameter(String),
    #[error("unknown status {0:?}: expected UP, DOWN, STARTING, OUT_OF_SERVICE or UNKNOWN")]
    UnknownStatus(String),
    #[error("invalid application name {0:?}")]
    InvalidApplication(String),
    #[error("{0} has more than {MAX_FILTER_VALUES} values: omit it to match everything")]
    TooManyValues(&'static str),
}

impl InstanceFilter {
    /// Adds a parameter's comma-separated values. Empty values are ignored.
    pub fn add(&mut self, name: &str, values: &str) -> Result<(), FilterError> {
        let values = || values.split(',').map(str::trim).filter(|value| !value.is_empty());
        match name {
            "app" => {
                let app = |text: &str| {
                    AppName::parse(text).map_err(|_| FilterError::InvalidApplication(text.to_owned()))
                };
                extend(&mut self.apps, values().map(app), "app")
            }
            "vip" => extend(&mut self.vips, values().map(|vip| Ok(vip.to_lowercase())), "vip"),
            "zone" => extend(&mut self.zones, values().map(|zone| Ok(zone.to_lowercase())), "zone"),
            "status" => extend(&mut self.statuses, values().map(status), "status"),
            _ => Err(FilterError::UnknownParameter(name.to_owned())),
        }?;
        self.topics = match &self.apps[..] {
            [] => self.vips.iter().map(|vip| ChangeTopic::vip(vip)).collect(),
            apps => apps.iter().cloned().map(ChangeTopic::App).collect(),
        };
        Ok(())
    }

    /// Every matching change has at least one of these topics. Empty if any change can match.
    pub fn topics(&self) -> &[ChangeTopic] {
        &self.topics
    }

    /// The selected applications; empty means all.
    pub fn apps(&self) -> &[AppName] {
        &self.apps
    }

    /// The selected VIP addresses, in lowercase; empty means all.
    pub fn vips(&self) -> &[String] {
        &self.vips
    }

    /// Whether an instance matches. Decodes its document only if the filter requires it.
    pub fn matches(&self, app: &AppName, registration: &Registration) -> bool {
        self.matches_except_zone(app, registration)
            && (self.zones.is_empty() || self.has_zone(zone_of(registration).as_ref()))
    }

    fn matches_except_zone(&self, app: &AppName, registration: &Registration) -> bool {
        (self.apps.is_empty() || self.apps.contains(app))
            && (self.selects_by_name() || LaneApp::from_instance(app, &registration.instance).is_none())
            && (self.statuses.is_empty() || self.statuses.contains(&registration.served_status()))
            && (self.vips.is_empty() || self.has_vip(registration))
    }

    /// Lane instances only match filters that name an application or VIP.
    fn selects_by_name(&self) -> bool {
        !self.apps.is_empty() || !self.vips.is_empty()
    }

    fn has_vip(&self, registration: &Registration) -> bool {
        let vips = registration.instance.vips();
        let addresses = [vips.vip_address, vips.secure_vip_address];
        let is_selected = |name: &str| self.vips.iter().any(|vip| *vip == name.trim().to_lowercase());
        addresses.iter().flatten().any(|address| vip_names(address).any(is_selected))
    }

    fn has_zone(&self, zone: Option<&String>) -> bool {
        zone.is_some_and(|zone| self.zones.contains(zone))
    }

    /// How a change appears through this filter, or `None` if it is filtered out.
    pub fn classify(&self, recorded: &ChangeRecord) -> Option<WatchAction> {
        let ChangeKind::Instance { key, before, after, .. } = &recorded.kind else {
            return None;
        };
        let matches = |candidate: &Option<Arc<Registration>>, zone: fn(&ZoneChange) -> &Option<String>| {
            candidate.as_deref().is_some_and(|registration| self.matches_except_zone(&key.app, registration))
                && (self.zones.is_empty() || self.has_zone(zone(recorded.zones()).as_ref()))
        };
        if matches(after, |zones| &zones.after) {
            Some(WatchAction::Put)
        } else {
            matches(before, |zones| &zones.before).then_some(WatchAction::Deleted)
        }
    }
}

/// The instance's zone, in lowercase.
pub(super) fn zone_of(registration: &Registration) -> Option<String> {
    registration.instance.zone().map(str::to_lowercase)
}

fn status(text: &str) -> Result<Status, FilterError> {
    let plain = text.to_uppercase().replace(['-', ' '], "_");
    Status::from_exact(&plain).ok_or_else(|| FilterError::UnknownStatus(text.to_owned()))
}

/// Keeps the values sorted and deduplicated, so that equivalent filters compare equal.
fn extend<T: Ord>(
    sorted: &mut Vec<T>,
    values: impl Iterator<Item = Result<T, FilterError>>,
    name: &'static str,
) -> Result<(), FilterError> {
    for value in values {
        let value = value?;
        if let Err(position) = sorted.binary_search(&value) {
            sorted.insert(position, value);
        }
        if sorted.len() > MAX_FILTER_VALUES {
            return Err(FilterError::TooManyValues(name));
        }
    }
    Ok(())
}

/// Subscription topics. A subscriber is not woken for changes on other topics and does not scan them.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ChangeTopic {
    App(AppName),
    /// A lowercase VIP name.
    Vip(ArcStr),
}

impl ChangeTopic {
    pub fn vip(name: &str) -> Self {
        let name = name.trim();
        let is_lowercase = name.bytes().all(|byte| byte.is_ascii() && !byte.is_ascii_uppercase());
        Self::Vip(if is_lowercase { name.into() } else { name.to_lowercase().into() })
    }

    /// The topics of a change: the instance's application, and its VIPs before and after.
    pub(super) fn for_change(
        key: &InstanceKey,
        before: Option<&Registration>,
        after: Option<&Registration>,
    ) -> Vec<Self> {
        // Most instances use one name for both addresses, and keep it.
        let mut topics = Vec::with_capacity(2);
        topics.push(Self::App(key.app.clone()));
        let mut previous = None;
        for registration in before.into_iter().chain(after) {
            let vips = registration.instance.vips();
            for address in [vips.vip_address, vips.secure_vip_address].into_iter().flatten() {
                if previous.replace(address) != Some(address) {
                    topics.extend(vip_names(address).map(Self::vip));
                }
            }
        }
        topics.sort_unstable();
        topics.dedup();
        topics
    }
}

#[cfg(test)]
mod tests {
    use rs_registry_core::registry::{Instance, LaneName};
    use rs_registry_testkit::arbitrary::{key_of, plain_instance, plain_registration};

    use super::*;

    fn filter(pairs: &[(&str, &str)]) -> Result<InstanceFilter, FilterError> {
        let mut filter = InstanceFilter::default();
        pairs.iter().try_for_each(|(name, value)| filter.add(name, value))?;
        Ok(filter)
    }

    #[test]
    fn lane_instances_match_only_when_selected_by_name() {
        let key = key_of("ORDERS-LANE-A", "laptop");
        let metadata = LaneName::parse("a").expect("valid lane name").metadata("orders");
        let instance =
            Instance { metadata, vip_address: Some("orders-lane-a".into()), ..plain_instance(&key) };
        let laptop = Registration { instance: instance.into(), ..plain_registration(&key) };
        let is_match = |pairs: &[(&str, &str)], candidate: &Registration| {
            filter(pairs).expect("valid filter").matches(&key.app, candidate)
        };
        assert!(!is_match(&[], &laptop) && !is_match(&[("status", "UP")], &laptop));
        assert!(
            is_match(&[("app", "orders-lane-a")], &laptop) && is_match(&[("vip", "orders-lane-a")], &laptop)
        );
        assert!(is_match(&[], &plain_registration(&key)), "a qualified name alone does not make a lane");
    }

    #[test]
    fn filter_values_are_parsed_leniently() {
        let plain =
            filter(&[("app", "CART"), ("app", "ORDERS"), ("status", "OUT_OF_SERVICE"), ("zone", "a")]);
        let typed =
            filter(&[("app", " orders, cart,"), ("status", "out-of-service"), ("zone", "A"), ("vip", "")]);
        assert_eq!(plain, typed);
        assert!(plain.is_ok());
        assert_eq!(filter(&[("status", "UPP")]), Err(FilterError::UnknownStatus("UPP".to_owned())));
        assert_eq!(filter(&[("apps", "A")]), Err(FilterError::UnknownParameter("apps".to_owned())));
        let many: Vec<String> = (0..=MAX_FILTER_VALUES).map(|number| number.to_string()).collect();
        assert_eq!(filter(&[("zone", &many.join(","))]), Err(FilterError::TooManyValues("zone")));
    }
}
