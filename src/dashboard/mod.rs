//! Dashboard content: static assets, instance lists and details, changes, deployments, timelines and rates.
//! [`crate::http`] serves it. Alerts come from [`crate::alerting`].

mod application;
mod assets;
mod changes;
mod deployments;
mod detail;
mod instance_list;
mod metadata_counts;
mod override_list;
mod rates;
mod timeline;

pub(crate) use application::application_detail;
pub(crate) use assets::{ASSETS, inline_script_hash};
pub(crate) use changes::{ChangesQuery, changes};
pub(crate) use detail::{detail, detail_at_change, instance_history};
pub(crate) use instance_list::{InstanceQuery, list_instances};
pub(crate) use override_list::override_list;
pub(crate) use rates::{CounterTotals, HealthyTrend, RateHistory, RateWindow, cluster_summary};
pub(crate) use timeline::{CurrentInstances, timeline, timeline_period};
