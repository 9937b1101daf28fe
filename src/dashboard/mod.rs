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

pub use application::application;
pub use assets::{ASSETS, Asset, script_in_page};
pub use changes::{ChangesQuery, changes};
pub use cluster_summary::ClusterSummary;
pub use detail::{Detail, at_change, detail, events};
pub use instance_list::{BadQuery, MAX_LIMIT, Query, listing};
pub use override_list::override_list;
pub use rates::{Rates, Series, Totals};

use crate::changes::event_log;
