//! Dashboard content: static assets, instance lists and details, changes and rates. This module does no I/O;
//! [`crate::http`] serves it. Alerts come from [`crate::health`].

mod application;
mod assets;
mod changes;
mod cluster_summary;
mod detail;
mod instance_list;
mod override_list;
mod rates;

pub use application::application_detail;
pub use assets::{ASSETS, Asset, inline_script_hash};
pub use changes::{ChangesQuery, changes};
pub use cluster_summary::ClusterSummary;
pub use detail::{InstanceDetail, detail, detail_at_change, events};
pub use instance_list::{InstanceQuery, MAX_LIMIT, QueryError, list_instances};
pub use override_list::override_list;
pub use rates::{CounterTotals, RateHistory, Rates};

use crate::changes::event_log;
