//! The summary of a resolved alert. It must not repeat the alert's own, which states that the failure is current.

use rs_registry_core::registry::Notification;

use super::alert::AlertKind;
use super::cluster::NODE_LABEL;
use super::failure_domains::HOST_NAME_LABEL;

pub(crate) const QUORUM_RESTORED: &str = "The registry has a quorum again";

pub(super) fn recovery_summary(last: &Notification) -> String {
    describe_recovery(last).unwrap_or_else(|| format!("The alert \"{}\" has ended", last.summary))
}

/// `None` for the kinds whose labels do not identify the condition, and for records of storage format 6.
fn describe_recovery(last: &Notification) -> Option<String> {
    let label = |name: &str| last.labels.get(name);
    let summary = match AlertKind::from_name(&last.kind)? {
        AlertKind::ZoneOutage => format!("Zone {} has recovered", label("zone")?),
        AlertKind::HostOutage => format!("Host {} has recovered", label(HOST_NAME_LABEL).or(label("host"))?),
        AlertKind::HeartbeatsLost => "Instances send heartbeats again".to_owned(),
        AlertKind::SelfPreservation => match label("site") {
            Some(site) => format!("Site {site} has left self-preservation"),
            None => format!("{} has left self-preservation", last.application().unwrap_or("The registry")),
        },
        AlertKind::NodeUnreachable => format!("Node {} is no longer unreachable", label(NODE_LABEL)?),
        AlertKind::NodeNotReady => format!("Node {} is ready again", label(NODE_LABEL)?),
        AlertKind::DiskFailure => format!("Node {} can write to its disk again", label(NODE_LABEL)?),
        AlertKind::LeaderFlapping => "The cluster has a stable leader again".to_owned(),
        _ => return None,
    };
    Some(summary)
}
