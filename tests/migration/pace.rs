//! Test timing: intervals are 1/15 of Eureka's defaults, and a lease spans six renewals. The Eureka servers'
//! settings are in `server/src/main/resources/application.properties`.

use std::time::Duration;

pub const RENEWAL_INTERVAL: Duration = Duration::from_secs(2);
pub const LEASE_DURATION: Duration = Duration::from_secs(12);

/// How often the prober looks up every service on every server.
pub const PROBE_INTERVAL: Duration = Duration::from_millis(250);

/// Longer than the lease duration, so an instance that stops renewing expires within this period.
pub const OBSERVATION_PERIOD: Duration = Duration::from_secs(14);
