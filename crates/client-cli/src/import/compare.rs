//! `import --compare`: what differs between each Eureka server and the cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use rs_registry_core::registry::{InstanceKey, Status};
use rs_registry_support::input::printable;
use serde::Serialize;

use super::source::{SourceInstance, SourceListing};

/// An instance whose status differs, without evidence of which side is right.
#[derive(Debug)]
pub(crate) struct StatusConflict {
    pub key: InstanceKey,
    pub eureka: Status,
    pub cluster: Status,
}

impl StatusConflict {
    /// The cluster replicates either command to its Eureka peers.
    fn advice(&self) -> String {
        let quote = |word: &str| format!("'{}'", word.replace('\'', r"'\''"));
        let instance = format!("{} {}", quote(self.key.app.as_str()), quote(self.key.id.as_str()));
        format!(
            "to take it out of service on both sides, run `rs-registry put-status {instance} out-of-service`; to \
             return it to service, follow that with `rs-registry put-status {instance} remove`"
        )
    }
}

impl fmt::Display for StatusConflict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { key, eureka, cluster } = self;
        write!(f, "{key} is {eureka} on Eureka but {cluster} on the cluster; {}", self.advice())
    }
}

#[derive(Debug, Default, Serialize)]
pub(crate) struct Comparison {
    pub differences: Vec<Difference>,
    overrides: Vec<ComparedValue>,
    /// The number of such instances, by application.
    pub renewing_on_eureka: BTreeMap<String, usize>,
    /// Eureka's instances that a node would reject, with the reason.
    invalid: BTreeMap<String, String>,
}

#[derive(Debug, Serialize)]
struct ComparedValue {
    app: String,
    id: String,
    server: String,
    eureka: Option<String>,
    cluster: Option<String>,
}

#[derive(Debug, Serialize)]
pub(crate) struct Difference {
    #[serde(flatten)]
    value: ComparedValue,
    advice: String,
}

/// What callers depend on.
fn status_and_address(copy: &SourceInstance) -> Option<String> {
    let instance = copy.registration.instance.decode();
    Some(format!("{} at {} port {}", copy.status(), instance.ip_addr, instance.port.number))
}

impl Comparison {
    /// `renewing_on_eureka` counts only the instances that the cluster lacks. The caller adds the imported ones.
    pub(crate) fn new(servers: &[(String, SourceListing)], cluster: &SourceListing) -> Self {
        let mut comparison = Self::default();
        let by_key = |listing: &SourceListing| -> BTreeMap<InstanceKey, Arc<SourceInstance>> {
            listing.listed.iter().cloned().collect()
        };
        let cluster = by_key(cluster);
        let mut only_on_eureka = BTreeSet::new();
        for (server, listing) in servers {
            let eureka = by_key(listing);
            for key in eureka.keys().chain(cluster.keys()).collect::<BTreeSet<_>>() {
                comparison.add(
                    key,
                    server,
                    eureka.get(key).map(Arc::as_ref),
                    cluster.get(key).map(Arc::as_ref),
                );
            }
            only_on_eureka.extend(eureka.into_keys().filter(|key| !cluster.contains_key(key)));
            comparison
                .invalid
                .extend(listing.skipped.reasons().map(|(name, reason)| (name.into(), reason.into())));
        }
        for key in only_on_eureka {
            *comparison.renewing_on_eureka.entry(key.app.to_string()).or_default() += 1;
        }
        comparison
    }

    pub(crate) fn is_same(&self) -> bool {
        self.differences.is_empty() && self.invalid.is_empty()
    }

    fn add(
        &mut self,
        key: &InstanceKey,
        server: &str,
        eureka: Option<&SourceInstance>,
        cluster: Option<&SourceInstance>,
    ) {
        let compare = |value: fn(&SourceInstance) -> Option<String>| ComparedValue {
            app: key.app.to_string(),
            id: key.id.to_string(),
            server: server.to_owned(),
            eureka: eureka.and_then(value),
            cluster: cluster.and_then(value),
        };
        let overridden = compare(|copy| copy.overridden().map(|status| status.to_string()));
        if overridden.eureka.is_some() || overridden.cluster.is_some() {
            self.overrides.push(overridden);
        }
        let value = compare(status_and_address);
        if value.eureka == value.cluster {
            return;
        }
        let advice = match (eureka.map(SourceInstance::status), cluster.map(SourceInstance::status)) {
            (None, _) => "check that `rs-registry cluster status` shows this server as reachable".to_owned(),
            (_, None) => {
                "unless its process has died, check that `rs-registry import --follow` is running".to_owned()
            }
            (Some(eureka), Some(cluster)) if eureka != cluster => {
                StatusConflict { key: key.clone(), eureka, cluster }.advice()
            }
            _ => "check that only one process uses this ID".to_owned(),
        };
        self.differences.push(Difference { value, advice });
    }
}

impl ComparedValue {
    fn describe(&self, absent: &str) -> String {
        let Self { app, id, server, eureka, cluster } = self;
        let [eureka, cluster] = [eureka, cluster].map(|value| value.as_deref().unwrap_or(absent));
        format!("{app} {id}: {eureka} on {server}, {cluster} on the cluster")
    }
}

impl fmt::Display for Comparison {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let differences = self
            .differences
            .iter()
            .map(|Difference { value, advice }| format!("{}; {advice}", value.describe("missing")));
        let invalid =
            self.invalid.iter().map(|(name, reason)| format!("{name} cannot be imported: {reason}"));
        let renewing = self.renewing_on_eureka.iter().map(|(app, count)| format!("{app} ({count})"));
        let sections: [(&str, Vec<String>); 3] = [
            ("Differences", differences.chain(invalid).collect()),
            ("Overrides", self.overrides.iter().map(|value| value.describe("none")).collect()),
            ("Applications that renew on Eureka", renewing.collect()),
        ];
        for (title, lines) in sections {
            writeln!(f, "{title}:{}", if lines.is_empty() { " none" } else { "" })?;
            lines.iter().try_for_each(|line| writeln!(f, "  {}", printable(line)))?;
        }
        Ok(())
    }
}
