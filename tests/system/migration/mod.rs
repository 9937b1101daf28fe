//! Migrates real clients from Spring Cloud's Eureka servers to a cluster and back with no downtime.
//!
//! [`in_place`] and [`side_by_side`] follow the two procedures of `docs/install/migrate.md` with a single Eureka server.
//! Spring applications ([`caller`]) call [`phased_services`] and each other throughout, and no call may fail.
//!
//! [`cutover`] and [`rollback`] use native replication. A prober looks up every service on every server several
//! times a second, and must always find a live `UP` instance. Clients connect through recording proxies
//! ([`traffic_monitor`]), which check that no renewal from a live client gets a 404.
//!
//! `tests/system/migration/run.sh` builds the server and the clients and runs these tests, which are otherwise ignored. A
//! failed run prints its event log, each server's registry and the tail of each log. The logs are retained in
//! `target/migration/NAME`.

mod caller;
mod cutover;
mod duplicator;
mod environment;
mod eureka_server;
mod event_log;
mod fault_detection;
mod fleet;
mod idempotency;
mod in_place;
mod listing;
mod moves;
mod operator;
mod phased_services;
mod prober;
mod proxy;
mod rollback;
mod side_by_side;
mod traffic_monitor;

use std::time::Duration;

use crate::clients::{application, drivers};

/// Intervals are 1/15 of Eureka's defaults, and a lease spans six renewals. The Eureka servers' settings are in
/// `server/src/main/resources/application.properties`.
pub const RENEWAL_INTERVAL: Duration = Duration::from_secs(2);
pub const LEASE_DURATION: Duration = Duration::from_secs(12);

/// How often the prober looks up every service on every server.
pub const PROBE_INTERVAL: Duration = Duration::from_millis(250);

/// Longer than the lease duration, so an instance that stops renewing expires within this period.
pub const OBSERVATION_PERIOD: Duration = Duration::from_secs(14);
